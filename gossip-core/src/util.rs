//! The helpers that the protocol shares with the connection pool of `gossip-net`.
//!
//! **Not covered by the compatibility promise.**

pub use crate::base::backoff::Backoff;
pub use crate::base::rtt::RttEstimator;
pub use crate::base::time::{nanos, part};
pub use crate::context::{add, count};
