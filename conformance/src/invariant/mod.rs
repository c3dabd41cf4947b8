//! The protocol's invariants, shared by tests, the simulator and the fuzzer.
//!
//! Every check is a function over plain data, such as a [`View`], so a test can forge the data and
//! see the check fail. Violations are returned as values; nothing here panics.
//!
//! - [`step`]: the limits on the outputs of any one input.
//! - [`Broadcasts`]: each is delivered to all that were running, once and in the sender's order.
//! - [`History`]: a view never regresses, and never contains what was not written.
//! - `Maps`: no map value is lost, resurrected or misreported.
//! - `Counters`: no increment counts twice, or after a delete that has seen it.
//! - `Documents`: no node reads a torn value or part of a batch.
//! - `MemberStates`: member state is read whole and in order, and ends with its owner.
//! - `Ledger`: a synced node has the map, and a successful leave loses no write (feature `tools`).
//! - `Progress`: a connected node catches up in a time that suits its links (feature `tools`).
//! - [`Queries`]: each member answers once or is missing, and each query ends once and in time.
//! - [`Messages`]: each direct message is delivered at most once, and has one truthful outcome.
//! - `EventChecker`: the events that nodes emit are true.
//! - `Truth`: all views match the ground truth at quiescence, that is, once the faults have ended
//!   and updates have had time to spread.
//! - [`SweepTimings`]: most runs of a sweep meet each [`Deadline`] that no guarantee states.

mod broadcasts;
mod counters;
mod deadlines;
mod documents;
mod events;
#[cfg(test)]
mod forge;
mod history;
#[cfg(feature = "tools")]
mod ledger;
mod maps;
mod member_states;
mod messages;
#[cfg(feature = "tools")]
mod progress;
mod queries;
mod quiescence;
pub mod step;
mod view;

use core::fmt;
use core::time::Duration;

use gossip_core::{Generation, Instant, NodeId, Standing, Status};

