//! Repair of lost pushes: requests the missing version ranges, and falls back to a delta if no peer
//! has them among its recent batches.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use smallvec::SmallVec;

use super::offers::is_local;
use crate::base::identity::NodeId;
use crate::base::logging::log;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, MapOutgoing, Members, Outgoing, Receiver, Timer, add, count};
use crate::model::membership::Audience;
use crate::model::replica::{Map, RecentBatches, Run, VectorItem, Wanted};
use crate::protocol::dissemination::retries::RetryTable;
use crate::protocol::dissemination::timing::{
    ADVERTISED_NEWEST, ADVERTISED_ROTATING, MAX_REPAIR_REQUESTS, REPAIR_ATTEMPTS_PER_DOUBLING,
    REPAIR_GRACE, RepairTiming, any_other,
};
use crate::protocol::shared_map::transfer::imports::Imports;

/// The number of requests after which a delta is requested too. At 50 % loss, where one attempt in
/// eight succeeds, 96 % of repairs have succeeded by then.
const REPAIR_ATTEMPTS_BEFORE_DELTA: u32 = 24;

/// The same on a node that does not push. Its peers probably keep no batches either.
const REPAIR_ATTEMPTS_WITHOUT_PUSHES: u32 = 2;

/// The number of requests after which a version that a peer advertised is assumed not to exist.
const MAX_MAP_REPAIR_ATTEMPTS: u32 = 64;

/// How often per interval, at most, the node checks whether a repair still has to wait for a delta.
const MAX_RECHECKS_PER_INTERVAL: u32 = 100;

/// The maximum number of ranges per request.
const MAX_WANTED_RANGES: usize = 24;

/// The maximum size of the response to one request, in bytes. It equals a delta's initial window.
const MAX_REPAIR_RESPONSE_BYTES: usize = 16 * 1400;

/// The maximum size of a batch's header in a response: its kind, its origin and three numbers.
const MAX_BATCH_HEADER_BYTES: usize = 40;

/// The number of most recent writers whose latest version a push advertises while batches are being
/// lost. At hundreds of writes per second, a lost batch is soon no longer among the latest. With
/// 200 nodes, 300 writes per second and 1 % loss, p99 latency to all nodes is 0.27 s with two and
/// 0.11 s with four.
const ADVERTISED_ORIGINS_UNDER_LOSS: usize = 4;

/// The number of latest batches that are searched for origins to advertise.
const MAX_SCANNED_BATCHES: usize = 16;

/// The number of rounds for which local writes are pushed down all trees, after a received batch
/// failed to arrive through the first tree.
const ALL_TREES_ROUNDS: u32 = 4;

/// Where repair requests may go.
pub(crate) struct RepairRoute<'a> {
    /// The datacenters that are left to the importer (rule D4a).
    pub(crate) imports: &'a Imports,
    /// Returns a message that has to replace the request to a member.
    pub(crate) check_for: &'a dyn Fn(NodeId) -> Option<MapOutgoing>,
}

/// The recent batches and the outstanding repair requests.
#[derive(Debug, Default)]
pub(crate) struct Repair {
    pub(crate) batches: RecentBatches,
    pending: RetryTable<Origin>,
    /// When the repair that was last postponed for a delta is due again.
    recheck_at: Instant,
    pub(crate) timing: RepairTiming,
    /// The remaining rounds for which to push down all trees.
    lossy: u32,
    /// The writer last advertised by the round-robin over all recent writers, which runs under
    /// loss.
    turn: Option<Origin>,
    /// Without pushes: the writer for which a delta was last requested, and when the next may be.
    delta_turn: Option<(Origin, Instant)>,
}

