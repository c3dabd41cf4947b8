//! Network partitions, isolated nodes and recovery.

use std::collections::BTreeSet;

use conformance::scenario::{Partition, Scenario, Setup};
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, hosts};
use gossip_core::{Command, Config, Event};

use super::{figure, play};

#[test]
#[ignore = "long"]
fn one_broken_link_marks_no_member_down_while_another_observer_vouches() {
    for nodes in [3, 5, 100] {
        let mut cluster = Cluster::of(nodes).form();
        // Adjacent nodes on the ring observe each other.
        let ring = cluster.ring();
        cluster.break_link(ring[0], ring[1]);
        cluster.pass(60 * SECOND);
        assert_eq!(cluster.downs(), BTreeSet::new(), "{nodes} nodes");
    }
}

/// Within 15 s, each side marks exactly the other side down. The views recover within 1 s of
/// healing, or 3 s if one side is small, with no false verdicts. Returns the bytes that healing
/// costs a node, averaged over three seeds because they vary by a fifth.
fn assert_settles_and_heals(nodes: u32, smaller: u32) -> f64 {
    // A large cluster is slow to simulate, so it runs one seed.
    let (seeds, max) = if nodes > 100 {
        (1, 150_000.0)
    } else {
        (3, 40_000.0)
    };
    let sent = (1..=seeds).map(|seed| bytes_of_healing(nodes, smaller, seed));
    let sent = sent.sum::<f64>() / f64::from(seeds);
    assert!(sent <= max, "{sent} bytes a node");
    sent
}

/// The bytes that a node sends in the ten seconds after a partition heals.
fn bytes_of_healing(nodes: u32, smaller: u32, seed: u32) -> f64 {
    let partition = Partition {
        warm_up: 25 * SECOND,
        smaller,
        lasts: 30 * SECOND,
        limit: 20 * SECOND,
    };
    let setup = Setup {
        nodes,
        seed: seed.into(),
        ..Setup::default()
    };
    let outcome = play(Scenario::Partition(partition), &setup);
    let figure = |key| figure(&outcome, key);
    assert!(figure("settled_s") <= 15.0);
    // With a small side, the first contact across the partition depends on chance.
    let max = if smaller >= 30 { 1.0 } else { 3.0 };
    assert!(figure("heal_s") <= max);
    assert_eq!(figure("wrong_down_during"), 0.0);
    assert_eq!(figure("wrong_down_after_heal"), 0.0);
    figure("bytes_per_node_in_10s")
}

#[test]
#[ignore = "long"]
fn a_partition_of_one_against_four_settles_and_heals() {
    assert_settles_and_heals(5, 1);
}

#[test]
#[ignore = "long"]
fn a_partition_of_two_against_three_settles_and_heals() {
    assert_settles_and_heals(5, 2);
}

#[test]
#[ignore = "long"]
fn a_partition_of_one_against_ninety_nine_settles_and_heals() {
    assert_settles_and_heals(100, 1);
}

#[test]
#[ignore = "long"]
fn a_partition_of_two_against_ninety_eight_settles_and_heals() {
    assert_settles_and_heals(100, 2);
}

#[test]
#[ignore = "long"]
fn a_partition_of_twenty_against_eighty_settles_and_heals() {
    assert_settles_and_heals(100, 20);
}

/// If the other side's votes were transferred too, healing would cost 34 kB.
#[test]
#[ignore = "long"]
fn a_partition_of_fifty_against_fifty_settles_and_heals() {
    let sent = assert_settles_and_heals(100, 50);
    assert!(sent <= 25_000.0, "{sent} bytes a node");
}

/// Tests that take about a minute in a debug build.
mod long {
    /// Each of the thirty observes more down members than fit its vote list.
    #[test]
    #[ignore = "long"]
    fn a_partition_of_thirty_against_two_hundred_and_seventy_settles_and_heals() {
        super::assert_settles_and_heals(300, 30);
    }
}

