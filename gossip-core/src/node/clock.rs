//! The wall clock: it is set, peers tell theirs, and a node whose clock was wrong leaves the future.
//!
//! Nobody accepts a member that began further ahead than `max_clock_skew`, and no clock follows such a stamp. A node whose
//! clock is that far ahead tells its application, and refuses writes to the shared map. Once its clock is right again, it
//! puts right what others refuse, without a restart:
//!
//! - its generation and its log, if they began in that future;
//! - members under generations that lie in the future: it forgets them, and they tell it of themselves anew.
//!
//! Writes of the shared map stay as they are. Under another dot, a value would escape the write that has replaced it.
//!
//! The clock counts as right if it agrees with those of peers. A clock that was right and is set back wrongly is no
//! reason to put anything right.

use alloc::vec::Vec;
use core::time::Duration;

use super::Node;
use crate::hlc::Stamp;
use crate::identity::NodeId;
use crate::membership::{Condition, Record};
use crate::time::UnixTime;

impl Node {
    /// Takes over the wall clock.
    pub(super) fn set_wall_clock(&mut self, wall: UnixTime) {
        self.context.set_clock(wall);
        self.put_right();
    }

    /// A peer tells what its wall clock shows.
    pub(super) fn on_peer_clock(&mut self, peer: NodeId, wall: UnixTime) {
        self.context.note_peer_clock(peer, wall);
        #[cfg(feature = "map")]
        self.shared_map.on_peer_clock(&self.context, peer, wall);
        self.put_right();
    }

    /// Whether a time differs so much from the own clock that one of the two is worth a word.
    pub(super) fn is_skewed(&self, told: UnixTime) -> bool {
        let context = &self.context;
        let own = context.clock.wall(context.now).as_millis();
        let by = Duration::from_millis(own.abs_diff(told.as_millis()));
        by.saturating_mul(2) > context.config.max_clock_skew
    }

    /// If the clock was ahead and is right now: puts right what others refuse.
    fn put_right(&mut self) {
        let context = &mut self.context;
        let now = context.now;
        if !context.clock.ran_ahead(now) {
            return;
        }
        // A dead member stays live here while peers that refuse its generation seem to vouch for it.
        let silent = self.failure.silent_but_live(context);
        if !context.clock_agrees(&silent) {
            return;
        }
        let limit = context.clock.limit(now);
        context.clock.begin_anew(now);
        self.forget_future(limit);
        if self.context.generation.stamp() > limit {
            self.raise_generation();
            self.context.incarnation_start = self.context.generation;
        }
        #[cfg(feature = "map")]
        self.shared_map.leave_future(&mut self.context);
    }

    /// Forgets the members whose generations are greater than a limit. Whoever lives tells of itself again, under a
    /// generation that is right.
    fn forget_future(&mut self, limit: Stamp) {
        let (table, own) = (&self.context.table, self.context.own);
        let is_future = |record: &Record| record.log.generation().stamp() > limit;
        let future = table
            .iter()
            .filter(|record| record.id != own && is_future(record));
        let present = future.filter(|record| record.condition != Condition::Removed);
        let present: Vec<NodeId> = present.map(|record| record.id).collect();
        for id in present {
            self.remove(id);
            self.removal.sought.forget(id);
        }
        self.context.table.prune(is_future);
        let table = &self.context.table;
        self.context
            .recent_changes
            .retain(|id| table.get(id).is_some());
    }
}
