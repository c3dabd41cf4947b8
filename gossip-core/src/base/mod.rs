//! Layer 1: plain types and small mechanisms that know nothing about the protocol.

pub(crate) mod backoff;
pub(crate) mod bounded;
pub(crate) mod capability;
pub(crate) mod codec;
pub(crate) mod compact;
pub(crate) mod convert;
pub(crate) mod fingerprint;
pub(crate) mod fixed;
pub(crate) mod growth;
pub(crate) mod hlc;
pub(crate) mod identity;
pub(crate) mod key_value;
#[cfg(any(
    feature = "map",
    feature = "queries",
    feature = "messages",
    feature = "broadcast-channel"
))]
pub(crate) mod lateness;
pub mod logging;
pub(crate) mod memory_budget;
#[cfg(feature = "serde")]
pub(crate) mod optional_seconds;
pub(crate) mod origin;
pub(crate) mod query_id;
#[cfg(feature = "encryption")]
pub(crate) mod recent_arrivals;
#[cfg(feature = "encryption")]
pub(crate) mod replay_window;
pub(crate) mod rng;
pub(crate) mod rtt;
#[cfg(feature = "serde")]
pub(crate) mod seconds;
pub(crate) mod throttle;
pub(crate) mod time;
