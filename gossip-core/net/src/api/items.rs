//! The arguments, items and errors of the handles' watches, queries and messages.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};

use gossip_core::{
    AnswerToken, CloseError, CommandError, Key, KeyError, Member, NodeId, Readiness, SendFailure,
    Status, Value, ValueError,
};

/// Selects the members of a membership watch. A member must meet all conditions.
///
/// ```
/// # use gossip_net::MemberFilter;
/// let databases = MemberFilter::up().attribute("role", "db").has_attribute("port");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberFilter {
    is_up_only: bool,
    /// Each key, with the required value or `None` for any.
    attributes: Vec<(String, Option<Vec<u8>>)>,
}

impl MemberFilter {
    /// Members with any status, including those that are down or have left.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Members that are [`Status::Up`] or [`Status::Suspect`].
    #[must_use]
    pub fn up() -> Self {
        Self {
            is_up_only: true,
            ..Self::default()
        }
    }

    /// Requires an attribute to have this value.
    #[must_use]
    pub fn attribute(mut self, key: impl AsRef<str>, value: impl Into<Vec<u8>>) -> Self {
        self.attributes
            .push((key.as_ref().into(), Some(value.into())));
        self
    }

    /// Requires an attribute to be set, to any value.
    #[must_use]
    pub fn has_attribute(mut self, key: impl AsRef<str>) -> Self {
        self.attributes.push((key.as_ref().into(), None));
        self
    }

    pub(crate) const fn is_up_only(&self) -> bool {
        self.is_up_only
    }

    /// Whether a member meets all conditions.
    #[must_use]
    pub fn matches(&self, member: &Member<'_>) -> bool {
        let is_met = |(key, required): &(String, Option<Vec<u8>>)| {
            let found = member.attributes().find(|(held, _)| held == key);
            found.is_some_and(|(_, value)| required.as_ref().is_none_or(|it| it == value))
        };
        (!self.is_up_only || matches!(member.status(), Status::Up | Status::Suspect))
            && self.attributes.iter().all(is_met)
    }
}

/// An item of a prefix watch. Applying each one in order reproduces the watched part of the map.
///
/// A counter's value is its total, and [`Value::as_counter`] tells it from a plain value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapUpdate {
    /// All entries under the prefix. They replace everything that the watch has yielded before.
    Snapshot(BTreeMap<Key, Value>),
    /// The keys that changed since the previous item, each with its current value, or `None` if it
    /// was deleted or has expired. Never empty.
    Changes(BTreeMap<Key, Option<Value>>),
}

impl MapUpdate {
    /// Updates a copy of the watched entries. A [`MapCopy`] is one that can be read by string.
    pub fn apply_to(self, entries: &mut BTreeMap<Key, Value>) {
        match self {
            Self::Snapshot(snapshot) => *entries = snapshot,
            Self::Changes(changes) => {
                for (key, value) in changes {
                    match value {
                        Some(value) => entries.insert(key, value),
                        None => entries.remove(&key),
                    };
                }
            }
        }
    }
}

/// A local copy of the entries that a prefix watch follows, readable by string.
///
/// ```
/// # use gossip_net::{MapCopy, MapUpdate};
/// # let update = MapUpdate::Snapshot([("config/app".parse()?, "on".parse()?)].into());
/// let mut copy = MapCopy::default();
/// update.apply_to(&mut copy);
/// assert_eq!(copy.get("config/app").unwrap(), "on");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapCopy(BTreeMap<Key, Value>);

impl MapCopy {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<&Value> {
        self.0.get(&Key::new(key.as_ref()).ok()?)
    }

    /// Whether a key has a value.
    #[must_use]
    pub fn contains_key(&self, key: impl AsRef<str>) -> bool {
        self.get(key).is_some()
    }
}

impl Deref for MapCopy {
    type Target = BTreeMap<Key, Value>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for MapCopy {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// A query from a member. Pass its token to the handle's `answer`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Query {
    /// The requester.
    pub from: NodeId,
    /// The token to pass with the answer.
    pub token: AnswerToken,
    /// The topic.
    pub topic: Key,
    /// The request payload.
    pub payload: Value,
    /// When the requester stops waiting, on this node's [`Clock`](super::clock::Clock). Skip the query if
    /// less time remains than the work and one network round trip take.
    ///
    /// It allows for the time that the query has waited in the socket. That is measured for UDP on
    /// Linux. Elsewhere it is estimated from missed timers, so part of a stall of under two gossip
    /// intervals can go unnoticed.
    pub deadline: std::time::Instant,
}

/// A direct message from a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The topic.
    pub topic: Key,
    /// The payload.
    pub payload: Value,
}

