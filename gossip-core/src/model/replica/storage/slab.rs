//! Storage for all writes that a replica holds.
//!
//! A write keeps its slot while it is held. The writes of one key form a linked list, whose head is
//! in the key index. The free slots form another list.
//!
//! While a [delta is merged](super::super::delta::apply), the slab holds two versions of the map.
//! *Hidden* writes are not part of the current version, and *doomed* writes are not part of the
//! next. Only [`Slab::get`], [`Slab::linked`] and [`Slab::next_siblings`] return hidden writes.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::logs::LogSlot;
use super::marks::{Marks, Totals, locate};
use super::paged::Paged;
use super::section_index::SectionIndex;
use super::write_bytes::WriteBytes;
use crate::base::growth::reserve_more;
use crate::base::hlc::Stamp;
use crate::base::key_value::Policy;
use crate::model::replica::write::{Replaces, Write, key_of};

/// A write's index in the slab, which is stable while the write is held.
pub(crate) type WriteSlot = u32;

/// No slot: the end of a list.
pub(crate) const NO_SLOT: WriteSlot = WriteSlot::MAX;

/// The exclusive upper bound on slots. The apply order uses the top bit as a tag.
const MAX: WriteSlot = 1 << 31;

/// A write that the replica stores, with its bookkeeping.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    /// The write in wire format. Empty in a free slot.
    pub(crate) bytes: WriteBytes,
    pub(crate) version: u64,
    /// The write's position in the order in which the replica applied its changes.
    pub(crate) position: u64,
    pub(crate) log: LogSlot,
    /// The next write of the same key. In a free slot, the next free slot.
    pub(crate) next: WriteSlot,
}

impl Held {
    /// Decodes the write, which was validated before it was stored.
    pub(crate) fn write(&self) -> Write<'_> {
        let write = Write::parse(&self.bytes);
        debug_assert!(write.is_some(), "a held write was decoded before");
        write.unwrap_or(Write {
            key: &[],
            stamp: Stamp::ZERO,
            version: 0,
            policy: Policy::LastWriteWins,
            replaces: Replaces::Own,
            lifetime: None,
            value: None,
            context: &[],
        })
    }

    pub(crate) fn key(&self) -> &[u8] {
        key_of(&self.bytes)
    }

    fn size(&self) -> Totals {
        let bytes = self.bytes.len();
        let write = self.write();
        let is_dead = write.value.is_none();
        Totals {
            writes: 1,
            bytes,
            dead: if is_dead { bytes } else { 0 },
            shared_hash: write.shared_hash(),
        }
    }
}

/// All writes that are held.
#[derive(Clone, Debug)]
pub(crate) struct Slab {
    held: Paged<Held>,
    free: WriteSlot,
    /// The number and size of all writes, including those that a merge keeps invisible.
    totals: Totals,
    hidden: Marks,
    doomed: Marks,
    /// One bit per slot: whether its write has no value. It lets a scan pass a tombstone without
    /// reading its bytes.
    dead: Vec<u64>,
    sections: SectionIndex,
}

impl Slab {
    pub(crate) fn new() -> Self {
        Self {
            held: Paged::new(),
            free: NO_SLOT,
            totals: Totals::default(),
            hidden: Marks::default(),
            doomed: Marks::default(),
            dead: Vec::new(),
            sections: SectionIndex::default(),
        }
    }

    pub(crate) const fn sections(&self) -> &SectionIndex {
        &self.sections
    }

    const fn visible(&self) -> Totals {
        self.totals.minus(self.hidden.totals())
    }

    pub(crate) const fn len(&self) -> usize {
        self.visible().writes
    }

    /// The total size of the visible writes.
    pub(crate) const fn bytes(&self) -> usize {
        self.visible().bytes
    }

    /// The sum of [`Write::shared_hash`] over the visible writes.
    #[cfg(any(test, feature = "unstable-hosting"))]
    pub(crate) const fn shared_hash(&self) -> u64 {
        self.visible().shared_hash
    }

    /// The total size of all writes, visible or hidden.
    pub(crate) const fn all_bytes(&self) -> usize {
        self.totals.bytes
    }

    /// The total size of the visible writes without a value.
    pub(crate) const fn dead_bytes(&self) -> usize {
        self.visible().dead
    }

    /// The total encoded size (key, value and metadata) that the map's writes will have once the
    /// running merge [commits](Self::commit), not counting tombstones.
    pub(crate) const fn next_value_bytes(&self) -> usize {
        let next = self.totals.minus(self.doomed.totals());
        next.bytes.saturating_sub(next.dead)
    }

