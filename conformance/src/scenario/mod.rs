//! Experiments on a simulated cluster that report measurements.
//!
//! A scenario forms a cluster, lets it reach steady state, applies a workload or a fault, and
//! measures the result. Times are in virtual seconds. Bytes are UDP payload, counted at the sender,
//! including lost datagrams.

mod ageing;
mod backlog;
mod broadcasts;
mod churn;
mod cluster;
mod coordinates;
mod crash;
mod datacenters;
mod disturb;
mod fetch;
mod histories;
mod history;
mod hosting;
mod join;
mod large_value;
mod lifecycle;
mod links;
mod load;
mod loss;
mod newcomer;
mod partition;
mod publishing;
mod query;
mod report;
mod restart;
mod sampler;
mod soak;
mod spread;
mod steady;
mod tally;
mod unanimity;

pub use ageing::Ageing;
pub use backlog::{Backlog, BacklogCause};
pub use broadcasts::Broadcasts;
pub use churn::Churn;
pub(crate) use cluster::Subject;
pub use cluster::{Clock, Setup, Unplayable};
pub use coordinates::Coordinates;
pub use crash::Crash;
pub use datacenters::Datacenters;
pub use disturb::{Disturb, Disturbance};
pub use fetch::Fetch;
pub use histories::Histories;
#[doc(hidden)]
pub use hosting::play_hosting;
pub use join::Join;
pub use large_value::LargeValue;
pub use lifecycle::Lifecycle;
pub use links::MissingLinks;
pub use load::{Load, Target};
pub use loss::{Loss, Whose};
pub use newcomer::Newcomer;
pub use partition::Partition;
pub use publishing::Publishing;
pub use query::Query;
pub use report::{Curve, Figure, Panel, Report};
pub use restart::Restart;
pub use soak::Soak;
pub use spread::{Place, Spread};
pub use steady::Steady;
pub use tally::{Tally, Verdict};

// CPU time cannot be measured in a browser.
#[cfg(not(any(unix, windows)))]
use std::time::Instant as ThreadTime;

#[cfg(any(unix, windows))]
use cpu_time::ThreadTime;

use crate::sim::{Finding, TraceHash};

/// An experiment and its parameters.
///
/// This enum is exhaustive, so [`Ageing`], [`Backlog`], [`Broadcasts`], [`Coordinates`],
/// [`LargeValue`], [`Lifecycle`] and [`Publishing`] are not part of it. Call their `play` methods.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scenario {
    /// All nodes start at once.
    Join(Join),
    /// One node joins a cluster that holds a lot of state.
    Newcomer(Newcomer),
    /// The cluster is idle.
    Steady(Steady),
    /// Nodes write, one at a time.
    Spread(Spread),
    /// Nodes query all others.
    Query(Query),
    /// Nodes write at a sustained rate.
    Load(Load),
    /// A new node syncs a large shared map.
    Fetch(Fetch),
    /// Nodes crash.
    Crash(Crash),
    /// Datagrams are lost.
    Loss(Loss),
    /// The network is partitioned in two.
    Partition(Partition),
    /// A node restarts.
    Restart(Restart),
    /// Processes are paused.
    Pause(Disturb),
    /// Processes are slow.
    Slow(Disturb),
    /// Nodes crash, leave and restart.
    Churn(Churn),
    /// Random loss, delay and pauses over a long time.
    Soak(Soak),
    /// Several datacenters with limited traffic between them.
    Datacenters(Datacenters),
    /// Some links fail.
    Links(MissingLinks),
    /// A node crashes after a random history.
    Histories(Histories),
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The measurements.
    pub report: Report,
    /// The plots.
    pub panels: Vec<Panel>,
    /// The invariant violations found during the run.
    pub findings: Vec<Finding>,
    /// The hash of the run's trace.
    pub trace: TraceHash,
}

impl Outcome {
    fn new(cluster: Subject, report: Report, panels: Vec<Panel>) -> Self {
        let findings = cluster.world.findings().to_vec();
        let trace = cluster.trace_hash();
        let report = report
            .with("violations", findings.len())
            .with("trace", trace.to_string());
        Self {
            report,
            panels,
            findings,
            trace,
        }
    }
}

