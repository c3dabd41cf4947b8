//! Checks that the events which nodes emit are true.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::{Event, Generation, JoinCause, Metrics, NodeId, Standing, Status};

use super::{Deadline, Timings, View, Violation};

/// The number of gossip intervals within which a node learns what the others know. Once all others
/// have had a dead member marked down for this long, no node may report it as up.
const PROPAGATION_INTERVALS: u32 = 12;

/// Tracks each node's lifecycle state and the members that it has marked down, in order to check
/// that the events which nodes emit are true.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventChecker {
    /// The nodes whose processes are running.
    running: BTreeSet<NodeId>,
    /// When each node's process last ended.
    ended: BTreeMap<NodeId, Duration>,
    /// The running nodes that have joined and are not leaving.
    joined: BTreeSet<NodeId>,
    /// For each node and each member that it has marked down: the member's generation, and when it
    /// was marked.
    down: BTreeMap<(NodeId, NodeId), (Generation, Duration)>,
    /// When the network last had heavy packet loss.
    lossy: Option<Duration>,
    /// Whether [`PROPAGATION_INTERVALS`] is a [`Deadline`] instead of an absolute limit.
    is_relaxed: bool,
    timings: Timings,
}

impl EventChecker {
    /// Tolerates a verdict that spreads slowly, up to [`Deadline::MAX_RATIO`].
    #[cfg(any(test, feature = "tools"))]
    pub(crate) const fn relax_deadline(&mut self) {
        self.is_relaxed = true;
    }

    #[cfg(any(test, feature = "tools"))]
    pub(crate) const fn timings(&self) -> &Timings {
        &self.timings
    }

    /// Records how outdated an event is, if it reports a member as up.
    pub(crate) fn time_event(&mut self, by: &Emitter, event: &Event, now: Duration) {
        if let Event::MemberUp { id, generation, .. } = event {
            let age = self
                .verdict_age(by, *id, *generation, now)
                .unwrap_or_default();
            let allowed = by.interval * PROPAGATION_INTERVALS;
            self.timings.record(Deadline::VerdictSpread, age, allowed);
        }
    }

    /// Records from a node's view whether it has joined, and which members it has marked down.
    pub(crate) fn observe(&mut self, view: &View, now: Duration) {
        let viewer = view.viewer;
        self.running.insert(viewer);
        if view.standing == Standing::Up {
            self.joined.insert(viewer);
        } else {
            self.joined.remove(&viewer);
        }
        // A removed member no longer counts as marked down.
        self.down
            .retain(|(by, about), _| *by != viewer || view.member(*about).is_some());
        for member in &view.members {
            let about = (viewer, member.id);
            let generation = member.mark.generation;
            if member.status != Status::Down {
                self.down.remove(&about);
            } else if self
                .down
                .get(&about)
                .is_none_or(|held| held.0 != generation)
            {
                self.down.insert(about, (generation, now));
            }
        }
    }

    /// Records the end of a process.
    pub(crate) fn end(&mut self, viewer: NodeId, now: Duration) {
        if self.running.remove(&viewer) {
            self.ended.insert(viewer, now);
        }
        self.joined.remove(&viewer);
        self.down.retain(|(by, _), _| *by != viewer);
    }

    /// Records heavy packet loss, during which a node may not learn what the others know.
    pub(crate) const fn note_loss(&mut self, now: Duration) {
        self.lossy = Some(now);
    }

    /// Checks an event that the node `by` emitted against the recorded state of the cluster. It is
    /// a violation to report as up a dead member that all others marked down long ago, to report an
    /// agreement while not up, or to give a join cause that contradicts whether any datagram was
    /// accepted.
    #[must_use]
    pub(crate) fn check_event(
        &self,
        by: &Emitter,
        event: &Event,
        now: Duration,
    ) -> Option<Violation> {
        match event {
            Event::MemberUp { id, generation, .. } => {
                let held = self.verdict_age(by, *id, *generation, now)?;
                let ratio = if self.is_relaxed {
                    Deadline::MAX_RATIO
                } else {
                    1
                };
                let limit = by.interval * PROPAGATION_INTERVALS * ratio;
                (held >= limit).then_some(Violation::DeadToldUp { about: *id, held })
            }
            Event::AgreementReached { .. } if by.standing != Standing::Up => {
                let standing = by.standing;
                Some(Violation::AgreedApart { standing })
            }
            Event::Joined {
                cause: JoinCause::NoAnswer,
                ..
            } if by.taken > 0 => Some(Violation::AnswerUntold { taken: by.taken }),
            Event::Joined {
                cause: JoinCause::Learned | JoinCause::Incomplete,
                ..
            } if by.taken == 0 => Some(Violation::AnswerMadeUp),
            _ => None,
        }
    }

    /// For how long the emitter could have known that all others have marked a dead member down.
    fn verdict_age(
        &self,
        by: &Emitter,
        about: NodeId,
        generation: Generation,
        now: Duration,
    ) -> Option<Duration> {
        if self.running.contains(&about) {
            return None;
        }
        let others = self.joined.iter().filter(|other| **other != by.id);
        let held = others.map(|other| {
            let (held, since) = self.down.get(&(*other, about))?;
            (*held == generation).then(|| now.saturating_sub(*since))
        });
        let shortest = held.min().flatten()?;
        // The emitter may have heard from the member until it crashed, and may have heard from no
        // peer during heavy loss.
        let since = self.ended.get(&about).copied().max(self.lossy);
        Some(since.map_or(shortest, |at| shortest.min(now.saturating_sub(at))))
    }
}

