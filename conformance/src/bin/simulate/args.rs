//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use conformance::scenario::Setup;
use conformance::sim::Scrutiny;
use conformance::sim::network::Delay;
use gossip_core::{Dissemination, Mode};

use super::ageing::AgeingArgs;
use super::backlog::BacklogArgs;
use super::book::Part;
use super::choices::{CheckArg, ModeArg, PlaceArg, PolicyArg, Switch};
use super::handles::HandlesArgs;
use super::help;
use super::large_value::LargeValueArgs;
use super::lifecycle::LifecycleArgs;
use super::links::LinksArg;
use super::parse;
use super::volume::VolumeArgs;

/// Runs scenarios on a simulated cluster of real nodes, in virtual time.
///
/// Runs are deterministic: the same command and seed give the same results and the same `trace`.
#[derive(Debug, Parser)]
#[command(name = "simulate", after_long_help = help::COMMON)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Cluster formation when all nodes start within a second
    #[command(after_help = help::JOIN)]
    Join(Common),
    /// Catch-up time and cost for a node that joins a cluster with large state
    #[command(after_help = help::NEWCOMER)]
    Newcomer {
        #[command(flatten)]
        common: Common,
        /// Bytes of attributes per node
        #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=60_000))]
        state: u32,
    },
    /// Traffic, CPU time and memory of an idle cluster
    #[command(after_help = help::STEADY)]
    Steady(Common),
    /// Propagation latency and cost of single writes
    #[command(after_help = help::SPREAD)]
    Spread {
        #[command(flatten)]
        common: Common,
        /// Sequential writes per run, each from a random node
        #[arg(long, default_value_t = 100)]
        writes: u32,
        /// Where to write
        #[arg(long, value_enum, default_value_t = PlaceArg::Attribute)]
        to: PlaceArg,
    },
    /// Latency and cost of a query to all members
    #[command(after_help = help::QUERY)]
    Query {
        #[command(flatten)]
        common: Common,
        /// Sequential queries per run, each from a random node
        #[arg(long, default_value_t = 20)]
        queries: u32,
        /// Bytes per answer
        #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=1024))]
        answer: u16,
    },
    /// Propagation latency under sustained writes
    #[command(after_help = help::LOAD)]
    Load {
        #[command(flatten)]
        common: Common,
        /// Writes per second across the cluster
        #[arg(long, default_value_t = 100.0, value_parser = parse::rate)]
        rate: f64,
        /// Bytes per value
        #[arg(long, default_value_t = 100)]
        value: u16,
        /// Number of distinct keys
        #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..))]
        keys: u32,
        /// Never write a key while an earlier write to it is still propagating
        #[arg(long)]
        one_at_a_time: bool,
        /// Write attributes instead of map keys
        #[arg(long, conflicts_with = "policy")]
        attributes: bool,
        /// Conflict policy for concurrent writes
        #[arg(long, value_enum, default_value_t = PolicyArg::Latest)]
        policy: PolicyArg,
    },
    /// Time for a new node to fetch a large shared map
    #[command(after_help = help::FETCH)]
    Fetch {
        #[command(flatten)]
        common: Common,
        /// Number of keys in the map
        #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..))]
        keys: u32,
        /// Bytes per value
        #[arg(long, default_value_t = 1000)]
        value: u16,
        /// Bandwidth between the new node and each peer, in bytes per second [default: no limit]
        #[arg(long, value_parser = clap::value_parser!(u64).range(1000..))]
        link: Option<u64>,
        /// Maximum queueing delay on that link
        #[arg(long, default_value = "500ms", value_parser = parse::duration)]
        buffer: Duration,
        /// Background writes per second across the cluster [default: none]
        #[arg(long, value_parser = parse::rate)]
        rate: Option<f64>,
    },
    /// Time until data that one node holds has reached all, and the copies that each sends
    #[command(after_help = help::BACKLOG, mut_arg("nodes", |arg| arg.default_value("21")))]
    Backlog {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        args: BacklogArgs,
    },
    /// Propagation latency and cost of map values that do not fit a datagram
    #[command(after_help = help::LARGE_VALUE, mut_arg("nodes", |arg| arg.default_value("50")))]
    LargeValue {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        args: LargeValueArgs,
    },
    /// Bootstrap, a crash and a rolling replacement on one cluster
    #[command(after_help = help::LIFECYCLE)]
    Lifecycle {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        args: LifecycleArgs,
    },
    /// Cost of a cluster after daily deployments, beside a new one with the same contents
    #[command(after_help = help::AGEING, mut_arg("nodes", |arg| arg.default_value("30")))]
    Ageing {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        args: AgeingArgs,
    },
    /// Traffic and lag while every node publishes its status
    #[command(after_help = help::PUBLISHING)]
    Publishing {
        /// Publish JSON documents of 300 bytes, with compression
        #[arg(long)]
        documents: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Crash detection time
    #[command(after_help = help::CRASH)]
    Crash {
        #[command(flatten)]
        common: Common,
        /// Number of nodes that crash at once
        #[arg(long, default_value_t = 1)]
        kill: u32,
        /// Fraction of nodes that crash, instead of --kill
        #[arg(long, value_parser = parse::share, conflicts_with = "kill")]
        kill_fraction: Option<f64>,
    },
    /// False positives under packet loss
    #[command(after_help = help::LOSS)]
    Loss {
        #[command(flatten)]
        common: Common,
        /// Apply the loss only to the traffic of this many nodes
        #[arg(long)]
        sick: Option<u32>,
    },
    /// Detection and healing of a network partition
    #[command(after_help = help::PARTITION)]
    Partition {
        #[command(flatten)]
        common: Common,
        /// Nodes on one side of the partition [default: half]
        #[arg(long)]
        split: Option<u32>,
    },
    /// Time until a restarted node is recognised
    #[command(after_help = help::RESTART)]
    Restart {
        #[command(flatten)]
        common: Common,
        /// Downtime before the restart
        #[arg(long, default_value = "10ms", value_parser = parse::duration)]
        away: Duration,
    },
    /// False positives caused by paused processes
    #[command(after_help = help::PAUSE)]
    Pause {
        #[command(flatten)]
        common: Common,
        /// Number of nodes that pause repeatedly
        #[arg(long, default_value_t = 10)]
        count: u32,
        /// Length of each pause
        #[arg(long, default_value = "2s", value_parser = parse::duration)]
        pause: Duration,
        /// Time from the start of one pause to the start of the next
        #[arg(long, default_value = "10s", value_parser = parse::duration)]
        every: Duration,
    },
    /// False positives caused by slow processes
    #[command(after_help = help::SLOW)]
    Slow {
        #[command(flatten)]
        common: Common,
        /// Number of slow nodes
        #[arg(long, default_value_t = 1)]
        count: u32,
        /// Processing delay of each slow node
        #[arg(long, default_value = "3s", value_parser = parse::duration)]
        lag: Duration,
    },
    /// False positives over a long run with changing network conditions
    #[command(after_help = help::SOAK)]
    Soak {
        #[command(flatten)]
        common: Common,
        /// Maximum extra delay on top of --delay
        #[arg(long, default_value = "100ms", value_parser = parse::duration)]
        late: Duration,
        /// Maximum process pause
        #[arg(long, default_value = "2s", value_parser = parse::duration)]
        pause: Duration,
    },
    /// Stability while nodes continually leave, crash and return
    #[command(after_help = help::CHURN)]
    Churn {
        #[command(flatten)]
        common: Common,
        /// Mean time between departures
        #[arg(long, default_value = "2s", value_parser = parse::duration)]
        every: Duration,
        /// Maximum downtime
        #[arg(long, default_value = "20s", value_parser = parse::duration)]
        away: Duration,
    },
    /// Cross-datacenter traffic, latency and failure detection
    #[command(after_help = help::DATACENTERS)]
    Datacenters {
        #[command(flatten)]
        common: Common,
        /// Number of sequential writes
        #[arg(long, default_value_t = 20)]
        writes: u32,
    },
    /// Latency and completeness of broadcasts
    #[command(after_help = help::BROADCASTS)]
    Broadcasts {
        #[command(flatten)]
        common: Common,
        /// Broadcasts per second across the cluster
        #[arg(long, default_value_t = 1000.0, value_parser = parse::rate)]
        rate: f64,
        /// Number of nodes that take turns to send
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        senders: u32,
        /// Bytes per payload
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(0..=1000))]
        payload: u16,
    },
    /// Accuracy and cost of network coordinates
    #[command(
        after_help = help::COORDINATES,
        mut_arg("delay", |arg| arg.default_value("0.05ms..0.25ms")),
        mut_arg("datacenters", |arg| arg.default_value("3"))
    )]
    Coordinates(Common),
    /// Late loops and a changed admission list, for comparing traces
    #[command(hide = true)]
    Hosting(Common),
    /// The calls and streams of handles, for comparing traces
    #[command(hide = true)]
    Handles(HandlesArgs),
    /// View stability when some links are permanently down
    #[command(after_help = help::LINKS)]
    Links {
        #[command(flatten)]
        common: Common,
        /// Which links are down
        #[arg(long, value_enum, default_value_t = LinksArg::Random)]
        pattern: LinksArg,
        /// Fraction of links that are down, for `random`
        #[arg(long, default_value_t = 0.2, value_parser = parse::share)]
        share: f64,
        /// Nodes per datacenter that can reach the other one, for `gateways`
        #[arg(long, default_value_t = 2)]
        gateways: usize,
        /// Configure the gateways as designated bridges
        #[arg(long)]
        named: bool,
    },
    /// Crash detection after random crashes, restarts and partitions
    #[command(after_help = help::HISTORIES)]
    Histories(Common),
    /// Random clusters under random faults, checked against every invariant
    #[command(after_help = help::SWARM)]
    Swarm(Swarm),
    /// Millions of requests, messages, broadcasts, puts and increments, with every result checked
    #[command(after_help = help::VOLUME)]
    Volume(VolumeArgs),
    /// Regenerates the figures of the manual
    #[command(after_help = help::BOOK)]
    Book {
        #[arg(default_value = "docs/figures")]
        folder: PathBuf,
        /// Write only these figures [default: all]
        #[arg(long, value_enum, value_delimiter = ',')]
        only: Vec<Part>,
    },
}