/// One member's answer to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// The responder.
    pub from: NodeId,
    /// The response payload.
    pub payload: Value,
}

/// How a query ended. Each target is counted in exactly one field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryOutcome {
    /// The number of members that answered.
    pub answered: usize,
    /// The targets that did not answer: they were not up, went down, left, restarted or timed out.
    /// They may have served the query.
    pub missing: Vec<NodeId>,
    /// The targets that refused the query, and have not served it. They are overloaded, are leaving,
    /// or have no consumer for the topic.
    pub overloaded: Vec<NodeId>,
    /// The targets whose handler has answered with an error, each with a [`RequestError::Failed`].
    pub failed: Vec<(NodeId, RequestError)>,
}

/// The reason why a query, an answer or a direct message was not sent or not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The topic is not a valid key.
    #[error("invalid topic: {0}")]
    Topic(#[from] KeyError),
    /// The payload is too large.
    #[error("invalid payload: {0}")]
    Payload(#[from] ValueError),
    /// The node refused the command, or has stopped.
    #[error(transparent)]
    Refused(#[from] CommandError),
    /// The node has not found its cluster, so nothing was sent. Holds what it is waiting for.
    #[error("{}", not_ready(*.0))]
    NotReady(Readiness),
    /// An acknowledged message was not confirmed. It may still have been delivered.
    #[error(transparent)]
    Failed(#[from] SendFailure),
    /// The document has no JSON form, or is too long. Holds the reason and the remedy.
    #[error("invalid payload: {0}")]
    Encode(String),
}

/// The reason why a request has no answer.
///
/// | The request | Variants | [`is_retry_safe`](Self::is_retry_safe) |
/// |---|---|---|
/// | Was not served | `Send`, `NotReady`, `NoServer`, `NotUp`, `Refused`, `Busy` | Yes |
/// | May have been served | `TimedOut`, `MemberLost`, `AnswerLost`, `Interrupted` | No |
/// | Was served | `Failed`, `AnswerTooLarge`, `InvalidAnswer` | No |
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request is invalid, or this node has left or stopped.
    #[error("the request was not sent: {0}")]
    Send(SendError),
    /// The timeout elapsed before the node had found its cluster, or a call found no server before
    /// the node was ready. Holds what the node is waiting for.
    #[error("the request was not sent, because {}", not_ready(*.0))]
    NotReady(Readiness),
    /// No member that is up serves the topic of a call.
    #[error(
        "the request was not sent, because no member serves its topic: start a server, or check the topic"
    )]
    NoServer,
    /// The member is unknown, down or leaving.
    #[error("the request was not served, because the member is not up: send it to another member")]
    NotUp,
    /// The member is overloaded, or has no consumer for the topic.
    #[error(
        "the request was not served, because the member is overloaded or does not serve the topic: retry later"
    )]
    Refused,
    /// The timeout elapsed while the request waited behind earlier ones of its topic to this member,
    /// or before all of a large one was sent.
    #[error(
        "the request was not sent in time, because the member or the network is behind: retry later"
    )]
    Busy,
    /// The timeout elapsed. The member may still serve the request.
    #[error(
        "the outcome of the request is unknown, because the member did not answer in time: check that it serves the topic, or wait longer"
    )]
    TimedOut,
    /// The member went down, left or restarted after the request was sent.
    #[error(
        "the outcome of the request is unknown, because the member went down, left or restarted: repeat it only if that is harmless"
    )]
    MemberLost,
    /// The request or its answer was lost, and a retransmission cannot help. Usually, a busy member
    /// has had to discard the answer.
    #[error(
        "the outcome of the request is unknown, because it or its answer was lost: repeat it only if that is harmless"
    )]
    AnswerLost,
    /// This node finished draining ([`CommandError::Left`]) or stopped ([`CommandError::Stopped`])
    /// after the request was sent.
    #[error("the outcome of the request is unknown, because {0}")]
    Interrupted(CommandError),
    /// The member's answer exceeds its [`max_value`](gossip_core::Config::max_value). If either node
    /// lacks [large requests](gossip_core::Capability::LargeRequests), the limit is one datagram.
    #[error(
        "the request was served, but its answer exceeds the member's max_value, or 1024 bytes on release 0.12.0: make the handler send less"
    )]
    AnswerTooLarge,
    /// The [handler](crate::Request::fail) has answered with this error, or has dropped the request.
    #[error("the server failed the request: {0}")]
    Failed(String),
    /// The answer does not decode as the requested type. Holds the reason and the remedy.
    #[error("the request was served, but its answer is invalid: {0}")]
    InvalidAnswer(String),
}

