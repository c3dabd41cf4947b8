//! The test vectors for other implementations, except for the recorded session.

use std::string::{String, ToString};
use std::vec::Vec;

use serde_json::{Value, json};

use super::conversation::{Network, address};
use super::datagram::datagram;
use super::document::{assert_holds, lines};
use super::examples::{CLUSTER, START_UNIX_MS, a, b, datagrams, from_a, generation, id};
use super::nested::{describe, stamp};
use super::trace::{hex, trace};
use crate::SettingsDigest;
use crate::api::config::Config;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::key_value::{Key, Policy};
use crate::base::memory_budget::MemoryBudget;
use crate::base::origin::Origin;
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::{HashKey, Salt};
use crate::model::membership::segment::{Segment, Tree, divide};
use crate::model::replica::{Map, Put};
use crate::placement::{Ring, Site};
use crate::protocol::anti_entropy::accept::IncomingDelta;
use crate::protocol::anti_entropy::filter::bits_of;
use crate::protocol::anti_entropy::staging::Sent;
use crate::protocol::anti_entropy::{AntiEntropy, DeltaOutcome};
use crate::wire::frame::{self, ClusterTag};
use crate::wire::message::{Delta, Item, Message};

fn generation_hex(generation: Generation) -> String {
    hex(&generation.stamp().to_bits().to_be_bytes())
}

fn number(number: u128) -> String {
    hex(&number.to_be_bytes())
}

#[test]
fn datagram_decoding_matches_the_vectors() {
    let (extensions, known): (Vec<Value>, Vec<Value>) = datagrams()
        .iter()
        .map(|(name, bytes)| json!({ "name": name, "bytes": hex(bytes), "says": datagram(bytes).value }))
        .partition(|vector| {
            let name = vector["name"].as_str().unwrap();
            let prefixes = [
                "query-refusal",
                "query-forgotten",
                "query-answer-too-large",
                "query-taken",
                "request",
                "group-request",
                "answer-part",
                "direct-",
                "broadcast-",
                "flow",
                "padding",
                "compressed",
            ];
            prefixes.iter().any(|prefix| name.starts_with(prefix))
        });
    let ping = from_a(Message::Ping { token: 5 }, &[]);
    let changed = |at: usize, to: u8| {
        let mut ping = ping.clone();
        ping[at] = to;
        ping
    };
    let unframed = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut body = ping[6..ping.len() - 4].to_vec();
        change(&mut body);
        super::examples::framed(&body)
    };
    let mut dropped = Vec::new();
    for (why, bytes) in [
        ("length", ping[..9].to_vec()),
        ("version", changed(0, 1)),
        ("checksum", changed(1, 2)),
        ("cluster", changed(2, 0)),
        ("checksum", changed(20, 0)),
        ("malformed", unframed(&|body| body.push(0))),
        // A non-minimal, two-byte encoding of 5.
        (
            "malformed",
            unframed(&|body| body.splice(17.., [0x85, 0]).for_each(drop)),
        ),
        ("unknown", unframed(&|body| body[16] = 100)),
        ("unrecognised", datagrams()[0].1.clone()),
    ] {
        let mut network = Network::default();
        network.start(0, "b", &[]);
        network.deliver(1, address(9), address(1), &bytes);
        let count = &network.nodes[0].metrics().dropped;
        let count = match why {
            "length" => count.length,
            "version" => count.version,
            "cluster" => count.cluster,
            "checksum" => count.checksum,
            "malformed" => count.malformed,
            "unknown" => count.unknown,
            _ => count.unrecognised,
        };
        assert_eq!(count, 1, "{why}");
        dropped.push(json!({ "why": why, "bytes": hex(&bytes) }));
    }
    let about = "Datagrams of the cluster test, with their decoded forms. A node drops those in \
        the second list. The last of these is a well-formed heartbeat, which is \
        dropped because its sender is unknown. Those in the third list are sent only to members \
        that advertise a capability.";
    let lists = [
        ("datagrams", known),
        ("dropped", dropped),
        ("extensions", extensions),
    ];
    assert_holds("vectors/datagrams.json", &lines(about, &lists));
}

