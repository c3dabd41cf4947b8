//! The map component, which routes each input to the part that handles it.

use alloc::vec::Vec;
use core::time::Duration;

use super::confirm::hand_over::MapHandOver;
use super::confirm::replication_waits::ReplicationWaits;
use super::dispatch::Incoming;
use super::first_sync::peers::{has_map, is_live};
use super::first_sync::progress::FirstSync;
use super::lag::Lag;
use super::limits::{max_bytes_with_pushes, refuse_stamp};
use super::push::batches::{PRIMARY_TREE, Pushing, Route};
use super::push::breaker::PushBreaker;
use super::push::budget::{PUSH_PERIOD, PushBudget};
use super::push::offers::{Offers, is_local};
use super::push::pauses::PushPauses;
use super::push::repair::{Repair, RepairRoute};
use super::reclaim::collection::Reclaim;
use super::reclaim::folding::Folding;
use super::reclaim::orphans::Orphans;
use super::reclaim::upkeep::{Upkeep, keep_own_log_open};
use super::stepping::{Stepping, settle_allocator};
use super::suspicion::Suspicion;
use super::transfer::imports::Imports;
use super::transfer::receiving::Receiving;
use super::transfer::sending::{Peer, Sending};
use crate::api::config::Config;
#[cfg(feature = "store")]
use crate::api::store::{RestoreError, StoreBatch};
use crate::api::transfer::Transfer;
use crate::base::capability::Capability;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members, SharedBatch, Timer, count};
use crate::model::membership::change::MemberChange;
use crate::model::membership::segment::Segment;
#[cfg(feature = "store")]
use crate::model::replica::StoredReplica;
use crate::model::replica::{
    BatchOutcome, Map, OwnLog, OwnState, Pushed, Run, SectionWatches, VectorItem, Wanted,
    read_wanted,
};
use crate::protocol::clock_skew::ClockSkew;
use crate::protocol::dissemination::trees::served;
use crate::protocol::failure::votes::Votes;
use crate::wire::datagram::Items;
use crate::wire::message::{Item, PushHead};

/// A node's shared map component. See the [module](super).
#[derive(Debug)]
pub(crate) struct SharedMap {
    pub(super) map: Map,
    pub(super) own_state: OwnState,
    pub(super) orphans: Orphans,
    pub(super) sending: Sending,
    pub(super) receiving: Receiving,
    pub(super) imports: Imports,
    pub(super) repair: Repair,
    pub(super) pushing: Pushing,
    pub(super) push_budget: PushBudget,
    pub(super) pauses: PushPauses,
    pub(super) breaker: PushBreaker,
    pub(super) offers: Offers,
    /// The count of writes that were left out of the pushes, as of the last offer.
    pub(super) offered_skips: u64,
    upkeep: Upkeep,
    folding: Folding,
    pub(super) reclaim: Reclaim,
    pub(super) first_sync: FirstSync,
    pub(super) hand_over: MapHandOver,
    pub(super) waits: ReplicationWaits,
    /// When a peer last asked this node to confirm its writes.
    #[cfg(feature = "store")]
    pub(super) asked_to_confirm: Option<Instant>,
    pub(super) suspicion: Suspicion,
    pub(super) lag: Lag,
    stepping: Stepping,
    /// Scratch space for encoding a batch.
    buffer: Vec<u8>,
}

impl SharedMap {
    pub(crate) fn new(id: NodeId, generation: Generation, config: &Config) -> Self {
        let own = Origin { id, generation };
        Self {
            map: Map::new(own, &config.cluster, usize::from(config.event_queue)).with_history(),
            own_state: OwnState::default(),
            orphans: Orphans::default(),
            sending: Sending::default(),
            receiving: Receiving::default(),
            imports: Imports::default(),
            repair: Repair::default(),
            pushing: Pushing::default(),
            push_budget: PushBudget::default(),
            pauses: PushPauses::default(),
            breaker: PushBreaker::default(),
            offers: Offers::default(),
            offered_skips: 0,
            upkeep: Upkeep::default(),
            folding: Folding::default(),
            reclaim: Reclaim::default(),
            first_sync: FirstSync::default(),
            hand_over: MapHandOver::default(),
            waits: ReplicationWaits::default(),
            #[cfg(feature = "store")]
            asked_to_confirm: None,
            suspicion: Suspicion::default(),
            lag: Lag::default(),
            stepping: Stepping::default(),
            buffer: Vec::new(),
        }
    }

