//! What is remembered of logs that have left the version vector.
//!
//! An empty log that has been one for long leaves the vector and becomes a **pruned origin**: none of its
//! versions up to a certain one lives. Later versions are news all the same, and take the log back into
//! the vector. The memory of pruned origins is bounded. When there are too many, the replica forgets
//! those of the earliest generations, and the **prune stamp** rises to the latest generation that it has
//! forgotten. An origin that is in no log and not among the pruned ones, with a generation at or below
//! the prune stamp, may have been forgotten. Its writes are refused.
//!
//! Two replicas that knew different amounts of a pruned log must not look the same: a write that the log
//! had replaced is dead at one of them and may live at the other. So a replica that prunes a log writes
//! a **prune marker**: a version of its own log that holds nothing and raises its floor. A replica that
//! does not know that version is told the live set, and drops what the live set does not list.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::logs::Origin;
use crate::hlc::Stamp;
use crate::identity::Generation;

/// Whether a count is more than `max` and an eighth. What is beyond `max` goes only then, so that many go at a time.
pub(super) const fn is_crowded(count: usize, max: usize) -> bool {
    count > max.saturating_add(max.div_euclid(8))
}

/// The pruned origins that are remembered, and the prune stamp.
#[derive(Clone, Debug, Default)]
pub(super) struct PrunedOrigins {
    prune_stamp: Generation,
    /// For each origin, the version up to which nothing lives.
    origins: BTreeMap<Origin, u64>,
    /// Rises with every change of the rest.
    revision: u64,
}

impl PrunedOrigins {
    /// What another life of this replica remembered.
    pub(super) fn of(prune_stamp: Generation, origins: Vec<(Origin, u64)>) -> Self {
        Self {
            prune_stamp,
            origins: origins.into_iter().collect(),
            revision: 0,
        }
    }

    /// A number that rises with every change.
    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    const fn revise(&mut self) {
        self.revision = self.revision.saturating_add(1);
    }

    /// The generation up to which unknown origins are refused.
    pub(super) const fn prune_stamp(&self) -> Generation {
        self.prune_stamp
    }

    /// Whether an origin without a log may have been pruned and forgotten.
    pub(super) fn may_have_forgotten(&self, origin: Origin) -> bool {
        origin.generation <= self.prune_stamp && !self.origins.contains_key(&origin)
    }

    /// Raises the prune stamp. Tells whether it rose.
    pub(super) fn raise(&mut self, prune_stamp: Generation) -> bool {
        let rises = prune_stamp > self.prune_stamp;
        if rises {
            self.prune_stamp = prune_stamp;
            self.revise();
        }
        rises
    }

    /// Gives up a prune stamp that is later than a limit: a wrong clock has put it there.
    pub(super) fn leave_future(&mut self, limit: Stamp) {
        if self.prune_stamp.stamp() > limit {
            self.prune_stamp = Generation::ZERO;
            self.revise();
        }
    }

    /// Notes that nothing of this origin lives up to this version.
    pub(super) fn insert(&mut self, origin: Origin, upto: u64) {
        let known = self.origins.entry(origin).or_default();
        *known = upto.max(*known);
        self.revise();
    }

    /// The version up to which nothing of an origin lives, if that is remembered; else 0.
    pub(super) fn upto(&self, origin: Origin) -> u64 {
        self.origins.get(&origin).copied().unwrap_or(0)
    }

    /// All of them, in the order of the origins.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Origin, u64)> {
        self.origins.iter().map(|(origin, upto)| (*origin, *upto))
    }

    /// Takes out an origin that has news. Returns the version up to which nothing of it lives.
    pub(super) fn remove(&mut self, origin: Origin) -> u64 {
        let upto = self.origins.remove(&origin);
        if upto.is_some() {
            self.revise();
        }
        upto.unwrap_or(0)
    }

    /// Whether there are so many more than `max` that it is time to forget some.
    pub(super) fn has_more_than(&self, max: usize) -> bool {
        is_crowded(self.origins.len(), max)
    }

    /// If there are too many, keeps those of the latest generations, at most `max`. Tells whether the
    /// prune stamp rose. It stays before `now`, or it would refuse the logs that begin next. So of too many origins from
    /// the future, the latest are forgotten without a trace.
    pub(super) fn limit(&mut self, max: usize, now: Stamp) -> bool {
        if !self.has_more_than(max) {
            return false;
        }
        let mut generations: Vec<Generation> = self
            .origins
            .keys()
            .map(|origin| origin.generation)
            .collect();
        generations.sort_unstable();
        let beyond = generations.len().saturating_sub(max);
        let past = generations.partition_point(|generation| generation.stamp() < now);
        // Those from the future do not age. They displace no more than half of the others.
        let earliest = beyond.min(past.saturating_sub(max.div_euclid(2)));
        let last = earliest.checked_sub(1).and_then(|at| generations.get(at));
        let too_late = generations.get(earliest.saturating_add(max));
        self.origins.retain(|Origin { generation, .. }, _| {
            Some(generation) > last && too_late.is_none_or(|late| generation < late)
        });
        debug_assert!(self.origins.len() <= max, "so many are beyond it");
        self.revise();
        last.is_some_and(|last| self.raise(*last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::NodeId;

    fn origin(generation: u64) -> Origin {
        Origin {
            id: NodeId::from_u64(1),
            generation: Generation::new(Stamp::from_bits(generation)),
        }
    }

    #[test]
    fn the_prune_stamp_does_not_rise_into_the_future() {
        let mut pruned = PrunedOrigins::default();
        (1..=9).for_each(|n| pruned.insert(origin(n), n));
        assert!(pruned.limit(4, Stamp::from_bits(5)));
        assert_eq!(pruned.prune_stamp(), origin(2).generation);
        assert!(pruned.iter().map(|(_, upto)| upto).eq(3..=6));
        pruned.leave_future(Stamp::from_bits(1));
        assert_eq!(pruned.prune_stamp(), Generation::ZERO);
    }

    #[test]
    fn the_earliest_generations_are_forgotten_and_raise_the_prune_stamp() {
        let mut pruned = PrunedOrigins::default();
        for n in 1..=18 {
            pruned.insert(origin(n), n);
        }
        assert!(
            !pruned.limit(16, Stamp::from_bits(u64::MAX)),
            "16 and an eighth are kept"
        );
        pruned.insert(origin(19), 19);
        assert!(pruned.limit(16, Stamp::from_bits(u64::MAX)));
        assert_eq!(pruned.prune_stamp(), origin(3).generation);
        assert_eq!(pruned.iter().count(), 16);
        assert!(pruned.may_have_forgotten(origin(3)));
        assert!(!pruned.may_have_forgotten(origin(4)));
    }

    #[test]
    fn an_origin_with_news_is_not_pruned_any_more() {
        let mut pruned = PrunedOrigins::default();
        pruned.insert(origin(1), 5);
        pruned.insert(origin(1), 3);
        assert_eq!(pruned.upto(origin(1)), 5);
        assert_eq!((pruned.remove(origin(1)), pruned.upto(origin(1))), (5, 0));
        assert!(pruned.raise(origin(2).generation) && !pruned.raise(origin(1).generation));
        assert!(pruned.may_have_forgotten(origin(1)));
    }
}
