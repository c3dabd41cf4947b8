//! Builds arbitrary datagrams byte by byte, with an encoder that shares no code with the core.
//!
//! Numbers are postcard varints: seven bits per byte, least significant first. Ids, generations and
//! region prefixes are eight bytes, little-endian.

use crc::{CRC_32_ISCSI, Crc};
use gossip_core::Node;

/// Message kinds, in the order in which the core declares them.
#[doc(hidden)]
pub mod message {
    /// A heartbeat.
    pub const HEARTBEAT: u8 = 0;
    /// A liveness probe.
    pub const PING: u8 = 1;
    /// The reply to a ping, with its token.
    pub const PONG: u8 = 2;
    /// One step of an anti-entropy exchange.
    pub const EXCHANGE: u8 = 3;
    /// Updates forwarded down a push tree.
    pub const PUSH: u8 = 4;
    /// A claim to a node name.
    pub(crate) const CLAIM: u8 = 5;
    /// A request for a delta of the shared map.
    pub const MAP_PULL: u8 = 6;
    /// A chunk of a delta of the shared map.
    pub const MAP_CHUNK: u8 = 7;
    /// A request for missing map writes.
    pub const MAP_WANT: u8 = 8;
    /// The requested map writes.
    pub const MAP_RUNS: u8 = 9;
    /// A path MTU probe.
    pub const PROBE: u8 = 10;
    /// A query.
    pub(crate) const ASK: u8 = 11;
    /// The answer to a query.
    pub(crate) const ANSWER: u8 = 12;
    /// The refusal of a query.
    pub const QUERY_REFUSAL: u8 = 13;
    /// A step of the direct message protocol.
    pub const DIRECT: u8 = 14;
    /// A message of the broadcast channel.
    pub(crate) const BROADCASTS: u8 = 15;
    /// A numbered datagram of a flow.
    pub const FLOW: u8 = 16;
    /// The acknowledgement of numbered datagrams.
    pub const FLOW_ACK: u8 = 17;
    /// A query that names the generation of its target.
    pub const REQUEST: u8 = 20;
    /// The state of a request that has no answer yet.
    pub const QUERY_PROGRESS: u8 = 21;
    /// A part of a large request.
    pub const REQUEST_PART: u8 = 22;
    /// A part of a large answer.
    pub(crate) const ANSWER_PART: u8 = 23;
    /// A `REQUEST` of a query to several members.
    pub const GROUP_REQUEST: u8 = 24;
}

/// The kinds of items in exchanges and pushes, in the order in which the core declares them.
#[doc(hidden)]
pub mod item {
    /// The latest version that the sender has of one member's log.
    pub const SUMMARY: u8 = 0;
    /// A request for the newer entries of one member's log.
    pub const WANT: u8 = 1;
    /// The newer entries of one member's log.
    pub const DELTA: u8 = 2;
    /// The hashes of the equal parts of a range of node ids.
    pub const SPLIT: u8 = 3;
    /// A marker that the sender has listed all member logs that it holds in a range of node ids.
    pub(crate) const COMPLETE: u8 = 4;
    /// A notice that the sender has removed the receiver.
    pub(crate) const REMOVED: u8 = 5;
    /// The hash of the shared map.
    pub const MAP_SUMMARY: u8 = 6;
    /// The latest version that the sender has of one map writer's log, or a range without any
    /// writers.
    pub const MAP_TOLD: u8 = 7;
    /// A batch of map writes.
    pub(crate) const MAP_RUN: u8 = 8;
    /// A notice that the sender's member table is full.
    pub const FULL: u8 = 11;
    /// The sender's wall-clock time.
    pub const CLOCK: u8 = 12;
    /// A Bloom filter of the member logs that the sender holds in a range of node ids.
    pub(crate) const FILTER: u8 = 14;
    /// The first unassigned kind.
    pub const UNKNOWN: u8 = 19;
}

/// The kinds of entries in a `MAP_TOLD` item.
#[doc(hidden)]
pub mod told {
    /// The latest version that the sender has of one writer's log.
    pub const FRONTIER: u8 = 0;
    /// The sender knows no other writer between two given ones.
    pub const COMPLETE: u8 = 1;
}

/// Kinds of pieces of a delta of the shared map.
mod piece {
    pub(super) const LIVE: u8 = 0;
    pub(super) const WRITE: u8 = 1;
    pub(super) const FRONTIER: u8 = 2;
    pub(super) const PRUNED: u8 = 3;
}