/// The node that emitted an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Emitter {
    /// Its id.
    pub id: NodeId,
    /// Its lifecycle state.
    pub standing: Standing,
    /// The number of datagrams that it has accepted.
    pub taken: u64,
    /// Its gossip interval.
    pub interval: Duration,
}

impl Emitter {
    /// The number of datagrams that a node has accepted, according to its metrics.
    #[must_use]
    pub(crate) fn taken(metrics: &Metrics) -> u64 {
        metrics.datagrams_in.saturating_sub(metrics.dropped.total())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::forge::{generation, member, view};
    use gossip_core::{Key, Name, UpCause};

    const A: u64 = 1;
    const B: u64 = 2;
    const DEAD: u64 = 3;

    fn id(number: u64) -> NodeId {
        NodeId::from_u64(number)
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn emitter(standing: Standing, taken: u64) -> Emitter {
        Emitter {
            id: id(9),
            standing,
            taken,
            interval: seconds(1),
        }
    }

    fn up(number: u64, born: u64) -> Event {
        Event::MemberUp {
            id: id(number),
            name: Name::new("dead").unwrap(),
            address: ([127, 0, 0, 1], 1).into(),
            generation: generation(born),
            cause: UpCause::Joined,
            phi: None,
            votes: 0,
        }
    }

    /// Records views of A and B in which the dead member has these statuses.
    fn observe_statuses(checker: &mut EventChecker, statuses: [Status; 2], now: u64) {
        for (viewer, status) in [A, B].into_iter().zip(statuses) {
            let mut view = view(viewer, [member(viewer, 1, 1), member(DEAD, 5, 1)]);
            view.members[1].status = status;
            checker.observe(&view, seconds(now));
        }
    }

    #[test]
    fn reporting_a_long_dead_member_as_up_is_caught() {
        let emitter = emitter(Standing::Up, 1);
        let mut checker = EventChecker::default();
        observe_statuses(&mut checker, [Status::Down, Status::Up], 0);
        let found =
            |checker: &EventChecker, now| checker.check_event(&emitter, &up(DEAD, 5), seconds(now));
        assert_eq!(found(&checker, 60), None, "B has not marked it down");
        observe_statuses(&mut checker, [Status::Down, Status::Down], 60);
        assert_eq!(found(&checker, 70), None, "it was marked down recently");
        let held = seconds(12);
        let about = id(DEAD);
        let wrong = Some(Violation::DeadToldUp { about, held });
        assert_eq!(found(&checker, 72), wrong);
        let later = checker.check_event(&emitter, &up(DEAD, 6), seconds(72));
        assert_eq!(later, None, "it has restarted since");
        checker.observe(&view(DEAD, [member(DEAD, 5, 1)]), seconds(72));
        assert_eq!(found(&checker, 72), None, "it is running");
        checker.end(id(DEAD), seconds(72));
        assert_eq!(found(&checker, 83), None, "it crashed recently");
        assert_eq!(found(&checker, 84), wrong);
        checker.note_loss(seconds(80));
        assert_eq!(found(&checker, 84), None, "there was heavy loss recently");
        assert_eq!(found(&checker, 92), wrong);
        checker.end(id(A), seconds(84));
        checker.end(id(B), seconds(84));
        assert_eq!(found(&checker, 84), None, "there are no others");
    }

    #[test]
    fn a_relaxed_checker_records_a_slow_verdict_and_fails_at_the_maximum_ratio() {
        let (emitter, event) = (emitter(Standing::Up, 1), up(DEAD, 5));
        let mut checker = EventChecker::default();
        checker.relax_deadline();
        observe_statuses(&mut checker, [Status::Down, Status::Down], 0);
        checker.time_event(&emitter, &event, seconds(24));
        assert_eq!(checker.timings().ratio(Deadline::VerdictSpread), Some(2.0));
        assert_eq!(checker.check_event(&emitter, &event, seconds(59)), None);
        assert!(checker.check_event(&emitter, &event, seconds(60)).is_some());
    }

    #[test]
    fn an_agreement_while_joining_or_leaving_is_caught() {
        let agreed = Event::AgreementReached {
            key: Key::new("k").unwrap(),
            value: None,
        };
        let checker = EventChecker::default();
        for (standing, is_fine) in [
            (Standing::Joining, false),
            (Standing::Up, true),
            (Standing::Leaving, false),
        ] {
            let found = checker.check_event(&emitter(standing, 0), &agreed, seconds(1));
            assert_eq!(found.is_none(), is_fine, "{standing:?}");
        }
    }

    #[test]
    fn a_join_cause_that_contradicts_the_received_datagrams_is_caught() {
        let joined = |cause| Event::Joined { members: 0, cause };
        let checker = EventChecker::default();
        for (cause, taken, is_fine) in [
            (JoinCause::NoAnswer, 0, true),
            (JoinCause::NoAnswer, 1, false),
            (JoinCause::Incomplete, 1, true),
            (JoinCause::Incomplete, 0, false),
            (JoinCause::Learned, 0, false),
            (JoinCause::NoSeeds, 0, true),
        ] {
            let emitter = emitter(Standing::Up, taken);
            let found = checker.check_event(&emitter, &joined(cause), seconds(3));
            assert_eq!(found.is_none(), is_fine, "{cause:?}");
        }
    }
}
