//! The text rendering of a dissected datagram.

use alloc::format;
use core::fmt;

use super::{AllItems, AnyItem, Dissection};
use crate::base::origin::Origin;
use crate::base::query_id::Ticket;
use crate::model::member_log::attribute::Declared;
use crate::model::member_log::entry::{Entries, Entry};
use crate::model::member_log::{attribute, broadcast};
use crate::model::replica;
use crate::model::replica::{
    Cursor, DeltaPiece, Frontier, VectorItem, Write, read_chunk, read_pull, read_wanted,
};
use crate::wire::broadcast::{BroadcastHead, Numbered, Parts, read_content};
use crate::wire::datagram::read_query;
use crate::wire::direct::{DirectHead, SessionId};
use crate::wire::message::{Delta, Extent, Item, Message, ModeTag, Summary, read_beat, read_clock};
use crate::wire::request::{RequestHead, Span, read_part};

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session {:016x}", u64::from_le_bytes(self.0))
    }
}

impl fmt::Display for DirectHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Open { nonce, .. } => {
                write!(f, "session request {:08x}", u32::from_le_bytes(nonce))
            }
            Self::Accept { nonce, session } => {
                write!(f, "{session} for request {:08x}", u32::from_le_bytes(nonce))
            }
            Self::Data {
                session,
                number,
                wants_receipt,
            } => {
                let kind = if wants_receipt {
                    "acknowledged"
                } else {
                    "best-effort"
                };
                write!(f, "{kind} message {number} of {session}")
            }
            Self::Receipt { session, number } => {
                write!(f, "receipt for message {number} of {session}")
            }
            Self::Reset { session } => write!(f, "reset of {session}"),
            Self::Busy { session, number } => write!(f, "refusal of message {number} of {session}"),
        }
    }
}

impl fmt::Display for BroadcastHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Push(head) => {
                write!(
                    f,
                    "broadcast push on tree {}, range {},",
                    head.tree, head.segment
                )
            }
            Self::Advertisement => write!(f, "broadcast advertisement"),
            Self::Request => write!(f, "broadcast request"),
            Self::Response => write!(f, "broadcast response"),
        }
    }
}

impl fmt::Display for Numbered<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Position { origin, number } => {
                let Origin { id, generation } = origin;
                write!(f, "\n  stream of {id} ({generation}) at {number}")
            }
            Self::Event {
                number,
                left,
                content,
                ..
            } => {
                let (topic, payload) = read_content(content).unwrap_or_default();
                let (payload, left) = (Text(payload), left.as_millis());
                write!(
                    f,
                    "\n    {number:>4} {topic:?} = {payload}, expires in {left} ms"
                )
            }
            Self::Want { upto, .. } => write!(f, "\n    wanted up to {upto}"),
            Self::End { end, .. } => {
                let (last, left, idle) = (end.last, end.left.as_millis(), end.idle.as_millis());
                write!(
                    f,
                    "\n    ends at {last}, expires in {left} ms, idle for {idle} ms"
                )
            }
        }
    }
}