/// The length of the frame header: version, flags and cluster tag.
pub const HEADER: usize = 6;
/// The length of the frame trailer, which is the checksum.
pub const TRAILER: usize = 4;

/// Frames a body, with the header copied from a real datagram of the cluster.
#[must_use]
pub fn framed(real: &[u8], body: &[u8]) -> Vec<u8> {
    let mut datagram = real.get(..HEADER).unwrap_or_default().to_vec();
    datagram.extend_from_slice(body);
    let checksum = Crc::<u32>::new(&CRC_32_ISCSI).checksum(&datagram);
    datagram.extend_from_slice(&checksum.to_le_bytes());
    datagram
}

/// The body of a real datagram.
#[must_use]
pub fn body(real: &[u8]) -> &[u8] {
    let end = real.len().saturating_sub(TRAILER);
    real.get(HEADER..end).unwrap_or_default()
}

/// The length of the sender's id and generation at the start of a body.
pub const SENDER: usize = 16;

/// The length of a ticket, which identifies a query.
pub(crate) const TICKET: usize = 6;

/// The message kind of a real datagram. A body of at most `SENDER` bytes is a heartbeat, or an
/// answer if it has exactly `TICKET` bytes.
#[must_use]
#[doc(hidden)]
pub fn kind(real: &[u8]) -> Option<u8> {
    let body = body(real);
    match body.len() {
        TICKET => Some(message::ANSWER),
        1..=SENDER => Some(message::HEARTBEAT),
        _ => body.get(SENDER).copied(),
    }
}

/// The token of a ping.
#[must_use]
#[doc(hidden)]
pub fn token(ping: &[u8]) -> Option<&[u8]> {
    let is_ping = kind(ping) == Some(message::PING);
    is_ping.then(|| body(ping).get(SENDER + 1..)).flatten()
}

/// A builder for a datagram body.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct Body(pub Vec<u8>);

/// A writer (a node id and a generation), and the latest known version of its log.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Known {
    /// The writer's node id.
    pub origin: u64,
    /// The writer's generation.
    pub generation: u64,
    /// The highest known version.
    pub frontier: u64,
}

impl Known {
    /// A running node as a writer, with `frontier` as the latest version of its log.
    #[must_use]
    pub fn of(node: &Node, frontier: u64) -> Self {
        Self {
            origin: node.id().as_u64(),
            generation: node.generation().stamp().to_bits(),
            frontier,
        }
    }
}

impl Body {
    /// Appends a query with no payload and a timeout of two seconds.
    #[must_use]
    pub fn ask(mut self, ticket: [u8; TICKET], name: &str) -> Self {
        self.0.push(message::ASK);
        self.0.extend(ticket);
        self.varint(2000).bytes(name.as_bytes())
    }

    /// Appends a request to this generation of a member, with no payload and a timeout of a minute.
    /// `wanted` is the kind of response that it asks for, from 0 to 2.
    #[must_use]
    pub fn request(self, ticket: [u8; TICKET], to: Known, wanted: u8, name: &str) -> Self {
        let head = self.byte(message::REQUEST).request_head(ticket, to);
        head.byte(wanted).bytes(name.as_bytes())
    }

    /// Appends the header of the part at `offset` of a request of `size` bytes. The part follows.
    #[must_use]
    pub fn request_part(
        self,
        ticket: [u8; TICKET],
        to: Known,
        size: u32,
        offset: u32,
        name: &str,
    ) -> Self {
        let head = self.byte(message::REQUEST_PART).request_head(ticket, to);
        head.span(size, offset).bytes(name.as_bytes())
    }

    /// Appends the header of the part at `offset` of an answer of `size` bytes. The part follows.
    #[must_use]
    pub fn answer_part(self, ticket: [u8; TICKET], size: u32, offset: u32) -> Self {
        self.byte(message::ANSWER_PART)
            .raw(&ticket)
            .span(size, offset)
    }

    /// Appends the state of a request: 0 if it is incomplete, and 1 if it has been taken.
    #[must_use]
    pub fn query_progress(self, ticket: [u8; TICKET], progress: u8) -> Self {
        self.byte(message::QUERY_PROGRESS)
            .raw(&ticket)
            .byte(progress)
    }

