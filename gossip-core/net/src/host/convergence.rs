//! Convergence times of the member table.

use std::mem;
use std::time::Duration;

use gossip_core::hosting::{HostedLifecycle, HostedMembers};
use gossip_core::{Instant, Node};

use crate::api::durations::Durations;

/// Measures the time from a change in a node's member table until a gossip exchange finds a peer
/// with the same table, and the time since the last such exchange.
#[derive(Debug, Default)]
pub(crate) struct Convergence {
    /// The hash of the member table at the previous sample.
    hash: u128,
    /// The number of exchanges that had found equal tables at the previous sample.
    agreed: u64,
    /// When an exchange last found equal member tables, or else when the first peer appeared.
    /// `None` while the node has no live peer.
    settled: Option<Instant>,
    /// When the member table first changed after the last exchange that found equal tables.
    changed: Option<Instant>,
    times: Durations,
}

impl Convergence {
    /// Samples the node in O(1). The driver calls this in every turn of the event loop.
    pub(crate) fn look(&mut self, now: Instant, node: &Node) {
        self.compare(
            now,
            node.table_hash(),
            node.exchanges_in_agreement(),
            node.live_len(),
        );
    }

    /// The convergence times so far. Changes between two exchanges that found equal tables count
    /// once, from the first change.
    #[must_use]
    pub(crate) const fn times(&self) -> Durations {
        self.times
    }

    fn compare(&mut self, now: Instant, hash: u128, agreed: u64, live: usize) {
        let has_changed = mem::replace(&mut self.hash, hash) != hash;
        let has_agreed = mem::replace(&mut self.agreed, agreed) != agreed;
        if live < 2 {
            // There is no peer to converge with.
            (self.settled, self.changed) = (None, None);
            return;
        }
        if has_agreed {
            self.settled = Some(now);
        }
        self.settled.get_or_insert(now);
        if has_changed {
            // An exchange in the same turn may have preceded the change, so it does not count.
            self.changed.get_or_insert(now);
        } else if has_agreed && let Some(changed) = self.changed.take() {
            self.times.note(now - changed);
        }
    }

    /// The time since an exchange last found equal tables, or zero if there is no live peer.
    #[must_use]
    pub(crate) fn unsettled(&self, now: Instant) -> Duration {
        let settled = self.settled.map(|at| now - at);
        settled.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn convergence_ends_at_the_first_agreeing_exchange_after_the_last_change() {
        let mut convergence = Convergence::default();
        // The time in seconds, the hash, exchanges that agreed, and live members.
        let mut look = |second, hash, agreed, live| {
            let now = Instant::from_origin(Duration::from_secs(second));
            convergence.compare(now, hash, agreed, live);
            let times = convergence.times;
            (times.count(), times.sum().as_secs())
        };
        assert_eq!(look(1, 7, 0, 1), (0, 0), "no peers");
        assert_eq!(look(100, 8, 0, 2), (0, 0));
        assert_eq!(look(101, 8, 0, 2), (0, 0));
        assert_eq!(look(102, 9, 1, 2), (0, 0), "change and agreement");
        assert_eq!(look(103, 9, 2, 2), (1, 3));
        assert_eq!(look(200, 9, 3, 2), (1, 3), "nothing has changed");
        assert_eq!(look(201, 10, 3, 2), (1, 3));
        assert_eq!(look(202, 10, 4, 2), (2, 4));
    }

    #[test]
    fn unsettled_is_the_time_since_the_last_agreeing_exchange() {
        let mut convergence = Convergence::default();
        for (second, hash, agreed, live, expected) in [
            (1, 7, 0, 1, 0),
            (50, 8, 0, 2, 0),
            (53, 8, 0, 2, 3),
            (54, 8, 1, 2, 0),
            // A peer's table has changed, and this node rejects the update.
            (60, 8, 1, 2, 6),
            (61, 9, 2, 2, 0),
            (70, 9, 2, 1, 0),
        ] {
            let now = Instant::from_origin(Duration::from_secs(second));
            convergence.compare(now, hash, agreed, live);
            let unsettled = convergence.unsettled(now);
            assert_eq!(unsettled.as_secs(), expected, "at {second} s");
        }
    }
}