#[test]
fn hashes_match_the_vectors() {
    let names = ["a", "b", "c", "node-1", "rôle"];
    let ids = names.map(|name| json!({ "name": name, "id": id(name).to_string() }));
    let clusters = ["", CLUSTER, "orders"].map(|name| {
        let mut datagram = [0; 10];
        frame::seal(ClusterTag::of(name), &mut datagram, 0).unwrap();
        json!({ "cluster": name, "tag": hex(&datagram[2..6]) })
    });
    let key = HashKey::of(CLUSTER);
    let adds = |of: Origin, frontier| key.contribution(of.id, of.generation, frontier);
    let added = [(a(), 5), (b(), 4), (b(), 0)].map(|(of, frontier)| {
        let (id, generation) = (of.id.to_string(), generation_hex(of.generation));
        json!({ "cluster": CLUSTER, "id": id, "generation": generation, "frontier": frontier, "adds": number(adds(of, frontier)) })
    });
    let sum = adds(a(), 5).wrapping_add(adds(b(), 4));
    let salts = [
        ("hash", number(sum), Salt::of(&sum.to_le_bytes())),
        (
            "pushed_by",
            a().id.to_string(),
            Salt::of_sender(a().id, a().generation),
        ),
    ];
    let checks = salts.map(|(under, value, salt)| {
        let check = salt.check(b().id, b().generation);
        json!({
            "under": under, under: value, "generation_of_a": generation_hex(a().generation),
            "id": b().id.to_string(), "generation": generation_hex(b().generation), "check": hex(&check.to_be_bytes()),
            "region_sum": number(adds(b(), 4)), "digest": hex(&salt.digest(adds(b(), 4))),
        })
    });
    let filters = [1, 2].map(|logs| {
        let held = [(a(), 5), (b(), 4)].into_iter().take(logs);
        let held = held.map(|(of, frontier)| (of.id, of.generation, frontier));
        let under = Salt::of(&sum.to_le_bytes());
        json!({ "holds": "the first logs of table_hash", "logs": logs, "hash": number(sum), "bits": hex(&bits_of(held, under, 99)) })
    });
    let stamps = [
        (START_UNIX_MS, 0),
        (START_UNIX_MS, 0x7178),
        (START_UNIX_MS + 1, 0xffff),
    ]
    .map(|(millis, counter)| {
        let stamp = Generation::new(stamp(millis, counter));
        json!({ "millis": millis, "counter": counter, "stamp": generation_hex(stamp) })
    });
    let settings = [8, 0].map(|neighbours| {
        let mut config = Config::lan();
        config.neighbours = neighbours;
        json!({ "neighbours": neighbours, "digest": hex(&SettingsDigest::of(&config).to_bytes()) })
    });
    let members: Vec<NodeId> = (0..40).map(|n| id(&n.to_string())).collect();
    let trees = [(0, 0), (1, 0), (0, 1_767_225_600)].map(|(number, interval)| {
        let tree = Tree { number, interval };
        let mut members = members.clone();
        members.sort_unstable();
        let own = members[3];
        let division = divide(&members, own, Segment::ALL, 10, tree, |_| false);
        let parts = division.delegations.iter();
        let parts: Vec<Value> = parts
            .map(|part| json!({ "to": part.to.to_string(), "segment": trace(&part.segment).value }))
            .collect();
        json!({
            "members": "those named 0 to 39", "tree": number, "interval": interval, "fanout": 10,
            "own": own.to_string(), "parts": parts, "own_part": division.own.map(|part| trace(&part).value),
        })
    });
    let about = "Inputs and results of the hashes. See docs/ENCODING.md, rules H1 to H7, H9, \
        H10 and X7.";
    let lists = [
        ("ids", ids.to_vec()),
        ("clusters", clusters.to_vec()),
        ("table_hash", added.to_vec()),
        ("checks_and_digests", checks.to_vec()),
        ("filters", filters.to_vec()),
        ("stamps", stamps.to_vec()),
        ("settings", settings.to_vec()),
        ("trees", trees.to_vec()),
    ];
    assert_holds("vectors/hashes.json", &lines(about, &lists));
}

