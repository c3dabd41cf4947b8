//! One replica, with its own clock, delta sender and delta receiver.

mod checkpoints;
mod counting;
mod member_state;
mod reclaiming;
mod reverting;
mod writing;

use std::collections::BTreeMap;
use std::rc::Rc;

use gossip_core::replica::{
    ApplyLimits, ChunkHead, ChunkOutcome, Cursor, DeltaPiece, DeltaReceiver, DeltaSender, Map,
    MapChange, Origin, OwnLog, PruneLimits, Pull, Pushed, Reading, RecentBatches, Run,
    StoredReplica, VectorItem, Wanted, read_chunk, read_pull, read_wanted, write_pull,
    write_wanted,
};
use gossip_core::{Generation, NodeId, Policy, Stamp, StoreBatch, UnixTime};

pub use checkpoints::CheckpointCoverage;
pub(super) use writing::Operation;

use super::batches;
use super::tamper::{Missing, Tampered};
use super::truth::{Kept, Knowledge, Ledger};
use crate::sim::Fingerprint;

/// The requests after which a sync counts as stalled. It must exceed what the largest delta of a
/// schedule needs, because a sync with another replica discards an unfinished one.
const MAX_SYNC_REQUESTS: usize = 10_000;

/// A datagram between two replicas.
#[derive(Clone, Debug)]
pub(super) enum Datagram {
    /// A request for a delta.
    Pull(Vec<u8>),
    /// A delta chunk, and what its sender knew in the state that it reflects.
    Chunk(Vec<u8>, Rc<Knowledge>),
    /// A pushed write batch.
    Run {
        origin: Origin,
        after: u64,
        upto: u64,
        writes: Vec<u8>,
    },
    /// A request for missing versions.
    Want(Vec<u8>),
}

/// One replica.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) map: Map,
    pub(super) state: member_state::State,
    serving: DeltaSender,
    earlier: checkpoints::EarlierStates,
    pub(super) staging: DeltaReceiver,
    /// The cache of recent write batches, in schedules with repair.
    runs: Option<RecentBatches>,
    /// How far its clock is ahead of the others', in milliseconds.
    skew: u64,
    /// The additional offset of the clock used for expiry and garbage collection, in milliseconds.
    pub(super) clock_error: u64,
    last: Stamp,
    policy: Policy,
    /// Everything that it has learned, including pruned logs.
    pub(super) known: Rc<Knowledge>,
    /// What its store held after each batch, in schedules with stores.
    stored: Vec<Stored>,
    /// A hash of everything that it has received.
    pub(super) heard: Fingerprint,
    /// What the sender of the delta that is being merged knew.
    merging: Option<Knowledge>,
    /// Whether the schedule has atomic batches. If not, the writes behind an unpushable one are
    /// never pushed, so that only deltas carry them.
    pub(super) has_atomic_batches: bool,
    /// The earlier own log whose writes are being moved, and those that it still holds.
    retiring: Option<(Origin, Vec<Kept>)>,
}

/// A snapshot of a replica's store, and what the replica knew at that time.
#[derive(Clone, Debug, Default)]
struct Stored {
    records: BTreeMap<Vec<u8>, Vec<u8>>,
    known: Rc<Knowledge>,
    last: Stamp,
}

/// Limits so high that they reject nothing. `accept` sets the memory budget of each chunk.
const LIMIT: ApplyLimits = ApplyLimits {
    stamp: Stamp::from_bits(u64::MAX),
    bytes: 1 << 30,
    logs: 0,
    room: 1 << 30,
};

impl Replica {
    pub(super) fn new(id: u64, generation: u64, skew: u64, policy: Policy, repairs: bool) -> Self {
        Self {
            map: Map::new(origin(id, generation), "", 256),
            state: member_state::State::default(),
            serving: DeltaSender::default(),
            earlier: checkpoints::EarlierStates::default(),
            staging: DeltaReceiver::default(),
            runs: repairs.then(RecentBatches::default),
            skew,
            clock_error: 0,
            last: Stamp::ZERO,
            policy,
            known: Rc::default(),
            stored: Vec::new(),
            heard: Fingerprint::default(),
            merging: None,
            has_atomic_batches: false,
            retiring: None,
        }
    }

