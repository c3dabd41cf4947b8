//! The initial sync: gathers the facts for its [rule](super::rule), and acts on the decision
//! (rules M12b, M12d, M12e).

use alloc::vec::Vec;

use super::evidence::{Dot, Evidence};
use super::peers::{
    age, candidates, has_map, is_live, may_hold_map, older, pick, pick_any, pick_older,
};
use super::rule::{Dependency, Facts, Ids, Reason, Wait, decide, distinct};
use super::witness::{Witness, Witnesses, local_holders};
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::logging::log;
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members};
use crate::model::membership::datacenter::DatacenterId;
use crate::model::membership::{Audience, MemberState, Record, Table};
use crate::model::replica::{Map, VersionVector};
use crate::protocol::local::readiness::MapSync;

/// The number of live members whose maps a node must have received.
const SAMPLE_PEERS: usize = 8;

/// The rounds in which a node expects to hear from a member that may have the whole map. Without a
/// basis, it waits that long for members that have shown no data. Once synced, it restarts the sync
/// for that long if it finds an older cluster.
const SILENT_ROUNDS: u8 = 30;

/// The idle rounds after which a node with a basis stops waiting for members that have shown no
/// data. It lacks at most their latest writes.
const SILENT_ROUNDS_WITH_BASIS: u8 = 10;

/// The idle rounds after which a node asks members of any age for a basis, and reports the absent
/// members that it waits for.
const STALL_ROUNDS: u8 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Joining,
    Syncing,
    Synced(Restart),
}

/// Which new member restarts the sync (rule M12e).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restart {
    /// The node has started a cluster alone.
    Any,
    /// One that came up before every member that the node knew.
    OlderThan(UnixTime),
    /// A merge is now a healed partition, which must not take a serving cluster out of service.
    Never,
}

/// The state of the initial sync.
#[derive(Debug, Default)]
pub(crate) struct FirstSync {
    phase: Phase,
    evidence: Evidence,
    witnesses: Witnesses,
    /// The rounds since the sync last made progress, or ended.
    idle_rounds: u8,
    /// The rounds since the sync began.
    rounds: u8,
    /// This node's datacenter, while it asks no other for the map.
    preferred: Option<DatacenterId>,
    /// The facts of the last review, or `None` before the first.
    reviewed: Option<Facts>,
    /// The number of down members at the last review.
    down: usize,
    /// The decision of the last review.
    wait: Option<Wait>,
    /// The member to ask again. Each is asked twice unless it answers, because the first request
    /// may only trigger address validation.
    retry: Option<NodeId>,
    /// Whether the dependencies may have changed since the last review.
    is_stale: bool,
    /// Whether this round's requests have yet to be sent.
    should_request: bool,
    /// Whether the application has declared the map synced.
    is_forced: bool,
    /// Whether the last end of the sync made the node ready.
    was_ready: bool,
    /// The absent members that have been reported, in id order.
    missing: Vec<NodeId>,
    /// When the first of them was reported.
    stalled_at: Option<Instant>,
}

/// Views.
impl FirstSync {
    pub(crate) const fn is_synced(&self) -> bool {
        matches!(self.phase, Phase::Synced(_))
    }

    pub(crate) const fn progress(&self) -> MapSync {
        match (self.is_synced(), self.is_forced) {
            (false, _) => MapSync::Pending,
            (true, false) => MapSync::Synced,
            (true, true) => MapSync::Forced,
        }
    }

    /// The absent members that the sync waits for.
    pub(crate) fn missing(&self) -> &[NodeId] {
        &self.missing
    }

    /// The members whose latest writes are all that the sync still waits for.
    fn awaited_with_basis(&self, map: &Map) -> &[NodeId] {
        match &self.wait {
            Some(Wait::Peers(ids)) if map.has_basis() => ids,
            _ => &[],
        }
    }

    /// Whether the node asks its own datacenter for the map before this one.
    pub(crate) fn postpones(&self, datacenter: DatacenterId) -> bool {
        self.preferred.is_some_and(|own| own != datacenter)
    }

    /// Whether facts about the peers' maps can still matter.
    pub(crate) const fn needs_evidence(&self) -> bool {
        !self.is_synced() || self.has_synced_alone()
    }

    /// Whether the sync has ended only because there was no member to sync with.
    pub(crate) const fn has_synced_alone(&self) -> bool {
        matches!(self.phase, Phase::Synced(Restart::Any))
    }
}

