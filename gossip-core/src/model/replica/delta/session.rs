//! One outgoing delta transfer: what the peer is known to hold, and the chunks that it is sent.

use super::abridged::AbridgedMark;
use super::chunk::{ChunkEnd, ChunkHead, Cursor};
use super::codec::DeltaWriter;
use super::died::WRITES_PER_TRACKED_DEATH;
use super::live_set::push_died;
use super::live_set_builder::LiveSetBuilder;
use super::pull::{Ask, VectorItem};
use super::snapshot::{DeltaSnapshot, SenderState, StreamEntry, entries};
use super::step::StepLimit;
use super::version_vector::VersionVector;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, SCAN_COST};
use crate::model::replica::map::Map;
use crate::model::replica::overhead;

/// One outgoing transfer.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) peer: Origin,
    pub(super) number: u32,
    /// The peer's version vector, as far as it has been reconstructed.
    pub(super) vector: VersionVector,
    /// The hash of the peer's version vector. `vector` matches it once the peer has sent enough
    /// entries.
    pub(super) hash: [u8; 16],
    pub(super) basis: DeathEvidence,
    /// The list of live versions that the peer needs before any writes, followed by the versions
    /// dropped since it was built.
    pub(super) live_set: LiveSetBuilder,
    /// Whether the session has a list of live versions of which no chunk has been written yet.
    pub(super) has_unsent_live_set: bool,
    pub(super) cursor: Cursor,
    /// The position and the length of the write that was encoded last.
    pub(super) last_write: Option<(u64, usize)>,
    /// The rest of the stream, once the state at which it ends is fixed.
    pub(super) snapshot: Option<DeltaSnapshot>,
    /// The position beyond which the stream would chase new writes, and so takes its snapshot.
    pub(super) snapshot_after: u64,
    /// The state that the latest chunk reflects. The peer accepts no earlier one (rule M9).
    pub(super) as_of: u64,
    /// The size to which the next chunk limits the delta, if it is the first.
    pub(super) step_limit: Option<StepLimit>,
    /// Whether the peer has named this session in a request, and so has staged some of its chunks.
    pub(super) is_resumed: bool,
    /// Whether chunks have been sent without further requests.
    pub(super) is_streamed: bool,
    /// The number of frontiers that have arrived of an abridged vector that is still incomplete.
    pub(super) partial_frontiers: usize,
    /// The rounds since the last request or chunk.
    pub(super) idle_rounds: u8,
    /// A measure of its rate: the bytes sent, halved in every round.
    pub(super) recent_bytes: usize,
}

/// How the peer learns which of its writes have been deleted or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeathEvidence {
    /// It is not decided yet whether the peer needs a list of live versions.
    Unknown,
    /// From the causal contexts of the writes that it is sent, because it has missed nothing that
    /// was garbage-collected. Valid while `Map::epoch` equals `epoch`.
    Contexts { epoch: u64 },
    /// From a list of all live versions, which was built with `parts` parts.
    LiveSet {
        parts: usize,
        /// The map's counter [`Map::unrecorded_deaths`](Map) when the list was built. The list is
        /// obsolete once that changes.
        unrecorded_deaths: u64,
        /// How many of the map's recorded deaths the list reflects.
        died: u64,
    },
}

/// A list of live versions is rebuilt once the appended parts, which report writes dropped since,
/// outnumber this, its original parts, and one per [`WRITES_PER_TRACKED_DEATH`] writes.
const MAX_DEATH_PARTS: usize = 256;

/// The maximum number of recorded deaths that are appended at once.
const MAX_DEATHS_PER_STEP: u16 = 1024;

/// How close to the end of the apply order a large write makes a stream take its snapshot. Such a
/// write is likely to be overwritten before its last fragment is sent.
const RECENT_POSITIONS: u64 = 4096;

/// The number of samples from which the size of a delta is estimated, and the entries of each.
const SIZE_SAMPLES: u64 = 32;
const SAMPLE_ENTRIES: usize = 64;

