//! The result of a procedure.

use core::fmt;

use crate::invariant::{MissingWrite, SlowCatchUp, Violation};
use crate::sim::{HostId, Time, TraceHash};
use crate::swarm::outcome::Line;

/// The result of running a [`Procedure`](super::Procedure).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ProcedureOutcome {
    /// The failures, in the order of their detection. Empty if the run passed.
    pub findings: Vec<ProcedureFinding>,
    /// The number of leaves that reported success.
    pub successful_leaves: u32,
    /// The number of leaves that reported an incomplete hand-over.
    pub incomplete_leaves: u32,
    /// The largest fraction of its deadline that a node needed to catch up.
    pub catch_up_time_used: f64,
    /// The virtual time at the end of the run.
    pub ended: Time,
    /// The number of inputs that nodes handled.
    pub steps: u64,
    /// The hash of the run.
    pub trace: TraceHash,
    /// The readable trace, if it was recorded.
    pub lines: Vec<Line>,
}

/// A failure, with its host and time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcedureFinding {
    /// When it was detected.
    pub at: Time,
    /// The host of the offending node.
    pub host: HostId,
    /// The failure.
    pub failure: ProcedureFailure,
}

/// Why a procedure failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProcedureFailure {
    /// A write is lost, or a synced node lacks it.
    Missing(MissingWrite),
    /// A wait did not end in time. The text is the condition and the node's readiness.
    Stalled(String),
    /// A leave reported an incomplete hand-over although it had peers and enough time.
    HandOverFailed,
    /// An invariant that applies to every simulation was violated.
    Invariant(Violation),
    /// The code under test panicked.
    Panic(String),
    /// A connected node took too long to catch up.
    Slow(SlowCatchUp),
    /// A node marked this running, connected member down.
    MarkedDown(HostId),
}

impl fmt::Display for ProcedureFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} s: {} ", self.at, self.host)?;
        match &self.failure {
            ProcedureFailure::Missing(write) => write.fmt(f),
            ProcedureFailure::Stalled(wait) => write!(f, "timed out: {wait}"),
            ProcedureFailure::HandOverFailed => {
                f.write_str("did not finish its hand-over although it had peers and enough time")
            }
            ProcedureFailure::Slow(slow) => slow.fmt(f),
            ProcedureFailure::MarkedDown(member) => {
                write!(
                    f,
                    "marked {member} down although it was running and connected"
                )
            }
            ProcedureFailure::Invariant(violation) => violation.fmt(f),
            ProcedureFailure::Panic(text) => {
                write!(f, "was the last to run before a panic: {text}")
            }
        }
    }
}
