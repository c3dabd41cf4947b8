//! The kinds of messages, and of the items that follow them.
//!
//! A message identifies the kind of a datagram. Exchanges and pushes are followed by [`Item`]s.
//!
//! Kinds are only ever appended, so that releases can coexist during an upgrade:
//!
//! - A node drops and counts a message of an unknown kind.
//! - A node skips and counts an item of an unknown kind. For this purpose, items from the twelfth
//!   kind on are length-prefixed.

use serde::{Deserialize, Serialize};

use super::broadcast::BroadcastHead;
use super::direct::DirectHead;
use super::flow::{FlowAck, FlowHead};
use super::request::{Progress, RequestHead, Span, Wanted};
use crate::api::config::Mode;
use crate::base::identity::{Generation, NodeId};
use crate::base::query_id::Ticket;
use crate::base::time::UnixTime;
use crate::base::{codec, fixed};
use crate::model::member_log::entry::Entries;
use crate::model::membership::Region;
use crate::model::membership::segment::Segment;
use crate::model::replica::{Run, VectorItem};

/// An abbreviated sender: the upper two bytes of the id and the lower four of the generation.
///
/// Heartbeats use it, because they matter only to nodes that already know the sender. The lower
/// four bytes differ between incarnations: they hold about a minute's range of milliseconds and a
/// random counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hint(pub(crate) [u8; HINT_BYTES]);

/// The length of a [`Hint`].
pub(crate) const HINT_BYTES: usize = 6;

impl Hint {
    /// The hint for a node's id and generation.
    pub(crate) const fn at(id: NodeId, generation: Generation) -> Self {
        let [.., a, b] = id.as_u64().to_le_bytes();
        let [c, d, e, f, ..] = generation.stamp().to_bits().to_le_bytes();
        Self([a, b, c, d, e, f])
    }

    /// The range of ids that match this hint.
    pub(crate) fn region(self) -> Region {
        let [a, b, ..] = self.0;
        Region::with_first_bytes(u16::from_le_bytes([a, b]))
    }
}

/// The kind and header of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Sent to each ring neighbour once per interval, with a counter that increases by one each
    /// time. Encoded in a short form: a [`Hint`] and the counter.
    Heartbeat { counter: u64 },
    /// A liveness probe.
    Ping { token: u32 },
    /// The response to a ping.
    Pong { token: u32 },
    /// One step of an anti-entropy exchange. Items follow.
    Exchange(ExchangeHead),
    /// Updates on their way down a push tree. Deltas follow.
    Push(PushHead),
    /// Claims a name against another node that uses it. `since` is the sender's process start.
    NameClaim {
        #[serde(with = "fixed")]
        since: Generation,
    },
    /// A request for a delta of the shared map, with the latest versions that the sender has from
    /// each writer.
    MapPull,
    /// A chunk of a map delta.
    MapChunk,
    /// A request for missing map writes. Version ranges follow.
    MapWant,
    /// The response to `MapWant`. Write batches follow.
    MapRuns,
    /// A path MTU probe, padded with zeros. The response is a pong.
    PathProbe { token: u32 },
    /// A query, to be answered with `ticket` within `left` milliseconds, that names no generation.
    /// The topic and payload follow.
    Ask { ticket: Ticket, left: u16 },
    /// An answer to a query. The payload follows. An empty answer has a short form, which is only
    /// its [`Ticket`].
    Answer { ticket: Ticket },
    /// The refusal of a query, which the responder has not served and will not serve.
    QueryRefusal { ticket: Ticket },
    /// A step of the direct message protocol.
    Direct(DirectHead),
    /// A message of the broadcast channel. Its parts follow.
    Broadcasts(BroadcastHead),
    /// The header of a datagram in a flow. A chunk, a repair response or a part follows. A decoded
    /// datagram has that message instead.
    Flow(FlowHead),
    /// The acknowledgement of datagrams in a flow. The lateness of its sender may follow.
    FlowAck(FlowAck),
    /// One byte of [padding](super::padding). A decoded datagram has the message that follows it.
    Padding,
    /// The end of a query that the responder may have served, but has no answer for.
    QueryFailure { ticket: Ticket, cause: FailureCause },
    /// A query that names the generation of its target. The topic and payload follow.
    Request { head: RequestHead, wanted: Wanted },
    /// The state of a request that has no answer yet.
    QueryProgress { ticket: Ticket, progress: Progress },
    /// A part of a large request. The topic and the part's bytes follow. Without bytes, it only asks
    /// for the request's state.
    RequestPart { head: RequestHead, span: Span },
    /// A part of a large answer. Its bytes follow.
    AnswerPart { ticket: Ticket, span: Span },
    /// A `Request` whose answer must fit one datagram. The topic and payload follow.
    GroupRequest { head: RequestHead },
}

