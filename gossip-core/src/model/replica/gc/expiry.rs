//! Values with a TTL: hiding them when they expire, and erasing them once that is certain.
//!
//! Hiding is a local read decision. It follows the wall clock in both directions. Erasing is
//! irreversible and spreads to peers through deltas, so one wall clock never causes it. A value is
//! erased when this replica has held it for its whole TTL on the monotonic clock, or when the
//! caller supplies a time that other clocks or many later writers confirm. An erased value is a
//! tombstone.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use super::expiry_index::{Crossed, Passed, Position, end_of};
use crate::base::hlc::Stamp;
use crate::base::key_value::Value;
use crate::base::origin::Origin;
use crate::base::time::{UnixTime, millis};
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;
use crate::model::replica::watch::change_queue::{MAX_LARGE_CHANGE_BYTES, MapChange};
use crate::model::replica::watch::key_watch::Before;

/// The maximum number of expired values that one tick compares with filters and watches. If more
/// expire at once, all consumers read the map again.
const MAX_SCANNED_EXPIRIES: usize = 65_536;

impl Map {
    /// Bytes of the values that have expired but are not erased yet, as of the last sweep.
    #[must_use]
    pub(crate) const fn expired_bytes(&self) -> usize {
        self.expiries.expired_bytes()
    }

    /// Keeps the counters that expire after the `earliest` known clock, unless that clock or their
    /// expiry is beyond the allowed skew.
    pub(crate) fn set_earliest_clock(&mut self, earliest: UnixTime, max_skew: Duration) {
        let (now, max_skew) = (self.wall.as_millis(), millis(max_skew));
        let earliest = earliest
            .as_millis()
            .clamp(now.saturating_sub(max_skew), now);
        let latest = now.saturating_add(max_skew);
        self.expiries.unsettled = earliest.saturating_add(1)..latest.saturating_add(1);
    }

    /// The time by which reads decide expiry.
    pub(crate) const fn time(&self) -> UnixTime {
        self.wall
    }

    /// An upper bound on the TTLs of the held values. Zero if none has a TTL.
    #[cfg(feature = "store")]
    pub(crate) const fn longest_ttl(&self) -> Duration {
        Duration::from_millis(self.expiries.longest_ttl_ms)
    }

    /// No further value expires before this time, although the one that would may be gone. `None`
    /// if reads do not depend on a later [`Map::tick`]. O(1).
    pub(crate) const fn next_expiry(&self) -> Option<UnixTime> {
        self.expiries.next
    }

    /// Sets the time by which reads decide expiry, and reports the keys that read differently.
    ///
    /// If more values are affected than the change queue holds, it reports [`MapChange::Lagged`].
    pub fn tick(&mut self, wall: UnixTime) {
        self.expiries.skip_to(wall);
        self.expiries.find_next_after(wall);
        let range = end_of(wall.min(self.wall))..end_of(wall.max(self.wall));
        self.mark_expired_state(range.clone());
        let max_scanned = MAX_SCANNED_EXPIRIES.max(self.changes.capacity());
        let is_scanned = !self.watches.is_empty() || self.changes.is_filtered();
        let is_too_many =
            is_scanned && (self.expiries.within(range.clone()).nth(max_scanned)).is_some();
        if is_too_many {
            self.wall = wall;
            self.watches.overflow();
            return self.changes.push(MapChange::Lagged);
        }
        let watched = self.watched_in(range.clone());
        self.tick_with_events(wall, range);
        self.after_change(watched);
    }

    /// Reports the values in a range of the expiry index to the watches of member state.
    fn mark_expired_state(&mut self, range: Range<Position>) {
        if self.section_watches.is_empty() {
            return;
        }
        let mut crossed = (self.expiries.within(range)).filter_map(|(_, it)| self.writes.get(it));
        for held in crossed.by_ref().take(MAX_SCANNED_EXPIRIES) {
            self.section_watches.mark(held.key());
        }
        if crossed.next().is_some() {
            self.section_watches.overflow();
        }
    }

    /// The keys of the values in a range of the expiry index.
    fn keys_in(&self, range: Range<Position>) -> impl Iterator<Item = &[u8]> {
        let crossed = self.expiries.within(range);
        crossed.filter_map(|(_, slot)| Some(self.writes.get(slot)?.key()))
    }

    /// Reads the watched keys in a range of the expiry index. A watch that covers too many of them
    /// overflows instead.
    fn watched_in(&mut self, range: Range<Position>) -> Vec<Before> {
        if self.watches.is_empty() {
            return Vec::new();
        }
        let keys = self.keys_in(range);
        let keys: Vec<_> = keys.filter_map(|key| self.watches.covered(key)).collect();
        let keys = self.watches.limit(&keys);
        self.before_changes(&keys)
    }

