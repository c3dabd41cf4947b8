//! The initial sync: deciding when a node has its cluster's map (rules M12a, M12b, M12d, M12e).
//!
//! Applying a peer's whole delta yields that peer's map, but the peer may be new too. A node
//! therefore needs three things:
//!
//! - A *basis*. A member that has one marks the end of its delta, and a node that applies that
//!   delta inherits it. It originates at the oldest member, which has no older member to ask.
//! - The maps of its live peers, or of a sample of them, because they may hold writes that have not
//!   spread yet.
//! - Everything that a peer has shown it. No timeout ends this wait; only the operator can.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::sync_evidence::{Availability, Dot, Evidence};
use super::sync_peers::{age, candidates, has_map, may_hold_map, older, pick_any, pick_older};
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::UnixTime;
use crate::context::{Effects, Env, Members};
use crate::model::membership::{MemberState, Record};
use crate::model::replica::Map;
use crate::protocol::local::readiness::MapSync;

/// The number of live members whose maps a node must have received.
const SAMPLE_PEERS: usize = 8;

/// The idle rounds after which a node without a basis stops waiting for members that have shown no
/// data and may have no map.
const SILENT_ROUNDS: u8 = 30;

/// The same for a node with a basis, which lacks at most the latest writes of those members.
const SILENT_ROUNDS_WITH_BASIS: u8 = 10;

/// The idle rounds after which a node also asks members that are not older for a basis.
const OLDER_SOURCE_ROUNDS: u8 = 3;

/// The idle rounds after which a node reports the unavailable members that it waits for.
const STALL_ROUNDS: u8 = 3;

/// The rounds after the sync in which the discovery of an older cluster restarts it. Later, such a
/// merge is treated like a healed partition, which must not take a serving cluster out of service.
const PROVISIONAL_ROUNDS: u8 = 30;

/// The members to request a delta from.
pub(super) type Sources = SmallVec<[NodeId; SAMPLE_PEERS]>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The node has not joined yet.
    #[default]
    Joining,
    Syncing,
    /// Synced, because no other member is live. Any member that appears restarts the sync.
    Alone,
    /// Synced. A member that came up before `oldest`, and so before every member that the node knew,
    /// restarts the sync.
    Provisional {
        oldest: UnixTime,
        rounds_left: u8,
    },
    Done,
}

/// The state of the initial sync.
#[derive(Debug, Default)]
pub(super) struct FirstSync {
    phase: Phase,
    evidence: Evidence,
    /// The rounds since the sync last made progress.
    idle_rounds: u8,
    /// The member to ask again. Each is asked twice unless it answers, because the first request may only
    /// trigger address validation.
    retry: Option<NodeId>,
    /// Whether something has changed since the last review.
    is_stale: bool,
    /// Whether the next review sends requests.
    should_request: bool,
    /// Whether the last review found a basis.
    had_basis: bool,
    /// Whether the application has declared the map synced.
    is_forced: bool,
    has_emitted: bool,
    /// Whether the node may know only a part of its cluster, and may not start one itself.
    awaits_table: bool,
    /// The unavailable members that have been reported, in id order.
    missing: Vec<NodeId>,
}

/// Views.
impl FirstSync {
    pub(super) const fn is_synced(&self) -> bool {
        !matches!(self.phase, Phase::Joining | Phase::Syncing)
    }

    pub(super) const fn progress(&self) -> MapSync {
        match (self.is_synced(), self.is_forced) {
            (false, _) => MapSync::Pending,
            (true, false) => MapSync::Synced,
            (true, true) => MapSync::Forced,
        }
    }

    /// The members that the sync waits for and that cannot deliver their maps.
    pub(super) fn missing(&self) -> &[NodeId] {
        &self.missing
    }

    /// Whether facts about the peers' maps can still matter.
    pub(super) const fn needs_evidence(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Syncing | Phase::Alone)
    }
}

