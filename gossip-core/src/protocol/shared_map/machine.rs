//! The map component, which routes each input to the part that handles it.

mod pushes;

use alloc::vec::Vec;
use core::time::Duration;

use super::confirm::hand_over::MapHandOver;
use super::confirm::replication_waits::ReplicationWaits;
use super::first_sync::peers::is_live;
use super::first_sync::progress::FirstSync;
use super::lag::Lag;
use super::push::batches::Pushing;
use super::push::budget::PushBudget;
use super::push::offers::Offers;
use super::push::pauses::PushPauses;
use super::push::repair::Repair;
use super::reclaim::collection::Reclaim;
use super::reclaim::expiry_clock::ExpiryClock;
use super::reclaim::folding::Folding;
use super::reclaim::orphans::Orphans;
use super::reclaim::upkeep::Upkeep;
use super::suspicion::Suspicion;
use super::transfer::imports::Imports;
use super::transfer::receiving::Receiving;
use super::transfer::sending::Sending;
use super::uplink::Uplink;
use super::work_schedule::{WorkSchedule, settle_allocator};
use crate::api::config::Config;
#[cfg(feature = "store")]
use crate::api::store::{RestoreError, StoreBatch};
use crate::api::transfer::Transfer;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members};
use crate::model::membership::change::MemberChange;
#[cfg(feature = "store")]
use crate::model::replica::StoredReplica;
use crate::model::replica::{Map, OwnLog, OwnState, ReceiptLimits, Run, SectionWatches};
use crate::protocol::clock_skew::ClockSkew;

/// A node's shared map component. See the [module](super).
#[derive(Debug)]
pub(crate) struct SharedMap {
    pub(super) map: Map,
    pub(super) own_state: OwnState,
    pub(super) orphans: Orphans,
    pub(super) sending: Sending,
    pub(super) uplink: Uplink,
    pub(super) receiving: Receiving,
    pub(super) imports: Imports,
    pub(super) repair: Repair,
    pub(super) pushing: Pushing,
    pub(super) push_budget: PushBudget,
    pub(super) pauses: PushPauses,
    pub(super) offers: Offers,
    /// The count of writes that were left out of the pushes, as of the last offer.
    pub(super) offered_skips: u64,
    upkeep: Upkeep,
    folding: Folding,
    pub(super) reclaim: Reclaim,
    pub(super) expiry_clock: ExpiryClock,
    pub(super) first_sync: FirstSync,
    pub(super) hand_over: MapHandOver,
    pub(super) waits: ReplicationWaits,
    /// When a peer last asked this node to confirm its writes.
    #[cfg(feature = "store")]
    pub(super) asked_to_confirm: Option<Instant>,
    pub(super) suspicion: Suspicion,
    pub(super) lag: Lag,
    work_schedule: WorkSchedule,
    /// Scratch space for encoding a batch.
    buffer: Vec<u8>,
}

