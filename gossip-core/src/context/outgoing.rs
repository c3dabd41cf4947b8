//! Messages that are queued but not yet encoded.
//!
//! An [`Outgoing`] becomes a [`Message`](crate::wire::message::Message) only when the caller polls
//! it, so that the datagram carries the latest state.

#[cfg(any(feature = "messages", feature = "broadcast-channel"))]
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;

use smallvec::SmallVec;

use crate::base::identity::{Generation, NodeId};
#[cfg(feature = "messages")]
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
#[cfg(feature = "queries")]
use crate::base::query_id::{PayloadId, Ticket};
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
use crate::base::time::Instant;
use crate::model::membership::Region;
use crate::model::membership::segment::Delegation;
#[cfg(feature = "map")]
use crate::model::replica::{Run, VectorItem, VectorScope, Wanted};
#[cfg(feature = "broadcast-channel")]
use crate::wire::broadcast::BroadcastHead;
#[cfg(feature = "messages")]
use crate::wire::direct::DirectHead;
#[cfg(feature = "map")]
use crate::wire::flow::FlowAck;
use crate::wire::message::ModeTag;
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
use alloc::sync::Arc;

/// A message that is queued but not yet encoded.
#[derive(Debug)]
pub(crate) enum Outgoing {
    /// A heartbeat.
    Heartbeat { to: Receiver },
    /// A liveness probe.
    Ping { to: NodeId, token: u32 },
    /// A ping that is too long to overtake other datagrams on a stream (rule L13).
    #[cfg(feature = "map")]
    PaddedPing { to: NodeId, token: u32 },
    /// A path MTU probe.
    PathProbe(PathProbe),
    /// The response to a ping or a path probe.
    Pong { to: Receiver, token: u32 },
    /// A ping that validates an address (rule V2).
    Challenge { to: Receiver, token: u32 },
    /// This node's claim to its name, sent to another node with that name (rule N18).
    NameClaim { to: Receiver },
    /// The first step of an exchange.
    Syn { to: Receiver },
    /// A SYN that is resent with the token of a challenge (rule V4).
    SynWithEcho { to: Receiver, token: u32 },
    /// A SYN (the first message of an exchange) that doubles as the heartbeat to a neighbour (rule
    /// E18b).
    SynWithBeat { to: Receiver },
    /// A later step of an exchange.
    Answer(Answer),
    /// Updates for a member to forward to one id range, along a push tree.
    Push {
        tree: u8,
        delegation: Delegation,
        updates: Updates,
    },
    /// A message about the shared map.
    #[cfg(feature = "map")]
    Map(MapOutgoing),
    /// The acknowledgement of datagrams in a flow, with this node's encoded lateness.
    #[cfg(feature = "map")]
    FlowAck {
        to: Receiver,
        ack: FlowAck,
        lateness: Option<u8>,
    },
    /// A query request or response.
    #[cfg(feature = "queries")]
    Query(QueryOutgoing),
    /// A step of the direct message protocol.
    #[cfg(feature = "messages")]
    Direct(Box<DirectOutgoing>),
    /// A message of the broadcast channel.
    #[cfg(feature = "broadcast-channel")]
    Broadcasts(Box<BroadcastOutgoing>),
}

/// A path MTU probe to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PathProbe {
    pub(crate) to: SocketAddr,
    pub(crate) token: u32,
    /// The size of the datagram. 0 means as small as possible.
    pub(crate) len: usize,
}

impl Outgoing {
    /// Whether the message concerns only liveness and carries no state.
    pub(crate) const fn is_liveness(&self) -> bool {
        match self {
            Self::Heartbeat { .. }
            | Self::Ping { .. }
            | Self::Pong { .. }
            | Self::Challenge { .. } => true,
            Self::NameClaim { .. }
            | Self::Syn { .. }
            | Self::SynWithEcho { .. }
            | Self::SynWithBeat { .. }
            | Self::Answer(_)
            | Self::PathProbe(_)
            | Self::Push { .. } => false,
            #[cfg(feature = "map")]
            Self::Map(_) | Self::FlowAck { .. } | Self::PaddedPing { .. } => false,
            #[cfg(feature = "queries")]
            Self::Query(_) => false,
            #[cfg(feature = "messages")]
            Self::Direct(_) => false,
            #[cfg(feature = "broadcast-channel")]
            Self::Broadcasts(_) => false,
        }
    }