impl fmt::Display for Dissection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sender = self.datagram.sender;
        let from = format!("from {} ({})", sender.id, sender.generation);
        let items = self.datagram.items.bytes();
        if let bytes @ 1.. = self.datagram.found.padding {
            write!(f, "{bytes} bytes of padding, ")?;
        }
        if let Some(head) = self.datagram.found.flow {
            write!(f, "flow datagram {}: ", head.number)?;
        }
        match self.datagram.message {
            Message::Heartbeat { counter } => {
                let (id, generation_bits) = (
                    sender.id.prefix() >> 16,
                    sender.generation.stamp().to_bits(),
                );
                write!(
                    f,
                    "heartbeat {counter} from {id:04x}… (…{generation_bits:08x})"
                )
            }
            Message::Ping { token } => write!(f, "ping {token:08x} {from}"),
            Message::Pong { token } => write!(f, "pong {token:08x} {from}"),
            Message::PathProbe { token } => write!(
                f,
                "path MTU probe {token:08x}, {} bytes of padding, {from}",
                items.len()
            ),
            Message::Ask { ticket, left } => {
                write!(f, "query {ticket} {from}, timeout {left} ms")?;
                write_query(f, items)
            }
            Message::Request { head, wanted } => {
                write!(f, "query {} {from}, {head}, wants {wanted:?}", head.ticket)?;
                write_query(f, items)
            }
            Message::GroupRequest { head } => {
                write!(f, "query {} {from}, {head}", head.ticket)?;
                write_query(f, items)
            }
            Message::RequestPart { head, span } => {
                write!(f, "part of query {} {from}, {head}", head.ticket)?;
                let Some((name, bytes)) = read_part(span, items) else {
                    return Ok(());
                };
                write!(f, "\n  {:?}: {} bytes {span}", name.as_str(), bytes.len())
            }
            Message::AnswerPart { ticket, span } => {
                let len = items.len();
                write!(
                    f,
                    "part of the answer to {ticket} {from}\n  {len} bytes {span}"
                )
            }
            Message::QueryProgress { ticket, progress } => {
                write!(f, "progress of query {ticket} {from}: {progress:?}")
            }
            Message::Answer { ticket } if items.is_empty() => write!(f, "answer to {ticket}"),
            Message::Answer { ticket } => write!(f, "answer to {ticket} {from}\n  {}", Text(items)),
            Message::QueryRefusal { ticket } => write!(f, "refusal of query {ticket} {from}"),
            Message::QueryFailure { ticket, cause } => {
                write!(f, "failure of query {ticket} {from}: {cause:?}")
            }
            Message::Direct(head) => {
                write!(f, "{head} {from}")?;
                let Some((topic, payload)) = read_query(items) else {
                    return Ok(());
                };
                write!(f, "\n  {:?} = {}", topic.as_str(), Text(payload))
            }
            Message::Broadcasts(head) => {
                write!(f, "{head} {from}")?;
                Parts::new(items).try_for_each(|part| fmt::Display::fmt(&part, f))
            }
            Message::NameClaim { since } => {
                write!(f, "name claim {from}: held since {since}")
            }
            Message::Exchange(head) => {
                let leg = head.leg;
                let mode = match head.mode {
                    ModeTag::Push => "push",
                    ModeTag::Pull => "pull",
                    ModeTag::PushPull => "push-pull",
                };
                let extent = match head.extent {
                    Extent::Whole => "complete",
                    Extent::Part => "partial",
                    Extent::Last => "final part",
                    Extent::Truncated => "truncated",
                };
                let name = match leg {
                    1 => "SYN",
                    2 => "ACK",
                    3 => "ACK2",
                    _ => "range refinement",
                };
                write!(f, "exchange, step {leg} ({name}), {mode}, {extent}, {from}")?;
                write!(f, "\n  table {:032x}", u128::from_le_bytes(head.hash))?;
                if head.prune_time > 0 {
                    write!(
                        f,
                        "\n  member tombstones pruned up to second {}",
                        head.prune_time
                    )?;
                }
                AllItems(items).try_for_each(|item| fmt::Display::fmt(&item, f))
            }
            Message::Push(head) => {
                write!(
                    f,
                    "push on tree {}, range {}, {from}",
                    head.tree, head.segment
                )?;
                AllItems(items).try_for_each(|item| fmt::Display::fmt(&item, f))
            }
            Message::Padding | Message::Flow(_) => Ok(()),
            Message::FlowAck(ack) => {
                let (number, earlier) = (ack.number, ack.earlier);
                write!(
                    f,
                    "flow acknowledgement {from}: {number}, earlier {earlier:#x}"
                )?;
                (items.first()).map_or(Ok(()), |millis| write!(f, ", up to {millis} ms late"))
            }
            Message::MapPull => {
                write!(f, "map pull {from}")?;
                let Some((pull, told)) = read_pull(items) else {
                    return Ok(());
                };
                let hash = u128::from_le_bytes(pull.hash);
                write!(f, "\n  map {hash:032x}, pruned up to {}", pull.prune_stamp)?;
                if pull.ask != replica::Ask::Nothing {
                    write!(
                        f,
                        "\n  requests stream {} at {:?}",
                        pull.session, pull.cursor
                    )?;
                }
                told.clone().try_for_each(|told| fmt_vector_item(&told, f))
            }
            Message::MapWant => {
                write!(f, "map repair request {from}")?;
                let mut wanted = read_wanted(items).into_iter().flatten();
                wanted.try_for_each(|wanted| {
                    let (origin, first) =
                        (OriginText(&wanted.origin), wanted.after.saturating_add(1));
                    write!(f, "\n  writes of {origin}: {first} to {}", wanted.upto)
                })
            }
            Message::MapRuns => {
                write!(f, "map repair response {from}")?;
                AllItems(items).try_for_each(|item| fmt::Display::fmt(&item, f))
            }
            Message::MapChunk => {
                write!(f, "map delta {from}")?;
                let Some((head, pieces)) = read_chunk(items) else {
                    return Ok(());
                };
                let (session, receiver) = (head.session, OriginText(&head.receiver));
                let end = match head.end {
                    replica::ChunkEnd::More => "more follows",
                    replica::ChunkEnd::Pause => "more follows on request",
                    replica::ChunkEnd::Complete => "complete",
                    replica::ChunkEnd::Synced => "complete, from a synced node",
                    replica::ChunkEnd::Step => "complete, up to a checkpoint",
                };
                write!(f, "\n  stream {session} for {receiver}; {end}")?;
                write!(
                    f,
                    "\n  from {} to {}",
                    CursorText(head.after),
                    CursorText(head.upto)
                )?;
                pieces.clone().try_for_each(|piece| fmt_piece(&piece, f))
            }
        }
    }
}

