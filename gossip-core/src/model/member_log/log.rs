//! A replica of one origin's log.
//!
//! A log holds the newest entry of each key. A replica applies a complete delta
//! ([`CompleteDelta`]), which contains every live entry above some version. One delta therefore
//! brings it up to date, however many writes it missed.
//!
//! # Invariants
//!
//! - Entries are in version order, and each key occurs at most once.
//! - No entry is above the frontier, and neither is the GC watermark (`floor`).
//! - A version at or below the frontier that is not held was overwritten, or was a tombstone at or
//!   below the watermark. The marker that expires [broadcasts](broadcast) counts as overwriting
//!   them.
//! - A log changes in only two ways: its origin writes, or a replica applies a complete delta.
//! - The pair (generation, frontier) never decreases.

mod content;

use alloc::vec::Vec;

use super::attribute::{CAPABILITIES, Declared, Fate, MEMBER_TOMBSTONE, STATUS};
use super::broadcast;
use super::entry::{Entries, Entry};
use crate::base::capability::Capability;
use crate::base::compact::ShortList;
use crate::base::identity::Generation;
use content::Content;

/// The tombstone that replaces a removed member's log has a version that is a multiple of this.
const TOMBSTONE_VERSION_STEP: u64 = 1 << 32;

/// A versioned log with one writer. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    generation: Generation,
    frontier: u64,
    content: Content,
}

impl Log {
    /// Creates an empty log for a generation.
    pub(crate) fn new(generation: Generation) -> Self {
        Self {
            generation,
            frontier: 0,
            content: Content::default(),
        }
    }

    pub(crate) const fn generation(&self) -> Generation {
        self.generation
    }

    /// The latest known version. No earlier write is missing.
    pub(crate) const fn frontier(&self) -> u64 {
        self.frontier
    }

    /// The generation and the latest known version. Of two replicas, the one with the greater pair
    /// knows more.
    pub(crate) const fn known(&self) -> (Generation, u64) {
        (self.generation, self.frontier)
    }

    /// The GC watermark: tombstones up to this version may have been collected.
    pub(crate) fn floor(&self) -> u64 {
        self.content.floor()
    }

