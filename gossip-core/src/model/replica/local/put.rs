//! Local writes: their contexts and sizes.

use core::cmp::Reverse;

use smallvec::SmallVec;

use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy, parse_count};
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::push::unpushed::BatchStamp;
use crate::model::replica::section::is_reserved;
use crate::model::replica::storage::key_index::KeyPosition;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::write::{CausalContext, DotList, ENDLESS_TTL, Replaces, Write};

/// The maximum size of a write, excluding its key, value and context.
const MAX_WRITE_HEADER_BYTES: usize = 48;

/// The maximum size of an entry in a causal context: an origin and a varint.
const MAX_DOT_BYTES: usize = 26;

/// The maximum number of concurrent last-write-wins writes of a key that one write replaces. Later
/// writes replace the rest.
const MAX_REPLACED_SIBLINGS: usize = 32;

/// The content of a local write.
#[derive(Clone, Copy, Debug)]
pub struct Put<'a> {
    /// The value, or `None` to delete.
    pub value: Option<&'a [u8]>,
    /// How concurrent writes of the key are resolved.
    pub policy: Policy,
    /// The TTL in milliseconds, measured from the stamp.
    pub lifetime: Option<u64>,
}

impl<'a> Put<'a> {
    /// A value without a TTL.
    #[must_use]
    pub const fn value(value: &'a [u8], policy: Policy) -> Self {
        Self {
            value: Some(value),
            policy,
            lifetime: None,
        }
    }

    /// A tombstone.
    #[must_use]
    pub const fn delete(policy: Policy) -> Self {
        Self {
            value: None,
            policy,
            lifetime: None,
        }
    }

    /// Whether it is a tombstone with [`Policy::Merge`].
    fn is_merge_delete(&self) -> bool {
        self.value.is_none() && self.policy == Policy::Merge
    }

    /// This write, marked as a plain value if it would otherwise read as a counter's subtotal.
    pub(super) fn plain(self) -> Self {
        let is_ambiguous =
            self.policy == Policy::Merge && self.value.and_then(parse_count).is_some();
        let lifetime = self.lifetime.or(is_ambiguous.then_some(ENDLESS_TTL));
        Self { lifetime, ..self }
    }
}

/// How a write that replaces live values changes the size of the map.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overwrite {
    /// The encoded size of the new write.
    pub(crate) added: usize,
    /// The encoded size of the readable writes that the new write replaces.
    pub(crate) freed: usize,
    /// The bytes of the replaced values alone, which are part of `freed`.
    pub(crate) freed_value_bytes: usize,
}

/// Adds a (writer, version) pair to a version vector, keeping the higher version per writer.
fn add_dot(dots: &mut DotList, (origin, version): (Origin, u64)) {
    match dots.iter_mut().find(|(other, _)| *other == origin) {
        Some((_, upto)) => *upto = version.max(*upto),
        None => dots.push((origin, version)),
    }
}

/// The maximum size of a write whose context has this many dots.
pub(in crate::model::replica) fn max_size(key: &[u8], value: Option<&[u8]>, dots: usize) -> usize {
    dots.saturating_mul(MAX_DOT_BYTES)
        .saturating_add(key.len())
        .saturating_add(value.map_or(0, <[u8]>::len))
        .saturating_add(MAX_WRITE_HEADER_BYTES)
}

pub(in crate::model::replica) fn encoded_size(value: &impl serde::Serialize) -> usize {
    postcard::serialized_size(value).unwrap_or(usize::MAX)
}

impl Map {
    /// Writes a key and returns the new version. The write replaces all known writes of the key,
    /// except last-write-wins losers beyond the newest 32. A counter is deleted first, in the same
    /// atomic batch (rule M29a).
    pub fn put(&mut self, stamp: Stamp, key: &Key, put: Put<'_>) -> u64 {
        self.move_retiring_key(key.as_str().as_bytes());
        self.replace(stamp, key.as_str().as_bytes(), put)
    }

