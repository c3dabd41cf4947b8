//! How many bytes and datagrams two nodes need to find what differs.

use super::*;
use crate::context::recent_changes::MAX_RECENT_CHANGES;
use crate::model::member_log::table_hash::Salt;
use crate::model::membership::Region;
use crate::protocol::anti_entropy::filter;
use crate::protocol::anti_entropy::step::FIRST_EXCHANGE_STEP;
use crate::wire::datagram::{Datagram, DecodeError};
use crate::wire::message::{ExchangeHead, Extent, ModeTag};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

const ORIGINS: usize = 10_000;
const DIFFERENT: usize = 10;

/// A time at which no initial change is recent any more.
const LONG: Instant = Instant::from_nanos(600_000_000_000);

/// A node that has been up for a moment.
fn idle(name: &str, port: u16) -> Node {
    let mut node = node_with(name, port, |config| config.max_members = 20_000);
    sent(&mut node, Instant::ORIGIN);
    node
}

/// Returns an exchange datagram's step number and its size without deltas. `None` for other
/// messages.
fn leg(datagram: &[u8]) -> Option<(u8, usize)> {
    let body = frame::open(ClusterTag::of("test"), 1400, datagram).unwrap();
    let read = Datagram::read(body, |_| None).ok()?;
    let Message::Exchange(head) = read.message else {
        return None;
    };
    let mut buffer = [0; 1400];
    let deltas = read.items.filter(|item| matches!(item, Item::Delta(_)));
    let bytes: usize = deltas
        .map(|delta| postcard::to_slice(&delta, &mut buffer).unwrap().len())
        .sum();
    Some((head.leg, datagram.len() - bytes))
}

/// Adds a member that has left, with a log of `entries` entries.
///
/// Such members are reconciled like any other, but cause no other traffic.
fn teach(node: &mut Node, now: Instant, origin: NodeId, entries: u64) {
    teach_log(node, now, origin, |log| {
        for _ in 0..entries {
            log.write(0, STATUS, Some(Declared::Left.encode()));
        }
    });
}

fn teach_log(node: &mut Node, now: Instant, origin: NodeId, write: impl Fn(&mut Log)) {
    let mut log = Log::new(generation_after(0));
    write(&mut log);
    let delta = Delta {
        origin,
        generation: log.generation(),
        after: 0,
        upto: log.frontier(),
        frontier: log.frontier(),
        floor: 0,
        entries: log.after(0).rest(),
    };
    push(node, now, delta);
    // Discard the resulting messages, so that the peer does not learn of it from them.
    sent(node, now);
}

/// The cost of exchanges, excluding deltas.
#[derive(Debug, Default)]
struct Cost {
    bytes: usize,
    datagrams: usize,
    exchanges: usize,
}

/// Delivers exchange steps between two nodes until both are quiet, and drops other messages.
fn carry(nodes: [&mut Node; 2], now: Instant, cost: &mut Cost) {
    let [a, b] = nodes;
    loop {
        let legs = carry_one_way(a, b, now, cost) + carry_one_way(b, a, now, cost);
        if legs == 0 {
            break;
        }
    }
}

fn carry_one_way(from: &mut Node, to: &mut Node, now: Instant, cost: &mut Cost) -> usize {
    let mut legs = 0;
    let [source, target] = [&*from, &*to].map(|node| own(node).address());
    while let Some((address, datagram)) = next(from, now) {
        let Some((leg, bytes)) = leg(&datagram).filter(|_| address == target) else {
            continue;
        };
        legs += 1;
        cost.bytes += bytes;
        cost.datagrams += 1;
        cost.exchanges += usize::from(leg == FIRST_EXCHANGE_STEP);
        to.handle_datagram(now, source, &datagram);
    }
    legs
}