/// Inputs. They take effect in the next [`review`](Self::review).
impl FirstSync {
    /// Starts the sync once this node has joined.
    pub(super) fn begin(&mut self, map: &mut Map) {
        debug_assert_eq!(self.phase, Phase::Joining, "a node joins once");
        self.restart(map);
    }

    fn restart(&mut self, map: &mut Map) {
        if self.is_synced() {
            map.revoke_synced();
        }
        map.set_syncing(true);
        (self.phase, self.idle_rounds, self.had_basis) = (Phase::Syncing, 0, false);
        (self.is_stale, self.should_request) = (true, true);
    }

    /// Sets whether the node has yet to learn a peer's whole member table.
    pub(super) const fn set_awaits_table(&mut self, awaits: bool) {
        self.is_stale |= core::mem::replace(&mut self.awaits_table, awaits) != awaits;
    }

    /// Ends the sync whatever is missing.
    pub(super) fn force(&mut self) {
        (self.is_forced, self.is_stale) = (true, true);
        if self.is_synced() {
            self.phase = Phase::Done;
        }
    }

    /// Records that this node has everything that `peer` had.
    pub(super) fn on_covered(&mut self, peer: Origin) {
        if self.needs_evidence() {
            self.is_stale |= self.evidence.cover(peer);
        }
    }

    /// Records a complete delta, which may also have provided the basis.
    pub(super) fn on_delta(&mut self, peer: Origin) {
        self.on_covered(peer);
        self.retry.take_if(|id| *id == peer.id);
        self.is_stale = true;
    }

    /// Records that `peer` has a different map. See [`Evidence::record_holder`].
    pub(super) fn on_holder(
        &mut self,
        members: &Members,
        peer: Origin,
        hash: Option<u128>,
        witness: Option<Dot>,
    ) {
        (self.evidence).record_holder(&members.table, peer, hash, witness);
    }

    /// Handles a change to a member's log.
    pub(super) fn on_member(&mut self, record: &Record, map: &mut Map) {
        let restarts = match self.phase {
            Phase::Alone => may_hold_map(record),
            Phase::Provisional { oldest, .. } => may_hold_map(record) && age(record).0 < oldest,
            Phase::Joining | Phase::Syncing => {
                // The member may have handed its map over to a peer that is already covered.
                if record.state() == MemberState::Left && !self.evidence.covers(record) {
                    self.evidence.forget_covered();
                }
                false
            }
            Phase::Done => false,
        };
        if restarts {
            self.restart(map);
        }
    }

    /// Counts a round. `is_advancing` says whether a delta is in transit or waits for space.
    pub(super) fn on_round(&mut self, members: &Members, map: &mut Map, is_advancing: bool) {
        match &mut self.phase {
            Phase::Syncing => {
                self.idle_rounds = match is_advancing {
                    true => 0,
                    false => self.idle_rounds.saturating_add(1),
                };
                (self.is_stale, self.should_request) = (true, true);
            }
            // A down member can return without a change to its log.
            Phase::Alone if members.table.live_len() > 1 => self.restart(map),
            Phase::Provisional { rounds_left: 0, .. } => self.phase = Phase::Done,
            Phase::Provisional { rounds_left, .. } => *rounds_left = rounds_left.saturating_sub(1),
            Phase::Joining | Phase::Alone | Phase::Done => {}
        }
    }
}

