//! A datagram dissector, for inspecting captured traffic.
//!
//! A [`Dissection`] decodes a datagram as a node would, and prints one line for the message and one
//! per item. It can also re-encode the datagram, which yields the same bytes because the encoding
//! is canonical.

mod text;

use alloc::vec::Vec;

use super::broadcast::BroadcastPart;
use super::datagram::read_query;
use super::datagram::{Datagram, DecodeError, Short, UnknownItem};
use super::frame::{
    self, ClusterTag, FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES, Refused, SEALED_FLAG,
};
use super::message::{Delta, Hint, ITEM_KINDS, Item, Message};
use crate::base::codec;
use crate::base::codec::Bytes;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::model::member_log::entry::Entries;
use crate::model::replica::{Run, Write, read_chunk, read_pull, read_wanted};

/// A decoded plaintext datagram, for inspection.
///
/// Its [`Display`](core::fmt::Display) output has one line for the message, and an indented line
/// for each item and each entry of a delta. Text from other nodes is escaped, and truncated if it
/// is long.
///
/// It shows what a node of this build would decode. Without the `map` feature, map messages are
/// [`Unreadable::Unknown`], and map writes within other messages are omitted.
///
/// ```
/// # use gossip_core::{Config, Dissection, Identity, Instant, Node, UnixTime};
/// # let mut config = Config::lan();
/// # config.seeds = vec!["10.0.0.2:7946".parse()?];
/// # let identity = Identity::new("a", "10.0.0.1:7946".parse()?)?;
/// # let wall = UnixTime::from_millis(1_767_225_600_000);
/// # let mut node = Node::new(config, identity, [7; 32], Instant::ORIGIN, wall)?;
/// # let mut buffer = [0; 1400];
/// let datagram = node.poll_transmit(Instant::ORIGIN, &mut buffer).unwrap().payload;
/// let read = Dissection::of(datagram)?;
/// assert_eq!(read.sender(), Some(node.id()));
/// println!("{read}"); // exchange 1 of … (SYN), push-pull, whole, …
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Dissection<'a> {
    tag: ClusterTag,
    datagram: Datagram<'a>,
}

/// Why a datagram cannot be dissected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unreadable {
    /// It is too short to be a datagram of this protocol.
    #[error("too short for a datagram: pass the whole UDP payload")]
    Short,
    /// It uses another protocol version, or another protocol.
    #[error("protocol version {0}, or another protocol: use a release that supports it")]
    Version(u8),
    /// It has flags that this version does not know.
    #[error("unknown flags: use a newer release")]
    Flags,
    /// Its checksum does not match.
    #[error("checksum mismatch: the datagram is corrupt or truncated")]
    Damaged,
    /// It is encrypted.
    #[error("encrypted: only a node with the key can read it")]
    Encrypted,
    /// It is a message of a kind that this version does not know.
    #[error("unknown message type: use a newer release")]
    Unknown,
    /// Its checksum is valid, but its message is malformed.
    #[error("valid checksum but malformed message: another program sent it")]
    Malformed,
}

impl<'a> Dissection<'a> {
    /// Dissects a datagram of any cluster. O(n) in its length.
    ///
    /// # Errors
    /// [`Unreadable`] says why a node would drop it.
    pub fn of(datagram: &'a [u8]) -> Result<Self, Unreadable> {
        let tag = ClusterTag::from_datagram(datagram).ok_or(Unreadable::Short)?;
        let flags = datagram.get(1).copied().unwrap_or_default();
        let body = frame::open(tag, usize::MAX, datagram).map_err(|refused| match refused {
            Refused::Length => Unreadable::Short,
            Refused::Version(version) => Unreadable::Version(version),
            _ if flags == SEALED_FLAG => Unreadable::Encrypted,
            Refused::Flags => Unreadable::Flags,
            _ => Unreadable::Damaged,
        })?;
        let datagram = Datagram::read(body, |short| Some(placeholder_sender(short)));
        let datagram = datagram.map_err(|error| match error {
            DecodeError::Unknown => Unreadable::Unknown,
            DecodeError::Malformed | DecodeError::Unrecognised => Unreadable::Malformed,
        })?;
        #[cfg(feature = "compression")]
        if datagram.found.is_compressed && datagram.decompress(&mut Vec::new()).is_none() {
            return Err(Unreadable::Malformed);
        }
        Ok(Self { tag, datagram })
    }