    /// The number of peers whose writes do not fit into the map.
    pub(crate) const fn overflow_peers(&self) -> usize {
        self.receiving.overflow.peers()
    }

    /// The replica.
    pub(crate) const fn map(&self) -> &Map {
        &self.map
    }

    pub(crate) const fn section_watches(&mut self) -> &mut SectionWatches {
        self.map.section_watches_mut()
    }

    /// The replica, for its prefix watches.
    #[cfg(feature = "std")]
    pub(crate) const fn map_mut(&mut self) -> &mut Map {
        &mut self.map
    }
}

/// Persistence.
#[cfg(feature = "store")]
impl SharedMap {
    /// Loads the stored replica of a node whose cluster had `members` members.
    pub(crate) fn restore(
        &mut self,
        stored: StoredReplica,
        members: usize,
    ) -> Result<(), RestoreError> {
        self.reclaim.restore(members);
        self.map.restore(stored)
    }

    /// Whether a peer may be waiting for this node to hold its writes. They can arrive after its
    /// request, which it repeats several times per interval.
    pub(crate) fn is_confirming(&self, env: &Env) -> bool {
        let is_recent = |at| env.now.saturating_since(at) < env.config.interval;
        self.asked_to_confirm.is_some_and(is_recent)
    }

    /// Adds the map's unstored changes to `batch`.
    pub(crate) fn poll_store(&mut self, batch: &mut StoreBatch) {
        self.map.poll_store(batch);
    }
}

/// Timers, and changes of this node's generation and clock.
impl SharedMap {
    /// Starts a new log for local writes after this node has raised its generation. Discards any
    /// delta in progress, which was built for the earlier generation.
    pub(crate) fn reopen(&mut self, generation: Generation) {
        self.receiving.discard();
        self.drop_forked_batches();
        self.map.reopen(generation, OwnLog::Sound);
    }

    /// Handles the correction of a wall clock that was ahead.
    pub(crate) fn recover_from_clock_jump(&mut self, env: &Env, effects: &mut Effects) {
        let now = Generation::new(effects.hlc.tick(&env.clock, env.now));
        self.map
            .recover_from_clock_jump(env.clock.limit(env.now), now);
    }

    /// Handles a peer's advertised wall clock.
    pub(crate) fn on_peer_clock(
        &mut self,
        env: &Env,
        members: &Members,
        peer: NodeId,
        wall: UnixTime,
    ) {
        self.reclaim.quorum.on_peer_clock(env, members, peer, wall);
    }

    /// Whether expired values cannot be freed until the clocks of more peers confirm the expiry.
    pub(crate) const fn needs_clocks(&self) -> bool {
        self.reclaim.needs_clocks()
    }

    /// Runs one round: resumes a stalled delta, expires values and collects garbage. `max_retries`
    /// is as in [`Receiving::on_round`].
    pub(crate) fn maintain(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        max_retries: Option<u32>,
    ) {
        self.sending.begin_round(&self.map);
        self.map.age_logs();
        (self.map).defer_compaction(env.now < self.sending.transfers_until);
        self.repair.begin_round(&mut self.map);
        if !self.map.is_busy() {
            self.receiving
                .on_round(env, members, effects, &self.map, max_retries);
            self.try_next_source(env, members, effects);
        }
        self.receiving.overflow.on_round(env.now);
        self.waits.on_round(members);
        if self.map.has_extended_writes() {
            effects.capabilities.mark_in_use(Capability::LargeWrites);
        }
        self.offers.on_round(env, self.receiving.is_busy());
        self.spread_soon(env, effects);
        self.sending.sessions.follow_deaths(&self.map);
        self.reclaim
            .on_round(env, members, clocks, effects, &mut self.map);
        if !self.is_synced() {
            self.folding.on_syncing();
        } else if !self.receiving.is_busy() && !self.map.is_busy() && self.overflow_peers() == 0 {
            self.folding.on_caught_up(env.now);
        }
        if self.map.has_had_counters() && clocks.next_stamp_excess(env, members, effects).is_none()
        {
            let now = clocks.cluster_time(env, members);
            self.folding.on_round(now, env, members, effects, &self.map);
        }
        if self.map.logs() > 0 && !self.map.is_busy() {
            self.upkeep
                .maintain_logs(env, members, effects, &mut self.map);
        }
        if self.map.has_unpushed() {
            effects.flush_soon(env);
        }
        self.emit_changes(effects);
        self.count_sync_round(members);
        self.measure_lag(env.now, members);
        self.renew_pauses(env, members, effects);
    }

