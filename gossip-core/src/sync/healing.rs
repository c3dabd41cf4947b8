//! When a split ends, votes are withdrawn first, and tables are compared afterwards.
//!
//! Most of what each side has written during a split are votes against the other. They are obsolete a round trip after the
//! split has ended. A node that compared tables at once would fetch them all, and then their withdrawals.
//!
//! Invariant: a node waits for a quarter of an interval in [`SELDOM`] at most, whatever it hears.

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

/// Whether a node waits for votes to be withdrawn. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Healing {
    pub(super) waits: bool,
    /// When it began to wait last.
    began: Option<Instant>,
}

impl Healing {
    /// Whether a split seemed to end within so many intervals.
    pub(super) fn began_within(&self, context: &Context, intervals: u32) -> bool {
        self.began > Some(context.intervals_ago(intervals))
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
            && !self.healing.began_within(context, SELDOM)
            && !self.is_behind()
            && context.table.get(sender.id).is_some_and(is_down);
        if begins {
            self.healing = Healing {
                waits: true,
                began: Some(context.now),
            };
            let wait = part(context.config.interval, PARTS);
            let until = context.now.saturating_add(wait);
            context.timers.set(Timer::CatchUp, Some(until));
        }
        begins
    }

    /// Whether a split has just ended, and this node waits for votes to be withdrawn.
    pub(crate) const fn is_healing(&self) -> bool {
        self.healing.waits
    }
}
