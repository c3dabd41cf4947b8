//! Describes a situation. Times are in seconds, sizes in bytes and rates in bytes per second.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// When the cluster has formed, and the writes and the stress begin.
pub const LOAD_FROM: f64 = 15.0;
/// The size of a write's key and metadata.
pub const WRITE_OVERHEAD: usize = 40;

/// How the nodes are placed around the bottleneck.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
pub enum Layout {
    #[default]
    OneNetwork,
    FarNode,
    FarSite,
    /// A far site, with two configured bridges on each side.
    Gateways,
}

/// The direction of a TCP connection that fills the bottleneck's queue.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub enum Download {
    WithWrites,
    AgainstWrites,
}

/// How the victim fails.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub enum Failure {
    Crash,
    CannotReceive,
    CannotSend,
}

/// What the stressed nodes suffer until the end.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub enum Stress {
    /// The process stops for the first time, runs for the second, and so on.
    Pauses(f64, f64),
    /// This share of its incoming and outgoing datagrams is lost.
    Loss(f64),
    /// It has a higher `max_state` than the other nodes, and uses it.
    LargeAttributes,
}

/// Times at which part of the network drops everything.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Stalls {
    /// The nodes that are cut off together. If there are none, every link stalls.
    pub rack: Range<usize>,
    pub times: Vec<Range<f64>>,
}

impl Stalls {
    pub fn drops(&self, now: f64, from: usize, to: usize) -> bool {
        (self.rack.is_empty() || self.rack.contains(&from) != self.rack.contains(&to))
            && self.times.iter().any(|it| it.contains(&now))
    }
}

/// A member whose own link is slow from [`LOAD_FROM`] on. A direction without a rate is fast.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SlowMember {
    pub node: usize,
    pub downlink: Option<f64>,
    pub uplink: Option<f64>,
    pub queue: f64,
    /// The share of packets that the downlink loses.
    pub loss: f64,
    /// Whether a TCP connection fills the downlink's queue.
    pub has_download: bool,
    /// Replaces the situation's bound for this member.
    pub bound: Option<f64>,
}

/// Steady writes to a set of keys that no other stream touches.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Stream {
    pub per_second: f64,
    /// The number of keys in each write, which is atomic.
    pub batch: usize,
    pub value: usize,
    /// The number of writes after which the keys repeat. `None` if every key is new.
    pub keys: Option<usize>,
    pub ttl: Option<f64>,
    /// The number of writes before [`LOAD_FROM`], while all links are still fast.
    #[serde(default)]
    pub preloaded: usize,
    /// If set, the preloaded writes are all made at this time instead.
    pub preloaded_at: Option<f64>,
    /// When the other writes are made. By default, from [`LOAD_FROM`] until the run ends.
    pub span: Option<Range<f64>>,
}

impl Stream {
    pub fn bytes_per_write(&self) -> f64 {
        (self.batch * (self.value + WRITE_OVERHEAD)) as f64
    }

    pub fn rate(&self) -> f64 {
        self.per_second * self.bytes_per_write()
    }

    pub fn preloaded_bytes(&self) -> f64 {
        self.preloaded as f64 * self.bytes_per_write()
    }
}

/// A node that starts with an empty map while the others run.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    pub node: usize,
    pub at: f64,
    /// Whether the node has run before, and leaves shortly before `at`.
    pub is_restart: bool,
    /// The time until it is synced that a user would accept.
    pub bound: f64,
}

/// How a backlog arises.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub enum Cause {
    Import,
    Outage,
    Newcomers,
}

/// The links of the other nodes, relative to those of the holders.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub enum Links {
    Equal,
    FastPeers,
    Unequal,
}

/// Data that only a few nodes have. This says how to judge the run. The situation's streams, links,
/// stalls and starts create the backlog.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Backlog {
    pub cause: Cause,
    /// Nodes `0..holders` have the data. In an import, each of them writes a part.
    pub holders: usize,
    pub links: Links,
    /// When it starts to spread. It consists of all writes up to this time.
    pub from: f64,
    pub bytes: f64,
    /// The time in which it leaves a holder once, at the rate that the sustained load leaves.
    pub copy_time: f64,
}

