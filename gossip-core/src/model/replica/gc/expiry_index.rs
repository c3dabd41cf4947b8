//! The index of values with a TTL. [`expiry`](super::expiry) sweeps it.

use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Range;
use core::time::Duration;

use crate::base::key_value::Policy;
use crate::base::time::{UnixTime, millis};
use crate::model::replica::storage::slab::{Slab, WriteSlot};

/// The monotonic clock may run fast by one part in this many without erasing a value early.
const DRIFT_DIVISOR: u64 = 2000;

/// Position of a value in the index: its expiry in Unix milliseconds, and its slot.
pub(crate) type Position = (u64, WriteSlot);

/// Uptime in seconds at which a value will have been held for its whole TTL.
type Deadline = u32;

/// The placeholder deadline of a value that no expiry pass has seen yet. Writes are inserted
/// without a clock reading, and the reading of the last pass is too early if the process was paused
/// since.
const UNSCHEDULED: Deadline = 0;

/// Index of the held writes that have both a TTL and a value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expiries {
    by_expiry: BTreeMap<Position, Deadline>,
    by_deadline: BTreeSet<(Deadline, WriteSlot)>,
    /// The boundary in the index before which values count as expired. It follows the wall clock
    /// that reads use, in bounded steps.
    cursor: Position,
    /// The total size of the expired values: those before `cursor`.
    expired_bytes: usize,
    /// The longest TTL that was inserted since the index was last empty.
    pub(super) longest_ttl_ms: u64,
    /// The earliest expiry that lay ahead at the last tick, or has been inserted since.
    pub(super) next: Option<UnixTime>,
    /// The expiries, in Unix milliseconds, that some allowed clock has yet to reach. Such a part
    /// of a counter is not erased yet, even if it was held for its TTL.
    pub(super) unsettled: Range<u64>,
}

impl Expiries {
    pub(crate) fn insert(&mut self, position: Position, bytes: usize, ttl_ms: u64) {
        self.longest_ttl_ms = self.longest_ttl_ms.max(ttl_ms);
        let at = UnixTime::from_millis(position.0);
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
        self.by_expiry.insert(position, UNSCHEDULED);
        self.by_deadline.insert((UNSCHEDULED, position.1));
        self.resize(position, 0, bytes);
    }

    pub(crate) fn remove(&mut self, position: Position, bytes: usize) {
        let deadline = self.by_expiry.remove(&position);
        debug_assert!(deadline.is_some(), "every TTL value is indexed");
        if let Some(deadline) = deadline {
            self.by_deadline.remove(&(deadline, position.1));
            self.resize(position, bytes, 0);
        }
        if self.is_empty() {
            self.longest_ttl_ms = 0;
        }
    }

