//! The guarantees for values with a TTL.
//!
//! - While a majority of clocks is right, a value that was not replaced is kept for its whole TTL.
//! - Replicas with equal hashes read the same, except for values that are about to expire.
//!
//! Both have one exception: a full map erases values that enough wrong clocks confirm as expired.

use core::ops::Range;
use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::{Policy, UnixTime};

use super::{Entry, Held, MapView, MapViolation};

/// The true time, and the accuracy of the hosts' wall clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    pub(crate) now: UnixTime,
    pub(crate) max_skew: Duration,
    /// Whether more than half of the clocks are within half of `max_skew` of the true time.
    pub(crate) is_majority_right: bool,
}

/// When each TTL value may expire.
#[derive(Debug, Default)]
pub(super) struct Ttls {
    clocks: Option<Clocks>,
    values: BTreeMap<Entry, Expiry>,
}

#[derive(Debug)]
struct Expiry {
    /// The range of true time, in Unix milliseconds, in which replicas may disagree on whether the
    /// value has expired.
    window: Range<u64>,
    /// Whether a majority of clocks has been right since the write.
    is_guaranteed: bool,
}

impl Ttls {
    pub(super) fn set_clocks(&mut self, clocks: Clocks) {
        if !clocks.is_majority_right {
            for expiry in self.values.values_mut() {
                expiry.is_guaranteed = false;
            }
        }
        self.clocks = Some(clocks);
    }

    /// Allows the existing values to disappear, and replicas to disagree about them, at any time
    /// before their true expiry.
    pub(super) fn allow_early_erasure(&mut self) {
        for expiry in self.values.values_mut() {
            expiry.window.start = 0;
        }
    }

    pub(super) fn on_write(&mut self, write: &Held) {
        let (Some(clocks), Some(entry), Some(ttl)) = (self.clocks, write.entry(), write.lifetime)
        else {
            return;
        };
        // A writer with a wrong clock widens the window: its TTL counts from either time.
        let (stamp, now) = (write.stamp.time().as_millis(), clocks.now.as_millis());
        let skew = u64::try_from(clocks.max_skew.as_millis()).unwrap_or(u64::MAX);
        let earliest = stamp.min(now).saturating_add(ttl).saturating_sub(skew);
        let latest = stamp.max(now).saturating_add(ttl).saturating_add(skew);
        let expiry = Expiry {
            window: earliest..latest,
            is_guaranteed: clocks.is_majority_right,
        };
        self.values.insert(entry, expiry);
    }

    fn now(&self) -> u64 {
        self.clocks
            .map_or(u64::MAX, |clocks| clocks.now.as_millis())
    }

    /// Whether this is a TTL value that must not have expired yet.
    pub(super) fn must_live(&self, entry: &Entry) -> bool {
        let expiry = self.values.get(entry);
        expiry.is_some_and(|expiry| expiry.is_guaranteed && self.now() < expiry.window.start)
    }

    /// Returns a violation for each value whose TTL has not ended and that a replica holds, but
    /// that reads do not return. Call this only once all clocks are right.
    pub(super) fn unreadable(&self, view: &MapView) -> Vec<MapViolation> {
        let loses = |write: &Held| {
            let wins = |other: &Held| {
                other.key == write.key && (other.stamp, other.origin) > (write.stamp, write.origin)
            };
            write.policy == Policy::LastWriteWins && view.held.iter().any(wins)
        };
        let with_ttl = view.held.iter().filter(|write| write.lifetime.is_some());
        let standing = with_ttl
            .filter(|write| !loses(write))
            .filter_map(Held::entry);
        standing
            .filter(|entry| self.must_live(entry) && !view.values().any(|read| read == *entry))
            .map(|(key, value)| MapViolation::NotTheLast {
                read: view.reads(&key).first().cloned(),
                key,
                written: Some(value),
            })
            .collect()
    }

    /// The first key that two replicas with equal hashes read differently, although none of its
    /// values is close to its expiry.
    pub(super) fn first_difference(&self, one: &MapView, other: &MapView) -> Option<String> {
        if one.summary != other.summary || one.read == other.read {
            return None;
        }
        let is_expiring = |key: &str| {
            let mut values = self.values.iter();
            values.any(|(entry, expiry)| entry.0 == key && expiry.window.contains(&self.now()))
        };
        let mut keys = one.read.iter().chain(&other.read).map(|(key, _)| key);
        keys.find(|key| one.reads(key) != other.reads(key) && !is_expiring(key))
            .cloned()
    }
}