#[test]
#[ignore = "minutes: cargo test --release -p gossip-conformance --test it partition -- --ignored"]
fn a_partition_of_five_hundred_against_five_hundred_settles_and_heals() {
    assert_settles_and_heals(1000, 500);
}

#[test]
#[ignore = "long"]
fn a_node_that_is_cut_off_emits_isolated_and_then_rejoined() {
    let mut cluster = Cluster::of(10).form();
    cluster.isolate([4]);
    cluster.pass(15 * SECOND);
    let isolated = |by: &usize| cluster.has_emitted(*by, |event| *event == Event::Isolated);
    assert_eq!(cluster.numbers().filter(isolated).collect::<Vec<_>>(), [4]);
    let is_isolated = |cluster: &Cluster| {
        let numbers = cluster.numbers();
        numbers
            .filter(|n| cluster.node(*n).is_isolated())
            .collect::<Vec<_>>()
    };
    assert_eq!(is_isolated(&cluster), [4]);
    cluster.heal();
    cluster.pass(3 * SECOND);
    assert!(cluster.has_emitted(4, |event| *event == Event::Rejoined));
    assert_eq!(is_isolated(&cluster), [0_usize; 0]);
}

#[test]
#[ignore = "long"]
fn a_paused_node_learns_that_it_was_down() {
    let mut uninformed = Vec::new();
    for nodes in [2, 3, 5, 10] {
        for (sleeps, writes) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut cluster = Cluster::of(nodes).form();
            match sleeps {
                true => cluster.sleep(1),
                false => cluster.pause(1),
            }
            cluster.pass(20 * SECOND);
            assert!(cluster.has_emitted(0, |event| matches!(event, Event::MemberDown { .. })));
            cluster.resume(1);
            if writes {
                cluster.set(1, "load", "1");
            }
            cluster.pass(10 * SECOND);
            let knows = |by: &usize| cluster.has_emitted(*by, |it| *it == Event::ReportedDown);
            if !cluster.numbers().filter(knows).eq([1]) {
                uninformed.push((nodes, sleeps, writes));
            }
        }
    }
    assert_eq!(uninformed, []);
}

/// One peer crashes and the other leaves, in either order.
#[test]
fn the_last_node_is_isolated_only_if_its_last_peer_crashed() {
    for leaves_first in [true, false] {
        let mut cluster = Cluster::of(3).form();
        for step in [leaves_first, !leaves_first] {
            match step {
                true => cluster.leave(1),
                false => cluster.crash(2),
            }
            cluster.pass(15 * SECOND);
        }
        assert_eq!(cluster.node(0).is_isolated(), leaves_first);
        assert!(!cluster.has_emitted(1, |event| *event == Event::Isolated));
    }
}

#[test]
fn forgetting_all_down_members_ends_the_isolation() {
    for is_one_command in [true, false] {
        let mut cluster = Cluster::of(3).form();
        (1..3).for_each(|node| cluster.crash(node));
        cluster.until(30 * SECOND, |it| it.node(0).is_isolated());
        let each = [1, 2].map(|node| Command::Forget {
            id: cluster.id(node),
        });
        let commands = if is_one_command {
            vec![Command::ForgetDown]
        } else {
            each.into()
        };
        for command in commands {
            assert!(cluster.node(0).is_isolated());
            cluster.command(0, command);
        }
        cluster.pass(5 * SECOND);
        assert_eq!(cluster.node(0).members().count(), 1);
        assert!(!cluster.node(0).is_isolated());
        assert!(cluster.has_emitted(0, |event| *event == Event::Rejoined));
    }
}

