//! How long a new node takes to fetch all member state, and the load on each peer.

use core::time::Duration;
use std::collections::VecDeque;

use gossip_core::{Command, Event, Key, Node, Value};

use super::Outcome;
use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::Report;
use crate::num::{position, real};
use crate::sim::{Action, HostId, Time};

/// One node joins an idle cluster in which every node has attributes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Newcomer {
    /// How long the cluster runs after the attributes are written.
    pub warm_up: Duration,
    /// The size of each node's attributes, in bytes.
    pub state: u32,
    /// The maximum time to wait for the new node.
    pub limit: Duration,
}

/// The size of each attribute, in bytes.
const VALUE: u32 = 1000;

/// How often traffic is sampled.
const SAMPLE: Duration = Duration::from_millis(10);

/// The number of samples over which a peer's rate is measured: one second.
const WINDOW: usize = 100;

impl Newcomer {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub(crate) fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        cluster.form(setup, Duration::ZERO)?;
        self.fill(&mut cluster, setup);
        cluster.run(self.warm_up);
        cluster.tally.clear();
        let all = held(&cluster, HostId::new(0));
        let newcomer = cluster
            .world
            .add(HostId::new(setup.nodes).name().as_str(), setup.config())?;

        let began = cluster.world.now();
        let mut rates = Rates::new(&cluster, setup);
        let (mut joined, mut complete) = (None, None);
        cluster.perform(Action::Start(newcomer));
        while complete.is_none() && cluster.world.now() < began + self.limit {
            let until = cluster.world.now() + SAMPLE;
            while let Some(step) = cluster.step(until) {
                let is_joined = |event: &&Event| matches!(event, Event::Joined { .. });
                if step.host == newcomer && cluster.world.events().iter().find(is_joined).is_some()
                {
                    joined = joined.or(Some(step.at));
                }
            }
            rates.look(&cluster);
            if joined.is_some() && held(&cluster, newcomer) >= all {
                complete = Some(cluster.world.now());
            }
        }
        let after = |at: Option<Time>| at.map(|at| at.since(began).as_secs_f64());
        let taken = cluster.world.host(newcomer).traffic().bytes_in;
        let asked = cluster.world.host(newcomer).traffic().bytes_out;
        let report = Report::default()
            .with("joined_s", after(joined))
            .with("complete_s", after(complete))
            .with("state_kb", real(all) / 1000.0)
            .with("taken_kb", real(taken) / 1000.0)
            .with("sent_kb", real(asked) / 1000.0)
            .with("max_kb_per_peer", real(rates.max_total) / 1000.0)
            .with("max_kb_per_peer_and_s", real(rates.fastest) / 1000.0)
            .with("wrong_down", cluster.tally.wrong_downs().count());
        Ok(Outcome::new(cluster, report, vec![]))
    }

    /// Writes the attributes of every node, one attribute per interval.
    fn fill(&self, cluster: &mut Subject, setup: &Setup) {
        for part in 0..self.state.div_ceil(VALUE) {
            let size = self.state.saturating_sub(part.saturating_mul(VALUE));
            let value = vec![b'.'; position(size.min(VALUE))];
            for number in 0..setup.nodes {
                let command = Command::Set {
                    key: Key::new(&format!("state{part}")).expect("a valid key"),
                    value: Value::new(value.clone()).expect("a valid value"),
                };
                cluster.perform(Action::Command(HostId::new(number), command));
            }
            cluster.run(setup.interval);
        }
    }
}

/// How many bytes of state a node holds.
fn held(cluster: &Subject, host: HostId) -> u64 {
    let node = cluster.world.host(host).node();
    node.map_or(0, |node: &Node| node.metrics().state_bytes)
}

/// The bytes that each peer sends, including idle traffic.
struct Rates {
    peers: usize,
    /// Each peer's total at each of the last `WINDOW` samples.
    sent: VecDeque<Vec<u64>>,
    first: Vec<u64>,
    /// The most bytes that one peer has sent in total. `fastest` is the most within one second.
    max_total: u64,
    fastest: u64,
}

impl Rates {
    fn new(cluster: &Subject, setup: &Setup) -> Self {
        let peers = position(setup.nodes);
        let first = sent(cluster, peers);
        Self {
            peers,
            sent: VecDeque::from([first.clone()]),
            first,
            max_total: 0,
            fastest: 0,
        }
    }

    fn look(&mut self, cluster: &Subject) {
        let now = sent(cluster, self.peers);
        if let Some(before) = self.sent.front() {
            self.fastest = self.fastest.max(max_increase(&now, before));
        }
        self.max_total = self.max_total.max(max_increase(&now, &self.first));
        if self.sent.len() >= WINDOW {
            self.sent.pop_front();
        }
        self.sent.push_back(now);
    }
}

fn sent(cluster: &Subject, peers: usize) -> Vec<u64> {
    let hosts = cluster.world.hosts().iter().take(peers);
    hosts.map(|host| host.traffic().bytes_out).collect()
}

/// The largest increase of any element.
fn max_increase(now: &[u64], before: &[u64]) -> u64 {
    let grown = now.iter().zip(before);
    let grown = grown.map(|(now, before)| now.saturating_sub(*before));
    grown.max().unwrap_or(0)
}
