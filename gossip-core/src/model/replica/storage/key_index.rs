//! A sorted index from each key to its first write.
//!
//! Keys are kept in sorted pages, like the leaves of a B-tree. Each page, and the list of pages,
//! stores the common prefix of its keys once, and the next few bytes of each key (its *head*).
//! Most comparisons therefore need not read the write.
//!
//! Invariants:
//! - No page is empty.
//! - A page has one head per slot. The index has one head per page, except for the first page.
//! - `values` has one count per page, which includes hidden writes.
//! - `len` counts the keys of all pages.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use super::heads::{Heads, WideHead};
use super::slab::{Held, NO_SLOT, Slab, WriteSlot};
use crate::base::growth::reserve_more;

/// The maximum number of keys per page. Small pages are cheap to shift; large ones are fewer.
const MAX_PAGE_KEYS: usize = 256;

/// A sorted index from each key to the head of its list of writes. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyIndex {
    pages: Vec<Page>,
    /// For each page, the number of its keys' writes that have a value. They are kept together, so
    /// that a scan passes pages of tombstones quickly.
    values: Vec<usize>,
    len: usize,
    /// The abbreviated lower bounds of all pages but the first.
    heads: Heads<WideHead>,
}

/// A sorted range of keys.
#[derive(Clone, Debug, Default)]
struct Page {
    /// The lower bound: no key in this page is less, and every key in earlier pages is.
    lower_bound: Box<[u8]>,
    heads: Heads<u64>,
    /// The first write of each key.
    slots: Vec<WriteSlot>,
}

/// The position of a key, or its insertion point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyPosition {
    page: usize,
    index: usize,
}

fn key_at(slab: &Slab, slot: WriteSlot) -> &[u8] {
    debug_assert!(slab.get(slot).is_some(), "a key goes with its last write");
    slab.get(slot).map_or(&[], Held::key)
}

/// The number of writes with a value in the lists that start at `firsts`.
fn count_values(slab: &Slab, firsts: &[WriteSlot]) -> usize {
    let writes = firsts.iter().flat_map(|first| slab.linked(*first));
    writes.filter(|(slot, _)| !slab.is_tombstone(*slot)).count()
}

impl Page {
    fn make_heads(&mut self, slab: &Slab) {
        self.heads = Heads::of(&self.slots, |slot| key_at(slab, *slot));
    }

    /// Binary-searches the page for a key.
    fn find(&self, slab: &Slab, key: &[u8]) -> Result<usize, usize> {
        let Range { start, end } = self.heads.same_head(key);
        let slots = self.slots.get(start..end).unwrap_or_default();
        slots
            .binary_search_by(|slot| key_at(slab, *slot).cmp(key))
            .map(|at| at.saturating_add(start))
            .map_err(|at| at.saturating_add(start))
    }

    /// Inserts a key. If the page overflows, splits it and returns the upper part.
    fn insert(&mut self, slab: &Slab, index: usize, slot: WriteSlot) -> Option<Self> {
        debug_assert!(index <= self.slots.len(), "`find` gave the index");
        let index = index.min(self.slots.len());
        reserve_more(&mut self.slots, 1);
        self.slots.insert(index, slot);
        if self.slots.len() > MAX_PAGE_KEYS {
            return Some(self.split(slab));
        }
        if !self.heads.insert(index, key_at(slab, slot)) {
            self.make_heads(slab);
        }
        None
    }

    /// Splits off the upper part as a new page.
    fn split(&mut self, slab: &Slab) -> Self {
        // Keys are often written in ascending order, so leave the lower page mostly full.
        let slots = self
            .slots
            .split_off(MAX_PAGE_KEYS.saturating_mul(3).div_euclid(4));
        self.slots.shrink_to_fit();
        let lower_bound = slots.first().map_or(&[][..], |slot| key_at(slab, *slot));
        let mut upper = Self {
            lower_bound: lower_bound.into(),
            heads: Heads::default(),
            slots,
        };
        upper.make_heads(slab);
        self.make_heads(slab);
        upper
    }
}

impl KeyIndex {
    /// The number of keys.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the position of a key, or its insertion point as an error.
    pub(crate) fn find(&self, slab: &Slab, key: &[u8]) -> Result<KeyPosition, KeyPosition> {
        let page = self.page_of(key);
        let found = self.pages.get(page).map(|page| page.find(slab, key));
        match found.unwrap_or(Err(0)) {
            Ok(index) => Ok(KeyPosition { page, index }),
            Err(index) => Err(KeyPosition { page, index }),
        }
    }

