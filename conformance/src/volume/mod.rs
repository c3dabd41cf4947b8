//! Millions of operations on three nodes, each of which is checked against the guarantees.
//!
//! Some faults, such as a collision of identifiers, need more operations than the other
//! simulations can afford. A [`Soak`] therefore drives bare nodes through a minimal network in
//! steps of a millisecond, and checks only what an application sees. Every payload names its
//! operation, so the checkers' memory does not grow with the length of the run.
//!
//! The network always loses, duplicates and reorders datagrams. A run repeats these steps:
//!
//! 1. The cluster is healthy, and no operation may fail, except on a topic that is overloaded.
//! 2. The operations pause until all have ended and the replicas hold the expected values.
//! 3. They resume, and a node crashes, is replaced or is partitioned, or one link is cut.
//! 4. The fault ends, and the cluster must recover.

mod broadcasts;
mod call_log;
mod calls;
mod checker;
mod cluster;
mod driver;
mod host;
mod increments;
mod ledger;
mod messages;
mod network;
mod outcome;
mod payload;
mod puts;
mod requests;
#[cfg(test)]
mod tests;

use gossip_core::Config;

use driver::Driver;
pub use outcome::{Outcome, Violation};

/// The kind of operation that a [`Soak`] issues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "simulate", derive(clap::ValueEnum))]
#[non_exhaustive]
pub enum Workload {
    /// Queries to one member.
    Requests,
    /// Requests as a handle makes them: of every size, nested, and under overload.
    Calls,
    /// Acknowledged messages.
    Messages,
    /// Broadcasts.
    Broadcasts,
    /// Puts to keys with one writer and to keys with several.
    Puts,
    /// Increments of counters.
    Increments,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Self; 6] = [
        Self::Requests,
        Self::Calls,
        Self::Messages,
        Self::Broadcasts,
        Self::Puts,
        Self::Increments,
    ];

    /// The name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Calls => "calls",
            Self::Messages => "messages",
            Self::Broadcasts => "broadcasts",
            Self::Puts => "puts",
            Self::Increments => "increments",
        }
    }
}

/// One run of one workload. See the [module](self).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Soak {
    /// The kind of operation.
    pub workload: Workload,
    /// The seed of the nodes, the network and the faults.
    pub seed: u64,
    /// The number of operations that the nodes must accept.
    pub operations: u64,
    /// The operations that the cluster is offered in each millisecond.
    pub operations_per_ms: u32,
    /// The nodes' configuration, without seeds. The deadlines assume the default timing.
    pub config: Config,
}

impl Soak {
    /// A run without keys, at 10,000 operations a second.
    #[must_use]
    pub const fn new(workload: Workload, seed: u64, operations: u64) -> Self {
        Self {
            workload,
            seed,
            operations,
            operations_per_ms: 10,
            config: Config::lan(),
        }
    }

    /// Runs it to the end, or until the cluster fails to recover or to settle.
    #[must_use]
    pub fn run(&self) -> Outcome {
        match self.workload {
            Workload::Requests => Driver::run(self, requests::Requests::new()),
            Workload::Calls => Driver::run(self, calls::Calls::new()),
            Workload::Messages => Driver::run(self, messages::Messages::new()),
            Workload::Broadcasts => Driver::run(self, broadcasts::Broadcasts::new()),
            Workload::Puts => Driver::run(self, puts::Puts::new()),
            Workload::Increments => Driver::run(self, increments::Increments::new()),
        }
    }
}