    /// The sender's id. `None` for a heartbeat, which carries only a part of it, and for an empty
    /// answer to a query.
    #[must_use]
    pub const fn sender(&self) -> Option<NodeId> {
        if self.is_short() {
            return None;
        }
        Some(self.datagram.sender.id)
    }

    /// The sender's generation. `None` if the datagram does not name its sender.
    #[must_use]
    pub const fn generation(&self) -> Option<Generation> {
        if self.is_short() {
            return None;
        }
        Some(self.datagram.sender.generation)
    }

    /// Whether the datagram uses a short form, which does not name its sender.
    const fn is_short(&self) -> bool {
        match self.datagram.message {
            Message::Heartbeat { .. } => true,
            Message::Answer { .. } => self.datagram.items.bytes().is_empty(),
            _ => false,
        }
    }

    /// Re-encodes the datagram from its decoded parts. The result equals the original bytes.
    #[must_use]
    pub fn write(&self) -> Vec<u8> {
        let Datagram {
            sender,
            message,
            items,
            ..
        } = self.datagram;
        let mut body = Vec::new();
        match message {
            Message::Heartbeat { counter } => {
                body.extend(Hint::at(sender.id, sender.generation).0);
                codec::append(&mut body, &counter);
            }
            Message::Answer { ticket } if self.is_short() => body.extend(ticket.0),
            _ => {
                codec::append(&mut body, &sender);
                let padding = core::iter::repeat_n(Message::Padding, self.datagram.found.padding);
                let flow = self.datagram.found.flow.map(Message::Flow);
                for part in padding.chain(flow).chain([message]) {
                    codec::append(&mut body, &part);
                }
            }
        }
        match message {
            Message::MapPull => {
                if let Some((pull, advertised)) = read_pull(items.bytes()) {
                    codec::append(&mut body, &pull);
                    advertised.for_each(|advertised| codec::append(&mut body, &advertised));
                }
            }
            Message::MapChunk => {
                if let Some((head, pieces)) = read_chunk(items.bytes()) {
                    codec::append(&mut body, &head);
                    pieces.for_each(|piece| codec::append(&mut body, &piece));
                }
            }
            Message::MapWant => {
                let wanted = read_wanted(items.bytes()).into_iter().flatten();
                wanted.for_each(|wanted| codec::append(&mut body, &wanted));
            }
            Message::Exchange(_) | Message::Push(_) | Message::MapRuns => {
                for item in AllItems(items.bytes()) {
                    item.append_to(&mut body);
                }
            }
            Message::Broadcasts(_) => {
                let mut parts = items.bytes();
                while let Some((part, rest)) = codec::take::<BroadcastPart<'_>>(parts) {
                    codec::append(&mut body, &part);
                    parts = rest;
                }
            }
            Message::PathProbe { .. }
            | Message::Answer { .. }
            | Message::RequestPart { .. }
            | Message::AnswerPart { .. }
            | Message::FlowAck(_) => {
                body.extend(items.bytes());
            }
            Message::Ask { .. }
            | Message::Request { .. }
            | Message::GroupRequest { .. }
            | Message::Direct(_) => {
                if let Some((name, payload)) = read_query(items.bytes()) {
                    codec::append(&mut body, &name.as_str());
                    body.extend(payload);
                }
            }
            Message::Heartbeat { .. }
            | Message::Ping { .. }
            | Message::Pong { .. }
            | Message::QueryRefusal { .. }
            | Message::QueryFailure { .. }
            | Message::QueryProgress { .. }
            | Message::Padding
            | Message::Flow(_)
            | Message::NameClaim { .. } => {}
        }
        let len = body.len();
        let mut datagram = [
            &[0; FRAME_HEADER_BYTES][..],
            &body,
            &[0; FRAME_TRAILER_BYTES],
        ]
        .concat();
        let sealed = frame::seal(self.tag, &mut datagram, len);
        debug_assert!(sealed.is_some(), "there is room for the frame");
        datagram
    }
}