    /// Commits the pending changes to the store.
    pub(super) fn store(&mut self, missing: Missing) {
        let mut batch = StoreBatch::default();
        self.map.poll_store(&mut batch);
        let mut stored = self.stored.last().cloned().unwrap_or_default();
        // A torn commit keeps only the second half: frontiers without the writes that they cover.
        let torn = match missing {
            Missing::Batches if !self.has_atomic_batches => batch.len() / 2,
            _ => 0,
        };
        for (key, value) in batch.iter().skip(torn) {
            match value {
                Some(value) => stored.records.insert(key.to_vec(), value.to_vec()),
                None => stored.records.remove(key),
            };
        }
        (stored.known, stored.last) = (Rc::clone(&self.known), self.last);
        self.stored.push(stored);
    }

    /// Checks the replica that a restart would load from the store.
    pub(super) fn check_store(&self, truth: &mut Ledger) {
        let Some(stored) = self.stored.last().filter(|_| truth.checks_batches) else {
            return;
        };
        let mut map = Map::new(self.id(), "", 0);
        let records = stored.records.iter().map(|(key, value)| (&**key, &**value));
        match StoredReplica::of(records).and_then(|records| map.restore(records)) {
            Ok(()) => self.check(&map, truth),
            Err(_) => truth.flaw = truth.flaw.or(Some(super::Flaw::Diverged)),
        }
    }

    fn check(&self, map: &Map, truth: &mut Ledger) {
        truth.flaw = truth.flaw.or_else(|| self.check_sections(map, truth));
        if truth.checks_batches && truth.flaw.is_none() {
            let retiring = self.retiring.as_ref().map(|(old, _)| *old);
            truth.flaw = batches::check(map, &self.known, retiring, truth);
        }
    }

    /// Restores the state that `earlier` had stored after `batches` commits. Later commits are
    /// lost.
    pub(super) fn restore(&mut self, earlier: &Self, batches: usize, missing: Missing) {
        self.stored = earlier.stored.get(..batches).unwrap_or_default().to_vec();
        let Stored {
            records,
            known,
            last,
        } = self.stored.last().cloned().unwrap_or_default();
        if missing == Missing::Lives {
            // Keep the previous generation.
            self.map = Map::new(earlier.id(), "", 256);
        }
        let records = records.iter().map(|(key, value)| (&**key, &**value));
        let restored = StoredReplica::of(records).and_then(|stored| self.map.restore(stored));
        debug_assert!(restored.is_ok() || missing == Missing::Batches);
        if restored.is_ok() {
            (self.known, self.last) = (known, last);
        }
    }

    /// Commits to its store, and makes that the earliest state from which it can restart.
    pub(super) fn forget_earlier_stores(&mut self, missing: Missing) {
        self.store(missing);
        if let Some(latest) = self.stored.last().cloned() {
            self.stored.fill(latest);
        }
    }

    /// The number of commits to its store.
    pub(super) fn batches(&self) -> usize {
        self.stored.len()
    }

    pub(super) fn id(&self) -> Origin {
        self.map.own()
    }

    /// Records what it knows now, and the dropped values that it reports.
    pub(super) fn note(&mut self, truth: &mut Ledger) {
        if truth.is_unused {
            self.retiring.take_if(|_| !self.map.is_busy());
            return;
        }
        self.note_moved(truth);
        truth.grew(&self.map, self.known.upto(self.id()));
        Rc::make_mut(&mut self.known).note(&self.map);
        while let Some(notice) = self.map.poll_change() {
            if let MapChange::Dropped(gone) = notice
                && let Some(value) = &gone.dropped.value
            {
                truth.record_dropped(value.as_bytes());
            }
        }
        self.note_sections(truth);
        self.check(&self.map, truth);
        if truth.knows_cover_without_winner(&self.known) {
            truth.flaw = truth.flaw.or(Some(super::Flaw::Lost));
        }
    }