/// Runs exchanges until two nodes know each other and have the same table.
fn introduce(a: &mut Node, b: &mut Node) {
    for node in [&mut *a, &mut *b] {
        node.handle_timeout(Instant::ORIGIN);
    }
    set_seeds(a, Instant::ORIGIN, &[2]);
    let [source, target] = [&*a, &*b].map(|node| own(node).address());
    for _ in 0..20 {
        for (_, datagram) in sent(a, Instant::ORIGIN) {
            b.handle_datagram(Instant::ORIGIN, source, &datagram);
        }
        for (_, datagram) in sent(b, Instant::ORIGIN) {
            a.handle_datagram(Instant::ORIGIN, target, &datagram);
        }
    }
    set_seeds(a, Instant::ORIGIN, &[]);
    assert_eq!(a.table_hash(), b.table_hash());
}

/// Runs the rounds of `a` with `b` until their tables are equal.
fn reconcile(a: &mut Node, b: &mut Node, mut now: Instant) -> Cost {
    let mut cost = Cost::default();
    a.handle_timeout(now);
    carry([&mut *a, &mut *b], now, &mut cost);
    while a.table_hash() != b.table_hash() {
        assert!(cost.exchanges < 4, "{cost:?}");
        now = now.max(a.poll_timeout().unwrap());
        a.handle_timeout(now);
        carry([&mut *a, &mut *b], now, &mut cost);
    }
    cost
}

/// Two nodes that know the same origins, but `b` knows more about some since `changed`.
fn replicas(changed: Instant) -> (Node, Node) {
    let (mut a, mut b) = (idle("a", 1), idle("b", 2));
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut different = Vec::new();
    for n in 0..ORIGINS {
        let origin = NodeId::from_u64(rng.next_u64());
        teach(&mut a, Instant::ORIGIN, origin, 1);
        teach(&mut b, Instant::ORIGIN, origin, 1);
        if n.is_multiple_of(ORIGINS / DIFFERENT) {
            different.push(origin);
        }
    }
    introduce(&mut a, &mut b);
    for origin in different {
        teach(&mut b, changed, origin, 2);
    }
    (a, b)
}

/// A node that knows a hundred others, more than a SYN lists.
fn among_others(name: &str, port: u16, first: u64) -> Node {
    let mut node = idle(name, port);
    for id in first..first + 100 {
        teach(&mut node, Instant::ORIGIN, NodeId::from_u64(id << 32), 1);
    }
    node
}

#[test]
fn an_unknown_node_answers_a_challenge_with_its_own_log() {
    let (mut a, mut b) = (among_others("a", 1, 1), among_others("b", 2, 1000));
    let now = Instant::from_nanos(1);
    set_seeds(&mut a, now, &[2]);
    let (_, syn) = next(&mut a, now).unwrap();
    b.handle_datagram(now, address(1), &syn);
    let (_, challenge) = next(&mut b, now).unwrap();
    assert!(challenge.len() < syn.len() && next(&mut b, now).is_none());
    a.handle_datagram(now, address(2), &challenge);
    let (_, introduction) = next(&mut a, now).unwrap();
    assert!(next(&mut a, now).is_none(), "one datagram is enough");
    b.handle_datagram(now, address(1), &introduction);
    assert!(b.member(a.id()).is_some());
}

/// Its address needs no validation, because the other node contacted it. But its own log was lost
/// in transit and is no longer a recent change.
#[test]
fn an_unknown_node_that_begins_an_exchange_is_asked_for_its_own_log() {
    let (mut a, mut b) = (among_others("a", 1, 1), among_others("b", 2, 1000));
    set_seeds(&mut b, LONG, &[1]);
    sent(&mut b, LONG);
    set_seeds(&mut a, LONG, &[2]);
    for _ in 0..2 {
        assert!(b.member(a.id()).is_none());
        for (_, leg) in sent(&mut a, LONG) {
            b.handle_datagram(LONG, address(1), &leg);
        }
        for (_, leg) in sent(&mut b, LONG) {
            a.handle_datagram(LONG, address(2), &leg);
        }
    }
    assert!(b.member(a.id()).is_some());
}