/// The flags that all scenarios share.
#[derive(Debug, Args)]
pub(crate) struct Common {
    /// Nodes in the cluster
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) nodes: u32,
    /// Number of datacenters of about equal size [default: 1; 2 in `datacenters`]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) datacenters: Option<u32>,
    /// Peers contacted per round
    #[arg(long, default_value_t = 3)]
    pub(crate) fanout: u8,
    /// Observers per node
    #[arg(long, default_value_t = Setup::default().neighbours)]
    pub(crate) neighbours: u8,
    /// Time between gossip rounds and between heartbeats
    #[arg(long, default_value = "1s", value_parser = parse::duration)]
    pub(crate) interval: Duration,
    /// Direction of anti-entropy exchanges
    #[arg(long, value_enum, default_value_t = ModeArg::PushPull)]
    pub(crate) mode: ModeArg,
    /// Whether updates are pushed immediately
    #[arg(long, value_enum, default_value_t = Switch::On)]
    pub(crate) eager: Switch,
    /// Maximum UDP payload, in bytes
    #[arg(long, default_value_t = 1400)]
    pub(crate) max_datagram: u16,
    /// Encrypt with a shared key
    #[cfg(feature = "encryption")]
    #[arg(long)]
    pub(crate) encrypt: bool,
    /// Independent loss probability per datagram [default: 0; 0.3 in `loss`]
    #[arg(long, value_parser = parse::share)]
    pub(crate) loss: Option<f64>,
    /// One-way delay, uniformly distributed over this range
    #[arg(long, default_value = "1ms..10ms", value_parser = parse::delay)]
    pub(crate) delay: Delay,
    /// Seed of the first run; later runs count up from it
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Number of runs
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) runs: u32,
    /// Duration or time limit, in virtual seconds [default: depends on the scenario]
    #[arg(long, value_parser = parse::seconds)]
    pub(crate) seconds: Option<Duration>,
    /// Virtual seconds between cluster formation and the scenario [default: depends on the
    /// scenario]
    #[arg(long, value_parser = parse::seconds)]
    pub(crate) warm_up: Option<Duration>,
    /// Depth of invariant checking; `views` compares a node's whole view after every step
    #[arg(long, value_enum, default_value_t = CheckArg::Steps)]
    pub(crate) check: CheckArg,
    /// Parallel runs; memory and CPU figures are valid only with 1
    #[arg(long, default_value_t = 1)]
    pub(crate) jobs: usize,
    /// Print one JSON line per run
    #[arg(long)]
    pub(crate) json: bool,
    /// Write plots to this SVG file
    #[arg(long, value_name = "FILE.svg")]
    pub(crate) plot: Option<PathBuf>,
}