impl fmt::Display for AnyItem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown((kind, bytes)) => {
                write!(f, "\n  unknown item type {kind}: {} bytes", bytes.len())
            }
            Self::Known(Item::Delta(delta)) => {
                let Delta {
                    origin,
                    generation,
                    after,
                    upto,
                    frontier,
                    floor,
                    ..
                } = delta;
                write!(
                    f,
                    "\n  delta of {origin} ({generation}): versions {after} to {upto} of {frontier}"
                )?;
                if *floor > 0 {
                    write!(f, ", GC watermark {floor}")?;
                }
                Entries::new(delta.entries).try_for_each(|entry| fmt_entry(&entry, f))
            }
            Self::Known(Item::Summary(summary)) => {
                write!(f, "\n  digest {}", SummaryText(summary))
            }
            Self::Known(Item::Want(summary)) => {
                write!(f, "\n  requests {}", SummaryText(summary))
            }
            Self::Known(Item::Resume(resume)) => {
                write!(f, "\n  resumes {}", SummaryText(&resume.told))
            }
            Self::Known(Item::MapRun(run)) => {
                write!(
                    f,
                    "\n  writes of {}: versions {} to {}",
                    OriginText(&run.origin),
                    run.after,
                    run.upto
                )?;
                run.writes().try_for_each(|bytes| fmt_write(bytes, f))
            }
            Self::Known(Item::MapTold(told)) => fmt_vector_item(told, f),
            Self::Known(Item::MapSummary(summary)) => {
                let hash = u128::from_le_bytes(summary.hash);
                write!(
                    f,
                    "\n  map {hash:032x}, pruned up to {}",
                    summary.prune_stamp
                )
            }
            Self::Known(Item::Split(split)) => {
                let parts = split.digests.len().div_euclid(4);
                write!(f, "\n  {parts} hashes over {}", split.region)
            }
            Self::Known(Item::Filter(_)) => {
                f.write_str("\n  requests everything not in its filter")
            }
            Self::Known(Item::Complete(region)) => write!(f, "\n  digest of {region} is complete"),
            Self::Known(Item::Removed(generation)) => {
                write!(f, "\n  has removed the receiver at generation {generation}")
            }
            Self::Known(Item::Echo(token)) => write!(f, "\n  echoes {token:08x}"),
            Self::Known(Item::Check(_)) => write!(f, "\n  checks a log for a fork"),
            #[cfg(feature = "compression")]
            Self::Known(Item::Compressed(payload)) => {
                let mut items = alloc::vec::Vec::new();
                crate::wire::compression::decompress(payload, &mut items).ok_or(fmt::Error)?;
                write!(
                    f,
                    "\n  {} bytes of writes compressed to {}",
                    items.len(),
                    payload.len()
                )?;
                AllItems(&items).try_for_each(|item| fmt::Display::fmt(&item, f))
            }
            Self::Known(Item::MapBusy(_)) => write!(f, "\n  receiving a map delta"),
            Self::Known(Item::Beat(bytes)) => {
                write!(
                    f,
                    "\n  piggybacked heartbeat {}",
                    read_beat(bytes).unwrap_or(0)
                )
            }
            Self::Known(Item::Prove(_)) => f.write_str("\n  requests address validation"),
            Self::Known(Item::Clock(bytes)) => {
                let wall = read_clock(bytes).unwrap_or_default();
                write!(f, "\n  wall clock {} ms", wall.as_millis())
            }
            Self::Known(Item::Full(_)) => f.write_str("\n  member table full, receiver rejected"),
        }
    }
}

