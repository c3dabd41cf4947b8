//! Checks that replication keeps up with a sustained write load.
//!
//! Writes must propagate even if the load never stops. After a trial's cluster has converged, nodes
//! therefore keep writing in a connected network with light loss, and each write must reach all
//! nodes within a bound.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::replica::Origin;
use gossip_core::{Config, Dissemination, Key, Node, NodeId, Policy, Stamp};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::random::choose;
use super::writes::{Target, Writes, draw_rate};
use crate::invariant::{Deadline, MapViolation, Mark, Timings, Violation};
use crate::num::amount;
use crate::sim::network::Delay;
use crate::sim::{Finding, HostId, Time, World, nanos};
use crate::stats::Sample;

/// A sustained write load, with its latency bounds. Each bound is a [`Deadline`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sustained {
    /// The writes.
    pub writes: Writes,
    /// The duration of the load.
    pub lasts: Duration,
    /// The fraction of datagrams lost.
    pub loss: f64,
    /// The maximum latency of any write to all nodes.
    pub bound: Duration,
    /// The bound on the p90 latency, if writes are pushed.
    pub soon: Option<Duration>,
}

/// The accepted probability that a write exceeds the bound by chance.
const MISS_PROBABILITY: f64 = 1e-9;

/// The maximum duration of the load, which keeps runs short.
const MAX_DURATION: Duration = Duration::from_secs(100);

/// Draws a load that outlasts its latency bound, in order to catch replication that stalls until
/// the writes stop.
pub(super) fn draw_sustained(
    rng: &mut ChaCha8Rng,
    config: &Config,
    hosts: usize,
    datacenters: usize,
    delay: &Delay,
) -> Option<Sustained> {
    let loss = *choose(rng, &[0.0, 0.05, 0.1, 0.2]);
    let bound = max_latency(config, hosts, datacenters, loss);
    let lasts = bound * 5 / 4;
    let (moments, at_once) = draw_rate(rng, lasts, hosts, delta_capacity(lasts, delay));
    let writes = Writes::draw(rng, moments, at_once);
    let soon = p90_bound(config, hosts, &writes, loss, delay);
    (lasts < MAX_DURATION).then_some(Sustained {
        writes,
        lasts,
        loss,
        bound,
        soon,
    })
}

/// The time within which a write must reach all nodes by anti-entropy alone.
///
/// An exchange delivers a write if four datagrams in a row arrive: the SYN, the differences, the
/// request and the first part of the delta. A fraction `(1 - loss)^4` of the `contacts` exchanges
/// per round therefore succeeds. The number of nodes with the write doubles with each successful
/// exchange. A remaining node then misses it for `k` rounds with the probability `exp(-k * contacts
/// * (1 - loss)^4)`, which must be below [`MISS_PROBABILITY`].
///
/// Between datacenters, each bridge contacts one other per round, and a write spreads three times:
/// locally, among the bridges and remotely. One more round passes before the first exchange.
pub(super) fn max_latency(
    config: &Config,
    hosts: usize,
    datacenters: usize,
    loss: f64,
) -> Duration {
    let arrives = (1.0 - loss).powi(4);
    let others = hosts.saturating_sub(1).max(1);
    let (contacts, times) = if datacenters > 1 {
        (1, 3.0)
    } else {
        (usize::from(config.fanout).min(others), 1.0)
    };
    let meets = -MISS_PROBABILITY.ln() / (amount(contacts) * arrives);
    let doubles = amount(hosts).log2() / arrives;
    let rounds = (times * (meets + doubles)).ceil() + 1.0;
    config.interval.mul_f64(rounds)
}

/// The latency that tiny map steps add in the trials that have them. On each hop, the sender may
/// build a live set and the receiver merge it, at one step per millisecond (rule M5b).
pub(super) fn stepping_time(world: &World) -> Duration {
    const UNITS_PER_WRITE: usize = 16;
    let hosts = world.hosts();
    let steps = hosts.iter().filter_map(|host| {
        Some(
            host.node()?
                .map()
                .writes()
                .div_ceil(host.map_step?.div_ceil(UNITS_PER_WRITE)),
        )
    });
    let hops = amount(hosts.len()).log2().ceil();
    Duration::from_millis(2).mul_f64(hops * amount(steps.max().unwrap_or(0)))
}

