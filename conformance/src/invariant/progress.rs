//! Progress: a connected node catches up in a time that follows from sizes and bandwidths.
//!
//! When a node lacks values that members hold, it gets a deadline for all of them:
//!
//! - [`TRANSFER_FACTOR`] times the transfer time of all values that members store and it does not.
//!   The rate for a value is that of the node's downlink, or its share of a holder's uplink if
//!   that is lower, less the loss rate. That uplink is the slowest holder's, but at least the
//!   fastest one's divided by [`SOURCE_FACTOR`]. All other nodes share it equally, including those
//!   that start meanwhile. Writes accepted later extend the deadline likewise.
//!   Under loss, the rate is at most that of a TCP connection on the same path.
//! - [`ROUND_TRIPS`] round trips and [`INTERVALS`] intervals, and as much again per 10 % of loss.
//!
//! No guarantee states this deadline, so a run fails only at [`Deadline::MAX_RATIO`] times it.

use core::fmt;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::NodeId;

use super::deadlines::{Deadline, Timings};
use super::ledger::{Ledger, Reads};
use crate::num::{amount, real};

/// Allows for headers, acknowledgements, other traffic and a transfer that is already running.
const TRANSFER_FACTOR: f64 = 3.0;
/// A node need not change to a source that is less than this many times as fast (rule M6i).
const SOURCE_FACTOR: u64 = 3;
/// Allows for the requests, slow start and retransmissions of two consecutive transfers.
const ROUND_TRIPS: u32 = 20;
/// Allows for finding a source, and for changing to a faster one.
const INTERVALS: u32 = 10;

/// The default `safe_datagram`, and the minimum retransmission timeout of Linux.
const SEGMENT_BYTES: f64 = 1200.0;
const MIN_TCP_TIMEOUT: Duration = Duration::from_millis(200);

/// The properties of a network that all nodes share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    pub(crate) interval: Duration,
    /// The longest round trip, without queueing.
    pub(crate) rtt: Duration,
    /// The fraction of datagrams that is lost at random.
    pub(crate) loss: f64,
}

impl Conditions {
    /// The bytes per second of a TCP connection, by the throughput equation of RFC 5348, 3.1. It is
    /// infinite without loss.
    fn tcp_rate(self) -> f64 {
        let (p, rtt) = (self.loss, self.rtt.as_secs_f64());
        let timeout = MIN_TCP_TIMEOUT.max(4 * self.rtt).as_secs_f64();
        let timeouts = 3.0 * (3.0 * p / 8.0).sqrt() * p * (1.0 + 32.0 * p * p);
        SEGMENT_BYTES / (rtt * (2.0 * p / 3.0).sqrt() + timeout * timeouts)
    }
}

/// A running node. Rates are in bytes per second.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) id: NodeId,
    pub(crate) uplink: u64,
    pub(crate) downlink: u64,
    pub(crate) reads: Reads,
    /// The writes whose values it stores, including those that a concurrent write hides.
    pub(crate) held: BTreeSet<usize>,
    /// The members that it should catch up with: those it considers live, unless it is leaving.
    pub(crate) sources: Vec<NodeId>,
    /// Whether it is leaving. Its values then compete with the others, but have no deadline.
    pub(crate) is_leaving: bool,
}

/// A node that has not caught up within [`Deadline::MAX_RATIO`] times its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowCatchUp {
    /// The bytes of the values that it lacked at first.
    pub bytes: u64,
    /// The time that it had for them.
    pub allowed: Duration,
    /// The number of a write that it still lacks.
    pub write: usize,
}

/// The values that one node is expected to fetch.
#[derive(Debug)]
struct Backlog {
    since: Duration,
    bytes: u64,
    writes: BTreeSet<usize>,
    /// The bytes that have to pass an uplink, by its rate.
    transfers: BTreeMap<u64, u64>,
    /// The node's downlink rate, and the number of nodes that share each uplink.
    downlink: u64,
    receivers: usize,
}

/// The deadlines of all nodes that are behind.
#[derive(Debug)]
pub(crate) struct Progress {
    conditions: Conditions,
    /// The size of each write, by its number in the [`Ledger`].
    sizes: Vec<u64>,
    backlogs: BTreeMap<NodeId, Backlog>,
    timings: Timings,
}

impl Progress {
    pub(crate) fn new(conditions: Conditions) -> Self {
        Self {
            conditions,
            sizes: Vec::new(),
            backlogs: BTreeMap::new(),
            timings: Timings::default(),
        }
    }

    pub(crate) const fn timings(&self) -> &Timings {
        &self.timings
    }

