//! The tickets of finished requests, which keep a duplicate from being delivered (rules Q4, Q4a).
//!
//! Under load, the tickets that one requester issued in one epoch are merged into one record. That
//! record matches more tickets than it replaces and outlives them all, so a merge can refuse a late
//! request but never repeat one.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::query_id::{MAX_QUERY_TIMEOUT, Ticket};
use crate::base::time::{Instant, part};

/// The maximum number of tickets and merged epochs, at about 70 bytes each.
const MAX_RECORDS: usize = 65_536;

/// The number of records from which a round merges. The rest is for requests until the next round.
const MERGE_THRESHOLD: usize = MAX_RECORDS / 2;

/// A younger ticket is not merged, because new requests of its epoch may still arrive.
const MIN_MERGE_AGE: Duration = Duration::from_secs(2);

/// A smaller epoch saves too little to risk refusing its late requests, until space runs out.
const MIN_MERGED_TICKETS: usize = 16;

/// Epochs repeat after 128 s, and a merged one must be forgotten before that.
const MAX_EPOCH_RETENTION: Duration = Duration::from_secs(120);

/// The bit of a ticket's second byte that marks the other seven as an epoch.
pub(super) const EPOCH_FLAG: u8 = 0x80;

fn epoch_of(Ticket([_, epoch, ..]): Ticket) -> Option<u8> {
    (epoch & EPOCH_FLAG != 0).then_some(epoch)
}

/// The deadline of a request after a process pause of `gap`, for which duplicates may have waited in
/// the socket. They arrive now, and a longer extension could last until the epoch repeats.
pub(super) fn after_pause(now: Instant, until: Instant, gap: Duration) -> Instant {
    (until + gap).min(until.max(now))
}

/// The retired requests. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Retired {
    tickets: BTreeMap<(NodeId, Ticket), Retirement>,
    /// The latest deadline among the merged tickets of each epoch.
    epochs: BTreeMap<(NodeId, u8), Instant>,
}

#[derive(Debug)]
struct Retirement {
    at: Instant,
    until: Instant,
}

impl Retired {
    fn len(&self) -> usize {
        self.tickets.len().saturating_add(self.epochs.len())
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= MAX_RECORDS
    }

    pub(super) fn insert(&mut self, now: Instant, from: NodeId, ticket: Ticket, until: Instant) {
        self.tickets
            .insert((from, ticket), Retirement { at: now, until });
    }

    /// The deadline of a request that may have been delivered.
    pub(super) fn deadline(&self, from: NodeId, ticket: Ticket) -> Option<Instant> {
        let merged = || self.epochs.get(&(from, epoch_of(ticket)?)).copied();
        self.tickets
            .get(&(from, ticket))
            .map(|it| it.until)
            .or_else(merged)
    }

    pub(super) fn on_pause(&mut self, now: Instant, gap: Duration) {
        let tickets = self.tickets.values_mut().map(|it| &mut it.until);
        for until in tickets.chain(self.epochs.values_mut()) {
            *until = after_pause(now, *until, gap);
        }
    }

    /// Forgets the records whose deadline passed `linger` ago, and merges if many remain.
    pub(super) fn on_round(&mut self, now: Instant, linger: Duration) {
        self.tickets.retain(|_, it| now < it.until + linger);
        self.epochs.retain(|_, until| now < *until + linger);
        let retention = MAX_QUERY_TIMEOUT.saturating_add(linger);
        if self.len() >= MERGE_THRESHOLD && retention <= MAX_EPOCH_RETENTION {
            self.merge_older_half(now);
        }
    }

    fn merge_older_half(&mut self, now: Instant) {
        let ages = (self.tickets.iter())
            .filter_map(|((_, ticket), it)| epoch_of(*ticket).map(|_| now - it.at));
        let min_age = part(ages.max().unwrap_or_default(), 2).max(MIN_MERGE_AGE);
        let mut sizes = BTreeMap::<_, usize>::new();
        for (from, ticket) in self.tickets.keys() {
            let size = sizes.entry((*from, epoch_of(*ticket))).or_default();
            *size = size.saturating_add(1);
        }
        let is_tight = self.len() >= MERGE_THRESHOLD.midpoint(MAX_RECORDS);
        self.tickets.retain(|(from, ticket), it| {
            let is_large = sizes.get(&(*from, epoch_of(*ticket))) >= Some(&MIN_MERGED_TICKETS);
            let is_old = now - it.at >= min_age;
            let Some(epoch) = epoch_of(*ticket).filter(|_| is_old && (is_large || is_tight)) else {
                return true;
            };
            let until = self.epochs.entry((*from, epoch)).or_insert(it.until);
            *until = it.until.max(*until);
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::at;

    const LINGER: Duration = Duration::from_secs(10);

    #[test]
    fn a_long_timeout_neither_caps_the_rate_nor_admits_a_duplicate() {
        let (mut retired, from) = (Retired::default(), NodeId::from_u64(1));
        let ticket = |second: u8, number: u16| {
            let [a, b] = number.to_le_bytes();
            Ticket([0, EPOCH_FLAG | second, second, a, b, 0])
        };
        // Longer than one cycle of the epochs.
        for second in 0..140_u8 {
            let now = Instant::from_origin(Duration::from_secs(second.into()));
            retired.on_round(now, LINGER);
            for number in 0..1200 {
                let new = ticket(second, number);
                assert!(!retired.is_full() && retired.deadline(from, new).is_none());
                let timeout = if number == 7 {
                    MAX_QUERY_TIMEOUT
                } else {
                    5 * LINGER
                };
                retired.insert(now, from, new, now + timeout);
            }
            for earlier in second.saturating_sub(69)..=second {
                assert!(retired.deadline(from, ticket(earlier, 7)).is_some());
            }
            let delayed = ticket(second.saturating_sub(5), u16::MAX);
            assert_eq!(retired.deadline(from, delayed), None);
        }
        retired.on_round(at(210_000), LINGER);
        assert_eq!(retired.len(), 0);
    }

    #[test]
    fn a_merge_spares_quiet_requesters_and_a_pause_does_not_reach_the_next_cycle() {
        let (mut retired, [busy, quiet]) = (Retired::default(), [1, 2].map(NodeId::from_u64));
        let ticket = |[a, b]: [u8; 2]| Ticket([0, EPOCH_FLAG, a, b, 0, 0]);
        for number in (0..40_000).map(u16::to_le_bytes) {
            retired.insert(at(0), busy, ticket(number), at(60_000));
        }
        retired.insert(at(0), quiet, ticket([0; 2]), at(60_000));
        retired.on_round(at(3000), LINGER);
        assert_eq!(retired.deadline(quiet, ticket([1; 2])), None);

        retired.on_pause(at(93_000), 9 * LINGER);
        retired.on_round(at(100_000), LINGER);
        assert!(retired.deadline(busy, ticket([0; 2])).is_some());
        retired.on_round(at(127_000), LINGER);
        assert_eq!(retired.len(), 0);
    }

    #[test]
    fn tickets_without_an_epoch_are_bounded_and_never_merged() {
        let (mut retired, from) = (Retired::default(), NodeId::from_u64(1));
        for [a, b] in (0..=u16::MAX).map(u16::to_le_bytes) {
            retired.insert(at(0), from, Ticket([0, 0, a, b, 0, 0]), at(60_000));
        }
        retired.on_round(at(30_000), LINGER);
        assert!(retired.is_full());
        assert_eq!(retired.deadline(from, Ticket([0, 0, 0, 0, 0, 1])), None);
    }
}