/// Inputs. They take effect in the next [`review`](Self::review).
impl FirstSync {
    /// Starts the sync once this node has joined.
    pub(crate) fn begin(&mut self, map: &mut Map) {
        debug_assert_eq!(self.phase, Phase::Joining, "a node joins once");
        self.restart(map);
    }

    fn restart(&mut self, map: &mut Map) {
        if self.is_synced() {
            map.revoke_basis();
        }
        map.set_syncing(true);
        (self.phase, self.reviewed) = (Phase::Syncing, None);
        self.rounds = 0;
    }

    /// Ends the sync whatever is missing.
    pub(crate) const fn force(&mut self) {
        (self.is_forced, self.is_stale) = (true, true);
        if let Phase::Synced(restart) = &mut self.phase {
            *restart = Restart::Never;
        }
    }

    /// Records that this node has everything that `peer` had.
    pub(crate) fn on_covered(&mut self, peer: Origin) {
        if self.needs_evidence() {
            // A review is O(members), and only this wait can end.
            self.is_stale |= self.evidence.cover(peer) && matches!(self.wait, Some(Wait::Peers(_)));
        }
    }

    /// Records a digest that shows nothing new. Its sender has probably just validated this node's
    /// address (rule V1b), so a request that it has refused for that reason is repeated now.
    pub(crate) fn on_equal_digest(&mut self, peer: Origin) {
        self.on_covered(peer);
        self.should_request |= self.retry == Some(peer.id);
    }

    /// Records a complete delta, which may also have provided the basis.
    pub(crate) fn on_delta(&mut self, peer: Origin) {
        self.on_covered(peer);
        self.witnesses.on_delta(peer);
        self.retry.take_if(|id| *id == peer.id);
        self.is_stale = true;
    }

    /// Records that `peer` has a different map. See [`Evidence::record_holder`].
    pub(crate) fn on_holder(
        &mut self,
        members: &Members,
        peer: Origin,
        hash: Option<u128>,
        lacked: Option<Dot>,
    ) {
        (self.evidence).record_holder(&members.table, peer, hash, lacked);
    }

    /// Records the version vector of a peer.
    pub(crate) fn on_vector(&mut self, map: &Map, peer: Origin, vector: &VersionVector) {
        if self.awaited_with_basis(map).contains(&peer.id)
            && !self.evidence.has_target(peer)
            && let Some(lacked) = map.lacked_frontiers(vector)
        {
            self.evidence.record_target(peer, lacked);
        }
    }

    /// Records that a peer has begun to send a write of a shared key.
    pub(crate) fn on_witness(&mut self, members: &Members, map: &Map, witness: Witness) {
        // Otherwise a peer that keeps writing would keep the node waiting.
        if self.evidence.has_never_covered(witness.holder) {
            self.witnesses.record(&members.table, map, witness);
        }
    }

    /// Handles a change to a member's log.
    pub(crate) fn on_member(&mut self, members: &Members, record: &Record, map: &mut Map) {
        let restarts = match self.phase {
            Phase::Synced(Restart::Any) => may_hold_map(record),
            Phase::Synced(Restart::OlderThan(oldest)) => {
                may_hold_map(record) && age(record).0 < oldest
            }
            Phase::Synced(Restart::Never) => false,
            Phase::Joining | Phase::Syncing => {
                // The member may have handed its map over to a peer that is already covered.
                if record.state() == MemberState::Left && !self.evidence.covers(record) {
                    // A target outlasts the timeout, so the peers need time to send new ones.
                    if self.evidence.has_targets() {
                        self.idle_rounds = 0;
                    }
                    self.evidence.forget_covered();
                }
                self.witnesses.read(&members.table, map, record);
                false
            }
        };
        if restarts {
            self.restart(map);
        }
    }

    /// Records that a delta of `peer` is in transit. That is progress only if the sync needs it:
    /// continuous writes must not postpone its timeouts for ever.
    pub(crate) fn on_transfer(&mut self, peer: Origin) {
        if self.phase == Phase::Syncing && self.evidence.has_never_covered(peer) {
            self.idle_rounds = 0;
        }
    }

    /// Records that a delta holds back this round's requests. Those to specific peers stay due. A
    /// request for a basis does not, because it would compete with a delta that may bring one.
    pub(crate) const fn on_busy(&mut self) {
        self.should_request &= matches!(self.wait, Some(Wait::Peers(_)));
    }