impl Repair {
    /// Schedules a request for an origin's missing versions, which `source` has revealed.
    pub(crate) fn schedule_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        origin: Origin,
        source: NodeId,
    ) {
        let next = env.now + REPAIR_GRACE;
        self.pending.insert(origin, (), source, next);
        effects.timers.advance(Timer::Repair, next);
    }

    /// Makes the repair of a remote writer's log follow the route of its pushes, so that only the
    /// bridge that receives them asks the other datacenter.
    pub(crate) fn set_source(&mut self, origin: Origin, source: NodeId) {
        if let Some(pending) = self.pending.get_mut(origin) {
            pending.source = source;
        }
    }

    /// Handles a peer's report of the latest version of a log, and schedules a request if this node
    /// lacks writes up to it.
    pub(crate) fn record_advertised(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        map: &Map,
        advertised: VectorItem,
        by: NodeId,
    ) {
        if let VectorItem::Frontier(origin, upto) = advertised
            && self.batches.record_advertised(map, origin, upto)
        {
            self.schedule_request(env, effects, origin, by);
            if !env.is_eager()
                && self.batches.highest_advertised(origin) == Some(upto)
                && let Some(pending) = self.pending.get_mut(origin)
            {
                pending.source = by;
            }
        }
    }

    /// On a node that does not push, returns a peer to ask for a delta, for each writer in turn.
    /// Anti-entropy continues only with the first peer to respond, which may always be the same.
    pub(crate) fn next_delta_source(&mut self, env: &Env, members: &Members) -> Option<NodeId> {
        if env.is_eager() || self.delta_turn.is_some_and(|(_, at)| env.now < at) {
            return None;
        }
        let last = self.delta_turn.map(|(origin, _)| origin);
        let failed = (self.pending.iter()).filter(|it| {
            it.tries >= REPAIR_ATTEMPTS_WITHOUT_PUSHES && members.table.is_live(it.source)
        });
        let next = failed.min_by_key(|it| (Some(it.key()) <= last, it.key()))?;
        let pause = part(env.config.interval, env.config.fanout.into());
        self.delta_turn = Some((next.key(), env.now + pause));
        Some(next.source)
    }

    /// The latest versions of recent writers, to piggyback on a push so that its receiver can
    /// detect losses.
    pub(crate) fn advertise(
        &mut self,
        now: Instant,
        is_omitted: impl Fn(Origin) -> bool,
    ) -> SmallVec<VectorItem, 6> {
        let mut advertised = SmallVec::<VectorItem, 6>::new();
        let is_listed = |advertised: &[VectorItem], origin| {
            is_omitted(origin)
                || advertised
                    .iter()
                    .any(|advertised| advertised.is_about(origin))
        };
        let (latest, rotating) = if self.timing.has_recent_miss(now) {
            (ADVERTISED_ORIGINS_UNDER_LOSS, ADVERTISED_ROTATING)
        } else {
            (ADVERTISED_NEWEST, 0)
        };
        for (origin, upto) in self.batches.latest().take(MAX_SCANNED_BATCHES) {
            if advertised.len() < latest && !is_listed(&advertised, origin) {
                advertised.push(VectorItem::Frontier(origin, upto));
            }
        }
        for _ in 0..rotating {
            let next = self.batches.last_of_next(self.turn);
            self.turn = next.map(|(origin, _)| origin);
            if let Some((origin, upto)) =
                next.filter(|(origin, _)| !is_listed(&advertised, *origin))
            {
                advertised.push(VectorItem::Frontier(origin, upto));
            }
        }
        advertised
    }

    /// Whether batches have recently failed to arrive through the first push tree, which indicates
    /// loss.
    pub(crate) const fn is_lossy(&self) -> bool {
        self.lossy > 0
    }

    /// Whether any version is known to be missing.
    pub(crate) const fn has_pending(&self) -> bool {
        self.pending.len() > 0
    }

    /// Whether the batches in these ranges exceed one response.
    pub(crate) fn exceeds_response(&self, wanted: impl Iterator<Item = Wanted>) -> bool {
        self.space_left(wanted).is_none()
    }

    /// The size of the writes in the response to a request for these ranges.
    pub(crate) fn response_size(&self, wanted: impl Iterator<Item = Wanted>) -> usize {
        MAX_REPAIR_RESPONSE_BYTES.saturating_sub(self.space_left(wanted).unwrap_or(0))
    }

    /// The unused bytes of that response, or `None` if the batches do not fit.
    fn space_left(&self, wanted: impl Iterator<Item = Wanted>) -> Option<usize> {
        let mut batches = wanted.flat_map(|wanted| self.batches.holding(wanted));
        let subtract = |left: usize, batch: Run<'_>| left.checked_sub(batch.writes.len());
        batches.try_fold(MAX_REPAIR_RESPONSE_BYTES, subtract)
    }

    /// Starts a round.
    pub(crate) fn begin_round(&mut self, map: &mut Map) {
        self.lossy = self.lossy.saturating_sub(1);
        if self.batches.begin_round(map) {
            self.lossy = ALL_TREES_ROUNDS;
        }
    }

    /// Sends the repair requests that are due. Returns a node to request a delta from, if the
    /// versions that it revealed could not be repaired. Ranges that a delta is expected to bring
    /// are not requested.
    pub(crate) fn on_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
        is_expected: impl Fn(Wanted) -> bool,
        route: &RepairRoute<'_>,
    ) -> Option<NodeId> {
        let now = env.now;
        let missing = self.batches.missing(map);
        // `missing` is sorted by origin.
        self.pending.retain(|pending| {
            let at = missing.binary_search_by_key(&pending.key(), |wanted| wanted.origin);
            at.is_ok()
        });
        let other = any_other(env, members, effects, Audience::Map);
        let mut delta_peer = None;
        let mut requests: BTreeMap<NodeId, Vec<Wanted>> = BTreeMap::new();
        for wanted in missing.chunk_by(|one, other| one.origin == other.origin) {
            let Some(&first @ Wanted { origin, .. }) = wanted.first() else {
                continue;
            };
            self.pending.insert(origin, (), origin.id, now);
            let Some(pending) = self
                .pending
                .get_mut(origin)
                .filter(|pending| pending.is_due(now))
            else {
                continue;
            };
            if is_expected(first) {
                // All origins wait for the initial sync, and for long. Later, each waits for its own
                // delta and keeps its own backoff.
                if self.recheck_at <= now || map.has_basis() {
                    let pause = part(env.config.interval, MAX_RECHECKS_PER_INTERVAL);
                    let retry_at = self.timing.next(env, pending.tries);
                    self.recheck_at = retry_at.max(now + pause);
                }
                pending.postpone(self.recheck_at);
                continue;
            }
            // If every member asked a remote writer, each would draw a copy across the link. A
            // bridge does once the importer has failed to deliver, for example over a slow uplink.
            let overlay = members.table.overlay(Audience::Map);
            let bypasses = pending.tries >= REPAIR_ATTEMPTS_PER_DOUBLING
                && overlay.is_bridge(env.own_id)
                && overlay.may_cross(origin.id)
                && is_local(env, members, pending.source);
            let holder = match bypasses || is_local(env, members, origin.id) {
                true => origin.id,
                false => pending.source,
            };
            let to = match pending.attempt(env, members, &self.timing, holder, other) {
                Some(to) if route.imports.awaits(env, members.table.datacenter_of(to)) => other,
                to => to,
            };
            if pending.tries >= REPAIR_ATTEMPTS_BEFORE_DELTA
                && pending.tries.is_multiple_of(REPAIR_ATTEMPTS_PER_DOUBLING)
            {
                delta_peer = Some(if bypasses && members.table.is_live(holder) {
                    holder
                } else {
                    pending.source
                });
            }
            if pending.tries >= MAX_MAP_REPAIR_ATTEMPTS {
                self.batches.forget_advertised(origin);
            }
            let Some(to) = to else { continue };
            let request = requests.entry(to).or_default();
            let remaining = MAX_WANTED_RANGES.saturating_sub(request.len());
            request.extend(wanted.iter().take(remaining));
        }
        self.send(env, effects, requests, route.check_for);
        effects
            .timers
            .set(Timer::Repair, self.pending.deadline(now));
        delta_peer
    }

    fn send(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        requests: BTreeMap<NodeId, Vec<Wanted>>,
        check_for: impl Fn(NodeId) -> Option<MapOutgoing>,
    ) {
        for (to, wanted) in requests.into_iter().take(MAX_REPAIR_REQUESTS) {
            if let Some(check) = check_for(to) {
                effects.send(Outgoing::Map(check));
                continue;
            }
            self.timing.record_request(env, to);
            add(&mut effects.metrics.map_repairs_asked, wanted.len());
            log!(debug, effects.logger, "repair", "requested missed map writes",
                peer = %to, ranges = wanted.len());
            let to = Receiver::Member(to);
            effects.send(Outgoing::Map(MapOutgoing::Want { to, wanted }));
        }
    }

    /// Answers a peer's repair request.
    pub(crate) fn on_want(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        to: Receiver,
        wanted: impl Iterator<Item = Wanted>,
    ) {
        self.timing.record_miss(env);
        if self.send_batches(effects, to, wanted, MAX_REPAIR_RESPONSE_BYTES) {
            count(&mut effects.metrics.map_repairs_answered);
            log!(debug, effects.logger, "repair", "resent map writes", to = ?to);
        }
    }

    /// Sends a peer up to `bytes` of the versions that it lacks, if the recent batches cover all of
    /// them. Returns whether it sent any.
    pub(crate) fn send_missing(
        &self,
        effects: &mut Effects,
        map: &Map,
        to: Receiver,
        lacking: &[Wanted],
        bytes: usize,
    ) -> bool {
        lacking
            .iter()
            .all(|wanted| self.batches.cover(map, *wanted))
            && self.send_batches(effects, to, lacking.iter().copied(), bytes)
    }

    /// Sends up to `limit` bytes of the batches that overlap these ranges. Returns whether there
    /// were any.
    fn send_batches(
        &self,
        effects: &mut Effects,
        to: Receiver,
        wanted: impl Iterator<Item = Wanted>,
        limit: usize,
    ) -> bool {
        let mut bytes = 0_usize;
        let mut batches: Vec<(Origin, u64)> = wanted
            .flat_map(|wanted| self.batches.holding(wanted))
            .take_while(|batch| {
                let size = batch.writes.len().saturating_add(MAX_BATCH_HEADER_BYTES);
                bytes = bytes.saturating_add(size);
                bytes <= limit
            })
            .map(|batch| (batch.origin, batch.upto))
            .collect();
        let has_any = !batches.is_empty();
        if has_any {
            // The encoder pops from the end.
            batches.reverse();
            effects.send(Outgoing::Map(MapOutgoing::Batches { to, batches }));
        }
        has_any
    }

    /// Restarts the timer of an origin's next request, because a response is making progress on it
    /// or has more to deliver. On a slow link, a response takes longer than an RTT.
    pub(crate) fn on_response(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        origin: Origin,
        is_unfinished: bool,
    ) {
        if let Some(pending) = self
            .pending
            .get_mut(origin)
            .filter(|pending| pending.tries > 0)
        {
            let next = self.timing.next(env, pending.tries);
            pending.reschedule(next);
            effects.timers.advance(Timer::Repair, next);
            if is_unfinished {
                pending.await_rest(env);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::base::identity::Generation;
    use crate::protocol::testing::{Context, at, context};

    #[test]
    fn pushes_advertise_more_origins_under_loss() {
        let mut context = context(|_| ());
        let mut repair = Repair::default();
        for id in 1..=12 {
            let origin = Origin {
                id: NodeId::from_u64(id),
                generation: Generation::ZERO,
            };
            let batch = Run {
                origin,
                after: 0,
                upto: 1,
                writes: b"write",
            };
            repair.batches.keep_own(&batch);
        }
        let advertised = |repair: &mut Repair, now| -> Vec<u64> {
            let items = repair.advertise(now, |_| false).into_iter();
            let ids = items.filter_map(|item| match item {
                VectorItem::Frontier(origin, 1) => {
                    (1..=12).find(|id| origin.id == NodeId::from_u64(*id))
                }
                _ => None,
            });
            ids.collect()
        };
        assert_eq!(advertised(&mut repair, at(0)), [12, 11]);
        repair.timing.record_miss(&context.env);
        assert_eq!(advertised(&mut repair, at(1)), [12, 11, 10, 9, 1, 2]);
        assert_eq!(advertised(&mut repair, at(2)), [12, 11, 10, 9, 3, 4]);
        context.env.now = context.env.in_intervals(3);
        assert_eq!(advertised(&mut repair, context.env.now), [12, 11]);
    }

    #[test]
    fn repairs_that_wait_for_the_initial_sync_share_their_wakeups() {
        for (interval, max_wakeups) in [(1, 26), (60, 101)] {
            let mut context = context(|config| config.interval = Duration::from_secs(interval));
            let Context {
                env,
                members,
                effects,
                ..
            } = &mut context;
            let (map, mut repair) = (Map::new(env.sender(), "test", 16), Repair::default());
            for writer in 2..10 {
                let id = NodeId::from_u64(writer);
                let advertised = VectorItem::Frontier(Origin { id, ..env.sender() }, 1);
                env.now = at(5 * writer);
                repair.record_advertised(env, effects, &map, advertised, id);
            }
            let counted = env.in_intervals(1)..env.in_intervals(2);
            let mut wakeups = 0;
            while env.now < counted.end {
                env.now = repair.pending.deadline(env.now).unwrap();
                let route = RepairRoute {
                    imports: &Imports::default(),
                    check_for: &|_| None,
                };
                repair.on_due(env, members, effects, &map, |_| true, &route);
                wakeups += u32::from(counted.contains(&env.now));
            }
            assert!((1..=max_wakeups).contains(&wakeups), "{wakeups}");
        }
    }
}
