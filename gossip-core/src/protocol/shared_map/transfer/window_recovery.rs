//! Loss recovery for a delta that arrives in requested windows instead of a flow (rule M7).
//!
//! Its sender retransmits nothing, so the receiver requests the rest again once chunks stop.

use core::cmp::Ordering;
use core::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::rtt::moving_average;
use crate::base::time::{Instant, part};
use crate::model::replica::VectorScope;
use crate::protocol::dissemination::timing::REPAIR_GRACE;

/// The backoff of the retransmission timeout.
const CHUNK_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 4,
};

/// The minimum retransmission timeout, as a multiple of the average gap between chunks. On a slow
/// link this exceeds the RTT.
const CHUNK_GAP_FACTOR: u32 = 4;

/// The number of retransmission requests in a large transfer after which they repeat the version
/// vector.
const MAX_BARE_RETRANSMISSIONS: u32 = 2;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct WindowRecovery {
    /// When a chunk last arrived or was requested again.
    heard_at: Instant,
    /// The smoothed gap between two chunks.
    spacing: Duration,
    /// The number of retransmission requests since the delta last grew.
    retransmissions: u32,
    /// Whether the last chunk of a window has arrived out of order, with no request sent since.
    is_window_over: bool,
}

impl WindowRecovery {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            heard_at: now,
            ..Self::default()
        }
    }

    /// Records when a chunk arrived, in order or not. This postpones retransmission: while chunks
    /// keep arriving, the missing ones may too.
    pub(super) fn on_chunk(&mut self, now: Instant) {
        if self.retransmissions == 0 {
            let since = now - self.heard_at;
            self.spacing = moving_average(self.spacing, since);
        }
        self.heard_at = now;
    }

    pub(super) fn on_progress(&mut self, now: Instant) {
        self.on_chunk(now);
        self.retransmissions = 0;
    }

    /// Records that the last chunk of a window has overtaken others.
    pub(super) const fn on_window_end(&mut self) {
        self.is_window_over = true;
    }

    pub(super) const fn on_request(&mut self) {
        self.is_window_over = false;
    }

    /// When to request a missing chunk again, with exponential backoff.
    pub(super) fn retransmit_at(&self, rtt: Duration, timeout: Duration) -> Instant {
        let timeout = match self.is_window_over {
            // After the end of a window, only reordered chunks can still arrive (RFC 8985, 6.2).
            true => REPAIR_GRACE.max(part(rtt, 4)),
            false => timeout,
        };
        let timeout = timeout.max(self.spacing.saturating_mul(CHUNK_GAP_FACTOR));
        let pause = CHUNK_BACKOFF.delay(timeout, self.retransmissions);
        self.heard_at + pause
    }

    /// Records a retransmission request. Returns the vector that a sender needs if it has dropped
    /// the session, once that is likely. It first drops those that have needed only one window.
    pub(super) fn on_retransmission(
        &mut self,
        now: Instant,
        is_in_first_window: bool,
    ) -> Option<VectorScope> {
        let scope = match self.retransmissions.cmp(&MAX_BARE_RETRANSMISSIONS) {
            Ordering::Less => is_in_first_window.then_some(VectorScope::Active),
            Ordering::Equal => Some(VectorScope::Active),
            Ordering::Greater => Some(VectorScope::Whole),
        };
        self.retransmissions = self.retransmissions.saturating_add(1);
        self.heard_at = now;
        scope
    }
}
