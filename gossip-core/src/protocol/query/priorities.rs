//! Chooses which new requests an overloaded queue serves (rule Q12).
//!
//! A handler that asks several members needs all their answers. If each of them served its newest
//! request, each would drop different ones, and hardly any handler would succeed. Requests that
//! began together therefore get the same priority in every queue.

#![cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]

use alloc::collections::BTreeMap;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use crate::base::time::{Instant, part};

/// The requests that begin within one such period share their priority.
const PRIORITY_PERIOD_MS: u128 = 16;

/// A request keeps its priority for this part of its timeout, which leaves its handler the rest.
const PRIORITY_TIMES_PER_TIMEOUT: u32 = 16;

/// The requests that have recently joined an overloaded queue, by their keys in that queue.
#[derive(Debug)]
pub struct Priorities<K> {
    /// When each loses its priority. The lowest is served first.
    requests: BTreeMap<(u64, K), Instant>,
    /// Whether the last turn went to one of them.
    had_turn: bool,
}

impl<K> Default for Priorities<K> {
    fn default() -> Self {
        Self {
            requests: BTreeMap::new(),
            had_turn: false,
        }
    }
}

impl<K: Copy + Ord> Priorities<K> {
    /// Adds a request that `began` at that time of its requester's clock. [Remove](Self::remove) it
    /// when it leaves its queue.
    pub fn insert(&mut self, now: Instant, began: Duration, key: K, timeout: Duration) {
        let until = now + part(timeout, PRIORITY_TIMES_PER_TIMEOUT);
        self.requests.insert((priority(began), key), until);
    }

    /// Removes a request, if it is here.
    pub fn remove(&mut self, began: Duration, key: K) {
        if !self.requests.is_empty() {
            self.requests.remove(&(priority(began), key));
        }
    }

    /// The request to serve next, if any still has its priority. Until `oldest_stale_at`, the oldest
    /// request of the queue gets every second turn, so that short timeouts do not starve long ones.
    pub fn next_turn(&mut self, now: Instant, oldest_stale_at: Instant) -> Option<K> {
        let is_turn_of_oldest = self.had_turn && now < oldest_stale_at;
        let first = self.first(now).filter(|_| !is_turn_of_oldest);
        self.had_turn = first.is_some();
        first
    }

    fn first(&mut self, now: Instant) -> Option<K> {
        loop {
            let first = self.requests.first_entry()?;
            if now < *first.get() {
                return Some(first.key().1);
            }
            first.remove();
        }
    }
}

/// A hash, because a linear function would starve callers with certain rhythms.
fn priority(began: Duration) -> u64 {
    let period = began.as_millis().div_euclid(PRIORITY_PERIOD_MS);
    SipHasher13::new().hash(&period.to_le_bytes())
}