    /// Handles the retransmission timeout of the delta in progress.
    pub(super) fn on_gap_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.receiving
            .on_gap_due(env, members, effects, self.repair.timing.timeout());
    }
}

/// Lag.
impl SharedMap {
    /// Updates the lag, once per round.
    fn measure_lag(&mut self, now: Instant, members: &Members) {
        let is_live = |origin| is_live(&members.table, origin);
        let missing = self.repair.batches.missing(&self.map);
        // The delta of a sender that is down is kept for its return, but is not in progress.
        let transfers = self
            .receiving
            .progress()
            .filter(|(sender, ..)| is_live(*sender));
        let transfer = transfers.map(|(.., began)| began).min();
        let known = |origin| self.map.frontier(origin);
        self.lag.on_round(now, &missing, transfer, known, is_live);
    }

    /// The lag as of the last round.
    pub(crate) const fn lag(&self) -> Duration {
        self.lag.current
    }

    /// The deltas that are being received.
    pub(crate) fn transfers(&self, now: Instant) -> impl Iterator<Item = Transfer> {
        let progress = self.receiving.progress();
        progress.map(move |(sender, bytes, began)| Transfer {
            from: sender.id,
            bytes,
            elapsed: now.saturating_since(began),
        })
    }
}

/// Long operations, which run in steps.
impl SharedMap {
    fn has_work(&self) -> bool {
        self.map.has_work()
            || self.reclaim.has_work()
            || self.folding.has_work()
            || self.sending.sessions.has_work()
            || self.receiving.has_work()
    }

    /// When to call [`work`](Self::work) next. `now` is the time of the last input.
    pub(crate) fn work_due(&self, now: Instant) -> Option<Instant> {
        self.has_work().then(|| self.stepping.deadline(now))
    }

    /// Fixes the deadline of the next step at the end of an input, so that later inputs do not
    /// postpone it.
    pub(crate) fn schedule_work(&mut self, now: Instant) {
        if self.has_work() {
            self.stepping.schedule(now);
        }
    }

    /// Handles a change to a member, which may have joined or returned.
    pub(crate) fn on_member_change(&mut self, members: &Members, change: &MemberChange) {
        self.reclaim.count_members(members);
        if change.restarted {
            self.offers.on_restart(change.id);
        }
    }

    /// Does the next step, if one is due.
    pub(crate) fn work(&mut self, env: &Env, effects: &mut Effects) {
        if !self.has_work() {
            self.stepping = Stepping::default();
            return;
        }
        if !self.stepping.is_due(env.now) {
            return;
        }
        if self.receiving.has_work() {
            self.receiving.work();
        } else if self.map.has_work() {
            self.work_on_map(env, effects);
        } else if self.reclaim.has_work() {
            // This precedes building live sets, which mass collection would keep invalidating.
            self.sending.sessions.follow_deaths(&self.map);
            self.reclaim.step(env, effects, &mut self.map);
        } else if self.folding.has_work() {
            self.sending.sessions.follow_deaths(&self.map);
            self.folding.step(&mut self.map);
        } else {
            self.sending.sessions.work(&self.map);
        }
        settle_allocator();
        self.sending.resume(effects, &self.map);
        if self.map.has_unpushed() {
            effects.flush_soon(env);
        }
        self.emit_changes(effects);
    }

