//! One example datagram per message kind. Together they contain every item kind.

use std::vec::Vec;

use serde::Serialize;

use super::nested::stamp;
use super::trace::{Part, trace, with_length};
use crate::base::codec;
use crate::base::identity::{Generation, Name, NodeId};
use crate::base::key_value::Policy;
use crate::base::origin::Origin;
use crate::base::query_id::Ticket;
use crate::base::time::UnixTime;
use crate::model::member_log::attribute::{
    ADDRESS, BRIDGE, DATACENTER, NAME, PublishedVote, SETTINGS, STATUS, VOTES, encode_address,
    encode_settings, encode_up, encode_votes,
};
use crate::model::member_log::broadcast;
use crate::model::member_log::broadcast::BroadcastNumber;
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::{HashKey, Salt};
use crate::model::membership::Region;
use crate::model::membership::segment::Segment;
use crate::model::replica::{
    Ask, CausalContext, ChunkEnd, ChunkHead, Cursor, DeltaPiece, Frontier, LiveSegment, Pull,
    Replaces, Run, VectorItem, Wanted, Write,
};
use crate::protocol::anti_entropy::filter::bits_of;
use crate::wire::broadcast::{BroadcastHead, BroadcastPart};
use crate::wire::direct::{DirectHead, SessionId};
use crate::wire::flow::{FlowAck, FlowHead};
use crate::wire::frame::{self, ClusterTag, FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES};
use crate::wire::message::{
    Delta, ExchangeHead, Extent, FailureCause, Hint, Item, MapSummary, Message, ModeTag, PushHead,
    Resume, Split, Summary,
};
use crate::wire::request::{self, GenerationTag, Progress, RequestHead, Span};
use crate::{Config, SettingsDigest};

/// The cluster of all examples.
pub(super) const CLUSTER: &str = "test";
/// The time of all examples: the first millisecond of 2026.
pub(super) const START_UNIX_MS: u64 = 1_767_225_600_000;

pub(super) fn id(name: &str) -> NodeId {
    NodeId::of(&Name::new(name).unwrap())
}

pub(super) const fn generation(bits: u64) -> Generation {
    Generation::new(crate::Stamp::from_bits(bits))
}

/// The node `a`, which started at `START_UNIX_MS`.
pub(super) fn a() -> Origin {
    let generation = Generation::new(stamp(START_UNIX_MS, 0x7178));
    Origin {
        id: id("a"),
        generation,
    }
}

/// The node `b`, which started two seconds later.
pub(super) fn b() -> Origin {
    let generation = Generation::new(stamp(START_UNIX_MS + 2000, 0x0102));
    Origin {
        id: id("b"),
        generation,
    }
}

/// Wraps a body in a plaintext frame.
pub(super) fn framed(body: &[u8]) -> Vec<u8> {
    let mut buffer = [&[0; FRAME_HEADER_BYTES], body, &[0; FRAME_TRAILER_BYTES]].concat();
    let sealed = frame::seal(ClusterTag::of(CLUSTER), &mut buffer, body.len());
    sealed.unwrap().to_vec()
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::append(&mut bytes, value);
    bytes
}

/// A datagram from `a` with this message and payload.
pub(super) fn from_a(message: Message, rest: &[Vec<u8>]) -> Vec<u8> {
    framed(&[encoded(&a()), encoded(&message), rest.concat()].concat())
}

/// The head of a request to `b`.
fn request_head(ticket: Ticket) -> RequestHead {
    RequestHead {
        ticket,
        left: 5000,
        target: GenerationTag::of(b().generation),
    }
}

/// The last three bytes of a large payload.
const LAST_PART: Span = Span {
    size: 4096,
    offset: 4093,
};

/// The datagram of a flow that carries [`LAST_PART`].
fn last_part(message: Message, topic: &[u8]) -> Vec<u8> {
    let head = FlowHead {
        number: 1000,
        wants_ack: true,
        has_more: false,
    };
    let rest = [encoded(&message), topic.into(), b"end".into()];
    from_a(Message::Flow(head), &rest)
}