    /// Counts a round. It is not idle if a delta is in transit or waits for space, which may hold
    /// back the requests to live members.
    pub(crate) fn on_round(&mut self, members: &Members, map: &mut Map, is_idle: bool) {
        let counts = is_idle || matches!(self.wait, None | Some(Wait::Absent(_)));
        self.idle_rounds = self.idle_rounds.saturating_add(counts.into());
        match self.phase {
            Phase::Syncing => {
                (self.is_stale, self.should_request) = (true, true);
                self.rounds = self.rounds.saturating_add(1);
            }
            // A down member can return without a change to its log.
            Phase::Synced(Restart::Any) if members.table.live_len() > 1 => self.restart(map),
            Phase::Synced(Restart::OlderThan(_)) if self.idle_rounds > SILENT_ROUNDS => {
                self.phase = Phase::Synced(Restart::Never);
            }
            Phase::Joining | Phase::Synced(_) => {}
        }
    }
}

/// The decision.
impl FirstSync {
    /// Gives the members of this datacenter the first rounds to begin a transfer, if one has keys
    /// that this node lacks. Returns whether that applies now.
    pub(crate) fn prefer_own_datacenter(&mut self, env: &Env, table: &Table, map: &Map) -> bool {
        let is_preferred = !map.has_basis()
            && self.rounds < STALL_ROUNDS
            && table.datacenters().reachable_len() > 1
            && local_holders(env, table, map).next().is_some();
        if is_preferred && self.preferred.is_none() {
            self.should_request = true;
            self.retry = None;
        }
        self.preferred = is_preferred.then(|| table.datacenter_of(env.own_id));
        is_preferred
    }

    /// Ends the sync if nothing is missing.
    pub(crate) fn review(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
    ) {
        if self.phase != Phase::Syncing {
            return;
        }
        if self.reviewed.map(|it| it.has_basis) != Some(map.has_basis()) {
            (self.idle_rounds, self.should_request) = (0, true);
        }
        self.replace_down_sources(&members.table);
        let facts = self.facts(env, members, map);
        let has_changed = self.reviewed.replace(facts) != Some(facts);
        if !core::mem::take(&mut self.is_stale) && !has_changed {
            return;
        }
        self.evidence.cover_reached(map);
        self.wait = decide(facts, &self.dependencies(env, members, map));
        // The list of witnesses is bounded, so check all logs before originating a basis.
        if !facts.has_basis && (self.wait.is_none() || has_changed) {
            for record in members.table.iter() {
                self.witnesses.read(&members.table, map, record);
            }
            self.wait = decide(facts, &self.dependencies(env, members, map));
        }
        self.wait.take_if(|_| self.is_forced);
        let has_returned = |it: &Witness| {
            self.missing.contains(&it.holder.id) && is_live(&members.table, it.holder)
        };
        if self.witnesses.lacked(map).any(has_returned) {
            self.stalled_at = None;
        }
        self.report(env, effects);
        if self.wait.is_none() {
            self.finish(members, effects, map);
        }
    }

    /// Turns to other members at once, instead of in the next round, if some have gone down.
    fn replace_down_sources(&mut self, table: &Table) {
        let before = core::mem::replace(&mut self.down, table.down_len());
        if table.down_len() > before {
            self.retry.take_if(|id| table.is_down(*id));
            (self.is_stale, self.should_request) = (true, true);
        }
    }

    fn facts(&self, env: &Env, members: &Members, map: &Map) -> Facts {
        let has_basis = map.has_basis();
        let silent_rounds = match has_basis {
            true => SILENT_ROUNDS_WITH_BASIS,
            false => SILENT_ROUNDS,
        };
        Facts {
            has_basis,
            awaits_table: !members.is_learned && members.table.live_len() > 1,
            has_timed_out: self.idle_rounds >= silent_rounds,
            is_overdue: (self.stalled_at.zip(env.config.sync_timeout))
                .is_some_and(|(at, timeout)| env.now - at >= timeout),
        }
    }

    fn dependencies(&self, env: &Env, members: &Members, map: &Map) -> Vec<Dependency> {
        let holders = self.evidence.holders(map);
        // A member that started later must not take a ready node out of service by dying.
        let has_served_before =
            |holder: Origin| self.was_ready && env.incarnation_start < holder.generation;
        let witnesses = (self.witnesses.lacked(map)).map(|it| match has_served_before(it.holder) {
            true => (it.holder, Reason::Differs),
            false => (it.holder, Reason::HeldKeys),
        });
        let shown = holders.chain(witnesses).map(|(peer, reason)| Dependency {
            id: peer.id,
            reason,
            is_live: is_live(&members.table, peer),
        });

        let with_map = older(env, members).find(|it| has_map(it));
        let older = (with_map.map(|it| (it, Reason::Older)))
            .or_else(|| Some((older(env, members).next()?, Reason::OlderWithUnknownMap)));
        let covered = candidates(env, members).filter(|it| self.evidence.covers(it));
        let lacking = SAMPLE_PEERS.saturating_sub(covered.take(SAMPLE_PEERS).count());
        let uncovered = candidates(env, members).filter(|it| !self.evidence.covers(it));
        let sample = uncovered.take(lacking).map(|it| (it, Reason::Sampled));
        let live = sample.chain(older).map(|(record, reason)| Dependency {
            id: record.id(),
            reason,
            is_live: true,
        });
        shown.chain(live).collect()
    }

