//! Repair of lost pushes: requests the missing version ranges, and falls back to a delta if no peer
//! has them among its recent batches.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{
    Effects, Env, MapOutgoing, Members, Outgoing, Receiver, SharedRun, Timer, add, count,
};
use crate::model::replica::{Map, RecentRuns, VectorItem, Wanted};
use crate::protocol::dissemination::asking::{
    ADVERTISED_NEWEST, ADVERTISED_ROTATING, Asking, GRACE, MESSAGES, TRIES, any_other,
};
use crate::protocol::dissemination::retries::RetryTable;

/// The number of requests after which a delta is requested too. At 50 % loss, where one attempt in
/// eight succeeds, 96 % of repairs have succeeded by then.
const REPAIR_ATTEMPTS_BEFORE_DELTA: u32 = 24;

/// The number of requests after which an advertised frontier is discarded as wrong.
const MAX_MAP_REPAIR_ATTEMPTS: u32 = 64;

/// The maximum number of ranges per request.
const MAX_WANTED_RANGES: usize = 24;

/// The maximum size of the response to one request, in bytes. It equals a delta's initial window.
const MAX_REPAIR_RESPONSE_BYTES: usize = 16 * 1400;

/// The maximum size of a batch's header in a response: its kind, its origin and three numbers.
const MAX_BATCH_HEADER_BYTES: usize = 40;

/// The number of latest origins that a push advertises while batches are being lost. At hundreds of
/// writes per second, a lost batch is soon no longer among the latest. With 200 nodes, 300 writes
/// per second and 1 % loss, p99 latency to all nodes is 0.27 s with two and 0.11 s with four.
const ADVERTISED_ORIGINS_UNDER_LOSS: usize = 4;

/// The number of latest batches that are searched for origins to advertise.
const MAX_SCANNED_BATCHES: usize = 16;

/// The number of rounds for which local batches use all trees after a batch missed the first tree.
const ALL_TREES_ROUNDS: u32 = 4;

/// The recent batches and the outstanding repair requests.
#[derive(Debug, Default)]
pub(super) struct Repair {
    pub(super) runs: RecentRuns,
    asked: RetryTable<Origin>,
    pub(super) asking: Asking,
    /// The remaining rounds for which to push down all trees.
    lossy: u32,
    /// The origin most recently advertised in rotation.
    turn: Option<Origin>,
}

impl Repair {
    /// Schedules a request for an origin's missing versions, which `shown_by` has revealed.
    pub(super) fn note_missing(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        origin: Origin,
        shown_by: NodeId,
    ) {
        let next = env.now.saturating_add(GRACE);
        self.asked.insert(origin, (), shown_by, next);
        effects.timers.advance(Timer::Repair, next);
    }

    /// Handles a frontier that a peer has advertised.
    pub(super) fn note_told(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        map: &Map,
        told: VectorItem,
        by: NodeId,
    ) {
        if let VectorItem::Frontier(origin, upto) = told
            && self.runs.note_told(map, origin, upto)
        {
            self.note_missing(env, effects, origin, by);
        }
    }

    /// The frontiers to piggyback on a push, for origins other than those of the batches `beside`.
    pub(super) fn tell(&mut self, now: Instant, beside: &[SharedRun]) -> SmallVec<[VectorItem; 6]> {
        let mut told = SmallVec::<[VectorItem; 6]>::new();
        let is_told = |told: &[VectorItem], origin| {
            let is_beside = beside.iter().any(|run| run.run().origin == origin);
            is_beside || told.iter().any(|told| told.is_about(origin))
        };
        let (latest, in_turn) = if self.asking.has_missed(now) {
            (ADVERTISED_ORIGINS_UNDER_LOSS, ADVERTISED_ROTATING)
        } else {
            (ADVERTISED_NEWEST, 0)
        };
        for (origin, upto) in self.runs.latest().take(MAX_SCANNED_BATCHES) {
            if told.len() < latest && !is_told(&told, origin) {
                told.push(VectorItem::Frontier(origin, upto));
            }
        }
        for _ in 0..in_turn {
            let next = self.runs.last_of_next(self.turn);
            self.turn = next.map(|(origin, _)| origin);
            if let Some((origin, upto)) = next.filter(|(origin, _)| !is_told(&told, *origin)) {
                told.push(VectorItem::Frontier(origin, upto));
            }
        }
        told
    }

    /// Whether batches have recently missed the first tree, which indicates loss.
    pub(super) const fn is_lossy(&self) -> bool {
        self.lossy > 0
    }

    /// Starts a round.
    pub(super) fn begin_round(&mut self, map: &mut Map) {
        self.lossy = self.lossy.saturating_sub(1);
        if self.runs.begin_round(map) {
            self.lossy = ALL_TREES_ROUNDS;
        }
    }

