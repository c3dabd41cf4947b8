//! Checks that replication keeps up with a sustained write load.
//!
//! Writes must propagate even if the load never stops. After a plan's cluster has converged, nodes
//! therefore keep writing in a connected network with light loss, and each write must reach all
//! nodes within a bound.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use gossip_core::replica::Origin;
use gossip_core::{Config, Dissemination, Key, Node, NodeId, Policy, Stamp};
use rand_chacha::ChaCha8Rng;

use super::random::choose;
use super::writes::{Target, Writes, draw_rate};
use crate::invariant::{MapViolation, Mark, Violation};
use crate::num::amount;
use crate::sim::network::Delay;
use crate::sim::{Finding, HostId, Time, World, nanos};
use crate::stats::Sample;

/// A sustained write load, with its latency bounds.
#[derive(Clone, Debug, PartialEq)]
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

/// The probability with which a write may be later than the bound by chance.
const CHANCE: f64 = 1e-9;

/// The longest stream, so that a simulation has time for it.
const LONGEST: Duration = Duration::from_secs(100);

/// Draws a stream that lasts somewhat longer than its bound: what stops until the writing stops is found.
pub(super) fn draw_sustained(
    rng: &mut ChaCha8Rng,
    config: &Config,
    hosts: usize,
    datacenters: usize,
    delay: &Delay,
) -> Option<Sustained> {
    let loss = *choose(rng, &[0.0, 0.05, 0.1, 0.2]);
    let bound = reach(config, hosts, datacenters, loss);
    let lasts = bound * 5 / 4;
    let (moments, at_once) = draw_rate(rng, lasts, hosts, most(lasts, delay));
    let writes = Writes::draw(rng, moments, at_once);
    let soon = soon(config, hosts, &writes, loss, delay);
    (lasts < LONGEST).then_some(Sustained {
        writes,
        lasts,
        loss,
        bound,
        soon,
    })
}

/// How long after a write all must have read it, though pushes may not help at all.
///
/// An exchange brings what a node lacks if four datagrams in a row arrive: the SYN, what differs, the request
/// and the first part of the delta. So of `contacts` exchanges a round, a share of `(1 - loss)^4` succeeds. The
/// nodes that know a write double in as many rounds as one exchange takes to succeed. Then each of the last ones
/// meets one that knows it. It does not for `k` rounds with a probability of
/// `exp(-k * contacts * (1 - loss)^4)`, which shall be less than [`CHANCE`]. Of several datacenters only bridges
/// meet, each one other in a round, so that a write spreads three times: at home, among bridges and at the other
/// end. One round is the time until the first exchange.
pub(super) fn reach(config: &Config, hosts: usize, datacenters: usize, loss: f64) -> Duration {
    let arrives = (1.0 - loss).powi(4);
    let others = hosts.saturating_sub(1).max(1);
    let (contacts, times) = if datacenters > 1 {
        (1, 3.0)
    } else {
        (usize::from(config.fanout).min(others), 1.0)
    };
    let meets = -CHANCE.ln() / (amount(contacts) * arrives);
    let doubles = amount(hosts).log2() / arrives;
    let rounds = (times * (meets + doubles)).ceil() + 1.0;
    config.interval.mul_f64(rounds)
}

/// How long after a write all must mostly have read it, where it is pushed: half an interval, so that few writes
/// wait for an exchange, or as long as the way down a tree takes. Where datagrams are lost, it may be as long as repairing
/// once takes, if that is longer: a
/// run goes down one tree, so that somebody lacks more than one in ten of the writes of a large cluster. It is not
/// asked
/// - of attributes, since no node tells of its latest ones when no further ones come,
/// - where some are lost and they are written at fewer than [`MOMENTS`] moments, of which chance may delay one in ten,
/// - where so much is lost that repairs are lost, too, or
/// - where writes grow longer than a datagram, since a write that names many others is not pushed then. That is so in
///   plans with narrow paths, too.
fn soon(
    config: &Config,
    hosts: usize,
    writes: &Writes,
    loss: f64,
    delay: &Delay,
) -> Option<Duration> {
    let is_pushed = config.dissemination == Dissemination::Eager && config.push_trees > 1;
    let is_short = config.max_datagram >= 1400 && writes.to == Target::Map(Policy::LastWriteWins);
    let are_many = loss <= 0.0 || writes.moments >= MOMENTS;
    let repaired = if loss > 0.0 {
        REPAIRED + delay.longest() * HOPS
    } else {
        Duration::ZERO
    };
    let pushed = (delay.longest() + RELAYED) * ways(hosts, config.push_fanout) + RELAYED;
    (is_pushed && is_short && are_many && loss <= 0.05)
        .then_some((config.interval / 2).max(pushed).max(repaired))
}

/// How often a push is on its way: once to another datacenter, and once for each level of a tree.
fn ways(hosts: usize, fanout: u8) -> u32 {
    let levels = hosts.saturating_sub(1).checked_ilog(usize::from(fanout));
    levels.map_or(0, |levels| levels + 1) + 1
}

/// How long news waits for more at each node through which it goes (rule P5).
const RELAYED: Duration = Duration::from_millis(5);

/// Writes of one moment share datagrams, and so their losses.
const MOMENTS: u32 = 50;

/// What repairing once takes beside the time on the way: 50 ms without a run until a node tells of its latest, and
/// 15 ms until the one that lacks them asks.
const REPAIRED: Duration = Duration::from_millis(65);

