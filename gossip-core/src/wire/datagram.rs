//! Encoding and decoding of datagram bodies: a message and its items.
//!
//! A body is `sender | message | items…`, each part in its [canonical
//! encoding](crate::base::codec). Two short forms are recognised by their length. A heartbeat is
//! `hint | counter`, and is no longer than the sender field of other messages. An empty answer to a
//! query is only its ticket, and is shorter still.
//!
//! A node validates a whole body before acting on any of it: what [`Datagram::read`] returns is
//! valid to the last byte.

use postcard::take_from_bytes;

use super::broadcast::{BroadcastHead, Parts};
use super::direct::DirectHead;
use super::flow::{FlowHead, read_lateness};
use super::message::{
    HAS_MAP, HINT_BYTES, Hint, ITEM_KINDS, Item, MapSummary, Message, is_known, read_beat,
    read_clock,
};
use super::padding;
use super::request::read_part;
use crate::base::codec;
use crate::base::codec::Writer;
use crate::base::key_value::{Key, MAX_VALUE};
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::base::query_id::TICKET_BYTES;
#[cfg(feature = "queries")]
use crate::base::query_id::Ticket;
use crate::base::time::UnixTime;
use crate::model::replica::{read_chunk, read_pull, read_wanted};

/// A decoded and fully validated body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Datagram<'a> {
    pub(crate) sender: Origin,
    pub(crate) message: Message,
    pub(crate) items: Items<'a>,
    /// Facts gathered while validating the items.
    pub(crate) found: Found,
}

/// What a node needs to know about the items before it processes them in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    /// The number of items of unknown kinds.
    pub(crate) skipped: u64,
    /// The token that the first item echoes.
    pub(crate) echo: Option<u32>,
    /// The token that the sender wants echoed.
    pub(crate) prove: Option<u32>,
    /// The first digest of the sender's shared map.
    pub(crate) map: Option<MapSummary>,
    /// The sender's wall clock.
    pub(crate) clock: Option<UnixTime>,
    /// Whether the sender included a Bloom filter of its member logs. It then expects a reply, even
    /// if it lacks nothing.
    pub(crate) filter: bool,
    /// Whether there is a check for a fork.
    pub(crate) check: bool,
    /// Whether the first item holds compressed batches.
    #[cfg(feature = "compression")]
    pub(crate) is_compressed: bool,
    /// The header of the flow that has carried the message.
    pub(crate) flow: Option<FlowHead>,
    /// The bytes of padding before the message.
    pub(crate) padding: usize,
    /// The counter of a piggybacked heartbeat.
    beat: Option<u64>,
}

/// Why a body cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    /// The message kind is unknown to this version.
    Unknown,
    /// It is a heartbeat or a short answer whose sender cannot be identified.
    Unrecognised,
    /// It is not a valid message.
    Malformed,
}

/// The encoded size of an [`Origin`], which is also the maximum size of a heartbeat.
pub(crate) const SENDER_BYTES: usize = 16;

/// What identifies the sender of a body that omits the sender field to save space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Short {
    /// An abbreviated id and generation, in a heartbeat.
    Hint(Hint),
    /// The ticket of a query, in an empty answer.
    #[cfg(feature = "queries")]
    Ticket(Ticket),
}

/// Writes the body of a heartbeat. Returns its length, or `None` if it does not fit.
pub(crate) fn write_heartbeat(buffer: &mut [u8], sender: Origin, counter: u64) -> Option<usize> {
    let (hint, rest) = buffer.split_first_chunk_mut()?;
    *hint = Hint::at(sender.id, sender.generation).0;
    let mut writer = Writer::new(rest);
    let fits = writer.put(&counter);
    let len = HINT_BYTES.saturating_add(writer.len());
    debug_assert!(
        !fits || TICKET_BYTES < len && len <= SENDER_BYTES,
        "a heartbeat is recognised by its length"
    );
    fits.then_some(len)
}

impl<'a> Datagram<'a> {
    /// The heartbeat counter, if this is a heartbeat or piggybacks one.
    pub(crate) const fn beat(&self) -> Option<u64> {
        match self.message {
            Message::Heartbeat { counter } => Some(counter),
            Message::Exchange(_) => self.found.beat,
            _ => None,
        }
    }