/// A placeholder for the sender of a short body. The unknown bits of its id and generation are
/// zero.
fn placeholder_sender(short: Short) -> Origin {
    match short {
        Short::Hint(hint) => {
            let Hint([_, _, generation_bits @ ..]) = hint;
            Origin {
                id: hint.region().first(),
                generation: Generation::new(Stamp::from_bits(
                    u32::from_le_bytes(generation_bits).into(),
                )),
            }
        }
        #[cfg(feature = "queries")]
        Short::Ticket(_) => Origin {
            id: NodeId::from_u64(0),
            generation: Generation::ZERO,
        },
    }
}

/// The items of a datagram, including those that a node would skip.
struct AllItems<'a>(&'a [u8]);

enum AnyItem<'a> {
    Known(Item<'a>),
    Unknown(UnknownItem<'a>),
}

impl<'a> Iterator for AllItems<'a> {
    type Item = AnyItem<'a>;

    fn next(&mut self) -> Option<AnyItem<'a>> {
        let found;
        (found, self.0) = if *self.0.first()? < ITEM_KINDS {
            let (item, rest) = codec::take(self.0)?;
            (AnyItem::Known(item), rest)
        } else {
            let (item, rest) = codec::take(self.0)?;
            (AnyItem::Unknown(item), rest)
        };
        Some(found)
    }
}

impl AnyItem<'_> {
    /// Re-encodes the item, including each of its entries or writes.
    fn append_to(self, body: &mut Vec<u8>) {
        let mut run = Vec::new();
        match self {
            Self::Unknown(item) => codec::append(body, &item),
            Self::Known(Item::Delta(delta)) => {
                Entries::new(delta.entries).for_each(|entry| entry.append_to(&mut run));
                let entries = &run;
                codec::append(body, &Item::Delta(Delta { entries, ..delta }));
            }
            Self::Known(Item::MapRun(pushed)) => {
                for write in pushed.writes().filter_map(Write::decode) {
                    codec::append(&mut run, &Bytes(&write.encode()));
                }
                let writes = &run;
                codec::append(body, &Item::MapRun(Run { writes, ..pushed }));
            }
            Self::Known(item) => codec::append(body, &item),
        }
    }
}

#[cfg(test)]
#[cfg(feature = "map")]
mod tests {
    use super::*;
    use crate::base::key_value::{Key, Policy};
    use crate::base::origin::Origin;
    use crate::model::replica::{DeltaReceiver, DeltaSender, Map, Put, VectorItem, write_pull};
    use crate::wire::datagram::tests::{SENDER, rich_body};
    use std::string::ToString;
    use std::vec;

    const CLUSTER: &str = "c";

    fn framed(body: &[u8]) -> Vec<u8> {
        let mut datagram = [
            &[0; FRAME_HEADER_BYTES][..],
            body,
            &[0; FRAME_TRAILER_BYTES],
        ]
        .concat();
        frame::seal(ClusterTag::of(CLUSTER), &mut datagram, body.len()).unwrap();
        datagram
    }

    fn origin(id: u64) -> Origin {
        Origin {
            id: NodeId::from_u64(id),
            generation: Generation::new(Stamp::from_bits(1 << 20)),
        }
    }

    /// Builds a body with this message. `write` encodes what follows it.
    fn body(message: Message, write: impl FnOnce(&mut [u8]) -> usize) -> Vec<u8> {
        let mut body = Vec::new();
        codec::append(&mut body, &SENDER);
        codec::append(&mut body, &message);
        let head = body.len();
        body.resize(head + 900, 0);
        let len = write(&mut body[head..]);
        body.truncate(head + len);
        body
    }