/// The reason for a [`Message::QueryFailure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FailureCause {
    /// The responder has discarded its answer, or its record of the request.
    Forgotten,
    /// The application's answer exceeds the size limit.
    AnswerTooLarge,
}

/// Whether this build has the shared map. Without it, map items are skipped unparsed.
pub(super) const HAS_MAP: bool = cfg!(feature = "map");

/// Whether this build knows a message kind, which is the first byte of a message. The kinds of
/// optional parts need their features. Kind 0 never occurs: heartbeats use a short form.
///
/// Add every new kind of [`Message`] here, or all nodes will drop it as unknown.
pub(super) const fn is_known(kind: u8) -> bool {
    match kind {
        1..=5 | 10 => true,
        6..=9 | 16..=18 => HAS_MAP,
        11..=13 | 19..=21 | 24 => cfg!(feature = "queries"),
        22 | 23 => HAS_MAP && cfg!(feature = "queries"),
        14 => cfg!(feature = "messages"),
        15 => cfg!(feature = "broadcast-channel"),
        _ => false,
    }
}

/// The number of item kinds that this version knows. All versions know the first eleven. Later
/// kinds, up to 127, are length-prefixed.
pub(crate) const ITEM_KINDS: u8 = if cfg!(feature = "compression") {
    19
} else {
    18
};

/// The header of one step of an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExchangeHead {
    /// The step: 1 is the SYN, 2 the ACK, 3 the ACK2. Further steps narrow down old differences.
    pub(crate) leg: u8,
    /// The mode of the node that sent the SYN.
    pub(crate) mode: ModeTag,
    /// Whether this datagram is the whole step.
    pub(crate) extent: Extent,
    /// The sender's current table hash.
    pub(crate) hash: [u8; 16],
    /// The Unix time in seconds up to which member tombstones are forgotten, or 0 if none are.
    pub(crate) prune_time: u64,
}

/// A datagram's position within its exchange step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Extent {
    /// It is the whole step.
    Whole,
    /// More datagrams follow.
    Part,
    /// It is the last of several.
    Last,
    /// It is the last, but the step is incomplete: the receiver should ask again, or ask another
    /// node.
    Truncated,
}

/// [`Mode`] on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ModeTag {
    Push,
    Pull,
    PushPull,
}

impl From<Mode> for ModeTag {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Push => Self::Push,
            Mode::Pull => Self::Pull,
            Mode::PushPull => Self::PushPull,
        }
    }
}

/// The tree number of a push that offers map writes to fetch (rule M10g).
#[cfg(feature = "map")]
pub(crate) const OFFER_TREE: u8 = u8::MAX;

/// The payload of [`Item::MapBusy`] in an offer: the importer of the sender's datacenter is receiving
/// another datacenter's writes (rule D4a).
#[cfg(feature = "map")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImportNotice {
    /// The member that sends them.
    #[serde(with = "fixed")]
    pub(crate) source: NodeId,
    /// How much of the current delta has arrived.
    pub(crate) bytes: u64,
    /// The importer's replication lag. `None` if it has no basis (rule M12a).
    pub(crate) lag_ms: Option<u64>,
}

/// The payload of [`Item::MapBusy`] in an offer to a peer that has requested a long delta (rule M6f).
/// It is shorter than any [`ImportNotice`].
#[cfg(feature = "map")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The sender's link is full. The payload is empty.
    Wait,
    /// This member may have capacity now. The payload is its id.
    Ask(NodeId),
}

#[cfg(feature = "map")]
impl Turn {
    pub(crate) fn read(payload: &[u8]) -> Option<Self> {
        if payload.is_empty() {
            return Some(Self::Wait);
        }
        let id = u64::from_le_bytes(payload.try_into().ok()?);
        Some(Self::Ask(NodeId::from_u64(id)))
    }

    pub(crate) fn payload(self) -> heapless::Vec<u8, 8> {
        match self {
            Self::Wait => heapless::Vec::new(),
            Self::Ask(id) => heapless::Vec::from_array(id.as_u64().to_le_bytes()),
        }
    }
}

/// The header of a push. The receiver forwards the deltas to the members in the id range `segment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PushHead {
    /// The index of the push tree, of several in parallel.
    pub(crate) tree: u8,
    /// The range of node ids to which the receiver forwards the push.
    pub(crate) segment: Segment,
}

