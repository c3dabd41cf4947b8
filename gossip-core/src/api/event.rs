//! Events from a node to its application.

mod display;
mod severity;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::api::config::SettingsDigest;
use crate::api::hand_over::Unconfirmed;
#[cfg(feature = "messages")]
use crate::api::message::{MessageId, SendFailure};
use crate::base::capability::Capability;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::{Key, Value};
use crate::base::origin::Version;
#[cfg(feature = "queries")]
use crate::base::query_id::{AnswerToken, QueryId};

pub use severity::Severity;

/// An event for the application, returned by [`Node::poll_event`](crate::Node::poll_event).
///
/// The queue is bounded. On overflow, one [`Event::Lagged`] replaces the queued events. Map events
/// may fill half of the queue; beyond that, one [`Event::MapLagged`] replaces the queued map
/// events. The node's views stay accurate either way.
///
/// To log an event, use its `Display` text and its [`severity`](Event::severity).
///
/// | Task | Variants, in the order below |
/// |---|---|
/// | [Follow members](#variant.MemberUp) | `MemberUp`, `MemberDown`, `MemberLeft`, `MemberMoved`, `MemberRemoved`, `MemberSuspected`, `SuspicionCleared` |
/// | [Follow this node](#variant.Joined) | `Joined`, `MapSynced`, `MapSyncStalled`, `Isolated`, `Rejoined`, `ReportedDown`, `HandOverIncomplete`, `LeaveCompleted` |
/// | [Recover from lost events](#variant.Lagged) | `Lagged`, `MapLagged` |
/// | [Follow attributes](#variant.AttributeChanged) | `AttributeChanged`, `AgreementReached`, `AgreementLost`, `AttributesNotRestored` |
/// | [Follow the map](#variant.MapChanged) | `MapChanged`, `Conflict`, `MapDropped`, `MapDroppedSummary`, `MapOverflow` |
/// | [Receive broadcasts](#variant.Broadcast) | `Broadcast`, `BroadcastsMissed` |
/// | [Serve and send queries](#variant.Query) | `Query`, `Answer`, `QueryRefused`, `QueryDone` |
/// | [Exchange messages](#variant.Message) | `Message`, `MessageDelivered`, `MessageFailed` |
/// | [Detect misconfiguration](#variant.IdentityConflict) | `IdentityConflict`, `NameContested`, `SettingsDiffer`, `EncryptionMismatch`, `VersionMismatch`, `MemberOutdated`, `TableFull`, `Refused` |
/// | [Monitor clocks and paths](#variant.ClockSkew) | `ClockSkew`, `OwnClockDeviates`, `OwnClockAgrees`, `PathNarrowed`, `PathWidened` |
///
/// ```
/// # use gossip_core::{Config, Identity, Instant, Node, UnixTime};
/// # let identity = Identity::new("a", "10.0.0.1:7946".parse()?)?;
/// # let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1_767_225_600_000));
/// # let mut node = Node::new(Config::lan(), identity, [7; 32], now, wall)?;
/// use gossip_core::Event;
///
/// // A node without seeds starts a cluster, unless a member calls it within a few seconds.
/// while !node.readiness().is_ready() {
///     node.handle_timeout(node.poll_timeout().ok_or("the node has left")?);
/// }
/// let mut events = std::iter::from_fn(|| node.poll_event());
/// assert!(events.any(|event| matches!(event, Event::Joined { members: 0, .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(tag = "event", rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Event {
    // Follow members.
    /// A member is up.
    MemberUp {
        /// The member.
        id: NodeId,
        /// Its name.
        name: Name,
        /// Its advertised address.
        address: SocketAddr,
        /// Its generation.
        generation: Generation,
        /// Whether it joined, recovered or restarted.
        cause: UpCause,
        /// Its current phi, if this node observes it.
        phi: Option<f64>,
        /// The number of valid votes against it, fewer than a majority.
        votes: usize,
    },
    /// This node has marked a member down. [`Node::votes`](crate::Node::votes) lists the votes
    /// against it.
    ///
    /// A flapping member causes at most a few of these events a minute, because after two of them
    /// its observers wait up to four times as long. The application needs no rate limit.
    MemberDown {
        /// The member.
        id: NodeId,
        /// Its name.
        name: Name,
        /// Its generation when it was last reported up.
        generation: Generation,
        /// Its phi, if this node observes it.
        phi: Option<f64>,
        /// The number of valid votes against it, including this node's.
        votes: usize,
        /// The evidence for the verdict.
        reason: DownReason,
    },
    /// A member has left gracefully.
    MemberLeft {
        /// The member.
        id: NodeId,
        /// Its name.
        name: Name,
        /// Its generation when it was last reported up.
        generation: Generation,
    },
    /// A member that is up advertises a new address, without a restart. If it was down or has
    /// restarted, its next [`Event::MemberUp`] has the address instead. A node never emits this for
    /// itself.
    #[non_exhaustive]
    MemberMoved {
        /// The member.
        id: NodeId,
        /// Its name.
        name: Name,
        /// Its new address.
        address: SocketAddr,
    },
    /// A member that was down or had left was removed from the member table, by this node or a
    /// peer. If it is in fact alive, it rejoins and [`MemberUp`](Self::MemberUp) is emitted.
    MemberRemoved {
        /// The member.
        id: NodeId,
        /// The name that it had.
        name: Name,
    },
    /// A neighbour has missed heartbeats, and this node is probing it.
    MemberSuspected {
        /// The neighbour.
        id: NodeId,
        /// Its name.
        name: Name,
        /// Its current phi.
        phi: f64,
        /// The number of valid votes against it from other members.
        votes: usize,
        /// What triggered the suspicion.
        reason: SuspicionReason,
    },
    /// A neighbour is no longer suspected: it responded, it is no longer a neighbour, or this
    /// process was paused. Every suspicion ends with this event or another event about the member.
    SuspicionCleared {
        /// The neighbour.
        id: NodeId,
        /// Its name.
        name: Name,
    },

    // Follow this node.
    /// This node has joined or started a cluster, and has announced itself. A node whose seeds do
    /// not answer does not emit this, unless it has [`bootstrap`](crate::Config::bootstrap).
    ///
    /// [`Event::MemberUp`] precedes this event for each member counted in it. A node never emits
    /// `MemberUp` for itself.
    Joined {
        /// The number of other live members known, without those that are probably dead.
        members: usize,
        /// Why the join completed.
        cause: JoinCause,
    },
    /// This node has its cluster's map, and is [ready](crate::Node::readiness). Emitted once;
    /// [`Node::is_map_synced`](crate::Node::is_map_synced) returns the current status.
    MapSynced,
    /// This node cannot finish its initial sync: it reaches no ready member, and a member that held
    /// shared keys is down, has left or has restarted without them. Bring the member back, or give
    /// the keys up with [`Command::MarkSynced`](crate::Command::MarkSynced) on any one node.
    /// [`Config::sync_timeout`](crate::Config::sync_timeout) bounds the wait.
    ///
    /// `Node::missing_map_holders` lists up to 16 such members.
    #[non_exhaustive]
    MapSyncStalled {
        /// The member.
        id: NodeId,
    },
    /// This node has lost contact with every other member. Most likely it is partitioned.
    ///
    /// The network may only have stalled, so [`Event::MemberDown`] follows up to six intervals
    /// later, or more on a flapping link. It does not follow for members that return by then.
    Isolated,
    /// This node has reached another member again after [`Event::Isolated`], or the members that
    /// were down have been forgotten.
    Rejoined,
    /// Members have voted this node down or removed it, or this node was paused long enough for that.
    /// The node rejoins by itself, but others may have taken over its work.
    ///
    /// It takes two votes, or one if no other member has stayed in contact with this node. A forward
    /// step of the wall clock also causes it, because that looks like a host that has slept. It is
    /// emitted at most once per [`Config::interval`](crate::Config::interval).
    #[doc(alias = "refuted")]
    ReportedDown,
    /// This node is leaving although no member has confirmed some of its data within
    /// [`Config::leave_timeout`](crate::Config::leave_timeout). That data may be lost, unless it is
    /// in this node's store and the node starts again. [`Event::LeaveCompleted`] follows.
    #[non_exhaustive]
    HandOverIncomplete {
        /// The kinds of data concerned.
        unconfirmed: Unconfirmed,
    },
    /// The departure requested by [`Command::Leave`](crate::Command::Leave) is complete. The node
    /// sends nothing more and can be dropped.
    LeaveCompleted,

    // Recover from lost events.
    /// Events of any kind were dropped because the application did not poll them in time. Read the
    /// node's views to catch up.
    Lagged,
    /// Map events were dropped because the application did not poll them in time. Read the map to
    /// catch up.
    MapLagged,

    // Follow attributes.
    /// An attribute of a member changed.
    AttributeChanged {
        /// Whose attribute.
        id: NodeId,
        /// The attribute key.
        key: Key,
        /// Its new value, or `None` if it was deleted.
        value: Option<Value>,
    },
    /// All live members now agree on a new value of an attribute watched with
    /// [`Command::Watch`](crate::Command::Watch).
    AgreementReached {
        /// The attribute key.
        key: Key,
        /// The value, or `None` if no member has the attribute.
        value: Option<Value>,
    },
    /// Live members no longer agree on a watched attribute.
    AgreementLost {
        /// The attribute key.
        key: Key,
    },
    /// Stored attributes did not fit when the node was restored: the configured attributes take
    /// their space, or `max_state` or `max_datagram` was lowered. The node runs without them and
    /// removes them from its store. Emitted at most once, at the start.
    #[non_exhaustive]
    AttributesNotRestored {
        /// The attributes with their stored values.
        attributes: BTreeMap<Key, Value>,
    },

    // Follow the map.
    /// The value of a map key changed.
    ///
    /// For a counter, `old` and `new` are totals, which [`Value::as_counter`] returns as numbers.
    /// Their bytes are equal only if a counter and a plain value have replaced each other.
    MapChanged {
        /// The key.
        key: Key,
        /// The previous value.
        old: Option<Value>,
        /// The current value.
        new: Option<Value>,
        /// The node whose write caused the change.
        writer: NodeId,
        /// The hybrid logical clock timestamp of the write.
        stamp: Stamp,
    },
    /// A map key was written concurrently: neither writer had seen the other's write.
    #[cfg_attr(feature = "serde", serde(rename = "map_conflict"))]
    Conflict {
        /// The key.
        key: Key,
        /// The surviving values, newest first: the winning write and any siblings. At most
        /// [`MAX_CONFLICT_VERSIONS`](crate::map::MAX_CONFLICT_VERSIONS).
        standing: Vec<Version>,
        /// The values that lost to a later write, newest first, with the same limit.
        lost: Vec<Version>,
    },
    /// A map value was dropped without being overwritten: this node was partitioned for longer than
    /// `forget_after`, and its peers have pruned the writer's log.
    ///
    /// A live writer writes the value again. If the writer is gone, this event holds the last copy.
    /// If the event queue overflows, [`Event::MapDroppedSummary`] counts the events that it loses.
    MapDropped {
        /// The key.
        key: Key,
        /// The value that was dropped.
        dropped: Version,
    },
    /// Map values were dropped as in [`Event::MapDropped`], but the event queue had no room for
    /// their events. Every dropped value has either an event of its own or is counted in one of
    /// these, which an overflow never discards.
    #[non_exhaustive]
    MapDroppedSummary {
        /// The number of values.
        count: u64,
    },
    /// This node cannot merge a peer's writes, because the shared map would exceed four times
    /// [`Config::max_map`](crate::Config::max_map). It lacks keys that the peer has until keys are
    /// deleted or `max_map` is raised, and then converges by itself.
    ///
    /// Emitted at most once in 60 intervals. `Metrics::map_overflow_peers` is positive for as long
    /// as the condition lasts.
    #[non_exhaustive]
    MapOverflow {
        /// The peer.
        id: NodeId,
    },

    // Receive broadcasts.
    /// Another node sent a [`Command::Broadcast`](crate::Command::Broadcast).
    ///
    /// A process hears only the broadcasts that were sent since it started, so the first `number`
    /// of a sender may be above 1.
    ///
    /// Each is delivered at most once, also across restarts, in order per sending process. After
    /// the sender has restarted, late ones with an earlier `incarnation_start` may follow those of
    /// its new process. A broadcast that does not arrive within `broadcast_ttl`, for example during
    /// a partition, is skipped, and [`Event::BroadcastsMissed`] takes its place. While a member lacks
    /// [`Capability::BroadcastChannel`](crate::Capability::BroadcastChannel), the only sign may be
    /// a gap in `number`.
    Broadcast {
        /// The sender.
        from: NodeId,
        /// The generation at which the sender's process started, even if it has been raised since.
        /// With `from` and `number` it identifies the broadcast permanently.
        incarnation_start: Generation,
        /// The sequence number within the sender's process, starting at 1.
        number: u64,
        /// The topic.
        #[cfg_attr(feature = "serde", serde(rename = "topic"))]
        name: Key,
        /// The payload.
        payload: Value,
    },
    /// Broadcasts of another node will never be delivered, because they expired or were evicted
    /// before they arrived, or were lost with their sender. The event takes their place in the
    /// sender's order, even if they were its last. A cache that relies on broadcasts for
    /// invalidation should clear itself.
    ///
    /// Broadcasts that predate this process are skipped without a report. Those that were gone
    /// before it joined are reported only if it learns of them after the join, and cannot tell
    /// their age. Those reported just before [`Event::MemberRemoved`] are delivered after all if
    /// the sender returns before they expire.
    #[non_exhaustive]
    BroadcastsMissed {
        /// The sender.
        from: NodeId,
        /// As in [`Event::Broadcast`].
        incarnation_start: Generation,
        /// The number of the first missed broadcast.
        first: u64,
        /// The number of the last missed broadcast.
        last: u64,
    },

    // Serve and send queries.
    /// Another member sent a [`Command::Query`](crate::Command::Query). Respond with
    /// [`Command::Answer`](crate::Command::Answer); otherwise the requester lists this node as
    /// missing.
    ///
    /// Each query is delivered at most once, with two exceptions. The network may deliver a copy
    /// more than ten intervals after the timeout. Or, in a cluster without a key, this node may
    /// restart and rejoin before the requester has learned of the restart.
    #[cfg(feature = "queries")]
    Query {
        /// The requester.
        from: NodeId,
        /// The token to pass with the answer.
        token: AnswerToken,
        /// The topic.
        #[cfg_attr(feature = "serde", serde(rename = "topic"))]
        name: Key,
        /// The request payload.
        payload: Value,
    },
    /// A member answered one of this node's queries. Emitted at most once per member and query.
    #[cfg(feature = "queries")]
    Answer {
        /// The query.
        query: QueryId,
        /// The responder.
        from: NodeId,
        /// The response payload.
        payload: Value,
    },
    /// A target refused one of this node's queries, and will not serve it. It is overloaded, is
    /// leaving, or has no consumer for the topic. [`Event::QueryDone`] lists it as missing.
    #[cfg(feature = "queries")]
    #[non_exhaustive]
    QueryRefused {
        /// The query.
        query: QueryId,
        /// The overloaded member.
        from: NodeId,
    },
    /// One of this node's queries has finished. Emitted exactly once per query.
    #[cfg(feature = "queries")]
    QueryDone {
        /// The query.
        query: QueryId,
        /// The number of members that answered.
        answered: usize,
        /// The targets that did not answer: they were not up, refused, went down, left, restarted
        /// or timed out, or their answer was too large or is lost.
        missing: Vec<NodeId>,
    },

    // Exchange messages.
    /// A member sent a direct message to this node. Each message is delivered at most once.
    ///
    /// Messages and their outcomes have their own queues, which take turns with other events and
    /// do not overflow. While 1,024 messages are waiting, the node accepts no more.
    #[cfg(feature = "messages")]
    #[non_exhaustive]
    Message {
        /// The sender.
        from: NodeId,
        /// The topic.
        topic: Key,
        /// The payload.
        payload: Value,
    },
    /// A member confirmed a [`Command::SendAcked`](crate::Command::SendAcked): the message is in
    /// its event queue. Its application may not have processed it yet.
    #[cfg(feature = "messages")]
    #[non_exhaustive]
    MessageDelivered {
        /// The id from the command.
        message: MessageId,
        /// The receiver.
        to: NodeId,
    },
    /// A [`Command::SendAcked`](crate::Command::SendAcked) ended without a confirmation. The
    /// message was delivered once or not at all.
    #[cfg(feature = "messages")]
    #[non_exhaustive]
    MessageFailed {
        /// The id from the command.
        message: MessageId,
        /// The receiver.
        to: NodeId,
        /// Why it ended.
        reason: SendFailure,
    },

    // Detect misconfiguration.
    /// An older live node has this node's name, so this node stops sending. It does not announce a
    /// departure, which peers would attribute to the older node.
    IdentityConflict {
        /// The address of the other node.
        address: SocketAddr,
    },
    /// A newer live node claims this node's name. This node keeps the name.
    NameContested {
        /// The address of the other node.
        address: SocketAddr,
    },
    /// A member differs from this node in a [setting that must
    /// match](crate::Config#settings-that-must-match-on-all-nodes). The cluster is degraded until
    /// they match. Emitted once per incarnation of the member.
    ///
    /// The digests are those of [`Member::settings`](crate::Member::settings). If only
    /// `max_members` or `admit` differ, they are the digests of these two settings.
    SettingsDiffer {
        /// The member.
        id: NodeId,
        /// The digest of its settings.
        theirs: SettingsDigest,
        /// The digest of this node's settings.
        ours: SettingsDigest,
    },
    /// A datagram of this cluster was encrypted with an unknown key, or was plaintext although this
    /// node requires encryption.
    ///
    /// Emitted for the first such datagram, then at most once in 60 intervals for a different host.
    /// Changing the keys or the encryption mode resets this limit. [`Dropped`](crate::Dropped)
    /// counts all such datagrams.
    #[cfg(feature = "encryption")]
    EncryptionMismatch {
        /// The address that the datagram came from.
        address: SocketAddr,
    },
    /// A node of this cluster uses another protocol version, so the two cannot communicate. Upgrade
    /// all nodes, or run the new nodes as a separate cluster until the old ones are gone.
    ///
    /// Emitted at most once in 60 intervals. [`Dropped::version`](crate::Dropped::version) counts
    /// the datagrams.
    VersionMismatch {
        /// The source address of the datagram.
        address: SocketAddr,
        /// Its protocol version.
        version: u8,
    },
    /// A member lacks a capability that this node needs:
    ///
    /// - [`Capability::Protocol`]: its release is too old. This node ignores it, so it goes down.
    ///   A starting node that finds such a member up leaves instead; see
    ///   [`Node::outdated_cluster`](crate::Node::outdated_cluster).
    /// - [`Capability::BroadcastChannel`]: it has joined a cluster that uses the channel, so
    ///   broadcasts return to the limits of the member logs.
    ///
    /// Emitted at most once in 60 intervals, for one member.
    /// [`Node::members_without`](crate::Node::members_without) lists all of them.
    #[non_exhaustive]
    MemberOutdated {
        /// The member.
        id: NodeId,
        /// Its name.
        name: Name,
        /// The capability that it lacks.
        capability: Capability,
    },
    /// This node rejected a live member because its member table holds `max_members` live or down
    /// members. The member stays unknown until there is capacity.
    ///
    /// Emitted at most once in 60 intervals.
    /// [`Metrics::refused_members`](crate::Metrics::refused_members) counts every rejection.
    TableFull {
        /// The rejected member.
        id: NodeId,
        /// Its name.
        name: Name,
    },
    /// A member rejected this node because its member table holds `max_members` live or down
    /// members. This node is unknown to it, and to peers with the same view, until there is
    /// capacity.
    ///
    /// Emitted at most once in 60 intervals.
    Refused {
        /// The member.
        id: NodeId,
        /// Its address.
        address: SocketAddr,
    },

    // Monitor clocks and paths.
    /// A member's wall clock differs from this node's by more than `max_clock_skew`. Until one
    /// clock is corrected, the node that is behind does not advance its clock to the other's
    /// timestamps, and rejects the other if it started with the skewed clock.
    ///
    /// If `id` is this node, peers remember an earlier process with this name whose clock was
    /// ahead. They reject this process until its clock catches up or they forget the earlier one.
    ///
    /// Emitted at most once per member in 60 intervals, for up to 32 members.
    /// [`Metrics::refused_skew`](crate::Metrics::refused_skew) counts the rejections.
    ClockSkew {
        /// The member.
        id: NodeId,
        /// Its address, if known.
        address: Option<SocketAddr>,
        /// The skew, measured from one of its timestamps or its reported clock.
        #[cfg_attr(feature = "serde", serde(rename = "ahead_s"))]
        by: ClockDeviation,
    },
    /// This node's wall clock differs from its peers' by more than half of `max_clock_skew`. The
    /// median of nine peers is used, so a few skewed peers do not trigger it.
    ///
    /// A node more than `max_clock_skew` ahead is rejected when it starts and cannot write to the
    /// map. A node that far behind rejects other nodes. Correct the clock; no restart is needed.
    OwnClockDeviates {
        /// The skew.
        #[cfg_attr(feature = "serde", serde(rename = "ahead_s"))]
        by: ClockDeviation,
    },
    /// This node's wall clock agrees with its peers again after [`Event::OwnClockDeviates`].
    OwnClockAgrees,
    /// The path to an address has a low MTU, so this node now sends it smaller datagrams. This node
    /// cannot deliver an attribute that needs a larger datagram to that address.
    PathNarrowed {
        /// The address.
        address: SocketAddr,
        /// The largest UDP payload that gets through, in bytes.
        longest: usize,
    },
    /// The path to an address carries full-size datagrams again after [`Event::PathNarrowed`].
    PathWidened {
        /// The address.
        address: SocketAddr,
    },
}

