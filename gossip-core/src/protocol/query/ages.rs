//! Estimates how long a request has waited, where the transport knows only bounds (rule Q4).
//!
//! A ticket holds the time at which its request began, on the requester's clock. The least distance
//! from that time to the local clock belongs to a request that has not waited. Any more is a wait.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::tickets::{TICKET_PERIOD_MS, time_of};
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::query_id::Ticket;
use crate::base::time::{Instant, millis, part};

/// Two clocks drift apart by at most one in this many.
const MIN_TIME_PER_DRIFT: u32 = 1000;

/// How long a requester's clock is remembered.
const REQUESTER_CLOCK_TTL: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug)]
struct RequesterClock {
    generation: Generation,
    /// The distance without a wait, modulo [`TICKET_PERIOD_MS`].
    distance_ms: u64,
    at: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Ages(BTreeMap<NodeId, RequesterClock>);

impl Ages {
    /// The wait of a member's request that has been sent only once.
    pub(super) fn estimate(
        &mut self,
        now: Instant,
        requester: Origin,
        ticket: Ticket,
        max_wait: Duration,
    ) -> Duration {
        let distance_ms = wrapping_distance(time_of(ticket), millis(now - Instant::ORIGIN));
        let mut wait = Duration::ZERO;
        if let Some(known) = self.0.get(&requester.id)
            && known.generation == requester.generation
        {
            let excess_ms = wrapping_distance(known.distance_ms, distance_ms);
            let drift_ms = millis(part(now - known.at, MIN_TIME_PER_DRIFT));
            // More than half of the period stands for less than none.
            if excess_ms < TICKET_PERIOD_MS / 2 {
                wait = Duration::from_millis(excess_ms.saturating_sub(drift_ms));
            }
        }
        // The requester's clock may have paused while its host was suspended.
        wait = wait.min(max_wait);
        let clock = RequesterClock {
            generation: requester.generation,
            distance_ms: wrapping_distance(millis(wait), distance_ms),
            at: now,
        };
        self.0.insert(requester.id, clock);
        wait
    }

    pub(super) fn on_round(&mut self, now: Instant) {
        self.0.retain(|_, it| now - it.at < REQUESTER_CLOCK_TTL);
        if self.0.is_empty() {
            self.0 = BTreeMap::new();
        }
    }
}

const fn wrapping_distance(from_ms: u64, to_ms: u64) -> u64 {
    let later_ms = (to_ms % TICKET_PERIOD_MS).saturating_add(TICKET_PERIOD_MS);
    later_ms.saturating_sub(from_ms % TICKET_PERIOD_MS) % TICKET_PERIOD_MS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::at;
    use crate::wire::datagram::tests::SENDER;

    #[test]
    fn a_request_has_waited_by_its_excess_over_the_fastest_within_the_bounds() {
        let mut ages = Ages::default();
        let mut estimate = |second: u8, arrival_ms, max_ms| {
            let ticket = Ticket([0, 0x80 | second, 0, 0, 0, 0]);
            let max_wait = Duration::from_millis(max_ms);
            let wait = ages.estimate(at(arrival_ms), SENDER, ticket, max_wait);
            wait.as_millis()
        };
        assert_eq!(estimate(126, 5050, 1000), 0, "the clock is unknown");
        assert_eq!(estimate(127, 6000, 1000), 0);
        assert_eq!(estimate(0, 7300, 1000), 299, "less the drift");
        assert_eq!(estimate(1, 50_000, 10), 10, "the requester has slept");
        assert_eq!(estimate(2, 51_000, 1000), 9);
    }
}