/// The flags of `swarm`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Swarm {
    /// Number of seeds
    #[arg(long, default_value_t = 100)]
    pub(crate) seeds: u64,
    /// First seed [default: 1; with --sweep, one that was never run]
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Run fresh seeds on all cores for this long, like 10m. Ctrl-C stops early, with the summary
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    #[arg(conflicts_with_all = ["seeds", "replay", "shrink", "trace", "json"])]
    pub(crate) sweep: Option<Duration>,
    /// Run a saved trial instead of seeds. With --procedures, a saved procedure
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "seed", "fleet", "steady"])]
    pub(crate) replay: Option<PathBuf>,
    /// Directory in which failing trials and procedures are saved
    #[arg(long, value_name = "DIRECTORY", default_value = "target/failures")]
    pub(crate) save: PathBuf,
    /// Run only the operator procedures: rolling restarts, replacements and leaves on slow links
    #[arg(long)]
    pub(crate) procedures: bool,
    /// Run only fleets: an orchestrator kills, replaces and scales pods, without an operator
    #[arg(long, conflicts_with = "procedures")]
    pub(crate) fleet: bool,
    /// Run only writes that never pause, on lossy or slow links: every replica must keep advancing
    #[arg(long, conflicts_with_all = ["procedures", "fleet"])]
    pub(crate) steady: bool,
    /// Maximum number of runs spent on shrinking each failure
    #[arg(long, value_name = "RUNS", default_value_t = 200)]
    pub(crate) shrink: usize,
    /// Encrypt with a shared key
    #[cfg(feature = "encryption")]
    #[arg(long, conflicts_with = "replay")]
    pub(crate) encrypt: bool,
    /// Print the trial and a trace of the run
    #[arg(long)]
    pub(crate) trace: bool,
    /// Number of threads [default: 1; with --sweep, one per core]
    #[arg(long)]
    pub(crate) jobs: Option<usize>,
    /// Print one JSON line per seed
    #[arg(long)]
    pub(crate) json: bool,
}

