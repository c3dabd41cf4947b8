//! The messages that one member has refused, by topic.
//!
//! A stalled topic retries one message per backoff, however many are waiting. Each receipt releases
//! two more, so the rate recovers exponentially and wastes at most two attempts per delivery.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::key_value::Key;
use crate::base::time::Instant;

const INITIAL_STALL_DELAY: Duration = Duration::from_millis(20);

const STALL_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 6,
};

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Stalls {
    by_topic: BTreeMap<Key, Stall>,
    by_time: BTreeSet<(Instant, Key)>,
}

#[derive(Debug)]
struct Stall {
    /// Never empty.
    serials: BTreeSet<u64>,
    attempts: u32,
    due: Instant,
}

impl Stalls {
    /// Holds back a message that has been refused `earlier` times before this refusal.
    pub(super) fn park(&mut self, now: Instant, topic: &Key, serial: u64, earlier: u32) {
        match self.by_topic.get_mut(topic) {
            Some(stall) => drop(stall.serials.insert(serial)),
            None => self.schedule(now, topic, [serial].into(), earlier),
        }
    }

    pub(super) fn remove(&mut self, topic: &Key, serial: u64) {
        if let Some(stall) = self.by_topic.get_mut(topic) {
            stall.serials.remove(&serial);
            if stall.serials.is_empty() {
                self.take(topic);
            }
        }
    }

    /// When the next message is to be retried. `None` if no topic is stalled.
    pub(super) fn due(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Takes the oldest message of a topic whose backoff has elapsed.
    pub(super) fn poll(&mut self, now: Instant) -> Option<u64> {
        let (_, topic) = self.by_time.first().filter(|(at, _)| *at <= now)?.clone();
        let mut stall = self.take(&topic)?;
        let serial = stall.serials.pop_first();
        self.schedule(now, &topic, stall.serials, stall.attempts.saturating_add(1));
        serial
    }

    /// Takes the messages that a receipt for this topic releases, and resets its backoff.
    pub(super) fn on_receipt(&mut self, now: Instant, topic: &Key) -> [Option<u64>; 2] {
        let mut serials = self.take(topic).map(|it| it.serials).unwrap_or_default();
        let released = [serials.pop_first(), serials.pop_first()];
        self.schedule(now, topic, serials, 0);
        released
    }

    pub(super) fn serials(&self) -> impl Iterator<Item = u64> {
        let stalls = self.by_topic.values();
        stalls.flat_map(|stall| stall.serials.iter().copied())
    }

    fn take(&mut self, topic: &Key) -> Option<Stall> {
        let (topic, stall) = self.by_topic.remove_entry(topic)?;
        self.by_time.remove(&(stall.due, topic));
        Some(stall)
    }

    fn schedule(&mut self, now: Instant, topic: &Key, serials: BTreeSet<u64>, attempts: u32) {
        if serials.is_empty() {
            return;
        }
        let due = now + STALL_BACKOFF.delay(INITIAL_STALL_DELAY, attempts);
        let stall = Stall {
            serials,
            attempts,
            due,
        };
        self.by_time.insert((due, topic.clone()));
        self.by_topic.insert(topic.clone(), stall);
    }
}
