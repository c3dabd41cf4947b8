//! The deadlines of a node, at most one per timer.
//!
//! Timers that are due at the same time run in the order in which the enum and [`Timer::ALL`] list
//! them.

use crate::base::time::Instant;

/// What a deadline is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The next heartbeat to the neighbours is due.
    Heartbeat,
    /// The failure detector's next check on a silent neighbour is due.
    Observation,
    /// A delayed failure vote takes effect, a postponed decision on which members are down is due,
    /// or more members can be reported as up.
    Verdicts,
    /// This node's batched failure votes are due to be published.
    OwnVotes,
    /// The next pings are due to members that must respond before they are reported as up.
    Probe,
    /// A joining node contacts a seed again or declares itself up.
    Announce,
    /// A dispute with another node that uses this node's name times out.
    NameConflict,
    /// The next value of the map expires.
    Expiry,
    /// The next gossip round is due.
    Round,
    /// A catch-up exchange times out.
    CatchUp,
    /// The wait after a healed partition or a mass join ends, and catch-up starts.
    Healing,
    /// Repair requests for missed pushes are due.
    Missing,
    /// A missing chunk of a map delta counts as lost.
    Gap,
    /// A flow may send again, or one of its datagrams counts as lost.
    Flow,
    /// Nothing is due. The time by which the loop misses it is reported to the sender of a flow.
    Lateness,
    /// The next ping is due that checks whether pushes overload this node's link.
    PushCheck,
    /// No map write batch has arrived for a while, so the latest ones are advertised.
    AdvertiseBatches,
    /// Repair requests for missing map writes are due.
    Repair,
    /// A ping to the old address of a moved member times out.
    Relocation,
    /// The next query requests are due, or a query times out.
    Query,
    /// An incoming request that is still unread has to be refused.
    Refusal,
    /// Direct messages are due to be sent, or one times out.
    Message,
    /// The broadcast channel has a push, a delivery, a request or an advertisement due.
    Broadcasts,
    /// Members are asked which of this node's data they hold.
    Confirm,
    /// The next step of leaving is due.
    Leave,
    /// Map write batches have waited long enough at a collector.
    Collect,
    /// Batched writes and queued updates are pushed.
    Flush,
}

const TIMER_COUNT: usize = 27;

impl Timer {
    /// All timers, in the order in which those due at the same time run.
    pub(crate) const ALL: [Self; TIMER_COUNT] = [
        Self::Heartbeat,
        Self::Observation,
        Self::Verdicts,
        Self::OwnVotes,
        Self::Probe,
        Self::Announce,
        Self::NameConflict,
        Self::Expiry,
        Self::Round,
        Self::CatchUp,
        Self::Healing,
        Self::Missing,
        Self::Gap,
        Self::Flow,
        Self::Lateness,
        Self::PushCheck,
        Self::AdvertiseBatches,
        Self::Repair,
        Self::Relocation,
        Self::Query,
        Self::Refusal,
        Self::Message,
        Self::Broadcasts,
        Self::Confirm,
        Self::Leave,
        Self::Collect,
        Self::Flush,
    ];
}

/// The pending deadlines, unordered. An idle node has three, which share a cache line.
#[derive(Debug, Default)]
pub(crate) struct Timers(heapless::Vec<(Timer, Instant), TIMER_COUNT>);

impl Timers {
    pub(crate) fn get(&self, timer: Timer) -> Option<Instant> {
        let found = self.0.iter().find(|(other, _)| *other == timer);
        found.map(|(_, at)| *at)
    }

    /// Sets or clears a deadline.
    pub(crate) fn set(&mut self, timer: Timer, at: Option<Instant>) {
        if let Some(position) = self.0.iter().position(|(other, _)| *other == timer) {
            self.0.swap_remove(position);
        }
        if let Some(at) = at {
            let inserted = self.0.push((timer, at)).is_ok();
            debug_assert!(inserted, "there is room for each timer");
        }
    }

    /// Sets a deadline, unless an earlier one is set.
    pub(crate) fn advance(&mut self, timer: Timer, at: Instant) {
        if self.get(timer).is_none_or(|set| at < set) {
            self.set(timer, Some(at));
        }
    }

    /// Clears a deadline that has been reached. Returns whether there was one.
    pub(crate) fn take_due(&mut self, timer: Timer, now: Instant) -> bool {
        let is_due = self.get(timer).is_some_and(|at| at <= now);
        if is_due {
            self.set(timer, None);
        }
        is_due
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.0.iter().map(|(_, at)| *at).min()
    }

    /// Moves deadlines that were missed to now.
    pub(crate) fn postpone(&mut self, now: Instant) {
        for (_, deadline) in &mut self.0 {
            *deadline = now.max(*deadline);
        }
    }

    /// Clears all deadlines.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_timer_has_its_own_slot_and_the_earliest_is_next() {
        let mut timers = Timers::default();
        for (n, timer) in Timer::ALL.into_iter().enumerate() {
            timers.set(
                timer,
                Some(Instant::from_nanos(100 - u64::try_from(n).unwrap())),
            );
        }
        assert_eq!(timers.next(), Some(Instant::from_nanos(74)));
        timers.advance(Timer::Round, Instant::from_nanos(500));
        assert_eq!(timers.next(), Some(Instant::from_nanos(74)));
        timers.advance(Timer::Round, Instant::from_nanos(3));
        assert!(!timers.take_due(Timer::Round, Instant::from_nanos(2)));
        assert!(timers.take_due(Timer::Round, Instant::from_nanos(3)));
        assert!(!timers.take_due(Timer::Round, Instant::from_nanos(3)));
        timers.clear();
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn only_missed_deadlines_are_postponed() {
        let mut timers = Timers::default();
        let at = Instant::from_nanos;
        timers.set(Timer::Round, Some(at(5)));
        timers.set(Timer::Leave, Some(at(20)));
        timers.postpone(at(10));
        assert!(timers.take_due(Timer::Round, at(10)));
        assert!(!timers.take_due(Timer::Leave, at(19)));
        assert_eq!(timers.next(), Some(at(20)));
    }
}