/// The decision.
impl FirstSync {
    /// Ends the sync if nothing is missing. Otherwise returns the members to request a delta from
    /// now.
    pub(super) fn review(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
    ) -> Sources {
        if self.phase != Phase::Syncing || !core::mem::take(&mut self.is_stale) {
            return Sources::new();
        }
        if self.is_forced {
            self.finish(effects, map, Phase::Done);
            return Sources::new();
        }
        let has_basis = map.is_synced();
        if has_basis != core::mem::replace(&mut self.had_basis, has_basis) {
            (self.idle_rounds, self.should_request) = (0, true);
        }
        let should_request = core::mem::take(&mut self.should_request);
        let has_timed_out = self.idle_rounds
            >= match has_basis {
                true => SILENT_ROUNDS_WITH_BASIS,
                false => SILENT_ROUNDS,
            };
        let awaits_basis = !has_basis
            && older(env, members, MemberState::Live).any(|it| has_map(it) || !has_timed_out);
        if awaits_basis && !should_request {
            return Sources::new();
        }
        self.evidence.cover_equal(map);
        let (mut sources, mut missing) = self.awaited_holders(members, map, has_timed_out);
        if awaits_basis {
            self.report(effects, missing);
            return self.basis_sources(env, members, effects);
        }
        if !has_basis {
            // An older member that is down may be the only one that has the map.
            let down = older(env, members, MemberState::Down);
            missing.extend(down.filter(|it| !self.evidence.covers(it)).map(Record::id));
        }
        let is_blocked = !sources.is_empty() || !missing.is_empty();
        add(&mut sources, self.uncovered_sample(env, members));
        // The members that it knows may all be new, and a member that it does not may have the map.
        let may_miss_holder = !has_basis && self.awaits_table && members.table.live_len() > 1;
        if !is_blocked && (sources.is_empty() && !may_miss_holder || has_timed_out) {
            self.finish(effects, map, synced_phase(members));
            return Sources::new();
        }
        self.report(effects, missing);
        sources.retain(|_| should_request);
        sources
    }

    /// The holders that the sync waits for: the live ones, and the unavailable ones.
    fn awaited_holders(
        &self,
        members: &Members,
        map: &Map,
        has_timed_out: bool,
    ) -> (Sources, Vec<NodeId>) {
        let (mut live, mut missing) = (Sources::new(), Vec::new());
        for (holder, availability) in self.evidence.holders(&members.table) {
            // A differing digest alone does not prove that the holder has more.
            let is_awaited = holder.is_ahead_of(map)
                || match availability {
                    Availability::Live => !(map.is_synced() && has_timed_out),
                    Availability::Down => !map.is_synced(),
                    Availability::Ended => false,
                };
            match availability {
                _ if !is_awaited => {}
                Availability::Live => live.push(holder.id()),
                Availability::Down | Availability::Ended => missing.push(holder.id()),
            }
        }
        (live, missing)
    }

    /// The members that would complete the sample.
    fn uncovered_sample(&self, env: &Env, members: &Members) -> Sources {
        let covered = candidates(env, members).filter(|it| self.evidence.covers(it));
        let lacking = SAMPLE_PEERS.saturating_sub(covered.take(SAMPLE_PEERS).count());
        let uncovered = candidates(env, members).filter(|it| !self.evidence.covers(it));
        uncovered.map(Record::id).take(lacking).collect()
    }

    /// The members to ask for a basis in this round.
    fn basis_sources(&mut self, env: &Env, members: &Members, effects: &mut Effects) -> Sources {
        let older = self.retry.take().or_else(|| {
            self.retry = pick_older(env, members, effects);
            self.retry
        });
        let mut sources = Sources::from_iter(older);
        if self.idle_rounds >= OLDER_SOURCE_ROUNDS {
            add(
                &mut sources,
                pick_any(env, members, effects).into_iter().flatten(),
            );
        }
        sources
    }

    /// Reports the unavailable members, unless another member may be about to deliver their writes.
    fn report(&mut self, effects: &mut Effects, mut missing: Vec<NodeId>) {
        missing.retain(|id| self.idle_rounds >= STALL_ROUNDS || self.missing.contains(id));
        missing.sort_unstable();
        missing.dedup();
        if let Some(id) = missing.iter().find(|id| !self.missing.contains(id)) {
            effects.emit(Event::MapSyncStalled { id: *id });
        }
        self.missing = missing;
    }

