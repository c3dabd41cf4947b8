//! Prefix watches: for each watcher, the set of keys that read differently since it last looked.
//!
//! A watch stores keys, not values. The watcher reads the current values when it takes the keys,
//! so it never sees a stale value, and repeated writes of one key use one slot. Watches do not use
//! the change queue, so keys outside a prefix cannot make its watch overflow.
#![cfg_attr(
    not(feature = "std"),
    allow(dead_code, reason = "only adapters create watches")
)]

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use core::mem::take;

use crate::base::key_value::Key;

/// The maximum number of changed keys per watch. Beyond it, the watcher reads its prefix again.
pub(crate) const MAX_CHANGED_KEYS: usize = 4096;

/// A bounded set of keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeySet {
    /// A `Key` is stored inline, so the watches that cover it share one copy.
    keys: BTreeSet<Arc<Key>>,
    has_overflowed: bool,
}

impl KeySet {
    /// The keys, unless the set has overflowed.
    pub(super) fn into_keys(self) -> Option<BTreeSet<Key>> {
        (!self.has_overflowed).then(|| self.keys.into_iter().map(Arc::unwrap_or_clone).collect())
    }

    pub(super) fn merge(&mut self, other: Self) {
        match other.into_keys() {
            Some(keys) => keys.iter().for_each(|key| self.insert(key)),
            None => self.overflow(),
        }
    }

    pub(super) fn insert(&mut self, key: &Key) {
        self.insert_shared(key, &mut None);
    }

    /// Inserts `shared`, a copy of `key` that is allocated by the first set to need it.
    fn insert_shared(&mut self, key: &Key, shared: &mut Option<Arc<Key>>) {
        if !self.has_overflowed && !self.keys.contains(key) {
            let shared = shared.get_or_insert_with(|| Arc::new(key.clone()));
            self.keys.insert(Arc::clone(shared));
        }
        if self.keys.len() > MAX_CHANGED_KEYS {
            self.overflow();
        }
    }

    pub(crate) fn overflow(&mut self) {
        self.keys.clear();
        self.has_overflowed = true;
    }
}

#[derive(Clone, Debug)]
struct KeyWatch {
    prefix: String,
    changed: KeySet,
    /// The keys that the delta being merged touches. They can change only when it commits.
    staged: KeySet,
}

/// The prefix watches of a replica, by the id that the watcher chose.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyWatches(BTreeMap<u64, KeyWatch>);

impl KeyWatches {
    /// Adds a watch, and returns its staged keys.
    pub(crate) fn add(&mut self, id: u64, prefix: &str) -> &mut KeySet {
        let watch = self.0.entry(id).or_insert_with(|| KeyWatch {
            prefix: prefix.into(),
            changed: KeySet::default(),
            staged: KeySet::default(),
        });
        &mut watch.staged
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// The watches that have changed keys or have overflowed.
    pub(crate) fn changed(&self) -> impl Iterator<Item = u64> {
        (self.0.iter())
            .filter(|(_, watch)| watch.changed.has_overflowed || !watch.changed.keys.is_empty())
            .map(|(id, _)| *id)
    }

    pub(super) fn take_overflow(&mut self, id: u64) -> bool {
        let watch = self.0.get_mut(&id);
        watch.is_some_and(|watch| take(&mut watch.changed.has_overflowed))
    }

    pub(crate) fn pop(&mut self, id: u64) -> Option<Key> {
        let key = self.0.get_mut(&id)?.changed.keys.pop_first();
        key.map(Arc::unwrap_or_clone)
    }

    /// Records that a key reads differently.
    pub(crate) fn mark(&mut self, key: &Key) {
        let mut shared = None;
        self.covering(key)
            .for_each(|watch| watch.changed.insert_shared(key, &mut shared));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `key` if any watch covers it.
    pub(crate) fn covered(&self, key: &[u8]) -> Option<Key> {
        let mut watches = self.0.values();
        watches.find(|watch| key.starts_with(watch.prefix.as_bytes()))?;
        Key::new(core::str::from_utf8(key).ok()?).ok()
    }

    fn covering<'a>(&'a mut self, key: &'a Key) -> impl Iterator<Item = &'a mut KeyWatch> {
        let watches = self.0.values_mut();
        watches.filter(|watch| key.as_str().starts_with(&watch.prefix))
    }

    /// Forgets the keys of an earlier delta that never committed.
    pub(crate) fn begin_delta(&mut self) {
        for watch in self.0.values_mut() {
            watch.staged = KeySet::default();
        }
    }

    /// Records that the delta being merged touches a key.
    pub(super) fn stage(&mut self, key: &Key) {
        let mut shared = None;
        self.covering(key)
            .for_each(|watch| watch.staged.insert_shared(key, &mut shared));
    }

    /// Takes the keys that the delta touches, just before it commits.
    pub(super) fn take_staged(&mut self) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        for watch in self.0.values_mut() {
            let staged = take(&mut watch.staged);
            if staged.has_overflowed {
                watch.changed.overflow();
            }
            keys.extend(staged.keys.into_iter().map(Arc::unwrap_or_clone));
        }
        keys
    }

    /// Overflows the watches that cover too many of `keys`, and returns the keys that the others
    /// cover.
    pub(crate) fn limit(&mut self, keys: &[Key]) -> BTreeSet<Key> {
        let mut kept = BTreeSet::new();
        for watch in self.0.values_mut() {
            let covered = keys
                .iter()
                .filter(|key| key.as_str().starts_with(&watch.prefix));
            if covered.clone().nth(MAX_CHANGED_KEYS).is_some() {
                watch.changed.overflow();
            } else {
                kept.extend(covered.cloned());
            }
        }
        kept
    }

    /// Makes every watcher read its prefix again.
    pub(crate) fn overflow(&mut self) {
        for watch in self.0.values_mut() {
            watch.changed.overflow();
        }
    }
}
