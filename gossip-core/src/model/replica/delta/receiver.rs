//! The receiving end of a delta, which stages chunks until the delta is complete.
//!
//! A partial delta may declare versions dead whose replacements have not arrived yet, so nothing is
//! applied or visible before the last chunk.
//!
//! A receiver stages one delta at a time, and it may be discarded at any moment. Chunks are accepted in
//! stream order. Only the original sender can resume a delta, because each replica has its own
//! apply order.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::chunk::{ChunkEnd, ChunkHead, Cursor, DeltaPiece};
use super::fragments::{Assembled, Reassembly};
use super::live_set::{LivePartKind, LiveSetPart};
use super::merge::{DeltaFrontier, ReceivedDelta};
use super::pull::Pull;
use crate::base::hlc::Stamp;
use crate::base::origin::Origin;
use crate::model::replica::budget::{Budget, DEFAULT_STEP_BUDGET};
use crate::model::replica::local::own_log::OwnLog;
use crate::model::replica::map::Map;
use crate::model::replica::overhead;
use crate::model::replica::storage::logs::Frontier;
use crate::model::replica::write::Write;

/// The maximum number of whole writes in a [sample](DeltaReceiver::sample).
const SAMPLED_WRITES: usize = 64;

/// The result of accepting a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkOutcome {
    /// The chunk is buffered, and more are on their way.
    Kept,
    /// The chunk is buffered, and the next ones must be requested.
    Ask,
    /// The delta is complete, and too large to merge in one step. [`Map::work`] continues.
    Merging,
    /// The delta is complete and has been applied.
    Applied {
        /// The delta's greatest stamp that is not in the future. Local writes must exceed it.
        latest: Stamp,
        /// What the delta revealed about this replica's own log. Unless it is `Sound`, the caller
        /// must open a new log.
        own: OwnLog,
    },
    /// The chunk is ignored, because it does not continue the partly received delta or the map is
    /// busy. That delta is kept.
    Unrelated,
    /// The delta does not list the sender's live versions, but this replica has since gained writes
    /// and needs that list. Or it is a step, and this replica is not synced. The delta is dropped.
    Outdated,
    /// This sender rejects unknown writers up to a generation (its prune stamp) that is too far in
    /// the future. The delta is dropped.
    TooFarAhead(Origin, Stamp),
    /// The delta exceeds the limits and is dropped.
    TooLarge,
    /// The pieces are inconsistent. The delta is dropped.
    Inconsistent,
}

/// Limits on what a replica accepts from peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyLimits {
    /// The latest acceptable timestamp. Later ones are in the future: they advance no clock, and a
    /// delta whose `prune_stamp` is later is rejected.
    pub stamp: Stamp,
    /// The maximum size of a delta, and of the values that it may grow the map to. As in the map
    /// itself, per-write memory overhead does not count.
    pub bytes: usize,
    /// The number of logs whose metadata is exempt from `bytes`, because even an empty map has
    /// logs.
    pub logs: usize,
    /// The maximum memory overhead of one chunk beyond its own bytes. Senders respect it (rule
    /// M13).
    pub room: usize,
}

/// Buffers the chunks of at most one incoming delta until it is complete.
#[derive(Clone, Debug, Default)]
pub struct DeltaReceiver {
    delta: Option<StagedDelta>,
    /// The contents of dropped deltas that are too large to free at once.
    dropped: Vec<ReceivedDelta>,
}

#[derive(Clone, Debug)]
struct StagedDelta {
    peer: Origin,
    session: u32,
    /// Where the next chunk begins.
    cursor: Cursor,
    /// The sender's position in its apply order when it built the last chunk. Chunks that were
    /// built earlier are rejected.
    as_of: u64,
    /// The greatest stamp so far that is not in the future.
    latest: Stamp,
    fragments: Reassembly,
    /// The size of the sender's list of live versions. `content.bytes` counts only whole writes.
    live_set_bytes: usize,
    content: ReceivedDelta,
}

impl DeltaReceiver {
    /// The sender of the partly received delta.
    #[must_use]
    pub fn peer(&self) -> Option<Origin> {
        self.delta.as_ref().map(|delta| delta.peer)
    }