/// The bound on the p90 latency of pushed writes.
///
/// It is the longest of half an interval, the time to traverse a push tree and, with loss, the time
/// for one repair. A batch travels along a single tree, so in a large cluster more than a tenth of
/// all writes need a repair. There is no bound:
///
/// - for attributes, because a node does not advertise its last write;
/// - with loss and fewer than [`MIN_MOMENTS`] write times, where chance may delay a tenth of them;
/// - with so much loss that repairs are lost too;
/// - if a write may exceed a datagram and so is not pushed, as with many siblings or a low path
///   MTU.
fn p90_bound(
    config: &Config,
    hosts: usize,
    writes: &Writes,
    loss: f64,
    delay: &Delay,
) -> Option<Duration> {
    let is_pushed = config.dissemination == Dissemination::Eager && config.push_trees > 1;
    let is_short = config.max_datagram >= 1400 && writes.to == Target::Map(Policy::LastWriteWins);
    let are_many = loss <= 0.0 || writes.moments >= MIN_MOMENTS;
    let repaired = if loss > 0.0 {
        REPAIR_DELAY + delay.longest() * REPAIR_HOPS
    } else {
        Duration::ZERO
    };
    let pushed =
        (delay.longest() + RELAY_DELAY) * push_hops(hosts, config.push_fanout) + RELAY_DELAY;
    (is_pushed && is_short && are_many && loss <= 0.05)
        .then_some((config.interval / 2).max(pushed).max(repaired))
}

/// The hops of a push: one to another datacenter, and one for each level of the tree.
fn push_hops(hosts: usize, fanout: u8) -> u32 {
    let levels = hosts.saturating_sub(1).checked_ilog(usize::from(fanout));
    levels.map_or(0, |levels| levels + 1) + 1
}

/// How long each relay waits to batch updates (rule P5).
const RELAY_DELAY: Duration = Duration::from_millis(5);

/// The minimum number of write times for a p90 under loss. Simultaneous writes share datagrams, so
/// they count as one sample.
const MIN_MOMENTS: u32 = 50;

/// The timers of one repair: 50 ms until an idle writer advertises its last batch, and 15 ms until
/// a receiver requests it.
const REPAIR_DELAY: Duration = Duration::from_millis(65);

/// The hops until a lost batch has reached all nodes: four along a tree that crosses datacenters,
/// one for the advertisement, two for the request and its response, and two for a retry.
const REPAIR_HOPS: u32 = 9;

/// The percentile that [`Sustained::soon`] bounds.
const PERCENTILE: usize = 90;

/// The number of writes that deltas can reliably deliver within `span`.
///
/// A request yields 16 datagrams after one round trip. Lost ones are requested again after three
/// more, and arrive after another. In the worst case, a write with its causal context fills a
/// datagram. Half of this capacity is reserved for earlier writes.
fn delta_capacity(span: Duration, delay: &Delay) -> u64 {
    const DATAGRAMS: u64 = 16;
    const ROUND_TRIPS: u64 = 5;
    let rtt = nanos(delay.longest()).saturating_mul(2).max(1);
    let windows = nanos(span).div_euclid(rtt.saturating_mul(ROUND_TRIPS));
    windows.saturating_mul(DATAGRAMS / 2)
}

/// A write that has not reached all nodes.
#[derive(Debug)]
struct Unread {
    at: Time,
    dot: Dot,
    by: Vec<HostId>,
}

/// The position of a write in its writer's log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Dot {
    Map(Origin, u64),
    Attribute(NodeId, Mark),
}

impl Dot {
    fn is_known(self, node: &Node) -> bool {
        match self {
            Self::Map(origin, version) => node.map().frontier(origin) >= version,
            Self::Attribute(id, mark) => mark_of(node, id).is_some_and(|known| known >= mark),
        }
    }
}

fn mark_of(node: &Node, id: NodeId) -> Option<Mark> {
    let member = node.member(id)?;
    Some(Mark {
        generation: member.generation(),
        frontier: member.frontier(),
    })
}

/// A last-write-wins write that no other has replaced. A read returns the one with the highest
/// stamp.
#[derive(Debug)]
struct Last {
    stamp: Stamp,
    origin: Origin,
    version: u64,
    value: Option<Vec<u8>>,
}

/// Tracks how long each write of a load takes to reach all nodes.
#[derive(Debug)]
pub(super) struct LatencyTracker {
    bound: Duration,
    readers: Vec<HostId>,
    unread: Vec<Unread>,
    last: BTreeMap<Key, Vec<Last>>,
    /// The latency of each write that has reached all nodes, in seconds.
    latencies: Vec<f64>,
    pub(super) late: Option<Finding>,
}

impl LatencyTracker {
    pub(super) fn new(bound: Duration, readers: Vec<HostId>) -> Self {
        Self {
            bound,
            readers,
            unread: Vec::new(),
            last: BTreeMap::new(),
            latencies: Vec::new(),
            late: None,
        }
    }

    /// The latest position in a node's own map log or attribute log.
    pub(super) fn own_position(world: &World, writer: HostId, to: Target) -> Option<Dot> {
        let node = world.host(writer).node()?;
        match to {
            Target::Map(_) => {
                let own = node.map().own();
                Some(Dot::Map(own, node.map().frontier(own)))
            }
            Target::Attributes => {
                let id = node.id();
                Some(Dot::Attribute(id, mark_of(node, id)?))
            }
        }
    }

