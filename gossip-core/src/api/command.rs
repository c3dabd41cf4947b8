//! Commands from the application to its node.
//!
//! Commands are plain data, shared by the adapters, the simulator and the fuzzer. Keys and values
//! are validated on construction ([`Key::new`], [`Value::new`]), and the node checks the limits
//! that depend on the command.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::api::batch::{AtomicBatch, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};
#[cfg(feature = "std")]
use crate::api::config::Admission;
use crate::api::message::{MAX_PENDING_MESSAGES, MessageId};
use crate::base::capability::{Capability, MemberName};
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, MAX_KEY, MAX_VALUE, Policy, Value};
#[cfg(feature = "queries")]
use crate::base::query_id::MAX_QUERIES;
use crate::base::query_id::{AnswerToken, QueryId, Targets};
use crate::base::time::UnixTime;
#[cfg(feature = "serde")]
use crate::base::{optional_seconds, seconds};

/// The maximum number of attributes watched with [`Command::Watch`], and of prefixes in
/// [`Command::WatchMap`].
pub const MAX_WATCHED: usize = 16;

/// The maximum number of unexpired broadcasts per node while a member lacks
/// [`Capability::BroadcastChannel`].
pub const MAX_BROADCASTS: usize = 1024;

/// The maximum number of replication waits that a node has open at a time.
pub const MAX_REPLICATION_WAITS: usize = 1024;