    fn work_on_map(&mut self, env: &Env, effects: &mut Effects) {
        let was_busy = self.map.is_busy();
        self.receiving.merge(env, effects, &mut self.map);
        if was_busy && !self.map.is_busy() {
            self.repair.batches.release_all(&mut self.map);
            self.spread_soon(env, effects);
            self.reclaim.step(env, effects, &mut self.map);
        }
    }

    /// See [`Map::limit_steps`].
    #[cfg(any(test, feature = "unstable"))]
    pub(crate) fn limit_steps(&mut self, units: usize) {
        self.map.limit_steps(units);
    }
}

/// Eager push and its repair.
impl SharedMap {
    /// Pushes the new local writes, and the batches that are waiting to be forwarded.
    pub(crate) fn flush(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
    ) {
        self.suspicion.on_flush(env.now, &self.map);
        if !env.is_eager() {
            self.map.drop_unpushed();
            return self.spread(env, members, effects, votes);
        }
        let batches = self.take_unpushed(env, effects);
        let route = match self.repair.is_lossy() {
            true => Route::Direct(env.config.push_trees),
            false if self.has_replication_waits() || self.hand_over.has_begun() => Route::Direct(1),
            false => Route::Batched(self.repair.timing.timeout()),
        };
        self.pushing.release_due(env, effects, route);
        if !batches.is_empty() {
            self.pushing
                .begin(env, members, effects, votes, &batches, route);
        }
        self.pushing.forward(env, members, effects, votes);
        self.offer_skipped(env);
        self.spread(env, members, effects, votes);
        if self.map.has_unpushed() {
            let next = env.now.saturating_add(PUSH_PERIOD);
            effects.timers.advance(Timer::Flush, next);
        }
    }

    /// Whether batches pass through a collector, and arrive without loss (rule M10l).
    pub(crate) fn is_batching(&self, env: &Env) -> bool {
        self.pushing.is_under_load(env) && !self.repair.is_lossy()
    }

    /// Takes the unpushed local writes that the budget allows, as batches that each fit a datagram.
    fn take_unpushed(&mut self, env: &Env, effects: &mut Effects) -> Vec<SharedBatch> {
        let (target_bytes, max_bytes) = (env.max_batch_bytes(), env.max_entry_bytes());
        let mut batches = Vec::new();
        for _ in 0..self.push_budget.available(env.now) {
            let Some(batch) = self
                .map
                .poll_push(target_bytes, max_bytes, &mut self.buffer)
            else {
                break;
            };
            self.push_budget.on_pushed(env.now, &batch);
            let writes = self.repair.batches.keep_own(&batch);
            batches.push(SharedBatch::new(
                batch.origin,
                batch.after,
                batch.upto,
                writes,
            ));
        }
        if self.map.has_unpushed() {
            self.push_budget.on_exhausted(env.now, batches.len());
        }
        self.map.limit_unpushed(self.push_budget.queue_limit());
        effects.metrics.map_pushes_skipped = self.map.skipped_pushes();
        batches
    }

    /// Handles batches that arrive through a push tree.
    pub(super) fn on_push(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        incoming: &mut Incoming<'_>,
    ) {
        let (by, mut pause) = (incoming.peer.origin.id, None);
        for item in incoming.datagram.items {
            match item {
                Item::MapRun(batch) => {
                    let tree = Some(head.tree);
                    let outcome = self.on_batch(env, members, effects, incoming, &batch, tree);
                    let has_returned = self.pushing.on_arrival(env, effects, head, &batch);
                    if (outcome.is_first || has_returned) && env.is_eager() {
                        self.serve(env, members, effects, votes, head, &batch);
                    }
                    if matches!(outcome.pushed, Pushed::Early(..))
                        && !self.can_use_early(env, &batch)
                    {
                        self.pause_pushes(env, members, effects, by, batch.origin);
                    }
                }
                Item::MapBusy(intervals) => pause = Some(intervals.first().copied().unwrap_or(0)),
                Item::MapTold(VectorItem::Frontier(writer, _)) if pause.is_some() => {
                    self.pauses
                        .grant(env, members, incoming.peer, writer, pause.unwrap_or(0));
                }
                Item::MapTold(advertised) => {
                    self.repair
                        .record_advertised(env, effects, &self.map, advertised, by);
                }
                _ => {}
            }
        }
        self.pushing.forward_when_due(env, members, effects, votes);
        self.emit_changes(effects);
    }

