//! Estimates how long a datagram has waited, for transports that report no time or only a minimum.
//!
//! A request carries the time that its sender will still wait. If the event loop stalls, that time
//! passes while the request lies in the socket. The loop learns of a stall from a missed deadline.

use std::time::Duration;

use gossip_core::Instant;

/// A loop that misses a deadline by less is only busy.
const MIN_STALL: Duration = Duration::from_millis(20);

/// A runtime may report an empty socket once more after a stall, before it polls for readiness.
const MIN_BACKLOG_TIME: Duration = Duration::from_millis(10);

/// The latest stall of the event loop, while its backlog may be unread.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    latest: Option<Stall>,
    /// When the transport had nothing to receive, twice and at least [`MIN_BACKLOG_TIME`] apart.
    drained: Instant,
    drained_before: Instant,
}

#[derive(Debug)]
struct Stall {
    began: Instant,
    ended: Instant,
    /// Whether the transport has had nothing to receive since it ended.
    is_drained: bool,
}

impl Stalls {
    /// Records the start of a turn that was due at `deadline`. The previous one ended at
    /// `last_turn`. Returns whether the loop has stalled.
    pub(crate) fn on_turn(&mut self, now: Instant, last_turn: Instant, deadline: Instant) -> bool {
        let lateness = now - deadline;
        if lateness < MIN_STALL {
            return false;
        }
        // The stall began between the last turn and the deadline. A slightly late timer after a
        // long sleep must not make fresh requests look old.
        let began = last_turn.max(deadline - lateness);
        // The backlog of an earlier stall is still in front.
        let earlier = self.latest.as_ref().filter(|it| it.has_backlog(last_turn));
        self.latest = Some(Stall {
            began: earlier.map_or(began, |it| it.began),
            ended: now,
            is_drained: false,
        });
        true
    }

    /// Records that the transport has nothing to receive.
    pub(crate) fn on_drained(&mut self, now: Instant) {
        if now - self.drained >= MIN_BACKLOG_TIME {
            self.drained_before = self.drained;
            self.drained = now;
        }
        if let Some(stall) = &mut self.latest {
            stall.is_drained = true;
        }
    }

    /// How long a datagram that is read now may have waited.
    pub(crate) fn queue_time(&self, now: Instant) -> Duration {
        let stall = self.latest.as_ref().filter(|it| it.has_backlog(now));
        stall.map_or(Duration::ZERO, |it| now - it.began)
    }

    /// The longest that a datagram which is read now can have waited.
    pub(crate) fn max_queue_time(&self, now: Instant) -> Duration {
        if now - self.drained >= MIN_BACKLOG_TIME {
            now - self.drained
        } else {
            now - self.drained_before
        }
    }
}

impl Stall {
    fn has_backlog(&self, now: Instant) -> bool {
        // Under steady load the transport is never empty. A loop that keeps up with that load
        // needs no longer for the backlog than the stall has lasted.
        let limit = if self.is_drained {
            MIN_BACKLOG_TIME
        } else {
            self.ended - self.began
        };
        now < self.ended + limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_origin(Duration::from_millis(millis))
    }

    #[test]
    fn only_the_backlog_of_a_stall_counts_as_old() {
        let waited = |stalls: &Stalls, now| stalls.queue_time(at(now)).as_millis();
        let mut stalls = Stalls::default();
        stalls.on_turn(at(1005), at(0), at(1000));
        assert_eq!(waited(&stalls, 1005), 0, "a prompt turn");
        stalls.on_turn(at(2030), at(1005), at(2000));
        assert_eq!(waited(&stalls, 2030), 60, "a late timer");
        stalls.on_drained(at(2030));

        stalls.on_turn(at(6000), at(3000), at(3900));
        assert_eq!(waited(&stalls, 6100), 3100);
        assert_eq!(waited(&stalls, 9000), 0, "steady load");
        stalls.on_turn(at(6500), at(6200), at(6300));
        assert_eq!(waited(&stalls, 6500), 3500, "a second stall");
        stalls.on_drained(at(6500));
        assert_eq!((waited(&stalls, 6505), waited(&stalls, 6510)), (3505, 0));
        let longest = [6505, 6510].map(|now| stalls.max_queue_time(at(now)).as_millis());
        assert_eq!(longest, [4475, 10]);
    }
}
