//! Samples time series for plots.

use core::time::Duration;

use gossip_core::NodeId;

use crate::num::real;
use crate::sim::{Time, World};
use crate::stats::Sample;

/// Samples the cluster at regular intervals, once started.
#[derive(Debug)]
pub(crate) struct Sampler {
    every: Duration,
    next: Time,
    began: Time,
    watched: Option<NodeId>,
    snapshots: Vec<Snapshot>,
}

/// One sample of the cluster.
#[derive(Clone, Copy, Debug)]
struct Snapshot {
    /// Seconds since sampling started.
    at: f64,
    live_share: f64,
    bytes_per_node: f64,
    phi: Option<(f64, f64)>,
}

impl Default for Sampler {
    fn default() -> Self {
        Self {
            every: Duration::ZERO,
            next: Time::NEVER,
            began: Time::START,
            watched: None,
            snapshots: Vec::new(),
        }
    }
}

impl Sampler {
    /// Starts sampling, with `now` as time zero.
    pub(crate) fn start(&mut self, now: Time, every: Duration) {
        self.every = every;
        self.next = now;
        self.began = now;
        // Preallocate for a typical run, so that sampling does not distort memory measurements.
        self.snapshots.reserve(4096);
    }

    /// Also samples the phi of this member.
    pub(crate) fn watch(&mut self, member: Option<NodeId>) {
        self.watched = member;
    }

    pub(crate) fn look(&mut self, world: &World) {
        if world.now() < self.next {
            return;
        }
        self.next = world.now() + self.every;
        let nodes = real(crate::num::count(world.hosts().len()));
        self.snapshots.push(Snapshot {
            at: world.now().since(self.began).as_secs_f64(),
            live_share: live_share(world),
            bytes_per_node: real(world.traffic().bytes_out) / nodes.max(1.0),
            phi: self.watched.and_then(|id| phi_range(world, id)),
        });
    }

    /// The fraction of pairs that see each other as live.
    pub(crate) fn live_shares(&self) -> Vec<(f64, f64)> {
        self.curve(|snapshot| Some(snapshot.live_share))
    }

    /// The bytes that each node has sent so far.
    pub(crate) fn bytes(&self) -> Vec<(f64, f64)> {
        self.curve(|snapshot| Some(snapshot.bytes_per_node))
    }

    /// The bytes that each node sends in a second.
    pub(crate) fn byte_rates(&self) -> Vec<(f64, f64)> {
        let pairs = self.snapshots.iter().zip(self.snapshots.iter().skip(1));
        pairs
            .map(|(from, to)| {
                let rate = (to.bytes_per_node - from.bytes_per_node) / (to.at - from.at).max(1e-9);
                (to.at, rate)
            })
            .collect()
    }

    /// The lowest phi of the watched member at any of its observers.
    pub(crate) fn lowest_phi(&self) -> Vec<(f64, f64)> {
        self.curve(|snapshot| snapshot.phi.map(|(low, _)| low))
    }

    /// The highest phi of the watched member at any of its observers.
    pub(crate) fn highest_phi(&self) -> Vec<(f64, f64)> {
        self.curve(|snapshot| snapshot.phi.map(|(_, high)| high))
    }

    fn curve(&self, figure: impl Fn(&Snapshot) -> Option<f64>) -> Vec<(f64, f64)> {
        let snapshots = self.snapshots.iter();
        snapshots
            .filter_map(|snapshot| Some((snapshot.at, figure(snapshot)?)))
            .collect()
    }
}

fn phi_range(world: &World, id: NodeId) -> Option<(f64, f64)> {
    let nodes = world.hosts().iter().filter_map(|host| host.node());
    let phis: Sample = nodes.filter_map(|node| node.phi(id)).collect();
    phis.min().zip(phis.max())
}

/// The fraction of ordered pairs of running nodes in which the first sees the second as live.
pub(super) fn live_share(world: &World) -> f64 {
    let running = world.hosts().iter().filter(|host| host.runs());
    let (hosts, live) = running.fold((0_u64, 0_u64), |(hosts, live), host| {
        let sees = host.node().map_or(0, |node| node.metrics().live);
        (hosts.saturating_add(1), live.saturating_add(sees))
    });
    real(live) / (real(hosts) * real(hosts)).max(1.0)
}
