//! What a cluster costs after many deployments, beside a new cluster with the same contents.

mod contents;
mod costs;
mod fleet;

use gossip_core::Config;

use super::cluster::{Clock, Setup, Unplayable};
use super::report::{Panel, Report};
use super::{Gauges, Outcome, ThreadTime};
use contents::Contents;
use costs::{Costs, Sizes, Usage};
use fleet::Fleet;

/// Every node is replaced once a day, while the amount of live data stays the same.
///
/// Time is compressed: a day has 150 intervals, and three more per node. `remove_after`, `gc_grace`
/// and `forget_after` last as many of these days as they do by default.
///
/// # Workload
///
/// Nodes are replaced one at a time. A tenth of the processes are killed, and the others leave.
/// Half of the nodes keep their name and store. The others get a new name and address, and have no
/// store.
///
/// Each item gives the live amount, and then what each new process writes. Values have 100 bytes.
///
/// - **Plain keys:** 2,000 (`--keys`). Overwrites the two oldest, so 1,000 writers have live keys.
/// - **Status keys:** One per node. Overwrites its own. The measured puts also write these.
/// - **Sets:** 500 elements. Removes the oldest element, and inserts a new one.
/// - **Counters:** 50 (`--counters`). Adds to each.
/// - **Keys with a TTL:** Two per node. One new key for an hour, and one for two days.
/// - **Member state:** 10 keys per node. Publishes all.
///
/// A day of 30 nodes has 240 intervals: 90 for the deployment, 90 to settle and 60 for
/// measurements. Limits that count records or intervals keep their defaults.
///
/// # Measurements
///
/// - **Heap:** The bytes freed by ending a node, averaged over every fifth node.
/// - **Map, store:** The mean size of all writes, and of all store records. The store's file format
///   is not simulated.
/// - **Cost per write:** The nodes take turns to make 200 writes in 10 intervals. All traffic and
///   CPU time of the cluster count, including heartbeats. A replication wait asks for two peers.
/// - **Newcomer's sync:** The bytes that the successor of a killed node sends and receives until it
///   is ready, without a store.
/// - **Cost per replacement:** The traffic and CPU time of a deployment and its settling time,
///   divided by the nodes.
/// - **New cluster:** A second cluster, whose nodes write the live contents of the last day.
///
/// CPU times include the simulator's own work, which brings their ratios closer to 1. Map events
/// are turned off. Records are dropped in batches, so sizes vary from day to day; `--plot` shows
/// every day. A prune happens about every other day. If it falls into a measurement, that cost per
/// write is higher, so compare several seeds.
///
/// After each deployment, the scenario checks every key, counter total and member state on two
/// nodes. On the measured days it checks all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ageing {
    /// The number of days.
    pub days: u32,
    /// The number of plain keys. The sets have a quarter as many elements.
    pub keys: u32,
    /// The number of counters. Every process adds to all of them.
    pub counters: u32,
    /// The nodes' [`Config::max_tombstones`].
    pub max_tombstones: u32,
}

impl Default for Ageing {
    fn default() -> Self {
        Self {
            days: 365,
            keys: 2000,
            counters: 50,
            max_tombstones: Config::lan().max_tombstones,
        }
    }
}

impl Ageing {
    /// Runs the scenario, with at least three nodes. Wrong contents are reported as findings.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid, or a node does not become ready or finish its leave.
    pub fn play(
        &self,
        setup: &Setup,
        clock: &Clock,
        gauges: Gauges,
    ) -> Result<Outcome, Unplayable> {
        let cpu = ThreadTime::now();
        let mut aged = Fleet::form(self, setup, clock, Contents::new(self))?;
        let (mut middle, mut last) = (Costs::default(), Costs::default());
        let mut daily = Vec::new();
        for day in 1..=self.days {
            let end = aged.now() + aged.day();
            let deployment = Usage::of_deployment(&mut aged)?;
            daily.push(Sizes::of(&aged));
            let is_middle = day == self.days.div_ceil(2);
            if is_middle || day == self.days {
                last = Costs::measure(&mut aged, gauges)?;
                last.deployment = deployment;
            }
            if is_middle {
                middle = last;
            }
            aged.run_until(end);
        }

        let mut young = Fleet::form(self, setup, clock, aged.contents.at(aged.now()))?;
        let mut new = Costs::measure(&mut young, gauges)?;
        new.deployment = Usage::of_deployment(&mut young)?;
        for finding in young.cluster.world.findings() {
            (aged.cluster.world).report(finding.host, finding.violation.clone());
        }
        aged.cluster.world.join_trace(young.cluster.trace_hash());

        let hosts = aged.cluster.world.hosts().iter();
        let processes: u64 = hosts.map(|host| u64::from(host.starts())).sum();
        let report = Report::default()
            .with("days", u64::from(self.days))
            .with("processes", processes)
            .and(Costs::compare(&new, &middle, &last))
            .with("wrong_down", aged.cluster.tally.wrong_downs().count())
            .with("cpu_s", cpu.elapsed().as_secs_f64());
        Ok(Outcome::new(aged.cluster, report, panels(&daily)))
    }
}

fn panels(daily: &[Sizes]) -> Vec<Panel> {
    let curve = |size: fn(&Sizes) -> f64| {
        let days = (1_u32..).map(f64::from);
        days.zip(daily.iter().map(size)).collect()
    };
    vec![
        Panel::new("Size per node", "day", "bytes")
            .with("map", curve(|it| it.map_bytes))
            .with("store", curve(|it| it.store_bytes)),
        Panel::new("Records per node", "day", "records")
            .with("logs", curve(|it| it.logs))
            .with("pruned origins", curve(|it| it.pruned_origins))
            .with("member records", curve(|it| it.member_records))
            .with("listed members", curve(|it| it.listed_members)),
    ]
}