/// A part of an exchange or a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Item<'a> {
    /// The latest version that the sender has of a member's log.
    Summary(Summary),
    /// A request for the entries of a member's log above a version. Version 0 requests the whole
    /// log.
    Want(Summary),
    /// Entries of one member's log.
    #[serde(borrow)]
    Delta(Delta<'a>),
    /// The sender's hashes of the member logs in each equal part of an id range.
    #[serde(borrow)]
    Split(Split<'a>),
    /// States that this datagram names every member log that the sender holds in an id range.
    Complete(Region),
    /// Reserved: never sent, and ignored on receipt.
    Removed(#[serde(with = "fixed")] Generation),
    /// The digest of the sender's shared map.
    MapSummary(MapSummary),
    /// A part of the version vector of the sender's shared map.
    MapTold(VectorItem),
    /// A batch of map writes.
    #[serde(borrow)]
    MapRun(Run<'a>),
    /// A request for the rest of a partial delta.
    Resume(Resume),
    /// Echoes the receiver's address validation token. It is the first item of a SYN.
    Echo(u32),
    // All later kinds are encoded as byte slices, so that older nodes can skip them.
    /// The sender's member table has no capacity for the receiver. The payload is unused.
    #[serde(borrow, serialize_with = "codec::bytes")]
    Full(&'a [u8]),
    /// The sender's wall clock: [`CLOCK_BYTES`] little-endian bytes of Unix milliseconds.
    Clock(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
    /// An address validation token for the receiver to echo in its reply: [`TOKEN_BYTES`]
    /// little-endian bytes.
    Prove(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
    /// A Bloom filter of the member logs that the sender holds in an id range, requesting all
    /// others. See [`filter`](crate::protocol::anti_entropy::filter).
    Filter(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
    /// A heartbeat piggybacked on a SYN: its little-endian counter, without trailing zero bytes.
    Beat(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
    /// The sender is receiving a map delta. In a SYN, it wants no other; in a push, it wants no
    /// pushes of the writers that follow. In an offer, the payload is an `ImportNotice` or a `Turn`.
    MapBusy(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
    /// What the sender holds of one of the receiver's logs, or a request for that (rule M28).
    Check(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
    /// [Compressed](super::compression) batches of map writes.
    // Kinds are positions, so this must become unconditional when another kind follows it.
    #[cfg(feature = "compression")]
    Compressed(#[serde(serialize_with = "codec::bytes")] &'a [u8]),
}

/// The payload of an [`Item::Beat`], given the counter's little-endian bytes.
pub(crate) fn write_beat(mut counter: &[u8]) -> &[u8] {
    while let [lower @ .., 0] = counter {
        counter = lower;
    }
    counter
}

/// Decodes the counter of an [`Item::Beat`].
pub(crate) fn read_beat(bytes: &[u8]) -> Option<u64> {
    let mut counter = [0; 8];
    counter.get_mut(..bytes.len())?.copy_from_slice(bytes);
    (bytes.last() != Some(&0)).then_some(u64::from_le_bytes(counter))
}

/// The length of the token in an [`Item::Prove`].
pub(crate) const TOKEN_BYTES: usize = 4;

/// The length of the time in an [`Item::Clock`].
pub(crate) const CLOCK_BYTES: usize = 6;

/// Decodes the time of an [`Item::Clock`].
pub(crate) fn read_clock(bytes: &[u8]) -> Option<UnixTime> {
    let bytes = <[u8; CLOCK_BYTES]>::try_from(bytes).ok()?;
    Some(UnixTime::from_bytes(bytes))
}

impl Item<'_> {
    /// Whether an untrusted item is valid.
    pub(super) fn is_valid(&self) -> bool {
        match self {
            Self::Delta(delta) => delta.is_valid(),
            Self::Split(split) => split.region.is_valid(),
            Self::Complete(region) => region.is_valid(),
            Self::MapRun(run) => !HAS_MAP || run.is_valid(),
            Self::Clock(bytes) => bytes.len() == CLOCK_BYTES,
            Self::Prove(bytes) => bytes.len() == TOKEN_BYTES,
            Self::Beat(bytes) => read_beat(bytes).is_some(),
            // Its content is validated when it is decompressed.
            #[cfg(feature = "compression")]
            Self::Compressed(_) => true,
            Self::Summary(_)
            | Self::Want(_)
            | Self::Resume(_)
            | Self::Removed(_)
            | Self::Echo(_)
            | Self::Full(_)
            | Self::MapBusy(_)
            | Self::Check(_)
            | Self::Filter(_)
            | Self::MapSummary(_)
            | Self::MapTold(_) => true,
        }
    }
}

/// The digest of a node's shared map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MapSummary {
    /// The hash of the version vector.
    pub(crate) hash: [u8; 16],
    /// The generation up to which old writers have been forgotten. Unknown writers at or below it
    /// are rejected.
    #[serde(with = "fixed")]
    pub(crate) prune_stamp: Generation,
}

/// The latest version (`frontier`) that a node has of a member's log, typically in eight bytes.
/// Version 0 means unknown.
///
/// Two nodes mostly know the same members, so the member is abbreviated:
///
/// - A receiver that knows the member under this generation finds it by `prefix` and confirms it by
///   `check`.
/// - Any other receiver requests the logs of all members with this prefix.
///
/// A false match costs only a log that is sent needlessly, because deltas name their members in
/// full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// The upper half of the member's id.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) prefix: u32,
    /// A checksum of the id and generation:
    /// [`Salt::check`](crate::model::member_log::table_hash::Salt::check).
    #[serde(with = "postcard::fixint::le")]
    pub(crate) check: u16,
    pub(crate) frontier: u64,
}

/// Describes the prefix of a delta that has arrived, in order to request the rest (rule T8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resume {
    /// The member, and the version up to which its log has arrived.
    pub(crate) told: Summary,
    /// The lowest of the latest versions known to the replicas that supplied the part received. A
    /// replica whose GC watermark is above it cannot continue the delta.
    pub(crate) least_frontier: u64,
}

/// All live entries of one member's log with versions in `(after, upto]`, in version order, from a
/// replica that knows the log up to the version `frontier`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delta<'a> {
    #[serde(with = "fixed")]
    pub(crate) origin: NodeId,
    #[serde(with = "fixed")]
    pub(crate) generation: Generation,
    pub(crate) after: u64,
    pub(crate) upto: u64,
    pub(crate) frontier: u64,
    /// The GC watermark: tombstones up to this version may be missing.
    pub(crate) floor: u64,
    #[serde(serialize_with = "codec::bytes")]
    pub(crate) entries: &'a [u8],
}

/// The maximum size of a delta without its entries, in bytes.
pub(crate) const MAX_DELTA_HEADER_BYTES: usize = 1 + 8 + 8 + 4 * 10 + 5;

impl Delta<'_> {
    /// Whether the versions are consistent and the entries are well-formed.
    fn is_valid(&self) -> bool {
        self.is_consistent() && Entries::check(self.entries, self.after, self.upto)
    }

    /// Whether its versions are in order.
    pub(crate) const fn is_consistent(&self) -> bool {
        self.after <= self.upto && self.upto <= self.frontier && self.floor <= self.frontier
    }
}

/// The hashes of the member logs in each equal part of an id range, 4 bytes each, in id order. See
/// [`Salt::digest`](crate::model::member_log::table_hash::Salt::digest).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Split<'a> {
    pub(crate) region: Region,
    #[serde(serialize_with = "codec::bytes")]
    pub(crate) digests: &'a [u8],
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether this build has the feature that a message belongs to.
    fn has_feature(message: &Message) -> bool {
        match message {
            Message::MapPull | Message::MapChunk | Message::MapWant | Message::MapRuns => HAS_MAP,
            Message::Flow(_) | Message::FlowAck(_) | Message::Padding => HAS_MAP,
            Message::Ask { .. }
            | Message::Answer { .. }
            | Message::QueryRefusal { .. }
            | Message::QueryFailure { .. }
            | Message::Request { .. }
            | Message::GroupRequest { .. }
            | Message::QueryProgress { .. } => cfg!(feature = "queries"),
            Message::RequestPart { .. } | Message::AnswerPart { .. } => {
                HAS_MAP && cfg!(feature = "queries")
            }
            Message::Direct(_) => cfg!(feature = "messages"),
            Message::Broadcasts(_) => cfg!(feature = "broadcast-channel"),
            Message::Heartbeat { .. }
            | Message::Ping { .. }
            | Message::Pong { .. }
            | Message::PathProbe { .. }
            | Message::Exchange(_)
            | Message::Push(_)
            | Message::NameClaim { .. } => true,
        }
    }

    #[test]
    fn known_kinds_match_the_message_variants() {
        for kind in 0..=u8::MAX {
            // Any existing kind decodes if zeros follow it.
            let mut bytes = [0; 64];
            bytes[0] = kind;
            let message = codec::take::<Message>(&bytes).map(|(message, _)| message);
            let is_heartbeat = matches!(message, Some(Message::Heartbeat { .. }));
            let expected = message.is_some_and(|message| has_feature(&message));
            let expected = expected && !is_heartbeat;
            assert_eq!(is_known(kind), expected, "kind {kind}, {message:?}");
        }
    }
}
