//! How a node finds its cluster.

use super::*;
use crate::api::event::JoinCause;
use crate::node::Standing;
use crate::wire::datagram::Found;
use crate::wire::message::{ExchangeHead, Extent, ModeTag};

#[test]
fn the_first_node_announces_itself_and_the_next_asks_all_its_seeds() {
    let mut first = node();
    assert_eq!(first.standing(), Standing::Up);
    let joined = Event::Joined {
        members: 0,
        cause: JoinCause::NoSeeds,
    };
    assert_eq!(first.poll_event(), Some(joined));
    assert!(sent(&mut first, at(0)).is_empty());

    let mut second = node_with("b", 2, |config| {
        config.seeds = [1, 2, 3].map(address).into();
    });
    assert_eq!(second.standing(), Standing::Joining);
    let contacted = receivers(&mut second, at(0));
    assert_eq!(contacted, [address(1), address(3)], "all but itself");
}

/// Its seeds are still being resolved, so an empty list does not mean that it is the first node.
#[test]
fn node_waits_for_unresolved_seeds() {
    let waiting = || node_with("b", 2, |config| config.seeds_to_come = true);
    let mut node = waiting();
    assert_eq!(node.standing(), Standing::Joining);
    assert!(sent(&mut node, at(0)).is_empty());
    set_seeds(&mut node, at(5), &[1]);
    assert_eq!(receivers(&mut node, at(5)), [address(1)]);
    assert_eq!(node.standing(), Standing::Joining);

    let mut in_vain = waiting();
    in_vain.handle_timeout(at(4_000));
    assert_eq!(in_vain.standing(), Standing::Joining);
}

#[test]
fn setting_the_same_seeds_changes_nothing() {
    let mut node = node_with_seed("b", 2, 1);
    let mut contacted_after = |ports: &[u16]| {
        sent(&mut node, at(0));
        set_seeds(&mut node, at(1), ports);
        sent(&mut node, at(1)).len()
    };
    assert_eq!(contacted_after(&[1]), 0);
    assert_eq!(
        contacted_after(&[3, 1]),
        2,
        "a lone node contacts new seeds"
    );
    assert_eq!(contacted_after(&[1, 3, 1]), 0, "the order does not matter");
    assert_eq!(contacted_after(&[3]), 1);
}

#[test]
fn unanswered_seeds_are_retried_with_backoff() {
    let mut node = node_with_seed("b", 2, 1);
    assert_eq!(sent(&mut node, at(0)).len(), 1);
    let mut contacted = Vec::new();
    while let Some(due) = node.poll_timeout().filter(|due| *due <= at(2_500)) {
        node.handle_timeout(due);
        if !sent(&mut node, due).is_empty() {
            contacted.push(due);
        }
    }
    let by = [125, 375, 875, 1_875].map(|millis| (at(millis * 8 / 10), at(millis * 12 / 10)));
    assert_eq!(contacted.len(), by.len(), "{contacted:?}");
    for (at, (earliest, latest)) in contacted.iter().zip(by) {
        assert!((earliest..latest).contains(at), "{contacted:?}");
    }
}

#[test]
fn a_bootstrap_node_whose_seeds_are_silent_announces_itself_after_three_rounds() {
    let mut node = node_with("b", 2, |config| {
        config.seeds = [address(1)].into();
        config.bootstrap = true;
    });
    while let Some(due) = node.poll_timeout().filter(|due| *due <= at(3_000)) {
        assert_eq!(node.standing(), Standing::Joining);
        node.handle_timeout(due);
    }
    assert_eq!(node.standing(), Standing::Up);
    let joined = Event::Joined {
        members: 0,
        cause: JoinCause::NoAnswer,
    };
    assert_eq!(node.poll_event(), Some(joined));
}

#[test]
fn a_syn_of_a_member_with_the_same_table_needs_no_answer() {
    let mut nodes = [node(), node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 3_000);
    let [node, member] = nodes;
    let agrees = |sender, leg, hash: u128| {
        let head = ExchangeHead {
            leg,
            mode: ModeTag::PushPull,
            extent: Extent::Whole,
            hash: hash.to_le_bytes(),
            prune_time: 0,
        };
        node.agrees(sender, &head, &Found::default())
    };
    let (sender, hash) = (member.env.sender(), node.members.table.hash());
    assert!(agrees(sender, 1, hash));
    assert!(!agrees(sender, 2, hash), "no SYN");
    assert!(!agrees(sender, 1, hash ^ 1));
    let (id, generation) = (NodeId::from_u64(9), generation_after(9));
    assert!(!agrees(Origin { id, ..sender }, 1, hash), "a stranger");
    let restarted = Origin {
        generation,
        ..sender
    };
    assert!(!agrees(restarted, 1, hash));
}

#[test]
fn a_member_contacts_up_to_fanout_new_seeds_outside_its_cluster_at_once() {
    let mut nodes = [node(), node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 100);
    let mut contacted_after = |ports: &[u16]| {
        sent(&mut nodes[0], at(100));
        set_seeds(&mut nodes[0], at(100), ports);
        receivers(&mut nodes[0], at(100))
    };
    assert_eq!(contacted_after(&[1, 2, 3]), [address(3)]);
    assert_eq!(contacted_after(&[3, 4, 5, 6, 7]), [4, 5, 6].map(address));
}
