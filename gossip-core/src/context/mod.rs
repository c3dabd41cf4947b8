//! Layer 5: what protocol components share, in three parts.
//!
//! A component owns its state and modifies no other's. Each of its functions takes only the parts
//! that it needs, so the signature shows what it may touch:
//!
//! - [`Env`]: the configuration, this node's identity and the time. Read-only.
//! - [`Members`]: the member table. Mutable only where a function changes a member.
//! - [`Effects`]: messages to send, events to emit, deadlines, and derived state that is stale.

mod effects;
mod env;
#[cfg(feature = "tracing")]
mod log_records;
mod members;
mod outgoing;
pub(crate) mod recent_changes;
mod skew;
mod timers;

pub(crate) use effects::{Effects, Stale};
pub use effects::{add, count};
pub(crate) use env::{Env, MAX_MESSAGE_HEADER_BYTES};
#[cfg(feature = "tracing")]
pub(crate) use log_records::log_drop;
pub(crate) use members::Members;
#[cfg(feature = "messages")]
pub(crate) use outgoing::DirectOutgoing;
pub(crate) use outgoing::{Answer, Outgoing, PathProbe, Planned, Receiver, Updates};
#[cfg(feature = "broadcast-channel")]
pub(crate) use outgoing::{BroadcastItem, BroadcastOutgoing};
#[cfg(feature = "map")]
pub(crate) use outgoing::{MapOutgoing, SharedBatch};
#[cfg(feature = "queries")]
pub(crate) use outgoing::{QueryOutgoing, QueryResponse};
pub(crate) use timers::Timer;
