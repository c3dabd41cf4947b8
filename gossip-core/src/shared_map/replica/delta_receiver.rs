//! The receiving end of a delta: where chunks wait until all of the delta has arrived.
//!
//! A part of a delta claims versions whose replacements have not arrived yet. So nothing of it is applied,
//! or seen, before all of it is there.
//!
//! One delta waits at a time. It may be dropped at any moment. Only the replica that began it can go on
//! with it: another one has applied its writes in another order. Chunks are taken in the order of the
//! stream.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::Map;
use super::budget::{Budget, STEP};
use super::chunk::{ChunkEnd, ChunkHead, Cursor, DeltaPiece};
use super::delta_apply::{Claim, ReceivedDelta};
use super::live_set::{LiveSetPart, Says};
use super::logs::{Frontier, Origin};
use super::overhead;
use super::pull::Pull;
use super::reopen::OwnLog;
use super::write::Write;
use crate::hlc::Stamp;

/// What a chunk has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkOutcome {
    /// It is kept, and more is on its way.
    Kept,
    /// It is kept, and more has to be asked for.
    Ask,
    /// The delta is complete, and too large to merge in one step. [`Map::work`] continues.
    Merging,
    /// The delta was complete, and has been applied.
    Applied {
        /// The latest stamp in it that does not lie in the future. Own writes must have later ones.
        latest: Stamp,
        /// How the own log stands. It must be reopened unless it is sound.
        own: OwnLog,
    },
    /// It does not go on where the delta stands, which goes on waiting.
    Elsewhere,
    /// It completes a delta without a live set, which this replica needs by now. The delta is dropped.
    Outdated,
    /// The prune stamp of this sender is too far in the future. The delta is dropped.
    TooFarAhead(Origin, Stamp),
    /// The delta has outgrown the limits, and is dropped.
    TooLarge,
    /// Its pieces do not fit together. The delta is dropped.
    Broken,
}

/// The most that a replica accepts of peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyLimits {
    /// Later stamps lie in the future. They move no clock, and are refused as prune stamps.
    pub stamp: Stamp,
    /// The most bytes of a delta, and of the values that it may grow the map to. What it takes beyond its bytes to keep a write
    /// while it waits does not count, as in the map itself.
    pub bytes: usize,
    /// What a delta says of so many logs, beside their writes, does not count as its bytes: a map has logs even if it is
    /// empty.
    pub logs: usize,
    /// The most bytes that a chunk may make the replica hold beyond those of the chunk. Senders keep to
    /// it.
    pub room: usize,
}

/// The delta that waits, if one does.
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
    /// The `as_of` of the last chunk.
    as_of: u64,
    /// The latest stamp in it that does not lie in the future.
    latest: Stamp,
    fragments: Option<Fragments>,
    /// The bytes of its live set. `content` counts those of its writes alone.
    of_live_set: usize,
    content: ReceivedDelta,
}

/// The beginning of a write that arrives in fragments.
#[derive(Clone, Debug)]
struct Fragments {
    origin: Origin,
    /// How many bytes the write has.
    total: u32,
    bytes: Vec<u8>,
}

/// What a fragment of a write leads to.
enum Assembled {
    Whole(Box<[u8]>),
    Part,
    /// It belongs to another write than the one that was begun, or to one that has changed since.
    Another,
}

impl DeltaReceiver {
    /// The peer whose delta waits.
    #[must_use]
    pub fn peer(&self) -> Option<Origin> {
        self.delta.as_ref().map(|delta| delta.peer)
    }

    /// Whether a peer's chunk belongs to the delta that waits, but to a later place than it has come to.
    #[must_use]
    pub fn is_ahead(&self, peer: Origin, head: &ChunkHead) -> bool {
        let place = |at: &Cursor| (at.live_set, at.segments, at.position, at.offset);
        self.delta.as_ref().is_some_and(|delta| {
            (delta.peer, delta.session) == (peer, head.session)
                && place(&delta.cursor) < place(&head.after)
                && head.as_of >= delta.as_of
                && !delta.goes_on_with(head)
        })
    }

    /// Whether the delta that waits goes on with a chunk of its peer.
    #[must_use]
    pub fn goes_on_with(&self, head: &ChunkHead) -> bool {
        self.delta
            .as_ref()
            .is_some_and(|delta| delta.session == head.session && delta.goes_on_with(head))
    }

