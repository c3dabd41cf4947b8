//! Reads by key and by prefix, and the choice among siblings.

use core::cmp::Reverse;

use smallvec::SmallVec;

use super::counter::marks::{Remainder, base_of};
use super::map::Map;
use super::section::is_reserved;
use super::storage::key_index::KeyPosition;
use super::storage::slab::{NO_SLOT, WriteSlot};
use super::write::Write;
use crate::base::hlc::Stamp;
use crate::base::key_value::{Policy, Value, parse_count};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;

/// A scan decodes one in this many consecutive tombstones, to notice the end of its prefix and to
/// let its caller pause.
const TOMBSTONE_STRIDE: usize = 64;

/// A value with its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reading<'a> {
    /// The stored bytes. For a counter, these are only the subtotal of `writer`: use
    /// [`total`](Self::total) or [`to_value`](Self::to_value).
    pub value: &'a [u8],
    /// The node and generation that wrote the value. For the folded subtotals of a counter, the id
    /// is that of no member.
    pub writer: Origin,
    /// The time of the write, by the writer's clock.
    pub stamp: Stamp,
    /// How concurrent writes of the key are resolved.
    pub policy: Policy,
    /// The sum of all writers' subtotals, if the key is a counter. `siblings` lists the subtotals
    /// themselves. There it is set only if a delete has removed a part of `value`, and is the rest.
    pub total: Option<i64>,
    /// When the value expires, or `None` if it has no TTL. `Node::remaining_ttl` gives the time
    /// that is left.
    pub expires_at: Option<UnixTime>,
}

impl Reading<'_> {
    /// An owned copy of the value. For a counter, it is the total in decimal: see
    /// [`Value::as_counter`].
    #[must_use]
    pub fn to_value(&self) -> Value {
        Value::from_map(self.value, self.total)
    }

    fn keep_newer(self, newest: &mut Option<Self>) {
        if newest.is_none_or(|it| (it.stamp, it.writer) < (self.stamp, self.writer)) {
            *newest = Some(self);
        }
    }

    /// The value as a number, if it can be part of a counter.
    pub(super) fn counter_part(&self) -> Option<i64> {
        (self.policy == Policy::Merge).then(|| parse_count(self.value))?
    }
}

/// The sum of the readable values of a key.
pub(super) struct Sum {
    /// `None` if any of them cannot be part of a counter.
    exact: Option<i128>,
    /// Whether any of them is a subtotal. The others were put, and are the start value.
    has_subtotal: bool,
}

impl Sum {
    fn add(&mut self, part: Option<i128>) {
        self.exact = self.exact.zip(part).map(|(sum, it)| sum.saturating_add(it));
    }

    pub(super) fn saturated(&self) -> Option<i64> {
        i64::try_from(self.exact?.clamp(i64::MIN.into(), i64::MAX.into())).ok()
    }
}

