//! What becomes of the map once this node's wall clock is right that was ahead.
//!
//! Others refuse what was written meanwhile, for its stamp. This node writes its own writes again at once. Nodes whose
//! clocks were ahead as well do the same, once theirs are right. What they have not written again after a moment this
//! node adopts: otherwise others would refuse it, and with it each delta of this node. What they have written again it
//! drops, but not before that has arrived.

use alloc::vec::Vec;
use core::time::Duration;

use super::replica::Map;
use super::replica::correct::Corrected;
use crate::context::Context;
use crate::hlc::Stamp;
use crate::identity::{Generation, NodeId};
use crate::membership::Condition;
use crate::time::Instant;

/// Intervals for which a node waits for others to write again what they have written. Clocks that get their time from
/// the same source come right together, and what is written again arrives within an interval.
const PATIENCE: u32 = 2;

/// Intervals for which a node waits at most for what others write again, while it hears anybody. It has forgotten them for
/// their generations, and may be cut off from some.
const LONGEST: u32 = 30;

/// Clocks that come right together are found to be right within so many intervals of one another.
const TOGETHER: u32 = 30;

/// A node opens its log of the map within this time after it has raised its generation, and takes longer to restart.
const MOMENT: Duration = Duration::from_millis(100);

/// The correction of a map that is under way. See the [module](self).
#[derive(Debug)]
pub(super) struct Correction {
    /// By how much the clock was ahead.
    by: Duration,
    began: Stamp,
    ends: Instant,
    latest: Instant,
    /// Logs that began since then are those into which others write again.
    since: Stamp,
    /// The generations under which their writers came back at first. What a writer begins later is of another process.
    lives: Vec<(NodeId, Generation)>,
}

impl Correction {
    /// Writes again what this node has written, under the stamps that would have been right.
    pub(super) fn begin(context: &mut Context, map: &mut Map, limit: Stamp, by: Duration) -> Self {
        let generation = Generation::new(context.clock.tick(context.now));
        map.correct_stamps(limit, by, generation);
        Self {
            by,
            began: generation.stamp(),
            ends: context.in_intervals(PATIENCE),
            latest: context.in_intervals(LONGEST),
            since: generation.stamp().earlier(context.intervals(TOGETHER)),
            lives: Vec::new(),
        }
    }

    /// A round has passed. Goes on waiting while there is nobody who could refuse anything.
    pub(super) fn wait(&mut self, context: &Context, map: &Map) {
        if context.table.live_len() <= 1 {
            self.latest = context.in_intervals(LONGEST);
        }
        for refused in map.refused_origins(context.clock.limit(context.now)) {
            let (life, _) = context.known(refused.id);
            let is_known = self.lives.iter().any(|(id, _)| *id == refused.id);
            if life != Generation::ZERO && !is_known {
                self.lives.push((refused.id, life));
            }
        }
    }

    /// Whether all who live have written again what this node holds of them, or have had the time for that.
    pub(super) fn is_due(&self, context: &Context, map: &Map) -> bool {
        let limit = context.clock.limit(context.now);
        let have_all_come = || {
            map.refused_origins(limit).into_iter().all(|refused| {
                let has_left = context.table.condition(refused.id) == Some(Condition::Left);
                // In a log that others accept, the write that comes again replaces the one that they refuse.
                let is_future = refused.generation.stamp() > limit;
                has_left || is_future && self.has_written_again(map, refused.id, limit)
            })
        };
        self.latest <= context.now || self.ends <= context.now && have_all_come()
    }

    /// Whether a node has put right what it has written, and that has arrived: the map has a log of it that began since. The
    /// log of a later life shows nothing.
    fn has_written_again(&self, map: &Map, id: NodeId, limit: Stamp) -> bool {
        let life = self.lives.iter().find(|(known, _)| *known == id);
        // The log of the map begins a moment after the generation of its node.
        let latest = life.map_or(limit, |(_, life)| life.stamp().later(MOMENT).min(limit));
        let mut logs = map.frontiers().map(|frontier| frontier.origin);
        logs.any(|log| {
            let began = log.generation.stamp();
            log.id == id && self.since <= began && began <= latest
        })
    }

    /// Adopts what others have not written again, and what is refused by now: the clock may have been set since.
    pub(super) fn end(self, context: &mut Context, map: &mut Map) {
        let limit = context.clock.limit(context.now);
        let writers = map.frontiers().map(|frontier| frontier.origin.id);
        let corrected = writers.filter(|id| self.has_written_again(map, *id, limit));
        let corrected = Corrected {
            nodes: corrected.collect(),
            logs_since: self.since,
            writes_since: self.began,
        };
        let now = context.clock.tick(context.now);
        map.adopt_refused(limit, self.by, now, &corrected);
    }
}