/// The first entries of the log of `a`, which is up and has an attribute.
pub(super) fn log_of_a() -> Log {
    let mut log = Log::new(a().generation);
    let address = ([10, 0, 0, 1], 7946).into();
    log.write(0, ADDRESS, Some(&encode_address(address)));
    log.write(0, NAME, Some(b"a"));
    log.write(0, STATUS, Some(&[0]));
    let up = encode_up(UnixTime::from_millis(START_UNIX_MS + 40));
    log.write(40, STATUS, Some(&up));
    log.write(1500, b"role", Some(b"web"));
    log
}

/// A vote of `a` against `b`.
fn vote() -> PublishedVote {
    PublishedVote {
        subject: b().id,
        generation: b().generation,
        frontier: 5,
        age: 61_000,
    }
}

/// The second broadcast of `a`.
fn body() -> broadcast::Body<'static> {
    broadcast::Body {
        incarnation_start: a().generation,
        until: START_UNIX_MS + 60_000,
        name: "deploy",
        payload: b"v5",
    }
}

/// The first broadcast of `a`, which has expired.
fn over() -> BroadcastNumber {
    BroadcastNumber {
        incarnation_start: a().generation,
        number: 1,
    }
}

/// A log with every kind of entry that `log_of_a` lacks.
fn rare_entries() -> Log {
    let mut log = Log::new(a().generation);
    log.write(0, DATACENTER, Some(b"east"));
    let mut config = Config::lan();
    config.neighbours = 4;
    let settings = encode_settings(4, SettingsDigest::of(&config));
    log.write(0, SETTINGS, Some(&settings));
    log.write(0, BRIDGE, Some(&[1]));
    log.write(61_000, VOTES, Some(&encode_votes([vote()].iter(), 1024)));
    log.write(62_000, broadcast::EXPIRY_MARKER, Some(&over().encode()));
    log.write(63_000, &broadcast::key(2), Some(&body().encode()));
    log.write(64_000, b"role", None);
    log
}

/// A whole log as one delta.
fn whole(origin: NodeId, log: &Log) -> Delta<'_> {
    Delta {
        origin,
        generation: log.generation(),
        after: 0,
        upto: log.frontier(),
        frontier: log.frontier(),
        floor: log.floor(),
        entries: log.entries().rest(),
    }
}

/// The table hash of a node that knows `a` up to its fifth entry and `b` up to its fourth.
pub(super) fn table_hash() -> [u8; 16] {
    let key = HashKey::of(CLUSTER);
    let [of_a, of_b] =
        [(a(), 5), (b(), 4)].map(|(of, frontier)| key.contribution(of.id, of.generation, frontier));
    of_a.wrapping_add(of_b).to_le_bytes()
}

fn summary(of: Origin, frontier: u64) -> Summary {
    Summary {
        prefix: of.id.prefix(),
        check: Salt::of(&table_hash()).check(of.id, of.generation),
        frontier,
    }
}

fn leg(leg: u8, extent: Extent) -> Message {
    Message::Exchange(ExchangeHead {
        leg,
        mode: ModeTag::PushPull,
        extent,
        hash: table_hash(),
        prune_time: 0,
    })
}

/// Two map writes by `a`. The second has a write by `b` in its context.
fn writes() -> [Vec<u8>; 2] {
    let context = CausalContext::encode(&[(b(), 7)]);
    let write = Write {
        key: b"color",
        stamp: stamp(START_UNIX_MS + 5000, 0),
        version: 1,
        policy: Policy::LastWriteWins,
        replaces: Replaces::Own,
        lifetime: None,
        value: Some(b"red"),
        context: &[],
    };
    let deleted = Write {
        stamp: stamp(START_UNIX_MS + 6000, 0),
        version: 2,
        value: None,
        lifetime: Some(1000),
        context: &context,
        ..write
    };
    [write, deleted].map(|write| write.encode().into_vec())
}

