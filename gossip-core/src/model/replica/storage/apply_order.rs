//! The order in which this replica applied its writes. Deltas are streamed in this order.
//!
//! Positions increase monotonically from 1. When a write dies or a frontier rises again, its old
//! position becomes a gap. While gaps outnumber entries, each append also moves the two oldest
//! entries to the end. A reader that resumes from a position therefore misses nothing, but may see
//! an entry twice. To keep that rare, many more gaps are tolerated while a delta is being sent.
//!
//! Invariants:
//! - The entries occupy consecutive positions, starting at `base`.
//! - `gaps` counts the entries that are gaps.

use super::logs::LogSlot;
use super::paged::Paged;
use super::slab::WriteSlot;

/// An event in the sequence of changes that this replica has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
    /// A write.
    Write(WriteSlot),
    /// The point at which the latest known version of this log last rose.
    Frontier(LogSlot),
}

/// An `Applied` packed into four bytes. The top bit is set for a log slot, and clear for a write
/// slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Packed(u32);

const FRONTIER_TAG: u32 = 1 << 31;

/// The maximum number of gaps that one call drops from the front.
const MAX_DROPPED_GAPS: usize = 64;

/// The gaps that are tolerated while a delta is being sent: per entry, and in addition. A gap takes
/// four bytes.
const GAPS_PER_ENTRY_WHILE_READ: usize = 4;
const GAPS_WHILE_READ: usize = 1 << 16;

/// The number of positions, including gaps, that `backwards` scans.
const MAX_RECENT_POSITIONS: usize = 4096;

impl Packed {
    const GAP: Self = Self(u32::MAX);

    const fn new(applied: Applied) -> Self {
        match applied {
            Applied::Write(slot) => {
                debug_assert!(slot < FRONTIER_TAG, "the slab keeps slots below this");
                Self(slot & !FRONTIER_TAG)
            }
            Applied::Frontier(slot) => {
                debug_assert!(slot < !FRONTIER_TAG, "there are fewer logs than that");
                Self(slot | FRONTIER_TAG)
            }
        }
    }

    const fn unpack(self) -> Option<Applied> {
        match self.0 {
            u32::MAX => None,
            bits if bits & FRONTIER_TAG == 0 => Some(Applied::Write(bits)),
            bits => Some(Applied::Frontier(bits & !FRONTIER_TAG)),
        }
    }
}

/// The writes and log advances of a replica, in the order in which it applied them.
#[derive(Clone, Debug)]
pub(crate) struct ApplyOrder {
    /// The position of the first entry.
    base: u64,
    entries: Paged<Packed>,
    gaps: usize,
    /// Whether a delta is being sent, which would have to repeat every entry that moves.
    pub(crate) is_being_read: bool,
    /// By how many the gaps may outnumber the entries otherwise.
    pub(crate) spare_gaps: u8,
}

impl ApplyOrder {
    pub(crate) const fn new() -> Self {
        Self {
            base: 1,
            entries: Paged::new(),
            gaps: 0,
            is_being_read: false,
            spare_gaps: 64,
        }
    }

    /// The position of the latest entry, or 0 if there has been none.
    pub(crate) fn latest(&self) -> u64 {
        let len = u64::try_from(self.entries.len()).unwrap_or(u64::MAX);
        self.base.saturating_add(len).saturating_sub(1)
    }

    /// Appends an entry and returns its position.
    pub(crate) fn push(&mut self, applied: Applied) -> u64 {
        self.entries.push(Packed::new(applied));
        self.latest()
    }

    /// Turns a position into a gap because its entry has died or moved. Does nothing for positions
    /// before `base`, including 0.
    pub(crate) fn vacate(&mut self, position: u64) {
        debug_assert!(position <= self.latest(), "the position has been given out");
        let index = position.checked_sub(self.base);
        let index = index.and_then(|index| usize::try_from(index).ok());
        if let Some(entry) = index.and_then(|index| self.entries.get_mut(index)) {
            debug_assert_ne!(*entry, Packed::GAP, "an entry is vacated once");
            *entry = Packed::GAP;
            self.gaps = self.gaps.saturating_add(1);
        }
    }

