//! Keeps a server from taking more requests than its handlers finish in time.
//!
//! A loop that starts a task for each request takes them as fast as they come. If the tasks share a
//! slower resource, the queue moves into the application, where nothing refuses a request before it
//! expires. Once most handlers outlast the timeout, the server therefore takes only as many requests
//! as they finish in five eighths of it, and leaves the others in the node. That limit rises slowly,
//! or as fast as the handlers do.
//!
//! The limit ends if no slow handler finishes. They may be waiting for requests of this very topic,
//! which must then get through.

use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::part;

/// The handlers are judged after each such part of a timeout.
const PERIODS_PER_TIMEOUT: u32 = 8;
/// A new limit is what they finish in this many periods.
const MAX_BACKLOG_PERIODS: usize = 5;
/// In each further period, it rises by one in this many. It is kept in such parts of a handler.
const LIMIT_PER_RISE: usize = 128;

const MIN_HANDLER_LIMIT: usize = 16;
const MIN_LOAD_PERIOD: Duration = Duration::from_millis(1);

/// What has happened in one period.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    /// The most time that a request had left when it was taken.
    timeout: Duration,
    finished: usize,
    /// Those that took a period or more.
    slow: usize,
    /// Those of them that took longer than the timeout.
    late: usize,
}

/// The requests that a server has yielded, and whose handlers have not finished. That includes those
/// which have expired meanwhile.
#[derive(Debug, Default)]
pub(super) struct Load {
    serving: usize,
    /// The longest recent one.
    timeout: Duration,
    period_end: Instant,
    current: Period,
    previous: Period,
    limit: Option<usize>,
    /// When the limit was last set or reached. It ends a timeout later.
    limited_at: Instant,
}

impl Load {
    pub(super) fn on_taken(&mut self, now: Instant, time_left: Duration) {
        self.advance(now);
        self.current.timeout = self.current.timeout.max(time_left);
        self.timeout = self.timeout.max(time_left);
        self.serving = self.serving.saturating_add(1);
    }

    pub(super) fn on_finished(&mut self, now: Instant, taken_at: Instant) {
        self.advance(now);
        self.current.finished = self.current.finished.saturating_add(1);
        let took = now - taken_at;
        if took >= self.period() {
            self.current.slow = self.current.slow.saturating_add(1);
        }
        if took >= self.timeout.max(self.period()) {
            self.current.late = self.current.late.saturating_add(1);
        }
        self.serving = self.serving.saturating_sub(1);
    }

    pub(super) fn is_below_limit(&self) -> bool {
        self.limit
            .is_none_or(|limit| self.serving < limit / LIMIT_PER_RISE)
    }

    /// If the server must take no request, the time to ask again unless a handler finishes first.
    pub(super) fn full_until(&mut self, now: Instant) -> Option<Instant> {
        self.advance(now);
        if self.current.slow == 0 && self.previous.slow == 0 {
            self.limit = None;
        }
        if self.is_below_limit() {
            return None;
        }
        self.limited_at = now;
        Some(self.period_end)
    }

    fn period(&self) -> Duration {
        part(self.timeout, PERIODS_PER_TIMEOUT).max(MIN_LOAD_PERIOD)
    }

    fn advance(&mut self, now: Instant) {
        if now < self.period_end {
            return;
        }
        let ended = std::mem::take(&mut self.current);
        if ended.late > ended.finished / 2 {
            let limit = ended.finished.saturating_mul(MAX_BACKLOG_PERIODS);
            self.limit = Some(limit.max(MIN_HANDLER_LIMIT).saturating_mul(LIMIT_PER_RISE));
            self.limited_at = now;
        } else if now - self.limited_at < self.timeout {
            let rise = |limit: usize| limit.saturating_add(limit / LIMIT_PER_RISE);
            let sustained = ended
                .slow
                .saturating_mul(MAX_BACKLOG_PERIODS * LIMIT_PER_RISE);
            self.limit = self.limit.map(|limit| rise(limit).max(sustained));
        } else {
            self.limit = None;
        }
        // The handlers that are still running may have had longer timeouts than the latest ones.
        if !ended.timeout.is_zero() {
            self.timeout = ended
                .timeout
                .max(self.timeout.saturating_sub(self.period()));
        }
        let is_next_period = now < self.period_end + self.period();
        self.previous = if is_next_period {
            ended
        } else {
            Period::default()
        };
        self.period_end = now + self.period();
    }
}
