//! The rest of a delta, fixed at one state of the sender (rule M6e).
//!
//! A stream that follows the current map never catches up if writes arrive faster than it can send
//! them. Serving the rest from a snapshot is equivalent to building all its chunks at once and
//! delaying them in the network, so it is as safe.
//!
//! A snapshot is copy-on-write. It reads the map's apply order, and copies from the journal only the
//! entries that have left it. It releases those that the receiver has acknowledged.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Weak;
use core::ops::Bound;

use super::chunk::{ChunkEnd, Cursor, DeltaPiece};
use super::codec::DeltaWriter;
use super::fragments::write_fragment;
use super::step::Step;
use super::version_vector::VersionVector;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::overhead;
use crate::model::replica::storage::apply_order::Applied;
use crate::model::replica::storage::journal::Former;
use crate::model::replica::storage::logs::Frontier;
use crate::model::replica::storage::write_bytes::WriteBytes;
use crate::model::replica::write::is_large;

/// The granularity at which a snapshot releases acknowledged entries.
const RELEASE_BYTES: usize = 64 * 1024;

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
            end: match map.has_basis() {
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
    pub(super) start: u64,
    /// The position up to which the receiver has the entries, which are no longer kept.
    released: u64,
    /// The unacknowledged parts of the stream, oldest first: where each ends, and its size.
    unacked: VecDeque<(u64, usize)>,
    pub(crate) state: SenderState,
    /// The entries that have changed since, by position. They take precedence over the map.
    saved: BTreeMap<u64, StreamEntry<WriteBytes>>,
    /// The size of the copies in `saved`. Large writes are shared instead.
    pub(super) copied_bytes: usize,
    /// The number of journal entries that `saved` reflects.
    recorded: u64,
    /// Keeps the journal recording until its horizon includes this snapshot.
    pub(super) subscription: Option<Weak<()>>,
}

impl DeltaSnapshot {
    /// Fixes the current entries after `start`.
    pub(crate) fn take(map: &Map, start: u64) -> Self {
        Self {
            start,
            released: 0,
            unacked: VecDeque::new(),
            state: SenderState::of(map),
            saved: BTreeMap::new(),
            copied_bytes: 0,
            recorded: map.journal.count(),
            subscription: Some(map.journal.subscribe()),
        }
    }

    /// Restores the entries of a step for the peer with this version vector.
    pub(super) fn of_step(map: &Map, vector: &VersionVector, step: &Step) -> Option<Self> {
        let mut snapshot = Self::take(map, step.start);
        (snapshot.state.as_of, snapshot.state.end) = (step.end.position, ChunkEnd::Step);
        snapshot.recorded = step.end.recorded;
        snapshot.follow(map, vector).map(|()| snapshot)
    }

    pub(super) fn is_step(&self) -> bool {
        self.state.end == ChunkEnd::Step
    }

    /// Whether the stream can continue from `cursor`. A chunk for an earlier position is built from
    /// a later state, after which the receiver rejects those of this snapshot (rule M9).
    pub(crate) fn covers(&self, cursor: Cursor) -> bool {
        // The peer knows all entries before the start of a step.
        (self.is_step() || self.start <= cursor.position)
            && (self.released..=self.state.as_of).contains(&cursor.position)
    }

    /// Records a chunk that ends at `position`.
    pub(super) fn on_sent(&mut self, position: u64, bytes: usize) {
        match self.unacked.back_mut() {
            Some(part) if part.1 < RELEASE_BYTES => {
                *part = (position, part.1.saturating_add(bytes))
            }
            _ => self.unacked.push_back((position, bytes)),
        }
    }

    /// Forgets what was sent, because the stream continues from the receiver's cursor.
    pub(super) fn on_seek(&mut self) {
        self.unacked.clear();
    }

    /// Releases the entries of all chunks but the last `unacked_bytes`.
    pub(super) fn on_acked(&mut self, unacked_bytes: usize) {
        let mut sent: usize = self.unacked.iter().map(|(_, bytes)| bytes).sum();
        while let Some((position, bytes)) = self.unacked.pop_front_if(|(_, bytes)| {
            *bytes >= RELEASE_BYTES && sent.saturating_sub(*bytes) >= unacked_bytes
        }) {
            sent = sent.saturating_sub(bytes);
            self.released = position;
        }
        for (_, entry) in self.saved.extract_if(..=self.released, |_, _| true) {
            if let StreamEntry::Write(_, bytes) = entry {
                debug_assert!(copied_size(&bytes) <= self.copied_bytes, "it was counted");
                self.copied_bytes = self.copied_bytes.saturating_sub(copied_size(&bytes));
            }
        }
    }