/// Displays an abbreviated member id with the latest version of its log.
struct SummaryText<'a>(&'a Summary);

impl fmt::Display for SummaryText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary {
            prefix,
            check,
            frontier,
        } = self.0;
        write!(f, "{prefix:08x}… ({check:04x}) up to {frontier}")
    }
}

/// Displays the cursor of a map delta.
struct CursorText(Cursor);

impl fmt::Display for CursorText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cursor {
            live_set,
            segments,
            position,
            offset,
        } = self.0;
        write!(f, "change {position}")?;
        if offset > 0 {
            write!(f, " byte {offset}")?;
        }
        if live_set > 0 {
            write!(f, " (list {live_set}, segment {segments})")?;
        }
        Ok(())
    }
}

/// Writes the topic and the payload of a request.
fn write_query(f: &mut fmt::Formatter<'_>, body: &[u8]) -> fmt::Result {
    let Some((name, payload)) = read_query(body) else {
        return Ok(());
    };
    write!(f, "\n  {:?} = {}", name.as_str(), Text(payload))
}

impl fmt::Display for RequestHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c] = self.target.0;
        let target = u32::from_le_bytes([a, b, c, 0]);
        write!(f, "timeout {} ms, generation hash {target:06x}", self.left)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {} of {}", self.offset, self.size)
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Displays the id and generation of a map writer.
struct OriginText<'a>(&'a Origin);

impl fmt::Display for OriginText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.0.id, self.0.generation)
    }
}

/// Displays text from another node, escaped and truncated.
struct Text<'a>(&'a [u8]);

/// The maximum number of bytes of text to display.
const MAX_SHOWN_TEXT_BYTES: usize = 48;

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.get(..MAX_SHOWN_TEXT_BYTES).unwrap_or(self.0);
        write!(f, "\"{}\"", shown.escape_ascii())?;
        if shown.len() < self.0.len() {
            write!(f, "… ({} bytes)", self.0.len())?;
        }
        Ok(())
    }
}