    /// Records that the encoding of an indexed write has changed its length.
    pub(crate) fn resize(&mut self, position: Position, old: usize, new: usize) {
        if position < self.cursor {
            self.expired_bytes = self.expired_bytes.saturating_sub(old).saturating_add(new);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_expiry.is_empty()
    }

    /// The size of the values before the cursor.
    pub(crate) const fn expired_bytes(&self) -> usize {
        self.expired_bytes
    }

    /// The entries within a range, earliest first.
    pub(super) fn within(&self, range: Range<Position>) -> impl Iterator<Item = Position> {
        self.by_expiry.range(range).map(|(position, _)| *position)
    }

    pub(super) fn find_next_after(&mut self, wall: UnixTime) {
        let mut later = self.by_expiry.range(end_of(wall)..);
        self.next = later.next().map(|((at, _), _)| UnixTime::from_millis(*at));
    }

    /// Moves the cursor to `wall` if the index is empty. Expired values that are restored from a
    /// store then count as such at once.
    pub(super) fn skip_to(&mut self, wall: UnixTime) {
        if self.is_empty() {
            self.cursor = end_of(wall);
        }
    }

    /// Moves the cursor past one value, towards `wall`. `None` once it has arrived.
    pub(super) fn move_cursor(&mut self, wall: UnixTime, slab: &Slab) -> Option<Crossed> {
        let target = end_of(wall);
        let next = match self.cursor < target {
            true => self.by_expiry.range(self.cursor..target).next(),
            false => self.by_expiry.range(target..self.cursor).next_back(),
        };
        let Some((&(at, slot), _)) = next else {
            self.cursor = target;
            return None;
        };
        let bytes = slab.get(slot).map_or(0, |held| held.bytes.len());
        if (at, slot) >= target {
            self.resize((at, slot), bytes, 0);
            self.cursor = (at, slot);
            return Some(Crossed::Reappeared);
        }
        self.cursor = (at, slot.saturating_add(1));
        self.resize((at, slot), 0, bytes);
        Some(Crossed::Expired(slot))
    }

    /// Handles the earliest deadline that `uptime` has passed. `None` if there is none.
    pub(super) fn pass_deadline(&mut self, uptime: Duration, slab: &Slab) -> Option<Passed> {
        let first = self.by_deadline.first().copied();
        let (deadline, slot) = first.filter(|(due, _)| has_passed(*due, uptime))?;
        self.by_deadline.pop_first();
        let Some(write) = slab.get(slot).map(|held| held.write()) else {
            debug_assert!(false, "the index lists held writes");
            return Some(Passed::Scheduled);
        };
        let position = (write.dies_at().unwrap_or(u64::MAX), slot);
        let deadline = if deadline == UNSCHEDULED {
            deadline_of(uptime, write.lifetime.unwrap_or(u64::MAX))
        } else if write.policy == Policy::Merge && self.unsettled.contains(&position.0) {
            // Other values of a counter may share this expiry, and must not outlive this one.
            deadline_of(uptime, position.0.saturating_sub(self.unsettled.start))
        } else {
            return Some(Passed::Due(slot));
        };
        self.by_expiry.insert(position, deadline);
        self.by_deadline.insert((deadline, slot));
        Some(Passed::Scheduled)
    }

    /// Checks the index against the slab. O(n log n).
    #[cfg(test)]
    pub(crate) fn check(&self, slab: &Slab) {
        let Self {
            by_expiry,
            by_deadline,
            cursor,
            expired_bytes,
            longest_ttl_ms,
            next: _,
            unsettled: _,
        } = self;
        let (mut positions, mut expired) = (BTreeSet::new(), 0);
        for (slot, held) in slab.all_slots() {
            let write = held.write();
            if let (Some(at), Some(_)) = (write.dies_at(), write.value) {
                positions.insert((at, slot));
                assert!(write.lifetime <= Some(*longest_ttl_ms));
                expired += usize::from((at, slot) < *cursor) * held.bytes.len();
            }
        }
        assert!(by_expiry.keys().eq(&positions));
        assert_eq!(expired, *expired_bytes);
        let deadlines = by_expiry.iter().map(|((_, slot), due)| (*due, *slot));
        assert_eq!(*by_deadline, deadlines.collect());
    }
}

/// What has happened to the value that the cursor has moved past.
pub(crate) enum Crossed {
    Expired(WriteSlot),
    /// The clock was set back to before its expiry.
    Reappeared,
}

/// The result of [`Expiries::pass_deadline`].
pub(crate) enum Passed {
    /// A new value has received its deadline.
    Scheduled,
    /// This value has been held for its whole TTL. The caller must erase it.
    Due(WriteSlot),
}

/// The first position in the expiry index after all values that have expired at `time`.
pub(super) const fn end_of(time: UnixTime) -> Position {
    (time.as_millis().saturating_add(1), 0)
}

/// The first whole second of uptime by which `ttl_ms` will have passed. Never [`UNSCHEDULED`].
fn deadline_of(uptime: Duration, ttl_ms: u64) -> Deadline {
    let ttl_ms = ttl_ms.saturating_add(ttl_ms.div_euclid(DRIFT_DIVISOR));
    let seconds = millis(uptime).saturating_add(ttl_ms).div_euclid(1000);
    Deadline::try_from(seconds.saturating_add(1)).unwrap_or(Deadline::MAX)
}

fn has_passed(deadline: Deadline, uptime: Duration) -> bool {
    u64::from(deadline) <= uptime.as_secs()
}
