//! The source of a running node's time.

use std::fmt::Debug;
use std::time::{Instant, SystemTime};

/// The clocks of a running node. Its timers, and the timeouts of its handles, follow them.
///
/// They are read from any thread that uses a handle, often with the node locked, so they must be
/// cheap and must not call a handle.
pub trait Clock: Debug + Send + Sync {
    /// The monotonic time. A virtual clock adds its elapsed time to a fixed `Instant`.
    fn now(&self) -> Instant;

    /// The wall-clock time, which orders writes and expires TTLs. It may jump.
    fn wall(&self) -> SystemTime;
}