    /// The session number of the partly received delta.
    #[must_use]
    pub(crate) fn session(&self) -> Option<u32> {
        self.delta.as_ref().map(|delta| delta.session)
    }

    /// The sender's position when it built the last accepted chunk.
    #[must_use]
    pub(crate) fn as_of(&self) -> u64 {
        self.delta.as_ref().map_or(0, |delta| delta.as_of)
    }

    /// Some received writes: the unfinished one, the last, and others at even distances. Yields the
    /// writer and the version of each, and the bytes of the delta that it stands for.
    pub(crate) fn sample(&self) -> impl Iterator<Item = (Origin, u64, usize)> {
        self.delta.iter().flat_map(|delta| {
            let (writes, fragments) = (&delta.content.writes, &delta.fragments);
            let step = writes.len().div_ceil(SAMPLED_WRITES).max(1);
            let whole = (0..writes.len()).rev().step_by(step).filter_map(move |at| {
                let (origin, bytes) = writes.get(at)?;
                Some((*origin, &**bytes, bytes.len().saturating_mul(step)))
            });
            let unfinished = (fragments.start()).map(|(origin, it)| (origin, it, fragments.len()));
            (unfinished.into_iter().chain(whole))
                .filter_map(|(origin, bytes, size)| Some((origin, Write::version_in(bytes)?, size)))
        })
    }

    /// Whether a chunk belongs to the partly received delta but has overtaken earlier chunks.
    #[must_use]
    pub(crate) fn is_ahead(&self, peer: Origin, head: &ChunkHead) -> bool {
        self.delta.as_ref().is_some_and(|delta| {
            (delta.peer, delta.session) == (peer, head.session)
                && delta.cursor.sort_key() < head.after.sort_key()
                && head.as_of >= delta.as_of
                && !delta.continues_with(head)
        })
    }

    /// Whether a chunk from the sender of the partly received delta continues that delta.
    #[must_use]
    pub(crate) fn continues_with(&self, head: &ChunkHead) -> bool {
        self.delta
            .as_ref()
            .is_some_and(|delta| delta.session == head.session && delta.continues_with(head))
    }

    /// Whether the stream of a chunk passes the cursor without continuing from it, so that none of
    /// its further chunks can be used. That happens when the sender has answered an earlier request.
    #[must_use]
    pub(crate) fn is_bypassed_by(&self, head: &ChunkHead) -> bool {
        self.delta.as_ref().is_some_and(|delta| {
            let (at, after) = (delta.cursor.in_writes(), head.after.in_writes());
            let has_other_live_set = head.after.live_set > delta.cursor.live_set;
            after < at && (at < head.upto.in_writes() || has_other_live_set)
        })
    }