    /// Reports the absent members, unless another member may be about to deliver their writes.
    fn report(&mut self, env: &Env, effects: &mut Effects) {
        let mut missing = match &self.wait {
            Some(Wait::Absent(ids)) => ids.to_vec(),
            _ => Vec::new(),
        };
        if self.stalled_at.is_none() && self.idle_rounds < STALL_ROUNDS {
            missing.clear();
        }
        missing.sort_unstable();
        if let Some(id) = missing.iter().find(|id| !self.missing.contains(id)) {
            self.stalled_at.get_or_insert(env.now);
            effects.emit(Event::MapSyncStalled { id: *id });
        }
        self.missing = missing;
    }

    fn finish(&mut self, members: &Members, effects: &mut Effects, map: &mut Map) {
        let gives_up = !map.has_basis() && self.witnesses.lacked(map).next().is_some();
        if gives_up {
            log!(
                warn,
                effects.logger,
                "repair",
                "stopped waiting for the keys of absent members"
            );
        }
        let known = members.table.iter().filter(|record| may_hold_map(record));
        self.phase = Phase::Synced(match known.map(age).min() {
            _ if self.is_forced || gives_up => Restart::Never,
            Some((oldest, _)) if map.has_basis() || members.table.live_len() > 1 => {
                Restart::OlderThan(oldest)
            }
            _ => Restart::Any,
        });
        map.set_basis();
        map.set_syncing(false);
        (self.idle_rounds, self.stalled_at) = (0, None);
        self.witnesses.clear();
        if !self.needs_evidence() {
            self.evidence = Evidence::default();
        }
        self.was_ready = members.is_learned;
    }
}

/// Outputs.
impl FirstSync {
    /// The members to request a delta from. Returns them once per round.
    pub(crate) fn poll_sources(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
    ) -> Ids {
        match &self.wait {
            _ if !core::mem::take(&mut self.should_request) => Ids::new(),
            None | Some(Wait::Table) => Ids::new(),
            Some(Wait::Peers(ids)) => {
                let ids = ids.iter().copied();
                ids.filter(|id| {
                    members
                        .table
                        .overlay(Audience::Map)
                        .reaches(env.own_id, *id)
                })
                .collect()
            }
            // Any member that becomes ready ends these waits, also by `MarkSynced`.
            Some(Wait::Basis | Wait::Absent(_)) => {
                let older = self.retry.take().or_else(|| {
                    self.retry = match self.preferred {
                        Some(_) => {
                            let holders: Vec<_> = local_holders(env, &members.table, map).collect();
                            pick(effects, &holders)
                        }
                        None => pick_older(env, members, effects),
                    };
                    self.retry
                });
                let any =
                    (self.idle_rounds >= STALL_ROUNDS).then(|| pick_any(env, members, effects));
                distinct(older.into_iter().chain(any.into_iter().flatten().flatten()))
            }
        }
    }

    /// The awaited members whose version vectors are unknown.
    pub(crate) fn peers_without_target(&self, env: &Env, table: &Table, map: &Map) -> Ids {
        let overlay = table.overlay(Audience::Map);
        let has_target = |id| {
            let generation = table.get(id).map(|it| it.log().generation());
            generation.is_some_and(|generation| self.evidence.has_target(Origin { id, generation }))
        };
        let awaited = self.awaited_with_basis(map).iter().copied();
        awaited
            .filter(|id| overlay.reaches(env.own_id, *id) && !has_target(*id))
            .collect()
    }