    /// How many bytes wait.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.delta.as_ref().map_or(0, |delta| delta.bytes(0))
    }

    /// Drops the delta that waits.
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
    pub const fn has_work(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// Frees a bounded part of the dropped deltas.
    pub fn work(&mut self) {
        let mut budget = Budget::new(STEP);
        self.dropped
            .retain_mut(|content| !content.free(&mut budget));
        self.dropped.shrink_to_fit();
    }

    /// The request with which a peer's delta goes on, or begins.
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

    /// Takes in a peer's chunk. `me` is this node as it is now. What is beyond the limits is refused,
    /// and so is every chunk while the map [is busy](Map::is_busy).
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
            return ChunkOutcome::Elsewhere;
        }
        if map.is_busy() {
            return ChunkOutcome::Elsewhere;
        }
        // Freeing keeps ahead of staging, even if the caller is late with `work`.
        self.work();
        // A chunk that is a delta by itself does not disturb the one that waits.
        let may_begin = self.delta.is_none() || head.end.is_complete();
        let is_meant =
            |delta: &mut StagedDelta| (delta.peer, delta.session) == (peer, head.session);
        let mut delta = match self.delta.take_if(is_meant) {
            Some(delta) => delta,
            None if may_begin && head.after.is_beginning() => StagedDelta::new(peer, head.session),
            None => return ChunkOutcome::Elsewhere,
        };
        // A chunk from before the last one may claim what the last one has left out as dead.
        if !delta.goes_on_with(head) || head.as_of < delta.as_of {
            self.delta = Some(delta);
            return ChunkOutcome::Elsewhere;
        }
        if delta.has_new_live_set(head) {
            self.free(delta.take_live_set());
        }
        if let Err(refused) = delta.add(head, pieces, limits) {
            self.free(delta.content);
            return refused;
        }
        let outcome = match head.end {
            ChunkEnd::More => ChunkOutcome::Kept,
            ChunkEnd::Pause => ChunkOutcome::Ask,
            ChunkEnd::Complete | ChunkEnd::Synced => {
                return self.apply(delta, map, head.end, limits);
            }
        };
        self.delta = Some(delta);
        outcome
    }

    /// Starts to merge a complete delta.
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
            fragments: None,
            of_live_set: 0,
            content: ReceivedDelta::default(),
        }
    }

    /// Whether a chunk begins where this delta has come to, with the same live set or a new one.
    fn goes_on_with(&self, head: &ChunkHead) -> bool {
        let (at, after) = (&self.cursor, &head.after);
        let is_same = (after.live_set, after.segments) == (at.live_set, at.segments);
        (after.position, after.offset) == (at.position, at.offset)
            && (is_same || self.has_new_live_set(head))
    }

    /// Whether a chunk begins a new live set.
    const fn has_new_live_set(&self, head: &ChunkHead) -> bool {
        head.after.live_set > self.cursor.live_set && head.after.segments == 0
    }

    /// Removes the live set, which the sender has made anew.
    fn take_live_set(&mut self) -> ReceivedDelta {
        self.of_live_set = 0;
        self.claim_floors();
        ReceivedDelta {
            live_set: core::mem::take(&mut self.content.live_set),
            ..ReceivedDelta::default()
        }
    }

    /// The sender has collected something since it told the floors. So the frontiers that it has told are
    /// floors now.
    fn claim_floors(&mut self) {
        for claim in self.content.claims.values_mut() {
            claim.floor = claim.frontier;
        }
    }

    /// Takes in a chunk, unless something in it is refused.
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

    /// Takes in a piece. Returns how many bytes it takes beyond its own.
    fn add_piece(&mut self, piece: DeltaPiece<'_>, limit: Stamp) -> Result<usize, ChunkOutcome> {
        match piece {
            DeltaPiece::Live(segment) => Ok(self.add_part(LiveSetPart::new(&segment, Says::Live))),
            DeltaPiece::Died(segment) => {
                self.claim_floors();
                Ok(self.add_part(LiveSetPart::new(&segment, Says::Died)))
            }
            DeltaPiece::Pruned { origin, upto } => {
                Ok(self.add_part(LiveSetPart::pruned(origin, upto)))
            }
            DeltaPiece::Frontier(Frontier {
                origin,
                frontier,
                floor,
            }) => {
                let claim = Claim { frontier, floor };
                self.content.claims.insert(origin, claim);
                Ok(overhead::LOG)
            }
            DeltaPiece::Write {
                origin,
                total,
                offset,
                bytes,
            } => {
                self.content.bytes = self.content.bytes.saturating_add(bytes.len());
                match self.assemble(origin, total, offset, bytes) {
                    Assembled::Whole(whole) => self.add_write(origin, whole, limit),
                    Assembled::Part => Ok(overhead::of_write(None)),
                    Assembled::Another => Err(ChunkOutcome::Broken),
                }
            }
        }
    }

    fn add_part(&mut self, part: LiveSetPart) -> usize {
        self.of_live_set = self.of_live_set.saturating_add(part.size());
        self.content.live_set.push(part);
        overhead::LIVE_SET_PART
    }

    fn add_write(
        &mut self,
        origin: Origin,
        bytes: Box<[u8]>,
        limit: Stamp,
    ) -> Result<usize, ChunkOutcome> {
        let Some(write) = Write::decode(&bytes) else {
            return Err(ChunkOutcome::Broken);
        };
        if write.stamp <= limit {
            self.latest = self.latest.max(write.stamp);
        }
        let overhead = overhead::of_write(Some(&write));
        self.content.writes.push((origin, bytes));
        Ok(overhead)
    }

    /// How many bytes it has, without what it says of so many logs beside their writes.
    fn bytes(&self, free_logs: usize) -> usize {
        let of_claims = size_of::<Frontier>().saturating_mul(self.content.claims.len());
        let of_logs = of_claims.saturating_add(self.of_live_set);
        let free = free_logs.saturating_mul(overhead::LOG);
        (self.content.bytes).saturating_add(of_logs.saturating_sub(free))
    }

    /// Puts the fragments of a large write together.
    fn assemble(&mut self, origin: Origin, total: u32, offset: u32, bytes: &[u8]) -> Assembled {
        let total_bytes = usize::try_from(total).unwrap_or(usize::MAX);
        let begun = self.fragments.take();
        if offset == 0 && bytes.len() >= total_bytes {
            return Assembled::Whole(bytes.into());
        }
        let mut read = match begun {
            Some(begun) if offset > 0 && (begun.origin, begun.total) == (origin, total) => {
                begun.bytes
            }
            _ => Vec::new(),
        };
        if u32::try_from(read.len()) != Ok(offset) {
            return Assembled::Another;
        }
        read.extend_from_slice(bytes);
        if read.len() >= total_bytes {
            return Assembled::Whole(read.into_boxed_slice());
        }
        self.fragments = Some(Fragments {
            origin,
            total,
            bytes: read,
        });
        Assembled::Part
    }
}