/// A request from the application to its node, passed to
/// [`Node::handle_command`](crate::Node::handle_command).
///
/// ```
/// # use gossip_core::{Config, Identity, Instant, Node, UnixTime};
/// # let identity = Identity::new("a", "10.0.0.1:7946".parse()?)?;
/// # let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1_767_225_600_000));
/// # let mut node = Node::new(Config::lan(), identity, [7; 32], now, wall)?;
/// use gossip_core::{Command, Key, Value};
///
/// let (key, value) = (Key::new("role")?, Value::new("db")?);
/// node.handle_command(now, Command::Set { key, value })?;
/// assert!(node.member(node.id()).unwrap().attributes().any(|(key, _)| key == "role"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(tag = "command", rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Command {
    /// Sets an attribute of this node.
    Set {
        /// The attribute key.
        key: Key,
        /// The new value.
        value: Value,
    },
    /// Deletes an attribute of this node. Does nothing if the attribute is not set.
    Unset {
        /// The attribute key.
        key: Key,
    },
    /// Changes several attributes of this node atomically: other nodes see all of the changes or
    /// none.
    SetMany {
        /// The keys, each with its new value or `None` to delete it. If a key is repeated, the last
        /// change wins.
        changes: Vec<(Key, Option<Value>)>,
    },
    /// Sends an application event to every other node, which emits
    /// [`Event::Broadcast`](crate::Event::Broadcast).
    ///
    /// The topic and the payload may total 1,007 bytes.
    ///
    /// It is retained for `broadcast_ttl`; for longer retention, write a map key with a TTL. A
    /// sender that exceeds its rate limit or its uplink gets
    /// [`CommandError::BroadcastRateExceeded`].
    ///
    /// Until this node has joined, and while a member lacks [`Capability::BroadcastChannel`], an
    /// unexpired broadcast counts towards `max_state` and [`MAX_BROADCASTS`]. Beyond those limits
    /// the command fails with [`CommandError::ClusterUnknown`] or
    /// [`CommandError::MissingCapability`].
    Broadcast {
        /// The topic.
        #[cfg_attr(feature = "serde", serde(rename = "topic"))]
        name: Key,
        /// The payload.
        payload: Value,
    },
    /// Sends a request to other members. Each target emits [`Event::Query`](crate::Event::Query),
    /// and this node emits [`Event::Answer`](crate::Event::Answer) for each response.
    /// [`Event::QueryDone`](crate::Event::QueryDone) follows when every target that is still up has
    /// answered, or after `timeout`.
    ///
    /// The request is retransmitted to members that do not answer. If 1000 members answer
    /// immediately, the query completes in one RTT plus 50 ms, or within a second at 10% packet
    /// loss.
    ///
    /// Send queries only after this node has joined, because nodes answer only members.
    /// [`MAX_QUERIES`](crate::MAX_QUERIES) limits the open queries.
    Query {
        /// Identifies the query in its events. Must be unique among this node's open queries.
        id: QueryId,
        /// The members to query.
        targets: Targets,
        /// The topic.
        #[cfg_attr(feature = "serde", serde(rename = "topic"))]
        name: Key,
        /// The request payload. If `targets` names one member, it may have up to
        /// [`max_value`](crate::Config::max_value) bytes, and so may the answer.
        payload: Value,
        /// How long to wait for answers, at most one minute. Two seconds are enough if the targets
        /// answer immediately.
        #[cfg_attr(feature = "serde", serde(rename = "timeout_s", with = "seconds"))]
        timeout: Duration,
    },
    /// Answers a query from another member. An empty answer is the cheapest: the requester receives
    /// 16 bytes. One that exceeds `Node::max_answer` is rejected, unless the query has only this
    /// target and the answer is within [`max_value`](crate::Config::max_value). The requester then
    /// stops waiting for this node.
    Answer {
        /// The token from [`Event::Query`](crate::Event::Query).
        token: AnswerToken,
        /// The answer.
        payload: Value,
    },
    /// Sends a best-effort message to one member, which emits
    /// [`Event::Message`](crate::Event::Message) at most once. Construct it with [`Command::send`].
    ///
    /// The message is transmitted once, and may be lost or overtaken. The member needs
    /// [`Capability::Messages`]. A message to this node itself is delivered locally.
    #[non_exhaustive]
    Send {
        /// The receiver.
        to: NodeId,
        /// The topic.
        topic: Key,
        /// The payload.
        payload: Value,
    },
    /// As [`Command::Send`], but retransmits the message until the member confirms it. Construct it
    /// with [`Command::send_acked`].
    ///
    /// This node then emits either [`Event::MessageDelivered`](crate::Event::MessageDelivered) or
    /// [`Event::MessageFailed`](crate::Event::MessageFailed). Concurrent messages are not ordered.
    /// At most [`MAX_PENDING_MESSAGES`] can be pending for one topic of a member.
    #[non_exhaustive]
    SendAcked {
        /// Identifies the message in its outcome.
        id: MessageId,
        /// The receiver.
        to: NodeId,
        /// The topic.
        topic: Key,
        /// The payload.
        payload: Value,
        /// How long to wait for the confirmation, at most one minute.
        #[cfg_attr(feature = "serde", serde(rename = "timeout_s", with = "seconds"))]
        timeout: Duration,
    },
    /// Watches an attribute for cluster-wide agreement. The node then emits:
    ///
    /// - [`Event::AgreementReached`](crate::Event::AgreementReached) when all live members have the
    ///   same value, immediately if they already do;
    /// - [`Event::AgreementLost`](crate::Event::AgreementLost) when they no longer do.
    ///
    /// At most [`MAX_WATCHED`] attributes can be watched at a time.
    Watch {
        /// The attribute key.
        key: Key,
    },
    /// Stops watching an attribute.
    Unwatch {
        /// The attribute key.
        key: Key,
    },
    /// Writes a key of the shared map, replacing every value of the key that this node has seen.
    Put {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
        /// How to resolve a concurrent write by another node.
        #[cfg_attr(feature = "serde", serde(default))]
        policy: Policy,
        /// The TTL, or `None` for no expiry. Each node hides the value this long after it was
        /// written, by its own clock and to within one interval.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "lifetime_s", default, with = "optional_seconds")
        )]
        lifetime: Option<Duration>,
    },
    /// Increments or decrements a counter in the shared map. Concurrent increments are never lost,
    /// even across a partition. `Node::count` reads the total, and owned values and events hold it
    /// too: see [`Value::as_counter`].
    ///
    /// Each contributing process keeps its own subtotal under the key, about 70 bytes. Those of
    /// departed processes are folded into one. [`Command::Delete`] removes the increments that this
    /// node has seen, and no others. An increment keeps the counter's expiry.
    Add {
        /// The key.
        key: Key,
        /// The amount to add; negative to subtract.
        by: i64,
    },
    /// Like [`Command::Add`], but a counter that this increment creates expires after a TTL. Later
    /// increments do not extend it, so the counter covers a fixed window. Construct it with
    /// [`Command::add_with_ttl`].
    ///
    /// Nodes that create the counter concurrently each start their own TTL, so the total falls in
    /// steps. A delete starts a new window, also for the increments that race with it. It fails
    /// with [`CommandError::CounterNeverExpires`] for a counter without a TTL.
    #[non_exhaustive]
    AddWithTtl {
        /// The key.
        key: Key,
        /// The amount to add; negative to subtract.
        by: i64,
        /// The TTL of a new counter.
        #[cfg_attr(feature = "serde", serde(rename = "lifetime_s", with = "seconds"))]
        lifetime: Duration,
    },
    /// Removes from a counter the increments that an export has seen, now and whenever they
    /// arrive. An import does that before it adds the exported total.
    #[doc(hidden)]
    ImportReceipts {
        /// The key.
        key: Key,
        /// The result of `Node::counter_receipts`.
        receipts: Vec<u8>,
    },
    /// Like [`Command::Put`], but replaces no value. An import restores siblings with it, oldest
    /// first. The node opens a new log whenever its current one has a write of the key, so write
    /// one sibling of every key before the next of any.
    #[doc(hidden)]
    ImportSibling {
        /// The key.
        key: Key,
        /// The additional value.
        value: Value,
        /// The policy of that value.
        policy: Policy,
        /// The TTL, or `None` for no expiry.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "lifetime_s", default, with = "optional_seconds")
        )]
        lifetime: Option<Duration>,
    },
    /// Deletes a key of the shared map. Only the values that this node has seen are deleted. If it
    /// has seen none, nothing happens, even if other nodes have the key; `delete` on an adapter's
    /// handle reports that case.
    Delete {
        /// The key.
        key: Key,
    },
    /// Applies several puts and deletes to the shared map atomically. Construct it with
    /// [`Command::batch`].
    #[non_exhaustive]
    Batch {
        /// The puts and deletes.
        operations: AtomicBatch,
    },
    /// Limits map events to keys that start with one of these prefixes. An empty list restores the
    /// default of events for all keys.
    WatchMap {
        /// The prefixes, at most [`MAX_WATCHED`].
        prefixes: Vec<Key>,
    },
    /// Replaces all concurrently written values (siblings) of a map key with one value.
    Resolve {
        /// The key.
        key: Key,
        /// Its new value, or `None` to delete it.
        value: Option<Value>,
    },
    /// Leaves the cluster gracefully. The node announces its departure and emits
    /// [`Event::LeaveCompleted`](crate::Event::LeaveCompleted) when it is safe to stop. It sends
    /// nothing after that.
    ///
    /// Peers see it as leaving at once, and it refuses new queries and messages. While it has
    /// unanswered queries it *drains*: it still accepts all commands, for at most half of
    /// [`Config::leave_timeout`](crate::Config::leave_timeout). After that it accepts only
    /// [`Command::Answer`], and waits for the rest of the timeout until members that stay have its
    /// map and broadcasts. [`Node::hand_over`](crate::Node::hand_over) has the outcome.
    Leave,
    /// Removes a member that is down or has left, without waiting for `remove_after`. Every node
    /// that also sees it as down or left removes it within seconds. If the member is in fact alive,
    /// it rejoins automatically.
    ///
    /// Fails for a member that is up. To evict one, first ask its application to leave, for example
    /// with a [`Query`](Self::Query), as `gossip forget` does.
    Forget {
        /// The member.
        id: NodeId,
    },
    /// Advertises a new address for this node, for example after its IP address or NAT gateway
    /// changed. The node stays up and does not appear to restart.
    ///
    /// A node does not detect that the address in its [`Identity`](crate::Identity) has changed.
    /// Without this command, its peers eventually mark it down. An adapter sends it for an address
    /// that the adapter has detected itself.
    SetAddress {
        /// The new advertised address.
        address: SocketAddr,
    },
    /// Replaces the seeds, for example after a new DNS lookup. Reordering the same seeds has no
    /// effect.
    SetSeeds {
        /// The new seeds.
        seeds: Vec<SocketAddr>,
    },
    /// Adds an encryption key for decryption. Does nothing if the key is already installed.
    ///
    /// To rotate keys, add the new key on all nodes, then use it on all nodes, then remove the old
    /// key on all nodes.
    #[cfg(feature = "encryption")]
    #[cfg_attr(feature = "serde", serde(skip))]
    AddKey {
        /// The key.
        key: crate::SecretKey,
    },
    /// Switches the key used for encryption.
    #[cfg(feature = "encryption")]
    #[cfg_attr(feature = "serde", serde(skip))]
    UseKey {
        /// An installed key.
        key: crate::SecretKey,
    },
    /// Removes an encryption key.
    #[cfg(feature = "encryption")]
    #[cfg_attr(feature = "serde", serde(skip))]
    RemoveKey {
        /// A key other than the one in use.
        key: crate::SecretKey,
    },
    /// Changes how strictly encryption is enforced. Use it to migrate a running cluster from
    /// plaintext in stages.
    #[cfg(feature = "encryption")]
    SetEncryption {
        /// The new mode.
        encryption: crate::Encryption,
    },
    /// Updates the node's wall clock, which may have been stepped. It is cheap; adapters should
    /// send it about once a second. On a host that may sleep, send it before each timeout, or a
    /// query that was open during the sleep can be delivered twice.
    ///
    /// A forward jump of `remove_after` or more is treated as a system suspend, and the node probes
    /// the other members.
    SetWallClock {
        /// The current wall-clock time.
        #[cfg_attr(feature = "serde", serde(rename = "wall_ms"))]
        wall: UnixTime,
    },
    /// Declares this node's map synced, and so the node ready once it has joined, without the data
    /// that it is waiting for. Use it after
    /// [`Event::MapSyncStalled`](crate::Event::MapSyncStalled), if the holder will not return. If
    /// the holder does return, its data is merged as usual.
    ///
    /// The other waiting nodes then sync from this one, so they need no command.
    MarkSynced,
    /// Applies puts and deletes to this node's member state atomically. Construct it with
    /// [`Command::update_state`]. The state has one writer, so conflict policies are ignored.
    ///
    /// A node accepts state from its start. The state must fit
    /// [`Config::max_member_state`](crate::Config::max_member_state).
    #[non_exhaustive]
    UpdateState {
        /// The puts and deletes.
        operations: AtomicBatch,
    },
    /// Applies [`Forget`](Self::Forget) to every member that is down. It succeeds if there is none.
    ForgetDown,
    /// Calls [`Node::set_admission`](crate::Node::set_admission). Construct it with
    /// [`Command::set_admission`].
    // Firmware pays for every command in flash, so it calls the method if it needs it.
    #[cfg(feature = "std")]
    #[non_exhaustive]
    SetAdmission {
        /// The new list.
        admit: Admission,
    },
}