/// A write replaces all earlier writes of its key, so those need no repair.
#[test]
fn a_lost_push_does_not_matter_once_its_key_is_written_again() {
    let mut cluster = Cluster::of(3).delay(Delay::uniform(MILLI, MILLI)).form();
    cluster.cut_off([0]);
    cluster.set(0, "key", "lost");
    cluster.pass(20 * MILLI);
    cluster.heal();
    cluster.set(0, "key", "again");
    // A repair would take 15 ms plus a round trip.
    cluster.pass(10 * MILLI);
    for viewer in [1, 2] {
        let shown = cluster.attribute(viewer, 0, "key");
        assert_eq!(shown.as_deref(), Some("again"));
    }
}

#[test]
#[ignore = "long"]
fn a_one_way_partition_heals() {
    let mut cluster = Cluster::of(20).form();
    let (first, second) = (hosts(0..10), hosts(10..20));
    cluster.disturb(Scope::Between(first, second), Effect::Cut);
    cluster.pass(60 * SECOND);
    cluster.heal();
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(5 * SECOND, |cluster| cluster.is_whole(&all));
    cluster.take_events();
    cluster.pass(20 * SECOND);
    assert_eq!(cluster.downs(), BTreeSet::new());
}

#[test]
fn separate_clusters_merge_when_one_node_is_given_a_seed_in_the_other() {
    let seeds = Cluster::of(12).start().config().seeds.clone();
    // Two clusters: the even nodes know the first seed, and the odd ones the second.
    let apart = |number: usize, config: &mut Config| {
        config.seeds = vec![seeds[number % 2]];
    };
    let mut cluster = Cluster::of(12).each(apart).start();
    cluster.pass(25 * SECOND);
    cluster.take_events();
    for side in [0, 1] {
        let own: Vec<usize> = cluster.numbers().filter(|n| n % 2 == side).collect();
        assert!(cluster.is_whole(&own));
    }
    let command = Command::SetSeeds {
        seeds: vec![seeds[0]],
    };
    cluster.command(7, command);
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(15 * SECOND, |cluster| cluster.is_whole(&all));
    assert_eq!(cluster.downs(), BTreeSet::new());
}

/// The partition outlasts `remove_after`, and no node has a seed on the other side, so each side
/// has removed the other.
#[test]
#[ignore = "long"]
fn sides_that_have_removed_each_other_reconnect_without_a_seed() {
    let remembers = |config: &mut Config| config.remove_after = MINUTE;
    let mut cluster = Cluster::of(12).config(remembers).form();
    let all: Vec<usize> = cluster.numbers().collect();
    let (left, right) = all.split_at(6);
    for side in [left, right] {
        let first = cluster.node(side[0]);
        let seeds = vec![first.member(first.id()).unwrap().address()];
        for node in side {
            let seeds = seeds.clone();
            cluster.command(*node, Command::SetSeeds { seeds });
        }
    }
    cluster.cut_off(left.iter().copied());
    cluster.pass(180 * SECOND);
    let gone = |viewer: &usize, about: &usize| cluster.status(*viewer, *about).is_none();
    assert!(left.iter().all(|one| {
        right
            .iter()
            .all(|other| gone(one, other) && gone(other, one))
    }));
    cluster.heal();
    cluster.until(30 * SECOND, |cluster| cluster.is_whole(&all));
}

#[test]
#[ignore = "long"]
fn a_node_with_one_working_link_gets_no_other_member_marked_down() {
    let mut cluster = Cluster::of(12).form();
    let others = (0..12).filter(|n| ![4, 5].contains(n));
    let (others, one) = (hosts(others), hosts([4]));
    let to = Scope::Between(others.clone(), one.clone());
    let from = Scope::Between(one, others);
    cluster.disturb(to, Effect::Cut);
    cluster.disturb(from, Effect::Cut);
    cluster.pass(60 * SECOND);
    let harmed = |(by, about): &(usize, usize)| *by != 4 && *about != 4;
    assert!(!cluster.downs().iter().any(harmed));
    cluster.heal();
    let all: Vec<usize> = cluster.numbers().collect();
    cluster.until(5 * SECOND, |cluster| cluster.is_whole(&all));
}
