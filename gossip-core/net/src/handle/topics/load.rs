//! Keeps a server from taking more requests than its handlers finish in time.
//!
//! A loop that starts a task for each request takes them as fast as they come. If the tasks share a
//! slower resource, the queue moves into the application, where nothing refuses a request before it
//! expires. Once most handlers outlast the timeout, the server therefore takes only as many requests
//! as they finish in five eighths of it, and leaves the others in the node. That limit rises slowly,
//! or as fast as the handlers do. It ends once it is not reached, or no slow handler finishes. It
//! returns towards the earlier demand once the lateness ends, if it has not helped.
//!
//! A backend that hangs also makes most handlers late. It gets no exception, because the queue that a
//! stall leaves in a busy pool looks the same, and never drains without a limit.
//!
//! Rates are those of a whole timeout, because handlers of equal duration finish in waves. A handler
//! counts for two timeouts, so that those which are stuck do not keep the server closed.

use std::time::Duration;

use gossip_core::Instant;
use gossip_core::util::part;

/// The handlers are judged after each such part of a timeout.
const PERIODS_PER_TIMEOUT: usize = 8;
/// The number of periods for which a handler counts.
const COUNTED_PERIODS: usize = 2 * PERIODS_PER_TIMEOUT;
/// A new limit is what they finish in this many periods.
const MAX_BACKLOG_PERIODS: usize = 5;
/// In each further period, it rises by one in this many. It is kept in such parts of a handler.
const LIMIT_PER_RISE: usize = 128;
/// Earlier periods are judged too until this many handlers have finished, or a few late ones would
/// often be the majority.
const MIN_JUDGED_HANDLERS: usize = 32;
/// It has room for a handler and for its call of the same topic.
const MIN_HANDLER_LIMIT: usize = 2;
/// Fewer handlers than this are no backlog.
const MIN_BACKLOG_HANDLERS: usize = 8;
/// A limit that begins within this many timeouts of the last one continues it.
const REMEMBERED_TIMEOUTS: u32 = 4;
const MIN_LOAD_PERIOD: Duration = Duration::from_millis(1);

/// What has happened in one period.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    /// The most time that was left to a request whose handler turned out to be slow.
    timeout: Duration,
    /// The handlers that began in it, and are still running.
    running: usize,
    /// The handlers that finished in it.
    finished: usize,
    /// Those that took a period or more.
    slow: usize,
    /// Those of them that reached their deadline, and took about a timeout or more.
    late: usize,
}

/// When a handler began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken {
    at: Instant,
    time_left: Duration,
    period: usize,
}

/// The requests that a server has yielded, and whose handlers have not finished. That includes those
/// which have expired meanwhile.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The current one first.
    periods: [Period; COUNTED_PERIODS],
    /// The number of the current one.
    period: usize,
    period_start: Instant,
    /// The longest recent one of a slow handler. A quick one says nothing about the others.
    timeout: Duration,
    limit: Option<usize>,
    /// When the limit was last set or reached. It ends a timeout later.
    limited_at: Instant,
    /// The highest limit that lateness has set, since the limit began or was last lifted.
    peak: usize,
    /// The number of requests in the timeout before the limit began.
    demand: usize,
    /// Whether it has been lifted since then.
    was_lifted: bool,
}

impl Load {
    pub(super) fn on_taken(&mut self, now: Instant, time_left: Duration) -> Taken {
        self.advance(now);
        let [current, ..] = &mut self.periods;
        current.running = current.running.saturating_add(1);
        Taken {
            at: now,
            time_left,
            period: self.period,
        }
    }

    pub(super) fn on_finished(&mut self, now: Instant, taken: Taken) {
        self.advance(now);
        let (took, length) = (now - taken.at, self.period_length());
        let [current, ..] = &mut self.periods;
        current.finished = current.finished.saturating_add(1);
        if took >= length {
            current.slow = current.slow.saturating_add(1);
            current.timeout = current.timeout.max(taken.time_left);
            self.timeout = self.timeout.max(taken.time_left);
        }
        // A handler may stop at its deadline, which is a little less than a timeout away.
        let allowed = self.timeout.saturating_sub(length).max(taken.time_left);
        if took >= allowed.max(length) {
            current.late = current.late.saturating_add(1);
        }
        if let Some(began) = self.periods.get_mut(self.period.wrapping_sub(taken.period)) {
            began.running = began.running.saturating_sub(1);
        }
    }

    /// The number of handlers that began at least this many periods ago.
    fn running_for(&self, periods: usize) -> usize {
        self.periods.iter().skip(periods).map(|it| it.running).sum()
    }

