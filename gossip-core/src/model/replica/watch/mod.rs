//! Change events, prefix watches and listings.

pub(super) mod change_queue;
mod changes;
#[cfg(feature = "unstable-hosting")]
mod copying;
mod delta_changes;
#[cfg(feature = "unstable-hosting")]
pub(super) mod key_copy;
pub(super) mod key_watch;
#[cfg(feature = "unstable-hosting")]
pub(super) mod listing;
#[cfg(feature = "unstable-hosting")]
pub(super) mod listing_set;
mod prefix_index;
pub(super) mod section_watches;
pub(super) mod watch_set;
