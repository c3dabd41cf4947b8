//! The wall clock: local updates, peers' samples and recovery from skew (rules C3, C4).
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

use super::machine::Node;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::time::UnixTime;
use crate::model::membership::{MemberState, Record};

impl Node {
    /// The last reading of the wall clock, advanced to the latest input. For tests; exempt from the
    /// compatibility promise.
    #[cfg(feature = "unstable")]
    #[doc(hidden)]
    #[must_use]
    pub fn wall_clock(&self) -> UnixTime {
        self.env.clock.wall(self.env.now)
    }

    /// Sets the wall clock.
    pub(super) fn set_wall_clock(&mut self, wall: UnixTime) {
        // The sleep of a host shows only as a step of its wall clock.
        let before = self.env.clock.wall(self.env.now);
        let step =
            core::time::Duration::from_millis(wall.as_millis().saturating_sub(before.as_millis()));
        self.local
            .on_pause(&self.env, &self.members, &mut self.effects, step);
        self.clocks
            .set_wall_clock(&mut self.env, &self.members, &mut self.effects, wall);
        #[cfg(feature = "map")]
        self.shared_map.on_clock_changed();
        #[cfg(feature = "queries")]
        self.queries.requester.on_clock_step(step);
        self.recover_from_skew();
    }

    /// Handles a sample of a peer's wall clock.
    pub(super) fn on_peer_clock(&mut self, peer: NodeId, generation: Generation, wall: UnixTime) {
        self.clocks.on_peer_clock(
            &self.env,
            &self.members,
            &mut self.effects,
            (peer, generation),
            wall,
        );
        #[cfg(feature = "map")]
        self.shared_map
            .on_peer_clock(&self.env, &self.members, peer, wall);
        self.recover_from_skew();
    }

    /// Handles a pong, which may confirm the samples of peers' clocks.
    #[cfg(feature = "map")]
    pub(super) fn on_clock_pong(&mut self, peer: NodeId, token: u32) {
        if self.clocks.on_pong(&self.env, &self.members, peer, token) {
            self.shared_map.on_clock_changed();
        }
    }

    /// Asks peers for their clocks, if TTLs need them.
    #[cfg(feature = "map")]
    pub(super) fn review_clock_inquiry(&mut self) {
        self.clocks
            .review_inquiry(&self.env, &self.members, &mut self.effects);
        if self.clocks.awaits_voters() {
            self.anti_entropy.on_skew();
        }
    }

    /// Repairs the state that others would reject, if the clock was ahead and is now correct.
    fn recover_from_skew(&mut self) {
        let (env, members, clocks, effects) = (
            &self.env,
            &self.members,
            &mut self.clocks,
            &mut self.effects,
        );
        let now = env.now;
        if !effects.hlc.ran_ahead(&env.clock, now) {
            return;
        }
        // A dead member stays live here while peers that reject its generation appear to vouch for
        // it.
        let silent = self.failure.silent_but_live(members);
        if !clocks.agrees(env, members, &silent) {
            return;
        }
        let limit = env.clock.limit(now);
        effects.hlc.reset(&env.clock, now);
        self.forget_future(limit);
        if self.env.generation.stamp() > limit {
            self.raise_generation();
            self.env.incarnation_start = self.env.generation;
        }
        #[cfg(feature = "map")]
        self.shared_map
            .recover_from_clock_jump(&self.env, &mut self.effects);
    }

    /// Forgets the members whose generations exceed `limit`. Live ones announce themselves again
    /// under a correct generation.
    fn forget_future(&mut self, limit: Stamp) {
        let (table, own) = (&self.members.table, self.env.own_id);
        let is_future = |record: &Record| record.log().generation().stamp() > limit;
        let future = table
            .iter()
            .filter(|record| record.id() != own && is_future(record));
        let present = future.filter(|record| record.state() != MemberState::Removed);
        let present: Vec<NodeId> = present.map(|record| record.id()).collect();
        for id in present {
            self.remove(id);
            self.removal.removed_addresses.forget(id);
        }
        self.members.table.prune(is_future);
        let table = &self.members.table;
        self.members
            .recent_changes
            .retain(|id| table.get(id).is_some());
    }
}
