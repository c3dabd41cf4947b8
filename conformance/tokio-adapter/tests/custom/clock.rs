//! A clock that follows tokio's time, which is virtual under turmoil and in a paused runtime.

use std::time::{Duration, Instant, SystemTime};

use gossip_net::Clock;

/// Outside its runtime it reads the real time, so use the node's handles only inside.
#[derive(Debug)]
pub(crate) struct TokioClock {
    started: tokio::time::Instant,
    wall_at_start: SystemTime,
}

impl TokioClock {
    /// Starts a clock at this Unix time.
    pub(crate) fn new(since_epoch: Duration) -> Self {
        Self {
            started: tokio::time::Instant::now(),
            wall_at_start: SystemTime::UNIX_EPOCH + since_epoch,
        }
    }
}

impl Clock for TokioClock {
    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    fn wall(&self) -> SystemTime {
        self.wall_at_start + self.started.elapsed()
    }
}