    /// Handles the response to a repair request. Forwards the new batches that were written within
    /// the last interval, since other nodes probably lack them too (rule M10f).
    pub(super) fn on_batches(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        incoming: &mut Incoming<'_>,
    ) {
        let peer = incoming.peer;
        let mut is_duplicate = !self.repair.timing.awaits(peer.origin.id);
        self.repair.timing.on_answer(env, peer.origin.id);
        // A batch that still waits at a collector is not lost. Forwarding it now would keep the
        // members below from forwarding it when its push arrives.
        let may_forward = env.is_eager() && !self.is_batching(env);
        let segment = served(env, members, PRIMARY_TREE).filter(|_| may_forward);
        let is_remote = |id| !is_local(env, members, id);
        // A minimal node answers every request with batches.
        let sends_deltas = members.table.get(peer.origin.id).is_none_or(has_map);
        for item in incoming.datagram.items {
            let Item::MapRun(batch) = item else { continue };
            if sends_deltas && begins_by_delta(&self.map, batch.origin) {
                continue;
            }
            let outcome = self.on_batch(env, members, effects, incoming, &batch, None);
            is_duplicate &= !outcome.is_new;
            let is_numbered = incoming.datagram.found.flow.is_some();
            if outcome.pushed == Pushed::Applied || is_numbered {
                (self.repair).on_response(env, effects, batch.origin, incoming.is_unfinished);
            }
            // What was lost between datacenters is missing in all of this one.
            let segment = match is_remote(peer.origin.id) && is_remote(batch.origin.id) {
                true => env.is_eager().then_some(Segment::ALL),
                false => segment.filter(|_| is_fresh(env, &batch, 1)),
            };
            if let Some(segment) = segment.filter(|_| outcome.is_new) {
                let head = PushHead {
                    tree: PRIMARY_TREE,
                    segment,
                };
                self.repair
                    .batches
                    .mark_forwarded(batch.origin, batch.upto, PRIMARY_TREE);
                self.serve(env, members, effects, votes, head, &batch);
            }
        }
        if is_duplicate && incoming.datagram.found.flow.is_none() {
            self.repair.timing.on_duplicate(env);
        }
        self.pushing.forward_when_due(env, members, effects, votes);
        self.emit_changes(effects);
    }

    /// Queues a batch for forwarding to the members in the range of the ring that `head` names.
    fn serve(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        votes: &Votes,
        head: PushHead,
        batch: &Run<'_>,
    ) {
        if let Some(writes) = self.repair.batches.share(batch.origin, batch.upto) {
            let batch = SharedBatch::new(batch.origin, batch.after, batch.upto, writes);
            self.pushing
                .serve(env, members, effects, votes, head, batch);
        }
    }