    /// Records an accepted command. `before` is the previous position of the node's log, which a
    /// delete of an absent key does not change.
    pub(super) fn wrote(
        &mut self,
        world: &World,
        writer: HostId,
        to: Target,
        key: Option<Key>,
        before: Option<Dot>,
    ) {
        let after = Self::own_position(world, writer, to);
        let Some((node, dot)) = world.host(writer).node().zip(after) else {
            return;
        };
        if after == before {
            return;
        }
        let by = self.readers.iter().copied();
        self.unread.push(Unread {
            at: world.now(),
            dot,
            by: by.filter(|reader| *reader != writer).collect(),
        });
        if to == Target::Map(Policy::LastWriteWins)
            && let Some(key) = key
        {
            self.note_last(node, key, before);
        }
    }

    fn note_last(&mut self, node: &Node, key: Key, before: Option<Dot>) {
        let own = node.map().own();
        let after = match before {
            Some(Dot::Map(origin, version)) if origin == own => version,
            _ => 0,
        };
        // The same call may also write covering tombstones, which have earlier stamps (rule M16).
        let new = node.map().held().filter(|(origin, write)| {
            *origin == own && write.version > after && write.key_text() == key.as_str()
        });
        let Some((origin, write)) = new.max_by_key(|(_, write)| write.stamp) else {
            // A full map has collected the tombstone in the call that wrote it.
            if node.get(&key).is_none()
                && let Some(concurrent) = self.last.get_mut(&key)
            {
                concurrent.retain(|last| !Dot::Map(last.origin, last.version).is_known(node));
            }
            return;
        };
        // A write replaces those that its writer knew, even one with a higher stamp from a fast
        // clock.
        let concurrent = self.last.entry(key).or_default();
        concurrent.retain(|last| !Dot::Map(last.origin, last.version).is_known(node));
        concurrent.push(Last {
            stamp: write.stamp,
            origin,
            version: write.version,
            value: write.value.map(<[u8]>::to_vec),
        });
    }

    /// Records which writes a node has after an input.
    pub(super) fn observe(&mut self, world: &World, reader: HostId) {
        let Some(node) = world.host(reader).node() else {
            return;
        };
        let now = world.now();
        let latencies = &mut self.latencies;
        self.unread.retain_mut(|write| {
            write
                .by
                .retain(|other| *other != reader || !write.dot.is_known(node));
            if write.by.is_empty() {
                latencies.push(now.since(write.at).as_secs_f64());
            }
            !write.by.is_empty()
        });
        let (first, limit) = (self.unread.first(), self.bound * Deadline::MAX_RATIO);
        if let Some(late) = first.filter(|late| now.since(late.at) > limit)
            && let Some(host) = late.by.first()
        {
            self.late.get_or_insert(Finding {
                at: now,
                host: *host,
                violation: Violation::Late {
                    age: now.since(late.at),
                    limit,
                },
            });
        }
    }

    pub(super) fn is_all_read(&self) -> bool {
        self.unread.is_empty()
    }

    /// Checks the p90 latency, and that all nodes read the last write of each key.
    pub(super) fn finish(
        self,
        world: &World,
        sustained: &Sustained,
        timings: &mut Timings,
    ) -> Vec<Finding> {
        let mut found: Vec<Finding> = self.late.into_iter().collect();
        let finding = |host, violation| Finding {
            at: world.now(),
            host,
            violation,
        };
        let latencies: Sample = self.latencies.iter().copied().collect();
        let unread = self.unread.iter().find(|write| !write.by.is_empty());
        let pending = unread.map(|write| world.now().since(write.at));
        if let Some(worst) = latencies.max().map(Duration::from_secs_f64).max(pending) {
            timings.record(Deadline::WriteLatency, worst, self.bound);
        }
        let p90 = latencies
            .percentile(PERCENTILE)
            .map(Duration::from_secs_f64);
        if let (Some(late), Some(soon), Some(host)) = (p90, sustained.soon, self.readers.first()) {
            timings.record(Deadline::PushLatency, late, soon);
            let limit = soon * Deadline::MAX_RATIO;
            if late > limit {
                found.push(finding(*host, Violation::Slow { late, limit }));
            }
        }
        if !found.is_empty() {
            return found;
        }
        for host in &self.readers {
            let Some(node) = world.host(*host).node() else {
                continue;
            };
            for (key, concurrent) in &self.last {
                let last = concurrent
                    .iter()
                    .max_by_key(|last| (last.stamp, last.origin));
                let written = last.and_then(|last| last.value.clone());
                let read = node.get(key).map(|reading| reading.value.to_vec());
                if read != written {
                    let key = key.as_str().to_owned();
                    let wrong = MapViolation::NotTheLast { key, written, read };
                    found.push(finding(*host, wrong.into()));
                }
            }
        }
        found
    }
}

impl fmt::Display for Sustained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "then, for {:?} with a loss of {}, {}; all are read within {:?}",
            self.lasts, self.loss, self.writes, self.bound
        )
    }
}
