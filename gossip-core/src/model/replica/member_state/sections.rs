//! Opening, reading, ending and freeing sections.

use alloc::vec::Vec;
use core::time::Duration;

use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::Policy;
use crate::base::time::millis;
use crate::model::replica::local::put::Put;
use crate::model::replica::map::Map;
use crate::model::replica::read::Reading;
use crate::model::replica::section::Section;
use crate::model::replica::storage::slab::WriteSlot;

impl Map {
    /// The size of all writes of member state, including tombstones.
    #[must_use]
    pub(crate) const fn state_bytes(&self) -> usize {
        self.writes.slab().sections().bytes()
    }

    /// The member generation that a section belongs to, and when it was opened. `None` once it has
    /// ended.
    pub(super) fn anchor(&self, section: Section) -> Option<(Generation, Stamp)> {
        let slot = self.writes.sections().anchor(section)?;
        let anchor = self.writes.get_visible(slot)?.write();
        let generation = u64::from_be_bytes(*anchor.value?.first_chunk()?);
        Some((Generation::new(Stamp::from_bits(generation)), anchor.stamp))
    }

    /// The sections that have not ended, each with its owner's generation, ordered by owner.
    pub fn sections(&self) -> impl Iterator<Item = (Section, Generation)> {
        let sections = self.writes.sections().all();
        sections.filter_map(|section| Some((section, self.anchor(section)?.0)))
    }

    /// A number that changes with [`sections`](Self::sections). `None` while the replica is busy,
    /// because a merge also hides and reveals anchors.
    pub(crate) fn sections_revision(&self) -> Option<u32> {
        (!self.is_busy()).then(|| self.writes.sections().revision())
    }

    /// The latest section of one generation of a member, unless it has ended.
    #[must_use]
    pub(crate) fn section_of(&self, owner: NodeId, generation: Generation) -> Option<Section> {
        let opened = |section| {
            let (_, stamp) = self.anchor(section).filter(|(of, _)| *of == generation)?;
            Some((stamp, section))
        };
        Some(self.writes.sections().of(owner).filter_map(opened).max()?.1)
    }

    /// The value of a key in a section.
    #[must_use]
    pub(crate) fn section_value(&self, section: Section, key: &str) -> Option<Reading<'_>> {
        self.get(&section.key(key)).filter(|_| !key.is_empty())
    }

    /// The values of a section whose keys start with `prefix`, in order.
    pub fn section_entries<'a>(
        &'a self,
        section: Section,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + use<'a> {
        let keys = self.keys_of(section, prefix);
        keys.filter_map(|(key, first)| Some((str::from_utf8(key).ok()?, self.latest_of(first)?)))
    }

    /// Like [`section_entries`](Self::section_entries), but yields each held key with its first
    /// write.
    fn keys_of<'a>(
        &'a self,
        section: Section,
        prefix: &str,
    ) -> impl Iterator<Item = (&'a [u8], WriteSlot)> + use<'a> {
        let prefix = section.key(prefix);
        let (Ok(start) | Err(start)) = self.writes.find(&prefix);
        (self.writes.firsts_from(start))
            .filter_map(|first| Some((self.writes.get(first)?.key(), first)))
            .take_while(move |(key, _)| key.starts_with(&prefix))
            .filter_map(|(key, first)| Some((Section::split(key)?.1, first)))
            .filter(|(name, _)| !name.is_empty())
    }

    /// Writes the anchor of a new section. Its nonce is a hash of the anchor's dot, which is unique.
    pub(super) fn open_section(&mut self, stamp: Stamp, generation: Generation) -> Section {
        let version = self.known(self.own).saturating_add(1);
        let hash = self.logs.contribution(self.own, version);
        let section = Section {
            owner: self.own.id,
            nonce: u64::try_from(hash >> 64).unwrap_or_default(),
        };
        let generation = generation.stamp().to_bits().to_be_bytes();
        let anchor = Put::value(&generation, Policy::LastWriteWins);
        self.replace(stamp, &section.anchor_key(), anchor);
        section
    }

    /// Ends a section on all replicas (rule O4). Does nothing if it has already ended.
    pub fn end_section(&mut self, stamp: Stamp, section: Section) {
        let key = section.anchor_key();
        self.move_retiring_key(&key);
        if self.anchor(section).is_some() {
            self.replace(stamp, &key, Put::delete(Policy::LastWriteWins));
        }
    }

    /// The size of a section's entries, without tombstones.
    pub(crate) fn section_bytes(&self, section: Section) -> usize {
        self.writes.sections().value_bytes(section)
    }

    /// The size of the entries of ended sections that have yet to be freed.
    pub(crate) fn ended_bytes(&self) -> usize {
        let ended = self.writes.sections().ended();
        ended.map(|section| self.section_bytes(section)).sum()
    }

    /// Frees one step's worth of the entries of ended sections, and of the tombstones of member
    /// state that are at least `grace` old. Without a grace period, their age does not matter.
    /// Returns how many writes it has freed.
    pub fn collect_state(&mut self, grace: Option<Duration>) -> usize {
        let due = grace.map_or(Some(u64::MAX), |it| {
            self.wall.as_millis().checked_sub(millis(it))
        });
        let max = self.writes_per_step();
        let ended = self.writes.sections().ended();
        let entries = ended.flat_map(|section| self.keys_of(section, ""));
        let mut slots: Vec<WriteSlot> = entries.map(|(_, first)| first).take(max).collect();
        if slots.is_empty()
            && let Some(due) = due
        {
            // No value is concurrent with these tombstones, so none of them hides one.
            slots.extend(self.garbage.state_tombstones().due(due).take(max));
        }
        for &slot in &slots {
            self.drop_collected(slot);
        }
        slots.len()
    }
}
