//! Watches of member state: for each watcher and each section that it follows, the keys that were
//! written or have expired since it last looked.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use super::prefix_index::PrefixIndex;
use super::watch_set::KeySet;
use crate::base::key_value::Key;
use crate::model::replica::section::Section;

#[derive(Clone, Debug, Default)]
struct Watch {
    prefix: String,
    followed: BTreeSet<Section>,
    changed: BTreeMap<Section, KeySet>,
    /// The keys that the delta being merged touches. They change when it commits.
    staged: BTreeMap<Section, KeySet>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SectionWatches {
    watches: BTreeMap<u64, Watch>,
    index: PrefixIndex,
    /// The watches that have got a change since their watchers were last woken.
    due: BTreeSet<u64>,
    next_id: u64,
    revision: u64,
}

impl SectionWatches {
    /// Adds a watch that follows no section yet, and returns its id.
    pub(crate) fn add(&mut self, prefix: &str) -> u64 {
        self.next_id = self.next_id.wrapping_add(1);
        self.watches.entry(self.next_id).or_default().prefix = prefix.into();
        self.index.insert(prefix, self.next_id);
        self.next_id
    }

    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(watch) = self.watches.remove(&id) {
            self.index.remove(&watch.prefix, id);
            self.due.remove(&id);
        }
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Takes a watch in which a key has changed. Other changes raise the [revision](Self::revision).
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn pop_due(&mut self) -> Option<u64> {
        self.due.pop_first()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// A number that changes whenever a section may have been opened or ended.
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn follow(&mut self, id: u64, section: Section) {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.followed.insert(section);
            // If a delta is being merged, the keys that it has touched so far are unknown.
            // Otherwise the next delta resets this.
            watch.staged.entry(section).or_default().overflow();
        }
    }

    pub(crate) fn unfollow(&mut self, id: u64, section: Section) {
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.followed.remove(&section);
            watch.changed.remove(&section);
            watch.staged.remove(&section);
        }
    }

    /// The sections in which a watch has changes.
    pub(crate) fn changed(&self, id: u64) -> impl Iterator<Item = Section> {
        let watch = self.watches.get(&id).into_iter();
        watch.flat_map(|watch| watch.changed.keys().copied())
    }

    /// Takes the changed keys of a section. `None` if there were too many to list.
    pub(crate) fn take(&mut self, id: u64, section: Section) -> Option<BTreeSet<Key>> {
        let changed = self.watches.get_mut(&id)?.changed.remove(&section);
        changed.unwrap_or_default().into_keys()
    }

    /// Records a change of a map key, if it is a reserved one.
    pub(crate) fn mark(&mut self, key: &[u8]) {
        self.record(key, |watch| &mut watch.changed);
    }

    /// Like [`mark`](Self::mark), for a change by the delta that is being merged.
    pub(super) fn stage(&mut self, key: &[u8]) {
        self.record(key, |watch| &mut watch.staged);
    }

    fn record(&mut self, key: &[u8], sets: fn(&mut Watch) -> &mut BTreeMap<Section, KeySet>) {
        let Some((section, name)) = Section::split(key) else {
            return;
        };
        self.revision = self.revision.wrapping_add(name.is_empty().into());
        for id in self.index.covering(name) {
            if let Some(watch) = self.watches.get_mut(&id)
                && watch.followed.contains(&section)
                && let Ok(Ok(key)) = str::from_utf8(name).map(Key::new)
            {
                sets(watch).entry(section).or_default().insert(&key);
                self.due.insert(id);
            }
        }
    }

    /// Forgets the keys of an earlier delta that never committed.
    pub(crate) fn begin_delta(&mut self) {
        self.watches.values_mut().for_each(|it| it.staged.clear());
    }

    pub(super) fn commit_delta(&mut self) {
        self.revision = self.revision.wrapping_add(1);
        for watch in self.watches.values_mut() {
            for (section, staged) in core::mem::take(&mut watch.staged) {
                watch.changed.entry(section).or_default().merge(staged);
            }
        }
    }

    /// Makes every watcher read its sections again.
    pub(crate) fn overflow(&mut self) {
        self.revision = self.revision.wrapping_add(1);
        for watch in self.watches.values_mut() {
            for section in &watch.followed {
                watch.changed.entry(*section).or_default().overflow();
            }
        }
    }
}
