//! The result of a procedure.

use core::fmt;
use core::time::Duration;

use gossip_core::Key;

use super::fleet::MAX_UNREADY_INTERVALS;
use super::steady::MAX_STANDSTILL;
use crate::invariant::{MissingWrite, SlowCatchUp, Timings, Violation};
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
    /// The ratios to the deadlines that no guarantee states.
    pub timings: Timings,
    /// The largest fraction of its deadline that a node needed to catch up.
    pub catch_up_time_used: f64,
    /// The largest fraction of its deadline that a pod of a fleet needed to become ready.
    pub ready_time_used: f64,
    /// How often the orchestrator of a fleet found all pods waiting for the keys of a stopped one.
    pub excused_waits: u32,
    /// Under steady writes, the longest time for which a replica read nothing new, in whole seconds.
    pub longest_standstill: Option<Duration>,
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
    /// A pod did not become ready in time. The text is its state.
    NotReady(String),
    /// A pod may wait for the keys of this stopped pod, but names no missing holder.
    UnexplainedWait(HostId),
    /// A ready pod refused a write. The text is the write and the error.
    RefusedWhileReady(String),
    /// A pod that is not ready refused member state. The text is the write and the error.
    RefusedBeforeReady(String),
    /// A pod does not read the member state that this pod has accepted.
    WrongState(HostId),
    /// A replication wait succeeded although no other pod had received a write to this key.
    FalseConfirmation(Key),
    /// A leave reported an incomplete hand-over although the shared map was never used.
    NeedlessHandOver,
    /// A counter is wrong after convergence.
    #[non_exhaustive]
    WrongCount {
        /// The number of additions that the pod reads.
        read: u64,
        /// The number of additions that surviving pods have received.
        expected: u64,
    },
    /// Under steady writes, a replica read no new write of another node for 25 s.
    Standstill,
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
            ProcedureFailure::NotReady(state) => write!(
                f,
                "is not ready after {MAX_UNREADY_INTERVALS} intervals: {state}"
            ),
            ProcedureFailure::UnexplainedWait(holder) => write!(
                f,
                "may wait for the keys of {holder}, but names no missing holder"
            ),
            ProcedureFailure::RefusedWhileReady(write) => write!(f, "is ready but refused {write}"),
            ProcedureFailure::RefusedBeforeReady(write) => write!(f, "refused {write}"),
            ProcedureFailure::WrongState(owner) => write!(
                f,
                "does not read the member state that {owner} has accepted"
            ),
            ProcedureFailure::FalseConfirmation(key) => write!(
                f,
                "reported its write to {key} as replicated, but no other pod received it"
            ),
            ProcedureFailure::NeedlessHandOver => {
                f.write_str("reported an incomplete hand-over although the map was never used")
            }
            ProcedureFailure::WrongCount { read, expected } => {
                write!(f, "counts {read} additions, but {expected} have survived")
            }
            ProcedureFailure::Standstill => {
                write!(f, "has read no new write for {MAX_STANDSTILL:?}")
            }
            ProcedureFailure::Invariant(violation) => violation.fmt(f),
            ProcedureFailure::Panic(text) => {
                write!(f, "was the last to run before a panic: {text}")
            }
        }
    }
}
