//! How long a backlog takes to spread from its only holder, and how often each node sends it.

use core::time::Duration;

use gossip_core::{Command, Key, Node, Value};
use rand::Rng;

use super::Outcome;
use super::cluster::{Clock, PARTITION, Setup, Subject, Unplayable};
use super::report::{Panel, Report, steps_up};
use crate::num::{position, real};
use crate::sim::network::{Bandwidth, Effect, Fault, Scope};
use crate::sim::{Action, HostId};

/// One node holds data that all others lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// How long the cluster runs before the scenario starts.
    pub warm_up: Duration,
    /// Why the others lack the data.
    pub cause: BacklogCause,
    /// The number of keys.
    pub keys: u32,
    /// The size of each value, in bytes.
    pub value: u32,
    /// The bandwidth of the holder in each direction, in bytes per second.
    pub link: u64,
    /// The same for every other node.
    pub peer_link: u64,
    /// The maximum time to wait for the data.
    pub limit: Duration,
}

/// How a backlog arises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BacklogCause {
    /// The holder writes all keys at once.
    Import,
    /// It writes them at the start of an outage of 20 intervals.
    Outage,
    /// All other nodes start after it has written them.
    Newcomers,
}

const HOLDER: HostId = HostId::new(0);
const OUTAGE_INTERVALS: u32 = 20;

impl Default for Backlog {
    /// An import of 2 MB over links of 1 MB/s.
    fn default() -> Self {
        Self {
            warm_up: Duration::from_secs(10),
            cause: BacklogCause::Import,
            keys: 4000,
            value: 500,
            link: 1_000_000,
            peer_link: 1_000_000,
            limit: Duration::from_mins(5),
        }
    }
}

impl Backlog {
    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = setup.cluster(clock)?;
        let others = || (1..setup.nodes).map(HostId::new);
        match self.cause {
            BacklogCause::Newcomers => {
                cluster.run(setup.interval.max(Duration::from_secs(1)));
                others().for_each(|host| cluster.perform(Action::Crash(host)));
                cluster.run(self.warm_up);
            }
            _ => _ = cluster.form(setup, self.warm_up)?,
        }
        (cluster.world).set_bandwidth(HOLDER, Bandwidth::symmetric(self.link));
        for host in others() {
            (cluster.world).set_bandwidth(host, Bandwidth::symmetric(self.peer_link));
        }
        let written = self.create(&mut cluster, setup);
        cluster.tally.clear();

        let (began, before) = (cluster.world.now(), sent(&cluster));
        let has_all = |node: &Node| node.map().keys() >= position(written);
        let mut lacking = Vec::from_iter(others());
        let mut times = Vec::new();
        while !lacking.is_empty()
            && let Some(step) = cluster.step(began + self.limit)
        {
            if cluster.world.host(step.host).node().is_some_and(has_all)
                && let Some(at) = lacking.iter().position(|host| *host == step.host)
            {
                lacking.swap_remove(at);
                times.push(step.at.since(began).as_secs_f64());
            }
        }

        let size = real(u64::from(written)) * real(u64::from(self.value));
        let one_copy = size / real(self.link);
        let copies = sent(&cluster).into_iter().zip(before);
        let copies = Vec::from_iter(copies.map(|(now, before)| (now - before) / size));
        let last = times.last().copied().filter(|_| lacking.is_empty());
        let report = Report::default()
            .with("copy_s", one_copy)
            .with("all_s", last)
            .with("first_t", times.first().map(|it| it / one_copy))
            .with("all_t", last.map(|it| it / one_copy))
            .with("copies_holder", copies.first().copied())
            .with("copies_max", copies.iter().copied().fold(0.0, f64::max))
            .with("wrong_down", cluster.tally.wrong_downs().count())
            .with("refused", u64::from(self.keys - written));
        let panel = Panel::new("Nodes that have the backlog", "s", "share").with(
            format!("seed {}", setup.seed),
            steps_up(times, others().count()),
        );
        Ok(Outcome::new(cluster, report, vec![panel]))
    }

    /// Leaves the holder with keys that all others lack, and returns their number.
    fn create(&self, cluster: &mut Subject, setup: &Setup) -> u32 {
        if self.cause == BacklogCause::Outage {
            let scope = Scope::Around([HOLDER].into_iter().collect());
            let effect = Effect::Cut;
            cluster.perform(Action::Set(PARTITION, Fault { scope, effect }));
        }
        let mut written = 0;
        for number in 0..self.keys {
            let mut bytes = vec![0; position(self.value)];
            cluster.rng.fill_bytes(&mut bytes);
            let key = Key::new(&format!("key {number}")).expect("a valid key");
            let command = Value::new(bytes).map(|value| Command::put(key, value));
            let result = command.map(|it| cluster.world.ask(HOLDER, it));
            written += u32::from(matches!(result, Ok(Some(Ok(())))));
        }
        if self.cause != BacklogCause::Import {
            cluster.run(setup.interval.saturating_mul(OUTAGE_INTERVALS));
        }
        match self.cause {
            BacklogCause::Import => {}
            BacklogCause::Outage => cluster.perform(Action::Mend(PARTITION)),
            BacklogCause::Newcomers => {
                (1..setup.nodes).for_each(|it| cluster.perform(Action::Start(HostId::new(it))));
            }
        }
        written
    }
}

/// The bytes that each node has sent, including those that its own link has dropped.
fn sent(cluster: &Subject) -> Vec<f64> {
    let hosts = cluster.world.hosts().iter();
    hosts.map(|host| real(host.traffic().bytes_out)).collect()
}