impl RequestError {
    /// Whether the request was not served and never will be, so that sending it again, to any
    /// member, cannot repeat its effect.
    #[must_use]
    pub const fn is_retry_safe(&self) -> bool {
        match self {
            Self::Send(_)
            | Self::NotReady(_)
            | Self::NoServer
            | Self::NotUp
            | Self::Refused
            | Self::Busy => true,
            Self::TimedOut
            | Self::MemberLost
            | Self::AnswerLost
            | Self::Interrupted(_)
            | Self::Failed(_)
            | Self::InvalidAnswer(_)
            | Self::AnswerTooLarge => false,
        }
    }
}

// The message includes the cause, so it is not a `source` as well.
impl From<SendError> for RequestError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::NotReady(readiness) => Self::NotReady(readiness),
            error => Self::Send(error),
        }
    }
}

/// The cause and the remedy, for an operation that has waited for the cluster in vain.
pub(crate) fn not_ready(readiness: Readiness) -> String {
    let remedy = match readiness {
        Readiness::SeedsUnresolved => "check the seeds",
        Readiness::NoSeedAnswered => "check the seeds, the keys and the cluster name",
        Readiness::AwaitingMembers => "start more members, or lower `expect`",
        _ => "wait longer",
    };
    format!("this node is not ready ({readiness}): {remedy}")
}

fn not_replicated(replicas: usize, peers: usize, readiness: Readiness) -> String {
    let count = format!("{replicas} of {peers} members have confirmed the writes");
    if readiness.has_joined() {
        format!("{count}: wait longer")
    } else {
        format!("{count}, and {}", not_ready(readiness))
    }
}

/// The node has stopped because an older live node has its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an older node at {address} has this node's name: restart with another name")]
#[non_exhaustive]
pub struct NameTaken {
    /// The address of the older node.
    pub address: SocketAddr,
}

/// The reason why a wait for readiness ended before the node was ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// The timeout elapsed. Holds what the node is waiting for.
    #[error("the node is not ready yet: {0}")]
    Yet(Readiness),
    /// The node is leaving or has stopped, so it will never be ready.
    #[error("the node is leaving or has stopped: start a new one")]
    Stopped,
    /// The node has lost its name. A new node with that name would lose it too.
    #[error(transparent)]
    NameTaken(NameTaken),
    /// The node has left, because its cluster runs a release that is too old.
    #[error(transparent)]
    OutdatedCluster(gossip_core::OutdatedCluster),
}

/// The reason why a wait for replication ended before enough members had the writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReplicated {
    /// The timeout elapsed. The writes stay in the map, and keep replicating.
    #[error("{}", not_replicated(*.replicas, *.peers, *.readiness))]
    #[non_exhaustive]
    Yet {
        /// The number of members that have confirmed.
        replicas: usize,
        /// The number that was requested.
        peers: usize,
        /// The node's readiness. For a node that is leaving, it is the last one before that.
        readiness: Readiness,
    },
    /// The node cannot wait: it is leaving, has stopped, or has too many waits.
    #[error(transparent)]
    Refused(#[from] CommandError),
}

/// The reason why a node did not stop cleanly, and may have lost data. It has stopped in any case.
///
/// If several apply, this is the first in the order of the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// The store was not closed cleanly. The error says what is lost.
    #[error("the node's store was not closed cleanly: {0}")]
    Store(CloseError),
    /// The event loop failed or was dropped. Holds its error.
    #[error("the node failed before it had stopped: {0}")]
    EventLoop(String),
    /// [`Config::leave_timeout`](gossip_core::Config::leave_timeout) passed before a member had the data.
    #[error(transparent)]
    Incomplete(gossip_core::Unconfirmed),
    /// The node was shut down before it had handed over.
    #[error("the node stopped before it had handed over its data, which may be lost")]
    Stopped,
    /// The node lost its name before it had handed over.
    #[error(transparent)]
    NameTaken(NameTaken),
}
