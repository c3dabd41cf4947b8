//! The owner's copy of its state, which outlives the sections in which it is published.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::api::batch::BatchOperation;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::key_value::{Key, Policy, Value};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime, millis};
use crate::model::replica::local::put::Put;
use crate::model::replica::map::Map;
use crate::model::replica::section::Section;

/// What an entry counts besides its key and value: the section's prefix and the write's header.
const STATE_ENTRY_OVERHEAD_BYTES: usize = 48;

fn entry_bytes(key: &Key, value: &Value) -> usize {
    OwnState::counted_bytes(key.as_str(), value.as_bytes())
}

#[derive(Clone, Debug)]
struct Entry {
    value: Value,
    /// The end of the TTL on both clocks. The wall clock may be set back, and the monotonic one
    /// stops during a suspend.
    expiry: Option<(Instant, UnixTime)>,
}

impl Entry {
    fn remaining_ttl(&self, now: Instant, wall: UnixTime) -> Option<u64> {
        let (deadline, expires_at) = self.expiry?;
        let by_wall = expires_at.as_millis().saturating_sub(wall.as_millis());
        Some(millis(deadline - now).min(by_wall))
    }
}

/// The state of this member. Operations that are passed together must have distinct keys.
#[derive(Clone, Debug, Default)]
pub struct OwnState {
    entries: BTreeMap<Key, Entry>,
    deadlines: BTreeSet<(Instant, Key)>,
    bytes: usize,
    /// The current section, and the log that holds it.
    published: Option<(Section, Origin)>,
    /// The revision of the map's sections in which the current anchor was last found, and the
    /// generation that it names.
    verified: Option<(u32, Generation)>,
}

impl OwnState {
    /// The section in which the state was last published.
    #[must_use]
    pub fn section(&self) -> Option<Section> {
        self.published.map(|(section, _)| section)
    }

    /// What an entry counts against `max_member_state`.
    pub(crate) const fn counted_bytes(key: &str, value: &[u8]) -> usize {
        let bytes = key.len().saturating_add(value.len());
        bytes.saturating_add(STATE_ENTRY_OVERHEAD_BYTES)
    }

    /// The size of the entries that have not expired.
    pub(crate) fn bytes_at(&self, now: Instant) -> usize {
        let expired = self.deadlines.iter().take_while(|(at, _)| *at <= now);
        expired
            .filter_map(|(_, key)| Some(entry_bytes(key, &self.entries.get(key)?.value)))
            .fold(self.bytes, usize::saturating_sub)
    }

    /// The size that the state would have after some operations.
    pub(crate) fn bytes_after(&self, operations: &[&BatchOperation]) -> usize {
        operations.iter().fold(self.bytes, |bytes, operation| {
            let key = operation.key();
            let old = self.entries.get(key).map(|entry| &entry.value);
            let size = |value: Option<&Value>| value.map_or(0, |it| entry_bytes(key, it));
            (bytes.saturating_sub(size(old))).saturating_add(size(operation.value()))
        })
    }

    /// Whether an operation would change nothing.
    pub(crate) fn is_redundant(&self, operation: &BatchOperation) -> bool {
        let entry = self.entries.get(operation.key());
        match operation {
            BatchOperation::Put {
                value, lifetime, ..
            } => {
                lifetime.is_none()
                    && entry.is_some_and(|it| it.expiry.is_none() && it.value == *value)
            }
            // Other replicas may still read a value that has expired and been erased here.
            BatchOperation::Delete { .. } => self.published.is_none() && entry.is_none(),
        }
    }

    /// Forgets the entries whose TTL has ended. Replicas expire their copies by themselves.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some((_, key)) = self.deadlines.first().filter(|(at, _)| *at <= now).cloned() {
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some((key, entry)) = self.entries.remove_entry(key) {
            self.bytes = self.bytes.saturating_sub(entry_bytes(&key, &entry.value));
            if let Some((deadline, _)) = entry.expiry {
                self.deadlines.remove(&(deadline, key));
            }
        }
    }

    /// Whether the state needs a new section, because its own has ended, or belongs to another log
    /// or another member generation (rule O5).
    #[must_use]
    pub fn needs_section(&self, map: &Map, generation: Generation) -> bool {
        self.published.is_some_and(|(section, log)| {
            log != map.own() || map.anchor(section).is_none_or(|(of, _)| of != generation)
        })
    }

    /// Like [`needs_section`](Self::needs_section), but reads the anchor only if sections have
    /// changed since the last call. Every input asks this.
    pub(crate) fn check_section(&mut self, map: &Map, generation: Generation) -> bool {
        let current = map.sections_revision().map(|it| (it, generation));
        let has_own_log = self.published.is_some_and(|(_, log)| log == map.own());
        if has_own_log && current.is_some() && current == self.verified {
            return false;
        }
        let is_needed = self.needs_section(map, generation);
        self.verified = current.filter(|_| !is_needed);
        is_needed
    }

    /// Replaces the section by a new one with the whole state, in one atomic batch.
    pub fn publish(
        &mut self,
        now: Instant,
        map: &mut Map,
        stamp: Stamp,
        generation: Generation,
    ) -> Section {
        if let Some(old) = self.section() {
            map.end_section(stamp, old);
        }
        let section = map.open_section(stamp, generation);
        self.published = Some((section, map.own()));
        for (key, entry) in &self.entries {
            let lifetime = entry.remaining_ttl(now, map.wall);
            if lifetime != Some(0) {
                let value = Put::value(entry.value.as_bytes(), Policy::LastWriteWins);
                map.replace(stamp, &section.key(key.as_str()), Put { lifetime, ..value });
            }
        }
        section
    }

    /// Applies operations, and writes them to the map as one atomic batch.
    pub fn update(
        &mut self,
        now: Instant,
        map: &mut Map,
        stamp: Stamp,
        generation: Generation,
        operations: &[&BatchOperation],
    ) {
        let section = match self.section() {
            Some(section) if !self.needs_section(map, generation) => section,
            _ => self.publish(now, map, stamp, generation),
        };
        for operation in operations {
            let mut put = Put::delete(Policy::LastWriteWins);
            if let BatchOperation::Put {
                value, lifetime, ..
            } = operation
            {
                (put.value, put.lifetime) = (Some(value.as_bytes()), lifetime.map(millis));
            }
            self.apply(now, stamp, operation);
            map.replace(stamp, &section.key(operation.key().as_str()), put);
        }
        map.count_batch(operations.len());
    }

    fn apply(&mut self, now: Instant, stamp: Stamp, operation: &BatchOperation) {
        let key = operation.key();
        self.remove(key);
        if let BatchOperation::Put {
            value, lifetime, ..
        } = operation
        {
            let expiry = lifetime.map(|ttl| (now + ttl, stamp.time().saturating_add(ttl)));
            self.bytes = self.bytes.saturating_add(entry_bytes(key, value));
            self.deadlines
                .extend(expiry.map(|(deadline, _)| (deadline, key.clone())));
            let value = value.clone();
            self.entries.insert(key.clone(), Entry { value, expiry });
        }
    }
}
