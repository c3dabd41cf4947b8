//! A node's identity: its generation, name and secrets, and the votes against it.

use super::*;
use crate::node::machine::empty_table;
use crate::node::{Standing, Status};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

#[test]
fn generation_is_raised_above_the_one_peers_remember() {
    let mut node = node();
    let id = node.id().as_u64();
    set(&mut node, "k", b"v").unwrap();
    let earlier = node.generation();
    let remembered = generation_after(30);
    push(&mut node, at(5), delta(id, remembered, &entries_at(1)));
    assert!(node.generation() > remembered && remembered > earlier);
    let key = Key::new("k").unwrap();
    assert_eq!(own(&node).attribute(&key), Some(&b"v"[..]));

    let generation = node.generation();
    let absurd = generation_after(WALL.as_millis().div_euclid(1000));
    push(&mut node, at(6), delta(id, absurd, &entries_at(1)));
    assert_eq!(node.generation(), generation, "it lies too far ahead");
    assert_eq!(node.metrics().refused_skew, 1);
}

#[test]
fn an_older_generation_is_refused() {
    let mut node = node();
    push(
        &mut node,
        at(1),
        delta(7, generation_after(2), &entries_at(3)),
    );
    let entries = entries_at(2);
    let earlier = Delta {
        upto: 9,
        frontier: 9,
        ..delta(7, generation_after(1), &entries)
    };
    push(&mut node, at(2), earlier);
    let known = node.member(NodeId::from_u64(7)).unwrap();
    assert_eq!(known.generation(), generation_after(2));
    assert_eq!(known.address(), address(3));
}

/// One more entry voids the vote. A second vote of the same kind is void already.
#[test]
fn a_node_refutes_a_vote_against_itself_once() {
    let mut node = node();
    let frontier = own(&node).frontier();
    let vote = PublishedVote {
        frontier,
        ..vote_against(node.id(), node.generation())
    };
    let entries = entries_with_votes(2, &[vote]);
    push(&mut node, at(1), delta(7, generation_after(0), &entries));
    assert_eq!(own(&node).frontier(), frontier + 1);
    push(&mut node, at(2), delta(8, generation_after(0), &entries));
    assert_eq!(own(&node).frontier(), frontier + 1);
    assert_eq!(node.metrics().refutations, 1);
}

/// Another node cannot pick ids that collide there, even under the same name and settings.
#[test]
fn the_key_of_the_table_index_follows_from_the_seed() {
    let hash = |seed: u8| {
        let mut rng = ChaCha8Rng::from_seed([seed; 32]);
        empty_table(&Config::lan(), &mut rng).index_hash(NodeId::from_u64(7))
    };
    assert_eq!(hash(1), hash(1));
    assert_ne!(hash(1), hash(2));
}

#[test]
fn older_node_keeps_a_contested_name_and_both_report_it() {
    let started = |name, port: u16, millis: u64| {
        let config = config(|config| config.seeds = [address(1)].into());
        let identity = Identity::new(name, address(port)).unwrap();
        let wall = WALL.saturating_add(Duration::from_millis(millis));
        let [seed, _] = port.to_le_bytes();
        Node::new(config, identity, [seed; 32], at(millis), wall).unwrap()
    };
    let mut nodes = std::vec![started("a", 1, 0), started("b", 2, 0), started("c", 3, 0)];
    play(&mut nodes, 0, 5_000);
    nodes.push(started("b", 4, 5_000));
    let reported = play(&mut nodes, 5_000, 15_000);
    let contested = Event::NameContested {
        address: address(4),
    };
    assert!(reported[1].contains(&contested), "{:?}", reported[1]);
    let lost = Event::IdentityConflict {
        address: address(2),
    };
    assert!(reported[3].contains(&lost), "{:?}", reported[3]);
    let standings = [nodes[1].standing(), nodes[3].standing()];
    assert_eq!(standings, [Standing::Up, Standing::Left]);
    for node in &nodes[..3] {
        let b = node.member(nodes[1].id()).unwrap();
        let seen = (b.address(), b.status());
        assert_eq!(seen, (address(2), Status::Up), "the older node is back");
    }
    let later = play(&mut nodes, 15_000, 25_000);
    assert!(
        later.iter().all(Vec::is_empty),
        "the conflict does not recur: {later:?}"
    );
}