    /// The size of the encoded entries, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.content.entries().len()
    }

    /// All entries in version order, tombstones included.
    pub(crate) fn entries(&self) -> Entries<'_> {
        Entries::new(self.content.entries())
    }

    /// The value of a key, or `None` if it was never written or was deleted. O(size).
    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.entries().find(|entry| entry.key == key)?.value
    }

    /// The values of several keys, from one scan.
    pub(crate) fn get_each<const N: usize>(&self, keys: [&[u8]; N]) -> [Option<&[u8]>; N] {
        let mut values = [None; N];
        for entry in self.entries() {
            for (key, value) in keys.iter().zip(&mut values) {
                if entry.key == *key {
                    *value = entry.value;
                }
            }
        }
        values
    }

    /// The encoded size of the entry with this key, or 0.
    #[cfg(test)]
    pub(crate) fn size_of(&self, key: &[u8]) -> usize {
        self.position(key).map_or(0, |range| range.len())
    }

    /// The encoded size of the entry that this write would add.
    pub(crate) fn size_of_next(&self, age: u64, key: &[u8], value: Option<&[u8]>) -> usize {
        let mut entry = Vec::new();
        let version = self.frontier.saturating_add(1);
        Entry {
            version,
            age,
            key,
            value,
        }
        .append_to(&mut entry);
        entry.len()
    }

    /// Writes an entry to this node's own log, and returns the version assigned to it.
    pub(crate) fn write(&mut self, age: u64, key: &[u8], value: Option<&[u8]>) -> u64 {
        debug_assert!(self.frontier < u64::MAX, "an origin counts its own writes");
        self.frontier = self.frontier.saturating_add(1);
        self.put(Entry {
            version: self.frontier,
            age,
            key,
            value,
        });
        self.frontier
    }

    /// Changes a value of this node's own log and keeps its version. No peer may have seen the log.
    #[cfg(feature = "map")]
    pub(crate) fn amend(&mut self, key: &[u8], value: &[u8]) {
        let mut entries = Vec::new();
        for mut entry in self.entries() {
            if entry.key == key {
                entry.value = Some(value);
            }
            entry.append_to(&mut entries);
        }
        self.content = Content::new(entries, self.floor());
    }

    /// Rewrites all live entries of this node's own log under a new generation.
    ///
    /// Tombstones are omitted, because a new generation replaces the whole log.
    pub(crate) fn reissue(&mut self, generation: Generation, age: u64) {
        debug_assert_ne!(generation, self.generation, "a generation is issued once");
        let mut entries = Vec::new();
        let mut frontier = 0_u64;
        for mut entry in self.entries().filter(|entry| entry.value.is_some()) {
            frontier = frontier.saturating_add(1);
            entry.version = frontier;
            entry.age = age;
            entry.append_to(&mut entries);
        }
        *self = Self {
            generation,
            frontier,
            content: Content::new(entries, 0),
        };
        debug_assert!(self.is_in_order());
    }

    /// The version after which to send entries to a peer that knows this log's `generation` up to
    /// version `frontier`. It is 0, meaning the whole log, if the peer:
    ///
    /// - knows another generation;
    /// - is below the GC watermark, so it may hold entries that a collected tombstone deleted;
    /// - knows more than this replica;
    /// - holds only the tombstone of a removed member.
    pub(crate) fn serve_from(&self, generation: Generation, frontier: u64) -> u64 {
        let continues = generation == self.generation
            && frontier >= self.floor()
            && frontier <= self.frontier
            && !frontier.is_multiple_of(TOMBSTONE_VERSION_STEP);
        if continues { frontier } else { 0 }
    }

    /// Lowers the start version of a delta past overwritten versions, so that more replicas can
    /// apply the same entries. Returns 0, meaning the whole log, if `after` is below the watermark.
    pub(crate) fn lowest_equivalent_start(&self, after: u64) -> u64 {
        if after < self.floor() {
            return 0;
        }
        let versions = self.entries().map(|entry| entry.version);
        let held = versions.take_while(|version| *version <= after).last();
        held.unwrap_or(0).max(self.floor())
    }

    /// The version after which to send entries to a peer that has received part of a delta:
    /// everything up to `upto` of this `generation`, from replicas that knew at least version
    /// `min_frontier`. It is 0, meaning the whole log, if this replica cannot complete that delta.
    ///
    /// The GC watermark is compared with `min_frontier`, because a replica that knew a tombstone no
    /// longer held the entry that it deleted, even if the tombstone has since been collected here.
    pub(crate) fn resume_from(&self, generation: Generation, upto: u64, min_frontier: u64) -> u64 {
        let continues =
            generation == self.generation && min_frontier >= self.floor() && upto <= self.frontier;
        if continues { upto } else { 0 }
    }

    /// The entries above a version.
    pub(crate) fn after(&self, version: u64) -> Entries<'_> {
        Entries::new(self.entries().after(version))
    }

    /// Applies a complete delta. A delta from version 0 replaces the log.
    ///
    /// The caller has checked that the delta is not behind this log, and that a delta from any
    /// other version continues it: same generation, and neither `after` nor `floor` above this
    /// log's latest version.
    pub(crate) fn apply(&mut self, delta: &CompleteDelta<'_>) {
        debug_assert!(
            (delta.generation, delta.frontier) >= (self.generation, self.frontier),
            "a claim that knows less was refused"
        );
        debug_assert!(delta.after <= delta.frontier && delta.floor <= delta.frontier);
        if delta.after == 0 {
            *self = Self {
                generation: delta.generation,
                frontier: delta.frontier,
                content: Content::new(newest(delta.entries, delta.entries), delta.floor),
            };
            debug_assert!(self.is_in_order());
            return;
        }
        debug_assert_eq!(delta.generation, self.generation, "it continues this log");
        debug_assert!(delta.after <= self.frontier, "nothing is missing between");
        debug_assert!(delta.floor <= self.frontier, "no tombstone was missed");
        let (mut entries, floor) = self.content.take();
        let later = Entries::new(delta.entries).after(self.frontier);
        entries.extend_from_slice(later);
        self.content = Content::new(newest(&entries, later), floor);
        self.frontier = self.frontier.max(delta.frontier);
        // Replicas need not keep what the origin has collected (rule T4b).
        self.drop_tombstones(delta.floor);
        self.content.raise_gc_watermark(delta.floor);
        debug_assert!(self.is_in_order());
    }

    /// Whether a tombstone was written at or before `age`.
    pub(crate) fn has_tombstone(&self, age: u64) -> bool {
        self.entries().any(|entry| is_dead(&entry, age))
    }

    /// Drops the tombstones written at or before `age`, and raises the GC watermark over them.
    pub(crate) fn collect(&mut self, age: u64) {
        let dead = |entry: &Entry<'_>| is_dead(entry, age);
        let Some(floor) = self.entries().filter(dead).map(|entry| entry.version).max() else {
            return;
        };
        self.retain(&|entry| !dead(entry));
        self.content.raise_gc_watermark(floor);
        debug_assert!(self.is_in_order());
    }

    /// The size of the tombstones, in bytes.
    pub(crate) fn dead_size(&self) -> usize {
        self.earliest_tombstones(usize::MAX).1
    }

    /// Drops the oldest tombstones until `bytes` are freed or none are left, and raises the GC
    /// watermark over them.
    pub(crate) fn collect_earliest(&mut self, bytes: usize) {
        let (floor, _) = self.earliest_tombstones(bytes);
        self.drop_tombstones(floor);
        self.content.raise_gc_watermark(floor);
        debug_assert!(self.is_in_order());
    }

    /// The last version and total size of the oldest tombstones that add up to `min_bytes` bytes,
    /// or of all tombstones if they are smaller. The version is 0 if there are none.
    fn earliest_tombstones(&self, min_bytes: usize) -> (u64, usize) {
        let (mut last, mut size) = (0, 0_usize);
        let mut entries = self.entries().with_bytes();
        while size < min_bytes
            && let Some((entry, bytes)) = entries.next()
        {
            if entry.value.is_none() {
                last = entry.version;
                size = size.saturating_add(bytes.len());
            }
        }
        (last, size)
    }

    /// Drops the tombstones up to a version.
    fn drop_tombstones(&mut self, upto: u64) {
        let (first, _) = self.earliest_tombstones(1);
        if (1..=upto).contains(&first) {
            self.retain(&|entry| entry.value.is_some() || entry.version > upto);
        }
    }

    fn retain(&mut self, stays: &dyn Fn(&Entry<'_>) -> bool) {
        let mut entries = Vec::with_capacity(self.size());
        for entry in self.entries().filter(stays) {
            entry.append_to(&mut entries);
        }
        self.content = Content::new(entries, self.floor());
    }

    /// Turns the log into a member tombstone: a single entry whose `age` is the time of the
    /// removal. All earlier versions count as collected.
    pub(crate) fn make_tombstone(&mut self, age: u64) {
        let set = self.get(CAPABILITIES).unwrap_or_default();
        let fate = if self.get(STATUS).map(Declared::decode) == Some(Declared::Left) {
            Fate::Left
        } else if Capability::Map.is_in(set) {
            Fate::Lost
        } else {
            Fate::Unknown
        };
        self.frontier = self.tombstone_version();
        self.content = Content::new(Vec::new(), self.frontier);
        self.put(Entry {
            version: self.frontier,
            age,
            key: MEMBER_TOMBSTONE,
            value: Some(fate.encode()),
        });
    }

    /// What became of the member, if this log is a member tombstone.
    #[cfg(feature = "map")]
    pub(crate) fn fate(&self) -> Option<Fate> {
        self.get(MEMBER_TOMBSTONE).map(Fate::decode)
    }

    /// The version that the tombstone would have if this log's member were removed: the next
    /// multiple of [`TOMBSTONE_VERSION_STEP`]. The member never writes that far, and replicas agree
    /// on it even if some lag behind.
    pub(crate) const fn tombstone_version(&self) -> u64 {
        let last = self.frontier | (TOMBSTONE_VERSION_STEP - 1);
        last.saturating_add(1)
    }

    /// Advances this node's own log to the version of the tombstone with which peers wrongly
    /// removed it, so that its next write supersedes the tombstone.
    pub(crate) const fn skip_tombstone_version(&mut self) {
        self.frontier = self.tombstone_version();
    }

    /// The time of the member's removal, in milliseconds since its generation began, if this log is
    /// a member tombstone.
    pub(crate) fn removed_at(&self) -> Option<u64> {
        let entry = self.entries().find(|entry| entry.key == MEMBER_TOMBSTONE)?;
        Some(entry.age)
    }

    /// Appends an entry and removes the previous entry of its key.
    fn put(&mut self, entry: Entry<'_>) {
        debug_assert_eq!(
            entry.version, self.frontier,
            "the last version goes to the end"
        );
        let old = self.position(entry.key);
        let (mut entries, floor) = self.content.take();
        if let Some(range) = old {
            entries.drain(range);
        }
        entry.append_to(&mut entries);
        if broadcast::over(&entry).is_some() {
            entries = newest(&entries, &[]);
        }
        self.content = Content::new(entries, floor);
        debug_assert!(self.is_in_order());
    }

    /// Whether versions strictly increase, and neither they nor the GC watermark exceed the latest
    /// known version. O(size).
    fn is_in_order(&self) -> bool {
        self.floor() <= self.frontier && Entries::check(self.content.entries(), 0, self.frontier)
    }

    /// The byte range of a key's entry.
    fn position(&self, key: &[u8]) -> Option<core::ops::Range<usize>> {
        let mut start = 0_usize;
        for (entry, bytes) in self.entries().with_bytes() {
            let end = start.saturating_add(bytes.len());
            if entry.key == key {
                return Some(start..end);
            }
            start = end;
        }
        None
    }
}