    /// Writes distinct keys as an atomic batch: consecutive versions with one stamp, which must be
    /// later than that of the previous write (rule M24). Returns the last version.
    pub fn put_all(&mut self, stamp: Stamp, writes: &[(&Key, Put<'_>)]) -> u64 {
        // Moved writes take versions too, which must not fall inside the batch.
        let keys = writes.iter().map(|(key, _)| key.as_str().as_bytes());
        for key in keys.clone() {
            self.move_retiring_key(key);
        }
        // The batch must not continue in another log either.
        if keys.clone().any(|key| self.has_forged_context(key)) {
            self.escape_contexts(keys);
        }
        for (key, put) in writes {
            self.replace(stamp, key.as_str().as_bytes(), *put);
        }
        self.count_batch(writes.len());
        self.known(self.own)
    }

    pub(in crate::model::replica) fn replace(
        &mut self,
        stamp: Stamp,
        key: &[u8],
        put: Put<'_>,
    ) -> u64 {
        let mut key_pos = self.writes.find(key);
        if let Ok(found) = key_pos
            && let Some(version) = self.reset_counter(stamp, self.writes.first(found), put)
        {
            if put.is_merge_delete() {
                return version;
            }
            self.count_batch(2);
            key_pos = self.writes.find(key);
        }
        let first = key_pos.ok().map(|key_pos| self.writes.first(key_pos));
        let dots = self.context_of_put(stamp, key, first, put);
        self.append(
            stamp,
            (key, key_pos),
            put.plain(),
            Replaces::Own,
            &dots,
            None,
        )
    }

    /// Like [`put`](Self::put), but replaces only this replica's own writes of the key. An integer
    /// with [`Policy::Merge`] and no TTL becomes this replica's subtotal of a counter.
    pub fn put_beside(&mut self, stamp: Stamp, key: &Key, put: Put<'_>) -> u64 {
        let key = key.as_str().as_bytes();
        self.move_retiring_key(key);
        let key_pos = self.writes.find(key);
        let dots = match key_pos {
            Ok(key_pos) => self.context_beside(self.writes.first(key_pos)),
            Err(_) => DotList::new(),
        };
        self.append(stamp, (key, key_pos), put, Replaces::Own, &dots, None)
    }

    /// The causal context for [`put_beside`](Self::put_beside): what this replica's last write of
    /// the key replaced.
    fn context_beside(&self, first: WriteSlot) -> DotList {
        self.context_of(first, Replaces::Own, |origin, write| {
            origin == self.own && !write.is_reset()
        })
    }

    /// The bytes that [`put`](Self::put) would add to the map and free. `None` if it would replace
    /// no live value.
    pub(crate) fn overwrite(&self, stamp: Stamp, key: &Key, put: Put<'_>) -> Option<Overwrite> {
        let key = key.as_str().as_bytes();
        let first = self.first_of(key)?;
        let dots = self.context_of_put(stamp, key, Some(first), put);
        self.measure(stamp, first, put.plain(), &dots)
    }

    /// The encoded size of the write that [`put`](Self::put) would make.
    pub(crate) fn put_size(&self, stamp: Stamp, key: &Key, put: Put<'_>) -> usize {
        let key = key.as_str().as_bytes();
        let dots = self.context_of_put(stamp, key, self.first_of(key), put);
        let context = CausalContext::encode(&dots);
        encoded_size(&self.next_write(stamp, key, put.plain(), &context))
    }

    /// The bytes by which a write's version grows if `writes` other writes precede it.
    pub(crate) fn version_growth(&self, writes: u64) -> usize {
        let next = self.known(self.own).saturating_add(1);
        encoded_size(&next.saturating_add(writes)).saturating_sub(encoded_size(&next))
    }

    pub(in crate::model::replica) fn next_write<'a>(
        &self,
        stamp: Stamp,
        key: &'a [u8],
        put: Put<'a>,
        context: &'a [u8],
    ) -> Write<'a> {
        Write {
            key,
            stamp,
            version: self.known(self.own).saturating_add(1),
            policy: put.policy,
            replaces: Replaces::Own,
            lifetime: put.lifetime,
            value: put.value,
            context,
        }
    }

    pub(in crate::model::replica) fn measure(
        &self,
        stamp: Stamp,
        first: WriteSlot,
        put: Put<'_>,
        dots: &DotList,
    ) -> Option<Overwrite> {
        let context = CausalContext::encode(dots);
        let write = self.next_write(stamp, self.writes.get(first)?.key(), put, &context);
        let (mut freed, mut freed_value_bytes) = (0_usize, 0_usize);
        for (slot, held) in self.writes.siblings(first) {
            let old = held.write();
            let is_exempt = self.is_dead(&old) || self.garbage.is_loser(slot);
            if !is_exempt && write.replaces(self.own, self.origin_of(held)?, old.version) {
                freed = freed.saturating_add(held.bytes.len());
                freed_value_bytes = freed_value_bytes.saturating_add(old.value?.len());
            }
        }
        (freed > 0).then(|| Overwrite {
            added: encoded_size(&write),
            freed,
            freed_value_bytes,
        })
    }

    /// Returns the number of concurrent values that a read of a key returns, and an upper bound on
    /// the size of a write of `value` at `stamp`.
    #[must_use]
    pub(crate) fn estimate_write(
        &self,
        stamp: Stamp,
        key: &Key,
        value: Option<&[u8]>,
    ) -> (usize, usize) {
        let key = key.as_str().as_bytes();
        let first = self.first_of(key);
        let mut siblings = first.map_or(0, |first| self.read(first).len());
        // The subtotals of a counter read as one value.
        if siblings > 1 && self.count(key).is_some() {
            siblings = 1;
        }
        let put = Put {
            value,
            ..Put::delete(Policy::LastWriteWins)
        };
        let dots = self.context_of_put(stamp, key, first, put);
        (siblings, max_size(key, value, dots.len()))
    }

