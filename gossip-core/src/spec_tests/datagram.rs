//! Annotated byte-by-byte dumps of datagrams.

use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

use serde_json::Value;

use super::document::json;
use super::nested::{number, sequence};
use super::trace::{Part, trace};
use crate::base::codec;
use crate::base::origin::Origin;
use crate::base::query_id::TICKET_BYTES;
use crate::model::replica::{ChunkHead, DeltaPiece, Pull, VectorItem, Wanted};
use crate::spec_tests::trace::unhex;
use crate::wire::direct::DirectHead;
use crate::wire::frame::{FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES};
use crate::wire::message::{HINT_BYTES, Item, Message};

/// The encoded size of an [`Origin`]. A body of at most this length uses a short form.
const SENDER: usize = 16;

/// Splits a plaintext datagram into its parts.
pub(super) fn datagram(bytes: &[u8]) -> Part {
    let (header, rest) = bytes.split_at(FRAME_HEADER_BYTES);
    let (body, checksum) = rest.split_at(rest.len() - FRAME_TRAILER_BYTES);
    let mut parts = [
        Part::raw("byte", &header[..1]).named("version"),
        Part::raw("byte", &header[1..2]).named("flags"),
        Part::raw("4 bytes", &header[2..]).named("cluster"),
    ]
    .to_vec();
    parts.extend(body_of(body));
    parts.push(number(checksum).named("checksum"));
    let datagram = Part::of("datagram", parts);
    assert_eq!(datagram.bytes, bytes, "the datagram round-trips");
    datagram
}

fn body_of(body: &[u8]) -> Vec<Part> {
    if body.len() == TICKET_BYTES {
        return [Part::raw("6 bytes", body).named("ticket")].into();
    }
    if body.len() <= SENDER {
        let (hint, counter) = body.split_at(HINT_BYTES);
        let (id, generation) = hint.split_at(2);
        let (counter, rest) = codec::take::<u64>(counter).unwrap();
        assert!(rest.is_empty());
        return [
            number(id).named("id"),
            number(generation).named("generation"),
            trace(&counter).named("counter"),
        ]
        .into();
    }
    let (sender, rest) = codec::take::<Origin>(body).unwrap();
    let (mut message, mut rest) = codec::take::<Message>(rest).unwrap();
    let head = |name, part: Part| part.named(name);
    let list = |name: &str, parts| Part::list("", parts).named(name);
    let mut parts = [
        trace(&sender).named("sender"),
        trace(&message).named("message"),
    ]
    .to_vec();
    while let Message::Padding | Message::Flow(_) = message {
        (message, rest) = codec::take::<Message>(rest).unwrap();
        parts.push(trace(&message).named("message"));
    }
    match message {
        Message::Exchange(_) | Message::Push(_) | Message::MapRuns => {
            parts.push(list("items", sequence::<Item<'_>>(rest)));
        }
        Message::MapPull => {
            let (pull, rest) = codec::take::<Pull>(rest).unwrap();
            parts.push(head("request", trace(&pull)));
            parts.push(list("told", sequence::<VectorItem>(rest)));
        }
        Message::MapChunk => {
            let (chunk, rest) = codec::take::<ChunkHead>(rest).unwrap();
            parts.push(head("chunk", trace(&chunk)));
            parts.push(list("pieces", sequence::<DeltaPiece<'_>>(rest)));
        }
        Message::Broadcasts(_) => {
            parts.push(list(
                "parts",
                sequence::<crate::wire::broadcast::BroadcastPart<'_>>(rest),
            ));
        }
        Message::MapWant => parts.push(list("wanted", sequence::<Wanted>(rest))),
        Message::PathProbe { .. } => parts.push(head("zeros", Part::raw("zeros", rest))),
        Message::Ask { .. }
        | Message::Request { .. }
        | Message::GroupRequest { .. }
        | Message::RequestPart { .. }
        | Message::Direct(DirectHead::Data { .. }) => {
            let (name, payload) = codec::take::<&str>(rest).unwrap();
            parts.push(head("name", trace(&name)));
            parts.push(head("payload", Part::raw("the rest", payload)));
        }
        Message::Answer { .. } | Message::AnswerPart { .. } => {
            parts.push(head("payload", Part::raw("the rest", rest)));
        }
        Message::FlowAck(_) if rest.is_empty() => {}
        Message::FlowAck(_) => parts.push(head("lateness", Part::raw("byte", rest))),
        Message::Heartbeat { .. }
        | Message::Ping { .. }
        | Message::Pong { .. }
        | Message::QueryRefusal { .. }
        | Message::QueryFailure { .. }
        | Message::QueryProgress { .. }
        | Message::Direct(_)
        | Message::Padding
        | Message::Flow(_)
        | Message::NameClaim { .. } => assert!(rest.is_empty()),
    }
    parts
}

/// Renders one line per leaf part, with its bytes, name and value.
pub(super) fn dump(part: &Part) -> String {
    let mut text = String::new();
    for part in &part.parts {
        append(part, 0, &mut text);
    }
    text
}

/// The number of bytes per line.
const DUMP_BYTES_PER_LINE: usize = 8;

fn append(part: &Part, depth: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    let name = match &*part.name {
        "" => part.encoding.clone(),
        name => name.to_string(),
    };
    let mut line = |bytes: &[u8], description: &str| {
        let bytes: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let line = format!("{:<25}{description}", bytes.join(" "));
        text.push_str(line.trim_end());
        text.push('\n');
    };
    if let (Some((_, variant)), [kind, rest @ ..]) = (part.variant, &*part.parts) {
        line(&kind.bytes, &format!("{indent}{name}: {variant}"));
        for part in rest {
            // A struct's fields directly follow its variant tag.
            let inside = match (&*part.name, part.variant, &*part.parts) {
                ("", None, [_, ..]) => &part.parts,
                _ => core::slice::from_ref(part),
            };
            inside.iter().for_each(|part| append(part, depth + 1, text));
        }
        return;
    }
    if !part.parts.is_empty() {
        line(&[], &format!("{indent}{name}"));
        for inside in &part.parts {
            append(inside, depth + 1, text);
        }
        return;
    }
    let value = match (&part.value, part.variant) {
        (_, Some((_, variant))) => variant.to_string(),
        (Value::String(value), _) => value.clone(),
        (Value::Null, _) => "nothing".to_string(),
        (value, _) => json(value),
    };
    let is_text = part.encoding.ends_with("bytes") || part.encoding == "the rest";
    let value = match printable(&part.value).filter(|_| is_text) {
        Some(readable) => format!("{value} \"{readable}\""),
        None => value,
    };
    let mut lines = part.bytes.chunks(DUMP_BYTES_PER_LINE);
    line(
        lines.next().unwrap_or_default(),
        &format!("{indent}{name}: {value}"),
    );
    lines.for_each(|bytes| line(bytes, ""));
}

/// The text that a hexadecimal value encodes, if it is printable.
fn printable(value: &Value) -> Option<String> {
    let digits = value.as_str()?;
    let is_hex = digits.len() % 2 == 0 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let bytes = if is_hex { unhex(digits) } else { Vec::new() };
    let readable = !bytes.is_empty() && bytes.iter().all(|byte| (0x20..0x7f).contains(byte));
    readable.then(|| String::from_utf8(bytes).unwrap())
}
