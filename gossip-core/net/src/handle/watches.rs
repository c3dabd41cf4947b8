//! The streams that a handle returns.

pub(crate) mod blocking;
pub(crate) mod current;
#[cfg(feature = "json")]
pub(crate) mod json_watch;
pub(crate) mod map_watches;
pub(crate) mod member_state_watch;
pub(crate) mod prefix_watch;
pub(crate) mod ring_watch;
pub(crate) mod sources;