impl Event {
    /// Whether this is a map event.
    pub(crate) const fn is_map_event(&self) -> bool {
        matches!(
            self,
            Self::MapChanged { .. }
                | Self::Conflict { .. }
                | Self::MapDropped { .. }
                | Self::MapLagged
        )
    }
}

/// Why a node completed its join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum JoinCause {
    /// It knows the membership: a peer has the same member table, or an exchange left nothing to
    /// request.
    Learned,
    /// Peers answered, but the member table may be incomplete. The node keeps syncing.
    Incomplete,
    /// It has no seeds, so it starts a new cluster.
    NoSeeds,
    /// No seed answered, so it starts a new cluster: it has
    /// [`bootstrap`](crate::Config::bootstrap), or no seed but itself. It keeps contacting its seeds.
    NoAnswer,
}

/// What triggered a suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum SuspicionReason {
    /// The neighbour's phi reached `phi_suspect`.
    Phi,
    /// The silence exceeded the upper bound: `acceptable_pause` plus 2.5 intervals plus five
    /// standard deviations, extended for packet loss and flapping. Phi is still below the threshold
    /// because the samples are few or vary widely.
    LongestSilence,
    /// A heartbeat is overdue, and the member's host refuses traffic to its port. See
    /// [`Config::trust_refusals`](crate::Config::trust_refusals).
    Refused,
}

/// The offset of a wall clock from its peers' clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClockDeviation {
    /// It shows a later time.
    Ahead(Duration),
    /// It shows an earlier time.
    Behind(Duration),
}

impl ClockDeviation {
    /// Converts an offset in milliseconds. Positive is ahead, negative is behind.
    #[must_use]
    pub(crate) const fn of(ahead_ms: i64) -> Self {
        let by = Duration::from_millis(ahead_ms.unsigned_abs());
        if ahead_ms < 0 {
            Self::Behind(by)
        } else {
            Self::Ahead(by)
        }
    }
}

/// The evidence on which a member was marked down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum DownReason {
    /// A majority of its reliable observers voted it down.
    Votes,
    /// It does not answer this node, and no reachable member can vouch for it: it has no observers,
    /// or they are down or silent, as in a partition.
    Silence,
    /// [`Node::set_admission`](crate::Node::set_admission) has excluded it. It is removed next.
    Excluded,
}

/// Why a member is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum UpCause {
    /// This node did not know it before.
    Joined,
    /// It was down and is responding again.
    Recovered,
    /// It has a higher generation.
    Restarted,
}
