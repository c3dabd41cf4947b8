//! Whether at least half of the members went down together, as they do in a partition.
//!
//! The number of down members cannot show that: hosts that fail one by one stay down for a day.

use std::time::{Duration, Instant};

/// The longest gap between two losses with one cause, in gossip intervals. It covers the later
/// verdict on a member that has flapped.
const LOSS_GAP_INTERVALS: u32 = 15;

#[derive(Debug)]
pub(super) struct Losses {
    max_gap: Duration,
    /// The counts of the last sample.
    up: u64,
    down: u64,
    /// The members that went down together, and have neither returned nor been replaced.
    lost: u64,
    last_loss: Instant,
}

impl Losses {
    pub(super) fn new(now: Instant, interval: Duration) -> Self {
        Self {
            // Pause tolerance and sampling do not shrink with the interval.
            max_gap: interval.max(Duration::from_secs(1)) * LOSS_GAP_INTERVALS,
            up: 0,
            down: 0,
            lost: 0,
            last_loss: now,
        }
    }

    pub(super) fn handle_counts(&mut self, now: Instant, up: u64, down: u64) {
        if !self.is_minority() && now > self.last_loss + self.max_gap {
            self.clear();
        }
        // A leave changes only `up`, and a member that died before this run only `down`.
        let failed = (self.up.saturating_sub(up)).min(down.saturating_sub(self.down));
        let arrived = up.saturating_sub(self.up);
        if failed > 0 {
            self.last_loss = now;
        }
        self.lost = (self.lost + failed).saturating_sub(arrived).min(down);
        (self.up, self.down) = (up, down);
    }

    pub(super) const fn clear(&mut self) {
        self.lost = 0;
    }

    pub(super) fn is_minority(&self) -> bool {
        self.lost >= self.up.max(1)
    }
}
