//! Operator procedures on slow links: rolling restarts, rolling replacements and leaves.
//!
//! A [`Trial`](super::Trial) injects faults at fixed times. A procedure instead starts each step as
//! soon as the nodes report that the previous one is done, while transfers may still be running.

mod draw;
mod fleet;
mod links;
mod lookups;
mod operator;
mod outcome;
mod seed_restart;
mod steady;
mod workload;

use core::fmt;
use core::time::Duration;

use gossip_core::Config;
use serde::{Deserialize, Serialize};

use super::outcome::Recording;
use super::trace_text;
use crate::sim::{HostId, Seeds, TrialStream};
use fleet::Fleet;
use links::Links;
pub use outcome::{ProcedureFailure, ProcedureFinding, ProcedureOutcome};
use steady::SteadyWrites;
use workload::Load;

/// A `leave_timeout`, in intervals, within which every hand-over to a reachable peer must succeed.
const AMPLE_LEAVE_INTERVALS: u32 = 300;

/// A small cluster under writes, and the steps that an operator performs on it.
///
/// A run checks that a synced node has every value that a connected member held when it started,
/// that a successful leave loses no accepted write, that every step finishes, that nodes catch up
/// in a time that suits their links, and that no connected member is marked down.
///
/// ```
/// use conformance::swarm::{Procedure, Recording};
///
/// assert_eq!(Procedure::draw(1).run(Recording::Off).findings, []);
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Procedure {
    seed: u64,
    kind: ProcedureKind,
    /// The settings of all nodes, except for their seeds.
    #[serde(with = "super::file::config")]
    config: Config,
    /// The seed nodes of each host: first of the founding members, then of those that join later.
    seeds: Vec<Vec<HostId>>,
    founders: usize,
    has_stores: bool,
    links: Links,
    load: Load,
    steps: Vec<Step>,
    /// The orchestrator that takes the place of `seeds` and `steps`.
    #[serde(skip)]
    fleet: Option<Fleet>,
    /// The writes that take the place of `steps`.
    #[serde(skip)]
    steady_writes: Option<SteadyWrites>,
}

/// What the operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ProcedureKind {
    /// Each node in turn leaves and starts again under its name.
    RollingRestart,
    /// Each node in turn is replaced by one with a new name.
    RollingReplacement,
    /// Nodes leave one after another, until one remains.
    ScaleDown,
    /// The only holder of the map is paused or cut off while newcomers sync, and later leaves.
    HolderOutage,
    /// Seeds without stores restart together, at old or new addresses, while other members pause.
    SeedRestart,
    /// An orchestrator kills, replaces and scales pods that write shared keys and member state.
    Fleet,
    /// The same for pods that write only member state.
    FleetWithoutMap,
    /// Nodes write without a pause, at up to 30 % loss.
    WritesOnLossyLinks,
    /// Nodes write without a pause, and faster than a link can carry.
    WritesOnSlowLinks,
}

/// One step of a procedure. The next one starts when it has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    Start(HostId),
    Crash(HostId),
    /// Gives a stopped host a new address, to which its name resolves from then on.
    Move(HostId),
    /// Pauses a node until `Resume`.
    Suspend(HostId),
    Resume(HostId),
    /// Writes about this many bytes at once.
    Burst(HostId, u64),
    /// Leaves, and stops the process when the leave has ended.
    Leave(HostId),
    /// Like `Leave`, but cut off from all peers, so that the hand-over cannot finish.
    LeaveCutOff(HostId),
    /// `gossip wait --members N --synced`, where `N` is the number of running nodes.
    AwaitSynced(HostId),
    /// Waits until the node knows every running node.
    AwaitMembers(HostId),
    Sleep(Duration),
    Pause(HostId, Duration),
    CutOff(HostId, Duration),
}