    /// The index of the page that holds a key or would hold it.
    fn page_of(&self, key: &[u8]) -> usize {
        let Range { start, end } = self.heads.same_head(key);
        // The first page has no head, so head `i` belongs to page `i + 1`.
        let same_head = start.saturating_add(1)..end.saturating_add(1);
        let same_head = self.pages.get(same_head).unwrap_or_default();
        let below = same_head.partition_point(|page| *page.lower_bound <= *key);
        start.saturating_add(below)
    }

    /// Inserts a page at a nonzero index.
    fn insert_page(&mut self, at: usize, page: Page) {
        let fits = self.heads.insert(at.saturating_sub(1), &page.lower_bound);
        self.pages.insert(at, page);
        if !fits {
            let others = self.pages.get(1..).unwrap_or_default();
            self.heads = Heads::of(others, |page| &page.lower_bound);
        }
    }

    /// Removes an empty page. If it was the first, the next page inherits its lower bound.
    fn remove_page(&mut self, at: usize) {
        let page = self.pages.remove(at);
        self.values.remove(at);
        if at == 0
            && let Some(first) = self.pages.first_mut()
        {
            first.lower_bound = page.lower_bound;
        }
        if !self.heads.list.is_empty() {
            self.heads.list.remove(at.saturating_sub(1));
        }
    }

    /// The first write of the key at `key_pos`.
    pub(crate) fn first(&self, key_pos: KeyPosition) -> WriteSlot {
        let page = self.pages.get(key_pos.page);
        let first = page.and_then(|page| page.slots.get(key_pos.index));
        debug_assert!(first.is_some(), "`find` found the key here");
        first.copied().unwrap_or(NO_SLOT)
    }

    /// Inserts a new key with its only write at the insertion point `key_pos`.
    pub(crate) fn insert(&mut self, slab: &Slab, key_pos: KeyPosition, slot: WriteSlot) {
        self.len = self.len.saturating_add(1);
        if self.pages.is_empty() {
            self.pages.push(Page::default());
            self.values.push(0);
        }
        self.count_value(slab, key_pos, slot);
        let Some(page) = self.pages.get_mut(key_pos.page) else {
            debug_assert!(false, "`find` gives one of the pages");
            return;
        };
        if let Some(upper) = page.insert(slab, key_pos.index, slot) {
            let moved = count_values(slab, &upper.slots);
            if let Some(values) = self.values.get_mut(key_pos.page) {
                *values = values.saturating_sub(moved);
            }
            let at = key_pos.page.saturating_add(1);
            self.values.insert(at, moved);
            self.insert_page(at, upper);
        }
    }

    /// Prepends a write to the list of the key at `key_pos`.
    pub(crate) fn add(&mut self, slab: &mut Slab, key_pos: KeyPosition, slot: WriteSlot) {
        let first = self.first(key_pos);
        slab.link(slot, first);
        self.set(key_pos, slot);
        self.count_value(slab, key_pos, slot);
    }

    fn count_value(&mut self, slab: &Slab, key_pos: KeyPosition, slot: WriteSlot) {
        if let Some(values) = self.values.get_mut(key_pos.page) {
            *values = values.saturating_add((!slab.is_tombstone(slot)).into());
        }
    }

    /// Records that a write of the key at `key_pos` has lost its value, or is about to be unlinked.
    pub(crate) fn uncount_value(&mut self, key_pos: KeyPosition) {
        if let Some(values) = self.values.get_mut(key_pos.page) {
            debug_assert!(*values > 0, "every value is counted");
            *values = values.saturating_sub(1);
        }
    }

    /// Unlinks a write from the key at `key_pos`, without removing it from the slab. Returns
    /// whether it was the last one, in which case the key is removed.
    pub(crate) fn take(&mut self, slab: &mut Slab, key_pos: KeyPosition, slot: WriteSlot) -> bool {
        if !slab.is_tombstone(slot) {
            self.uncount_value(key_pos);
        }
        let next = slab.get(slot).map_or(NO_SLOT, |held| held.next);
        let first = self.first(key_pos);
        if first != slot {
            let before = slab.linked(first).find(|(_, held)| held.next == slot);
            debug_assert!(before.is_some(), "the write is in the list of its key");
            if let Some((before, _)) = before {
                slab.link(before, next);
            }
            return false;
        }
        if next != NO_SLOT {
            self.set(key_pos, next);
            return false;
        }
        if let Some(page) = self.pages.get_mut(key_pos.page)
            && key_pos.index < page.slots.len()
        {
            page.heads.list.remove(key_pos.index);
            page.slots.remove(key_pos.index);
            debug_assert!(self.len > 0, "every key is counted");
            self.len = self.len.saturating_sub(1);
            debug_assert_eq!(page.heads.list.len(), page.slots.len(), "a head for each");
            if page.slots.is_empty() {
                self.remove_page(key_pos.page);
            }
        }
        true
    }