impl Scenario {
    /// Its name on the command line and in reports.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Join(_) => "join",
            Self::Newcomer(_) => "newcomer",
            Self::Steady(_) => "steady",
            Self::Spread(_) => "spread",
            Self::Query(_) => "query",
            Self::Load(_) => "load",
            Self::Fetch(_) => "fetch",
            Self::Crash(_) => "crash",
            Self::Loss(_) => "loss",
            Self::Partition(_) => "partition",
            Self::Restart(_) => "restart",
            Self::Pause(_) => "pause",
            Self::Slow(_) => "slow",
            Self::Churn(_) => "churn",
            Self::Soak(_) => "soak",
            Self::Datacenters(_) => "datacenters",
            Self::Links(_) => "links",
            Self::Histories(_) => "histories",
        }
    }

    /// The scenario's own loss rate, if it overrides that of the setup.
    #[must_use]
    pub const fn loss(&self) -> Option<f64> {
        match self {
            Self::Loss(loss) => Some(loss.share),
            Self::Soak(soak) => Some(soak.loss),
            _ => None,
        }
    }

    /// A summary of several runs, for scenarios where means and extremes are not enough.
    #[must_use]
    pub fn summary(&self, reports: &[Report]) -> Option<Report> {
        match self {
            Self::Histories(_) => Some(histories::summary(reports)),
            _ => None,
        }
    }

    /// Runs the scenario once.
    ///
    /// # Errors
    /// [`Unplayable`] if the scenario could not run to completion.
    pub fn play(
        &self,
        setup: &Setup,
        clock: &Clock,
        gauges: Gauges,
    ) -> Result<Outcome, Unplayable> {
        match self {
            Self::Join(join) => join.play(setup, clock, gauges),
            Self::Newcomer(newcomer) => newcomer.play(setup, clock),
            Self::Steady(steady) => steady.play(setup, clock, gauges),
            Self::Spread(spread) => spread.play(setup, clock),
            Self::Query(query) => query.play(setup, clock),
            Self::Load(load) => load.play(setup, clock),
            Self::Fetch(fetch) => fetch.play(setup, clock),
            Self::Crash(crash) => crash.play(setup, clock),
            Self::Loss(loss) => loss.play(setup, clock),
            Self::Partition(partition) => partition.play(setup, clock),
            Self::Restart(restart) => restart.play(setup, clock),
            Self::Pause(disturb) | Self::Slow(disturb) => disturb.play(setup, clock),
            Self::Churn(churn) => churn.play(setup, clock),
            Self::Soak(soak) => soak.play(setup, clock),
            Self::Datacenters(datacenters) => datacenters.play(setup, clock),
            Self::Links(links) => links.play(setup, clock),
            Self::Histories(histories) => histories.play(setup, clock),
        }
    }
}

/// Access to this process's heap statistics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gauges {
    /// Reads the statistics. `None` if the allocator does not count.
    pub memory: Option<fn() -> Memory>,
}

/// Heap statistics of this process, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The current usage.
    pub in_use: u64,
    /// The peak usage.
    pub peak: u64,
    /// The total of all allocations.
    pub allocated: u64,
}

impl Gauges {
    fn read(self) -> Option<Memory> {
        self.memory.map(|read| read())
    }

    fn heap(self) -> Option<u64> {
        self.read().map(|memory| memory.in_use)
    }

    fn heap_since(self, before: Option<u64>) -> Option<u64> {
        let now = self.heap();
        now.zip(before)
            .map(|(now, before)| now.saturating_sub(before))
    }

    fn heap_peak(self) -> Option<u64> {
        self.read().map(|memory| memory.peak)
    }

    fn allocated(self) -> Option<u64> {
        self.read().map(|memory| memory.allocated)
    }

    fn allocated_since(self, before: Option<u64>) -> Option<u64> {
        let now = self.allocated();
        now.zip(before)
            .map(|(now, before)| now.saturating_sub(before))
    }
}