    /// Decodes and validates any body. `recognise` identifies the sender of a short one.
    pub(crate) fn read(
        body: &'a [u8],
        recognise: impl FnOnce(Short) -> Option<Origin>,
    ) -> Result<Self, DecodeError> {
        if body.len() > SENDER_BYTES {
            return Self::decode(body);
        }
        #[cfg(feature = "queries")]
        if let Ok(ticket) = <[u8; TICKET_BYTES]>::try_from(body) {
            let ticket = Ticket(ticket);
            return Ok(Self {
                sender: recognise(Short::Ticket(ticket)).ok_or(DecodeError::Unrecognised)?,
                message: Message::Answer { ticket },
                items: Items(&[]),
                found: Found::default(),
            });
        }
        let (hint, rest) = body.split_first_chunk().ok_or(DecodeError::Malformed)?;
        let read = codec::take(rest).filter(|(_, rest)| rest.is_empty());
        let (counter, rest) = read.ok_or(DecodeError::Malformed)?;
        Ok(Self {
            sender: recognise(Short::Hint(Hint(*hint))).ok_or(DecodeError::Unrecognised)?,
            message: Message::Heartbeat { counter },
            items: Items(rest),
            found: Found::default(),
        })
    }

    /// Replaces the compressed first item with its batches, using `buffer`. `None` if the item is
    /// malformed, or the message carries no batches.
    #[cfg(feature = "compression")]
    pub(crate) fn decompress<'b>(
        &self,
        buffer: &'b mut alloc::vec::Vec<u8>,
    ) -> Option<Datagram<'b>> {
        let mut rest = self.items;
        let (Message::Push(_) | Message::MapRuns, Item::Compressed(payload)) =
            (self.message, rest.next()?)
        else {
            return None;
        };
        super::compression::decompress(payload, buffer)?;
        buffer.extend_from_slice(rest.0);
        Some(Datagram {
            sender: self.sender,
            message: self.message,
            items: Items(buffer),
            found: self.found,
        })
    }

    /// Decodes and validates a body that is not in a short form.
    pub(crate) fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let (sender, rest): (Origin, _) = codec::take(body).ok_or(DecodeError::Malformed)?;
        let (padding, rest) = if HAS_MAP {
            padding::strip(rest)
        } else {
            (0, rest)
        };
        let (flow, (message, rest)) = match take_message(rest)? {
            (Message::Flow(head), rest) => (Some(head), take_message(rest)?),
            plain => (None, plain),
        };
        let is_bulk = matches!(
            message,
            Message::MapChunk
                | Message::MapRuns
                | Message::Broadcasts(BroadcastHead::Response)
                | Message::RequestPart { .. }
                | Message::AnswerPart { .. }
        );
        let may_be_padded = flow.is_some() || matches!(message, Message::Push(_));
        if flow.is_some() && !is_bulk || padding > 0 && !may_be_padded {
            return Err(DecodeError::Malformed);
        }
        let items = Items(rest);
        let nothing = Found::default();
        let found = match message {
            Message::MapPull => (HAS_MAP && read_pull(rest).is_some()).then_some(nothing),
            Message::MapChunk => (HAS_MAP && read_chunk(rest).is_some()).then_some(nothing),
            // An empty request is shorter than the challenge that it would cause.
            Message::MapWant if rest.is_empty() => None,
            Message::MapWant => (HAS_MAP && read_wanted(rest).is_some()).then_some(nothing),
            Message::Exchange(_) | Message::Push(_) | Message::MapRuns => items.check(),
            Message::Heartbeat { .. }
            | Message::Ping { .. }
            | Message::Pong { .. }
            | Message::NameClaim { .. } => rest.is_empty().then_some(nothing),
            Message::FlowAck(_) => (HAS_MAP && read_lateness(rest).is_some()).then_some(nothing),
            Message::Flow(_) | Message::Padding => None,
            Message::PathProbe { .. } => rest.iter().all(|byte| *byte == 0).then_some(nothing),
            Message::Ask { .. }
            | Message::Request { .. }
            | Message::GroupRequest { .. }
            | Message::Direct(DirectHead::Data { .. }) => read_query(rest).map(|_| nothing),
            Message::RequestPart { span, .. } => {
                (HAS_MAP && read_part(span, rest).is_some()).then_some(nothing)
            }
            Message::AnswerPart { span, .. } => {
                (!rest.is_empty() && span.locate(rest.len()).is_some()).then_some(nothing)
            }
            Message::QueryRefusal { .. }
            | Message::QueryFailure { .. }
            | Message::QueryProgress { .. }
            | Message::Direct(_) => rest.is_empty().then_some(nothing),
            Message::Broadcasts(head) => {
                let is_built = cfg!(feature = "broadcast-channel");
                (is_built && Parts::new(rest).are_valid(head)).then_some(nothing)
            }
            // An answer without a payload must use the short form.
            Message::Answer { .. } => (1..=MAX_VALUE).contains(&rest.len()).then_some(nothing),
        };
        Ok(Self {
            sender,
            message,
            items,
            found: Found {
                flow,
                padding,
                ..found.ok_or(DecodeError::Malformed)?
            },
        })
    }
}

