//! Finds the watches whose prefix covers a key, without visiting the others.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use core::iter;
use core::ops::Bound;

/// The ids of watches, by their prefix.
#[derive(Clone, Debug, Default)]
pub(super) struct PrefixIndex(BTreeMap<Box<[u8]>, BTreeSet<u64>>);

impl PrefixIndex {
    pub(super) fn insert(&mut self, prefix: &str, id: u64) {
        self.0
            .entry(prefix.as_bytes().into())
            .or_default()
            .insert(id);
    }

    pub(super) fn remove(&mut self, prefix: &str, id: u64) {
        let Some(ids) = self.0.get_mut(prefix.as_bytes()) else {
            return;
        };
        ids.remove(&id);
        if ids.is_empty() {
            self.0.remove(prefix.as_bytes());
        }
    }

    /// The watches whose prefix starts `key`.
    pub(super) fn covering(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        // Every prefix that is left to find starts `rest`, and so sorts at or before it.
        let mut rest = Some(key);
        let matches = iter::from_fn(move || {
            loop {
                let key = rest?;
                let up_to_key = (Bound::Unbounded, Bound::Included(key));
                let (prefix, ids) = self.0.range::<[u8], _>(up_to_key).next_back()?;
                let common = iter::zip(prefix, key).take_while(|(a, b)| a == b).count();
                if common == prefix.len() {
                    rest = common.checked_sub(1).and_then(|end| key.get(..end));
                    return Some(ids);
                }
                rest = key.get(..common);
            }
        });
        matches.flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_finds_exactly_the_prefixes_of_a_key(
            prefixes in prop::collection::vec("[ab]{0,4}", 0..20),
            key in "[abc]{0,5}",
        ) {
            let mut index = PrefixIndex::default();
            for (id, prefix) in (0..).zip(&prefixes) {
                index.insert(prefix, id);
            }
            if let Some(first) = prefixes.first() {
                index.remove(first, 0);
            }
            let mut found: Vec<u64> = index.covering(key.as_bytes()).collect();
            found.sort_unstable();
            let all = (0..).zip(&prefixes).skip(1);
            let expected = all.filter(|(_, it)| key.starts_with(*it)).map(|(id, _)| id);
            prop_assert_eq!(found, expected.collect::<Vec<u64>>());
        }
    }
}