impl Swarm {
    /// The flag that a replay needs to use the same keys, with a leading space.
    pub(crate) const fn encrypt_flag(&self) -> &'static str {
        #[cfg(feature = "encryption")]
        if self.encrypt {
            return " --encrypt";
        }
        ""
    }

    /// The flag that selects what a seed generates, with a leading space.
    pub(crate) const fn kind_flag(&self) -> &'static str {
        match self {
            Self { fleet: true, .. } => " --fleet",
            Self { steady: true, .. } => " --steady",
            Self {
                procedures: true, ..
            } => " --procedures",
            _ => "",
        }
    }
}

const SECOND: Duration = Duration::from_secs(1);

impl Common {
    /// The cluster's setup, with the seed of the first run.
    pub(crate) fn setup(&self) -> Setup {
        Setup {
            nodes: self.nodes,
            datacenters: self.datacenters.unwrap_or(1),
            named_bridges: 0,
            fanout: self.fanout,
            neighbours: self.neighbours,
            interval: self.interval,
            mode: match self.mode {
                ModeArg::Push => Mode::Push,
                ModeArg::Pull => Mode::Pull,
                ModeArg::PushPull => Mode::PushPull,
            },
            dissemination: match self.eager {
                Switch::On => Dissemination::Eager,
                Switch::Off => Dissemination::Periodic,
            },
            max_datagram: self.max_datagram,
            #[cfg(feature = "encryption")]
            key: self.encrypt.then_some([7; 32]),
            loss: self.loss.unwrap_or(0.0),
            delay: self.delay,
            seed: self.seed,
            scrutiny: match self.check {
                CheckArg::Steps => Scrutiny::Steps,
                CheckArg::Views => Scrutiny::Views,
            },
        }
    }

    pub(crate) fn seconds(&self, default: u32) -> Duration {
        self.seconds.unwrap_or(SECOND.saturating_mul(default))
    }

    /// The value of `--warm-up`, or this many intervals by default.
    pub(crate) fn warm_up(&self, intervals: u32) -> Duration {
        self.warm_up
            .unwrap_or(self.interval.saturating_mul(intervals))
    }
}