/// Decodes a message of a known kind, and returns it with the remaining bytes.
fn take_message(bytes: &[u8]) -> Result<(Message, &[u8]), DecodeError> {
    if bytes.first().is_some_and(|kind| !is_known(*kind)) {
        return Err(DecodeError::Unknown);
    }
    codec::take(bytes).ok_or(DecodeError::Malformed)
}

/// Decodes the topic and payload of a query or a direct message.
pub(crate) fn read_query(bytes: &[u8]) -> Option<(Key, &[u8])> {
    let (name, payload): (&str, _) = codec::take(bytes)?;
    let name = Key::short(name)?;
    (payload.len() <= MAX_VALUE).then_some((name, payload))
}

/// The bytes after the message. For an exchange or a push, iterates over the items and skips those
/// of unknown kinds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Items<'a>(&'a [u8]);

/// The kind and payload of an item that this version does not know.
pub(crate) type UnknownItem<'a> = (u8, &'a [u8]);

impl<'a> Items<'a> {
    /// The raw bytes.
    pub(crate) const fn bytes(&self) -> &'a [u8] {
        self.0
    }

    /// Validates all items. `None` if any is invalid.
    fn check(mut self) -> Option<Found> {
        let mut found = Found::default();
        let mut is_first = true;
        while let Some(kind) = self.0.first() {
            if (ITEM_KINDS..128).contains(kind) {
                self.0 = skip(self.0)?;
                found.skipped = found.skipped.saturating_add(1);
                continue;
            }
            let (item, rest): (Item<'_>, _) = codec::take(self.0)?;
            if !item.is_valid() {
                return None;
            }
            match item {
                Item::Echo(token) => found.echo = found.echo.or(is_first.then_some(token)),
                Item::Prove(token) => {
                    let token = token.first_chunk().map(|token| u32::from_le_bytes(*token));
                    found.prove = found.prove.or(token);
                }
                Item::MapSummary(summary) => found.map = found.map.or(Some(summary)),
                Item::Clock(bytes) => found.clock = found.clock.or(read_clock(bytes)),
                Item::Check(_) => found.check = true,
                #[cfg(feature = "compression")]
                Item::Compressed(_) if is_first => found.is_compressed = true,
                #[cfg(feature = "compression")]
                Item::Compressed(_) => return None,
                Item::Filter(_) => found.filter = true,
                Item::Beat(bytes) => found.beat = found.beat.or(read_beat(bytes)),
                _ => {}
            }
            is_first = false;
            self.0 = rest;
        }
        Some(found)
    }
}

/// Skips an item of an unknown kind and returns the remaining bytes.
fn skip(bytes: &[u8]) -> Option<&[u8]> {
    let (_, rest): (UnknownItem<'_>, _) = codec::take(bytes)?;
    Some(rest)
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    fn next(&mut self) -> Option<Item<'a>> {
        while self.0.first().is_some_and(|kind| *kind >= ITEM_KINDS) {
            self.0 = skip(self.0)?;
        }
        if self.0.is_empty() {
            return None;
        }
        let read = take_from_bytes(self.0);
        debug_assert!(read.is_ok(), "Datagram::decode has checked every item");
        let (item, rest) = read.ok()?;
        self.0 = rest;
        Some(item)
    }
}