    /// The destination of the message.
    pub(crate) const fn receiver(&self) -> Receiver {
        match self {
            Self::Heartbeat { to }
            | Self::Pong { to, .. }
            | Self::Challenge { to, .. }
            | Self::NameClaim { to }
            | Self::Syn { to }
            | Self::SynWithEcho { to, .. }
            | Self::SynWithBeat { to }
            | Self::Answer(Answer { to, .. }) => *to,
            Self::Ping { to, .. } => Receiver::Member(*to),
            #[cfg(feature = "map")]
            Self::PaddedPing { to, .. } => Receiver::Member(*to),
            Self::PathProbe(PathProbe { to, .. }) => Receiver::Address(*to),
            Self::Push { delegation, .. } => Receiver::Member(delegation.to),
            #[cfg(feature = "map")]
            Self::Map(message) => message.receiver(),
            #[cfg(feature = "map")]
            Self::FlowAck { to, .. } => *to,
            #[cfg(feature = "queries")]
            Self::Query(message) => message.receiver(),
            #[cfg(feature = "messages")]
            Self::Direct(message) => message.to,
            #[cfg(feature = "broadcast-channel")]
            Self::Broadcasts(message) => message.to,
        }
    }

    /// Whether the message belongs to a request or response that is repeated if it is lost.
    pub(crate) const fn is_repeated(&self) -> bool {
        match self {
            Self::Syn { .. }
            | Self::SynWithEcho { .. }
            | Self::SynWithBeat { .. }
            | Self::Answer(_) => true,
            #[cfg(feature = "map")]
            Self::Map(message) => !matches!(message, MapOutgoing::Push { .. }),
            #[cfg(feature = "map")]
            Self::FlowAck { .. } => false,
            #[cfg(feature = "queries")]
            Self::Query(_) => true,
            #[cfg(feature = "messages")]
            Self::Direct(_) => true,
            #[cfg(feature = "broadcast-channel")]
            Self::Broadcasts(message) => matches!(message.head, BroadcastHead::Response),
            Self::Heartbeat { .. }
            | Self::Ping { .. }
            | Self::Pong { .. }
            | Self::Challenge { .. }
            | Self::NameClaim { .. }
            | Self::PathProbe(_)
            | Self::Push { .. } => false,
            #[cfg(feature = "map")]
            Self::PaddedPing { .. } => false,
        }
    }

    /// Whether the message can be dropped, because anti-entropy makes up for its loss or it is
    /// repeated soon.
    pub(crate) const fn is_repair(&self) -> bool {
        match self {
            Self::Answer(_) | Self::PathProbe(_) => true,
            #[cfg(feature = "map")]
            Self::Map(_) | Self::FlowAck { .. } | Self::PaddedPing { .. } => true,
            #[cfg(feature = "queries")]
            Self::Query(_) => true,
            #[cfg(feature = "messages")]
            Self::Direct(_) => true,
            #[cfg(feature = "broadcast-channel")]
            Self::Broadcasts(_) => true,
            Self::Heartbeat { .. }
            | Self::Ping { .. }
            | Self::Pong { .. }
            | Self::Challenge { .. }
            | Self::NameClaim { .. }
            | Self::Syn { .. }
            | Self::SynWithEcho { .. }
            | Self::SynWithBeat { .. }
            | Self::Push { .. } => false,
        }
    }
}

/// The destination of a message. With encryption, no other node can use the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// Any node at this address, such as a seed.
    Address(SocketAddr),
    /// The node and generation that was heard from this address.
    Peer(SocketAddr, Origin),
    /// Like `Peer`, but the message from there may have been a replay. An attacker could store the
    /// response for later, so it must not count as evidence of liveness.
    #[cfg(feature = "encryption")]
    Replayable(SocketAddr, Origin),
    /// A member, at the address and generation known when the message is encoded.
    Member(NodeId),
}

impl Receiver {
    /// Whether messages to this receiver count as evidence that this node is alive.
    pub(crate) const fn proves_liveness(self) -> bool {
        cfg_select! {
            feature = "encryption" => !matches!(self, Self::Replayable(..)),
            _ => true,
        }
    }
}

#[cfg(any(test, feature = "map"))]
impl Receiver {
    /// The address, unless it must be looked up in the table.
    pub(crate) const fn address(self) -> Option<SocketAddr> {
        match self {
            Self::Address(address) | Self::Peer(address, _) => Some(address),
            #[cfg(feature = "encryption")]
            Self::Replayable(address, _) => Some(address),
            Self::Member(_) => None,
        }
    }
}

#[cfg(test)]
impl Receiver {
    /// The id of a member or a peer.
    pub(crate) fn id(self) -> NodeId {
        match self {
            Self::Member(id) | Self::Peer(_, Origin { id, .. }) => id,
            _ => panic!("{self:?} is neither"),
        }
    }
}

/// The members whose logs were updated, each with the version above which its entries are new.
pub(crate) type Updates = SmallVec<(NodeId, u64), 2>;