#[test]
#[ignore = "long"]
fn ten_recent_differences_among_ten_thousand_origins_cost_little() {
    for b_begins in [false, true] {
        let (mut a, mut b) = replicas(LONG);
        let cost = if b_begins {
            reconcile(&mut b, &mut a, LONG)
        } else {
            reconcile(&mut a, &mut b, LONG)
        };
        assert!(cost.bytes <= 400, "{cost:?}");
        assert_eq!(cost.exchanges, 1);
    }
}

#[test]
#[ignore = "long"]
fn ten_old_differences_among_ten_thousand_origins_are_narrowed_down() {
    for b_begins in [false, true] {
        let (mut a, mut b) = replicas(Instant::ORIGIN);
        let cost = if b_begins {
            reconcile(&mut b, &mut a, LONG)
        } else {
            reconcile(&mut a, &mut b, LONG)
        };
        assert!(cost.bytes <= 4_096, "{cost:?}");
    }
}

/// While tables differ, older changes are still advertised.
#[test]
fn latest_change_is_sent_in_the_first_response() {
    let (mut a, mut b) = (idle("a", 1), idle("b", 2));
    introduce(&mut a, &mut b);
    let storm = LONG - Duration::from_secs(20);
    for id in (1..).take(MAX_RECENT_CHANGES) {
        teach(&mut a, storm, NodeId::from_u64(id << 32), 1);
        teach(&mut b, storm, NodeId::from_u64(id << 32), 1);
    }
    teach(&mut b, LONG, NodeId::from_u64(1 << 48), 1);
    let cost = reconcile(&mut a, &mut b, LONG);
    assert_eq!((cost.exchanges, cost.datagrams), (1, 2), "{cost:?}");
}

/// Large logs changed recently but the peer has them, as is typical for a new member.
#[test]
fn unrequested_deltas_fit_one_datagram() {
    let (mut a, mut b) = (idle("a", 1), idle("b", 2));
    introduce(&mut a, &mut b);
    let large = |log: &mut Log| {
        log.write(0, STATUS, Some(Declared::Left.encode()));
        log.write(0, b"state", Some(&[b'x'; 1000]));
    };
    for id in 1..=24 {
        let origin = NodeId::from_u64(id << 32);
        // The change is no longer recent for `a`, so its SYN shows only that the tables differ.
        teach_log(&mut a, Instant::ORIGIN, origin, large);
        teach_log(&mut b, LONG, origin, large);
    }
    teach(&mut b, LONG, NodeId::from_u64(1 << 48), 1);
    a.handle_timeout(LONG);
    let syns = carry_one_way(&mut a, &mut b, LONG, &mut Cost::default());
    assert_eq!(syns, 1);
    let answer = sent(&mut b, LONG);
    let bytes: usize = answer.iter().map(|(_, datagram)| datagram.len()).sum();
    assert!((1_000..2_000).contains(&bytes), "{bytes} bytes");
    assert!(answer.len() <= 2);
}