pub use broadcasts::Broadcasts;
pub(crate) use counters::{COUNTER_PREFIX, Counters, Counting};
pub use deadlines::{Deadline, MissedPercentile, SweepTimings, Timings};
#[cfg(feature = "tools")]
pub(crate) use documents::DOCUMENT_PREFIX;
pub(crate) use documents::Documents;
pub(crate) use events::{Emitter, EventChecker};
pub use history::History;
#[cfg(feature = "tools")]
pub use ledger::MissingWrite;
#[cfg(feature = "tools")]
pub(crate) use ledger::{Change, Departure, Ledger, Reads};
pub(crate) use maps::Clocks;
pub(crate) use maps::Maps;
pub use maps::{Held as HeldWrite, MapView, MapViolation};
pub(crate) use member_states::MemberStates;
pub use messages::Messages;
#[cfg(feature = "tools")]
pub use progress::SlowCatchUp;
#[cfg(feature = "tools")]
pub(crate) use progress::{Conditions, Progress, Replica};
pub use queries::{Queries, QueryViolation};
pub(crate) use quiescence::{Fate, Truth};
pub use view::{Attribute, Mark, MemberView, View};

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A datagram exceeds `max_datagram`.
    DatagramTooLong {
        /// Its length.
        length: usize,
        /// The limit.
        limit: usize,
    },
    /// After `handle_timeout`, the next deadline is not later than the time just handled.
    TimeStandsStill {
        /// The time handled.
        now: Instant,
        /// The next deadline.
        deadline: Instant,
    },
    /// A node reported a member as suspected, and never reported the outcome.
    SuspicionWithoutEnd {
        /// The member.
        about: NodeId,
    },
    /// A node reports a dead member as up, long after all others marked it down.
    DeadToldUp {
        /// The member.
        about: NodeId,
        /// How long ago the last of the other nodes marked the member down.
        held: Duration,
    },
    /// A node reported a member's crash too late, or not at all.
    DeathUntold {
        /// The member.
        about: NodeId,
        /// The time from the crash until the report, or until now.
        ago: Duration,
    },
    /// A node emitted `AgreementReached` while it was joining or leaving.
    AgreedApart {
        /// The node's lifecycle state.
        standing: Standing,
    },
    /// A node reports that no peer answered it, although one did.
    AnswerUntold {
        /// The number of datagrams that the node had accepted.
        taken: u64,
    },
    /// A node reports that a peer answered it, although none did.
    AnswerMadeUp,
    /// A node's view of a member changed although network conditions have long been constant.
    Unsteady {
        /// The member.
        about: NodeId,
    },
    /// Nodes exchange messages at an excessive rate.
    Storm {
        /// The inputs to all nodes within one interval.
        inputs: u64,
        /// The limit.
        limit: u64,
    },
    /// One input produced more outputs than the queues may hold.
    DrainTooLong {
        /// The kind of output.
        output: Output,
        /// The number of outputs polled before the check gave up.
        taken: usize,
        /// The limit.
        limit: usize,
    },
    /// A table or a store exceeds its limit.
    TooMuchHeld {
        /// The resource.
        what: Held,
        /// Its size.
        held: u64,
        /// The limit.
        limit: u64,
    },
    /// A member's generation or latest version decreased from one view of a node to the next.
    WentBack {
        /// The member.
        member: NodeId,
        /// The member's generation and version in the earlier view.
        before: Mark,
        /// The member's generation and version in the current view.
        now: Mark,
    },
    /// A view contains a generation of a member that never existed.
    NeverLived {
        /// The member.
        member: NodeId,
        /// The generation shown.
        generation: Generation,
    },
    /// A view shows a later version of a member's log than that member has written.
    ClaimedTooMuch {
        /// The member.
        member: NodeId,
        /// The member's generation and version in the view.
        claimed: Mark,
        /// The last version that the member wrote.
        written: u64,
    },
    /// A view's copy of a member's log differs from what that member had at the same version.
    HoldsOtherThanWritten {
        /// The member.
        member: NodeId,
        /// The member's generation and version in the view.
        claimed: Mark,
    },
    /// The gauge of live members disagrees with the view.
    GaugeWrong {
        /// The gauge's value.
        gauge: u64,
        /// The number of live members in the view.
        shown: u64,
    },
    /// At quiescence, two nodes have different table hashes.
    HashesDiffer {
        /// The other node.
        other: NodeId,
    },
    /// At quiescence, two nodes have different views of a member.
    ViewsDiffer {
        /// The other viewer.
        other: NodeId,
        /// The member.
        member: NodeId,
        /// What differs.
        differs: Facet,
    },
    /// At quiescence, a live member is missing from a node's view.
    Missing {
        /// The member.
        member: NodeId,
    },
    /// At quiescence, a live and reachable member is not up.
    WrongVerdict {
        /// The member.
        member: NodeId,
        /// Its status in the view.
        status: Status,
    },
    /// At quiescence, a dead member is not down.
    MissedVerdict {
        /// The member.
        member: NodeId,
        /// Its status in the view.
        status: Status,
    },
    /// At quiescence, a member that left is shown as neither left nor down.
    MissedFarewell {
        /// The member.
        member: NodeId,
        /// Its status in the view.
        status: Status,
    },
    /// At quiescence, a view has an outdated generation of a member.
    OldLife {
        /// The member.
        member: NodeId,
        /// The generation shown.
        shown: Generation,
        /// The running generation.
        lives: Generation,
    },
    /// At quiescence, a view lacks an attribute's latest value.
    LostWrite {
        /// The writer.
        origin: NodeId,
        /// Its key.
        key: String,
        /// The value written.
        written: Vec<u8>,
        /// The value in the view.
        shown: Option<Vec<u8>>,
    },
    /// A broadcast was delivered that was never sent.
    NeverBroadcast {
        /// The alleged sender.
        writer: NodeId,
        /// Its number.
        number: u64,
    },
    /// A broadcast was delivered twice, or out of order.
    BroadcastAgain {
        /// The sender.
        writer: NodeId,
        /// Its number.
        number: u64,
        /// The number of the previous delivery.
        before: u64,
    },
    /// A process delivered a broadcast that was sent before it started.
    BroadcastBeforeStart {
        /// The sender.
        writer: NodeId,
        /// Its number.
        number: u64,
    },
    /// An unexpired broadcast was skipped, or is still undelivered at quiescence.
    BroadcastMissing {
        /// The sender.
        writer: NodeId,
        /// Its number.
        number: u64,
    },
    /// At quiescence, a view contains a deleted attribute.
    Resurrected {
        /// The node that deleted it.
        origin: NodeId,
        /// Its key.
        key: String,
        /// The value in the view.
        shown: Vec<u8>,
    },
    /// A violated invariant of the shared map.
    Map(MapViolation),
    /// A violated invariant of queries or direct messages.
    Query(QueryViolation),
    /// A write has not reached all nodes within the latency bound.
    Late {
        /// The age of the write.
        age: Duration,
        /// The limit.
        limit: Duration,
    },
    /// The 90th percentile of the time that writes take to reach all nodes is too high.
    Slow {
        /// The p90 latency.
        late: Duration,
        /// The limit.
        limit: Duration,
    },
}

/// A kind of node output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Datagrams.
    Transmits,
    /// Events.
    Events,
}

/// A bounded resource of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// Members in the table.
    Members,
    /// Bytes of state.
    State,
}