/// One datagram per kind, with its name in the specification.
pub(super) fn datagrams() -> Vec<(&'static str, Vec<u8>)> {
    let hint = Hint::at(a().id, a().generation).0.to_vec();
    let (nonce, session) = (
        [1, 2, 3, 4],
        SessionId([0x51, 0x52, 0x53, 0x54, 0x55, 0x56, 0x57, 0x58]),
    );
    let direct = |head, rest: &[Vec<u8>]| from_a(Message::Direct(head), rest);
    let broadcasts = |head, parts: &[BroadcastPart<'_>]| {
        let stream = BroadcastPart::Stream {
            origin: a(),
            after: 6,
        };
        let parts: Vec<_> = [&stream].into_iter().chain(parts).map(encoded).collect();
        from_a(Message::Broadcasts(head), &parts)
    };
    let event = BroadcastPart::Event {
        left: 60_000,
        content: b"\x06deployv5",
    };
    let ticket = Ticket([0, 0, 0xd1, 0x5e, 0xa5, 0xed]);
    let failure = |cause| from_a(Message::QueryFailure { ticket, cause }, &[]);
    let (log, rare) = (log_of_a(), rare_entries());
    let [first, second] = writes();
    let runs = [with_length(&first), with_length(&second)].concat();
    let map = MapSummary {
        hash: HashKey::of(CLUSTER)
            .contribution(a().id, a().generation, 2)
            .to_le_bytes(),
        prune_stamp: Generation::ZERO,
    };
    let run = Run {
        origin: a(),
        after: 0,
        upto: 2,
        writes: &runs,
    };
    let cursor = |live_set, segments, position| Cursor {
        live_set,
        segments,
        position,
        offset: 0,
    };
    let digests = [9; 128];
    let mut filter = encoded(&Region::ALL);
    let held = [(a().id, a().generation, 5)];
    filter.extend(bits_of(held.into_iter(), Salt::of(&table_hash()), 99));
    let segment = |runs| LiveSegment {
        origin: a(),
        after: 0,
        upto: 2,
        runs,
    };
    let pieces = [
        DeltaPiece::Live(segment(&[0, 2])),
        DeltaPiece::Pruned {
            origin: Origin {
                id: b().id,
                generation: generation(1 << 16),
            },
            upto: 9,
        },
        DeltaPiece::Write {
            origin: a(),
            total: u32::try_from(second.len()).unwrap(),
            offset: 0,
            bytes: &second,
        },
        DeltaPiece::Died(segment(&[0, 1])),
        DeltaPiece::Frontier(Frontier {
            origin: a(),
            frontier: 2,
            floor: 0,
        }),
    ];
    [
        ("heartbeat", framed(&[hint, encoded(&300_u64)].concat())),
        ("ping", from_a(Message::Ping { token: 0x0102_0304 }, &[])),
        ("pong", from_a(Message::Pong { token: 0x0102_0304 }, &[])),
        (
            "probe",
            from_a(Message::PathProbe { token: 5 }, &[[0; 12].into()]),
        ),
        (
            "claim",
            from_a(
                Message::NameClaim {
                    since: a().generation,
                },
                &[],
            ),
        ),
        ("bare-syn", from_a(leg(1, Extent::Whole), &[])),
        (
            "beating-syn",
            from_a(leg(1, Extent::Whole), &[encoded(&Item::Beat(&[44, 1]))]),
        ),
        (
            "syn",
            from_a(
                leg(1, Extent::Whole),
                &[
                    encoded(&Item::Echo(0x0102_0304)),
                    encoded(&Item::Delta(whole(a().id, &log))),
                    encoded(&Item::Prove(&[4, 3, 2, 1])),
                    encoded(&Item::MapSummary(map)),
                    encoded(&Item::MapTold(VectorItem::Frontier(a(), 2))),
                    encoded(&Item::Clock(
                        &UnixTime::from_millis(START_UNIX_MS).to_bytes(),
                    )),
                    encoded(&Item::Summary(summary(a(), 5))),
                    encoded(&Item::Complete(Region::ALL)),
                ],
            ),
        ),
        (
            "ack",
            from_a(
                leg(2, Extent::Last),
                &[
                    encoded(&Item::Removed(b().generation)),
                    encoded(&Item::Full(&[])),
                    encoded(&Item::Want(Summary {
                        prefix: b().id.prefix(),
                        check: 0,
                        frontier: 0,
                    })),
                    encoded(&Item::Resume(Resume {
                        told: summary(b(), 2),
                        least_frontier: 4,
                    })),
                    encoded(&Item::Split(Split {
                        region: Region::ALL,
                        digests: &digests,
                    })),
                    encoded(&Item::Filter(&filter)),
                ],
            ),
        ),
        (
            "push",
            from_a(
                Message::Push(PushHead {
                    tree: 1,
                    segment: Segment::ALL,
                }),
                &[
                    encoded(&Item::Delta(whole(a().id, &rare))),
                    encoded(&Item::MapRun(run)),
                ],
            ),
        ),
        (
            "ask",
            from_a(
                Message::Ask { ticket, left: 5000 },
                &[encoded(&"load"), b"1m".into()],
            ),
        ),
        (
            "request",
            from_a(
                Message::Request {
                    head: request_head(ticket),
                    wanted: request::Wanted::AnyAnswer,
                },
                &[encoded(&"load"), b"1m".into()],
            ),
        ),
        (
            "group-request",
            from_a(
                Message::GroupRequest {
                    head: request_head(ticket),
                },
                &[encoded(&"load"), b"1m".into()],
            ),
        ),
        (
            "answer",
            from_a(Message::Answer { ticket }, &[b"0.25".into()]),
        ),
        ("short-answer", framed(&ticket.0)),
        (
            "query-refusal",
            from_a(Message::QueryRefusal { ticket }, &[]),
        ),
        ("query-forgotten", failure(FailureCause::Forgotten)),
        (
            "query-answer-too-large",
            failure(FailureCause::AnswerTooLarge),
        ),
        (
            "query-taken",
            from_a(
                Message::QueryProgress {
                    ticket,
                    progress: Progress::Taken,
                },
                &[],
            ),
        ),
        (
            "request-part",
            last_part(
                Message::RequestPart {
                    head: request_head(ticket),
                    span: LAST_PART,
                },
                &encoded(&"load"),
            ),
        ),
        (
            "request-poll",
            from_a(
                Message::RequestPart {
                    head: request_head(ticket),
                    span: Span {
                        offset: 0,
                        ..LAST_PART
                    },
                },
                &[encoded(&"load")],
            ),
        ),
        (
            "answer-part",
            last_part(
                Message::AnswerPart {
                    ticket,
                    span: LAST_PART,
                },
                &[],
            ),
        ),
        (
            "direct-open",
            direct(
                DirectHead::Open {
                    nonce,
                    padding: [0; 8],
                },
                &[],
            ),
        ),
        (
            "direct-accept",
            direct(DirectHead::Accept { nonce, session }, &[]),
        ),
        (
            "direct-data",
            direct(
                DirectHead::Data {
                    session,
                    number: 300,
                    wants_receipt: true,
                },
                &[encoded(&"job"), b"run".into()],
            ),
        ),
        (
            "direct-receipt",
            direct(
                DirectHead::Receipt {
                    session,
                    number: 300,
                },
                &[],
            ),
        ),
        ("direct-reset", direct(DirectHead::Reset { session }, &[])),
        (
            "direct-busy",
            direct(
                DirectHead::Busy {
                    session,
                    number: 300,
                },
                &[],
            ),
        ),
        (
            "broadcast-push",
            broadcasts(
                BroadcastHead::Push(PushHead {
                    tree: 0,
                    segment: Segment::ALL,
                }),
                &[event],
            ),
        ),
        (
            "broadcast-advertisement",
            broadcasts(BroadcastHead::Advertisement, &[]),
        ),
        (
            "broadcast-end",
            broadcasts(
                BroadcastHead::Advertisement,
                &[BroadcastPart::End {
                    count: 2,
                    left: 58_000,
                    idle: 2000,
                }],
            ),
        ),
        (
            "broadcast-request",
            broadcasts(BroadcastHead::Request, &[BroadcastPart::Want { count: 1 }]),
        ),
        (
            "broadcast-response",
            broadcasts(BroadcastHead::Response, &[event]),
        ),
        (
            "map-pull",
            from_a(
                Message::MapPull,
                &[
                    encoded(&Pull {
                        session: 0,
                        cursor: Cursor::default(),
                        hash: map.hash,
                        prune_stamp: Generation::ZERO,
                        ask: Ask::News,
                    }),
                    encoded(&VectorItem::Complete(None, Some(a()))),
                    encoded(&VectorItem::Frontier(a(), 2)),
                ],
            ),
        ),
        (
            "map-chunk",
            from_a(
                Message::MapChunk,
                &[
                    encoded(&ChunkHead {
                        session: 77,
                        receiver: b(),
                        after: cursor(1, 0, 0),
                        upto: cursor(1, 3, 2),
                        as_of: 2,
                        prune_stamp: Generation::ZERO,
                        end: ChunkEnd::Synced,
                    }),
                    pieces.iter().flat_map(encoded).collect(),
                ],
            ),
        ),
        (
            "map-want",
            from_a(
                Message::MapWant,
                &[encoded(&Wanted {
                    origin: b(),
                    after: 3,
                    upto: 7,
                })],
            ),
        ),
        (
            "map-runs",
            from_a(Message::MapRuns, &[encoded(&Item::MapRun(run))]),
        ),
        (
            "flow",
            from_a(
                Message::Flow(FlowHead {
                    number: 1000,
                    wants_ack: true,
                    has_more: false,
                }),
                &[encoded(&Message::MapRuns), encoded(&Item::MapRun(run))],
            ),
        ),
        (
            "padding",
            from_a(
                Message::Padding,
                &[
                    encoded(&Message::Padding),
                    encoded(&Message::Push(PushHead {
                        tree: 0,
                        segment: Segment::ALL,
                    })),
                ],
            ),
        ),
        (
            "compressed",
            from_a(
                Message::MapRuns,
                &[encoded(&Item::Compressed(&twice_compressed(run)))],
            ),
        ),
        (
            "flow-ack",
            from_a(
                Message::FlowAck(FlowAck {
                    number: 1000,
                    earlier: 0b1101,
                }),
                &[],
            ),
        ),
        (
            "flow-ack-late",
            from_a(
                Message::FlowAck(FlowAck {
                    number: 1001,
                    earlier: 0b1_1011,
                }),
                &[[48].into()],
            ),
        ),
    ]
    .into()
}

