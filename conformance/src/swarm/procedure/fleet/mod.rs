//! A fleet: pods without stores that an orchestrator starts under fresh names, stops and kills.
//!
//! Unlike an operator, the orchestrator overlaps its steps, never brings a member back, and never
//! sends `Forget` or `MarkSynced`.

mod checks;
mod draw;
mod orchestrator;
#[cfg(test)]
mod tests;
mod truth;
mod writes;

use core::fmt;
use core::time::Duration;

use crate::sim::HostId;
pub(super) use draw::procedure as draw;
pub(super) use orchestrator::play;

/// The intervals within which a pod must be ready, from the latest start or stop of any pod.
pub(super) const MAX_UNREADY_INTERVALS: u32 = 120;

/// What the orchestrator does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fleet {
    /// The time between lookups of the name that lists all pods.
    lookup_period: Duration,
    /// For how long that name still lists a pod that has stopped.
    stale_time: Duration,
    steps: Vec<Step>,
}

/// One step of the orchestrator. Only sleeps and waits take time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Start(HostId),
    /// Makes a pod leave. It stops when the leave has ended.
    Terminate(HostId),
    Kill(HostId),
    /// Writes this many full-sized values, to member state if the fleet does not use the map.
    Burst(HostId, u64),
    Sleep(Duration),
    /// Waits until every pod that stays is ready, or is in the excused wait.
    AwaitReady,
    /// Waits until no pod is leaving.
    AwaitStopped,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(host) => write!(f, "start {host}"),
            Self::Terminate(host) => write!(f, "terminate {host}"),
            Self::Kill(host) => write!(f, "kill {host}"),
            Self::Burst(host, values) => write!(f, "write {values} values at {host}"),
            Self::Sleep(time) => write!(f, "sleep for {time:.3?}"),
            Self::AwaitReady => f.write_str("wait until all pods are ready"),
            Self::AwaitStopped => f.write_str("wait until the terminated pods have stopped"),
        }
    }
}

impl fmt::Display for Fleet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seeds: all pods, looked up every {:?}, stale for {:?}",
            self.lookup_period, self.stale_time
        )?;
        for (number, step) in self.steps.iter().enumerate() {
            write!(f, "\n  {number:>2}: {step}")?;
        }
        Ok(())
    }
}