impl Procedure {
    /// Draws a procedure, its cluster, its links and its writes. Every fourth seed gives a
    /// [restart of seeds](Self::draw_seed_restart).
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        if seed.is_multiple_of(4) {
            return Self::draw_seed_restart(seed);
        }
        draw::procedure(seed)
    }

    /// Draws a restart of seeds without stores.
    ///
    /// The check that matters is that no node is ready without a key that another member has held
    /// throughout.
    #[must_use]
    pub fn draw_seed_restart(seed: u64) -> Self {
        let rng = &mut Seeds::new(seed).trial_rng(TrialStream::SeedRestart);
        seed_restart::draw(seed, rng)
    }

    /// Draws a fleet: an orchestrator kills pods for good, starts others under fresh names,
    /// overlaps rollouts, and scales to one and to zero.
    ///
    /// A run also checks that every pod becomes ready and accepts writes without an operator,
    /// unless no pod is ready and a stopped one held shared keys that the others lack.
    #[must_use]
    pub fn draw_fleet(seed: u64) -> Self {
        fleet::draw(seed)
    }

    /// Draws writes of up to 1 kB that never pause, on lossy links or links slower than the writes.
    ///
    /// A run checks that every replica reads a new write of another node at least every 25 s, that
    /// no member is marked down, and that no batch is torn.
    #[must_use]
    pub fn draw_steady_writes(seed: u64) -> Self {
        steady::draw(seed)
    }

    /// The same procedure for nodes that share a key.
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn encrypted(mut self) -> Self {
        self.config.keys = vec![gossip_core::SecretKey::new([7; 32])];
        self
    }

    /// The seed that it was drawn from.
    #[must_use]
    pub const fn seed(&self) -> u64 {
        self.seed
    }

    /// What the operator does.
    #[must_use]
    pub const fn kind(&self) -> ProcedureKind {
        self.kind
    }

    /// The number of hosts, including those that join later.
    #[must_use]
    pub const fn hosts(&self) -> usize {
        self.seeds.len()
    }

    /// Runs the procedure and checks its invariants.
    #[must_use]
    pub fn run(&self, recording: Recording) -> ProcedureOutcome {
        operator::run(self, recording)
    }

    /// Describes the findings of a run, one per line, with host names in place of node ids.
    #[must_use]
    pub fn describe(&self, outcome: &ProcedureOutcome) -> String {
        let lines: Vec<String> = outcome.findings.iter().map(ToString::to_string).collect();
        self.with_names(&lines.join("\n"))
    }

    fn with_names(&self, text: &str) -> String {
        let hosts = (0..self.hosts()).map(HostId::at);
        trace_text::with_names(text, hosts.map(|host| (host.node_id(), host)))
    }
}

impl fmt::Display for ProcedureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::RollingRestart => "rolling restart",
            Self::RollingReplacement => "rolling replacement",
            Self::ScaleDown => "scale-down",
            Self::HolderOutage => "holder outage",
            Self::SeedRestart => "seed restart",
            Self::Fleet => "fleet",
            Self::FleetWithoutMap => "member-state fleet",
            Self::WritesOnLossyLinks => "writes on lossy links",
            Self::WritesOnSlowLinks => "writes on slow links",
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(host) => write!(f, "start {host}"),
            Self::Crash(host) => write!(f, "crash {host}"),
            Self::Move(host) => write!(f, "give {host} a new address"),
            Self::Suspend(host) => write!(f, "pause {host}"),
            Self::Resume(host) => write!(f, "resume {host}"),
            Self::Burst(host, bytes) => write!(f, "write {bytes} bytes at {host}"),
            Self::Leave(host) => write!(f, "make {host} leave"),
            Self::LeaveCutOff(host) => write!(f, "cut {host} off and make it leave"),
            Self::AwaitSynced(host) => write!(f, "wait until {host} has all members and is synced"),
            Self::AwaitMembers(host) => write!(f, "wait until {host} has all members"),
            Self::Sleep(time) => write!(f, "sleep for {time:?}"),
            Self::Pause(host, time) => write!(f, "pause {host} for {time:?}"),
            Self::CutOff(host, time) => write!(f, "cut {host} off for {time:?}"),
        }
    }
}

impl fmt::Display for Procedure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stores = if self.has_stores { "with" } else { "without" };
        write!(
            f,
            "seed {}: {} of {} nodes {stores} stores, interval {:?}, leave timeout {:?}, {:?}, \
             {}\n      {}",
            self.seed,
            self.kind,
            self.founders,
            self.config.interval,
            self.config.leave_timeout,
            self.config.dissemination,
            self.links,
            self.load,
        )?;
        if let Some(writes) = &self.steady_writes {
            write!(f, "\n      {writes}")?;
        }
        if let Some(fleet) = &self.fleet {
            for (number, bandwidth) in self.links.bandwidths.iter().enumerate() {
                write!(f, "\n      n{number}: {bandwidth}")?;
            }
            return write!(f, "\n      {fleet}");
        }
        let hosts = self.seeds.iter().zip(&self.links.bandwidths);
        for (number, (seeds, bandwidth)) in hosts.enumerate() {
            let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
            let seeds = seeds.join(", ");
            write!(f, "\n      n{number}: seeds [{seeds}], {bandwidth}")?;
        }
        for (number, step) in self.steps.iter().enumerate() {
            write!(f, "\n  {number:>2}: {step}")?;
        }
        Ok(())
    }
}