    fn stamp(&mut self, time: u64) -> Stamp {
        let wall = Stamp::at(UnixTime::from_millis(time.saturating_add(self.skew)));
        self.last = wall.max(self.last.next());
        self.last
    }

    /// Sets the clock used for expiry and garbage collection.
    pub(super) fn tick(&mut self, time: u64) {
        let wall = time
            .saturating_add(self.skew)
            .saturating_add(self.clock_error);
        self.map.tick(UnixTime::from_millis(wall));
    }

    /// Closes the logs that `closed` selects, and prunes empty logs.
    pub(super) fn forget(
        &mut self,
        time: u64,
        closed: impl Fn(Origin) -> bool,
        memory: PruneLimits,
        truth: &mut Ledger,
    ) {
        self.reopen_if(OwnLog::Sound, time, truth);
        let logs: Vec<Origin> = self.map.frontiers().map(|log| log.origin).collect();
        for origin in logs.into_iter().filter(|origin| closed(*origin)) {
            self.map.close(origin);
        }
        self.map.prune(memory);
        self.note(truth);
    }

    fn reopen_if(&mut self, standing: OwnLog, time: u64, truth: &mut Ledger) {
        if standing != OwnLog::Sound || self.map.is_outdated() {
            let generation = Generation::new(self.stamp(time));
            let (old, before) = (self.id(), Ledger::of_all(&self.map));
            if standing == OwnLog::Pruned
                && self.map.pruned_origins().all(|(other, _)| other != old)
            {
                truth.reissues_blindly(old, &before);
            }
            self.map.reopen(generation, standing);
            if standing == OwnLog::Contested && self.map.forked_log().is_some() {
                self.expire_batches();
            }
            if self.map.is_busy() && standing != OwnLog::Sound {
                self.retiring = Some((old, before));
                self.note_moved(truth);
            } else {
                truth.reissued(&self.map, old, &before);
            }
        } else {
            self.checkpoint();
        }
    }

    /// Records the writes that have left the retiring log since the last call.
    fn note_moved(&mut self, truth: &mut Ledger) {
        if let Some((old, before)) = self.retiring.take() {
            let held = Ledger::of_all(&self.map);
            let (left, moved): (Vec<_>, Vec<_>) = (before.into_iter())
                .partition(|write| held.iter().any(|other| other.is_same(write)));
            truth.reissued(&self.map, old, &moved);
            self.retiring = self.map.is_busy().then_some((old, left));
        }
    }

    /// Does one step of its long operations.
    pub(super) fn work(&mut self, time: u64, truth: &mut Ledger) {
        self.serving.work(&self.map);
        self.staging.work();
        if !self.map.has_work() {
            return;
        }
        let before = Ledger::values(&self.map);
        if let Some(outcome) = self.map.work() {
            let known = self.merging.take().unwrap_or_default();
            Rc::make_mut(&mut self.known).learn(&known, &self.map);
            self.learn(time, outcome, truth);
        } else if self.retiring.is_none() {
            assert_eq!(Ledger::values(&self.map), before, "a merge is atomic");
        }
        if let Some(runs) = &mut self.runs {
            runs.release_all(&mut self.map);
        }
        self.note(truth);
    }

    pub(super) fn finish_work(&mut self, time: u64, truth: &mut Ledger) {
        while self.is_waiting() || self.map.has_work() {
            self.work(time, truth);
        }
    }

    /// Whether it may have to work before it can answer a request.
    pub(super) fn is_waiting(&self) -> bool {
        self.map.is_busy() || self.serving.has_work()
    }