/// Nodes `0..near` are on the writers' side of the bottleneck, and `near..nodes` on the other.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Situation {
    pub layout: Layout,
    pub near: usize,
    pub nodes: usize,
    pub is_encrypted: bool,
    pub rate: f64,
    pub rtt: f64,
    pub queue: f64,
    pub loss: f64,
    pub outage: Range<f64>,
    pub download: Option<Download>,
    /// Nodes `0..writers` write in turn.
    pub writers: usize,
    pub is_member_state: bool,
    pub value: usize,
    /// The write rate, as a share of what one TCP connection would get.
    pub load: f64,
    pub writes_per_second: f64,
    /// The number of keys that are overwritten. `None` if every key is new.
    pub keys: Option<usize>,
    pub stress: Option<Stress>,
    pub stressed: Range<usize>,
    /// How, which node and when.
    pub failure: Option<(Failure, usize, f64)>,
    /// When staleness is sampled. The run ends with it.
    pub judged: Range<f64>,
    /// The staleness that a user would accept.
    pub bound: f64,
    /// Whether the near side consists of two sites.
    pub has_third_site: bool,
    /// Whether the far nodes have ascending ids, so that the first one is their importer.
    pub is_ordered: bool,
    /// Replaces the default seeds, which are the first node on each side.
    pub seeds: Option<Vec<usize>>,
    pub max_map: Option<u32>,
    /// The downlink of each far node that is not a slow member. Without it, local transfers are
    /// almost instant.
    pub far_lan_rate: Option<f64>,
    /// Writes in addition to those of `writes_per_second`.
    pub streams: Vec<Stream>,
    pub slow: Vec<SlowMember>,
    pub starts: Vec<Start>,
    /// The time between two turns of each node's loop. Without one, or with 0, it is prompt.
    pub turn_periods: Vec<f64>,
    /// Whether each turn comes at a random time within its period.
    pub has_irregular_turns: bool,
    pub stalls: Option<Stalls>,
    /// With a backlog, the bounds apply to its spread, and the run may end once all nodes have it.
    pub backlog: Option<Backlog>,
    /// The position in `streams` of the writes whose latency is measured. Each other stream counts
    /// as a transfer.
    pub small_writes: Option<usize>,
}

impl Situation {
    pub fn all_streams(&self) -> Vec<Stream> {
        let first = (self.writes_per_second > 0.0).then_some(Stream {
            per_second: self.writes_per_second,
            batch: 1,
            value: self.value,
            keys: self.keys,
            ttl: None,
            preloaded: 0,
            preloaded_at: None,
            span: None,
        });
        first.into_iter().chain(self.streams.clone()).collect()
    }

    /// The nodes that are cut off until the end of the run, and from when.
    pub fn lasting_cut(&self) -> Option<(Range<usize>, f64)> {
        let stalls = self.stalls.as_ref()?;
        let last = stalls.times.iter().find(|it| it.end >= self.judged.end)?;
        Some((stalls.rack.clone(), last.start))
    }

    /// Whether a node is stressed, or is the one host that stalls.
    pub fn is_degraded(&self, node: usize) -> bool {
        let is_alone = |it: &Stalls| it.rack == (node..node + 1);
        self.stressed.contains(&node) || self.stalls.as_ref().is_some_and(is_alone)
    }

    pub fn bound_of(&self, node: usize) -> f64 {
        let member = self.slow.iter().find(|it| it.node == node);
        member.and_then(|it| it.bound).unwrap_or(self.bound)
    }

    /// Rejects a hand-written situation that cannot run.
    pub fn check(&self) -> Result<(), &'static str> {
        let streams = self.all_streams();
        let mut named = (self.slow.iter().map(|it| it.node))
            .chain(self.starts.iter().map(|it| it.node))
            .chain(self.seeds.iter().flatten().copied())
            .chain(self.stalls.iter().flat_map(|it| it.rack.clone()))
            .chain(self.failure.map(|(_, victim, _)| victim));
        let mut rates = (self
            .slow
            .iter()
            .flat_map(|it| [it.downlink, it.uplink])
            .flatten())
        .chain((self.near < self.nodes).then_some(self.rate))
        .chain(self.far_lan_rate);
        let is_valid = |it: &Stream| {
            it.value >= size_of::<usize>()
                && it.batch > 0
                && it.keys != Some(0)
                && (0.0..=1e4).contains(&it.per_second)
                && it.ttl.is_none_or(|ttl| (1.0..1e6).contains(&ttl))
        };
        let is_invalid_backlog = |it: &Backlog| {
            !(1..self.nodes).contains(&it.holders) || it.bytes <= 0.0 || it.from >= self.judged.end
        };
        if !(1..=250).contains(&self.nodes) || !(1..=self.nodes).contains(&self.near) {
            Err("set nodes to 1 to 250, and near to 1 to nodes")
        } else if self.stressed.end > self.nodes || named.any(|node| node >= self.nodes) {
            Err("use only node numbers below nodes")
        } else if rates.any(|rate| rate <= 0.0) {
            Err("give each link a positive rate")
        } else if !self.turn_periods.iter().all(|it| (0.0..=10.0).contains(it)) {
            Err("use turn periods of 0 to 10 s")
        } else if !(LOAD_FROM..=3600.0).contains(&self.judged.end) {
            Err("set judged.end to 15 to 3600")
        } else if !(streams.is_empty() || (1..=self.nodes).contains(&self.writers)) {
            Err("set writers to 1 to nodes")
        } else if self
            .starts
            .iter()
            .any(|it| it.node < self.writers || it.at < LOAD_FROM)
        {
            Err("start only nodes that do not write, and from 15 s on")
        } else if self.backlog.as_ref().is_some_and(is_invalid_backlog) {
            Err("give a backlog 1 to nodes - 1 holders, some bytes, and a start before judged.end")
        } else if self.small_writes.is_some_and(|it| it >= self.streams.len()) {
            Err("set small_writes to a position in streams")
        } else if !streams.iter().all(is_valid) {
            Err(
                "use values of 8 bytes or more, 1 key or more, at most 10000 writes a second, and TTLs of 1 s or more",
            )
        } else {
            Ok(())
        }
    }
}