    /// Appends the header of a flow's datagram that asks for an acknowledgement.
    #[must_use]
    pub fn flow(self, number: u32) -> Self {
        let head = self.byte(message::FLOW).raw(&number.to_le_bytes());
        head.byte(1).byte(0)
    }

    fn request_head(self, ticket: [u8; TICKET], to: Known) -> Self {
        let [a, b, c, ..] = (to.generation % 16_777_213).to_le_bytes();
        let left_ms = 60_000_u16.to_le_bytes();
        self.raw(&ticket).raw(&left_ms).raw(&[a, b, c])
    }

    fn span(self, size: u32, offset: u32) -> Self {
        self.raw(&size.to_le_bytes()).raw(&offset.to_le_bytes())
    }

    /// Appends the header of an answer. The payload follows.
    #[must_use]
    pub fn answer(mut self, ticket: [u8; TICKET]) -> Self {
        self.0.push(message::ANSWER);
        self.0.extend(ticket);
        self
    }

    /// Appends a request for a direct message session.
    #[must_use]
    pub fn direct_open(mut self) -> Self {
        self.0.extend([message::DIRECT, 0, 1, 2, 3, 4]);
        self.fixed(0)
    }

    /// Appends an acknowledged direct message with the shortest topic and no payload.
    #[must_use]
    pub fn direct_data(self, session: u64, number: u64) -> Self {
        let head = self.byte(message::DIRECT).byte(2).fixed(session);
        head.varint(number).byte(1).bytes(b"t")
    }

    /// Appends the header of a push of broadcasts, for the whole id space.
    #[must_use]
    pub fn broadcast_push(self) -> Self {
        let head = self.byte(message::BROADCASTS).byte(0).byte(0);
        head.fixed(0).fixed(u64::MAX)
    }

    /// Appends a request for all broadcasts of a sender.
    #[must_use]
    pub fn broadcast_request(self, sender: Known) -> Self {
        let head = self.byte(message::BROADCASTS).byte(2);
        head.stream(sender, 0).byte(2).varint(u64::MAX)
    }

    /// Appends a position in a sender's stream of broadcasts.
    #[must_use]
    pub fn stream(self, sender: Known, after: u64) -> Self {
        let origin = self.byte(0).fixed(sender.origin).fixed(sender.generation);
        origin.varint(after)
    }

    /// Appends the next broadcast of that stream, which expires in a minute.
    #[must_use]
    pub fn broadcast(self, payload: &[u8]) -> Self {
        let content = [b"\x01t", payload].concat();
        self.byte(1).varint(60_000).bytes(&content)
    }

    /// Starts a body with the sender's id and generation.
    #[must_use]
    pub fn from(id: u64, generation: u64) -> Self {
        Self::default().fixed(id).fixed(generation)
    }

    /// Turns the body into a heartbeat, which identifies its sender by the upper two bytes of the
    /// id and the lower four of the generation.
    #[must_use]
    pub fn heartbeat(self, counter: u64) -> Self {
        let hint = self.0.get(6..12).unwrap_or_default();
        Self(hint.to_vec()).varint(counter)
    }

    /// Appends a ping.
    #[must_use]
    pub fn ping(self, token: u32) -> Self {
        self.byte(message::PING).varint(token.into())
    }

    /// Appends the header of a pong. The token follows.
    #[must_use]
    pub fn pong(self) -> Self {
        self.byte(message::PONG)
    }

    /// Appends the header of a one-datagram push-pull exchange step, from a sender that has
    /// forgotten no members.
    #[must_use]
    pub fn exchange(self, leg: u8, hash: u128) -> Self {
        let mut body = self.byte(message::EXCHANGE).byte(leg).byte(2).byte(0);
        body.0.extend_from_slice(&hash.to_le_bytes());
        body.byte(0)
    }

    /// Appends an exchange item with the sender's Unix time in milliseconds.
    #[must_use]
    pub fn clock(self, millis: u64) -> Self {
        let [a, b, c, d, e, f, ..] = millis.to_le_bytes();
        self.byte(item::CLOCK).bytes(&[a, b, c, d, e, f])
    }

    /// Appends a claim to have held the sender's name since `born`.
    #[must_use]
    pub fn claim(self, born: u64) -> Self {
        self.byte(message::CLAIM).fixed(born)
    }