    /// A request that starts or continues a delta. It lists the `whole` version vector, or only
    /// recent changes.
    pub(super) fn pull(&self, from: Origin, whole: bool, max_bytes: usize) -> Vec<Datagram> {
        let pull = self.staging.pull(&self.map, from);
        let mut buffer = vec![0; max_bytes];
        let mut datagrams = Vec::new();
        if !whole {
            let recent = self
                .map
                .recent(self.map.latest_position().saturating_sub(6), 4);
            if let Some((len, _)) = write_pull(&pull, &recent, &mut buffer) {
                buffer.truncate(len);
                datagrams.push(Datagram::Pull(buffer));
            }
            return datagrams;
        }
        let mut after = None;
        while let Some((len, next)) = self.map.write_vector(&pull, after, &mut buffer) {
            datagrams.push(Datagram::Pull(
                buffer.get(..len).unwrap_or_default().to_vec(),
            ));
            after = next;
            if after.is_none() {
                break;
            }
        }
        datagrams
    }

    /// Answers a request with up to `window` chunks.
    pub(super) fn on_pull(
        &mut self,
        from: Origin,
        bytes: &[u8],
        window: usize,
        max_bytes: usize,
    ) -> Vec<Datagram> {
        self.heard.absorb(bytes);
        let Some((pull, vector)) = read_pull(bytes) else {
            return Vec::new();
        };
        self.checkpoint();
        let verdict = self.serving.on_pull(&self.map, from, &pull, vector);
        let mut datagrams = Vec::new();
        let Some(number) = verdict.serve else {
            return datagrams;
        };
        let session = (from, number);
        let may_step = self.draw_step(session);
        // Most steps would fit a larger window, so nothing could interrupt them.
        let window = if may_step { 1 } else { window };
        if !may_step
            && let Some(runs) = &self.runs
            && pull.session == 0
            && let Some(lacking) = self.serving.lacking(&self.map, session)
            && lacking.iter().all(|wanted| runs.cover(&self.map, *wanted))
        {
            return held(runs, lacking.into_iter());
        }
        for n in 1..=window {
            let mut buffer = vec![0; max_bytes];
            let last = n == window;
            let written = self
                .serving
                .write_chunk(&self.map, session, last, &mut buffer);
            let Some((len, extent)) = written else {
                break;
            };
            buffer.truncate(len);
            let known = self.knowledge_of(&buffer);
            datagrams.push(Datagram::Chunk(buffer, known));
            if extent.is_complete() {
                break;
            }
        }
        datagrams
    }

    /// Handles a chunk. Returns whether more must be requested.
    pub(super) fn on_chunk(
        &mut self,
        time: u64,
        (peer, from): (Origin, &Map),
        (bytes, known): (&[u8], &Knowledge),
        missing: Missing,
        truth: &mut Ledger,
    ) -> bool {
        self.heard.absorb(bytes);
        let Some((head, pieces)) = read_chunk(bytes) else {
            return false;
        };
        let tampered = Tampered::new(missing, head, pieces, &self.map, from, truth);
        let max_bytes = match missing {
            Missing::Nothing => bytes.len().saturating_add(1024),
            _ => LIMIT.room,
        };
        let outcome = self.accept(peer, &tampered.head, tampered.pieces(), max_bytes);
        assert_ne!(
            outcome,
            ChunkOutcome::TooLarge,
            "a sender exceeded the receiver's memory budget"
        );
        self.count_step(&head, outcome);
        if matches!(outcome, ChunkOutcome::Applied { .. }) {
            Rc::make_mut(&mut self.known).learn(known, &self.map);
        } else if outcome == ChunkOutcome::Merging {
            self.merging = Some(known.clone());
        }
        self.learn(time, outcome, truth) == ChunkOutcome::Ask
    }