    fn set(&mut self, key_pos: KeyPosition, slot: WriteSlot) {
        if let Some(first) = self
            .pages
            .get_mut(key_pos.page)
            .and_then(|page| page.slots.get_mut(key_pos.index))
        {
            *first = slot;
        }
    }

    /// The first write of each key from `key_pos` on, in key order.
    pub(crate) fn from(&self, key_pos: KeyPosition) -> impl Iterator<Item = WriteSlot> {
        let pages = key_pos.page..self.pages.len();
        pages
            .flat_map(move |page| self.slots_from(key_pos, page))
            .copied()
    }

    /// Like [`from`](Self::from), but skips the pages that have only tombstones.
    pub(crate) fn near_values_from(&self, key_pos: KeyPosition) -> impl Iterator<Item = WriteSlot> {
        let counts = self.values.iter().enumerate().skip(key_pos.page);
        counts
            .filter(|(_, values)| **values > 0)
            .flat_map(move |(page, _)| self.slots_from(key_pos, page))
            .copied()
    }

    /// The slots of a page that are not before `key_pos`.
    fn slots_from(&self, key_pos: KeyPosition, page: usize) -> &[WriteSlot] {
        let start = if page == key_pos.page {
            key_pos.index
        } else {
            0
        };
        let slots = self.pages.get(page).and_then(|it| it.slots.get(start..));
        slots.unwrap_or_default()
    }

    /// Checks the invariants of this module. O(n).
    #[cfg(test)]
    pub(crate) fn check(&self, slab: &Slab) {
        let keys = self.pages.iter().map(|page| page.slots.len());
        assert_eq!(keys.sum::<usize>(), self.len);
        assert_eq!(self.heads.list.len(), self.pages.len().saturating_sub(1));
        let values = self.pages.iter().map(|it| count_values(slab, &it.slots));
        assert!(values.eq(self.values.iter().copied()));
        let start = KeyPosition { page: 0, index: 0 };
        let key = |slot| key_at(slab, slot);
        assert!(self.from(start).map(key).is_sorted_by(|a, b| a < b));
        for page in &self.pages {
            assert!(!page.slots.is_empty() && page.slots.len() <= MAX_PAGE_KEYS);
            let heads = page.slots.iter().map(|slot| page.heads.head(key(*slot)));
            assert!(heads.eq(page.heads.list.iter().copied()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::key_value::Policy;
    use crate::model::replica::write::{Replaces, Write};
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::string::String;

    fn hold(slab: &mut Slab, key: &[u8]) -> WriteSlot {
        let write = Write {
            key,
            stamp: Stamp::ZERO,
            version: 1,
            policy: Policy::LastWriteWins,
            replaces: Replaces::Own,
            lifetime: None,
            value: None,
            context: &[],
        };
        slab.insert(write.encode(), 0, 1).unwrap()
    }

    /// Keys with and without a common prefix, each to be inserted or removed.
    fn keys() -> impl Strategy<Value = Vec<(String, bool)>> {
        let key = "(a/long/prefix/|a/|)[0-9a-c]{0,3}(\u{0}|x)?";
        proptest::collection::vec((key, prop::bool::weighted(0.7)), 0..1000)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        #[ignore = "long"]
        fn key_index_matches_a_sorted_map(acts in keys()) {
            let (mut slab, mut index) = (Slab::new(), KeyIndex::default());
            let mut model = BTreeMap::new();
            for (key, is_put) in acts {
                let key = key.into_bytes();
                match index.find(&slab, &key) {
                    Ok(key_pos) => {
                        let slot = index.first(key_pos);
                        prop_assert_eq!(model.get(&key), Some(&slot));
                        if !is_put {
                            prop_assert!(index.take(&mut slab, key_pos, slot));
                            slab.remove(slot);
                            model.remove(&key);
                        }
                    }
                    Err(key_pos) => {
                        prop_assert!(!model.contains_key(&key));
                        if is_put {
                            let slot = hold(&mut slab, &key);
                            index.insert(&slab, key_pos, slot);
                            model.insert(key, slot);
                        }
                    }
                }
                prop_assert_eq!(index.len(), model.len());
            }
            index.check(&slab);
            let (Ok(start) | Err(start)) = index.find(&slab, b"a/");
            let found: Vec<WriteSlot> = index.from(start).collect();
            let expected: Vec<WriteSlot> = model.range(b"a/".to_vec()..).map(|(_, slot)| *slot).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