/// The delta with a log's versions in `(after, upto]`.
fn part(of: NodeId, log: &Log, after: u64, upto: u64) -> Delta<'_> {
    let rest = log.after(after).rest();
    let tail = log.after(upto).rest();
    Delta {
        origin: of,
        generation: log.generation(),
        after,
        upto,
        frontier: log.frontier(),
        floor: log.floor(),
        entries: &rest[..rest.len() - tail.len()],
    }
}

#[test]
fn log_merging_matches_the_vectors() {
    use crate::protocol::testing::{WALL, context};
    let begun = |millis: u64| Generation::new(Stamp::from_bits((WALL.as_millis() + millis) << 16));
    let mut log = Log::new(begun(0));
    for (key, value) in [("x", "1"), ("y", "1"), ("x", "2")] {
        log.write(1, key.as_bytes(), Some(value.as_bytes()));
    }
    let first = log.clone();
    log.write(9, b"y", None);
    log.write(9, b"z", Some(b"1"));
    let second = log.clone();
    log.collect(9);
    log.write(20, b"x", Some(b"3"));
    let collected = log;
    let mut later = Log::new(begun(5));
    later.write(1, b"x", Some(b"new"));
    let node = id("m");
    let whole = |log, after| part(node, log, after, Log::frontier(log));
    let cases = [
        (
            "a later delta replaces older entries of its keys",
            [whole(&first, 0), whole(&second, 3)].to_vec(),
        ),
        (
            "a duplicate delta has no effect",
            [whole(&second, 0), whole(&first, 0)].to_vec(),
        ),
        (
            "a delta after a gap is not applied and causes a request",
            [whole(&first, 0), whole(&collected, 5)].to_vec(),
        ),
        (
            "a whole log removes the entries that it omits",
            [whole(&first, 0), whole(&collected, 0)].to_vec(),
        ),
        (
            "a greater generation replaces the whole log",
            [whole(&second, 0), whole(&later, 0), whole(&second, 0)].to_vec(),
        ),
        (
            "a partial delta takes effect once it is complete",
            [part(node, &second, 0, 3), whole(&second, 3)].to_vec(),
        ),
        (
            "parts may arrive in any order",
            [whole(&second, 3), part(node, &second, 0, 3)].to_vec(),
        ),
    ];
    let cases = cases.into_iter().map(|(what, deltas)| {
        let (mut context, mut sync) = (context(|_| ()), AntiEntropy::default());
        let steps = deltas.iter().map(|delta| {
            let is_new = (delta.generation, delta.frontier) > context.members.known(node);
            let mut budget = MemoryBudget::of(1400);
            let outcome = if is_new {
                let incoming = IncomingDelta { delta, sent: Sent::Alone, is_pruned: false };
                sync.accept(&context.env, &mut context.members, &mut context.effects, incoming, &mut budget).0
            } else {
                DeltaOutcome::Done
            };
            let known = context.members.table.get(node).map(|record| {
                let log = record.log();
                let entries = log.entries().map(|entry| describe(entry.key, entry.value));
                let entries: Vec<Value> = entries.collect();
                json!({ "generation": generation_hex(log.generation()), "frontier": log.frontier(), "entries": entries })
            });
            let item = trace(&Item::Delta(*delta));
            json!({ "item": hex(&item.bytes), "says": item.value, "asks": outcome == DeltaOutcome::Lacks, "known": known })
        });
        let steps: Vec<Value> = steps.collect();
        json!({ "what": what, "steps": steps })
    });
    let about = "Sequences of deltas, with the log that a node holds after each. asks: whether \
        there is a gap that the node must request.";
    assert_holds(
        "vectors/logs.json",
        &lines(about, &[("cases", cases.collect())]),
    );
}

