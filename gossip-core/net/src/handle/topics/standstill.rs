//! Keeps a server from piling up handlers while none finishes, as when its database is down.
//!
//! [`Load`](super::load::Load) judges by finished handlers, so it learns nothing then. The pile would
//! have to drain before any call succeeded again.

use std::time::Duration;

use gossip_core::Instant;

/// The server stands still once this many handlers have missed their deadline, and none has
/// finished since they began.
const MIN_OVERDUE_HANDLERS: usize = 8;

/// It then takes one request per timeout, or per this time, to find out whether new ones finish.
const MAX_TRIAL_GAP: Duration = Duration::from_secs(1);

/// The handlers that have begun since one last finished.
#[derive(Debug, Default)]
pub(super) struct Standstill {
    /// Their number, up to [`MIN_OVERDUE_HANDLERS`].
    handlers: usize,
    /// The latest deadline of those.
    overdue_at: Instant,
    next_trial: Option<Instant>,
}

impl Standstill {
    pub(super) fn on_taken(&mut self, now: Instant, time_left: Duration) {
        if self.handlers < MIN_OVERDUE_HANDLERS {
            self.handlers = self.handlers.saturating_add(1);
            self.overdue_at = self.overdue_at.max(now + time_left);
        } else if now >= self.overdue_at {
            self.next_trial = Some(now + time_left.min(MAX_TRIAL_GAP));
        }
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.next_trial.is_some()
    }

    /// If the server must take no request, the time of its next trial.
    pub(super) fn closed_until(&mut self, now: Instant) -> Option<Instant> {
        self.next_trial.take_if(|at| *at <= now);
        self.next_trial
    }
}