/// The sender needs a response to complete its catch-up.
#[test]
fn filter_is_answered_even_if_nothing_is_missing() {
    let (mut a, mut b) = (idle("a", 1), idle("b", 2));
    introduce(&mut a, &mut b);
    reconcile(&mut a, &mut b, LONG);
    let (sender, from) = (b.env.sender(), own(&b).address());
    let token = a.trust.token(LONG, from);
    let source = Source {
        address: from,
        sender,
    };
    assert!(
        a.trust
            .on_echo(LONG, &mut a.members.table, source, token)
            .is_some()
    );
    let hash = b.members.table.hash().to_le_bytes();
    assert_eq!(hash, a.members.table.hash().to_le_bytes());
    let syn = |filter: &[u8]| {
        let head = Message::Exchange(ExchangeHead {
            leg: FIRST_EXCHANGE_STEP,
            mode: ModeTag::PushPull,
            extent: Extent::Whole,
            hash,
            prune_time: 0,
        });
        let mut body = [0; 200];
        let mut encoder = Encoder::new(Space::all(&mut body), sender, head).unwrap();
        if !filter.is_empty() {
            encoder.item(&Item::Filter(filter));
        }
        let len = encoder.len();
        framed(&body[..len])
    };
    let filter = filter::write(&b.members.table, Region::ALL, Salt::of(&hash), 99);
    let mut now = LONG;
    for (datagram, answers) in [(syn(&[]), 0), (syn(&filter), 1)] {
        // The jump to `LONG` counts as a pause, after which SYNs are thinned out.
        now += a.env.config.interval / 2;
        a.handle_datagram(now, from, &datagram);
        assert_eq!(sent(&mut a, now).len(), answers);
    }
}

/// The sizes of all SYNs in a period with only SYNs and heartbeats. The three bytes of a
/// piggybacked heartbeat are not counted.
fn syns(nodes: &mut [Node], from: u64, to: u64) -> Vec<usize> {
    let mut lengths = Vec::new();
    play_and_watch(nodes, from, to, |datagram| {
        let body = frame::open(ClusterTag::of("test"), 1400, datagram).unwrap();
        match Datagram::read(body, |_| None).map(|read| (read.message, read.beat())) {
            Err(DecodeError::Unrecognised) => {}
            Ok((Message::Exchange(head), beat)) if head.leg == FIRST_EXCHANGE_STEP => {
                lengths.push(datagram.len() - beat.map_or(0, |_| 3));
            }
            other => panic!("{other:?}"),
        }
    });
    lengths
}

#[test]
#[ignore = "long"]
fn idle_syn_takes_47_bytes_and_51_after_pruning() {
    for size in [2, 5, 12] {
        let started = |port| {
            node_with(&std::format!("n{port}"), port, |config| {
                config.seeds = [address(1)].into();
                config.remove_after = Duration::from_secs(15);
                config.gc_grace = Duration::from_mins(1);
                config.forget_after = Duration::from_mins(1);
            })
        };
        let mut nodes: Vec<Node> = (1..=size).map(started).collect();
        play(&mut nodes, 0, 20_000);
        let lengths = syns(&mut nodes, 20_000, 40_000);
        assert!(lengths.len() >= usize::from(size) * 18, "{}", lengths.len());
        assert_lengths(&lengths, 47);
        if size == 2 {
            continue; // No peer would be left after the crash.
        }
        // One node crashes. Its member is removed, and later the tombstone is pruned.
        nodes.pop();
        play(&mut nodes, 40_000, 220_000);
        for node in &nodes {
            assert_eq!(node.metrics().members, u64::from(size) - 1);
        }
        let lengths = syns(&mut nodes, 220_000, 240_000);
        assert!(!lengths.is_empty());
        assert_lengths(&lengths, 51);
    }
}

/// Asserts that all SYNs have this size, except that one round in five adds eight bytes for the
/// clock, and one in 13 adds 17 for a check (rule M28).
fn assert_lengths(lengths: &[usize], expected: usize) {
    let has_check = |len: &&usize| **len >= expected + 17;
    let with_check = lengths.iter().filter(has_check).count();
    assert!(with_check <= lengths.len().div_ceil(9), "{lengths:?}");
    let without_check = |len| if has_check(&len) { len - 17 } else { *len };
    let lengths: Vec<usize> = lengths.iter().map(without_check).collect();
    let with_clock = lengths.iter().filter(|len| **len == expected + 8).count();
    let bare = lengths.iter().filter(|len| **len == expected).count();
    assert_eq!(with_clock + bare, lengths.len(), "{lengths:?}");
    assert!(with_clock <= lengths.len().div_ceil(4), "{lengths:?}");
}