#[test]
fn map_merging_matches_the_vectors() {
    let origins = [a(), b()];
    let replica = |own: Origin| Map::new(own, CLUSTER, 0);
    // The writer, value and policy, and whether the other node receives the write before its next
    // one.
    type Step = (usize, Option<&'static str>, Policy, bool);
    const LAST: Policy = Policy::LastWriteWins;
    const KEEP: Policy = Policy::KeepSiblings;
    let cases: [(&str, &[Step]); 7] = [
        (
            "a later write of the same node replaces the earlier",
            &[(0, Some("1"), LAST, false), (0, Some("2"), LAST, false)],
        ),
        (
            "a write replaces the writes in its context",
            &[(0, Some("1"), LAST, true), (1, Some("2"), LAST, true)],
        ),
        (
            "the latest of concurrent writes wins",
            &[(0, Some("1"), LAST, false), (1, Some("2"), LAST, false)],
        ),
        (
            "KeepSiblings keeps concurrent writes",
            &[(0, Some("1"), KEEP, false), (1, Some("2"), KEEP, false)],
        ),
        (
            "a write that has seen both siblings replaces them",
            &[
                (0, Some("1"), KEEP, true),
                (1, Some("2"), KEEP, true),
                (0, Some("3"), KEEP, true),
            ],
        ),
        (
            "a delete replaces an earlier write",
            &[(0, Some("1"), LAST, true), (1, None, LAST, true)],
        ),
        (
            "a delete loses to a later concurrent write",
            &[
                (0, Some("1"), LAST, true),
                (1, None, LAST, false),
                (0, Some("2"), LAST, false),
            ],
        ),
    ];
    let key = Key::new("color").unwrap();
    let cases = cases.into_iter().map(|(what, steps)| {
        let mut maps = origins.map(replica);
        let mut reader = replica(Origin {
            id: id("c"),
            generation: generation(7 << 40),
        });
        let (mut runs, mut buffer) = (Vec::new(), Vec::new());
        for (at, (writer, value, policy, is_heard)) in (1..).zip(steps) {
            let value = value.map(str::as_bytes);
            let put = Put {
                value,
                policy: *policy,
                lifetime: None,
            };
            let [first, second] = &mut maps;
            let (map, other) = if *writer == 0 {
                (first, second)
            } else {
                (second, first)
            };
            map.put(stamp(START_UNIX_MS + at, 0), &key, put);
            let run = map.poll_push(900, 900, &mut buffer).unwrap();
            if *is_heard {
                other.apply_push(&run);
            }
            reader.apply_push(&run);
            let item = trace(&Item::MapRun(run));
            runs.push(json!({ "item": hex(&item.bytes), "says": item.value }));
        }
        let read = reader.siblings(b"color");
        let read: Vec<&str> = read
            .iter()
            .map(|read| str::from_utf8(read.value).unwrap())
            .collect();
        json!({ "what": what, "runs": runs, "read": read, "hash": number(reader.summary().hash) })
    });
    let about = "Write batches of the shared map, and the values of the key color after \
        applying them; a read returns the first. hash: the version vector hash in the \
        cluster test.";
    assert_holds(
        "vectors/maps.json",
        &lines(about, &[("cases", cases.collect())]),
    );
}

#[test]
fn key_placement_matches_the_vectors() {
    let weights = [("a", 1), ("b", 1), ("c", 2), ("d", 1), ("e", 1)];
    let ring = Ring::new(weights.map(|(name, weight)| {
        let mut site = Site::new(id(name));
        site.weight = weight;
        site
    }));
    let name = |owner: NodeId| {
        weights
            .iter()
            .find(|(name, _)| id(name) == owner)
            .unwrap()
            .0
    };
    let placed = ["", "x", "user/1", "user/2", "user/3"].map(|key| {
        let owners = ring.owners(key.as_bytes(), 3);
        let owners: Vec<&str> = owners.into_iter().map(name).collect();
        json!({ "key": key, "owners": owners })
    });
    let members = weights.map(|(name, weight)| json!({ "name": name, "weight": weight }));
    let about = "The three owners of each key, in order of preference. The documentation of \
        gossip_core::placement defines the rule.";
    let lists = [("members", members.to_vec()), ("keys", placed.to_vec())];
    assert_holds("vectors/placement.json", &lines(about, &lists));
}
