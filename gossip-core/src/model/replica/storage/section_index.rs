//! The index of the sections of which a replica holds writes.

use alloc::collections::BTreeMap;

use crate::base::identity::NodeId;
use crate::model::replica::section::Section;
use crate::model::replica::write::{Write, key_of};

/// What a replica holds of one section, including the writes that a merge hides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Contents {
    /// The slot of the anchor's value.
    anchor: Option<u32>,
    /// The number of writes under the application's keys.
    entries: usize,
    /// The size of those that have a value.
    value_bytes: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SectionIndex {
    sections: BTreeMap<Section, Contents>,
    bytes: usize,
    /// The number of sections that have an anchor.
    anchors: usize,
    /// Rises, and wraps, whenever an anchor is added or removed.
    revision: u32,
}

fn has_value(write: &[u8]) -> bool {
    Write::parse(write).is_some_and(|it| it.value.is_some())
}

impl SectionIndex {
    /// Indexes an encoded write, if it has a reserved key.
    pub(super) fn add(&mut self, slot: u32, write: &[u8]) {
        let Some((section, name)) = Section::split(key_of(write)) else {
            return;
        };
        self.bytes = self.bytes.saturating_add(write.len());
        if !name.is_empty() {
            let contents = self.sections.entry(section).or_default();
            contents.entries = contents.entries.saturating_add(1);
            if has_value(write) {
                contents.value_bytes = contents.value_bytes.saturating_add(write.len());
            }
        } else if has_value(write) {
            let anchor = &mut self.sections.entry(section).or_default().anchor;
            if anchor.replace(slot).is_none() {
                self.anchors = self.anchors.saturating_add(1);
            }
            self.revision = self.revision.wrapping_add(1);
        }
    }

    /// Reverses [`add`](Self::add).
    pub(super) fn remove(&mut self, slot: u32, write: &[u8]) {
        let Some((section, name)) = Section::split(key_of(write)) else {
            return;
        };
        self.bytes = self.bytes.saturating_sub(write.len());
        if let Some(contents) = self.sections.get_mut(&section) {
            contents.entries = contents.entries.saturating_sub((!name.is_empty()).into());
            if !name.is_empty() && has_value(write) {
                debug_assert!(contents.value_bytes >= write.len(), "it was added");
                contents.value_bytes = contents.value_bytes.saturating_sub(write.len());
            }
            if contents.anchor == Some(slot) {
                contents.anchor = None;
                self.anchors = self.anchors.saturating_sub(1);
                self.revision = self.revision.wrapping_add(1);
            }
            if *contents == Contents::default() {
                self.sections.remove(&section);
            }
        }
    }

    /// The size of all writes with reserved keys.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn revision(&self) -> u32 {
        self.revision
    }

    /// The size of a section's entries, without tombstones.
    pub(crate) fn value_bytes(&self, section: Section) -> usize {
        self.sections.get(&section).map_or(0, |it| it.value_bytes)
    }

    pub(crate) fn anchor(&self, section: Section) -> Option<u32> {
        self.sections.get(&section)?.anchor
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Section> {
        self.sections.keys().copied()
    }

    pub(crate) fn of(&self, owner: NodeId) -> impl Iterator<Item = Section> {
        let [first, last] = [0, u64::MAX].map(|nonce| Section { owner, nonce });
        self.sections.range(first..=last).map(|(it, _)| *it)
    }

    /// The sections that have entries but no anchor. O(1) if there are none.
    pub(crate) fn ended(&self) -> impl Iterator<Item = Section> {
        let count = self.sections.len().saturating_sub(self.anchors);
        let ended = self.sections.iter().filter(|(_, it)| it.anchor.is_none());
        ended.take(count).map(|(section, _)| *section)
    }
}