/// The property of a member that a violation is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Facet {
    /// Whether the view contains the member.
    Presence,
    /// The member's generation and the latest version of its log.
    Mark,
    /// Status.
    Status,
    /// Address.
    Address,
    /// Attributes.
    Attributes,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DatagramTooLong { length, limit } => {
                write!(
                    f,
                    "sends a datagram of {length} bytes; the limit is {limit}"
                )
            }
            Self::TimeStandsStill { now, deadline } => write!(
                f,
                "has its next deadline at {} ns after handling a timeout at {} ns",
                deadline.as_nanos(),
                now.as_nanos()
            ),
            Self::SuspicionWithoutEnd { about } => {
                write!(
                    f,
                    "reported {about} as suspected, and never reported the outcome"
                )
            }
            Self::DeadToldUp { about, held } => write!(
                f,
                "reports the dead member {about} as up, {held:?} after all others marked it down"
            ),
            Self::DeathUntold { about, ago } => write!(
                f,
                "has not reported {about} as down {ago:?} after its crash"
            ),
            Self::AgreedApart { standing } => {
                write!(f, "reports an agreement while it is {standing:?}")
            }
            Self::AnswerUntold { taken } => write!(
                f,
                "reports that no peer answered, although it accepted {taken} datagrams"
            ),
            Self::AnswerMadeUp => write!(f, "reports that a peer answered, although none did"),
            Self::Unsteady { about } => write!(
                f,
                "changes the status of {about}, although the links have long been stable"
            ),
            Self::Storm { inputs, limit } => write!(
                f,
                "handles the cluster's input number {inputs} within one interval; the limit is {limit}"
            ),
            Self::DrainTooLong {
                output,
                taken,
                limit,
            } => write!(
                f,
                "produces {taken} {} for one input; its queue allows {limit}",
                match output {
                    Output::Transmits => "datagrams",
                    Output::Events => "events",
                }
            ),
            Self::TooMuchHeld { what, held, limit } => write!(
                f,
                "holds {held} {}; the limit is {limit}",
                match what {
                    Held::Members => "members",
                    Held::State => "bytes of state",
                }
            ),
            Self::WentBack {
                member,
                before,
                now,
            } => write!(
                f,
                "regresses from {before} to {now} in its view of {member}"
            ),
            Self::NeverLived { member, generation } => {
                write!(
                    f,
                    "shows generation {generation} of {member}, which never existed"
                )
            }
            Self::ClaimedTooMuch {
                member,
                claimed,
                written,
            } => write!(
                f,
                "claims {claimed} of {member}, which has written up to {written}"
            ),
            Self::HoldsOtherThanWritten { member, claimed } => write!(
                f,
                "claims {claimed} of {member}, with other attributes than that member wrote"
            ),
            Self::GaugeWrong { gauge, shown } => {
                write!(
                    f,
                    "has a gauge of {gauge} live members, but {shown} in its view"
                )
            }
            Self::HashesDiffer { other } => write!(f, "has a different table hash from {other}"),
            Self::ViewsDiffer {
                other,
                member,
                differs,
            } => write!(
                f,
                "disagrees with {other} about the {} of {member}",
                match differs {
                    Facet::Presence => "presence",
                    Facet::Mark => "frontier",
                    Facet::Status => "status",
                    Facet::Address => "address",
                    Facet::Attributes => "set of attributes",
                }
            ),
            Self::Missing { member } => write!(f, "does not know the live member {member}"),
            Self::WrongVerdict { member, status } => {
                write!(
                    f,
                    "shows {member} as {status:?}, although it is live and reachable"
                )
            }
            Self::MissedVerdict { member, status } => {
                write!(f, "shows {member} as {status:?}, although it has crashed")
            }
            Self::MissedFarewell { member, status } => {
                write!(f, "shows {member} as {status:?}, although it has left")
            }
            Self::OldLife {
                member,
                shown,
                lives,
            } => write!(
                f,
                "shows generation {shown} of {member}, which is running in generation {lives}"
            ),
            Self::LostWrite {
                origin,
                key,
                written,
                shown,
            } => write!(
                f,
                "shows {} for {key} of {origin}, which wrote \"{}\"",
                shown.as_ref().map_or_else(
                    || "nothing".to_owned(),
                    |shown| format!("\"{}\"", shown.escape_ascii())
                ),
                written.escape_ascii()
            ),
            Self::NeverBroadcast { writer, number } => {
                write!(
                    f,
                    "delivers broadcast {number} of {writer}, which never sent it"
                )
            }
            Self::BroadcastAgain {
                writer,
                number,
                before,
            } => write!(f, "delivers broadcast {number} of {writer} after {before}"),
            Self::BroadcastBeforeStart { writer, number } => {
                write!(
                    f,
                    "delivers broadcast {number} of {writer}, which predates its start"
                )
            }
            Self::BroadcastMissing { writer, number } => {
                write!(f, "has not delivered broadcast {number} of {writer}")
            }
            Self::Resurrected { origin, key, shown } => write!(
                f,
                "shows \"{}\" for {key} of {origin}, which deleted it",
                shown.escape_ascii()
            ),
            Self::Map(wrong) => wrong.fmt(f),
            Self::Query(wrong) => wrong.fmt(f),
            Self::Late { age, limit } => write!(
                f,
                "has not read a write after {age:?}; the limit is {limit:?}"
            ),
            Self::Slow { late, limit } => write!(
                f,
                "sees a p90 replication latency of {late:?} under sustained writes; the limit is {limit:?}"
            ),
        }
    }
}