impl Map {
    /// The value of a key, or the newest one if there are several.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Reading<'_>> {
        self.latest_of(self.first_of(key)?)
    }

    /// The head of the list of a key's writes, if the key has a visible write.
    pub(super) fn first_of(&self, key: &[u8]) -> Option<WriteSlot> {
        let key_pos = self.writes.find(key).ok()?;
        let first = self.writes.first(key_pos);
        self.writes.siblings(first).next().map(|_| first)
    }

    /// The dot of a write of the first key, unless the map holds only member state.
    pub(crate) fn first_shared_write(&self) -> Option<(Origin, u64)> {
        let (Ok(start) | Err(start)) = self.writes.find(&[]);
        let mut firsts = self.writes.firsts_from(start);
        let (origin, write) = firsts.find_map(|first| self.writes_of(first).next())?;
        (!is_reserved(write.key)).then_some((origin, write.version))
    }

    /// Whether a key has no value, but its tombstone or expired write is still held.
    #[must_use]
    pub(crate) fn is_deleted(&self, key: &[u8]) -> bool {
        let first = self.first_of(key);
        first.is_some_and(|first| self.latest_of(first).is_none())
    }

    /// The conflict policy of a key's newest stored value, even if it has lost to a concurrent
    /// write or expired.
    #[must_use]
    pub fn held_policy(&self, key: &[u8]) -> Option<Policy> {
        let writes = self.writes_of(self.first_of(key)?);
        let values = writes.filter(|(_, write)| write.value.is_some());
        let (_, latest) = values.max_by_key(|(origin, write)| (write.stamp, *origin))?;
        Some(latest.policy)
    }

    /// The newest readable value of the key whose writes start at `first`, with the total if the key
    /// is a counter. O(writes of the key).
    pub(super) fn latest_of(&self, first: WriteSlot) -> Option<Reading<'_>> {
        // Nearly every key has one write, and each write reads its key twice for the change event.
        let only = (self.writes.get_visible(first)).filter(|held| held.next == NO_SLOT);
        if let Some(held) = only
            && let write = held.write()
            && write.policy != Policy::Merge
        {
            return self.reading(self.origin_of(held)?, &write);
        }
        let (mut latest, mut latest_whole) = (None, None);
        let sum = self.visit_readable(first, &mut |reading| {
            reading.keep_newer(&mut latest);
            if reading.total.is_none() {
                reading.keep_newer(&mut latest_whole);
            }
        });
        match sum.saturated().filter(|_| sum.has_subtotal) {
            Some(total) => Some(Reading {
                total: Some(total),
                ..latest?
            }),
            // The bytes of a reduced subtotal include what was deleted, so it never stands for a key
            // that is no counter.
            None => latest_whole,
        }
    }

    /// Calls `visit` for each readable value in the list that starts at `first`, and sums them. One
    /// fold stands for all folds with the same expiry.
    pub(super) fn visit_readable<'a>(
        &'a self,
        first: WriteSlot,
        visit: &mut dyn FnMut(Reading<'a>),
    ) -> Sum {
        let mut sum = Sum {
            exact: Some(0),
            has_subtotal: false,
        };
        let mut last: Option<(Origin, Write<'_>)> = None;
        let mut folds: SmallVec<(Origin, Write<'_>), 1> = SmallVec::new();
        let receipts = self.receipts_of(first);
        for (origin, write) in self.writes_of(first) {
            if write.policy == Policy::LastWriteWins {
                if last.is_none_or(|(by, it)| (it.stamp, by) < (write.stamp, origin)) {
                    last = Some((origin, write));
                }
            } else if write.is_fold() {
                if !self.is_dead(&write) {
                    folds.push((origin, write));
                }
            } else if let Some(mut reading) = self.reading(origin, &write) {
                match receipts.remainder(origin, &write) {
                    Remainder::Whole => {}
                    Remainder::After(_, rest) => reading.total = Some(rest),
                    Remainder::Nothing => continue,
                }
                let part = reading.total.or_else(|| reading.counter_part());
                sum.add(part.map(i128::from));
                sum.has_subtotal = sum.has_subtotal
                    || write.lifetime.is_none()
                    || base_of(origin, &write).is_some();
                visit(reading);
            }
        }
        folds.sort_unstable_by_key(|(_, write)| write.dies_at());
        for alike in folds.chunk_by(|(_, one), (_, other)| one.dies_at() == other.dies_at()) {
            if let Some((total, (origin, write))) = self.read_folds(first, alike)
                && let Some(mut reading) = self.reading(origin, &write)
            {
                if reading.counter_part().map(i128::from) != Some(total) {
                    reading.total = i64::try_from(total).ok();
                }
                sum.add(Some(total));
                sum.has_subtotal = true;
                visit(reading);
            }
        }
        if let Some(reading) = last.and_then(|(origin, write)| self.reading(origin, &write)) {
            sum.add(None);
            visit(reading);
        }
        sum
    }

    /// All readable values of a key, newest first.
    #[must_use]
    pub fn siblings(&self, key: &[u8]) -> SmallVec<Reading<'_>, 2> {
        let first = self.first_of(key);
        first.map(|first| self.read(first)).unwrap_or_default()
    }

    /// The saturating sum of a key's values, whether they were added or put. `None` unless all are
    /// integers with [`Policy::Merge`].
    #[must_use]
    pub fn count(&self, key: &[u8]) -> Option<i64> {
        let sum = |first| self.visit_readable(first, &mut |_| ()).saturated();
        self.first_of(key).map_or(Some(0), sum)
    }

    /// The keys that start with `prefix`, in order, with their values.
    pub fn prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + 'a {
        self.prefix_after(prefix, &[])
    }

    /// Like [`Map::prefix`], starting at the first key greater than `after`.
    pub(crate) fn prefix_after<'a>(
        &'a self,
        prefix: &'a [u8],
        after: &'a [u8],
    ) -> impl Iterator<Item = (&'a str, Reading<'a>)> + 'a {
        let keys = self.scan_after(prefix, after);
        keys.filter_map(|(key, reading)| Some((key, reading?)))
    }

    /// Like [`Map::prefix_after`], but also yields keys without a readable value: all that hold
    /// a hidden one, and enough of the others to bound the work per item.
    pub(crate) fn scan_after<'a>(
        &'a self,
        prefix: &'a [u8],
        after: &'a [u8],
    ) -> impl Iterator<Item = (&'a str, Option<Reading<'a>>)> + 'a {
        let (Ok(start) | Err(start)) = self.writes.find(prefix.max(after));
        self.writes
            .firsts_near_values(start)
            .enumerate()
            .filter(|(n, first)| {
                n % TOMBSTONE_STRIDE == 0 || !self.writes.is_lone_tombstone(*first)
            })
            .map_while(move |(_, first)| {
                let key = self.writes.get(first)?.key();
                (key.starts_with(prefix) && !is_reserved(key)).then_some((key, first))
            })
            .filter(move |(key, _)| *key != after)
            .filter_map(|(key, first)| {
                let key = core::str::from_utf8(key).ok()?;
                Some((key, self.latest_of(first)))
            })
    }

    /// The readable values in the list that starts at `first`, newest first.
    pub(super) fn read(&self, first: WriteSlot) -> SmallVec<Reading<'_>, 2> {
        let mut readings: SmallVec<Reading<'_>, 2> = SmallVec::new();
        self.visit_readable(first, &mut |reading| readings.push(reading));
        if readings.len() > 1 {
            readings.sort_unstable_by_key(|reading| Reverse((reading.stamp, reading.writer)));
        }
        readings
    }

    pub(super) fn reading<'a>(&self, writer: Origin, write: &Write<'a>) -> Option<Reading<'a>> {
        if self.is_dead(write) {
            return None;
        }
        Some(Reading {
            value: write.value?,
            writer,
            stamp: write.stamp,
            policy: write.policy,
            total: None,
            expires_at: write.dies_at().map(UnixTime::from_millis),
        })
    }

    /// Whether a write is a tombstone or has expired.
    pub(super) fn is_dead(&self, write: &Write<'_>) -> bool {
        write
            .dies_at()
            .is_some_and(|at| write.value.is_none() || at <= self.wall.as_millis())
    }

    /// The writes of one key from `first` on, each with its writer.
    pub(super) fn writes_of(&self, first: WriteSlot) -> impl Iterator<Item = (Origin, Write<'_>)> {
        self.writes
            .siblings(first)
            .filter_map(|(_, held)| Some((self.origin_of(held)?, held.write())))
    }

    /// The value that `get` returns for the key at `key_pos`: the total, if it is a counter.
    pub(super) fn first_value(&self, key_pos: KeyPosition) -> Option<Value> {
        Some(self.latest_of(self.writes.first(key_pos))?.to_value())
    }
}
