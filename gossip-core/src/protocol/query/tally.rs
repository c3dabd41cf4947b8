//! Amounts per member or topic.

use alloc::collections::BTreeMap;

/// A sum for each key. It holds no key whose sum is zero.
#[derive(Debug)]
pub(super) struct Tally<K>(BTreeMap<K, usize>);

impl<K> Default for Tally<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Tally<K> {
    pub(super) fn get(&self, key: &K) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }

    #[cfg(feature = "unstable-hosting")]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, key: K, amount: usize) {
        let sum = self.0.entry(key).or_insert(0);
        *sum = sum.saturating_add(amount);
    }

    pub(super) fn remove(&mut self, key: &K, amount: usize) {
        match self.0.get_mut(key) {
            Some(sum) if *sum > amount => *sum = sum.saturating_sub(amount),
            _ => drop(self.0.remove(key)),
        }
    }
}