    /// Keeps the witness in this node's log up to date.
    pub(crate) fn publish_witness(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        map: &Map,
    ) {
        let awaited = match self.wait {
            Some(Wait::Absent(_)) => self.witnesses.lacked(map).last().copied(),
            _ => None,
        };
        self.witnesses.publish(env, members, effects, map, awaited);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::member_log::attribute::Declared;
    use crate::protocol::testing::{Context, context, generation, log_of};

    /// A node that has just joined. The capabilities of its members are unknown, and
    /// those with smaller numbers count as older.
    struct Syncing {
        context: Context,
        map: Map,
        sync: FirstSync,
    }

    impl Syncing {
        fn among(numbers: impl IntoIterator<Item = u16>) -> Self {
            let mut context = context(|_| ());
            // A member at the node's own address would count as its predecessor.
            context.env.address.set_port(0);
            for number in numbers {
                context.learn(number);
            }
            let mut map = Map::new(origin(context.env.own_id), "", 0);
            let mut sync = FirstSync::default();
            sync.begin(&mut map);
            sync.review(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map,
            );
            Self { context, map, sync }
        }

        fn round(&mut self) -> Ids {
            let Self { context, map, sync } = self;
            sync.on_round(&context.members, map, true);
            sync.review(&context.env, &context.members, &mut context.effects, map);
            sync.poll_sources(
                &context.env,
                &context.members,
                &mut context.effects,
                &self.map,
            )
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
    fn the_sync_does_not_time_out_while_it_lacks_writes_of_a_version_vector() {
        let (mut node, holder) = (Syncing::among([1]), origin(NodeId::from_u64(1)));
        node.map.set_basis();
        node.sync
            .evidence
            .record_target(holder, [(holder, 1)].into());
        for _ in 0..300 {
            assert_eq!(node.round()[..], [holder.id]);
        }
        node.sync.on_delta(holder);
        assert!(node.round().is_empty() && node.sync.is_synced());
    }

    #[test]
    fn the_version_vector_of_a_covered_or_absent_member_does_not_block_the_sync() {
        let mut node = Syncing::among([1]);
        let [covered, absent] = [1, 2].map(|number| origin(NodeId::from_u64(number)));
        node.map.set_basis();
        node.sync.on_covered(covered);
        for peer in [covered, absent] {
            node.sync.evidence.record_target(peer, [(peer, 1)].into());
        }
        assert!(node.round().is_empty() && node.sync.is_synced());
    }

    #[test]
    fn a_leave_does_not_end_the_wait_for_a_version_vector() {
        let (mut node, holder) = (Syncing::among([1]), origin(NodeId::from_u64(1)));
        node.map.set_basis();
        node.sync
            .evidence
            .record_target(holder, [(holder, 1)].into());
        for _ in 0..=SILENT_ROUNDS_WITH_BASIS {
            node.round();
        }
        let (members, leaver) = (&mut node.context.members, NodeId::from_u64(2));
        let log = log_of(generation(), 2, Declared::Left);
        (members.table).apply(leaver, node.context.env.now, &log.delta_after(0));
        let record = members.table.get(leaver).unwrap();
        node.sync.on_member(members, record, &mut node.map);
        assert_eq!(node.round()[..], [holder.id]);
    }

    #[test]
    fn only_deltas_of_members_that_are_not_covered_postpone_the_timeout() {
        for (sender, is_synced) in [(1, true), (2, false)] {
            let mut node = Syncing::among([1, 2]);
            node.map.set_basis();
            node.sync.on_delta(origin(NodeId::from_u64(1)));
            for _ in 0..=SILENT_ROUNDS_WITH_BASIS {
                node.sync.on_transfer(origin(NodeId::from_u64(sender)));
                node.round();
            }
            assert_eq!(node.sync.is_synced(), is_synced);
        }
    }

    #[test]
    fn a_stall_is_reported_although_other_deltas_are_always_in_transit() {
        let Syncing {
            mut context,
            mut map,
            mut sync,
        } = Syncing::among([1]);
        let holder = origin(NodeId::from_u64(2));
        sync.on_witness(
            &context.members,
            &map,
            Witness {
                holder,
                dot: (holder, 1),
            },
        );
        for _ in 0..=STALL_ROUNDS {
            sync.on_round(&context.members, &mut map, false);
            sync.review(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map,
            );
        }
        assert_eq!(sync.missing(), [holder.id]);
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
        assert!((1..STALL_ROUNDS).all(|_| !node.round().contains(&younger)));
        assert!((0..10).any(|_| node.round().contains(&younger)));
    }

    #[test]
    fn a_node_that_has_the_map_still_needs_deltas_from_a_sample_of_members() {
        let mut node = Syncing::among(1..=20);
        node.map.set_basis();
        let sample = node.round();
        assert_eq!(sample.len(), SAMPLE_PEERS);
        for id in sample {
            assert!(node.round().contains(&id));
            node.sync.on_delta(origin(id));
        }
        assert!(node.round().is_empty() && node.sync.is_synced());
    }
}
