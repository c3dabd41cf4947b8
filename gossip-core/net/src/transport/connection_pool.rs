//! The sans-IO half of the `tcp` and `auto` transports: framing, connection pooling and fallback.
//!
//! A [`Pool`] takes datagrams, received bytes and the time, and returns [`Action`]s for the code
//! that owns the sockets. `gossip-core/docs/protocol/streams.md` has the format and the rules.
//!
//! **Not covered by the compatibility promise.** This module is public for the simulator and the
//! fuzzer.
#![warn(clippy::arithmetic_side_effects)]

mod action;
mod addressing;
mod black_hole;
mod connection;
mod fallback;
mod frame;
mod peer;
mod pool;
mod probe;
mod queue;
mod refusals;
mod routing;
mod sender;
mod slots;
mod timers;

pub use action::{Action, CloseReason, ConnectionId, Route};
pub use frame::{
    Decoder, Frame, MAX_PAYLOAD_BYTES, Preamble, StreamError, encode_datagram, preamble,
};
pub use pool::{Mode, Options, Pool};

pub use super::stream_statistics::StreamStatistics;
pub use crate::config::stream_limits::StreamLimits;