    /// Appends the header of a push along the first dissemination tree, to be forwarded to all node
    /// ids.
    #[must_use]
    pub fn push(self) -> Self {
        self.byte(message::PUSH).byte(0).fixed(0).fixed(u64::MAX)
    }

    /// Appends a last-write-wins map write that replaces the same writer's earlier writes, with no
    /// TTL and an empty causal context.
    #[must_use]
    pub fn write(self, whose: Known, key: &[u8], value: Option<&[u8]>) -> Self {
        self.write_after(whose, key, value, &[])
    }

    /// Like `write`, with a causal context.
    #[must_use]
    pub fn write_after(
        self,
        whose: Known,
        key: &[u8],
        value: Option<&[u8]>,
        context: &[Known],
    ) -> Self {
        let context = context.iter().copied().fold(Self::default(), Self::known);
        let body = self.bytes(key).fixed(whose.generation);
        let body = body.varint(whose.frontier).byte(0).byte(0).byte(0);
        let body = match value {
            Some(value) => body.byte(1).bytes(value),
            None => body.byte(0),
        };
        body.bytes(&context.0)
    }

    /// Appends a batch of length-prefixed map writes, for the versions `(after, whose.frontier]`.
    #[must_use]
    pub fn runs(self, whose: Known, after: u64, writes: &[u8]) -> Self {
        let body = self
            .byte(item::MAP_RUN)
            .fixed(whose.origin)
            .fixed(whose.generation);
        body.varint(after).varint(whose.frontier).bytes(writes)
    }

    /// Appends a batch that starts after version `after` and contains one write, at
    /// `whose.frontier`.
    #[must_use]
    pub fn run(self, whose: Known, after: u64, key: &[u8]) -> Self {
        let write = Self::default().write(whose, key, Some(&[]));
        self.runs(whose, after, &Self::default().bytes(&write.0).0)
    }

    /// Appends a request for a map delta, from a sender with an empty map.
    #[must_use]
    pub fn map_pull(self) -> Self {
        let body = self.byte(message::MAP_PULL).varint(0).cursor(0, 0);
        let body = body.fixed(0).fixed(0).fixed(0).byte(1);
        // A final `COMPLETE` entry: the sender knows no writers.
        body.byte(told::COMPLETE).byte(0).byte(0)
    }

    /// Appends a request for all of one writer's map writes up to version `known.frontier`.
    #[must_use]
    pub fn map_want(self, known: Known) -> Self {
        self.byte(message::MAP_WANT).range(known, 0)
    }

    /// Appends the range `(after, known.frontier]` to a request for missing writes.
    #[must_use]
    pub fn range(self, known: Known, after: u64) -> Self {
        let body = self.fixed(known.origin).fixed(known.generation);
        body.varint(after).varint(known.frontier)
    }

    /// Appends the latest version of a map writer's log to a push, or to an exchange's opening
    /// message (SYN).
    #[must_use]
    pub fn map_told(self, known: Known) -> Self {
        let body = self.byte(item::MAP_TOLD).byte(told::FRONTIER);
        body.known(known)
    }

    /// Appends the header of a reply to a request for missing writes. Write batches follow.
    #[must_use]
    pub fn map_runs(self) -> Self {
        self.byte(message::MAP_RUNS)
    }

    /// Appends the header of a map delta chunk that has more to follow on request.
    #[must_use]
    pub fn map_chunk(self, receiver: Known) -> Self {
        self.chunk(receiver, 9, 0, 1)
    }

    /// Appends the header of a chunk that is a complete map delta, including the lists of each
    /// writer's versions that are still current.
    #[must_use]
    pub fn map_delta(self, receiver: Known) -> Self {
        self.chunk(receiver, 10, 1, 2)
    }

    fn chunk(self, receiver: Known, session: u8, listing: u8, extent: u8) -> Self {
        let body = self
            .byte(message::MAP_CHUNK)
            .byte(session)
            .byte(0)
            .byte(0)
            .byte(0);
        let body = body.fixed(receiver.origin).fixed(receiver.generation);
        let body = body.cursor(listing, 0).cursor(listing, 1);
        body.varint(1).fixed(0).byte(extent)
    }

    /// Appends to a chunk the statement that none of a writer's versions up to `known.frontier` is
    /// still current.
    #[must_use]
    pub fn listed(self, known: Known) -> Self {
        let body = self
            .byte(piece::LIVE)
            .fixed(known.origin)
            .fixed(known.generation);
        body.varint(0).varint(known.frontier).bytes(&[])
    }

