//! Failure detection: heartbeats, votes, probes and verdicts.
//!
//! [`Failure`] owns all of this node's evidence about the liveness of members:
//!
//! - An [observation](observation) of each ring neighbour turns missing heartbeats into suspicion,
//!   using the phi accrual [detector].
//! - A node that finds a neighbour silent adds a vote against it to its [own votes](own_votes).
//!   [Votes](votes) also holds those published by other members.
//! - [Probing](probing) pings a member directly if the votes are inconclusive.
//! - The [route] to a member decides whether it can be probed, and what its silence means.
//! - [Congestion](congestion) slows all of this down while pongs arrive late.
//! - The [verdict] is a pure function of this evidence and the ring. [Transitions](transitions)
//!   applies it.
//! - During a [stall](stalls), when no member is heard at all, votes and verdicts are withheld.
//! - A new or recovered member passes the [liveness checks](up_checks) before it is
//!   [reported](reporting) as up.
//!
//! # How long a member may be silent
//!
//! These times add up to the vote against an observed member. They are in intervals, unless they
//! have a unit.
//!
//! | Part | Allows for | Default | Maximum | Computed in |
//! |---|---|---|---|---|
//! | Hearing time | Lost or queued heartbeats while it sends | 1.4 | 30 | `Observation::hearing_time` |
//! | `acceptable_pause` | A pause of the member | 1.4 | 60 | `Detector::deadline` |
//! | Phi | The next heartbeat, and jitter | 1.6 | 14.5 at phi 8 | `Detector::deadline` |
//! | Loss tolerance | A run of lost heartbeats | 0 | 12, less the jitter | `Detector::loss_tolerance` |
//! | Flap damping | Habitual pauses | 1 × | 4 × the last three | `Observation::crosses` |
//! | Own pauses | Queued messages | 0 | The pauses, plus 2 | `Observation::discount_pause` |
//! | Ping burst | Sudden loss | 0.42 s | 0.5 s | `Observation::take_step` |
//! | Congestion | Queued pongs | 0 | 8 per ping | `Congestion::rtt` |
//! | Stall | A silent network | 0 | 6, or the flap damping | `Failure::may_withhold` |
//!
//! After a [refusal](refusals), 1.4 intervals replace `acceptable_pause`, phi, damping and the stall.
//!
//! Batching (`Failure::waits_for_more`) never delays a vote against a live member. A probe can
//! cut these times short only in the cases of `Failure::keeps_own_deadline`. Without a vote against
//! the member, it still waits for `acceptable_pause`.
//!
//! # From silence to a verdict
//!
//! A verdict normally follows as soon as most observers have voted. These mechanisms delay or
//! hasten it.
//!
//! | Mechanism | Effect | How | Computed in |
//! |---|---|---|---|
//! | Loss | Delays | A probe takes up to 200 pings instead of 5 | `Failure::required_pings` |
//! | Possible replay | Delays | Such a pong adds an RTT to the probe | `Failure::on_unproven_pong` |
//! | Late vote | Delays | If over 2 intervals old, it waits for 1 more | `LATE_VOTE_INTERVALS` |
//! | Recovery | Delays | The member stays up for an interval | `has_just_come_up` |
//! | Evaluation rate | Delays | At most 50 per interval | `Failure::evaluate_verdicts` |
//! | Differing admission lists | Delays | This node must confirm a vote | `Evidence::may_ignore` |
//! | Verdict before the own vote | Hastens | The ping burst starts now | `Observation::expedite` |
//! | Sweep | Hastens | A possible minority probes without votes | `Failure::sweep` |
//! | Sampling | Hastens | After 64 silent members, fewer pings suffice | `Probes::conclude` |
//! | Earlier deaths | Hastens | A new node infers silence from votes | `Failure::infer_earlier_deaths` |
//! | Remote silence | Hastens | It is inferred without a probe | `Evidence::unreachable_members` |
//! | Omitted votes | Hastens | They replace a probe | `Evidence::silent_after_mass_failure` |
//! | Unrefuted vote | Hastens | Vouching ends after 12 intervals | `Evidence::is_long_unrefuted` |
//! | Observer that cannot vouch | Hastens | Fewer votes are a majority | `Evidence::tally` |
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
mod earlier_deaths;
mod flaps;
mod heartbeats;
mod loss;
mod machine;
mod missing_votes;
mod neighbours;
mod observation;
pub(crate) mod own_votes;
mod phi;
mod probe_targets;
mod probes;
mod probing;
mod refusals;
mod remote_recovery;
mod renewal;
mod reporting;
mod route;
mod settling;
mod stall_state;
mod stalls;
mod timing;
mod transitions;
mod up_checks;
mod verdict;
pub(crate) mod votes;
mod window;

pub(crate) use heartbeats::{heartbeat_sender, record_first_contact};
pub(crate) use machine::{Failure, Sign};
pub use observation::statistics::Heartbeats;

#[cfg(test)]
mod tests;
