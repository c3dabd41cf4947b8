//! Prefix watches: for each watcher, the set of keys that read differently since it last looked.
//!
//! A watch stores keys, not values. The watcher reads the current values when it takes the keys,
//! so it never sees a stale value, and repeated writes of one key use one slot. Watches do not use
//! the change queue, so keys outside a prefix cannot make its watch overflow.
#![cfg_attr(
    not(feature = "unstable-hosting"),
    allow(dead_code, reason = "only adapters create watches")
)]

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use core::mem::take;

use super::prefix_index::PrefixIndex;
use crate::base::key_value::Key;

/// The maximum number of changed keys per watch. Beyond it, the watcher reads its prefix again.
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub const MAX_CHANGED_KEYS: usize = 4096;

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

    fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_overflowed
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
pub(crate) struct KeyWatches {
    by_id: BTreeMap<u64, KeyWatch>,
    index: PrefixIndex,
    /// The watches that have got their first change since their watchers were last woken.
    due: BTreeSet<u64>,
    /// The watches that have staged keys.
    staging: BTreeSet<u64>,
}

impl KeyWatches {
    /// Adds a watch with an unused id.
    pub(crate) fn add(&mut self, id: u64, prefix: &str) {
        self.remove(id);
        let watch = KeyWatch {
            prefix: prefix.into(),
            changed: KeySet::default(),
            staged: KeySet::default(),
        };
        self.by_id.insert(id, watch);
        self.index.insert(prefix, id);
    }

    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(watch) = self.by_id.remove(&id) {
            self.index.remove(&watch.prefix, id);
            self.due.remove(&id);
            self.staging.remove(&id);
        }
    }

    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Takes a watch whose watcher may have found it unchanged, and must look again.
    pub(crate) fn pop_due(&mut self) -> Option<u64> {
        self.due.pop_first()
    }

    pub(super) fn take_overflow(&mut self, id: u64) -> bool {
        let watch = self.by_id.get_mut(&id);
        watch.is_some_and(|watch| take(&mut watch.changed.has_overflowed))
    }

    pub(crate) fn pop(&mut self, id: u64) -> Option<Key> {
        let key = self.by_id.get_mut(&id)?.changed.keys.pop_first();
        key.map(Arc::unwrap_or_clone)
    }

    /// Records that a key reads differently.
    pub(crate) fn mark(&mut self, key: &Key) {
        let mut shared = None;
        for id in self.index.covering(key.as_str().as_bytes()) {
            if let Some(watch) = self.by_id.get_mut(&id) {
                if watch.changed.is_empty() {
                    self.due.insert(id);
                }
                watch.changed.insert_shared(key, &mut shared);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns `key` if any watch covers it.
    pub(crate) fn covered(&self, key: &[u8]) -> Option<Key> {
        if self.is_empty() {
            return None;
        }
        self.index.covering(key).next()?;
        Key::new(core::str::from_utf8(key).ok()?).ok()
    }

    /// Forgets the keys of an earlier delta that never committed.
    pub(crate) fn begin_delta(&mut self) {
        for id in take(&mut self.staging) {
            if let Some(watch) = self.by_id.get_mut(&id) {
                watch.staged = KeySet::default();
            }
        }
    }

    /// Records that the delta being merged touches a key.
    pub(super) fn stage(&mut self, key: &Key) {
        let mut shared = None;
        for id in self.index.covering(key.as_str().as_bytes()) {
            if let Some(watch) = self.by_id.get_mut(&id) {
                self.staging.insert(id);
                watch.staged.insert_shared(key, &mut shared);
            }
        }
    }

    /// Records that the delta being merged may have touched any key of a watch.
    pub(super) fn stage_all(&mut self, id: u64) {
        if let Some(watch) = self.by_id.get_mut(&id) {
            self.staging.insert(id);
            watch.staged.overflow();
        }
    }

    /// Takes the keys that the delta touches, just before it commits.
    pub(super) fn take_staged(&mut self) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        for id in take(&mut self.staging) {
            let watch = self.by_id.get_mut(&id);
            let staged = watch.map(|it| take(&mut it.staged)).unwrap_or_default();
            if staged.has_overflowed {
                self.overflow_one(id);
            }
            keys.extend(staged.keys.into_iter().map(Arc::unwrap_or_clone));
        }
        keys
    }

    /// Overflows the watches that cover too many of `keys`, and returns the keys that the others
    /// cover.
    pub(crate) fn limit(&mut self, keys: &[Key]) -> BTreeSet<Key> {
        let mut counts = BTreeMap::<u64, usize>::new();
        for id in keys
            .iter()
            .flat_map(|key| self.index.covering(key.as_str().as_bytes()))
        {
            let count = counts.entry(id).or_default();
            *count = count.saturating_add(1);
        }
        counts.retain(|_, count| *count > MAX_CHANGED_KEYS);
        for id in counts.keys() {
            self.overflow_one(*id);
        }
        let kept = keys.iter().filter(|key| {
            let mut watches = self.index.covering(key.as_str().as_bytes());
            watches.any(|id| !counts.contains_key(&id))
        });
        kept.cloned().collect()
    }

    fn overflow_one(&mut self, id: u64) {
        if let Some(watch) = self.by_id.get_mut(&id) {
            watch.changed.overflow();
            self.due.insert(id);
        }
    }

    /// Makes every watcher read its prefix again.
    pub(crate) fn overflow(&mut self) {
        for (id, watch) in &mut self.by_id {
            watch.changed.overflow();
            self.due.insert(*id);
        }
    }
}
