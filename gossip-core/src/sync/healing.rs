//! When most logs change at once, a node lets pushes go first, and catches up afterwards.
//!
//! - *A split ends.* Most of what each side has written are votes against the other. They are obsolete a round trip later. A
//!   node that compared tables at once would fetch them all, and then their withdrawals.
//! - *Hundreds join.* Pushes go down one tree, over members that no two nodes know alike. So each node misses a few.
//!
//! Invariant: whatever it hears, a node does so once in [`SELDOM`] intervals at most, with [`REPEATS`] more passes.

use super::Sync;
use crate::context::recent_changes::CAPACITY;
use crate::context::{Context, Timer};
use crate::membership::{Condition, Record};
use crate::time::{Instant, part};
use crate::wire::message::Sender;

/// A node waits for one of so many parts of an interval: pings go around the ring meanwhile, and pushes down the trees.
const PARTS: u32 = 4;

/// Intervals between two waits. Where links are missing for good, members that are down are heard all the time.
const SELDOM: u32 = 12;

/// How often a node begins anew while tables differ: its peers catch up at the same time, and a filter hides one log in a
/// hundred. Where logs change all the time, tables always differ.
const REPEATS: u8 = 4;

/// Whether a node waits before it catches up. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Healing {
    awaited: Option<Awaited>,
    /// It does not begin to wait before this moment.
    next: Instant,
    /// How often it may still begin anew.
    repeats: u8,
}

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// That votes are withdrawn. It narrows no difference down meanwhile.
    Withdrawals,
    /// That members cease to join. So many have, one soon after the other.
    Calm(usize),
}

impl Healing {
    /// The node has caught up. Tells whether it is to begin anew.
    pub(super) const fn take_repeat(&mut self, tables_differ: bool) -> bool {
        let repeats = tables_differ && self.repeats > 0;
        self.repeats = if repeats {
            self.repeats.saturating_sub(1)
        } else {
            0
        };
        repeats
    }

    fn wait(&mut self, context: &mut Context, awaited: Awaited) {
        self.awaited = Some(awaited);
        let wait = part(context.config.interval, PARTS);
        let until = context.now.saturating_add(wait);
        context.timers.set(Timer::Healing, Some(until));
    }
}

impl Sync {
    /// Somebody has been heard. Tells whether a split seems to end with that: the sender is down, and so are more members
    /// than recent changes could tell of.
    pub(crate) fn begin_healing(&mut self, context: &mut Context, sender: Sender) -> bool {
        let is_down = |record: &Record| {
            record.condition == Condition::Down && record.log.generation() == sender.generation
        };
        let begins = context.table.down_len() > CAPACITY
            && self.may_wait(context)
            && !self.is_behind()
            && context.table.get(sender.id).is_some_and(is_down);
        if begins {
            self.healing.wait(context, Awaited::Withdrawals);
        }
        begins
    }

    /// A push has told of a new member.
    pub(crate) fn on_newcomer(&mut self, context: &mut Context) {
        if self.may_wait(context) && context.churns() {
            let joined = match self.healing.awaited {
                Some(Awaited::Calm(joined)) => joined.saturating_add(1),
                _ => 1,
            };
            self.healing.wait(context, Awaited::Calm(joined));
        }
    }

    fn may_wait(&self, context: &Context) -> bool {
        !self.awaits_withdrawals() && context.now >= self.healing.next
    }

    /// Whether a split has just ended, and this node waits for votes to be withdrawn.
    pub(super) fn awaits_withdrawals(&self) -> bool {
        self.healing.awaited == Some(Awaited::Withdrawals)
    }

    /// The node has waited for long enough.
    pub(crate) fn on_healing_due(&mut self, context: &mut Context) {
        if let Some(Awaited::Calm(joined)) = self.healing.awaited.take() {
            // Recent changes tell of a few, and a node that has met no other table has hardly missed any.
            if joined <= CAPACITY || !self.differs(context, context.now) {
                return;
            }
        }
        self.healing = Healing {
            awaited: None,
            next: context.in_intervals(SELDOM),
            repeats: REPEATS,
        };
        self.catch_up.begin_anew(context);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::testing::{context, generation};
    use crate::identity::NodeId;

    #[test]
    fn a_few_newcomers_make_no_node_of_a_busy_cluster_catch_up() {
        for (newcomers, catches_up) in [(32, false), (33, true)] {
            let (mut context, mut sync) = (context(|_| ()), Sync::default());
            for n in 1..300 {
                let id = context.learn(n);
                context.recent_changes.note(id, context.now);
            }
            sync.differed = Some(context.now);
            (0..newcomers).for_each(|_| sync.on_newcomer(&mut context));
            sync.on_healing_due(&mut context);
            assert_eq!(sync.is_behind(), catches_up);
        }
    }

    #[test]
    fn however_often_members_that_are_down_are_heard_a_node_waits_seldom() {
        // Where exchanges only give, no catching up stands in the way of the next wait.
        let mut context = context(|config| config.mode = crate::Mode::Push);
        let mut sync = Sync::default();
        let sender = Sender {
            id: NodeId::from_u64(1),
            generation: generation(),
        };
        for n in 1..=33 {
            assert!(!sync.begin_healing(&mut context, sender), "few are down");
            let id = context.learn(n);
            context
                .table
                .set_condition(id, context.now, Condition::Down);
        }
        for _ in 0..2 {
            assert!(sync.begin_healing(&mut context, sender));
            assert!(
                !sync.begin_healing(&mut context, sender),
                "it waits already"
            );
            sync.on_healing_due(&mut context);
            let repeats = (0..100).filter(|_| sync.healing.take_repeat(true));
            assert_eq!(repeats.count(), 4);
            context.now = context.in_intervals(11);
            assert!(!sync.begin_healing(&mut context, sender));
            context.now = context.in_intervals(1);
        }
    }
}
