//! Change events and prefix watches.

pub(super) mod change_queue;
mod changes;
mod delta_changes;
pub(super) mod key_watch;
mod prefix_index;
pub(super) mod section_watches;
pub(super) mod watch_set;