/// An exchange step after the SYN. It may take several datagrams.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) to: Receiver,
    /// The token to echo to the receiver.
    pub(crate) echo: Option<u32>,
    pub(crate) leg: u8,
    pub(crate) mode: ModeTag,
    /// The remaining items, in reverse sending order.
    pub(crate) plan: Vec<Planned>,
    /// The number of datagrams sent so far.
    pub(crate) sent: u32,
    /// The maximum number of datagrams.
    pub(crate) max: u32,
    /// Whether `plan` omits something for lack of space.
    pub(crate) truncated: bool,
}

impl Answer {
    /// Creates an exchange step of at most `max` datagrams that does not respond to an earlier
    /// step.
    pub(crate) const fn unsolicited(to: NodeId, leg: u8, plan: Vec<Planned>, max: u32) -> Self {
        Self {
            to: Receiver::Member(to),
            echo: None,
            leg,
            mode: ModeTag::PushPull,
            plan,
            sent: 0,
            max,
            truncated: false,
        }
    }
}

/// An item planned for a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planned {
    /// The latest version that this node has of a member's log.
    Summary(NodeId),
    /// A request for the newer entries of a member's log.
    Want(NodeId),
    /// A request for the whole log of a member, identified by the upper half of its id.
    WantUnknown(u32),
    /// The entries of a member's log above `after`, or the whole log if the GC watermark has passed
    /// that version.
    Delta { origin: NodeId, after: u64 },
    /// The entries of a member's log above `after`, even below the GC watermark. The receiver has
    /// buffered the earlier part of the delta, and checks whether the two can be combined (rule
    /// T7).
    Rest { origin: NodeId, after: u64 },
    /// The hashes of the member logs in each equal part of an id range.
    Split(Region),
    /// The tombstone with which peers have removed a member, sent to that member because it is live
    /// in this node's view (rule N11). The generation may be later than the one in that view.
    Tombstone(NodeId, Generation),
    /// A list of all member logs that this node holds in an id range.
    List(Region),
    /// A Bloom filter of the member logs that this node holds in an id range, which requests all
    /// others.
    Filter(Region),
    /// The local wall clock.
    Clock,
    /// A notice that the table has no capacity for the receiver.
    Full,
}

/// A message about the shared map.
#[cfg(feature = "map")]
#[derive(Debug)]
pub(crate) enum MapOutgoing {
    /// The next `left` chunks of the delta for a session, identified by peer and number.
    Chunks {
        to: Receiver,
        session: (Origin, u32),
        left: u32,
    },
    /// A request for a delta, with part of this node's version vector.
    Pull {
        to: Receiver,
        peer: Origin,
        advertised: Vec<VectorItem>,
    },
    /// A request for more of the delta from `peer`. It is not sent once that delta has ended.
    Resume { to: Receiver, peer: Origin },
    /// This node's version vector, starting after the writer `after`, optionally with a request for
    /// a delta.
    Vector {
        to: Receiver,
        scope: VectorScope,
        after: Option<Origin>,
        ask: bool,
    },
    /// A request to pause the pushes of a writer, whose log this node has up to `upto`.
    PausePushes {
        to: NodeId,
        writer: Origin,
        upto: u64,
        /// The length of the pause beyond half an interval.
        intervals: u8,
    },
    /// A notice that this datacenter's importer is receiving from another datacenter.
    Importing {
        delegation: Delegation,
        notice: crate::wire::message::ImportNotice,
    },
    /// Defers a request for a long delta, or redirects it to another source.
    Turn {
        to: NodeId,
        turn: crate::wire::message::Turn,
    },
    /// A check of the receiver's log, or the request for a check of this node's log (rule M28).
    Check { to: Receiver, log: Origin },
    /// A request to stop sending a delta.
    Cancel { to: Receiver, session: u32 },
    /// A request for the receiver's version vector.
    VectorRequest { to: Receiver },
    /// Write batches for a member to forward to one id range. The first `sent` have already been
    /// sent.
    Push {
        tree: u8,
        delegation: Delegation,
        batches: Arc<[SharedBatch]>,
        sent: usize,
        /// The first poll that could have sent it.
        waits_since: Option<Instant>,
    },
    /// The latest versions that this node has from some writers, in a push without batches.
    Advertise {
        tree: u8,
        delegation: Delegation,
        advertised: Vec<VectorItem>,
    },
    /// A request for missing versions.
    Want { to: Receiver, wanted: Vec<Wanted> },
    /// Requested write batches, each as its writer and last version, in reverse sending order.
    Batches {
        to: Receiver,
        batches: Vec<(Origin, u64)>,
    },
}