    /// Appends to a chunk the fragment at `offset` of a write of `total` bytes.
    #[must_use]
    pub fn part(self, whose: Known, total: u32, offset: u32, bytes: &[u8]) -> Self {
        let body = self
            .byte(piece::WRITE)
            .fixed(whose.origin)
            .fixed(whose.generation);
        body.varint(total.into()).varint(offset.into()).bytes(bytes)
    }

    /// Appends the latest version of a writer's log to a chunk.
    #[must_use]
    pub fn frontier(self, known: Known) -> Self {
        self.byte(piece::FRONTIER).known(known).varint(0)
    }

    /// Appends to a chunk a writer that has no current writes and was pruned from the version
    /// vector.
    #[must_use]
    pub fn gone(self, known: Known) -> Self {
        self.byte(piece::PRUNED).known(known)
    }

    /// Appends a cursor into a map transfer: a position in the listing and one in the order in
    /// which writes were applied.
    fn cursor(self, listing: u8, applied: u64) -> Self {
        let mut body = self.fixed(listing.into()).fixed(applied);
        body.0.extend_from_slice(&[0; 4]);
        body
    }

    /// Appends the entries of a member's log with versions in `(after, upto]`.
    #[must_use]
    pub fn delta(self, known: Known, after: u64, upto: u64, floor: u64, entries: &[u8]) -> Self {
        let body = self
            .byte(item::DELTA)
            .fixed(known.origin)
            .fixed(known.generation);
        let body = body.varint(after).varint(upto).varint(known.frontier);
        body.varint(floor).bytes(entries)
    }

    /// Appends a marker that the sender has listed all member logs that it holds for the node ids
    /// that start with the first `bits` bits of `prefix`.
    #[must_use]
    pub fn complete(self, prefix: u64, bits: u8) -> Self {
        self.byte(item::COMPLETE).fixed(prefix).byte(bits)
    }

    /// Appends a Bloom filter of the member logs that the sender holds in a range of node ids,
    /// which requests all other logs in that range.
    #[must_use]
    pub fn filter(self, prefix: u64, bits: u8, filter: &[u8]) -> Self {
        let region = Self::default().fixed(prefix).byte(bits).0;
        self.byte(item::FILTER).bytes(&[&region, filter].concat())
    }

    /// Appends a notice that the sender has removed this generation of the receiver.
    #[must_use]
    pub fn removed(self, generation: u64) -> Self {
        self.byte(item::REMOVED).fixed(generation)
    }

    /// Appends one log entry, for use in a delta.
    #[must_use]
    pub fn entry(self, version: u64, age: u64, key: &[u8], value: Option<&[u8]>) -> Self {
        let body = self.varint(version).varint(age).bytes(key);
        match value {
            Some(value) => body.byte(1).bytes(value),
            None => body.byte(0),
        }
    }

    /// Appends one vote to mark `subject` down, for the value of the reserved key `[4]` that holds
    /// a node's votes. The voter has not removed the subject.
    #[must_use]
    pub fn ballot(self, subject: Known, age: u64) -> Self {
        self.known(subject).varint(age).byte(0)
    }

    /// Appends a writer's id and generation, and the latest version of its log.
    #[must_use]
    pub fn known(self, known: Known) -> Self {
        let body = self.fixed(known.origin).fixed(known.generation);
        body.varint(known.frontier)
    }

    /// Appends a byte.
    #[must_use]
    pub fn byte(mut self, byte: u8) -> Self {
        self.0.push(byte);
        self
    }

    /// Appends bytes without a length.
    #[must_use]
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends eight bytes, little-endian.
    #[must_use]
    pub fn fixed(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    /// Appends a varint.
    #[must_use]
    pub fn varint(mut self, mut number: u64) -> Self {
        while number > 0x7f {
            self.0.push(low_seven(number) | 0x80);
            number >>= 7;
        }
        self.0.push(low_seven(number));
        self
    }

    /// Appends a length-prefixed byte string.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        let mut body = self.varint(crate::num::count(bytes.len()));
        body.0.extend_from_slice(bytes);
        body
    }
}

fn low_seven(number: u64) -> u8 {
    let [low, ..] = number.to_le_bytes();
    low & 0x7f
}
