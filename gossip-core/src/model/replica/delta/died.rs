//! The dots of the writes that died recently.
//!
//! A live set is a snapshot, and writes keep dying while it is being sent. The sender lists their
//! dots after the live set instead of rebuilding it. Otherwise a delta would never complete under
//! continuous writes.
//!
//! # Invariant
//!
//! Every write that this replica drops, or that is dead on arrival, is recorded once. Deaths that a
//! delta conveys in another way are not recorded: see [`RecentDeaths::unrecorded`].

use alloc::collections::VecDeque;

use crate::base::origin::Origin;

/// The maximum number of dropped writes that are remembered: one second's worth at 1,000 overwrites
/// per second. A list of live versions that falls further behind is rebuilt.
const MAX_RECORDED_DEATHS: usize = 1024;

/// The writer and version of the most recently dropped writes, oldest first, and counts of the
/// changes that this list does not show.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentDeaths {
    dots: VecDeque<(Origin, u64)>,
    /// The number of older entries that have been evicted.
    before: u64,
    unrecorded: u64,
    epoch: u64,
}

impl RecentDeaths {
    /// A count that rises whenever writes die without being recorded. This invalidates the lists of
    /// live versions that were built earlier.
    pub(super) const fn unrecorded(&self) -> u64 {
        self.unrecorded
    }

    pub(super) const fn count_unrecorded(&mut self) {
        self.unrecorded = self.unrecorded.saturating_add(1);
    }

    /// A count that rises whenever a GC watermark or the prune stamp does. A peer that did not need
    /// the list of live versions in an earlier epoch may need it now.
    pub(super) const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Makes every outgoing delta transfer decide again whether its peer needs the list of live
    /// versions.
    pub(crate) const fn next_epoch(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
    }

    /// Starts an epoch and invalidates the existing lists of live versions. Call this after garbage
    /// collection or log removal whose deaths are not recorded.
    pub(crate) const fn invalidate_live_sets(&mut self) {
        self.next_epoch();
        self.count_unrecorded();
    }

    pub(crate) fn record(&mut self, origin: Origin, version: u64) {
        if self.dots.len() >= MAX_RECORDED_DEATHS && self.dots.pop_front().is_some() {
            self.before = self.before.saturating_add(1);
        }
        self.dots.push_back((origin, version));
    }

    /// The number of dropped writes ever recorded, including evicted entries.
    pub(crate) fn count(&self) -> u64 {
        let kept = u64::try_from(self.dots.len()).unwrap_or(u64::MAX);
        self.before.saturating_add(kept)
    }

    /// The dropped writes recorded after the first `count`. `None` if some of them have been
    /// evicted.
    pub(crate) fn after(&self, count: u64) -> Option<impl Iterator<Item = (Origin, u64)>> {
        let known = count.checked_sub(self.before)?;
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        Some(self.dots.iter().skip(known).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::{Generation, NodeId};
    use std::vec::Vec;

    #[test]
    fn recently_dropped_writes_can_be_listed_until_they_are_evicted() {
        let origin = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::new(Stamp::from_bits(1)),
        };
        let mut died = RecentDeaths::default();
        let max = u64::try_from(MAX_RECORDED_DEATHS).unwrap();
        for version in 1..=max + 10 {
            died.record(origin, version);
        }
        assert_eq!(died.count(), max + 10);
        assert!(died.after(9).is_none());
        let all = died.after(10).map(Iterator::count);
        assert_eq!(all, Some(MAX_RECORDED_DEATHS));
        let last: Vec<_> = died.after(max + 9).into_iter().flatten().collect();
        assert_eq!(last, [(origin, max + 10)]);
        assert_eq!(died.after(max + 10).map(Iterator::count), Some(0));
    }
}