/// Whether an entry is a tombstone written at or before `age`.
const fn is_dead(entry: &Entry<'_>, age: u64) -> bool {
    entry.value.is_none() && entry.age <= age
}

/// Whether these entries contain a member tombstone.
pub(crate) fn has_member_tombstone(mut entries: Entries<'_>) -> bool {
    entries.any(|entry| entry.key == MEMBER_TOMBSTONE)
}

/// The sorted keys and versions of some entries. They come from one datagram and are few, so
/// insertion sort suffices.
pub(crate) fn keys(entries: Entries<'_>) -> ShortList<(&[u8], u64), 8> {
    let mut keys = ShortList::new();
    for entry in entries {
        let key = (entry.key, entry.version);
        let index = keys.partition_point(|known| *known < key);
        keys.insert(index, key);
    }
    keys
}

/// The newest entry of each key in `entries`, in version order, without expired broadcasts.
///
/// Only the `later` entries at the end of `entries` can overwrite others. O(n log m) for n entries,
/// of which m are later.
fn newest(entries: &[u8], later: &[u8]) -> Vec<u8> {
    let keys = keys(Entries::new(later));
    let over = Entries::new(entries).filter_map(|entry| broadcast::over(&entry));
    let over = over.last();
    let is_live = |entry: &Entry<'_>| {
        let newer = keys.partition_point(|known| *known <= (entry.key, entry.version));
        let overwritten = keys.get(newer).is_some_and(|(key, _)| *key == entry.key);
        let ended = broadcast::number(entry.key)
            .zip(over)
            .is_some_and(|(number, over)| number <= over.number);
        !(overwritten || ended)
    };
    // Usually every entry is kept, and one byte for a watermark of 0 follows.
    let mut kept = Vec::with_capacity(entries.len().saturating_add(1));
    for (entry, bytes) in Entries::new(entries).with_bytes() {
        if is_live(&entry) {
            kept.extend_from_slice(bytes);
        }
    }
    kept
}

/// A complete delta: every live entry above the version `after`, from a replica that knows the log
/// up to the version `frontier`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompleteDelta<'a> {
    pub(crate) generation: Generation,
    pub(crate) after: u64,
    pub(crate) frontier: u64,
    pub(crate) floor: u64,
    pub(crate) entries: &'a [u8],
}

#[cfg(test)]
impl Log {
    /// The complete delta above a version.
    pub(crate) fn delta_after(&self, after: u64) -> CompleteDelta<'_> {
        CompleteDelta {
            generation: self.generation(),
            after,
            frontier: self.frontier(),
            floor: self.floor(),
            entries: self.after(after).rest(),
        }
    }

    /// Asserts all invariants, including the expensive one that no key occurs twice.
    fn check(&self) {
        assert!(self.is_in_order(), "{self:?}");
        let keys = keys(self.entries());
        assert!(keys.array_windows().all(|[a, b]| a.0 != b.0), "{self:?}");
    }
}

#[cfg(test)]
mod tests;
