//! The rest of a delta, fixed at one state of the sender (rule M6e).
//!
//! A stream that follows the current map never catches up if a large value is overwritten, or moved
//! in the apply order, faster than it can be sent. Serving the rest from a snapshot is equivalent
//! to building all its chunks at once and delaying them in the network, so it is as safe.

use alloc::vec::Vec;

use super::chunk::{ChunkEnd, Cursor, DeltaPiece};
use super::codec::DeltaWriter;
use super::fragments::write_fragment;
use super::version_vector::VersionVector;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::overhead;
use crate::model::replica::storage::apply_order::Applied;
use crate::model::replica::storage::logs::Frontier;
use crate::model::replica::storage::write_bytes::WriteBytes;
use crate::model::replica::write::is_large;

/// The maximum number of positions of the apply order that a snapshot spans. This bounds the work
/// of taking it, because large writes are shared and not copied.
const MAX_SNAPSHOT_POSITIONS: u64 = 4096;

/// The number of rounds without a chunk after which a snapshot is released.
const MAX_SNAPSHOT_IDLE_ROUNDS: u8 = 4;

/// The state of the sender that a chunk reflects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SenderState {
    /// The latest position in the apply order.
    pub(crate) as_of: u64,
    pub(crate) prune_stamp: Generation,
    /// How the last chunk ends.
    pub(crate) end: ChunkEnd,
}

impl SenderState {
    pub(crate) fn of(map: &Map) -> Self {
        Self {
            as_of: map.apply_order.latest(),
            prune_stamp: map.pruned_origins.prune_stamp(),
            end: match map.is_synced() {
                true => ChunkEnd::Synced,
                false => ChunkEnd::Complete,
            },
        }
    }
}

/// An entry of the apply order that the peer lacks.
#[derive(Clone, Debug)]
pub(crate) enum StreamEntry<B> {
    Write(Origin, B),
    Frontier(Frontier),
}

impl<'a> StreamEntry<&'a WriteBytes> {
    /// Looks up an entry of the apply order. `None` if the peer with this version vector knows it.
    pub(crate) fn of(map: &'a Map, vector: &VersionVector, applied: Applied) -> Option<Self> {
        match applied {
            Applied::Frontier(log) => {
                let log = map.logs.at(log)?;
                (log.frontier > vector.frontier(log.origin))
                    .then(|| Self::Frontier(log.to_frontier()))
            }
            Applied::Write(slot) => {
                let held = map.writes.get(slot);
                debug_assert!(held.is_some(), "a dropped write leaves a gap");
                let (held, origin) = (held?, map.origin_of(held?)?);
                (held.version > vector.frontier(origin)).then_some(Self::Write(origin, &held.bytes))
            }
        }
    }

    pub(crate) fn is_large(&self) -> bool {
        matches!(self, Self::Write(_, bytes) if is_large(bytes.len()))
    }

    fn cloned(&self) -> StreamEntry<WriteBytes> {
        match *self {
            Self::Write(origin, bytes) => StreamEntry::Write(origin, bytes.clone()),
            Self::Frontier(frontier) => StreamEntry::Frontier(frontier),
        }
    }

    /// Encodes the entry at `position`, or its next fragment, and advances the cursor. Returns
    /// whether the entry is complete.
    pub(crate) fn write(
        &self,
        position: u64,
        cursor: &mut Cursor,
        writer: &mut DeltaWriter<'_>,
    ) -> bool {
        if position > cursor.position.saturating_add(1) {
            // The partially sent write has died or moved to a later position.
            (cursor.position, cursor.offset) = (position.saturating_sub(1), 0);
        }
        let is_complete = match *self {
            Self::Write(origin, bytes) => write_fragment(origin, bytes, cursor, writer),
            Self::Frontier(frontier) => writer.put_with_overhead(
                &DeltaPiece::Frontier(frontier),
                overhead::LOG_OVERHEAD_BYTES,
            ),
        };
        if is_complete {
            (cursor.position, cursor.offset) = (position, 0);
        }
        is_complete
    }
}

/// The entries of a delta after a position, as they were in one state of the sender.
#[derive(Clone, Debug)]
pub(crate) struct DeltaSnapshot {
    /// The position before the first entry.
    start: u64,
    pub(crate) state: SenderState,
    entries: Vec<(u64, StreamEntry<WriteBytes>)>,
    idle_rounds: u8,
}

impl DeltaSnapshot {
    /// Takes the entries after `start` that the peer with this version vector lacks. `None` if they
    /// span too many positions.
    pub(crate) fn take(map: &Map, vector: &VersionVector, start: u64) -> Option<Self> {
        let state = SenderState::of(map);
        let entries = (map.apply_order.after(start)).filter_map(|(position, applied)| {
            Some((position, StreamEntry::of(map, vector, applied?)?.cloned()))
        });
        (state.as_of.saturating_sub(start) <= MAX_SNAPSHOT_POSITIONS).then(|| Self {
            start,
            state,
            entries: entries.collect(),
            idle_rounds: 0,
        })
    }

    /// Whether the stream can continue from `cursor`. A chunk for an earlier position is built from
    /// a later state, after which the receiver rejects those of this snapshot (rule M9).
    pub(crate) fn covers(&self, cursor: Cursor) -> bool {
        (self.start..=self.state.as_of).contains(&cursor.position)
    }

    /// Counts a round. Returns whether the snapshot has been unused for too long.
    pub(crate) const fn on_round(&mut self) -> bool {
        self.idle_rounds = self.idle_rounds.saturating_add(1);
        self.idle_rounds > MAX_SNAPSHOT_IDLE_ROUNDS
    }

    /// Encodes the entries from `cursor` on. Returns whether the stream has reached its end.
    pub(crate) fn write(&mut self, cursor: &mut Cursor, writer: &mut DeltaWriter<'_>) -> bool {
        self.idle_rounds = 0;
        let sent = (self.entries).partition_point(|(position, _)| *position <= cursor.position);
        for (position, entry) in self.entries.iter().skip(sent) {
            let entry = match entry {
                StreamEntry::Write(origin, bytes) => StreamEntry::Write(*origin, bytes),
                StreamEntry::Frontier(frontier) => StreamEntry::Frontier(*frontier),
            };
            if !entry.write(*position, cursor, writer) {
                return false;
            }
        }
        (cursor.position, cursor.offset) = (self.state.as_of, 0);
        true
    }
}