#[test]
fn a_leaving_node_yields_its_name_to_its_successor() {
    for start in [5_010, 5_300, 5_900] {
        let mut nodes = std::vec![node(), node_with_seed("b", 2, 1), node_with_seed("c", 3, 1)];
        play(&mut nodes, 0, 5_000);
        nodes[1].handle_command(at(5_000), Command::Leave).unwrap();
        play(&mut nodes, 5_000, start);
        let config = config(|config| config.seeds = [address(1), address(2)].into());
        let identity = Identity::new("b", address(4)).unwrap();
        let wall = WALL.saturating_add(Duration::from_millis(start));
        nodes.push(Node::new(config, identity, [4; 32], at(start), wall).unwrap());
        let reported = play(&mut nodes, start, 12_000);
        assert!(reported[1].contains(&Event::LeaveCompleted));
        assert!(nodes[3].readiness().is_ready(), "{:?}", reported[3]);
        for peer in [0, 2] {
            let b = nodes[peer].member(nodes[3].id()).unwrap();
            assert_eq!((b.address(), b.status()), (address(4), Status::Up));
        }
    }
}

/// A duplicate process is started repeatedly and fails each time. No node mistakes it for the
/// original.
#[test]
fn duplicate_node_cannot_take_over_a_live_member() {
    let mut nodes: Vec<Node> = (1..=6)
        .map(|port| node_with_seed(&std::format!("n{port}"), port, 1))
        .collect();
    play(&mut nodes, 0, 10_000);
    let id = nodes[4].id();
    let (mut wrong, mut lost, mut contested) = (0, 0, 0);
    for round in 0..20_u16 {
        let millis = 10_000 + u64::from(round) * 1_000;
        let config = config(|config| config.seeds = [address(1), address(2)].into());
        let identity = Identity::new("n5", address(100 + round)).unwrap();
        let wall = WALL.saturating_add(Duration::from_millis(millis));
        let [seed, _] = round.to_le_bytes();
        nodes.push(Node::new(config, identity, [seed; 32], at(millis), wall).unwrap());
        for step in 0..10 {
            let from = millis + step * 100;
            let reported = play(&mut nodes, from, from + 100);
            let events = || reported.iter().take(6).flatten();
            wrong += events()
                .filter(|event| matches!(event, Event::MemberUp { .. }))
                .count();
            wrong += events()
                .filter(|event| matches!(event, Event::MemberDown { .. }))
                .count();
            contested += reported[4]
                .iter()
                .filter(|event| matches!(event, Event::NameContested { .. }))
                .count();
            lost += reported[6..]
                .iter()
                .flatten()
                .filter(|event| matches!(event, Event::IdentityConflict { .. }))
                .count();
            for node in &nodes[..6] {
                let member = node.member(id).unwrap();
                let seen = (member.address(), member.status());
                assert_eq!(seen, (address(5), Status::Up), "{millis}, {step}");
            }
        }
        let twin = nodes.pop().unwrap();
        assert_eq!(twin.standing(), Standing::Left, "round {round}");
    }
    assert_eq!((wrong, lost), (0, 20));
    assert!(contested >= 20, "{contested}");
}

/// It crashed and restarted before its failure was detected.
#[test]
fn a_member_that_restarts_at_another_address_at_once_is_found_there() {
    for moves in [false, true] {
        let mut nodes: Vec<Node> = (1..=6)
            .map(|port| node_with_seed(&std::format!("n{port}"), port, 1))
            .collect();
        play(&mut nodes, 0, 10_000);
        let id = nodes.remove(4).id();
        let port = if moves { 50 } else { 5 };
        let config = config(|config| config.seeds = [address(1), address(2)].into());
        let identity = Identity::new("n5", address(port)).unwrap();
        let wall = WALL.saturating_add(Duration::from_secs(10));
        nodes.push(Node::new(config, identity, [50; 32], at(10_000), wall).unwrap());
        play(&mut nodes, 10_000, if moves { 12_500 } else { 10_500 });
        for node in &nodes[..5] {
            let member = node.member(id).unwrap();
            assert_eq!(
                (member.address(), member.status()),
                (address(port), Status::Up)
            );
        }
    }
}