    /// Sends the repair requests that are due. Returns a node to request a delta from, if the
    /// versions that it revealed could not be repaired.
    pub(super) fn on_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &Map,
    ) -> Option<NodeId> {
        let now = env.now;
        let missing = self.runs.missing(map);
        // `missing` is sorted by origin.
        self.asked.retain(|asked| {
            let at = missing.binary_search_by_key(&asked.key(), |wanted| wanted.origin);
            at.is_ok()
        });
        let other = any_other(env, members, effects);
        let mut given_up = None;
        let mut requests: BTreeMap<NodeId, Vec<Wanted>> = BTreeMap::new();
        for wanted in missing.chunk_by(|one, other| one.origin == other.origin) {
            let Some(&Wanted { origin, .. }) = wanted.first() else {
                continue;
            };
            self.asked.insert(origin, (), origin.id, now);
            let Some(asked) = self.asked.get_mut(origin).filter(|asked| asked.is_due(now)) else {
                continue;
            };
            let to = asked.attempt(env, members, &self.asking, origin.id, other);
            if asked.tries >= REPAIR_ATTEMPTS_BEFORE_DELTA && asked.tries.is_multiple_of(TRIES) {
                given_up = Some(asked.shown_by);
            }
            if asked.tries >= MAX_MAP_REPAIR_ATTEMPTS {
                self.runs.forget_told(origin);
            }
            let Some(to) = to else { continue };
            let request = requests.entry(to).or_default();
            let room = MAX_WANTED_RANGES.saturating_sub(request.len());
            request.extend(wanted.iter().take(room));
        }
        self.send(env, effects, requests);
        effects.timers.set(Timer::Repair, self.asked.deadline(now));
        given_up
    }

    fn send(&mut self, env: &Env, effects: &mut Effects, requests: BTreeMap<NodeId, Vec<Wanted>>) {
        for (to, wanted) in requests.into_iter().take(MESSAGES) {
            self.asking.note_asked(env, to);
            add(&mut effects.metrics.map_repairs_asked, wanted.len());
            let to = Receiver::Member(to);
            effects.send(Outgoing::Map(MapOutgoing::Want { to, wanted }));
        }
    }

    /// Answers a peer's repair request.
    pub(super) fn on_want(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        to: Receiver,
        wanted: impl Iterator<Item = Wanted>,
    ) {
        self.asking.note_missed(env);
        if self.send_runs(effects, to, wanted, MAX_REPAIR_RESPONSE_BYTES) {
            count(&mut effects.metrics.map_repairs_answered);
        }
    }

    /// Sends a peer up to `bytes` of the versions that it lacks, if the recent batches cover all of
    /// them. Returns whether it sent any.
    pub(super) fn give(
        &self,
        effects: &mut Effects,
        map: &Map,
        to: Receiver,
        lacking: &[Wanted],
        bytes: usize,
    ) -> bool {
        lacking.iter().all(|wanted| self.runs.cover(map, *wanted))
            && self.send_runs(effects, to, lacking.iter().copied(), bytes)
    }

    /// Sends up to `limit` bytes of the batches that overlap these ranges. Returns whether there
    /// were any.
    fn send_runs(
        &self,
        effects: &mut Effects,
        to: Receiver,
        wanted: impl Iterator<Item = Wanted>,
        limit: usize,
    ) -> bool {
        let mut bytes = 0_usize;
        let mut runs: Vec<(Origin, u64)> = wanted
            .flat_map(|wanted| self.runs.holding(wanted))
            .take_while(|run| {
                let size = run.writes.len().saturating_add(MAX_BATCH_HEADER_BYTES);
                bytes = bytes.saturating_add(size);
                bytes <= limit
            })
            .map(|run| (run.origin, run.upto))
            .collect();
        let has_any = !runs.is_empty();
        if has_any {
            // The encoder pops from the end.
            runs.reverse();
            effects.send(Outgoing::Map(MapOutgoing::Runs { to, runs }));
        }
        has_any
    }

    /// Postpones an origin's next request while a response is making progress on it. On a slow
    /// link, a response takes longer than an RTT.
    pub(super) fn on_response_progress(&mut self, env: &Env, origin: Origin) {
        if let Some(asked) = self.asked.get_mut(origin).filter(|asked| asked.tries > 0) {
            let next = self.asking.next(env, asked.tries);
            asked.postpone(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::Generation;
    use crate::model::replica::Run;
    use crate::protocol::testing::{at, context};

    #[test]
    fn pushes_advertise_more_origins_under_loss() {
        let mut context = context(|_| ());
        let mut repair = Repair::default();
        for id in 1..=12 {
            let origin = Origin {
                id: NodeId::from_u64(id),
                generation: Generation::ZERO,
            };
            let run = Run {
                origin,
                after: 0,
                upto: 1,
                writes: b"write",
            };
            repair.runs.keep_own(&run);
        }
        let told = |repair: &mut Repair, now| -> Vec<u64> {
            let items = repair.tell(now, &[]).into_iter();
            let ids = items.filter_map(|item| match item {
                VectorItem::Frontier(origin, 1) => {
                    (1..=12).find(|id| origin.id == NodeId::from_u64(*id))
                }
                _ => None,
            });
            ids.collect()
        };
        assert_eq!(told(&mut repair, at(0)), [12, 11]);
        repair.asking.note_missed(&context.env);
        assert_eq!(told(&mut repair, at(1)), [12, 11, 10, 9, 1, 2]);
        assert_eq!(told(&mut repair, at(2)), [12, 11, 10, 9, 3, 4]);
        context.env.now = context.env.in_intervals(3);
        assert_eq!(told(&mut repair, context.env.now), [12, 11]);
    }
}
