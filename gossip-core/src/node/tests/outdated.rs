//! The refusal of members whose release is too old.

use super::*;
use crate::Status;
use crate::base::capability::Capability;

/// A node that advertises release 0.11.0. Unlike a real one, it refuses its like.
fn old_node(name: &str, port: u16, seeds: &[u16]) -> Node {
    let mut node = node_with(name, port, |config| {
        config.seeds = seeds.iter().copied().map(address).collect();
    });
    node.emulate_build_without(&[Capability::Protocol]);
    node
}

fn put(node: &mut Node, key: &str) {
    let command = Command::put(Key::new(key).unwrap(), Value::new("1").unwrap());
    node.handle_command(node.env.now, command).unwrap();
}

fn holds(node: &Node, key: &str) -> bool {
    node.get(&Key::new(key).unwrap()).is_some()
}

fn count(events: &[Event], is_counted: fn(&Event) -> bool) -> usize {
    events.iter().filter(|it| is_counted(it)).count()
}

const fn is_refusal(event: &Event) -> bool {
    matches!(
        event,
        Event::MemberOutdated {
            capability: Capability::Protocol,
            ..
        }
    )
}

const fn is_mismatch(event: &Event) -> bool {
    matches!(event, Event::VersionMismatch { .. })
}

#[test]
fn an_outdated_node_cannot_join_and_both_sides_say_why() {
    let mut nodes = [node(), node_with_seed("b", 2, 1), old_node("old", 3, &[1])];
    put(&mut nodes[0], "new");
    put(&mut nodes[2], "old");
    let events = play(&mut nodes, 0, 70_000);
    assert_eq!(count(&events[0], is_refusal), 2, "once a minute");
    assert_eq!(count(&events[2], is_mismatch), 2);
    let [a, b, old] = &nodes;
    assert!(!old.readiness().is_ready() && !holds(old, "new"));
    for node in [a, b] {
        assert!(node.readiness().is_ready() && node.outdated_cluster().is_none());
        assert!(holds(node, "new") && !holds(node, "old"));
        assert_eq!(node.member(old.id()).unwrap().status(), Status::Down);
    }
}

#[test]
fn a_node_leaves_an_outdated_cluster_without_becoming_ready() {
    let mut nodes = [old_node("old", 1, &[]), node_with_seed("b", 2, 1)];
    put(&mut nodes[1], "new");
    let events = play(&mut nodes, 0, 2000);
    let [old, new] = &nodes;
    let reason = new.outdated_cluster().unwrap();
    assert_eq!((reason.id, reason.address), (old.id(), address(1)));
    assert_eq!(count(&events[1], is_refusal), 1);
    assert!(events[1].contains(&Event::LeaveCompleted));
    assert!(!events[1].contains(&Event::MapSynced));
    assert_eq!(old.member(new.id()).unwrap().status(), Status::Left);
    assert_eq!(count(&events[0], is_mismatch), 0);
}

#[test]
fn an_outdated_caller_stops_a_first_node_only_at_its_start() {
    for (called_at, leaves) in [(0, true), (10_000, false)] {
        let mut first = [node()];
        play(&mut first, 0, called_at);
        let [first] = first;
        let mut old = old_node("old", 2, &[]);
        play(core::slice::from_mut(&mut old), 0, called_at);
        set_seeds(&mut old, at(called_at), &[1]);
        let mut nodes = [first, old];
        play(&mut nodes, called_at, called_at + 10_000);
        assert_eq!(nodes[0].outdated_cluster().is_some(), leaves);
        assert_eq!(nodes[0].readiness().is_ready(), !leaves);
    }
}

#[test]
fn an_outdated_member_that_is_down_does_not_stop_a_newcomer() {
    let mut nodes = std::vec![node(), node_with_seed("b", 2, 1), old_node("old", 3, &[])];
    play(&mut nodes, 0, 5000);
    set_seeds(&mut nodes[2], at(5000), &[1]);
    play(&mut nodes, 5000, 30_000);
    let old = nodes[2].id();
    nodes.push(node_with_seed("c", 4, 1));
    play(&mut nodes, 30_000, 50_000);
    assert!(nodes[3].readiness().is_ready());
    assert!(nodes[3].member(old).unwrap().lacks(Capability::Protocol));
}

#[test]
fn an_outdated_node_joins_once_it_is_upgraded() {
    let mut nodes = [node(), old_node("old", 2, &[1])];
    put(&mut nodes[0], "new");
    play(&mut nodes, 0, 20_000);
    let identity = Identity::new("old", address(2)).unwrap();
    let config = config(|config| config.seeds = [address(1)].into());
    let wall = WALL.saturating_add(Duration::from_secs(20));
    nodes[1] = Node::new(config, identity, [9; 32], at(20_000), wall).unwrap();
    let events = play(&mut nodes, 20_000, 30_000);
    assert!(nodes[1].readiness().is_ready() && holds(&nodes[1], "new"));
    assert_eq!(count(&events[1], is_mismatch), 0);
    assert_eq!(nodes[0].members_without(Capability::Protocol).count(), 0);
}