    /// Tells one other node the latest versions received, after a pause in new batches, so that it
    /// can detect a lost push (rule M10e).
    pub(super) fn on_advertise_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.pushing
            .advertise(env, members, effects, &self.repair.batches);
    }

    /// Applies a received batch, or buffers it if a dependency is missing.
    ///
    /// A batch is forwarded whether or not it could be applied. Otherwise a gap at one node would
    /// spread to all the nodes that it forwards to.
    fn on_batch(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        incoming: &mut Incoming<'_>,
        batch: &Run<'_>,
        tree: Option<u8>,
    ) -> BatchOutcome {
        const REFUSED_BATCH: BatchOutcome = BatchOutcome {
            pushed: Pushed::Refused,
            is_first: false,
            is_new: false,
        };
        let size = self.map.bytes().saturating_add(batch.writes.len());
        // Deletes free space, so they are accepted at any size.
        let is_too_large = size > max_bytes_with_pushes(env) && has_values(batch);
        if is_too_large || !incoming.budget.take(batch.overhead()) {
            count(&mut effects.metrics.refused_state);
            return REFUSED_BATCH;
        }
        if self.dispute(members, effects, batch) {
            return REFUSED_BATCH;
        }
        let outcome = self.repair.batches.take(&mut self.map, batch, tree);
        self.reclaim.enforce_limit(env, &mut self.map);
        match outcome.pushed {
            Pushed::Own => keep_own_log_open(env, effects, &mut self.map, OwnLog::Contested),
            Pushed::Applied => observe(env, members, effects, batch),
            Pushed::Early(origin, _) => {
                observe(env, members, effects, batch);
                if outcome.is_new {
                    count(&mut effects.metrics.map_runs_held_back);
                }
                let by = incoming.peer.origin.id;
                self.repair.schedule_request(env, effects, origin, by);
                if tree.is_some() && !is_local(env, members, origin.id) {
                    self.repair.set_source(origin, by);
                }
            }
            Pushed::Known | Pushed::Refused => {}
        }
        outcome
    }

    /// Handles a peer's repair request.
    pub(super) fn on_want(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        peer: Peer,
        items: Items<'_>,
    ) {
        if let Some(wanted) = read_wanted(items.bytes()) {
            let own = wanted.clone().filter(|it| it.origin == self.map.own());
            self.push_budget.on_wanted(env.now, own);
            let is_unpushed = |wanted: &Wanted| !self.repair.batches.cover(&self.map, *wanted);
            let unpushed = wanted.clone().filter(is_unpushed);
            if self.sending.count_large_transfers(env.now) == 0 {
                self.offers
                    .on_want(env, members, effects, peer.origin.id, unpushed);
            }
            self.detect_lag(env, members, peer, wanted.clone());
            self.repair.on_want(env, effects, peer.receiver(), wanted);
        }
    }

    /// Handles the repair timer.
    pub(super) fn on_repair_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        let is_syncing = self.receiving.is_busy() && !self.first_sync.is_synced();
        let is_expected = |wanted: Wanted| {
            is_syncing
                || begins_by_delta(&self.map, wanted.origin)
                || self.receiving.sources.peers().next().is_some()
                    && self.lag.beyond_repair(env).any(|it| it == wanted.origin)
                || self.offers.expects(wanted)
                || self.receiving.carries(&self.map, wanted.origin)
        };
        let route = RepairRoute {
            imports: &self.imports,
            check_for: &self.check_before_repair(members),
        };
        let mut source =
            (self.repair).on_due(env, members, effects, &self.map, is_expected, &route);
        if self.map.is_synced() && !self.map.is_busy() && self.receiving.is_idle() {
            source = source.or_else(|| self.repair.next_delta_source(env, members));
        }
        if let Some(member) = source {
            self.request_delta(env, members, effects, member);
        }
    }
}

/// Whether repair must leave a log to the initial sync. The start of a log may hold a witness,
/// which would then no longer show that the rest is missing (rule M12f).
fn begins_by_delta(map: &Map, log: Origin) -> bool {
    !map.is_synced() && map.frontier(log) == 0
}

/// Whether a batch was written within this many intervals, by this node's clock.
pub(super) fn is_fresh(env: &Env, batch: &Run<'_>, intervals: u32) -> bool {
    let latest = stamps(batch).max().unwrap_or_default();
    let written = latest.time().as_millis();
    let now = env.clock.wall(env.now).as_millis();
    latest <= env.clock.limit(env.now)
        && u128::from(now.saturating_sub(written)) <= env.intervals(intervals).as_millis()
}

/// Advances the clock past a batch's stamps. Future stamps are reported instead.
fn observe(env: &Env, members: &Members, effects: &mut Effects, batch: &Run<'_>) {
    let stamps = stamps(batch).chain([batch.origin.generation.stamp()]);
    let refused = stamps.filter(|stamp| effects.hlc.observe(&env.clock, env.now, *stamp).is_err());
    if let Some(latest) = refused.max() {
        refuse_stamp(env, members, effects, batch.origin.id, latest);
    }
}

fn has_values(batch: &Run<'_>) -> bool {
    batch.parsed().any(|(write, _)| write.value.is_some())
}

/// The stamps of a batch's writes.
fn stamps(batch: &Run<'_>) -> impl Iterator<Item = Stamp> {
    batch.parsed().map(|(write, _)| write.stamp)
}

#[cfg(test)]
mod tests;
