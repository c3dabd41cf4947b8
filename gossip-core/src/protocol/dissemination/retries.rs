//! The retry table of a repair: what is missing, and when and from whom to request it (rule P8a).

use alloc::vec::Vec;

use super::timing::{RepairTiming, earliest, pick_peer};
use crate::base::compact::{self, ShortList};
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Env, Members};

/// The capacity that an empty table keeps, so that occasional repairs do not allocate.
const RETAINED_RETRY_CAPACITY: usize = 8;

/// The outstanding repairs, one per key. `V` describes what is missing. The owner bounds the size.
#[derive(Debug)]
pub(crate) struct RetryTable<K, V = ()> {
    /// Sorted by key.
    entries: Vec<Retry<K, V>>,
    /// The number of insertions so far.
    inserted: u64,
}

/// One outstanding repair.
#[derive(Debug)]
pub(crate) struct Retry<K, V> {
    key: K,
    pub(crate) wanted: V,
    /// The node that revealed that the data is missing.
    pub(crate) source: NodeId,
    /// The number of attempts so far.
    pub(crate) tries: u32,
    /// When the next attempt is due.
    next: Instant,
    /// The position in insertion order.
    sequence: u64,
}

impl<K, V> Default for RetryTable<K, V> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            inserted: 0,
        }
    }
}

impl<K: Copy + Ord, V> RetryTable<K, V> {
    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    #[cfg(feature = "map")]
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Retry<K, V>> {
        self.entries.iter()
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut Retry<K, V>> {
        let at = self.position(key).ok()?;
        self.entries.get_mut(at)
    }

    /// Adds a repair whose first attempt is due at `first`, unless the key already has one.
    pub(crate) fn insert(&mut self, key: K, wanted: V, source: NodeId, first: Instant) {
        if let Err(at) = self.position(key) {
            let retry = Retry {
                key,
                wanted,
                source,
                tries: 0,
                next: first,
                sequence: self.inserted,
            };
            self.entries.insert(at, retry);
            self.inserted = self.inserted.saturating_add(1);
        }
    }

    /// Keeps only the repairs that satisfy `keep`.
    pub(crate) fn retain(&mut self, keep: impl FnMut(&Retry<K, V>) -> bool) {
        self.entries.retain(keep);
        if self.entries.is_empty() {
            self.entries.shrink_to(RETAINED_RETRY_CAPACITY);
        }
    }

    /// The repairs that are due, oldest first.
    pub(crate) fn due(&mut self, now: Instant) -> ShortList<&mut Retry<K, V>, 8> {
        let due = self.entries.iter_mut().filter(|retry| retry.is_due(now));
        let mut due: ShortList<_, 8> = due.collect();
        compact::sort_by_key(&mut due, |retry| retry.sequence);
        due
    }

    /// The deadline for the next attempts. `None` if the table is empty.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let next = self.entries.iter().map(|retry| retry.next).min();
        next.map(|next| next.max(earliest(now)))
    }

    fn position(&self, key: K) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&key, Retry::key)
    }
}

impl<K: Copy, V> Retry<K, V> {
    pub(crate) const fn key(&self) -> K {
        self.key
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.next <= now
    }

    /// Counts an attempt and schedules the next. Returns the peer to ask, as chosen by
    /// [`pick_peer`].
    pub(crate) fn attempt(
        &mut self,
        env: &Env,
        members: &Members,
        timing: &RepairTiming,
        writer: NodeId,
        other: Option<NodeId>,
    ) -> Option<NodeId> {
        let to = pick_peer(env, members, self.tries, self.source, writer, other);
        self.next = timing.next(env, self.tries);
        self.tries = self.tries.saturating_add(1);
        to
    }

    /// Delays the next attempt while a flow delivers the rest of a response (rule J4).
    #[cfg(feature = "map")]
    pub(crate) fn await_rest(&mut self, env: &Env) {
        self.postpone(env.now + env.config.interval.checked_div(2).unwrap_or_default());
    }

    /// Sets the time of the next attempt.
    #[cfg(feature = "map")]
    pub(crate) const fn reschedule(&mut self, at: Instant) {
        self.next = at;
    }

    /// Delays the next attempt until at least `until`.
    #[cfg(any(test, feature = "map"))]
    pub(crate) fn postpone(&mut self, until: Instant) {
        self.next = self.next.max(until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{at, context};

    fn due(table: &mut RetryTable<u8>, now: Instant) -> Vec<u8> {
        table.due(now).iter().map(|retry| retry.key()).collect()
    }

    #[test]
    fn repairs_are_due_in_insertion_order_and_once_per_key() {
        let mut table = RetryTable::default();
        assert_eq!(table.deadline(at(0)), None);
        for (key, first) in [(7, 20), (3, 10), (5, 30), (7, 0)] {
            table.insert(key, (), NodeId::from_u64(2), at(first));
        }
        assert_eq!(table.deadline(at(0)), Some(at(10)));
        assert_eq!(table.deadline(at(10)), Some(earliest(at(10))));
        assert_eq!(due(&mut table, at(10)), [3]);
        assert_eq!(due(&mut table, at(30)), [7, 3, 5]);
        table.retain(|retry| retry.key() != 3);
        assert_eq!(due(&mut table, at(30)), [7, 5]);
    }

    #[test]
    fn a_retry_schedules_the_next_attempt_and_postponing_never_makes_it_earlier() {
        let mut context = context(|_| ());
        let (by, writer) = (context.learn(2), context.learn(3));
        let (env, timing) = (&context.env, RepairTiming::default());
        let mut table = RetryTable::default();
        table.insert(1_u8, (), by, env.now);
        let retry = table.get_mut(1).unwrap();
        let to = retry.attempt(env, &context.members, &timing, writer, None);
        assert_eq!((to, retry.tries), (Some(by), 1));
        retry.postpone(env.now);
        assert_eq!(retry.next, timing.next(env, 0));
        retry.postpone(at(900));
        assert_eq!(table.deadline(env.now), Some(at(900)));
    }
}