/// The claim is forged, or replayed from another incarnation.
#[test]
fn a_name_claim_from_an_unvalidated_address_stops_no_node() {
    let mut nodes = std::vec![node(), node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 5_000);
    let sender = Origin {
        id: nodes[1].id(),
        generation: Generation::new(Stamp::from_bits(7)),
    };
    let since = Generation::new(Stamp::from_bits(7));
    let bare = |message| {
        let mut body = [0; 64];
        let len = Encoder::new(Space::all(&mut body), sender, message)
            .unwrap()
            .len();
        framed(&body[..len])
    };
    let claim = bare(Message::NameClaim { since });
    nodes[1].handle_datagram(at(5_000), address(9), &claim);
    let contacted = sent(&mut nodes[1], at(5_000));
    assert!(!contacted.is_empty());
    let pong = bare(Message::Pong { token: 77 });
    nodes[1].handle_datagram(at(5_001), address(9), &pong);
    assert_eq!(nodes[1].standing(), Standing::Up);
    play(&mut nodes, 5_100, 10_000);
    assert_eq!(nodes[1].standing(), Standing::Up);
}

/// Their clocks give the same start time, but their generations still differ, so one keeps the
/// name.
#[test]
#[ignore = "long"]
fn name_conflict_is_resolved_for_simultaneous_starts() {
    for round in 0..20_u8 {
        let started = |name, port: u16| {
            let config = config(|config| config.seeds = [address(1)].into());
            let identity = Identity::new(name, address(port)).unwrap();
            let [own, _] = port.to_le_bytes();
            let mut seed = [round; 32];
            seed[0] = own;
            Node::new(config, identity, seed, at(0), WALL).unwrap()
        };
        let mut nodes = std::vec![started("a", 1), started("b", 2), started("b", 3)];
        assert_ne!(nodes[1].generation(), nodes[2].generation());
        let reported = play(&mut nodes, 0, 20_000);
        let lost = |event: &Event| matches!(event, Event::IdentityConflict { .. });
        let reported = reported
            .iter()
            .flatten()
            .filter(|event| lost(event))
            .count();
        let mut standings = [nodes[1].standing(), nodes[2].standing()];
        standings.sort_by_key(|standing| *standing == Standing::Left);
        assert_eq!(standings, [Standing::Up, Standing::Left], "round {round}");
        assert_eq!(reported, 1);
    }
}

/// It has moved to another address, and its clock is half a minute behind.
#[test]
fn restart_at_a_new_address_supersedes_the_old_generation() {
    let mut nodes = std::vec![node(), node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 3_000);
    let id = nodes.remove(1).id();
    let wall = UnixTime::from_millis(WALL.as_millis() - 30_000);
    let config = config(|config| config.seeds = [address(1)].into());
    let identity = Identity::new("b", address(3)).unwrap();
    nodes.push(Node::new(config, identity, [3; 32], at(3_000), wall).unwrap());
    play(&mut nodes, 3_000, 9_000);
    let b = nodes[0].member(id).unwrap();
    assert_eq!((b.address(), b.status()), (address(3), Status::Up));
}

#[test]
fn generations_that_are_raised_in_the_same_millisecond_differ() {
    let mut generations = alloc::collections::BTreeSet::new();
    for seed in 0..20 {
        let identity = Identity::new("a", address(1)).unwrap();
        let mut node = Node::new(Config::lan(), identity, [seed; 32], at(0), WALL).unwrap();
        node.handle_timeout(at(1000));
        node.raise_generation();
        assert_eq!(
            node.generation().stamp().time(),
            generation_after(1).stamp().time()
        );
        assert!(generations.insert(node.generation()), "{seed}");
    }
}
