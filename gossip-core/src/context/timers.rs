//! The deadlines of a node: at most one for each purpose.
//!
//! All timers stand in one order, which is the order in which those due at the same time run. The enum and
//! [`Timer::ALL`] are written in it.

use crate::time::Instant;

/// What a deadline is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The next heartbeat to the neighbours is due.
    Heartbeat,
    /// The next step of an observation is due.
    Observation,
    /// A vote begins to count, verdicts that were put off may be drawn, or more members may be introduced.
    Verdicts,
    /// The own list of votes has waited for others to come or go.
    OwnVotes,
    /// The next pings to members in doubt are due.
    Probe,
    /// A joining node has waited for long enough: it asks a seed once more, or announces itself.
    Announce,
    /// The other node of this name has had its time to answer.
    NameConflict,
    /// The next round is due.
    Round,
    /// A node that is far behind may meet another peer.
    CatchUp,
    /// A split has ended, or many have joined, a moment ago: the node catches up.
    Healing,
    /// What pushes have shown has been missing for so long that it is asked for.
    Missing,
    /// A part of the map's delta has been overtaken for so long that it counts as lost.
    Gap,
    /// No run of the map has come for a while, so others are told of the latest ones.
    TellRuns,
    /// Writes of the map have been missing for so long that they are asked for.
    Repair,
    /// The old addresses of members that seem to have moved have had time to answer.
    Relocation,
    /// The next questions of queries are due, or a query is over.
    Query,
    /// The next step of leaving is due.
    Leave,
    /// What this node wrote in the last moment is pushed.
    Flush,
}

const COUNT: usize = 18;

impl Timer {
    /// All timers, in the order in which those due at the same time run.
    pub(crate) const ALL: [Self; COUNT] = [
        Self::Heartbeat,
        Self::Observation,
        Self::Verdicts,
        Self::OwnVotes,
        Self::Probe,
        Self::Announce,
        Self::NameConflict,
        Self::Round,
        Self::CatchUp,
        Self::Healing,
        Self::Missing,
        Self::Gap,
        Self::TellRuns,
        Self::Repair,
        Self::Relocation,
        Self::Query,
        Self::Leave,
        Self::Flush,
    ];
}

/// The deadlines that are set, in any order. At rest they are three, and share a cache line.
#[derive(Debug, Default)]
pub(crate) struct Timers(heapless::Vec<(Timer, Instant), COUNT>);

impl Timers {
    fn get(&self, timer: Timer) -> Option<Instant> {
        let found = self.0.iter().find(|(other, _)| *other == timer);
        found.map(|(_, at)| *at)
    }

    /// Sets or clears a deadline.
    pub(crate) fn set(&mut self, timer: Timer, at: Option<Instant>) {
        if let Some(position) = self.0.iter().position(|(other, _)| *other == timer) {
            self.0.swap_remove(position);
        }
        if let Some(at) = at {
            let is_kept = self.0.push((timer, at)).is_ok();
            debug_assert!(is_kept, "there is room for each timer");
        }
    }

    /// Sets a deadline, unless an earlier one is set.
    pub(crate) fn advance(&mut self, timer: Timer, at: Instant) {
        if self.get(timer).is_none_or(|set| at < set) {
            self.set(timer, Some(at));
        }
    }

    /// Clears a deadline that has been reached. Tells whether there was one.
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
        assert_eq!(timers.next(), Some(Instant::from_nanos(83)));
        timers.advance(Timer::Round, Instant::from_nanos(500));
        assert_eq!(timers.next(), Some(Instant::from_nanos(83)));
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
