//! A set of held writes, one bit per slot, with their total size.

use alloc::vec::Vec;

/// The number and size of some writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) writes: usize,
    pub(crate) bytes: usize,
    /// The size of the writes without a value.
    pub(crate) dead: usize,
    /// The sum of their terms in the hash of the shared keys.
    pub(crate) shared_hash: u64,
}

impl Totals {
    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            writes: self.writes.saturating_add(other.writes),
            bytes: self.bytes.saturating_add(other.bytes),
            dead: self.dead.saturating_add(other.dead),
            shared_hash: self.shared_hash.wrapping_add(other.shared_hash),
        }
    }

    pub(super) const fn minus(self, other: Self) -> Self {
        debug_assert!(other.bytes <= self.bytes, "every write is counted");
        Self {
            writes: self.writes.saturating_sub(other.writes),
            bytes: self.bytes.saturating_sub(other.bytes),
            dead: self.dead.saturating_sub(other.dead),
            shared_hash: self.shared_hash.wrapping_sub(other.shared_hash),
        }
    }
}

/// A bit set of write slots, with the total size of their writes. An empty set holds no memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    words: Vec<u64>,
    /// All words before this index are zero.
    first_word: usize,
    totals: Totals,
}

/// The index of the bit set's word that holds a slot, and the slot's mask in that word.
pub(super) fn locate(slot: u32) -> (usize, u64) {
    let word = usize::try_from(slot.div_euclid(64)).unwrap_or(usize::MAX);
    (word, 1_u64.rotate_left(slot))
}

impl Marks {
    pub(crate) const fn totals(&self) -> Totals {
        self.totals
    }

    pub(crate) fn contains(&self, slot: u32) -> bool {
        let (word, bit) = locate(slot);
        self.words.get(word).is_some_and(|word| word & bit != 0)
    }

    pub(crate) fn insert(&mut self, slot: u32, size: Totals) {
        debug_assert!(!self.contains(slot), "a write is marked once");
        let (word, bit) = locate(slot);
        if self.words.len() <= word {
            self.words.resize(word.saturating_add(1), 0);
        }
        if let Some(word) = self.words.get_mut(word) {
            *word |= bit;
        }
        self.first_word = self.first_word.min(word);
        self.totals = self.totals.plus(size);
    }

    /// Unmarks a slot, if it is marked.
    pub(crate) fn remove(&mut self, slot: u32, size: Totals) {
        let (word, bit) = locate(slot);
        if let Some(word) = self.words.get_mut(word).filter(|word| **word & bit != 0) {
            *word &= !bit;
            self.totals = self.totals.minus(size);
            if self.totals.writes == 0 {
                *self = Self::default();
            }
        }
    }

    /// The lowest marked slot.
    pub(crate) fn first(&mut self) -> Option<u32> {
        while *self.words.get(self.first_word)? == 0 {
            self.first_word = self.first_word.saturating_add(1);
        }
        let bit = self.words.get(self.first_word)?.trailing_zeros();
        let word = u32::try_from(self.first_word).ok()?;
        Some(word.saturating_mul(64).saturating_add(bit))
    }
}
