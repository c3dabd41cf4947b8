//! When a node without peers is ready.

use alloc::string::ToString;

use super::*;
use crate::api::seed::SeedList;
use crate::node::Readiness;

/// Runs the node's timers up to a time.
fn run_until(node: &mut Node, millis: u64) {
    while let Some(due) = node.poll_timeout().filter(|due| *due <= at(millis)) {
        node.handle_timeout(due);
    }
}

/// The readiness of the node at port 2 after the wait for a running cluster.
fn alone(change: impl FnOnce(&mut Config)) -> Readiness {
    let mut node = node_with("b", 2, change);
    run_until(&mut node, 6_500);
    node.readiness()
}

#[test]
fn only_a_bootstrap_node_or_one_without_other_seeds_is_ready_alone() {
    assert_eq!(node().readiness(), Readiness::Ready, "no seeds");
    for (ports, bootstrap, expected) in [
        (&[1][..], false, Readiness::NoSeedAnswered),
        (&[1, 2], false, Readiness::NoSeedAnswered),
        (&[2, 1], false, Readiness::NoSeedAnswered),
        (&[2], false, Readiness::Ready),
        (&[1], true, Readiness::Ready),
        (&[], false, Readiness::SeedsUnresolved),
        (&[], true, Readiness::Ready),
    ] {
        let readiness = alone(|config| {
            config.seeds = ports.iter().copied().map(address).collect();
            config.seeds_to_come = ports.is_empty();
            config.bootstrap = bootstrap;
        });
        assert_eq!(readiness, expected, "{ports:?}, {bootstrap}");
    }
}

#[test]
fn a_bootstrap_node_waits_for_its_seeds_and_for_the_expected_members() {
    let node = node_with("b", 2, |config| {
        config.seeds = [address(1)].into();
        config.bootstrap = true;
    });
    assert_eq!(node.readiness(), Readiness::Joining);
    let expecting = alone(|config| (config.bootstrap, config.expect) = (true, 2));
    assert_eq!(expecting, Readiness::AwaitingMembers);
}

#[test]
fn a_node_is_ready_alone_once_its_seed_name_resolves_only_to_itself() {
    let dual_stack = "[::]:2".parse().unwrap();
    for (first, expected) in [
        (&[][..], Readiness::NoSeedAnswered),
        (&[address(1)], Readiness::NoSeedAnswered),
        (&[address(2), address(1)], Readiness::NoSeedAnswered),
        (&[address(3), address(2)], Readiness::NoSeedAnswered),
        (&[address(2)], Readiness::Ready),
    ] {
        // The node's own address is listed too.
        let texts = ["first:1".to_string(), address(2).to_string()];
        let mut list = SeedList::parse(&[], &texts).unwrap();
        let mut node = node_with("b", 2, |config| config.seeds_to_come = true);
        node.handle_seeds(at(1), &list);
        node.handle_timeout(at(4_000));
        assert_eq!(node.readiness(), Readiness::NoSeedAnswered);
        list.found("first:1", first.iter().copied(), dual_stack);
        node.handle_seeds(at(4_001), &list);
        run_until(&mut node, 10_000);
        assert!(!node.readiness().has_joined(), "members find it only now");
        run_until(&mut node, 10_501);
        assert_eq!(node.readiness(), expected, "{first:?}");
    }
}

#[test]
fn a_node_whose_seed_names_are_withdrawn_starts_a_cluster() {
    let mut node = node_with("b", 2, |config| config.seeds_to_come = true);
    let names = SeedList::parse(&[], &["first:1".to_string()]).unwrap();
    node.handle_seeds(at(1), &names);
    node.handle_timeout(at(4_000));
    assert_eq!(node.readiness(), Readiness::SeedsUnresolved);
    node.handle_seeds(at(4_000), &SeedList::default());
    assert_eq!(node.readiness(), Readiness::AwaitingCluster);
    run_until(&mut node, 10_500);
    assert_eq!(node.readiness(), Readiness::Ready);
}

#[test]
fn a_node_recognises_itself_as_its_only_seed_under_another_address() {
    let (other, own) = ("192.0.2.1:2", "192.0.2.2:2");
    for (seeds, from, expected) in [
        ([own, own], own, Readiness::Ready),
        ([own, other], own, Readiness::NoSeedAnswered),
        ([other, own], own, Readiness::NoSeedAnswered),
        ([own, own], "192.0.2.3:2", Readiness::Ready),
        ([other, own], "192.0.2.3:2", Readiness::NoSeedAnswered),
        (
            ["127.0.1.1:2", "127.0.0.1:2"],
            "127.0.0.2:2",
            Readiness::Ready,
        ),
        (
            ["127.0.1.1:2", "127.0.0.3:2"],
            "127.0.0.3:2",
            Readiness::NoSeedAnswered,
        ),
    ] {
        let mut node = node_with("b", 2, |config| {
            config.seeds = seeds.map(|seed| seed.parse().unwrap()).into();
        });
        let (_, datagram) = next(&mut node, at(0)).unwrap();
        node.handle_datagram(at(1), from.parse().unwrap(), &datagram);
        run_until(&mut node, 7_000);
        assert_eq!(node.readiness(), expected, "{seeds:?}");
    }
}

#[test]
fn the_wait_for_a_running_cluster_outlasts_the_tolerated_pause() {
    for (acceptable_pause, wait) in [(0.0, 3_000), (3.5, 6_500), (60.0, 63_000)] {
        let mut node = node_with("b", 2, |config| {
            config.seeds = [address(2)].into();
            config.acceptable_pause = acceptable_pause;
        });
        run_until(&mut node, wait - 1);
        assert_eq!(node.readiness(), Readiness::AwaitingCluster);
        run_until(&mut node, wait);
        assert_eq!(node.readiness(), Readiness::Ready);
    }
}

#[test]
#[cfg(feature = "map")]
fn marking_a_lone_node_as_synced_makes_it_join() {
    let mut node = node_with_seed("b", 2, 1);
    run_until(&mut node, 20_000);
    assert_eq!(node.readiness(), Readiness::NoSeedAnswered);
    node.handle_command(at(20_000), Command::MarkSynced)
        .unwrap();
    run_until(&mut node, 20_001);
    assert_eq!(node.readiness(), Readiness::Ready);
}