    pub(super) fn is_below_limit(&self) -> bool {
        self.limit
            .is_none_or(|limit| self.running_for(0) < limit / LIMIT_PER_RISE)
    }

    /// If the server must take no request, the time to ask again unless a handler finishes first.
    pub(super) fn full_until(&mut self, now: Instant) -> Option<Instant> {
        self.advance(now);
        if self.is_below_limit() {
            return None;
        }
        self.limited_at = now;
        Some(self.period_start + self.period_length())
    }

    fn period_length(&self) -> Duration {
        let periods = u32::try_from(PERIODS_PER_TIMEOUT).unwrap_or(u32::MAX);
        part(self.timeout, periods).max(MIN_LOAD_PERIOD)
    }

    fn advance(&mut self, now: Instant) {
        let length = self.period_length();
        let end = self.period_start + length;
        if now < end {
            return;
        }
        let [Period { timeout, .. }, ..] = self.periods;
        // Nothing has happened in the periods since the current one.
        let idle = (now - end).as_nanos().checked_div(length.as_nanos());
        let idle = idle.and_then(|it| usize::try_from(it).ok());
        for _ in 0..idle.unwrap_or(usize::MAX).min(COUNTED_PERIODS) {
            self.begin_period();
        }
        self.limit = self.next_limit(now);
        // The handlers that are still running may have had longer timeouts than the latest ones.
        self.timeout = timeout.max(self.timeout.saturating_sub(length));
        self.begin_period();
        // Otherwise sparse requests would stretch the periods.
        self.period_start = if idle == Some(0) { end } else { now };
    }

    fn begin_period(&mut self) {
        self.period = self.period.wrapping_add(1);
        self.periods.rotate_right(1);
        let [current, ..] = &mut self.periods;
        *current = Period::default();
    }

    fn last_timeout(&self) -> impl Iterator<Item = &Period> {
        self.periods.iter().take(PERIODS_PER_TIMEOUT)
    }

    fn are_most_late(&self) -> bool {
        let (mut finished, mut late) = (0_usize, 0_usize);
        for period in self.last_timeout() {
            if finished < MIN_JUDGED_HANDLERS {
                finished = finished.saturating_add(period.finished);
                late = late.saturating_add(period.late);
            }
        }
        late > finished / 2
    }

    /// Without a backlog, the finished handlers show the demand and not the capacity.
    fn has_backlog(&self) -> bool {
        self.running_for(PERIODS_PER_TIMEOUT - 1) > 0
            && self.running_for(PERIODS_PER_TIMEOUT / 2) >= MIN_BACKLOG_HANDLERS
    }

    /// Records the demand. A limit that has ended only a moment ago may have lowered it.
    fn begin_limit(&mut self, now: Instant) {
        if now - self.limited_at >= self.timeout.saturating_mul(REMEMBERED_TIMEOUTS) {
            (self.peak, self.demand, self.was_lifted) = (0, 0, false);
        }
        let running = self.last_timeout().map(|it| it.running).sum();
        self.demand = self.demand.max(running);
    }

    fn next_limit(&mut self, now: Instant) -> Option<usize> {
        let backlog = |per_timeout: usize| {
            per_timeout.saturating_mul(MAX_BACKLOG_PERIODS * LIMIT_PER_RISE / PERIODS_PER_TIMEOUT)
        };
        let lowest = MIN_HANDLER_LIMIT * LIMIT_PER_RISE;
        if self.are_most_late() && (self.limit.is_some() || self.has_backlog()) {
            if self.limit.is_none() {
                self.begin_limit(now);
            }
            let finished = self.last_timeout().map(|it| it.finished).sum();
            let limit = backlog(finished).max(lowest);
            (self.limited_at, self.peak) = (now, self.peak.max(limit));
            return Some(limit);
        }
        let slow = self.last_timeout().map(|it| it.slow).sum();
        let is_needed = slow > 0 && now - self.limited_at < self.timeout;
        let mut limit = self.limit.filter(|_| is_needed)?;
        // A shared resource keeps its rate under a limit. A falling one shows another cause, unless
        // a lift has brought the lateness back.
        let by_a_quarter = self.peak.saturating_sub(self.peak / 4);
        let fallen = if self.was_lifted { 0 } else { by_a_quarter };
        if limit < self.peak && limit <= lowest.max(fallen) {
            let demand = self.demand.saturating_mul(LIMIT_PER_RISE);
            limit = limit.max(demand.min(self.peak.saturating_mul(2)));
            (self.peak, self.was_lifted) = (0, true);
        }
        let risen = limit.saturating_add(limit / LIMIT_PER_RISE);
        Some(risen.max(backlog(slow)))
    }
}