    /// Saves the entries that have changed since the last call. `None` if the journal no longer has
    /// them, which makes the snapshot unusable.
    pub(super) fn follow(&mut self, map: &Map, vector: &VersionVector) -> Option<()> {
        let (start, as_of) = (self.start.max(self.released), self.state.as_of);
        let mut changes = map.journal.after(self.recorded)?.peekable();
        // This runs after every input, for each session.
        if changes.peek().is_none() {
            return Some(());
        }
        let mut moved = BTreeMap::new();
        for &(position, ref former) in changes {
            let is_needed = |origin, version| {
                start < position && position <= as_of && version > vector.frontier(origin)
            };
            match *former {
                Former::Frontier(frontier) if position <= as_of => {
                    // A GC watermark rises in place, so the first record is the one that counts.
                    self.saved
                        .entry(position)
                        .or_insert(StreamEntry::Frontier(frontier));
                }
                Former::Moved(origin, version, slot) if is_needed(origin, version) => {
                    moved.insert((origin, version), (position, slot));
                }
                Former::Dropped(origin, version, ref bytes) => {
                    if let Some((position, _)) = moved.remove(&(origin, version)) {
                        self.save(position, origin, bytes);
                    } else if is_needed(origin, version) {
                        self.save(position, origin, bytes);
                    }
                }
                Former::Frontier(_) | Former::Moved(..) => {}
            }
        }
        for ((origin, version), (position, slot)) in moved {
            let held = map.writes.get(slot)?;
            debug_assert_eq!((map.origin_of(held), held.version), (Some(origin), version));
            self.save(position, origin, &held.bytes);
        }
        self.recorded = map.journal.count();
        Some(())
    }

    fn save(&mut self, position: u64, origin: Origin, bytes: &WriteBytes) {
        self.copied_bytes = self.copied_bytes.saturating_add(copied_size(bytes));
        self.saved
            .insert(position, StreamEntry::Write(origin, bytes.clone()));
    }

    /// The frontiers that the map had, ordered by writer.
    pub(super) fn frontiers(&self, map: &Map) -> impl Iterator<Item = Frontier> {
        let saved = self.saved.values().filter_map(|entry| match entry {
            StreamEntry::Frontier(it) => Some((it.origin, *it)),
            StreamEntry::Write(..) => None,
        });
        let mut earlier = BTreeMap::new();
        earlier.extend(saved);
        map.logs
            .iter()
            .filter_map(move |log| match earlier.get(&log.origin) {
                Some(frontier) => Some(*frontier),
                None => (log.position <= self.state.as_of).then(|| log.to_frontier()),
            })
    }
}

/// The memory that a saved write takes. A large one is shared with the journal and other snapshots.
fn copied_size(bytes: &WriteBytes) -> usize {
    match is_large(bytes.len()) {
        true => 0,
        false => bytes.len().saturating_add(overhead::of_write(None)),
    }
}

/// The positions after `start` in a snapshot, or else in the current map, each with its entry if the
/// peer with this version vector lacks it.
pub(super) fn entries<'a>(
    map: &'a Map,
    snapshot: Option<&'a DeltaSnapshot>,
    vector: &'a VersionVector,
    start: u64,
) -> impl Iterator<Item = (u64, Option<StreamEntry<&'a WriteBytes>>)> {
    let end = snapshot.map_or(u64::MAX, |it| it.state.as_of);
    let mut current = (map
        .apply_order
        .after(start)
        .take_while(move |it| it.0 <= end))
    .peekable();
    let saved = snapshot.map(|it| it.saved.range((Bound::Excluded(start), Bound::Unbounded)));
    let mut saved = saved.unwrap_or_default().peekable();
    core::iter::from_fn(move || {
        let next = current.peek().map_or(u64::MAX, |(position, _)| *position);
        let Some((&position, entry)) = saved.next_if(|(position, _)| **position <= next) else {
            let (position, applied) = current.next()?;
            return Some((
                position,
                applied.and_then(|it| StreamEntry::of(map, vector, it)),
            ));
        };
        current.next_if(|(other, _)| *other == position);
        let entry = match entry {
            StreamEntry::Write(origin, bytes) => Some(StreamEntry::Write(*origin, bytes)),
            StreamEntry::Frontier(it) => {
                (it.frontier > vector.frontier(it.origin)).then_some(StreamEntry::Frontier(*it))
            }
        };
        Some((position, entry))
    })
}