    /// The size of the partly received delta, in bytes.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        self.delta.as_ref().map_or(0, |delta| delta.bytes(0))
    }

    /// The part of [`bytes`](Self::bytes) that is the sender's list of live versions.
    pub(crate) fn live_set_bytes(&self) -> usize {
        self.delta.as_ref().map_or(0, |delta| delta.live_set_bytes)
    }

    /// Drops the partly received delta.
    pub fn discard(&mut self) {
        if let Some(delta) = self.delta.take() {
            self.free(delta.content);
        }
    }

    fn free(&mut self, content: ReceivedDelta) {
        self.dropped.push(content);
        self.work();
    }

    /// Whether [`work`](Self::work) has something to do.
    #[must_use]
    pub(crate) const fn has_work(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// Frees a bounded part of the dropped deltas.
    pub fn work(&mut self) {
        let mut budget = Budget::new(DEFAULT_STEP_BUDGET);
        self.dropped
            .retain_mut(|content| !content.free(&mut budget));
        self.dropped.shrink_to_fit();
    }

    /// The request that resumes or starts a delta from `peer`.
    #[must_use]
    pub fn pull(&self, map: &Map, peer: Origin) -> Pull {
        let delta = self.delta.as_ref().filter(|delta| delta.peer == peer);
        let begin = map.pull(true);
        delta.map_or(begin, |delta| Pull {
            session: delta.session,
            cursor: delta.cursor,
            ..begin
        })
    }

    /// Accepts a peer's chunk. `me` is this node's id and current generation. Rejects chunks that
    /// exceed the limits, and all chunks while the map [is busy](Map::is_busy).
    pub fn accept<'a>(
        &mut self,
        map: &mut Map,
        me: Origin,
        peer: Origin,
        head: &ChunkHead,
        pieces: impl Iterator<Item = DeltaPiece<'a>>,
        limits: ApplyLimits,
    ) -> ChunkOutcome {
        if head.receiver != me {
            return ChunkOutcome::Unrelated;
        }
        if map.is_busy() {
            return ChunkOutcome::Unrelated;
        }
        // Keep freeing ahead of staging, even if the caller is late with `work`.
        self.work();
        // A single-chunk delta does not disturb the staged one.
        let may_begin = self.delta.is_none() || head.end.is_complete();
        let is_match =
            |delta: &mut StagedDelta| (delta.peer, delta.session) == (peer, head.session);
        let mut delta = match self.delta.take_if(is_match) {
            Some(delta) => delta,
            None if may_begin && head.after.is_beginning() => StagedDelta::new(peer, head.session),
            None => return ChunkOutcome::Unrelated,
        };
        // A stale chunk may assert versions that a later one omitted as dead (rule M9).
        if !delta.continues_with(head) || head.as_of < delta.as_of {
            self.delta = Some(delta);
            return ChunkOutcome::Unrelated;
        }
        if delta.cursor.is_rebuilt_at(&head.after) {
            self.free(delta.take_live_set());
        }
        if let Err(refused) = delta.add(head, pieces, limits) {
            self.free(delta.content);
            return refused;
        }
        let outcome = match head.end {
            ChunkEnd::More => ChunkOutcome::Kept,
            ChunkEnd::Pause => ChunkOutcome::Ask,
            // The initial sync would mistake it for all that the sender has (rule M12d).
            ChunkEnd::Step if map.sync.needs_complete_delta() => {
                self.free(delta.content);
                return ChunkOutcome::Outdated;
            }
            ChunkEnd::Complete | ChunkEnd::Synced | ChunkEnd::Step => {
                return self.apply(delta, map, head.end, limits);
            }
        };
        self.delta = Some(delta);
        outcome
    }

    /// Starts merging a complete delta.
    fn apply(
        &mut self,
        mut delta: StagedDelta,
        map: &mut Map,
        end: ChunkEnd,
        limits: ApplyLimits,
    ) -> ChunkOutcome {
        let latest = delta.latest.max(delta.content.prune_stamp.stamp());
        delta.content.has_live_set = delta.cursor.live_set > 0;
        if map.has_outgrown(&delta.content) {
            self.free(delta.content);
            return ChunkOutcome::Outdated;
        }
        map.begin_merge(delta.content, latest, end, limits.bytes);
        map.work().unwrap_or(ChunkOutcome::Merging)
    }
}

impl StagedDelta {
    fn new(peer: Origin, session: u32) -> Self {
        Self {
            peer,
            session,
            cursor: Cursor::default(),
            as_of: 0,
            latest: Stamp::ZERO,
            fragments: Reassembly::default(),
            live_set_bytes: 0,
            content: ReceivedDelta::default(),
        }
    }

    fn continues_with(&self, head: &ChunkHead) -> bool {
        self.cursor.is_continued_at(&head.after)
    }

    /// Takes the list of live versions received so far, which is obsolete because the sender has
    /// rebuilt it. Returns it to be freed.
    fn take_live_set(&mut self) -> ReceivedDelta {
        self.live_set_bytes = 0;
        self.raise_gc_watermarks();
        ReceivedDelta {
            live_set: core::mem::take(&mut self.content.live_set),
            ..ReceivedDelta::default()
        }
    }