    /// Drops leading gaps. If gaps still outnumber entries, removes and returns the oldest entry,
    /// which the caller must append again.
    pub(crate) fn compact_front(&mut self) -> Option<Applied> {
        for _ in 0..MAX_DROPPED_GAPS {
            let first = self.entries.get(0)?;
            debug_assert!(self.gaps <= self.entries.len(), "gaps are entries");
            let live = self.entries.len().saturating_sub(self.gaps);
            match first.unpack() {
                None => self.gaps = self.gaps.saturating_sub(1),
                Some(_) if self.gaps <= self.tolerated_gaps(live) => return None,
                Some(_) => {}
            }
            let popped = self.entries.pop();
            self.base = self.base.saturating_add(1);
            if let Some(applied) = popped.and_then(Packed::unpack) {
                return Some(applied);
            }
        }
        None
    }

    fn tolerated_gaps(&self, live: usize) -> usize {
        match self.is_being_read {
            true => {
                (live.saturating_mul(GAPS_PER_ENTRY_WHILE_READ)).saturating_add(GAPS_WHILE_READ)
            }
            false => live.saturating_add(self.spare_gaps.into()),
        }
    }

    /// Iterates over the positions after `position`, yielding `None` for gaps. Any value is safe,
    /// because it may come from a peer.
    pub(crate) fn after(&self, position: u64) -> impl Iterator<Item = (u64, Option<Applied>)> {
        let skipped = position.saturating_add(1).saturating_sub(self.base);
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        let first = self
            .base
            .saturating_add(u64::try_from(skipped).unwrap_or(u64::MAX));
        // The range comes second so that `zip` never advances it past `u64::MAX`.
        self.entries
            .iter_from(skipped)
            .zip(first..=u64::MAX)
            .map(|(packed, position)| (position, packed.unpack()))
    }

    /// The entries at the last [`MAX_RECENT_POSITIONS`] positions, latest first, each with its
    /// position.
    pub(crate) fn backwards(&self) -> impl Iterator<Item = (u64, Applied)> {
        let latest = self.latest();
        self.entries
            .iter_from(0)
            .rev()
            .take(MAX_RECENT_POSITIONS)
            .zip(0_u64..)
            .filter_map(move |(packed, n)| Some((latest.saturating_sub(n), packed.unpack()?)))
    }

    /// The entry at a position.
    #[cfg(test)]
    pub(crate) fn at(&self, position: u64) -> Option<Applied> {
        let index = usize::try_from(position.checked_sub(self.base)?).ok()?;
        self.entries.get(index)?.unpack()
    }

    /// Checks the gap count, and that exactly `live` entries are not gaps. O(n).
    #[cfg(test)]
    pub(crate) fn check(&self, live: usize) {
        let gaps = self
            .entries
            .iter_from(0)
            .filter(|entry| **entry == Packed::GAP);
        assert_eq!(gaps.count(), self.gaps);
        assert_eq!(self.entries.len() - self.gaps, live);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::vec::Vec;

    #[test]
    fn compaction_bounds_gaps_without_hiding_entries() {
        let mut order = ApplyOrder::new();
        let mut at = BTreeMap::new();
        let mut reader = 0;
        let mut seen = BTreeMap::new();
        for n in 0..100_000_u32 {
            let slot = n % 7 * (n % 3);
            if let Some(position) = at.insert(slot, order.push(Applied::Write(slot))) {
                order.vacate(position);
            }
            for _ in 0..2 {
                if let Some(Applied::Write(slot)) = order.compact_front() {
                    at.insert(slot, order.push(Applied::Write(slot)));
                }
            }
            if n % 50 == 0 {
                for (position, applied) in order.after(reader) {
                    if let Some(Applied::Write(slot)) = applied {
                        seen.insert(slot, position);
                    }
                    reader = position;
                }
                assert_eq!(seen, at);
                assert_eq!(reader, order.latest());
            }
            assert!(order.entries.len() < 200);
        }
        let backwards: Vec<_> = order.backwards().map(|(p, _)| p).collect();
        assert!(backwards.is_sorted_by(|a, b| a > b));
        assert_eq!(backwards.first(), Some(&order.latest()));
    }
}
