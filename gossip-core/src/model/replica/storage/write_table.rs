//! The held writes, indexed by key.

use alloc::boxed::Box;
use core::ops::Deref;

use super::key_index::{KeyIndex, KeyPosition};
use super::logs::LogSlot;
use super::slab::{Held, Slab, WriteSlot};

/// The slab and its key index, which change together.
///
/// It dereferences to the [`Slab`] for reads by slot. Every change goes through the methods here,
/// which keep each held write in its key's list.
#[derive(Clone, Debug)]
pub(crate) struct WriteTable {
    slab: Slab,
    key_index: KeyIndex,
    /// How many keys in the index have no visible write.
    hidden_keys: usize,
    /// How many keys in the index will have no visible write once the running merge commits.
    doomed_keys: usize,
}

impl Deref for WriteTable {
    type Target = Slab;

    fn deref(&self) -> &Slab {
        &self.slab
    }
}

impl WriteTable {
    pub(crate) fn new() -> Self {
        Self {
            slab: Slab::new(),
            key_index: KeyIndex::default(),
            hidden_keys: 0,
            doomed_keys: 0,
        }
    }

    /// The slab, for `const` functions, which cannot dereference.
    pub(crate) const fn slab(&self) -> &Slab {
        &self.slab
    }

    /// The number of keys with a visible write.
    pub(crate) const fn keys(&self) -> usize {
        self.key_index.len().saturating_sub(self.hidden_keys)
    }

    /// The position of a key, or the position at which it would be inserted.
    pub(crate) fn find(&self, key: &[u8]) -> Result<KeyPosition, KeyPosition> {
        self.key_index.find(&self.slab, key)
    }

    /// The head of the list of a key's writes.
    pub(crate) fn first(&self, key_pos: KeyPosition) -> WriteSlot {
        self.key_index.first(key_pos)
    }

    /// The list heads of the keys from `key_pos` on, in key order.
    pub(crate) fn firsts_from(&self, key_pos: KeyPosition) -> impl Iterator<Item = WriteSlot> {
        self.key_index.from(key_pos)
    }

    /// Like [`firsts_from`](Self::firsts_from), but may skip keys that have only tombstones.
    pub(crate) fn firsts_near_values(
        &self,
        key_pos: KeyPosition,
    ) -> impl Iterator<Item = WriteSlot> {
        self.key_index.near_values_from(key_pos)
    }

    /// Stores a write as the first of its key. `key_pos` is the result of [`find`](Self::find).
    /// `None` if the slab is full.
    pub(crate) fn insert(
        &mut self,
        key_pos: Result<KeyPosition, KeyPosition>,
        bytes: Box<[u8]>,
        log: LogSlot,
        version: u64,
    ) -> Option<WriteSlot> {
        let slot = self.slab.insert(bytes, log, version)?;
        match key_pos {
            Ok(key_pos) => self.key_index.add(&mut self.slab, key_pos, slot),
            Err(key_pos) => self.key_index.insert(&self.slab, key_pos, slot),
        }
        Some(slot)
    }

    /// Removes a write of the key at `key_pos`. Returns it, and whether it was the key's last.
    pub(crate) fn remove(&mut self, key_pos: KeyPosition, slot: WriteSlot) -> Option<(Held, bool)> {
        let was_last = self.key_index.take(&mut self.slab, key_pos, slot);
        Some((self.slab.remove(slot)?, was_last))
    }

    /// Replaces the encoding of a write by one with the same key and value.
    pub(crate) fn rewrite(&mut self, slot: WriteSlot, bytes: Box<[u8]>) {
        let was_tombstone = self.slab.is_tombstone(slot);
        self.slab.rewrite(slot, bytes);
        debug_assert_eq!(self.slab.is_tombstone(slot), was_tombstone);
    }

    /// Replaces a value of the key at `key_pos` by its tombstone.
    pub(crate) fn erase(&mut self, key_pos: KeyPosition, slot: WriteSlot, tombstone: Box<[u8]>) {
        if !self.slab.is_tombstone(slot) {
            self.key_index.uncount_value(key_pos);
        }
        self.slab.rewrite(slot, tombstone);
        debug_assert!(self.slab.is_tombstone(slot));
    }

    /// Records a write's position in the apply order.
    pub(crate) fn set_position(&mut self, slot: WriteSlot, position: u64) {
        let held = self.slab.get_mut(slot);
        debug_assert!(held.is_some(), "a dropped write leaves a gap");
        if let Some(held) = held {
            held.position = position;
        }
    }

    /// Checks the counts and the index. O(n log n).
    #[cfg(test)]
    pub(crate) fn check(&self) {
        self.slab.check();
        self.key_index.check(&self.slab);
    }
}

/// The two versions of the map during a merge.
impl WriteTable {
    /// Hides a write of the delta until the commit. `is_new_key` is whether it has added its key to
    /// the index.
    pub(crate) fn hide(&mut self, slot: WriteSlot, is_new_key: bool) {
        self.slab.hide(slot);
        self.hidden_keys = self.hidden_keys.saturating_add(is_new_key.into());
    }

    /// Marks a visible write to become hidden at the commit.
    pub(crate) fn doom(&mut self, slot: WriteSlot) {
        self.slab.doom(slot);
    }

    /// Counts the key whose list starts at `first` if the commit will leave it without writes. Call
    /// this after dooming a write that nothing replaces.
    pub(crate) fn count_doomed_key(&mut self, first: WriteSlot) {
        if self.slab.next_siblings(first).next().is_none() {
            self.doomed_keys = self.doomed_keys.saturating_add(1);
        }
    }

    /// Stops counting a key as having no writes after the commit. Call this before a write joins
    /// the key's list, which starts at `first`.
    pub(crate) fn count_spared_key(&mut self, first: WriteSlot) {
        if self.doomed_keys > 0 && self.slab.next_siblings(first).next().is_none() {
            self.doomed_keys = self.doomed_keys.saturating_sub(1);
        }
    }

    /// Like [`count_spared_key`](Self::count_spared_key), for a write that is visible at once.
    pub(crate) fn count_revived_key(&mut self, first: WriteSlot) {
        if self.hidden_keys > 0 && self.slab.siblings(first).next().is_none() {
            self.hidden_keys = self.hidden_keys.saturating_sub(1);
        }
        self.count_spared_key(first);
    }

    /// Records that the last write of a key has been removed while it was hidden.
    pub(crate) const fn count_freed_key(&mut self) {
        self.hidden_keys = self.hidden_keys.saturating_sub(1);
    }

    /// Makes hidden writes visible, and doomed ones hidden. O(1).
    pub(crate) fn commit(&mut self) {
        self.slab.commit();
        self.hidden_keys = core::mem::take(&mut self.doomed_keys);
    }

    /// Abandons the merge: no write is dropped, and its new writes stay hidden.
    pub(crate) fn abort(&mut self) {
        self.slab.abort();
        self.doomed_keys = 0;
    }

    /// The lowest slot with a hidden write.
    pub(crate) fn first_hidden(&mut self) -> Option<WriteSlot> {
        self.slab.first_hidden()
    }
}
