//! The index of values that have lost to a concurrent last-write-wins write.

use alloc::collections::BTreeMap;

use super::slab::WriteSlot;

/// The unexpired values that no read returns, each with its size when it was listed.
///
/// An entry can be outdated if a merge was aborted or dropped the winner, so check the key's writes
/// before acting on one.
#[derive(Clone, Debug, Default)]
pub(super) struct Losers {
    sizes: BTreeMap<WriteSlot, usize>,
    bytes: usize,
}

impl Losers {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, slot: WriteSlot) -> bool {
        self.sizes.contains_key(&slot)
    }

    pub(super) fn insert(&mut self, slot: WriteSlot, bytes: usize) {
        let before = self.sizes.insert(slot, bytes).unwrap_or(0);
        self.bytes = self.bytes.saturating_sub(before).saturating_add(bytes);
    }

    pub(super) fn remove(&mut self, slot: WriteSlot) {
        let bytes = self.sizes.remove(&slot).unwrap_or(0);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(super) fn pop(&mut self) -> Option<WriteSlot> {
        let slot = *self.sizes.first_key_value()?.0;
        self.remove(slot);
        Some(slot)
    }
}