/// The buffer for encoding a body.
#[derive(Debug)]
pub(crate) struct Space<'b> {
    /// Space for the body of the largest datagram.
    pub(crate) buffer: &'b mut [u8],
    /// The target size when packing several items. A single item may exceed it.
    pub(crate) fill: usize,
}

impl<'b> Space<'b> {
    /// A space whose target size is the whole buffer.
    #[cfg(any(test, feature = "map", feature = "queries", feature = "messages"))]
    pub(crate) const fn all(buffer: &'b mut [u8]) -> Self {
        let fill = buffer.len();
        Self { buffer, fill }
    }

    /// The same space, for a shorter time.
    #[cfg(feature = "map")]
    pub(crate) const fn reborrow(&mut self) -> Space<'_> {
        Space {
            buffer: self.buffer,
            fill: self.fill,
        }
    }
}

/// Writes a body item by item.
#[derive(Debug)]
pub(crate) struct Encoder<'b> {
    writer: Writer<'b>,
    /// The length of the header.
    head: usize,
    fill: usize,
    /// The memory overhead of its write batches at the receiver.
    overhead: usize,
}

impl<'b> Encoder<'b> {
    /// Starts a body. `None` if not even its header fits.
    pub(crate) fn new(space: Space<'b>, sender: Origin, message: Message) -> Option<Self> {
        let Space { buffer, fill } = space;
        let fill = fill.min(buffer.len());
        let mut writer = Writer::new(buffer);
        let fits = writer.put(&(sender, message));
        let head = writer.len();
        fits.then_some(Self {
            writer,
            head,
            fill,
            overhead: 0,
        })
    }

    /// Writes the header of a body whose rest the caller encodes. Returns the header's length and
    /// the remaining buffer.
    #[cfg(any(feature = "map", feature = "queries", feature = "messages"))]
    pub(crate) fn split(
        space: Space<'b>,
        sender: Origin,
        message: Message,
    ) -> Option<(usize, &'b mut [u8])> {
        let Space { buffer, fill } = space;
        let fill = fill.min(buffer.len());
        let buffer = buffer.get_mut(..fill)?;
        let len = Encoder::new(Space::all(&mut *buffer), sender, message)?.len();
        Some((len, buffer.get_mut(len..)?))
    }

    /// Overwrites the header with one of the same length.
    pub(crate) fn rewrite_head(&mut self, sender: Origin, message: Message) {
        self.writer.rewrite(&(sender, message));
    }

    /// Appends an item that counts as part of the header, so that the next item may still exceed
    /// the target size, as a first item may.
    pub(crate) fn extend_head(&mut self, item: &Item<'_>) {
        debug_assert!(self.is_empty(), "the head comes first");
        self.item(item);
        self.head = self.writer.len();
    }

    /// Appends an item and returns whether it fit. The first item may use the whole buffer; later
    /// ones must stay within `fill`, and within the receiver's memory budget (rule M13).
    pub(crate) fn item(&mut self, item: &Item<'_>) -> bool {
        debug_assert!(
            !matches!(item, Item::Delta(delta) if !delta.is_consistent()),
            "peers drop a datagram whose deltas do not add up"
        );
        let before = self.writer.len();
        if !self.writer.put(item) {
            return false;
        }
        let overhead = match item {
            Item::MapRun(batch) if HAS_MAP => self.overhead.saturating_add(batch.overhead()),
            _ => self.overhead,
        };
        let len = self.writer.len();
        if before > self.head && (len > self.fill || !MemoryBudget::of(len).take(overhead)) {
            self.writer.truncate(before);
            return false;
        }
        self.overhead = overhead;
        true
    }

    /// Pads with zeros up to `fill`.
    pub(crate) fn pad(&mut self) {
        self.writer.pad(self.fill);
    }

    /// The number of bytes available for further items.
    pub(crate) const fn remaining(&self) -> usize {
        self.fill.saturating_sub(self.writer.len())
    }

    /// The number of bytes available if the next item is the only one.
    pub(crate) fn max_item_bytes(&self) -> usize {
        self.writer.remaining()
    }

    /// Whether nothing follows the header yet.
    pub(crate) const fn is_empty(&self) -> bool {
        self.writer.len() == self.head
    }