    /// Records an accepted write, which competes with the transfers to all other nodes.
    pub(crate) fn on_write(&mut self, writer: NodeId, uplink: u64, size: u64) {
        self.sizes.push(size);
        for (_, backlog) in self.backlogs.iter_mut().filter(|(id, _)| **id != writer) {
            backlog.allow(size, uplink);
        }
    }

    /// Cancels all deadlines, because a node has stopped or become unreachable.
    pub(crate) fn on_interruption(&mut self) {
        self.backlogs.clear();
    }

    /// Checks the deadlines, and sets one for each node that is behind and has none. Call this
    /// periodically while the nodes can reach each other.
    pub(crate) fn check(
        &mut self,
        now: Duration,
        ledger: &Ledger,
        replicas: &[Replica],
    ) -> Option<(NodeId, SlowCatchUp)> {
        for replica in replicas {
            let earlier = self.backlogs.remove(&replica.id);
            if replica.sources.is_empty() {
                continue;
            }
            let remaining = earlier.and_then(|mut backlog| {
                (backlog.writes).retain(|write| ledger.is_missing(now, &replica.reads, *write));
                (!backlog.writes.is_empty()).then_some(backlog)
            });
            let new = || self.backlog(now, ledger, replica, replicas);
            let mut backlog = remaining.unwrap_or_else(new);
            backlog.receivers = backlog.receivers.max(replicas.len() - 1);
            let Some(&write) = backlog.writes.first() else {
                continue;
            };
            let (taken, deadline) = (now - backlog.since, backlog.allowed(self.conditions));
            self.timings.record(Deadline::CatchUp, taken, deadline);
            let allowed = deadline * Deadline::MAX_RATIO;
            if taken > allowed {
                let slow = SlowCatchUp {
                    bytes: backlog.bytes,
                    allowed,
                    write,
                };
                return Some((replica.id, slow));
            }
            self.backlogs.insert(replica.id, backlog);
        }
        None
    }

    /// What a node lacks now, and the time that it has for that.
    fn backlog(&self, now: Duration, ledger: &Ledger, node: &Replica, all: &[Replica]) -> Backlog {
        let (mut writes, mut uplinks) = (BTreeSet::new(), BTreeMap::new());
        for source in all {
            let is_source = node.sources.contains(&source.id);
            if !is_source && !source.is_leaving {
                continue;
            }
            for write in source.held.difference(&node.held) {
                let (slowest, fastest) = uplinks.entry(*write).or_insert((u64::MAX, 0));
                *slowest = source.uplink.min(*slowest);
                *fastest = source.uplink.max(*fastest);
                if is_source && ledger.is_missing(now, &node.reads, *write) {
                    writes.insert(*write);
                }
            }
        }
        let mut backlog = Backlog {
            since: now,
            bytes: 0,
            writes,
            transfers: BTreeMap::new(),
            downlink: node.downlink,
            receivers: all.len() - 1,
        };
        for (write, (slowest, fastest)) in uplinks {
            let size = self.sizes.get(write).copied().unwrap_or(0);
            backlog.bytes += size;
            backlog.allow(size, slowest.max(fastest / SOURCE_FACTOR));
        }
        backlog
    }
}

impl Backlog {
    /// Adds the time for a value that comes over this uplink.
    fn allow(&mut self, size: u64, uplink: u64) {
        *self.transfers.entry(uplink).or_default() += size;
    }

    fn allowed(&self, conditions: Conditions) -> Duration {
        let seconds = self.transfers.iter().map(|(uplink, size)| {
            let rate = real(self.downlink).min(real(*uplink) / amount(self.receivers));
            real(*size) / (rate * (1.0 - conditions.loss)).min(conditions.tcp_rate())
        });
        let latency = conditions.rtt * ROUND_TRIPS + conditions.interval * INTERVALS;
        latency.mul_f64(1.0 + 10.0 * conditions.loss)
            + Duration::from_secs_f64(TRANSFER_FACTOR * seconds.sum::<f64>())
    }
}