    /// Assumes that the sender has garbage-collected each log of the partly received delta up to
    /// its latest version. Called when the sender reports newly dropped writes or rebuilds its live
    /// set in mid-transfer, since the watermarks that it sent may be outdated (rules M6a, M18).
    fn raise_gc_watermarks(&mut self) {
        for received in self.content.frontiers.values_mut() {
            received.floor = received.frontier;
        }
    }

    /// Adds a chunk's pieces to the delta. After an error, the caller must drop the delta.
    fn add<'a>(
        &mut self,
        head: &ChunkHead,
        pieces: impl Iterator<Item = DeltaPiece<'a>>,
        limits: ApplyLimits,
    ) -> Result<(), ChunkOutcome> {
        if head.prune_stamp.stamp() > limits.stamp {
            return Err(ChunkOutcome::TooFarAhead(
                self.peer,
                head.prune_stamp.stamp(),
            ));
        }
        self.content.prune_stamp = self.content.prune_stamp.max(head.prune_stamp);
        let mut room = limits.room;
        for piece in pieces {
            let overhead = self.add_piece(piece, limits.stamp)?;
            room = room.checked_sub(overhead).ok_or(ChunkOutcome::TooLarge)?;
            if self.bytes(limits.logs) > limits.bytes {
                return Err(ChunkOutcome::TooLarge);
            }
        }
        (self.cursor, self.as_of) = (head.upto, head.as_of);
        Ok(())
    }

    /// Adds a piece to the delta and returns its memory overhead.
    fn add_piece(&mut self, piece: DeltaPiece<'_>, limit: Stamp) -> Result<usize, ChunkOutcome> {
        match piece {
            DeltaPiece::Live(segment) => {
                Ok(self.add_part(LiveSetPart::new(&segment, LivePartKind::Live)))
            }
            DeltaPiece::Died(segment) => {
                self.raise_gc_watermarks();
                Ok(self.add_part(LiveSetPart::new(&segment, LivePartKind::Died)))
            }
            DeltaPiece::Pruned { origin, upto } => {
                Ok(self.add_part(LiveSetPart::pruned(origin, upto)))
            }
            DeltaPiece::Frontier(Frontier {
                origin,
                frontier,
                floor,
            }) => {
                let received = DeltaFrontier { frontier, floor };
                self.content.frontiers.insert(origin, received);
                Ok(overhead::LOG_OVERHEAD_BYTES)
            }
            DeltaPiece::Write {
                origin,
                total,
                offset,
                bytes,
            } => match self.fragments.add(origin, total, offset, bytes) {
                Assembled::Whole(whole) => self.add_write(origin, whole, limit),
                Assembled::Part => Ok(overhead::of_write(None)),
                Assembled::WrongWrite => Err(ChunkOutcome::Inconsistent),
            },
        }
    }

    fn add_part(&mut self, part: LiveSetPart) -> usize {
        self.live_set_bytes = self.live_set_bytes.saturating_add(part.size());
        self.content.live_set.push(part);
        overhead::LIVE_SET_PART_OVERHEAD_BYTES
    }

    fn add_write(
        &mut self,
        origin: Origin,
        bytes: Box<[u8]>,
        limit: Stamp,
    ) -> Result<usize, ChunkOutcome> {
        let Some(write) = Write::decode(&bytes) else {
            return Err(ChunkOutcome::Inconsistent);
        };
        if write.stamp <= limit {
            self.latest = self.latest.max(write.stamp);
        }
        let overhead = overhead::of_write(Some(&write));
        self.content.bytes = self.content.bytes.saturating_add(bytes.len());
        self.content.writes.push((origin, bytes));
        Ok(overhead)
    }

    /// The size received so far, excluding the metadata of up to `free_logs` logs.
    fn bytes(&self, free_logs: usize) -> usize {
        let frontier_bytes = size_of::<Frontier>().saturating_mul(self.content.frontiers.len());
        let log_bytes = frontier_bytes.saturating_add(self.live_set_bytes);
        let free = free_logs.saturating_mul(overhead::LOG_OVERHEAD_BYTES);
        let write_bytes = self.content.bytes.saturating_add(self.fragments.len());
        write_bytes.saturating_add(log_bytes.saturating_sub(free))
    }
}