impl From<AtomicBatch> for Command {
    fn from(batch: AtomicBatch) -> Self {
        Self::batch(batch)
    }
}

impl Command {
    /// A [`Command::Batch`].
    #[must_use]
    pub const fn batch(operations: AtomicBatch) -> Self {
        Self::Batch { operations }
    }

    /// A [`Command::UpdateState`].
    #[must_use]
    pub const fn update_state(operations: AtomicBatch) -> Self {
        Self::UpdateState { operations }
    }

    /// A [`Command::SetAdmission`].
    #[cfg(feature = "std")]
    #[must_use]
    pub const fn set_admission(admit: Admission) -> Self {
        Self::SetAdmission { admit }
    }

    /// A [`Command::Send`].
    #[must_use]
    pub const fn send(to: NodeId, topic: Key, payload: Value) -> Self {
        Self::Send { to, topic, payload }
    }

    /// A [`Command::SendAcked`].
    #[must_use]
    pub const fn send_acked(
        id: MessageId,
        to: NodeId,
        topic: Key,
        payload: Value,
        timeout: Duration,
    ) -> Self {
        Self::SendAcked {
            id,
            to,
            topic,
            payload,
            timeout,
        }
    }

    /// A [`Command::AddWithTtl`].
    #[must_use]
    pub const fn add_with_ttl(key: Key, by: i64, ttl: Duration) -> Self {
        Self::AddWithTtl {
            key,
            by,
            lifetime: ttl,
        }
    }

