//! The wall clock: local updates, peers' samples and recovery from skew (C3, C4).
//!
//! Nodes reject a generation more than `max_clock_skew` ahead, and no clock follows such a stamp. A
//! node whose clock is that far ahead notifies its application and rejects map writes. Once its
//! clock is corrected, it repairs what others would reject, without a restart:
//!
//! - It replaces its generation and its log if they started in the future.
//! - It forgets members with future generations, which then announce themselves again.
//!
//! Map writes are unchanged, because under a new dot a value would escape the write that replaced
//! it.
//!
//! The clock counts as correct only if it agrees with those of peers, so wrongly setting back a
//! correct clock triggers no repair.

use alloc::vec::Vec;
use core::time::Duration;

use super::Node;
use crate::hlc::Stamp;
use crate::identity::NodeId;
use crate::membership::{MemberState, Record};
use crate::time::UnixTime;

impl Node {
    /// Sets the wall clock.
    pub(super) fn set_wall_clock(&mut self, wall: UnixTime) {
        self.context.set_clock(wall);
        self.recover_from_skew();
    }

    /// Handles a sample of a peer's wall clock.
    pub(super) fn on_peer_clock(&mut self, peer: NodeId, wall: UnixTime) {
        self.context.note_peer_clock(peer, wall);
        #[cfg(feature = "map")]
        self.shared_map.on_peer_clock(&self.context, peer, wall);
        self.recover_from_skew();
    }

    /// Whether a time differs from the local clock by more than half of `max_clock_skew`.
    pub(super) fn is_skewed(&self, told: UnixTime) -> bool {
        let context = &self.context;
        let own = context.clock.wall(context.now).as_millis();
        let by = Duration::from_millis(own.abs_diff(told.as_millis()));
        by.saturating_mul(2) > context.config.max_clock_skew
    }

    /// Repairs the state that others would reject, if the clock was ahead and is now correct.
    fn recover_from_skew(&mut self) {
        let context = &mut self.context;
        let now = context.now;
        if !context.clock.ran_ahead(now) {
            return;
        }
        // A dead member stays live here while peers that reject its generation appear to vouch for
        // it.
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

    /// Forgets the members whose generations exceed `limit`. Live ones announce themselves again
    /// under a correct generation.
    fn forget_future(&mut self, limit: Stamp) {
        let (table, own) = (&self.context.table, self.context.own);
        let is_future = |record: &Record| record.log.generation().stamp() > limit;
        let future = table
            .iter()
            .filter(|record| record.id != own && is_future(record));
        let present = future.filter(|record| record.condition != MemberState::Removed);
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
