//! Failure detection: heartbeats, votes, probes and verdicts.
//!
//! [`Failure`] owns all of this node's evidence about the liveness of members:
//!
//! - An [observation](observation) of each ring neighbour turns missing heartbeats into suspicion,
//!   using the phi accrual [detector].
//! - A node that finds a neighbour silent adds a vote against it to its [own votes](own_votes).
//!   [Votes](votes) also holds those published by other members.
//! - [Probes](probes) ping a member directly if the votes are inconclusive.
//! - [Congestion](congestion) slows all of this down while pongs arrive late.
//! - The [verdict] is a pure function of this evidence and the ring. [Verdicts](verdicts) applies
//!   it.
//! - A new or recovered member passes the [liveness checks](up_checks) before it is
//!   [reported](reporting) as up.
//!
//! # Invariants
//!
//! - Observations are sorted by id, with at most one per member.
//! - Only a verdict marks a member down. It comes back up when it is heard or publishes something
//!   new, or when a voter withdraws its vote. The disappearance of a voter revives no member,
//!   except on a node that [cannot probe it](remote_recovery).
//! - Heartbeats go to neighbours, and for a while to former neighbours. No member is both.

mod congestion;
mod detector;
mod flaps;
mod heartbeats;
mod loss;
mod machine;
mod observation;
pub(crate) mod own_votes;
mod phi;
mod probe_targets;
mod probes;
mod remote_recovery;
mod reporting;
mod up_checks;
mod verdict;
mod verdicts;
pub(crate) mod votes;
mod window;

pub(crate) use machine::{Failure, Sign};
pub use observation::Heartbeats;

#[cfg(test)]
mod tests;