    /// The number of slots, used or free. It never decreases.
    pub(crate) fn end(&self) -> WriteSlot {
        WriteSlot::try_from(self.held.len()).unwrap_or(MAX)
    }

    /// The write in a slot, unless a merge hides it because it is not committed yet or already
    /// dropped.
    pub(crate) fn get_visible(&self, slot: WriteSlot) -> Option<&Held> {
        self.get(slot).filter(|_| !self.is_hidden(slot))
    }

    pub(crate) fn get(&self, slot: WriteSlot) -> Option<&Held> {
        self.held
            .get(usize::try_from(slot).ok()?)
            .filter(|held| !held.bytes.is_empty())
    }

    pub(crate) fn get_mut(&mut self, slot: WriteSlot) -> Option<&mut Held> {
        self.held
            .get_mut(usize::try_from(slot).ok()?)
            .filter(|held| !held.bytes.is_empty())
    }

    /// Every visible write.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (WriteSlot, &Held)> {
        (0..self.end()).filter_map(|slot| Some((slot, self.get_visible(slot)?)))
    }

    /// Stores a write, without a position in the apply order yet. `None` if the slab is full.
    pub(crate) fn insert(
        &mut self,
        bytes: Box<[u8]>,
        log: LogSlot,
        version: u64,
    ) -> Option<WriteSlot> {
        debug_assert!(!bytes.is_empty(), "a slot without bytes is free");
        let held = Held {
            bytes: bytes.into(),
            version,
            position: 0,
            log,
            next: NO_SLOT,
        };
        let size = held.size();
        let slot = self.free;
        let slot = if let Some(entry) = self.held.get_mut(usize::try_from(slot).ok()?) {
            debug_assert!(entry.bytes.is_empty(), "a free slot holds nothing");
            self.free = entry.next;
            *entry = held;
            slot
        } else {
            let slot = WriteSlot::try_from(self.held.len())
                .ok()
                .filter(|slot| *slot < MAX)?;
            self.held.push(held);
            slot
        };
        self.totals = self.totals.plus(size);
        self.index(slot, size);
        Some(slot)
    }

    /// Whether the write in a slot has no value. It does not read the write.
    pub(crate) fn is_tombstone(&self, slot: WriteSlot) -> bool {
        let (word, bit) = locate(slot);
        self.dead.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Whether the list that starts at `first` consists of one tombstone.
    pub(crate) fn is_lone_tombstone(&self, first: WriteSlot) -> bool {
        self.is_tombstone(first) && self.get(first).is_some_and(|held| held.next == NO_SLOT)
    }

    fn index(&mut self, slot: WriteSlot, size: Totals) {
        let (word, bit) = locate(slot);
        if word == self.dead.len() {
            reserve_more(&mut self.dead, 1);
            self.dead.push(0);
        }
        if let Some(word) = self.dead.get_mut(word) {
            *word = if size.dead > 0 {
                *word | bit
            } else {
                *word & !bit
            };
        }
        if let Some(held) = usize::try_from(slot).ok().and_then(|at| self.held.get(at)) {
            self.sections.add(slot, &held.bytes);
        }
    }

    /// Replaces the encoding of a held write, for example after its context was trimmed.
    pub(crate) fn rewrite(&mut self, slot: WriteSlot, bytes: Box<[u8]>) {
        let Some(held) = self.get_mut(slot) else {
            debug_assert!(false, "only a held write is rewritten");
            return;
        };
        debug_assert_eq!(held.key(), key_of(&bytes), "a write keeps its key");
        let before = held.size();
        let old = core::mem::replace(&mut held.bytes, bytes.into());
        let after = held.size();
        self.totals = self.totals.minus(before).plus(after);
        self.sections.remove(slot, &old);
        self.index(slot, after);
        for marks in [&mut self.hidden, &mut self.doomed] {
            if marks.contains(slot) {
                marks.remove(slot, before);
                marks.insert(slot, after);
            }
        }
    }

    pub(crate) fn remove(&mut self, slot: WriteSlot) -> Option<Held> {
        let free = self.free;
        let entry = self.get_mut(slot)?;
        let vacant = Held {
            bytes: Box::<[u8]>::default().into(),
            version: 0,
            position: 0,
            log: 0,
            next: free,
        };
        let held = core::mem::replace(entry, vacant);
        self.free = slot;
        let size = held.size();
        self.totals = self.totals.minus(size);
        self.sections.remove(slot, &held.bytes);
        self.hidden.remove(slot, size);
        self.doomed.remove(slot, size);
        Some(held)
    }

    /// The writes of one key from `first` on, except those that a merge keeps invisible.
    pub(crate) fn siblings(&self, first: WriteSlot) -> impl Iterator<Item = (WriteSlot, &Held)> {
        self.linked(first)
            .filter(|(slot, _)| !self.is_hidden(*slot))
    }

    /// The writes that one key will have once the running merge [commits](Self::commit).
    pub(crate) fn next_siblings(
        &self,
        first: WriteSlot,
    ) -> impl Iterator<Item = (WriteSlot, &Held)> {
        self.linked(first)
            .filter(|(slot, _)| !self.doomed.contains(*slot))
    }

    /// The writes of one key, visible or hidden, from `first` on.
    pub(crate) fn linked(&self, first: WriteSlot) -> impl Iterator<Item = (WriteSlot, &Held)> {
        let mut next = first;
        core::iter::from_fn(move || {
            let slot = next;
            let held = self.get(slot);
            debug_assert!(held.is_some() || slot == NO_SLOT, "lists link held writes");
            next = held?.next;
            held.map(|held| (slot, held))
        })
    }

    /// Makes `next` the write that follows `slot` in the list of their key.
    pub(super) fn link(&mut self, slot: WriteSlot, next: WriteSlot) {
        debug_assert_ne!(slot, next, "a list does not run in a circle");
        let held = self.get_mut(slot);
        debug_assert!(held.is_some(), "only held writes are linked");
        if let Some(held) = held {
            held.next = next;
        }
    }

    pub(crate) fn is_hidden(&self, slot: WriteSlot) -> bool {
        self.hidden.contains(slot)
    }

    /// The lowest slot with a write that a merge has left invisible to readers.
    pub(crate) fn first_hidden(&mut self) -> Option<WriteSlot> {
        self.hidden.first()
    }

    /// Hides a new write until [`commit`](Self::commit).
    pub(crate) fn hide(&mut self, slot: WriteSlot) {
        if let Some(size) = self.get(slot).map(Held::size) {
            self.hidden.insert(slot, size);
        }
    }

    /// Marks a write to become invisible when the running merge [commits](Self::commit).
    pub(crate) fn doom(&mut self, slot: WriteSlot) {
        if let Some(size) = self.get_visible(slot).map(Held::size) {
            self.doomed.insert(slot, size);
        }
    }

    /// Makes a merge take effect: hidden writes become visible, and those marked by `doom` become
    /// hidden. O(1).
    pub(crate) fn commit(&mut self) {
        self.hidden = core::mem::take(&mut self.doomed);
    }

    /// Abandons a merge: no write is dropped, and its new writes stay hidden.
    pub(crate) fn abort(&mut self) {
        self.doomed = Marks::default();
    }

    /// Every write, visible or hidden.
    #[cfg(test)]
    pub(crate) fn all_slots(&self) -> impl Iterator<Item = (WriteSlot, &Held)> {
        (0..self.end()).filter_map(|slot| Some((slot, self.get(slot)?)))
    }

    /// Checks the counts. O(n).
    #[cfg(test)]
    pub(crate) fn check(&self) {
        let sizes = self.slots().map(|(_, held)| held.size());
        assert_eq!(sizes.fold(Totals::default(), Totals::plus), self.visible());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn hold(slab: &mut Slab, key: &[u8], version: u64) -> WriteSlot {
        let write = Write {
            key,
            stamp: Stamp::ZERO,
            version,
            policy: Policy::LastWriteWins,
            replaces: Replaces::Own,
            lifetime: None,
            value: None,
            context: &[],
        };
        slab.insert(write.encode(), 0, version).unwrap()
    }

    #[test]
    fn freed_slots_are_reused_and_counted() {
        let mut slab = Slab::new();
        let slots: Vec<_> = (1..=10).map(|n| hold(&mut slab, b"key", n)).collect();
        for slot in &slots[3..6] {
            assert_eq!(slab.remove(*slot).unwrap().key(), b"key");
            assert!(slab.get(*slot).is_none() && slab.remove(*slot).is_none());
        }
        slab.check();
        assert_eq!(slab.len(), 7);
        for n in 11..=14 {
            hold(&mut slab, b"other", n);
        }
        slab.check();
        assert_eq!((slab.len(), slab.held.len()), (11, 11));
    }

    #[test]
    fn the_writes_of_a_key_are_linked_in_a_list() {
        let mut slab = Slab::new();
        let [a, b, c] = [1, 2, 3].map(|n| hold(&mut slab, b"key", n));
        slab.link(c, b);
        slab.link(b, a);
        let versions: Vec<u64> = slab.siblings(c).map(|(_, held)| held.version).collect();
        assert_eq!(versions, [3, 2, 1]);
        assert_eq!(slab.siblings(NO_SLOT).count(), 0);
    }
}