    /// The number of bytes written.
    pub(crate) const fn len(&self) -> usize {
        self.writer.len()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::{Generation, NodeId};
    use crate::model::membership::Region;
    use crate::wire::message::{Delta, ExchangeHead, Extent, ModeTag, Summary};

    pub(crate) const SENDER: Origin = Origin {
        id: NodeId::from_u64(7),
        generation: Generation::new(Stamp::from_bits(9)),
    };

    #[test]
    fn an_exchange_is_read_back_as_it_was_written() {
        let mut buffer = [0; 256];
        let head = Message::Exchange(ExchangeHead {
            leg: 1,
            mode: ModeTag::PushPull,
            extent: Extent::Whole,
            hash: [3; 16],
            prune_time: 5,
        });
        let mut encoder = Encoder::new(Space::all(&mut buffer), SENDER, head).unwrap();
        let summary = Summary {
            prefix: 7,
            check: 8,
            frontier: 300,
        };
        assert!(encoder.item(&Item::Summary(summary)));
        assert!(encoder.item(&Item::Complete(Region::ALL)));
        let len = encoder.len();
        let read = Datagram::decode(&buffer[..len]).unwrap();
        assert_eq!((read.sender, read.message), (SENDER, head));
        let items: std::vec::Vec<_> = read.items.collect();
        assert_eq!(items, [Item::Summary(summary), Item::Complete(Region::ALL)]);
    }

    #[test]
    fn a_bare_syn_fits_in_64_bytes_with_its_frame() {
        let mut buffer = [0; 256];
        let head = Message::Exchange(ExchangeHead {
            leg: 1,
            mode: ModeTag::PushPull,
            extent: Extent::Whole,
            hash: [255; 16],
            prune_time: u64::MAX,
        });
        let len = Encoder::new(Space::all(&mut buffer), SENDER, head)
            .unwrap()
            .len();
        assert!(
            len + crate::wire::frame::FRAME_HEADER_BYTES + crate::wire::frame::FRAME_TRAILER_BYTES
                <= 64
        );
    }

    #[test]
    fn a_heartbeat_is_recognised_by_length_and_hint() {
        let mut buffer = [0; 64];
        let sender = Origin {
            id: NodeId::from_u64(0x0102_0304_0506_0708),
            generation: Generation::new(Stamp::from_bits(0x1112_1314_1516_1718)),
        };
        for counter in [1, 300, u64::MAX] {
            let len = write_heartbeat(&mut buffer, sender, counter).unwrap();
            assert_eq!(buffer[..6], [2, 1, 0x18, 0x17, 0x16, 0x15]);
            let body = &buffer[..len];
            let read = Datagram::read(body, |hint| {
                let expected = Hint::at(sender.id, sender.generation);
                assert_eq!(hint, Short::Hint(expected));
                Some(sender)
            });
            let read = read.unwrap();
            assert_eq!(
                (read.sender, read.message),
                (sender, Message::Heartbeat { counter })
            );
            let stranger = Datagram::read(body, |_| None);
            assert_eq!(stranger.unwrap_err(), DecodeError::Unrecognised);
            let longer = [body, &[0]].concat();
            assert!(Datagram::read(&longer, |_| Some(sender)).is_err());
        }
        assert!(write_heartbeat(&mut buffer[..6], sender, 1).is_none());
    }

    #[cfg(feature = "queries")]
    #[test]
    fn an_answer_has_one_form_with_a_payload_and_a_shorter_one_without() {
        let ticket = Ticket([1, 2, 3, 4, 5, 6]);
        let read = Datagram::read(&ticket.0, |short| {
            assert_eq!(short, Short::Ticket(ticket));
            Some(SENDER)
        });
        let read = read.unwrap();
        assert_eq!(read.message, Message::Answer { ticket });
        assert!(read.items.bytes().is_empty());
        let late = Datagram::read(&ticket.0, |_| None);
        assert_eq!(late.unwrap_err(), DecodeError::Unrecognised);
        let mut buffer = [7; 1200];
        let (len, _) =
            Encoder::split(Space::all(&mut buffer), SENDER, Message::Answer { ticket }).unwrap();
        for (payload, is_read) in [
            (0, false),
            (1, true),
            (MAX_VALUE, true),
            (MAX_VALUE + 1, false),
        ] {
            let read = Datagram::decode(&buffer[..len + payload]);
            assert_eq!(read.is_ok(), is_read, "{payload} bytes");
        }
    }

    #[cfg(feature = "queries")]
    #[test]
    fn query_topics_and_payloads_are_validated() {
        assert_eq!(
            read_query(b"\x03who"),
            Some((Key::new("who").unwrap(), &b""[..]))
        );
        let payload = [&b"\x01a"[..], &[0; MAX_VALUE]].concat();
        assert!(read_query(&payload).is_some());
        assert!(read_query(&[&payload[..], &[0]].concat()).is_none());
        for wrong in [
            &b""[..],
            b"\0",
            b"\x02a",
            b"\x01\n",
            b"\x01\xff",
            b"\x81\0a",
        ] {
            assert_eq!(read_query(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn unknown_and_malformed_messages_are_distinguished() {
        let mut buffer = [0; 64];
        let len = Encoder::new(Space::all(&mut buffer), SENDER, Message::Ping { token: 1 })
            .unwrap()
            .len();
        assert!(Datagram::decode(&buffer[..len]).is_ok());
        assert_eq!(
            Datagram::decode(&buffer[..len + 1]).unwrap_err(),
            DecodeError::Malformed,
            "a ping carries no items"
        );
        // The highest one-byte kind, which no version uses yet.
        buffer[16] = 127;
        assert_eq!(
            Datagram::decode(&buffer[..len]).unwrap_err(),
            DecodeError::Unknown
        );
        assert_eq!(
            Datagram::decode(&buffer[..10]).unwrap_err(),
            DecodeError::Malformed
        );
    }

    #[test]
    fn an_item_of_a_later_version_is_skipped_and_the_rest_is_read() {
        let mut body = rich_body();
        let known: std::vec::Vec<_> = Datagram::decode(&body).unwrap().items.collect();
        let known = std::format!("{known:?}");
        let later = [ITEM_KINDS, 3, 0, 1, 2, 127, 0];
        // Insert unknown items before and after the known ones.
        let delta = body.len() - Datagram::decode(&body).unwrap().items.0.len();
        body.splice(delta..delta, later);
        body.extend(later);
        let read = Datagram::decode(&body).unwrap();
        assert_eq!(read.found.skipped, 4);
        assert_eq!(
            std::format!("{:?}", read.items.collect::<std::vec::Vec<_>>()),
            known
        );
        for cut in 1..=5 {
            let short = &body[..body.len() - 2 - cut];
            assert_eq!(
                Datagram::decode(short).is_ok(),
                cut == 5,
                "{cut} bytes less"
            );
        }
        let longer = [&body[..], &[128, 1, 0]].concat();
        assert!(Datagram::decode(&longer).is_err(), "no kind has two bytes");
    }

    /// A body with several kinds of items, for corruption tests.
    pub(crate) fn rich_body() -> std::vec::Vec<u8> {
        let mut buffer = [0; 512];
        let head = Message::Exchange(ExchangeHead {
            leg: 2,
            mode: ModeTag::PushPull,
            extent: Extent::Whole,
            hash: [3; 16],
            prune_time: 5,
        });
        let mut encoder = Encoder::new(Space::all(&mut buffer), SENDER, head).unwrap();
        let mut encoded = std::vec::Vec::new();
        for (version, value) in [(3, None), (300, Some(&b"value"[..]))] {
            let (age, key) = (version * 100, &b"key"[..]);
            crate::model::member_log::entry::Entry {
                version,
                age,
                key,
                value,
            }
            .append_to(&mut encoded);
        }
        let delta = Delta {
            origin: SENDER.id,
            generation: SENDER.generation,
            after: 2,
            upto: 300,
            frontier: 70_000,
            floor: 1,
            entries: &encoded,
        };
        assert!(encoder.item(&Item::Delta(delta)));
        assert!(encoder.item(&Item::Removed(SENDER.generation)));
        assert!(encoder.item(&Item::Complete(Region::ALL)));
        let len = encoder.len();
        buffer[..len].to_vec()
    }
}