    /// The causal context for a new write of a key whose held writes start at `first`. It also
    /// covers the collected tombstones that would win over `stamp` (rule M2c).
    fn context_of_put(
        &self,
        stamp: Stamp,
        key: &[u8],
        first: Option<WriteSlot>,
        put: Put<'_>,
    ) -> DotList {
        let held = first.map(|first| self.context_to_replace(first, stamp));
        let mut dots = held.unwrap_or_default();
        if put.policy != Policy::LastWriteWins || put.value.is_none() || is_reserved(key) {
            return dots;
        }
        for origin in self.logs.collected.since(stamp) {
            // The versions of a forked own log identify other writes elsewhere (rule M28c).
            if let Some(log) = self.logs.get(origin)
                && log.floor > 0
                && !self.is_own(origin)
            {
                add_dot(&mut dots, (origin, log.floor));
            }
        }
        dots
    }

    /// The causal context that covers the held writes which a new write of their key replaces.
    ///
    /// Many concurrent writers leave many concurrent writes. Under last-write-wins only the newest
    /// is read, so the oldest can safely be left to later writes. Those with another policy must
    /// all be replaced, because they would be read alongside the new write. So must those with
    /// future stamps, which would win over `stamp`.
    fn context_to_replace(&self, first: WriteSlot, stamp: Stamp) -> DotList {
        let is_hidden = |write: &Write<'_>| write.policy == Policy::LastWriteWins;
        let mut stamps: SmallVec<Stamp, 4> = self
            .writes_of(first)
            .filter(|(_, write)| is_hidden(write))
            .map(|(_, write)| write.stamp)
            .collect();
        stamps.sort_unstable_by_key(|stamp| Reverse(*stamp));
        let earliest = stamps.get(MAX_REPLACED_SIBLINGS).copied();
        self.context_of(first, Replaces::Own, |_, write| {
            let is_spared =
                is_hidden(write) && Some(write.stamp) <= earliest && write.stamp < stamp;
            !is_spared && !write.is_reset()
        })
    }

    /// The causal context of a write that replaces the `chosen` writes of a key: the writer and
    /// version of each, plus their own contexts if the total stays within `max_context` entries.
    pub(in crate::model::replica) fn context_of(
        &self,
        first: WriteSlot,
        replaces: Replaces,
        chosen: impl Fn(Origin, &Write<'_>) -> bool,
    ) -> DotList {
        let is_named = |origin: Origin| {
            let is_implied = origin == self.own && replaces == Replaces::Own;
            !is_implied && !self.rejects_origin(origin)
        };
        let mut direct = DotList::new();
        let mut whole = DotList::new();
        for (origin, write) in self
            .writes_of(first)
            .filter(|(origin, write)| chosen(*origin, write))
        {
            // A dot also covers its writer's earlier writes. A value among those would go without
            // a receipt, so this write stays instead.
            let is_spared = |(by, earlier): (Origin, Write<'_>)| {
                by == origin
                    && earlier.version < write.version
                    && earlier.value.is_some()
                    && !chosen(by, &earlier)
            };
            if write.replaces == Replaces::Context && self.writes_of(first).any(is_spared) {
                continue;
            }
            let dot = (origin, write.version);
            if is_named(origin) {
                add_dot(&mut direct, dot);
                add_dot(&mut whole, dot);
            }
            let context = write.replaced();
            for dot in context.filter(|(origin, _)| is_named(*origin)) {
                add_dot(&mut whole, dot);
            }
        }
        if whole.len() > self.max_context() {
            direct
        } else {
            whole
        }
    }

    /// Appends a write to this replica's own log and returns its version. `key_pos` is the result
    /// of the key lookup. If the write is a copy of one from an earlier log, `moved` is the slot of
    /// the original, which is dropped.
    pub(in crate::model::replica) fn append(
        &mut self,
        stamp: Stamp,
        (key, key_pos): (&[u8], Result<KeyPosition, KeyPosition>),
        put: Put<'_>,
        replaces: Replaces,
        dots: &DotList,
        moved: Option<WriteSlot>,
    ) -> u64 {
        let context = CausalContext::encode(dots);
        let mut write = Write {
            key,
            stamp,
            version: self.known(self.own).saturating_add(1),
            policy: put.policy,
            replaces,
            lifetime: put.lifetime,
            value: put.value,
            context: &context,
        };
        if self.insert_own(&write, key_pos, moved).is_none() {
            // A forged context covers versions that this log has yet to write.
            self.escape_contexts([key]);
            write.version = self.known(self.own).saturating_add(1);
            let slot = self.insert_own(&write, self.writes.find(key), moved);
            debug_assert!(slot.is_some(), "nothing replaces the latest write");
        }
        write.version
    }

    /// Inserts the next version of the own log. `None` if a held write replaces it.
    fn insert_own(
        &mut self,
        write: &Write<'_>,
        key_pos: Result<KeyPosition, KeyPosition>,
        moved: Option<WriteSlot>,
    ) -> Option<WriteSlot> {
        let log = self.open(self.own)?;
        self.record_own_write(write, key_pos.ok());
        let encoded = write.encode();
        self.unpushed.count(encoded.len());
        let slot = self.insert_at(key_pos, log, encoded, moved);
        self.raise(log, write.version);
        self.unpushed
            .add(write.version, slot?, BatchStamp::of(write));
        slot
    }
}