    fn accept<'a>(
        &mut self,
        peer: Origin,
        head: &ChunkHead,
        pieces: impl Iterator<Item = DeltaPiece<'a>>,
        max_bytes: usize,
    ) -> ChunkOutcome {
        let me = self.id();
        let limit = ApplyLimits {
            room: max_bytes,
            ..LIMIT
        };
        self.staging
            .accept(&mut self.map, me, peer, head, pieces, limit)
    }

    fn learn(&mut self, time: u64, outcome: ChunkOutcome, truth: &mut Ledger) -> ChunkOutcome {
        if let ChunkOutcome::Applied { latest, own } = outcome {
            self.last = self.last.max(latest);
            if let Some(runs) = &mut self.runs {
                runs.release_all(&mut self.map);
            }
            self.note(truth);
            self.reopen_if(own, time, truth);
            self.note(truth);
        }
        outcome
    }

    /// The datagrams that push this replica's recent writes.
    pub(super) fn push(&mut self, limit: usize) -> Vec<Datagram> {
        let mut buffer = Vec::new();
        let mut datagrams = Vec::new();
        let skipped = self.map.skipped_pushes();
        while let Some(run) = self.map.poll_push(limit, limit, &mut buffer) {
            if !self.has_atomic_batches && self.map.skipped_pushes() > skipped {
                self.map.drop_unpushed();
                break;
            }
            if let Some(runs) = &mut self.runs {
                runs.keep_own(&run);
            }
            let (origin, after, upto) = (run.origin, run.after, run.upto);
            let writes = run.writes.to_vec();
            datagrams.push(Datagram::Run {
                origin,
                after,
                upto,
                writes,
            });
        }
        datagrams
    }

    /// Handles a pushed write batch.
    pub(super) fn on_run(
        &mut self,
        time: u64,
        run: &Run<'_>,
        missing: Missing,
        truth: &mut Ledger,
    ) {
        for number in [run.after, run.upto] {
            self.heard.absorb(&number.to_le_bytes());
        }
        self.heard.absorb(run.writes);
        self.checkpoint();
        if !run.is_valid() {
            return;
        }
        for write in run.writes().filter_map(gossip_core::replica::Write::decode) {
            self.last = self.last.max(write.stamp);
        }
        let rewritten = super::tamper::run(missing, run, truth);
        let run = Run {
            writes: rewritten.as_deref().unwrap_or(run.writes),
            ..*run
        };
        let pushed = match &mut self.runs {
            Some(runs) => runs.take(&mut self.map, &run, Some(0)).pushed,
            None => self.map.apply_push(&run),
        };
        let is_adjacent = self.map.frontier(run.origin) == run.after;
        let is_taken = match missing {
            Missing::Causal => is_adjacent,
            Missing::Gaps => !is_adjacent,
            _ => false,
        };
        if is_taken && matches!(pushed, Pushed::Early(..)) {
            // Apply it as a complete delta that covers only this batch.
            let head = ChunkHead {
                session: 0,
                receiver: self.id(),
                after: Cursor::default(),
                upto: Cursor::default(),
                as_of: 0,
                prune_stamp: Generation::ZERO,
                end: gossip_core::replica::ChunkEnd::Complete,
            };
            let pieces = super::tamper::as_pieces(&run);
            let outcome = self.accept(run.origin, &head, pieces.into_iter(), LIMIT.room);
            self.learn(time, outcome, truth);
        }
        self.note(truth);
    }

    /// Requests the versions that buffered batches and advertised frontiers show to be missing.
    pub(super) fn want(&mut self, max_bytes: usize) -> Vec<Datagram> {
        let Some(runs) = &mut self.runs else {
            return Vec::new();
        };
        let wanted = runs.missing(&self.map);
        let mut buffer = vec![0; max_bytes];
        let len = write_wanted(&wanted, &mut buffer);
        buffer.truncate(len);
        if buffer.is_empty() {
            return Vec::new();
        }
        vec![Datagram::Want(buffer)]
    }

    /// Answers a request for missing versions.
    pub(super) fn on_want(&mut self, bytes: &[u8]) -> Vec<Datagram> {
        self.heard.absorb(bytes);
        let (Some(runs), Some(wanted)) = (&self.runs, read_wanted(bytes)) else {
            return Vec::new();
        };
        held(runs, wanted)
    }

    /// Records the frontiers that another replica advertises.
    pub(super) fn on_advertised(&mut self, frontiers: impl Iterator<Item = (Origin, u64)>) {
        if let Some(runs) = &mut self.runs {
            for (origin, upto) in frontiers {
                runs.record_advertised(&self.map, origin, upto);
            }
        }
    }

    /// Begins a new round, which ages the cached batches.
    pub(super) fn begin_round(&mut self, truth: &mut Ledger) {
        if let Some(runs) = &mut self.runs {
            runs.begin_round(&mut self.map);
        }
        self.note(truth);
    }

    /// Every key with its readable siblings.
    pub(super) fn view(&self) -> Vec<(String, Vec<Reading<'_>>)> {
        self.map
            .prefix(b"")
            .map(|(key, _)| {
                (
                    key.to_owned(),
                    self.map.siblings(key.as_bytes()).into_iter().collect(),
                )
            })
            .collect()
    }

    /// Syncs with another replica without faults. Returns whether the sync finished.
    pub(super) fn catch_up(
        &mut self,
        time: u64,
        from: &mut Self,
        missing: Missing,
        truth: &mut Ledger,
    ) -> bool {
        self.finish_work(time, truth);
        from.finish_work(time, truth);
        let (me, it) = (self.id(), from.id());
        if self.staging.peer().is_some_and(|peer| peer != it) {
            // A node discards a stalled delta after a timeout.
            self.staging.discard();
        }
        let mut requests = self.pull(it, true, 400);
        for _ in 0..MAX_SYNC_REQUESTS {
            let mut chunks = Vec::new();
            for datagram in core::mem::take(&mut requests) {
                // A part of the vector may be left from an earlier request, so any part can draw
                // the answer.
                if let Datagram::Pull(bytes) = datagram
                    && chunks.is_empty()
                {
                    chunks = from.on_pull(me, &bytes, 4, 400);
                    if chunks.is_empty() && from.is_waiting() {
                        from.finish_work(time, truth);
                        chunks = from.on_pull(me, &bytes, 4, 400);
                    }
                }
            }
            if chunks.is_empty() {
                return true;
            }
            let is_step = chunks.last().is_some_and(Datagram::ends_step);
            for datagram in chunks {
                match datagram {
                    Datagram::Chunk(bytes, known) => {
                        if self.on_chunk(time, (it, &from.map), (&bytes, &known), missing, truth) {
                            let pull = self.staging.pull(&self.map, it);
                            requests = continue_pull(&pull);
                        }
                    }
                    Datagram::Run {
                        origin,
                        after,
                        upto,
                        writes,
                    } => {
                        let run = Run {
                            origin,
                            after,
                            upto,
                            writes: &writes,
                        };
                        self.on_run(time, &run, missing, truth);
                    }
                    Datagram::Pull(_) | Datagram::Want(_) => {}
                }
            }
            self.finish_work(time, truth);
            if is_step && self.id() == me {
                requests = self.pull(it, true, 400);
            }
            if requests.is_empty() {
                return true;
            }
        }
        false
    }

    /// The request for the next part of a delta.
    pub(super) fn continue_pull(&self, from: Origin) -> Vec<Datagram> {
        continue_pull(&self.staging.pull(&self.map, from))
    }

    pub(super) fn drop_staged(&mut self) {
        self.staging.discard();
    }
}

/// The cached batches that contain any of these versions.
fn held(runs: &RecentBatches, wanted: impl Iterator<Item = Wanted>) -> Vec<Datagram> {
    wanted
        .flat_map(|wanted| runs.holding(wanted))
        .map(|run| Datagram::Run {
            origin: run.origin,
            after: run.after,
            upto: run.upto,
            writes: run.writes.to_vec(),
        })
        .collect()
}

fn continue_pull(pull: &Pull) -> Vec<Datagram> {
    let mut buffer = vec![0; 200];
    let none: [VectorItem; 0] = [];
    let written = write_pull(pull, &none, &mut buffer);
    let pull = written.map(|(len, _)| buffer.get(..len).unwrap_or_default().to_vec());
    pull.map(Datagram::Pull).into_iter().collect()
}

/// The origin with this node id and generation.
pub(super) fn origin(id: u64, generation: u64) -> Origin {
    Origin {
        id: NodeId::from_u64(id),
        generation: Generation::new(Stamp::from_bits(generation)),
    }
}
