//! Keeps a server from taking more requests than its handlers finish in time.
//!
//! A loop that starts a task for each request takes them as fast as they come. If the tasks share a
//! slower resource, the queue moves into the application, where nothing refuses a request before it
//! expires. The server therefore leaves requests in the node while the handlers' backlog would last
//! for most of a timeout at their current rate.
//!
//! Only handlers that have taken long count towards that rate, and the limit lapses while none
//! finishes. They may be waiting for requests of this very topic, which must then get through.

use std::collections::BTreeMap;
use std::time::Duration;

use gossip_core::util::part;
use gossip_core::{Instant, MAX_QUERIES, NodeId};

/// The rate is measured over this part of a timeout.
const PERIODS_PER_TIMEOUT: u32 = 8;
/// The backlog may last for this many periods.
const MAX_BACKLOG_PERIODS: usize = 5;

const MIN_LOAD_PERIOD: Duration = Duration::from_millis(1);

/// The requests that a server has yielded, and whose handlers have not finished. That includes those
/// which have expired meanwhile.
#[derive(Debug, Default)]
pub(super) struct Load {
    serving: usize,
    by_caller: BTreeMap<NodeId, usize>,
    period: Duration,
    period_end: Instant,
    /// The handlers that have finished in this period and in the one before, after a period or more.
    finished: usize,
    finished_before: usize,
}

impl Load {
    pub(super) fn on_taken(&mut self, from: NodeId, time_left: Duration) {
        self.period = part(time_left, PERIODS_PER_TIMEOUT).max(MIN_LOAD_PERIOD);
        self.serving = self.serving.saturating_add(1);
        let count = self.by_caller.entry(from).or_default();
        *count = count.saturating_add(1);
    }

    pub(super) fn on_finished(&mut self, now: Instant, from: NodeId, taken_at: Instant) {
        if now - taken_at >= self.period {
            self.advance(now);
            self.finished = self.finished.saturating_add(1);
        }
        self.serving = self.serving.saturating_sub(1);
        match self.by_caller.get_mut(&from) {
            Some(count @ 2..) => *count = count.saturating_sub(1),
            _ => drop(self.by_caller.remove(&from)),
        }
    }

    /// Whether the load is too low for any limit.
    pub(super) fn is_light(&self) -> bool {
        self.serving < MAX_QUERIES.saturating_mul(self.by_caller.len().max(1))
    }

    /// If the server must take no request, the time to ask again unless a handler finishes first.
    pub(super) fn full_until(&mut self, now: Instant) -> Option<Instant> {
        self.advance(now);
        let rate = self.finished.max(self.finished_before);
        let is_behind = rate > 0 && self.serving >= rate.saturating_mul(MAX_BACKLOG_PERIODS);
        (is_behind && !self.is_light()).then_some(self.period_end)
    }

    fn advance(&mut self, now: Instant) {
        // A request with a shorter timeout must not wait for a long period to end.
        self.period_end = self.period_end.min(now + self.period);
        if now < self.period_end {
            return;
        }
        let is_next_period = now < self.period_end + self.period;
        self.finished_before = if is_next_period { self.finished } else { 0 };
        self.finished = 0;
        self.period_end = now + self.period;
    }
}