    /// Sets the time, and queues the events for the values in `range`, whose expiry it crosses.
    fn tick_with_events(&mut self, wall: UnixTime, range: Range<Position>) {
        let mut crossed = self.keys_in(range).filter(|key| self.changes.covers(key));
        let keys: BTreeSet<WriteSlot> = crossed
            .by_ref()
            .take(self.changes.capacity())
            .filter_map(|key| self.first_of(key))
            .collect();
        let large_bytes = keys.iter().map(|first| self.large_bytes_of(*first));
        let large_bytes = large_bytes.fold(0, usize::saturating_add);
        if crossed.take(1).count() > 0 || large_bytes > MAX_LARGE_CHANGE_BYTES {
            self.wall = wall;
            return self.changes.push(MapChange::Lagged);
        }
        let before: Vec<_> = keys.iter().map(|first| self.snapshot(*first)).collect();
        self.wall = wall;
        for (first, old) in keys.into_iter().zip(before) {
            let new = self.snapshot(first);
            // The later of the two is the write that has expired or reappeared.
            let cause = [&old, &new].into_iter().flatten().map(|(by, _)| *by).max();
            let key = self.writes.get(first).map(|held| held.key().to_vec());
            if let (Some((stamp, origin)), Some(key)) = (cause, key) {
                let [old, new] = [old, new].map(|read| read.map(|(_, value)| value));
                self.queue_value_change(&key, old, new, origin, stamp);
            }
        }
    }

    /// The value that `get` returns for a key, with its timestamp and writer.
    fn snapshot(&self, first: WriteSlot) -> Option<((Stamp, Origin), Value)> {
        let reading = self.latest_of(first)?;
        Some(((reading.stamp, reading.writer), reading.to_value()))
    }

    /// Erases the values that this replica has held for their whole TTL. `uptime` is the monotonic
    /// time since any fixed moment. Returns whether work is left.
    ///
    /// Stamps play no part, so a writer whose clock was a year ahead does not leave values that
    /// live for a year.
    pub fn sweep(&mut self, uptime: Duration) -> bool {
        if self.is_busy() {
            return false;
        }
        let is_behind = self.move_cursor();
        self.pass_deadlines(uptime) || is_behind
    }

    /// Moves the expiry index's cursor towards the time set by `tick`, and updates the count of
    /// expired bytes. Returns whether it may have further to go.
    fn move_cursor(&mut self) -> bool {
        for _ in 0..self.writes_per_step() {
            match self.expiries.move_cursor(self.wall, &self.writes) {
                Some(Crossed::Expired(slot)) => self.record_hider(slot),
                Some(Crossed::Reappeared) => {}
                None => return false,
            }
        }
        true
    }

    /// Sets the uptime at which each new value with a TTL will be erased, and erases the values
    /// that are due. Returns whether more may remain.
    fn pass_deadlines(&mut self, uptime: Duration) -> bool {
        for _ in 0..self.writes_per_step() {
            match self.expiries.pass_deadline(uptime, &self.writes) {
                Some(Passed::Due(slot)) => self.erase(slot),
                Some(Passed::Scheduled) => {}
                None => return false,
            }
        }
        true
    }

    /// The latest time that is at least `grace` ago, and since which more than `writers` logs have
    /// begun. `None` if there is none, or no value has been expired for `grace`. O(logs).
    pub(crate) fn outlived_time(&self, grace: Duration, writers: usize) -> Option<UnixTime> {
        let due = UnixTime::from_millis(self.wall.as_millis().checked_sub(millis(grace))?);
        self.expiries.within((0, 0)..end_of(due)).next()?;
        let pruned = self.pruned_origins.iter().map(|(origin, _)| origin);
        let origins = self.logs.iter().map(|log| log.origin).chain(pruned);
        let starts = origins.map(|origin| origin.generation.stamp().time());
        let mut starts: Vec<UnixTime> = starts.filter(|start| *start <= self.wall).collect();
        let rank = starts.len().checked_sub(writers.saturating_add(1))?;
        Some(due.min(*starts.select_nth_unstable(rank).1))
    }

    /// Erases values that had expired at `confirmed`, a time that other nodes' clocks have passed
    /// too. Goes from the earliest on, until the map has at most `bytes`. Returns how many it has
    /// erased.
    pub fn erase_expired(&mut self, confirmed: UnixTime, bytes: usize) -> usize {
        let end = end_of(confirmed.min(self.wall));
        let max = self.writes_per_step();
        for erased in 0..max {
            let earliest = self.expiries.within((0, 0)..end).next();
            match earliest {
                Some((_, slot)) if self.bytes() > bytes => self.erase(slot),
                _ => return erased,
            }
        }
        max
    }

    /// Turns a value with a TTL into a tombstone, and queues an event if the key now reads
    /// differently.
    fn erase(&mut self, slot: WriteSlot) {
        #[cfg(feature = "unstable-hosting")]
        self.preserve_key_of(slot);
        let Some(held) = self.writes.get(slot) else {
            debug_assert!(false, "the index lists held writes");
            return;
        };
        let (key, origin) = (held.key().to_vec(), self.origin_of(held));
        let Ok(key_pos) = self.writes.find(&key) else {
            debug_assert!(false, "the key of a held write is in the index");
            return;
        };
        let write = held.write();
        let (stamp, position) = (write.stamp, (write.dies_at().unwrap_or(u64::MAX), slot));
        let (bytes, erased) = (held.bytes.len(), write.encode_expired());
        let old = self.first_value(key_pos);
        if old.is_some() {
            self.section_watches.mark(&key);
        }
        self.expiries.remove(position, bytes);
        let watched = self.before_change(&key);
        self.writes.erase(key_pos, slot, erased);
        if let Some(held) = self.writes.get(slot) {
            self.garbage.add_tombstone(slot, held);
        }
        self.after_change(watched);
        self.mark_unstored(slot);
        self.record_hider(slot);
        let new = self.first_value(key_pos);
        if let Some(origin) = origin {
            self.queue_value_change(&key, old, new, origin, stamp);
        }
    }
}