#[cfg(feature = "map")]
impl MapOutgoing {
    /// The destination of the message.
    pub(crate) const fn receiver(&self) -> Receiver {
        match self {
            Self::Chunks { to, .. }
            | Self::Pull { to, .. }
            | Self::Resume { to, .. }
            | Self::Vector { to, .. }
            | Self::Cancel { to, .. }
            | Self::Check { to, .. }
            | Self::VectorRequest { to }
            | Self::Want { to, .. }
            | Self::Batches { to, .. } => *to,
            Self::PausePushes { to, .. } | Self::Turn { to, .. } => Receiver::Member(*to),
            Self::Push { delegation, .. }
            | Self::Advertise { delegation, .. }
            | Self::Importing { delegation, .. } => Receiver::Member(delegation.to),
        }
    }
}

/// A step of the direct message protocol, with the topic and payload if it is a message.
#[cfg(feature = "messages")]
#[derive(Debug)]
pub(crate) struct DirectOutgoing {
    pub(crate) to: Receiver,
    pub(crate) head: DirectHead,
    pub(crate) content: Option<(Key, Value)>,
}

/// A message of the broadcast channel. The first `sent` items have already been sent.
#[cfg(feature = "broadcast-channel")]
#[derive(Debug)]
pub(crate) struct BroadcastOutgoing {
    pub(crate) to: Receiver,
    pub(crate) head: BroadcastHead,
    pub(crate) items: Arc<[BroadcastItem]>,
    pub(crate) sent: usize,
}

/// An item of such a message. `origin` is a stream's sender and incarnation start.
#[cfg(feature = "broadcast-channel")]
#[derive(Clone, Debug)]
pub(crate) enum BroadcastItem {
    /// The number that a stream has reached.
    Position { origin: Origin, number: u64 },
    /// A broadcast, with its encoded topic and payload.
    Event {
        origin: Origin,
        number: u64,
        expires: Instant,
        content: Arc<[u8]>,
    },
    /// A request for the broadcasts in `(after, upto]`.
    Want {
        origin: Origin,
        after: u64,
        upto: u64,
    },
    /// The end of a stream whose sender is gone.
    End {
        origin: Origin,
        end: crate::wire::broadcast::StreamEnd,
    },
}

/// A query message. Its contents are looked up when it is encoded.
#[cfg(feature = "queries")]
#[derive(Debug)]
pub(crate) enum QueryOutgoing {
    /// A request to a member. The first has `attempt` 1.
    Ask {
        to: NodeId,
        ticket: Ticket,
        attempt: u8,
    },
    /// The response to a member's request.
    Response {
        to: SocketAddr,
        requester: Origin,
        ticket: Ticket,
        response: QueryResponse,
    },
    /// A notice that this node no longer waits for a member's answer.
    Cancel { to: NodeId, ticket: Ticket },
    /// A large request or answer, which a flow delivers.
    #[cfg_attr(
        not(feature = "map"),
        allow(dead_code, reason = "flows come with the map")
    )]
    Parts { to: Receiver, id: PayloadId },
}

#[cfg(feature = "queries")]
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueryResponse {
    /// The cached answer with this number.
    Answer {
        number: u32,
    },
    Refusal,
    Failure(crate::wire::message::FailureCause),
    Progress(crate::wire::request::Progress),
}

#[cfg(feature = "queries")]
impl QueryOutgoing {
    /// Whether it transmits a request, or starts its parts.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) const fn is_request(&self) -> bool {
        matches!(
            self,
            Self::Ask { .. }
                | Self::Parts {
                    id: PayloadId::Request(_),
                    ..
                }
        )
    }

    /// The destination of the message.
    const fn receiver(&self) -> Receiver {
        match self {
            Self::Ask { to, .. } | Self::Cancel { to, .. } => Receiver::Member(*to),
            Self::Response { to, requester, .. } => Receiver::Peer(*to, *requester),
            Self::Parts { to, .. } => *to,
        }
    }
}

/// A write batch that is shared by several messages.
#[cfg(feature = "map")]
#[derive(Clone, Debug)]
pub(crate) struct SharedBatch {
    origin: Origin,
    after: u64,
    upto: u64,
    writes: Arc<[u8]>,
}

#[cfg(feature = "map")]
impl SharedBatch {
    pub(crate) const fn new(origin: Origin, after: u64, upto: u64, writes: Arc<[u8]>) -> Self {
        Self {
            origin,
            after,
            upto,
            writes,
        }
    }

    pub(crate) fn batch(&self) -> Run<'_> {
        Run {
            origin: self.origin,
            after: self.after,
            upto: self.upto,
            writes: &self.writes,
        }
    }
}