impl SharedMap {
    pub(crate) fn new(id: NodeId, generation: Generation, config: &Config) -> Self {
        let own = Origin { id, generation };
        let mut map = Map::new(own, &config.cluster, usize::from(config.event_queue));
        map.set_receipt_limits(ReceiptLimits {
            max_age: config.gc_grace,
            max_count: usize::try_from(config.max_tombstones).unwrap_or(usize::MAX),
        });
        Self {
            map: map.with_history(),
            own_state: OwnState::default(),
            orphans: Orphans::default(),
            sending: Sending::default(),
            uplink: Uplink::default(),
            receiving: Receiving::default(),
            imports: Imports::default(),
            repair: Repair::default(),
            pushing: Pushing::default(),
            push_budget: PushBudget::default(),
            pauses: PushPauses::default(),
            offers: Offers::default(),
            offered_skips: 0,
            upkeep: Upkeep::default(),
            folding: Folding::default(),
            reclaim: Reclaim::default(),
            expiry_clock: ExpiryClock::default(),
            first_sync: FirstSync::default(),
            hand_over: MapHandOver::default(),
            waits: ReplicationWaits::default(),
            #[cfg(feature = "store")]
            asked_to_confirm: None,
            suspicion: Suspicion::default(),
            lag: Lag::default(),
            work_schedule: WorkSchedule::default(),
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

    /// The replica, for its prefix watches and its restore.
    #[cfg(any(feature = "unstable-hosting", feature = "store"))]
    pub(crate) const fn map_mut(&mut self) -> &mut Map {
        &mut self.map
    }
}

/// Persistence.
#[cfg(feature = "store")]
impl SharedMap {
    /// Loads the stored replica of a node whose cluster had at most `peak` members.
    pub(crate) fn restore(
        &mut self,
        stored: StoredReplica,
        members: Vec<NodeId>,
        peak: usize,
    ) -> Result<(), RestoreError> {
        self.reclaim.restore(peak);
        self.reclaim.expiry_grace.restore(members);
        self.map.restore(stored)
    }

    /// Whether a peer may be waiting for this node to hold its writes. They can arrive after its
    /// request, which it repeats several times per interval.
    pub(crate) fn is_confirming(&self, env: &Env) -> bool {
        let is_recent = |at| env.now - at < env.config.interval;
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
        self.expiry_clock.on_clock_reading();
    }

    pub(crate) const fn on_clock_changed(&mut self) {
        self.expiry_clock.on_clock_reading();
    }

    /// The time at which a TTL would begin now.
    pub(crate) fn ttl_start(&self, env: &Env) -> UnixTime {
        let lag = Duration::from_millis(self.expiry_clock.lag_ms(env, &self.map));
        self.expiry_time(env, env.now).saturating_add(lag)
    }

    /// How long the time by which reads decide expiry will still stand still.
    #[cfg(feature = "unstable")]
    pub(crate) fn expiry_stall(&self, env: &Env) -> Duration {
        Duration::from_millis(self.expiry_clock.stall_ms(env, &self.map))
    }

    /// The time by which reads decide expiry at `now`.
    pub(crate) fn expiry_time(&self, env: &Env, now: Instant) -> UnixTime {
        self.expiry_clock.time(env, &self.map, now)
    }

    /// Hides the values that have expired. Call this before a command, and at the end of each input.
    pub(crate) fn hide_expired(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        if self.expiry_clock.is_due(env, effects, &self.map) {
            self.expiry_clock
                .tick(env, members, clocks, effects, &mut self.map);
            self.emit_changes(effects);
        }
    }

    /// Whether expired values cannot be freed until the clocks of more peers confirm the expiry.
    pub(crate) const fn needs_clocks(&self) -> bool {
        self.reclaim.needs_clocks()
    }

    /// Runs one round: resumes a stalled delta, expires values and collects garbage. `max_retries`
    /// is as in [`Receiving::on_round`].
    ///
    /// Three orders matter. Sessions read the recorded deaths before collection adds more than the
    /// map remembers. Changes are emitted after expiry has caused them. Pauses are renewed from the
    /// lag of this round.
    pub(crate) fn maintain(
        &mut self,
        env: &Env,
        members: &Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
        max_retries: Option<u32>,
    ) {
        self.sending.begin_round(&self.map);
        self.uplink.on_round(env, members);
        self.recall_referred(env, effects);
        self.review_uplink(env, effects);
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
        self.offers.on_round(env, self.receiving.is_busy());
        self.spread_soon(env, effects);
        self.sending.sessions.follow_deaths(&self.map);
        // An absence counts even without erased values, because those may arrive when it ends.
        if self.is_synced() && members.is_learned {
            let uptime = self.reclaim.uptime(env);
            self.reclaim.expiry_grace.on_round(env, members, uptime);
        } else {
            self.reclaim.expiry_grace.suspend();
        }
        self.expiry_clock
            .tick(env, members, clocks, effects, &mut self.map);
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
        self.on_sync_round(env, members, effects);
        self.measure_lag(env.now, members);
        self.renew_pauses(env, members, effects);
    }

    /// Handles a round in which this node hears no member. A response would measure the outage.
    pub(crate) fn on_stalled_round(&mut self) {
        self.offers.stop_timing();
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

    pub(crate) const fn uplink(&self) -> &Uplink {
        &self.uplink
    }

    /// The member at which this node waits for its turn.
    pub(crate) fn awaited_source(&self, now: Instant) -> Option<NodeId> {
        // Another member may have delivered the writes meanwhile.
        if self.map.has_basis() && self.lag.current.is_zero() {
            return None;
        }
        self.receiving.awaited_source(now)
    }

    /// The deltas that are being received.
    pub(crate) fn transfers(&self, now: Instant) -> impl Iterator<Item = Transfer> {
        let progress = self.receiving.progress();
        progress.map(move |(sender, bytes, began)| Transfer {
            from: sender.id,
            bytes,
            elapsed: now - began,
        })
    }
}

/// Long operations, which run in slices.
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
        self.has_work().then(|| self.work_schedule.deadline(now))
    }

    /// Fixes the deadline of the next slice at the end of an input, so that later inputs do not
    /// postpone it.
    pub(crate) fn schedule_work(&mut self, now: Instant) {
        if self.has_work() {
            self.work_schedule.schedule(now);
        }
    }

    /// Handles a change to a member, which may have joined or returned.
    pub(crate) fn on_member_change(&mut self, members: &Members, change: &MemberChange) {
        self.reclaim.count_members(members);
        if change.restarted {
            self.offers.on_unavailable(change.id);
        }
    }

    /// Runs the slices of work that are due.
    pub(crate) fn work(&mut self, env: &Env, effects: &mut Effects) {
        if !self.has_work() {
            self.work_schedule = WorkSchedule::default();
            return;
        }
        for _ in 0..self.work_schedule.take_due(env.now) {
            if self.has_work() {
                self.run_slice(env, effects);
            }
        }
    }

    fn run_slice(&mut self, env: &Env, effects: &mut Effects) {
        if self.receiving.has_work() {
            self.receiving.work();
        } else if self.map.has_work() {
            self.work_on_map(env, effects);
        } else if self.reclaim.has_work() {
            // This precedes building live sets, which mass collection would keep invalidating.
            self.sending.sessions.follow_deaths(&self.map);
            self.reclaim.work(env, effects, &mut self.map);
        } else if self.folding.has_work() {
            self.sending.sessions.follow_deaths(&self.map);
            self.folding.work(&mut self.map);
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
            self.invite_waiting(env, effects);
            self.reclaim.work(env, effects, &mut self.map);
        }
    }

    /// See [`Map::limit_steps`].
    #[cfg(any(test, feature = "unstable"))]
    pub(crate) fn limit_steps(&mut self, units: usize) {
        self.map.limit_steps(units);
    }
}

/// Whether a batch was written within this many intervals, by this node's clock.
pub(super) fn is_fresh(env: &Env, batch: &Run<'_>, intervals: u32) -> bool {
    let latest = stamps(batch).max().unwrap_or_default();
    let written = latest.time().as_millis();
    let now = env.clock.wall(env.now).as_millis();
    latest <= env.clock.limit(env.now)
        && u128::from(now.saturating_sub(written)) <= env.intervals(intervals).as_millis()
}

/// The stamps of a batch's writes.
fn stamps(batch: &Run<'_>) -> impl Iterator<Item = Stamp> {
    batch.parsed().map(|(write, _)| write.stamp)
}

#[cfg(test)]
mod tests;