/// The estimated bytes of a delta's writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeltaSize {
    pub(crate) sent: usize,
    pub(crate) left: usize,
}

impl Session {
    /// Whether the delta ends at a checkpoint.
    pub(super) fn is_step(&self) -> bool {
        self.snapshot.as_ref().is_some_and(DeltaSnapshot::is_step)
    }

    /// Whether the delta is a step, or has had its snapshot from the start in place of one.
    pub(super) fn is_limited(&self) -> bool {
        self.is_step() || self.snapshot.is_some() && self.snapshot_after == 0
    }

    /// The size of the replaced writes that its snapshot keeps.
    pub(super) fn copied_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |it| it.copied_bytes)
    }

    /// The number of versions that the peer lacked when it made its request, or has missed since.
    pub(super) fn missing_versions(&self, map: &Map) -> u64 {
        let logs = map.ahead_of(&self.vector);
        let missing = logs.map(|(log, known)| log.frontier.saturating_sub(known));
        missing.fold(0, u64::saturating_add)
    }

    /// Estimates the size of the writes that the peer lacks, before and after the cursor.
    pub(super) fn size(&self, map: &Map) -> DeltaSize {
        let start = map.start_for(&self.vector);
        let offset = usize::try_from(self.cursor.offset).unwrap_or(usize::MAX);
        let (cursor, end) = (start.max(self.cursor.position), map.apply_order.latest());
        DeltaSize {
            sent: self
                .bytes_between(map, start, cursor)
                .saturating_add(offset),
            left: self.bytes_between(map, cursor, end).saturating_sub(offset),
        }
    }

    /// The bytes that the peer lacks between two positions, extrapolated from evenly spaced samples.
    /// A single sample would not do, because the peer may hold thousands of entries after `start`.
    fn bytes_between(&self, map: &Map, start: u64, end: u64) -> usize {
        let span = end.saturating_sub(start);
        let stride = span.div_ceil(SIZE_SAMPLES).max(1);
        let starts = (0..SIZE_SAMPLES).map(|it| start.saturating_add(stride.saturating_mul(it)));
        (starts.take_while(|from| *from < end))
            .map(|from| self.sample_bytes(map, from, from.saturating_add(stride).min(end)))
            .fold(0, usize::saturating_add)
    }

    /// The same for one part of the apply order, extrapolated from its first entries.
    fn sample_bytes(&self, map: &Map, start: u64, end: u64) -> usize {
        let all = entries(map, None, &self.vector, start).take_while(|(it, _)| *it <= end);
        let (mut bytes, mut count, mut last) = (0_usize, 0_usize, start);
        for (position, entry) in all.take(SAMPLE_ENTRIES) {
            if let Some(StreamEntry::Write(_, write)) = entry {
                bytes = bytes.saturating_add(write.len());
            }
            count = count.saturating_add(1);
            last = position;
        }
        if count < SAMPLE_ENTRIES {
            return bytes;
        }
        let positions = |to: u64| usize::try_from(to.saturating_sub(start)).unwrap_or(usize::MAX);
        let scaled = bytes.saturating_mul(positions(end));
        scaled.checked_div(positions(last)).unwrap_or(bytes)
    }

    /// Keeps the snapshot intact, or drops it if that is no longer possible. The stream then
    /// continues from the current state.
    pub(super) fn follow_journal(&mut self, map: &Map) {
        self.snapshot.take_if(|it| {
            it.follow(map, &self.vector).is_none() || self.live_set.has_lost_journal(map)
        });
    }

    /// Ends a delta that would exceed `step_limit` at a checkpoint. Returns the live set of that
    /// checkpoint if the peer needs it.
    pub(super) fn plan_step(&mut self, map: &Map) -> Option<LiveSetBuilder> {
        // A limited delta that has lost its snapshot needs a new end too.
        let is_new =
            (self.cursor.is_beginning() || self.snapshot_after == 0) && self.snapshot.is_none();
        let mut limit = self.step_limit.take().filter(|_| is_new)?;
        self.snapshot_after = 0;
        if map.needs_live_set(&self.vector) {
            // Every step repeats the live set, which takes up to two bytes per write.
            limit.max_bytes = limit.max_bytes.max(map.writes().saturating_mul(2));
        }
        let is_large = map.bytes() > limit.max_bytes;
        let step = is_large
            .then(|| map.next_step(&self.vector, self.as_of.max(self.cursor.position), limit))??;
        let snapshot = self
            .snapshot
            .insert(DeltaSnapshot::of_step(map, &self.vector, &step)?);
        // If the snapshot is dropped, the evidence for the current state starts over.
        self.basis = DeathEvidence::Unknown;
        let is_needed = self.cursor.live_set > 0
            || map.has_pruned_more_than(&self.vector)
            || (snapshot.frontiers(map)).any(|it| self.vector.frontier(it.origin) < it.floor);
        is_needed
            .then(|| LiveSetBuilder::of_checkpoint(map, snapshot.frontiers(map), step.end.recorded))
    }

    /// Whether the peer needs several windows to fetch a snapshot.
    pub(super) fn is_large_transfer(&self) -> bool {
        self.is_resumed && self.snapshot.is_some() || self.is_step()
    }

    /// Whether the whole delta has fit the first window, so that the session is probably finished.
    pub(super) fn has_sent_snapshot_at_once(&self) -> bool {
        let is_sent = |snapshot: &DeltaSnapshot| self.cursor.position >= snapshot.state.as_of;
        !self.is_large_transfer() && self.snapshot.as_ref().is_some_and(is_sent)
    }

    /// Whether to respond to the peer's request with a delta.
    pub(super) fn should_serve(&self, map: &Map, request: Ask) -> bool {
        let has_updates = || map.has_updates_for(&self.vector);
        match request {
            Ask::Nothing => false,
            Ask::News => has_updates(),
            Ask::Delta => map.serves_initial_sync() || has_updates(),
        }
    }

    /// Whether `vector` has the hash that the peer advertised, and so is the peer's version vector.
    pub(super) fn is_known(&self) -> bool {
        self.vector.hash().to_le_bytes() == self.hash
    }

    /// Adds the entries of a request to the version vector.
    pub(super) fn learn(
        &mut self,
        map: &Map,
        mut advertised: impl Iterator<Item = VectorItem> + Clone,
    ) {
        self.vector.learn(map, advertised.clone());
        self.vector.guess(map, u128::from_le_bytes(self.hash));
        if let Some(mark) = AbridgedMark::read(advertised.next()) {
            // The mark of a leaving node has generation 0, and is not counted.
            let frontiers = advertised.filter_map(VectorItem::frontier);
            let frontiers = frontiers
                .filter(|(it, _)| it.generation != Generation::ZERO)
                .count();
            let arrived = self.partial_frontiers.saturating_add(frontiers);
            self.partial_frontiers = if arrived < mark.frontiers { arrived } else { 0 };
        }
    }

    /// Adds the entries of a further request to a version vector that is still unknown.
    ///
    /// The vector started as a copy of the map's, which may have changed since. A peer that sends
    /// only the entries that differ refers to the current one, so that is tried as a base too.
    pub(super) fn learn_more(
        &mut self,
        map: &Map,
        advertised: impl Iterator<Item = VectorItem> + Clone,
    ) {
        self.learn(map, advertised.clone());
        let is_part = (advertised.clone()).any(|item| matches!(item, VectorItem::Complete(..)));
        if self.is_known() || is_part {
            return;
        }
        let mut current = VersionVector::of(map);
        current.learn(map, advertised);
        current.guess(map, u128::from_le_bytes(self.hash));
        if current.hash().to_le_bytes() == self.hash {
            self.vector = current;
        }
    }

    /// Whether this is the given session, and it is ready to write chunks.
    pub(super) fn serves(&self, peer: Origin, number: u32) -> bool {
        (self.peer, self.number) == (peer, number) && self.is_known()
    }

    /// Whether the peer needs a list of live versions and the session has no usable one. Appends
    /// the recently dropped writes to a usable one.
    pub(super) fn needs_new_live_set(&mut self, map: &Map) -> bool {
        debug_assert!(self.is_known(), "the vector is the peer's");
        if self.snapshot.is_some() {
            // Later deaths are not part of the state at which the delta ends.
            return false;
        }
        if self.basis
            == (DeathEvidence::Contexts {
                epoch: map.died.epoch(),
            })
            || self.add_deaths(map)
        {
            return false;
        }
        // A peer that holds part of an earlier live set would mistake it for the whole (rule M8).
        let is_needed = self.cursor.live_set > 0 || map.needs_live_set(&self.vector);
        if !is_needed {
            self.basis = DeathEvidence::Contexts {
                epoch: map.died.epoch(),
            };
        }
        is_needed
    }

    /// Appends the next recorded deaths to the list of live versions. Returns `false`
    /// if there is no such list, or if it must be rebuilt.
    pub(super) fn add_deaths(&mut self, map: &Map) -> bool {
        let DeathEvidence::LiveSet {
            parts,
            unrecorded_deaths,
            died,
        } = &mut self.basis
        else {
            return false;
        };
        let max_appended = MAX_DEATH_PARTS.max(map.writes().div_euclid(WRITES_PER_TRACKED_DEATH));
        let is_short = self.live_set.is_building()
            || self.live_set.parts.len() <= parts.saturating_add(max_appended.max(*parts));
        let is_current = *unrecorded_deaths == map.died.unrecorded() && is_short;
        let Some(dots) = map.died.after(*died).filter(|_| is_current) else {
            return false;
        };
        let dots = dots.take(MAX_DEATHS_PER_STEP.into());
        push_died(&mut self.live_set.parts, dots);
        *died = map
            .died
            .count()
            .min(died.saturating_add(MAX_DEATHS_PER_STEP.into()));
        true
    }

    pub(super) fn take_live_set(&mut self) -> LiveSetBuilder {
        (self.basis, self.has_unsent_live_set) = (DeathEvidence::Unknown, false);
        core::mem::take(&mut self.live_set)
    }

    /// Continues building the session's list of live versions, if it is unfinished.
    pub(super) fn build_live_set(&mut self, map: &Map, budget: &mut Budget) {
        if self.live_set.is_building() {
            self.live_set.build(map, budget);
            if let DeathEvidence::LiveSet { parts, .. } = &mut self.basis {
                *parts = self.live_set.parts.len();
            }
        }
    }

    /// Moves the stream to the position that the peer requests. Resends the list of live versions
    /// from its start if that position refers to a different list.
    pub(super) fn seek(&mut self, cursor: Cursor) {
        let live_set = self.cursor.live_set;
        self.snapshot.take_if(|snapshot| !snapshot.covers(cursor));
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.on_seek();
        }
        self.cursor = cursor;
        if cursor.live_set != live_set {
            self.cursor.live_set = live_set;
            self.cursor.segments = 0;
        }
    }

    pub(super) fn write_chunk(
        &mut self,
        map: &Map,
        last: bool,
        buffer: &mut [u8],
    ) -> Option<(usize, ChunkEnd)> {
        self.idle_rounds = 0;
        let after = self.cursor;
        let mut writer = DeltaWriter::new(buffer);
        let state = (self.snapshot.as_ref()).map_or_else(|| SenderState::of(map), |of| of.state);
        (self.as_of, self.snapshot_after) = (state.as_of, self.snapshot_after.min(state.as_of));
        let (session, receiver) = (self.number, self.peer);
        let head = |upto, end| ChunkHead {
            session,
            receiver,
            after,
            upto,
            as_of: state.as_of,
            prune_stamp: state.prune_stamp,
            end,
        };
        if !writer.parts.put(&head(after, ChunkEnd::More)) {
            return None;
        }
        if after.is_beginning() {
            // No flow retransmits the answer to a digest. If it were longer than the pushes that
            // fill a queue, that queue would drop it first.
            writer.max_unsplit_bytes = writer.parts.remaining();
        }
        let mut cursor = after;
        let done = self.write_live_set(&mut cursor, &mut writer)
            && self.write_changes(map, &mut cursor, &mut writer);
        let end = match (done, last) {
            (true, _) => state.end,
            (false, true) => ChunkEnd::Pause,
            (false, false) => ChunkEnd::More,
        };
        writer.parts.rewrite(&head(cursor, end));
        let len = writer.parts.len();
        self.cursor = cursor;
        self.recent_bytes = self.recent_bytes.saturating_add(len);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.on_sent(cursor.position, len);
        }
        Some((len, end))
    }

    /// Encodes the unsent parts of the list of live versions. Returns whether all of them fit.
    fn write_live_set(&self, cursor: &mut Cursor, writer: &mut DeltaWriter<'_>) -> bool {
        let sent = usize::try_from(cursor.segments).unwrap_or(usize::MAX);
        for segment in self.live_set.parts.iter_from(sent) {
            if !writer.put_with_overhead(&segment.piece(), overhead::LIVE_SET_PART_OVERHEAD_BYTES) {
                return false;
            }
            cursor.segments = cursor.segments.saturating_add(1);
        }
        true
    }

    /// Encodes the writes and log versions that the peer lacks, from `cursor` on, in the order in
    /// which this replica applied them. Returns whether the stream has caught up.
    ///
    /// The scan is bounded, so a chunk may be short or empty if the peer knows many entries.
    fn write_changes(
        &mut self,
        map: &Map,
        cursor: &mut Cursor,
        writer: &mut DeltaWriter<'_>,
    ) -> bool {
        let start = match (&self.snapshot, self.basis) {
            (Some(snapshot), _) => snapshot.start,
            // The delta must not end, or take its snapshot, before it has listed every death.
            (None, DeathEvidence::LiveSet { died, .. }) if died < map.died.count() => return false,
            // The search is O(logs) for a new peer, so it is not repeated for each chunk.
            (None, _) if cursor.position > 0 && self.last_write.is_some() => 0,
            (None, _) => map.start_for(&self.vector),
        };
        if start > cursor.position {
            (cursor.position, cursor.offset) = (start, 0);
        }
        let (start, mut budget, mut is_chasing) = (cursor.position, map.budget(), false);
        let is_complete =
            entries(map, self.snapshot.as_ref(), &self.vector, start).all(|(position, entry)| {
                is_chasing |= position > self.snapshot_after;
                if !budget.has_remaining() {
                    return false;
                }
                budget.spend(SCAN_COST);
                let Some(entry) = entry else {
                    (cursor.position, cursor.offset) = (position, 0);
                    return true;
                };
                if let StreamEntry::Write(_, bytes) = entry
                    && let Some((last, len)) = self.last_write.replace((position, bytes.len()))
                    && last == position
                    && len != bytes.len()
                {
                    // Expiry or pruning has shortened the write, so its next fragment would not match.
                    cursor.offset = 0;
                }
                is_chasing |=
                    entry.is_large() && self.as_of.saturating_sub(position) < RECENT_POSITIONS;
                entry.write(position, cursor, writer)
            });
        if is_complete {
            (cursor.position, cursor.offset) = (self.as_of, 0);
        } else if is_chasing && self.snapshot.is_none() {
            self.snapshot = Some(DeltaSnapshot::take(map, start));
        }
        is_complete
    }
}
