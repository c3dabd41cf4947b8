//! Intentions: what a machine wants to be said, and to whom.
//!
//! An [`Outgoing`] is an intention. It becomes a [`Message`](crate::wire::message::Message) when the caller
//! polls it, so that the datagram tells the state at the moment at which it leaves.

use alloc::vec::Vec;
use core::net::SocketAddr;

use smallvec::SmallVec;

use super::paths::PathProbe;
use crate::identity::NodeId;
use crate::membership::Region;
use crate::membership::segment::Delegation;
#[cfg(feature = "map")]
use crate::shared_map::replica::{Origin, Run, VectorItem, Wanted};
#[cfg(feature = "queries")]
use crate::wire::message::Ticket;
use crate::wire::message::{ModeTag, Sender};
#[cfg(feature = "map")]
use alloc::sync::Arc;

/// An intention: a message that is yet to be written.
#[derive(Debug)]
pub(crate) enum Outgoing {
    /// This node lives.
    Heartbeat { to: Receiver },
    /// Asks a member whether it lives.
    Ping { to: NodeId, token: u32 },
    /// Asks whether a datagram of a length arrives.
    PathProbe(PathProbe),
    /// Answers a ping or a probe.
    Pong { to: Receiver, token: u32 },
    /// A ping to a node that has yet to prove its address.
    Challenge { to: Receiver, token: u32 },
    /// Tells a node of the same name since when this node holds it.
    NameClaim { to: Receiver },
    /// Begins an exchange.
    Syn { to: Receiver },
    /// Begins an exchange anew, with a node that has asked for a proof of this node's address.
    SynWithEcho { to: Receiver, token: u32 },
    /// Begins an exchange, and is the heartbeat to a neighbour.
    SynWithBeat { to: Receiver },
    /// A later leg of an exchange.
    Answer(Answer),
    /// News on its way down a tree, to the member that serves a segment.
    Push {
        tree: u8,
        delegation: Delegation,
        news: News,
    },
    /// A message about the shared map.
    #[cfg(feature = "map")]
    Map(MapOutgoing),
    /// A question or an answer.
    #[cfg(feature = "queries")]
    Query(QueryOutgoing),
}

impl Outgoing {
    /// Whether the message is about who lives, and carries no state.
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
            Self::Map(_) => false,
            #[cfg(feature = "queries")]
            Self::Query(_) => false,
        }
    }

    /// Who is to receive it.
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
            Self::PathProbe(PathProbe { to, .. }) => Receiver::Anybody(*to),
            Self::Push { delegation, .. } => Receiver::Member(delegation.to),
            #[cfg(feature = "map")]
            Self::Map(message) => message.receiver(),
            #[cfg(feature = "queries")]
            Self::Query(message) => message.receiver(),
        }
    }

    /// Whether the receiver asks again where the message does not arrive, or is asked again.
    pub(crate) const fn is_repeated(&self) -> bool {
        match self {
            Self::Syn { .. }
            | Self::SynWithEcho { .. }
            | Self::SynWithBeat { .. }
            | Self::Answer(_) => true,
            #[cfg(feature = "map")]
            Self::Map(message) => !matches!(message, MapOutgoing::Push { .. }),
            #[cfg(feature = "queries")]
            Self::Query(_) => true,
            Self::Heartbeat { .. }
            | Self::Ping { .. }
            | Self::Pong { .. }
            | Self::Challenge { .. }
            | Self::NameClaim { .. }
            | Self::PathProbe(_)
            | Self::Push { .. } => false,
        }
    }

    /// Whether periodic rounds repair what this message would have repaired, or it is repeated soon.
    pub(crate) const fn is_repair(&self) -> bool {
        match self {
            Self::Answer(_) | Self::PathProbe(_) => true,
            #[cfg(feature = "map")]
            Self::Map(_) => true,
            #[cfg(feature = "queries")]
            Self::Query(_) => true,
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

/// Who is to receive a message. Where datagrams are encrypted, nobody else can make use of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// Whoever is at this address: a seed, say.
    Anybody(SocketAddr),
    /// The node that was heard from this address, in the life in which it spoke.
    Peer(SocketAddr, Sender),
    /// The same, but somebody else may have repeated there what that node once said. Whoever it is may keep the answer for
    /// later, so the answer is no sign of life.
    #[cfg(feature = "encryption")]
    Repeater(SocketAddr, Sender),
    /// A member, wherever it is when the message leaves, and in the life in which it is known then.
    Member(NodeId),
}

impl Receiver {
    /// Whether what it gets shows that this node lives.
    pub(crate) const fn is_shown_life(self) -> bool {
        #[cfg(feature = "encryption")]
        if matches!(self, Self::Repeater(..)) {
            return false;
        }
        true
    }
}

#[cfg(any(test, feature = "map"))]
impl Receiver {
    /// The address, unless only the table knows it.
    pub(crate) const fn address(self) -> Option<SocketAddr> {
        match self {
            Self::Anybody(address) | Self::Peer(address, _) => Some(address),
            #[cfg(feature = "encryption")]
            Self::Repeater(address, _) => Some(address),
            Self::Member(_) => None,
        }
    }
}

#[cfg(test)]
impl Receiver {
    /// The id of a member or a peer.
    pub(crate) fn id(self) -> NodeId {
        match self {
            Self::Member(id) | Self::Peer(_, Sender { id, .. }) => id,
            _ => panic!("{self:?} is neither"),
        }
    }
}

/// Origins with news, and the version after which the entries of each are news.
pub(crate) type News = SmallVec<[(NodeId, u64); 2]>;

/// A leg after the SYN. It may take several datagrams.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) to: Receiver,
    /// The token that the receiver wants to have echoed.
    pub(crate) echo: Option<u32>,
    pub(crate) leg: u8,
    pub(crate) mode: ModeTag,
    /// What remains to be said, the next thing last.
    pub(crate) plan: Vec<Planned>,
    /// How many datagrams of this leg have been sent.
    pub(crate) sent: u32,
    /// How many it may take.
    pub(crate) most: u32,
    /// Whether the plan leaves something out, because it would be too much.
    pub(crate) truncated: bool,
}

