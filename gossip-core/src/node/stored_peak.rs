//! Keeps the former size of a cluster that has shrunk in the store (rule K5a).
//!
//! A partitioned minority eventually removes the other members. After a restart, its clocks must
//! not pass for a majority while values from before the partition may still be live.

use alloc::vec::Vec;
use core::time::Duration;

use crate::api::store::Damaged;
use crate::base::codec;
use crate::base::time::Instant;

/// The uptime after which the age is first stored. The delay then doubles, so a short process
/// contributes to the age and a long one rarely writes.
const FIRST_WRITE_DELAY: Duration = Duration::from_secs(1);

/// The longest time for which a former size is kept, because it stops a cluster that has shrunk for
/// good from freeing expired values early.
const MAX_HOLD: Duration = Duration::from_hours(10 * 24);

/// The largest recent number of members.
#[derive(Debug, Default)]
pub(super) struct StoredPeak {
    members: usize,
    /// `None` unless the cluster is smaller than `members`.
    decline: Option<Decline>,
}

#[derive(Debug, Default)]
struct Decline {
    /// The largest number of members since the decline began. It becomes the next peak.
    members: usize,
    /// The uptime of earlier processes since the decline began.
    inherited_age: Duration,
    /// When this process began to add to the age.
    since: Option<Instant>,
    /// What this process has added to the stored age.
    added_age: Duration,
}

impl StoredPeak {
    /// Decodes its part of the `Format` record, and returns the rest.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), Damaged> {
        if bytes.is_empty() {
            return Ok((Self::default(), bytes));
        }
        let ((members, next, age_s), rest) =
            postcard::take_from_bytes(bytes).map_err(|_| Damaged)?;
        let decline = (members > 0).then(|| Decline {
            members: next,
            inherited_age: Duration::from_secs(age_s),
            ..Decline::default()
        });
        Ok((Self { members, decline }, rest))
    }

    /// Appends three zeros unless the cluster has shrunk.
    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        let numbers = self.decline.as_ref().map(|decline| {
            let age = decline.inherited_age.saturating_add(decline.added_age);
            (self.members, decline.members, age.as_secs())
        });
        codec::append(record, &numbers.unwrap_or_default());
    }

    /// Takes the number of members that the store lists into account, and returns the peak.
    pub(super) fn restore(&mut self, listed: usize) -> usize {
        self.members = self.members.max(listed);
        self.members
    }

    /// Records the current number of members. A larger one is kept for `hold` of uptime. Returns
    /// whether to store the encoding again.
    pub(super) fn update(&mut self, now: Instant, members: usize, hold: Duration) -> bool {
        if members >= self.members || hold.is_zero() {
            // Without TTL values nothing is stored, but the first of them may follow the decline.
            self.members = self.members.max(members);
            return self.decline.take().is_some();
        }
        let decline = self.decline.get_or_insert_default();
        let has_grown = members > decline.members;
        decline.members = decline.members.max(members);
        let uptime = now - *decline.since.get_or_insert(now);
        if decline.inherited_age.saturating_add(uptime) >= hold.min(MAX_HOLD) {
            (self.members, self.decline) = (decline.members, None);
            self.update(now, members, hold);
            return true;
        }
        let is_due = uptime >= decline.added_age.saturating_mul(2).max(FIRST_WRITE_DELAY);
        if is_due {
            decline.added_age = uptime;
        }
        has_grown || is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_secs(1000);

    /// Runs a process that sees each size for some seconds. Returns the number of writes.
    fn run(record: &mut Vec<u8>, sizes: &[(usize, usize)]) -> usize {
        let (mut peak, _) = StoredPeak::decode(record).unwrap();
        let sizes = (sizes.iter()).flat_map(|(size, time)| core::iter::repeat_n(*size, *time));
        let mut writes = 0;
        for (second, size) in (0..).zip(sizes) {
            let now = Instant::ORIGIN + Duration::from_secs(second);
            if peak.update(now, size, HOLD) {
                record.clear();
                peak.encode(record);
                writes += 1;
            }
        }
        writes
    }

    fn restored(record: &[u8]) -> usize {
        StoredPeak::decode(record).unwrap().0.restore(2)
    }

    #[test]
    fn each_size_is_kept_for_the_hold_time_after_the_cluster_fell_below_it() {
        let mut record = Vec::new();
        run(&mut record, &[(100, 1), (10, 990), (2, 5)]);
        assert_eq!(restored(&record), 100);
        run(&mut record, &[(2, 995)]);
        assert_eq!(restored(&record), 10);
        run(&mut record, &[(2, 1001)]);
        assert_eq!(record, [0, 0, 0]);
    }

    #[test]
    fn the_stored_encoding_is_stable_and_can_be_extended() {
        let mut record = Vec::new();
        run(&mut record, &[(300, 1), (7, 5)]);
        assert_eq!(record, [0xac, 0x02, 7, 4]);
        assert_eq!(restored(&[0xac, 0x02, 7, 4, 0xff]), 300);
        assert!(StoredPeak::decode(&[0xac, 0x02, 7]).is_err());
    }

    #[test]
    fn a_decline_costs_few_writes_and_growth_costs_none() {
        assert_eq!(run(&mut Vec::new(), &[(1, 10), (5, 5000)]), 0);
        assert_eq!(run(&mut Vec::new(), &[(5, 10), (2, 5000)]), 12);
    }
}
