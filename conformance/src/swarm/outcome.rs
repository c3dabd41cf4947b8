//! The result of a run.

use core::time::Duration;

use super::trace_text::with_names;
use super::trial::Trial;
use crate::sim::{Finding, HostId, Time, TraceHash};

/// The result of running a trial.
#[derive(Clone, Debug, PartialEq)]
pub struct Exploration {
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// The time from the end of the last fault to convergence.
    pub rest: Option<Duration>,
    /// The time until all nodes had reported the final crash.
    pub told: Option<Duration>,
    /// The virtual time at the end of the run.
    pub ended: Time,
    /// The number of inputs that nodes handled.
    pub steps: u64,
    /// The hash of the run.
    pub trace: TraceHash,
    /// The readable trace, if it was recorded.
    pub lines: Vec<Line>,
}

/// A line of a readable trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The virtual time.
    pub at: Time,
    /// What happened.
    pub text: String,
}

/// Why a run failed.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// Invariants were violated.
    Violations(Vec<Finding>),
    /// The code under test panicked.
    Panic(String),
}

/// Whether a readable trace is recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recording {
    /// Record nothing.
    #[default]
    Off,
    /// Record every action and every event.
    On,
}

impl Failure {
    /// Whether two failures are of the same kind, which shrinking must preserve.
    #[must_use]
    pub(crate) fn resembles(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Panic(one), Self::Panic(other)) => one == other,
            (Self::Violations(one), Self::Violations(other)) => {
                let kind = |found: &[Finding]| {
                    let first = found.first();
                    first.map(|finding| core::mem::discriminant(&finding.violation))
                };
                kind(one) == kind(other)
            }
            _ => false,
        }
    }

    /// When the failure was first detected, if known.
    #[must_use]
    pub fn first_seen(&self) -> Option<Time> {
        match self {
            Self::Panic(_) => None,
            Self::Violations(findings) => findings.first().map(|finding| finding.at),
        }
    }

    /// Describes the failure, with host names in place of node ids.
    #[must_use]
    pub fn describe(&self, trial: &Trial) -> String {
        match self {
            Self::Panic(text) => format!("panic: {text}"),
            Self::Violations(findings) => {
                let lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
                let hosts = (0..trial.hosts).map(HostId::at);
                let named = hosts.map(|host| (host.node_id(), host));
                with_names(&lines.join("\n"), named)
            }
        }
    }
}