    fn finish(&mut self, effects: &mut Effects, map: &mut Map, phase: Phase) {
        map.set_synced();
        map.set_syncing(false);
        (self.phase, self.missing) = (phase, Vec::new());
        if !self.needs_evidence() {
            self.evidence = Evidence::default();
        }
        if !core::mem::replace(&mut self.has_emitted, true) {
            effects.emit(Event::MapSynced);
        }
    }
}

/// Adds the members that are not among the sources yet.
fn add(sources: &mut Sources, members: impl IntoIterator<Item = NodeId>) {
    for id in members {
        if !sources.contains(&id) {
            sources.push(id);
        }
    }
}

/// The phase of a node whose sync has just ended.
fn synced_phase(members: &Members) -> Phase {
    let known = members.table.iter().filter(|record| may_hold_map(record));
    match known.map(age).min() {
        Some((oldest, _)) if members.table.live_len() > 1 => Phase::Provisional {
            oldest,
            rounds_left: PROVISIONAL_ROUNDS,
        },
        _ => Phase::Alone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{Context, context, generation};

    /// A node that has just joined. Its members advertise no capabilities, as in release 0.2.0, and
    /// those with smaller numbers count as older.
    struct Syncing {
        context: Context,
        map: Map,
        sync: FirstSync,
    }

    impl Syncing {
        fn among(numbers: impl IntoIterator<Item = u16>) -> Self {
            let mut context = context(|_| ());
            for number in numbers {
                context.learn(number);
            }
            let mut map = Map::new(origin(context.env.own_id), "", 0);
            let mut sync = FirstSync::default();
            sync.begin(&mut map);
            Self { context, map, sync }
        }

        fn round(&mut self) -> Sources {
            let Self { context, map, sync } = self;
            sync.on_round(&context.members, map, false);
            sync.review(&context.env, &context.members, &mut context.effects, map)
        }
    }

    fn origin(id: NodeId) -> Origin {
        let generation = generation();
        Origin { id, generation }
    }

    #[test]
    fn first_sync_times_out_after_thirty_rounds() {
        let mut node = Syncing::among([1]);
        for _ in 1..SILENT_ROUNDS {
            assert_eq!(node.round()[..], [NodeId::from_u64(1)]);
        }
        assert!(node.round().is_empty() && node.sync.is_synced());
    }

    #[test]
    fn the_sync_does_not_time_out_once_a_member_has_shown_data() {
        let (mut node, holder) = (Syncing::among([1]), NodeId::from_u64(1));
        (node.sync).on_holder(&node.context.members, origin(holder), Some(7), None);
        for _ in 0..300 {
            assert_eq!(node.round()[..], [holder]);
        }
    }

    #[test]
    fn first_sync_tries_each_older_member_twice() {
        let mut node = Syncing::among(1..=10);
        for _ in 0..10 {
            let (first, second) = (node.round(), node.round());
            assert_eq!(first[0], second[0]);
            assert!(first[0] <= NodeId::from_u64(5), "{first:?}");
        }
    }

    #[test]
    fn younger_members_are_asked_if_the_older_ones_do_not_answer() {
        let mut node = Syncing::among([1, u16::MAX]);
        let younger = NodeId::from_u64(u16::MAX.into());
        assert!((1..OLDER_SOURCE_ROUNDS).all(|_| !node.round().contains(&younger)));
        assert!((0..10).any(|_| node.round().contains(&younger)));
    }

    #[test]
    fn a_node_that_has_the_map_still_needs_deltas_from_a_sample_of_members() {
        let mut node = Syncing::among(1..=20);
        node.map.set_synced();
        let sample = node.round();
        assert_eq!(sample.len(), SAMPLE_PEERS);
        for id in sample {
            assert!(node.round().contains(&id));
            node.sync.on_delta(origin(id));
        }
        assert!(node.round().is_empty() && node.sync.is_synced());
    }
}