impl Answer {
    /// A leg to a member that follows no leg of that member. It may take `most` datagrams.
    pub(crate) const fn unasked(to: NodeId, leg: u8, plan: Vec<Planned>, most: u32) -> Self {
        Self {
            to: Receiver::Member(to),
            echo: None,
            leg,
            mode: ModeTag::PushPull,
            plan,
            sent: 0,
            most,
            truncated: false,
        }
    }
}

/// A part of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planned {
    /// Tells how far this origin is known.
    Summary(NodeId),
    /// Asks for what follows of this origin.
    Want(NodeId),
    /// Asks for the whole log of an origin of which only the upper half of the id is known.
    WantUnknown(u32),
    /// Gives what follows a version of this origin; all of it if the floor has risen above the version.
    Delta { origin: NodeId, after: u64 },
    /// Gives what follows a version of this origin, even below the floor. The receiver holds the part
    /// before, and can tell from the floors whether the two belong together.
    Rest { origin: NodeId, after: u64 },
    /// Tells the sub-hashes of a region.
    Split(Region),
    /// Tells a member that it was removed, although it is live here.
    Burial(NodeId),
    /// Names all origins of a region.
    List(Region),
    /// Asks for all of a region that this node does not hold.
    Filter(Region),
    /// Tells what the own wall clock shows.
    Clock,
    /// Tells the receiver that the table has no place for it.
    Full,
}

/// A message about the shared map.
#[cfg(feature = "map")]
#[derive(Debug)]
pub(crate) enum MapOutgoing {
    /// So many chunks of a delta, in the session with a peer that has this number.
    Chunks {
        to: Receiver,
        session: (Origin, u32),
        left: u32,
    },
    /// A request for a delta. It tells this much of the own knowledge.
    Pull {
        to: Receiver,
        peer: Origin,
        told: Vec<VectorItem>,
    },
    /// The whole version vector after an origin. It may ask for a delta.
    Vector {
        to: Receiver,
        after: Option<Origin>,
        ask: bool,
    },
    /// Runs on their way down a tree, without so many of the first: these are sent.
    Push {
        tree: u8,
        delegation: Delegation,
        runs: Arc<[SharedRun]>,
        sent: usize,
    },
    /// How far this node has the runs of some origins.
    Told { to: NodeId, told: Vec<VectorItem> },
    /// Asks for versions that this node lacks.
    Want { to: Receiver, wanted: Vec<Wanted> },
    /// Runs that a peer has asked for, each as its origin and its last version, the next one last.
    Runs {
        to: Receiver,
        runs: Vec<(Origin, u64)>,
    },
}

#[cfg(feature = "map")]
impl MapOutgoing {
    /// Who is to receive it.
    pub(crate) const fn receiver(&self) -> Receiver {
        match self {
            Self::Chunks { to, .. }
            | Self::Pull { to, .. }
            | Self::Vector { to, .. }
            | Self::Want { to, .. }
            | Self::Runs { to, .. } => *to,
            Self::Push { delegation, .. } => Receiver::Member(delegation.to),
            Self::Told { to, .. } => Receiver::Member(*to),
        }
    }
}

/// A message of a query. What it says is looked up when it is written.
#[cfg(feature = "queries")]
#[derive(Debug)]
pub(crate) enum QueryOutgoing {
    /// A question to a member.
    Ask { to: NodeId, ticket: Ticket },
    /// The answer to what a member has asked.
    Answer {
        to: SocketAddr,
        asker: Sender,
        ticket: Ticket,
    },
}

#[cfg(feature = "queries")]
impl QueryOutgoing {
    /// Who is to receive it.
    const fn receiver(&self) -> Receiver {
        match self {
            Self::Ask { to, .. } => Receiver::Member(*to),
            Self::Answer { to, asker, .. } => Receiver::Peer(*to, *asker),
        }
    }
}

/// A run that several messages carry.
#[cfg(feature = "map")]
#[derive(Clone, Debug)]
pub(crate) struct SharedRun {
    origin: Origin,
    after: u64,
    upto: u64,
    writes: Arc<[u8]>,
}

#[cfg(feature = "map")]
impl SharedRun {
    pub(crate) const fn new(origin: Origin, after: u64, upto: u64, writes: Arc<[u8]>) -> Self {
        Self {
            origin,
            after,
            upto,
            writes,
        }
    }

    pub(crate) fn run(&self) -> Run<'_> {
        Run {
            origin: self.origin,
            after: self.after,
            upto: self.upto,
            writes: &self.writes,
        }
    }
}