    /// The TTL of an increment.
    #[cfg(feature = "map")]
    pub(crate) const fn counter_ttl(&self) -> Option<Duration> {
        match self {
            Self::AddWithTtl { lifetime, .. } => Some(*lifetime),
            _ => None,
        }
    }

    /// A [`Command::Put`] with last-write-wins and no TTL.
    #[must_use]
    pub const fn put(key: Key, value: Value) -> Self {
        Self::Put {
            key,
            value,
            policy: Policy::LastWriteWins,
            lifetime: None,
        }
    }
}

/// Checks the limits of everything but the shared map.
pub(crate) fn check_small(key: Option<&Key>, value: Option<&Value>) -> Result<(), CommandError> {
    if let Some(key) = key.filter(|key| key.is_long()) {
        let size = key.as_str().len();
        return Err(CommandError::NameTooLong { size });
    }
    match value.filter(|value| value.is_large()) {
        Some(value) => Err(CommandError::PayloadTooLarge { size: value.len() }),
        None => Ok(()),
    }
}

/// Checks the timeout of a query or an acknowledged message.
///
/// # Errors
/// [`CommandError::TimeoutTooLong`].
#[cfg(any(feature = "queries", feature = "messages"))]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub fn check_timeout(timeout: Duration) -> Result<(), CommandError> {
    if timeout > crate::base::query_id::MAX_QUERY_TIMEOUT {
        return Err(CommandError::TimeoutTooLong { timeout });
    }
    Ok(())
}