fn fmt_entry(entry: &Entry<'_>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "\n    {:>4} ", entry.version)?;
    let key = entry.key;
    let Some(value) = entry.value else {
        return write!(f, "{} is deleted", Text(key));
    };
    match key {
        attribute::ADDRESS => match attribute::decode_address(value) {
            Some(address) => write!(f, "address {address}"),
            None => write!(f, "address {}", Text(value)),
        },
        attribute::NAME => write!(f, "name {}", Text(value)),
        attribute::STATUS => {
            let status = match Declared::decode(value) {
                Declared::Joining => "joining",
                Declared::Up => "up",
                Declared::Leaving => "leaving",
                Declared::Left => "left",
            };
            write!(f, "status {status}")
        }
        attribute::DATACENTER => write!(f, "datacenter {}", Text(value)),
        attribute::VOTES => {
            write!(f, "votes against")?;
            let mut votes = attribute::decode_votes(value);
            votes.try_for_each(|vote| write!(f, " {}", vote.subject))
        }
        attribute::CAPABILITIES => write!(f, "capabilities {value:02x?}"),
        attribute::MEMBER_TOMBSTONE => write!(f, "removed"),
        attribute::SEED_DUTY => write!(f, "seed duty {value:02x?}"),
        attribute::MAP_WITNESS => write!(f, "map witness {value:02x?}"),
        attribute::CHANNEL_MARKER => match broadcast::ChannelMarker::decode(value) {
            Some(marker) => write!(
                f,
                "broadcasts up to {}, dropped up to {}",
                marker.last, marker.dropped
            ),
            None => write!(f, "invalid broadcast marker"),
        },
        broadcast::EXPIRY_MARKER => write!(f, "expired broadcasts"),
        _ => match (broadcast::number(key), broadcast::Body::decode(value)) {
            (Some(number), Some(body)) => {
                let (name, payload) = (Text(body.name.as_bytes()), Text(body.payload));
                write!(f, "broadcast {number} {name}: {payload}")
            }
            _ => write!(f, "{} = {}", Text(key), Text(value)),
        },
    }
}

fn fmt_write(bytes: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let Some(write) = Write::decode(bytes) else {
        return write!(f, "\n    write fragment");
    };
    write!(f, "\n    {:>4} {}", write.version, Text(write.key))?;
    match write.value {
        Some(value) => write!(f, " = {}", Text(value)),
        None => write!(f, " is deleted"),
    }
}

fn fmt_vector_item(item: &VectorItem, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match item {
        VectorItem::Frontier(origin, upto) => {
            write!(f, "\n  knows {} up to {upto}", OriginText(origin))
        }
        VectorItem::Complete(None, None) => write!(f, "\n  end of version vector"),
        VectorItem::Complete(..) => write!(f, "\n  end of version vector range"),
    }
}

fn fmt_piece(piece: &DeltaPiece<'_>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match piece {
        DeltaPiece::Live(segment) => write!(
            f,
            "\n  live writes of {} from {} to {}",
            OriginText(&segment.origin),
            segment.after,
            segment.upto
        ),
        DeltaPiece::Died(segment) => write!(
            f,
            "\n  superseded writes of {} from {} to {}",
            OriginText(&segment.origin),
            segment.after,
            segment.upto
        ),
        DeltaPiece::Write {
            origin,
            total,
            offset,
            bytes,
        } => {
            write!(
                f,
                "\n  write of {}: {} bytes at {offset} of {total}",
                OriginText(origin),
                bytes.len()
            )?;
            // A fragment of a large value may itself look like an encoded write.
            match u32::try_from(bytes.len()) == Ok(*total) {
                true => fmt_write(bytes, f),
                false => write!(f, "\n    write fragment"),
            }
        }
        DeltaPiece::Frontier(Frontier {
            origin,
            frontier,
            floor,
        }) => write!(
            f,
            "\n  knows {} up to {frontier}, GC watermark {floor}",
            OriginText(origin)
        ),
        DeltaPiece::Pruned { origin, upto } => {
            write!(
                f,
                "\n  pruned {}, no live writes up to {upto}",
                OriginText(origin)
            )
        }
    }
}
