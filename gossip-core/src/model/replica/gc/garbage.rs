//! The indexes of the writes that no read returns and that [collection](super::collect) removes.

use alloc::collections::{BTreeMap, BTreeSet};

use super::tombstones::Tombstones;
use crate::model::replica::section::is_reserved;
use crate::model::replica::storage::slab::{Held, WriteSlot};

/// The tombstones, and the two sides of last-write-wins conflicts that need a covering tombstone.
///
/// A hider or loser can be outdated, for example if a merge was aborted, so check the key's writes
/// before acting on one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Garbage {
    tombstones: Tombstones,
    /// The tombstones of member state, which have a shorter grace period.
    state_tombstones: Tombstones,
    /// Tombstones and expired values that won over a concurrent value when their key last changed.
    hiders: BTreeSet<WriteSlot>,
    /// Unexpired values that have lost to a concurrent write, each with its size when it was
    /// listed.
    losers: BTreeMap<WriteSlot, usize>,
    loser_bytes: usize,
    /// The number of tombstones collected.
    collected: u64,
}

impl Garbage {
    pub(crate) const fn tombstones(&self) -> &Tombstones {
        &self.tombstones
    }

    pub(crate) const fn state_tombstones(&self) -> &Tombstones {
        &self.state_tombstones
    }

    fn index_of(&mut self, held: &Held) -> &mut Tombstones {
        match is_reserved(held.key()) {
            true => &mut self.state_tombstones,
            false => &mut self.tombstones,
        }
    }

    /// Lists the write in a slot, unless it has a value.
    pub(crate) fn add_tombstone(&mut self, slot: WriteSlot, held: &Held) {
        self.index_of(held).insert(slot, held);
    }

    /// Removes a dropped write from all indexes.
    pub(crate) fn remove(&mut self, slot: WriteSlot, held: &Held) {
        self.remove_hider(slot);
        self.remove_loser(slot);
        self.index_of(held).remove(slot, held);
    }

    pub(crate) const fn collected(&self) -> u64 {
        self.collected
    }

    pub(super) const fn count_collected(&mut self) {
        self.collected = self.collected.saturating_add(1);
    }

    pub(super) fn has_hiders(&self) -> bool {
        !self.hiders.is_empty()
    }

    pub(super) fn add_hider(&mut self, slot: WriteSlot) {
        self.hiders.insert(slot);
    }

    pub(super) fn remove_hider(&mut self, slot: WriteSlot) {
        self.hiders.remove(&slot);
    }

    pub(super) fn pop_hider(&mut self) -> Option<WriteSlot> {
        self.hiders.pop_first()
    }

    pub(crate) const fn loser_bytes(&self) -> usize {
        self.loser_bytes
    }

    pub(crate) fn is_loser(&self, slot: WriteSlot) -> bool {
        self.losers.contains_key(&slot)
    }

    pub(super) fn add_loser(&mut self, slot: WriteSlot, bytes: usize) {
        let before = self.losers.insert(slot, bytes).unwrap_or(0);
        self.loser_bytes = (self.loser_bytes.saturating_sub(before)).saturating_add(bytes);
    }

    pub(super) fn remove_loser(&mut self, slot: WriteSlot) {
        let bytes = self.losers.remove(&slot).unwrap_or(0);
        self.loser_bytes = self.loser_bytes.saturating_sub(bytes);
    }

    pub(super) fn pop_loser(&mut self) -> Option<WriteSlot> {
        let slot = *self.losers.first_key_value()?.0;
        self.remove_loser(slot);
        Some(slot)
    }
}