    /// An exchange, a push, a map request and a map delta.
    fn bodies() -> [Vec<u8>; 4] {
        let (one, other) = (origin(1), origin(2));
        let mut map = Map::new(one, CLUSTER, 0);
        for (time, key) in (1..).zip(["a", "b", "a"]) {
            let put = Put::value(b"value", Policy::KeepSiblings);
            map.put(Stamp::from_bits(time << 20), &Key::new(key).unwrap(), put);
        }
        let mut run = vec![];
        let pushed = map.poll_push(900, 900, &mut run).map(Item::MapRun);
        let mut push = rich_body();
        codec::append(&mut push, &pushed.unwrap());
        let mut receiver = Map::new(other, CLUSTER, 0);
        let put = Put::delete(Policy::LastWriteWins);
        receiver.put(Stamp::from_bits(1 << 21), &Key::new("b").unwrap(), put);
        let pull = DeltaReceiver::default().pull(&receiver, one);
        let mut advertised = vec![VectorItem::Complete(None, None)];
        advertised.extend(receiver.frontiers_after(None));
        let request = body(Message::MapPull, |buffer| {
            write_pull(&pull, &advertised, buffer).unwrap().0
        });
        let mut serving = DeltaSender::default();
        let reply = serving.on_pull(&map, other, &pull, advertised.into_iter());
        let session = (other, reply.serve.unwrap());
        let delta = body(Message::MapChunk, |buffer| {
            serving.write_chunk(&map, session, true, buffer).unwrap().0
        });
        [rich_body(), push, request, delta]
    }

    #[test]
    fn all_kinds_are_dissected_and_printed() {
        let render = |body: &[u8]| Dissection::of(&framed(body)).unwrap().to_string();
        let [exchange, push, request, delta] = bodies().map(|body| render(&body));
        for (text, expected) in [
            (&exchange, "exchange, step 2 (ACK)"),
            (&exchange, "\n     300 \"key\" = \"value\""),
            (&push, "\n  writes of"),
            (&push, "\n       3 \"a\" = \"value\""),
            (&request, "map pull"),
            (&delta, "\n  write of"),
            (&delta, "\n       2 \"b\" = \"value\""),
        ] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
    }

    #[test]
    fn unreadable_datagrams_report_the_cause() {
        let [exchange, ..] = bodies();
        let datagram = framed(&exchange);
        let changed = |at: usize, to: u8| {
            let mut datagram = datagram.clone();
            datagram[at] = to;
            Dissection::of(&datagram).unwrap_err()
        };
        assert_eq!(Dissection::of(b"short").unwrap_err(), Unreadable::Short);
        assert_eq!(changed(0, 9), Unreadable::Version(9));
        assert_eq!(changed(1, SEALED_FLAG), Unreadable::Encrypted);
        assert_eq!(changed(20, 200), Unreadable::Damaged);
        let unread = |body: &[u8]| Dissection::of(&framed(body)).unwrap_err();
        assert_eq!(unread(&exchange[..20]), Unreadable::Malformed);
        assert_eq!(unread(&[120; 20]), Unreadable::Unknown);
    }

    proptest::proptest! {
        #[test]
        fn dissection_round_trips(
            which in 0..4_usize,
            damage in proptest::collection::vec((0..900_usize, proptest::num::u8::ANY, 0..3_u8), 0..4),
        ) {
            let mut body = bodies()[which].clone();
            for (at, byte, how) in damage {
                let at = at % body.len();
                match how {
                    0 => body[at] = byte,
                    // Turn a varint that ends here into a non-minimal one.
                    1 => {
                        body[at] |= 0x80;
                        body.insert(at + 1, 0);
                    }
                    _ => body.insert(at, byte),
                }
            }
            let datagram = framed(&body);
            if let Ok(read) = Dissection::of(&datagram) {
                proptest::prop_assert_eq!(read.write(), datagram);
            }
        }
    }
}