/// How often a datagram is on the way until a run that was lost is everywhere: four times down a tree that crosses
/// to another datacenter, once to tell, twice for a request and its answer, and as often if that is lost.
const HOPS: u32 = 9;

/// The share of writes that must be read soon, in a hundred.
const MOSTLY: usize = 90;

/// How many writes a delta can be relied upon to bring within a span. A request brings 16 datagrams after a round
/// trip. What is lost of them is asked for again after three more, and takes one more. A datagram may have room for
/// a single write, since a write names what it has seen. Half of that is for what was written before.
fn most(span: Duration, delay: &Delay) -> u64 {
    const DATAGRAMS: u64 = 16;
    const TRIPS: u64 = 5;
    let trip = nanos(delay.longest()).saturating_mul(2).max(1);
    let windows = nanos(span).div_euclid(trip.saturating_mul(TRIPS));
    windows.saturating_mul(DATAGRAMS / 2)
}

/// A write that not all have read.
#[derive(Debug)]
struct Unread {
    at: Time,
    dot: Dot,
    by: Vec<HostId>,
}

/// How a write is known at other nodes.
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

/// A write of a key of the map under last-write-wins that no later one has seen. Of these, the greatest stamp is read.
#[derive(Debug)]
struct Last {
    stamp: Stamp,
    origin: Origin,
    version: u64,
    value: Option<Vec<u8>>,
}

/// The writes of a stream, and who has not read them.
#[derive(Debug)]
pub(super) struct Reading {
    bound: Duration,
    readers: Vec<HostId>,
    unread: Vec<Unread>,
    last: BTreeMap<Key, Vec<Last>>,
    /// Seconds until all had read each write.
    lateness: Vec<f64>,
    pub(super) late: Option<Finding>,
}

impl Reading {
    pub(super) fn new(bound: Duration, readers: Vec<HostId>) -> Self {
        Self {
            bound,
            readers,
            unread: Vec::new(),
            last: BTreeMap::new(),
            lateness: Vec::new(),
            late: None,
        }
    }

    /// How far a node's own log of what is written to has come.
    pub(super) fn own(world: &World, writer: HostId, to: Target) -> Option<Dot> {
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

    /// A node has done what it was told. `before` is how far its own log had come. To delete what is not there
    /// writes nothing.
    pub(super) fn wrote(&mut self, world: &World, writer: HostId, to: Target, before: Option<Dot>) {
        let after = Self::own(world, writer, to);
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
        if to == Target::Map(Policy::LastWriteWins) {
            self.note_last(node, dot);
        }
    }

    fn note_last(&mut self, node: &Node, dot: Dot) {
        let Dot::Map(own, version) = dot else { return };
        let mut held = node.map().held();
        let Some((origin, write)) =
            held.find(|(origin, write)| *origin == own && write.version == version)
        else {
            // A full map has collected the tombstone in the call that wrote it.
            let is_deleted = |key: &Key| node.get(key).is_none();
            for (_, concurrent) in self.last.iter_mut().filter(|(key, _)| is_deleted(key)) {
                concurrent.retain(|last| !Dot::Map(last.origin, last.version).is_known(node));
            }
            return;
        };
        let Ok(key) = Key::new(write.key_text()) else {
            return;
        };
        // A write replaces what it has seen, also a greater stamp of a clock that was ahead.
        let concurrent = self.last.entry(key).or_default();
        concurrent.retain(|last| !Dot::Map(last.origin, last.version).is_known(node));
        concurrent.push(Last {
            stamp: write.stamp,
            origin,
            version,
            value: write.value.map(<[u8]>::to_vec),
        });
    }

    /// A node has handled an input: notes what it reads now.
    pub(super) fn look(&mut self, world: &World, reader: HostId) {
        let Some(node) = world.host(reader).node() else {
            return;
        };
        let now = world.now();
        let lateness = &mut self.lateness;
        self.unread.retain_mut(|write| {
            write
                .by
                .retain(|other| *other != reader || !write.dot.is_known(node));
            if write.by.is_empty() {
                lateness.push(now.since(write.at).as_secs_f64());
            }
            !write.by.is_empty()
        });
        let first = self.unread.first();
        if let Some(late) = first.filter(|late| now.since(late.at) > self.bound)
            && let Some(host) = late.by.first()
        {
            self.late.get_or_insert(Finding {
                at: now,
                host: *host,
                violation: Violation::Late {
                    age: now.since(late.at),
                    limit: self.bound,
                },
            });
        }
    }

    pub(super) fn is_all_read(&self) -> bool {
        self.unread.is_empty()
    }

    /// What is wrong once all is read: how late most of the writes were, and which last writes are not read.
    pub(super) fn finish(self, world: &World, sustained: &Sustained) -> Vec<Finding> {
        let mut found: Vec<Finding> = self.late.into_iter().collect();
        let finding = |host, violation| Finding {
            at: world.now(),
            host,
            violation,
        };
        let lateness: Sample = self.lateness.iter().copied().collect();
        let mostly = lateness.percentile(MOSTLY).map(Duration::from_secs_f64);
        if let (Some(late), Some(limit), Some(host)) =
            (mostly, sustained.soon, self.readers.first())
            && late > limit
        {
            found.push(finding(*host, Violation::Slow { late, limit }));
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
