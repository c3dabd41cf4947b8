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

use crate::base::time::{Instant, part};

/// The requests that begin within one such period share their priority.
const PRIORITY_PERIOD_MS: u128 = 16;

/// 2¹⁶ divided by the golden ratio. It spreads the priorities of any run of periods evenly, so a
/// caller with a fixed rhythm is neither favoured nor starved.
const PRIORITY_STEP: u16 = 40_503;

/// A request keeps its priority for this part of its timeout, which leaves its handler the rest.
const PRIORITY_TIMES_PER_TIMEOUT: u32 = 16;

/// The priority of a request. The lowest is served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Priority(u16);

impl Priority {
    /// The priority of a request that began at this time of its requester's clock.
    #[must_use]
    pub const fn at(began: Duration) -> Self {
        let period = began.as_millis().div_euclid(PRIORITY_PERIOD_MS);
        let [low, high, ..] = period.to_le_bytes();
        Self(u16::from_le_bytes([low, high]).wrapping_mul(PRIORITY_STEP))
    }
}

/// The requests that have recently joined an overloaded queue, by their keys in that queue.
#[derive(Debug)]
pub struct Priorities<K> {
    /// When each loses its priority.
    requests: BTreeMap<(Priority, K), Instant>,
}

impl<K> Default for Priorities<K> {
    fn default() -> Self {
        Self {
            requests: BTreeMap::new(),
        }
    }
}

impl<K: Copy + Ord> Priorities<K> {
    /// Adds a request. [Remove](Self::remove) it when it leaves its queue.
    pub fn insert(&mut self, now: Instant, priority: Priority, key: K, timeout: Duration) {
        let until = now + part(timeout, PRIORITY_TIMES_PER_TIMEOUT);
        self.requests.insert((priority, key), until);
    }

    /// Removes a request, if it is here.
    pub fn remove(&mut self, priority: Priority, key: K) {
        self.requests.remove(&(priority, key));
    }

    /// The request to serve next, if any still has its priority.
    pub fn first(&mut self, now: Instant) -> Option<K> {
        loop {
            let first = self.requests.first_entry()?;
            if now < *first.get() {
                return Some(first.key().1);
            }
            first.remove();
        }
    }
}