impl CommandError {
    /// The remedy for [`Self::MissingCapability`], which the agent reports in a field of its own.
    #[doc(hidden)]
    #[must_use]
    pub fn capability_remedy(capability: Capability, others: usize) -> alloc::string::String {
        let remedy = capability.remedy();
        match others {
            0 => remedy.into(),
            _ => alloc::format!("{remedy} (the same holds for {others} more)"),
        }
    }
}

/// A broadcast shares [`MAX_VALUE`] with a header of varying size, and no setting raises that.
const fn entry_remedy(limit: usize) -> &'static str {
    match MAX_VALUE.saturating_sub(limit) {
        12..=21 => "use a request to one member or the shared map",
        _ => "raise max_datagram on every node",
    }
}

/// Why a command was rejected. A rejected command has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError {
    /// This node's attributes and unexpired broadcasts would exceed `max_state`. Tombstones do not
    /// count.
    #[error(
        "this node's attributes and broadcasts would grow to {size} bytes, over the limit of {limit}: delete attributes, lower broadcast_ttl, or raise max_state on every node"
    )]
    StateFull {
        /// Its size after the write, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// This node's wall clock is more than `max_clock_skew` ahead of its peers, so the write would
    /// win over later ones.
    #[error(
        "this node's clock is {} s ahead of its peers, so the write would win over later ones: correct the clock (no restart is needed)",
        ahead.as_secs()
    )]
    ClockAhead {
        /// How far ahead the write's timestamp would be.
        ahead: Duration,
    },
    /// The live keys and values of the shared map would exceed `max_map`. Tombstones do not count.
    /// Values that have expired or lost a conflict count only beyond half of `max_map`, until they
    /// are freed. The state of absent members counts only beyond `max_map`.
    #[error(
        "the shared map would grow to {size} bytes, over the limit of {limit}: delete keys, or raise max_map on every node; if many values have just expired or lost a conflict, retry once they are freed; if dead members still hold member state, forget them"
    )]
    MapFull {
        /// Its size after the write, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// An atomic batch exceeds [`MAX_BATCH_OPERATIONS`] or [`MAX_BATCH_BYTES`].
    #[error(
        "the batch has {operations} operations and {bytes} bytes, but the limits are {MAX_BATCH_OPERATIONS} operations and {MAX_BATCH_BYTES} bytes: split it"
    )]
    #[non_exhaustive]
    BatchTooLarge {
        /// The number of operations.
        operations: usize,
        /// The total size of its keys and values.
        bytes: usize,
    },
    /// This node was built without the shared map.
    #[error("the shared map is disabled: build gossip-core with the `map` feature")]
    NoMap,
    /// The map key has concurrently written values (siblings) that must be resolved first.
    #[error(
        "this key has {siblings} concurrent values: read them with siblings(), then send Resolve"
    )]
    Unresolved {
        /// The number of siblings.
        siblings: usize,
    },
    /// The map key holds a value that is not a counter.
    #[error("this key is not a counter: delete it first, or use another key")]
    NoCounter,
    /// An increment has a TTL, but its counter was created without one.
    #[error("this counter has no TTL: delete it first, or use another key")]
    CounterNeverExpires,
    /// The receipts of an imported counter are not those of an export.
    #[error("the receipts of this counter are damaged: export it again, or remove the field")]
    InvalidReceipts,
    /// The attribute is one by which a handle offers a topic.
    #[error("attributes that start with gossip/serves/ are reserved: use another key")]
    ReservedAttribute,
    /// This node is leaving, has left, or has lost its name to another node.
    #[error("this node has left the cluster: start a new one")]
    Left,
    /// The adapter that ran this node has stopped: the node left, was shut down, or lost its
    /// name or its socket. Only adapters return this error, and their `join` gives the cause.
    #[error("this node has stopped: start a new one")]
    Stopped,
    /// This node has [`MAX_BROADCASTS`] broadcasts that have not expired.
    #[error("this node has {MAX_BROADCASTS} unexpired broadcasts: wait, or lower broadcast_ttl")]
    TooManyBroadcasts,
    /// This node has too many open queries to this member, or to groups. See [`MAX_QUERIES`].
    #[cfg(feature = "queries")]
    #[error(
        "this node has too many open queries (at most {MAX_QUERIES} per member, and as many to groups): wait until one is done"
    )]
    TooManyQueries,
    /// The timeout of a query, a request or an acknowledged message exceeds one minute.
    #[error("the timeout of {timeout:?} is over the limit of 60s: shorten it")]
    #[non_exhaustive]
    TimeoutTooLong {
        /// The timeout.
        timeout: Duration,
    },
    /// An open query of this node has this id.
    #[cfg(feature = "queries")]
    #[error("query {} is still open: use another id", .0.0)]
    QueryOpen(QueryId),
    /// The query has timed out or was already answered.
    #[cfg(feature = "queries")]
    #[error("this query has timed out or was already answered: answer once, within its timeout")]
    QuestionOver,
    /// This node was built without queries.
    #[error("queries are disabled: build gossip-core with the `queries` feature")]
    NoQueries,
    /// A member that the command concerns was built without a capability.
    /// [`Node::members_without`](crate::Node::members_without) lists all such members.
    #[error(
        "member {name} does not support {capability}: {}",
        CommandError::capability_remedy(*capability, *others)
    )]
    #[non_exhaustive]
    MissingCapability {
        /// The capability that the command needs.
        capability: Capability,
        /// A member that lacks it.
        member: NodeId,
        /// That member's name.
        name: MemberName,
        /// The number of other members concerned that lack it.
        others: usize,
    },
    /// The command needs a capability on every member, but this node has not yet learned which
    /// members there are: it is joining, or its seeds have not responded. A
    /// [ready](crate::Node::readiness) node does not return this.
    #[error(
        "this node does not know yet whether all members support {capability}: wait until it has joined its cluster, or set bootstrap if it is the only member"
    )]
    #[non_exhaustive]
    ClusterUnknown {
        /// The capability that the command needs.
        capability: Capability,
    },
    /// A map key is longer than [`Config::max_key`](crate::Config::max_key).
    #[error(
        "the key is {size} bytes long, over the limit of {limit}: shorten it, or raise max_key"
    )]
    #[non_exhaustive]
    KeyTooLong {
        /// Its length in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A map value, a request or an answer is larger than
    /// [`Config::max_value`](crate::Config::max_value).
    #[error(
        "the value is {size} bytes long, over the limit of {limit}: shorten it, or raise max_value"
    )]
    #[non_exhaustive]
    ValueTooLarge {
        /// Its length in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// An attribute key or a topic is longer than [`MAX_KEY`].
    #[error("the attribute key or topic is {size} bytes long: shorten it to at most {MAX_KEY}")]
    #[non_exhaustive]
    NameTooLong {
        /// Its length in bytes.
        size: usize,
    },
    /// An attribute value or a payload is larger than [`MAX_VALUE`].
    #[error(
        "the attribute value or payload is {size} bytes long: shorten it to at most {MAX_VALUE}, or use a request to one member or the shared map"
    )]
    #[non_exhaustive]
    PayloadTooLarge {
        /// Its length in bytes.
        size: usize,
    },
    /// The member is down or has left, or its state has not arrived yet.
    #[error("member {0} is not up: wait until it is, or choose another member")]
    MemberNotUp(NodeId),
    /// The member or its topic has used its share of the pending messages, which is at most
    /// [`MAX_PENDING_MESSAGES`], or the message is for this node and its topic's queue is full or has no
    /// consumer.
    #[error(
        "too many pending messages (at most {MAX_PENDING_MESSAGES} for one topic of a member, or 1024 to this node itself): consume events, and wait until some finish"
    )]
    TooManyMessages,
    /// This node was built without direct messages.
    #[error("direct messages are disabled: build gossip-core with the `messages` feature")]
    NoMessages,
    /// The node would watch more than [`MAX_WATCHED`] attributes or prefixes.
    #[error("cannot watch more than {MAX_WATCHED} attributes or key prefixes: watch fewer")]
    TooManyWatched,
    /// No member has this id.
    #[error("no member has the id {0}: look it up with members()")]
    UnknownMember(NodeId),
    /// The member is alive.
    #[error("member {0} is alive: only a member that is down or has left can be forgotten")]
    MemberAlive(NodeId),
    /// The encryption key is not installed.
    #[cfg(feature = "encryption")]
    #[error("this key is not installed: add it first")]
    UnknownKey,
    /// The node encrypts with this key.
    #[cfg(feature = "encryption")]
    #[error("this key is in use: switch to another key before removing it")]
    KeyInUse,
    /// The keyring is full.
    #[cfg(feature = "encryption")]
    #[error("a node holds at most {limit} keys: remove an old one first")]
    TooManyKeys {
        /// The maximum number of keys.
        limit: usize,
    },
    /// Peers cannot send to this address.
    #[error("peers cannot send to {0}: use a specific IP address and a nonzero port")]
    Unreachable(SocketAddr),
    /// An attribute, message, query, answer or broadcast does not fit in `max_datagram`, or a
    /// broadcast's topic and payload exceed their fixed limit.
    #[error(
        "the payload or attribute value is {size} bytes long with its topic or key, but the limit is {limit}: shorten it, or {}",
        entry_remedy(*limit)
    )]
    EntryTooLarge {
        /// Bytes of topic and payload, or of key and value.
        size: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// This node broadcasts faster than a sixteenth of
    /// [`Config::broadcast_buffer`](crate::Config::broadcast_buffer) per second, or faster than the
    /// network delivers. The broadcast was not sent, so a retry is safe.
    #[error("broadcasts exceed {}: retry later, or send fewer", if *.is_congested {
        alloc::string::String::from("what the network delivers")
    } else {
        alloc::format!("the {} bytes per second that broadcast_buffer allows", .limit)
    })]
    #[non_exhaustive]
    BroadcastRateExceeded {
        /// The limit that `broadcast_buffer` sets, in bytes per second.
        limit: usize,
        /// The time after which to try again.
        retry_after: Duration,
        /// Whether the network is the cause, and not `limit`.
        is_congested: bool,
    },
    /// This node has [`MAX_REPLICATION_WAITS`] open replication waits.
    #[error("this node has {MAX_REPLICATION_WAITS} open replication waits: wait until one ends")]
    TooManyWaits,
    /// This node's member state would exceed
    /// [`Config::max_member_state`](crate::Config::max_member_state).
    #[error(
        "this node's member state would grow to {size} bytes, over the limit of {limit}: delete keys, or raise max_member_state"
    )]
    #[non_exhaustive]
    MemberStateFull {
        /// Its size after the update, in bytes.
        size: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// This node's wall clock is so far behind its peers that the write would lose at least half of
    /// its TTL.
    #[error(
        "this node's clock is {} s behind its peers, so the value would expire early: correct the clock (no restart is needed)",
        behind.as_secs()
    )]
    #[non_exhaustive]
    ClockBehind {
        /// How far behind the write's timestamp would be.
        behind: Duration,
    },
}