/// The compressed form of two copies of a batch. The block is assembled here, so that the example
/// does not depend on the choices of a compressor.
fn twice_compressed(run: Run<'_>) -> Vec<u8> {
    let item = encoded(&Item::MapRun(run));
    let len = u8::try_from(item.len()).unwrap();
    // The item as literals, a match of all but its last five bytes, and those as literals.
    let block = [
        &[0xff, len - 15],
        &item[..],
        &[len, 0, len - 24, 0x50],
        &item[item.len() - 5..],
    ]
    .concat();
    let payload = encoded(&(2 * u16::from(len), &block[..]));
    let mut decoded = Vec::new();
    crate::wire::compression::decompress(&payload, &mut decoded).unwrap();
    assert_eq!(decoded, item.repeat(2));
    payload
}

/// Examples of the remaining types and variants, which no datagram contains.
pub(super) fn others() -> Vec<Part> {
    let busy = trace(&Item::MapBusy(&[]));
    let mut parts = [busy, trace(&vote()), trace(&body()), trace(&over())].to_vec();
    parts.push(trace(&Item::Check(&[])));
    parts.push(trace(&Message::Heartbeat { counter: 1 }));
    let (from, to) = (Some(a()), Some(b()));
    parts.push(trace(&VectorItem::Complete(from, to)));
    parts.extend([Extent::Whole, Extent::Part, Extent::Last, Extent::Truncated].map(|e| trace(&e)));
    parts.extend([ModeTag::Push, ModeTag::Pull, ModeTag::PushPull].map(|mode| trace(&mode)));
    parts.push(trace(&request::Wanted::SmallAnswer));
    parts.push(trace(&request::Wanted::ReceiptAndAnswer));
    parts.push(trace(&request::Wanted::EarlyReceiptAndAnswer));
    parts.extend([Progress::Incomplete, Progress::Cancelled].map(|it| trace(&it)));
    parts.extend([Ask::Nothing, Ask::News, Ask::Delta].map(|ask| trace(&ask)));
    parts.extend(
        [
            ChunkEnd::More,
            ChunkEnd::Pause,
            ChunkEnd::Complete,
            ChunkEnd::Synced,
            ChunkEnd::Step,
        ]
        .map(|end| trace(&end)),
    );
    let [write, _] = writes();
    let write = Write::decode(&write).unwrap();
    for (policy, replaces) in [
        (Policy::KeepSiblings, Replaces::Own),
        (Policy::Merge, Replaces::Context),
    ] {
        parts.push(trace(&Write {
            policy,
            replaces,
            ..write
        }));
    }
    parts
}