impl fmt::Display for SlowCatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "did not catch up with {} bytes within {:.1?}, and still lacks write {}",
            self.bytes, self.allowed, self.write
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariant::Change;
    use crate::testkit::{MILLI, SECOND, key};

    const HOLDER: NodeId = NodeId::from_u64(1);
    const READER: NodeId = NodeId::from_u64(2);
    const RATE: u64 = 10_000;

    /// A reader that lacks 100 kB at time 0. Its deadline is 30 s of transfer plus 12 s of latency.
    struct Case {
        progress: Progress,
        ledger: Ledger,
        replicas: Vec<Replica>,
    }

    fn replica(id: NodeId, uplink: u64, reads: Reads, sources: &[NodeId]) -> Replica {
        let (downlink, sources) = (100 * RATE, sources.to_vec());
        Replica {
            id,
            uplink,
            downlink,
            held: reads.values().copied().collect(),
            reads,
            sources,
            is_leaving: false,
        }
    }

    impl Case {
        fn new(loss: f64) -> Self {
            let conditions = Conditions {
                interval: SECOND,
                rtt: 100 * MILLI,
                loss,
            };
            let mut case = Self {
                progress: Progress::new(conditions),
                ledger: Ledger::default(),
                replicas: vec![
                    replica(HOLDER, RATE, Reads::new(), &[READER]),
                    replica(READER, RATE, Reads::new(), &[HOLDER]),
                ],
            };
            case.write("a", 100_000);
            case
        }

        fn write(&mut self, name: &str, size: u64) {
            let number = self.ledger.next_number();
            self.replicas[0].reads.insert(key(name), number);
            self.replicas[0].held.insert(number);
            self.ledger.on_write(HOLDER, key(name), Change::Put);
            self.progress.on_write(HOLDER, RATE, size);
        }

        /// The first of these seconds at which the reader has missed its deadline.
        fn misses_at(&mut self, mut seconds: core::ops::Range<u32>) -> Option<u32> {
            seconds.find(|second| {
                let now = SECOND * *second + MILLI * u32::from(*second > 0);
                let found = self.progress.check(now, &self.ledger, &self.replicas);
                assert_eq!(found, None);
                self.progress.timings().ratio(Deadline::CatchUp) > Some(1.0)
            })
        }
    }

    #[test]
    fn a_stalled_node_is_reported_at_a_multiple_of_its_deadline() {
        let mut case = Case::new(0.0);
        assert_eq!(case.misses_at(0..100), Some(42));
        for (second, reported) in [(209, None), (211, Some(READER))] {
            let found = (case.progress).check(SECOND * second, &case.ledger, &case.replicas);
            assert_eq!(found.map(|(node, _)| node), reported);
        }
    }

    #[test]
    fn a_node_that_catches_up_in_time_is_not_reported() {
        let mut case = Case::new(0.0);
        assert_eq!(case.misses_at(0..42), None);
        case.replicas[1].reads = case.replicas[0].reads.clone();
        assert_eq!(case.misses_at(42..200), None);
    }

    #[test]
    fn loss_and_concurrent_writes_extend_the_deadline() {
        assert_eq!(Case::new(0.1).misses_at(0..100), Some(58));
        let mut case = Case::new(0.0);
        assert_eq!(case.misses_at(0..10), None);
        case.write("b", 10_000);
        assert_eq!(case.misses_at(10..100), Some(45));
    }

    /// TCP carries 21 kB/s at an RTT of 100 ms and 10 % loss.
    #[test]
    fn under_loss_a_fast_link_counts_with_the_rate_of_tcp() {
        for (loss, deadline) in [(0.0, 13), (0.1, 39)] {
            let mut case = Case::new(loss);
            case.replicas[0].uplink = 100 * RATE;
            assert_eq!(case.misses_at(0..100), Some(deadline));
        }
    }

    #[test]
    fn only_a_much_faster_holder_shortens_the_deadline() {
        for (speedup, deadline) in [(1, 72), (3, 72), (30, 18)] {
            let mut case = Case::new(0.0);
            let (fast, reads) = (NodeId::from_u64(3), case.replicas[0].reads.clone());
            case.replicas
                .push(replica(fast, speedup * RATE, reads, &[]));
            case.replicas[1].sources.push(fast);
            assert_eq!(case.misses_at(0..100), Some(deadline));
        }
    }

    #[test]
    fn a_value_that_a_concurrent_write_hides_still_needs_its_time() {
        let mut case = Case::new(0.0);
        case.write("a", 0);
        case.replicas[1].reads.insert(key("a"), 1);
        case.write("b", 0);
        assert_eq!(case.misses_at(0..100), Some(42));
    }

    #[test]
    fn a_node_that_starts_meanwhile_takes_its_share_of_the_uplink() {
        let mut case = Case::new(0.0);
        assert_eq!(case.misses_at(0..10), None);
        (case.replicas).push(replica(NodeId::from_u64(3), RATE, Reads::new(), &[]));
        assert_eq!(case.misses_at(10..100), Some(72));
    }

    #[test]
    fn an_interruption_restarts_the_deadline() {
        let mut case = Case::new(0.0);
        assert_eq!(case.misses_at(0..40), None);
        case.progress.on_interruption();
        assert_eq!(case.misses_at(40..100), Some(83));
    }
}
