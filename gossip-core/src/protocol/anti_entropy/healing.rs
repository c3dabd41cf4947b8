//! When most logs change at once, a node waits for the pushes and catches up afterwards (rule
//! E11c).
//!
//! - *A partition heals.* Most of what each side has written is votes against the other, which are
//!   obsolete a round trip later. Comparing tables immediately would fetch all of them, and then
//!   their withdrawals.
//! - *A mass join.* Pushes use one tree, over member lists that differ between nodes, so every node
//!   misses a few.
//!
//! Invariant: whatever it receives, a node does this at most once per [`HEALING_SPACING_INTERVALS`]
//! intervals, with at most [`MAX_HEALING_PASSES`] further passes.

use super::machine::AntiEntropy;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::recent_changes::MAX_RECENT_CHANGES;
use crate::context::{Effects, Env, Members, Timer};
use crate::model::membership::{MemberState, Record};

/// After a partition heals or many nodes join, catch-up waits for an interval divided by this:
/// enough for pings to go around the ring, and pushes down the trees.
const HEALING_WAIT_DIVISOR: u32 = 4;

/// The minimum number of intervals from a catch-up after a healed partition or mass join to the
/// next wait for one. Under partial connectivity, down members are heard constantly.
const HEALING_SPACING_INTERVALS: u32 = 12;

/// The maximum number of times that a catch-up is repeated while tables still differ. Peers catch
/// up concurrently and filters have false positives, but in a busy cluster tables always differ.
const MAX_HEALING_PASSES: u8 = 4;

/// Delays the catch-up after a healed partition or a mass join. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Healing {
    awaited: Option<Awaited>,
    /// The earliest start of the next wait.
    next: Instant,
    /// How many more times the catch-up may be repeated.
    repeats: u8,
}

/// What a node waits for before it catches up with the member logs of its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The withdrawal of the votes that members cast against the other side of a partition.
    /// Meanwhile, exchanges do not search id ranges for differences.
    Withdrawals,
    /// The end of a burst of joins. Holds the number of joins so far.
    JoinBurst(usize),
}

impl Healing {
    /// Returns whether to repeat a completed catch-up because member tables still differ, and uses
    /// up one of the allowed repeats.
    pub(super) const fn take_repeat(&mut self, tables_differ: bool) -> bool {
        let repeats = tables_differ && self.repeats > 0;
        self.repeats = if repeats {
            self.repeats.saturating_sub(1)
        } else {
            0
        };
        repeats
    }

    fn wait(&mut self, env: &Env, effects: &mut Effects, awaited: Awaited) {
        self.awaited = Some(awaited);
        let wait = part(env.config.interval, HEALING_WAIT_DIVISOR);
        let until = env.now + wait;
        effects.timers.set(Timer::Healing, Some(until));
    }
}

impl AntiEntropy {
    /// Starts the delay before a catch-up if a message suggests that a partition is healing: the
    /// sender is down, and so are more members than the list of recent changes can hold. Returns
    /// whether it did.
    pub(crate) fn begin_healing(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        sender: Origin,
    ) -> bool {
        let is_down = |record: &Record| {
            record.state() == MemberState::Down && record.log().generation() == sender.generation
        };
        let begins = members.table.down_len() > MAX_RECENT_CHANGES
            && self.may_wait(env)
            && !self.is_behind()
            && members.table.get(sender.id).is_some_and(is_down);
        if begins {
            self.healing.wait(env, effects, Awaited::Withdrawals);
        }
        begins
    }

    /// Notes a join if a pushed delta introduced a new member. `before` is the generation and
    /// latest version of that member's log before the delta.
    pub(crate) fn on_pushed_delta(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        origin: NodeId,
        before: (Generation, u64),
    ) {
        if before.1 == 0 && members.known(origin) > before {
            self.on_newcomer(env, members, effects);
        }
    }

    /// Counts a newly announced member. While many members join, this starts or extends the delay
    /// before a catch-up.
    fn on_newcomer(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if self.may_wait(env) && members.is_churning(env) {
            let joined = match self.healing.awaited {
                Some(Awaited::JoinBurst(joined)) => joined.saturating_add(1),
                _ => 1,
            };
            self.healing.wait(env, effects, Awaited::JoinBurst(joined));
        }
    }

    fn may_wait(&self, env: &Env) -> bool {
        !self.awaits_withdrawals() && env.now >= self.healing.next
    }

    /// Whether a partition has just healed and this node is waiting for votes to be withdrawn.
    pub(super) fn awaits_withdrawals(&self) -> bool {
        self.healing.awaited == Some(Awaited::Withdrawals)
    }

    /// Ends the delay after a healed partition or a burst of joins, and starts a catch-up unless
    /// little was missed.
    pub(crate) fn on_healing_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if let Some(Awaited::JoinBurst(joined)) = self.healing.awaited.take() {
            // Recent changes cover a few joins, and if no table differed, little was missed.
            if joined <= MAX_RECENT_CHANGES || !self.differs(env, env.now) {
                return;
            }
        }
        self.healing = Healing {
            awaited: None,
            next: env.in_intervals(HEALING_SPACING_INTERVALS),
            repeats: MAX_HEALING_PASSES,
        };
        self.catch_up.restart(env, members, effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{context, generation};

    #[test]
    fn only_a_mass_join_triggers_catch_up() {
        for (newcomers, catches_up) in [(32, false), (33, true)] {
            let (mut context, mut sync) = (context(|_| ()), AntiEntropy::default());
            for n in 1..300 {
                let id = context.learn(n);
                context.members.recent_changes.record(id, context.env.now);
            }
            sync.differed = Some(context.env.now);
            (0..newcomers).for_each(|_| {
                sync.on_newcomer(&context.env, &context.members, &mut context.effects)
            });
            sync.on_healing_due(&context.env, &context.members, &mut context.effects);
            assert_eq!(sync.is_behind(), catches_up);
        }
    }

    #[test]
    fn only_one_wait_for_a_partition_to_heal_runs_at_a_time() {
        // In push mode, no catch-up can block the next wait.
        let mut context = context(|config| config.mode = crate::Mode::Push);
        let mut sync = AntiEntropy::default();
        let sender = Origin {
            id: NodeId::from_u64(1),
            generation: generation(),
        };
        for n in 1..=33 {
            assert!(
                !sync.begin_healing(&context.env, &context.members, &mut context.effects, sender),
                "few are down"
            );
            let id = context.learn(n);
            context
                .members
                .table
                .set_state(id, context.env.now, MemberState::Down);
        }
        for _ in 0..2 {
            assert!(sync.begin_healing(
                &context.env,
                &context.members,
                &mut context.effects,
                sender
            ));
            assert!(
                !sync.begin_healing(&context.env, &context.members, &mut context.effects, sender),
                "it waits already"
            );
            sync.on_healing_due(&context.env, &context.members, &mut context.effects);
            let repeats = (0..100).filter(|_| sync.healing.take_repeat(true));
            assert_eq!(repeats.count(), 4);
            context.env.now = context.env.in_intervals(11);
            assert!(!sync.begin_healing(
                &context.env,
                &context.members,
                &mut context.effects,
                sender
            ));
            context.env.now = context.env.in_intervals(1);
        }
    }
}
