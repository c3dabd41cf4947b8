//! Permanently broken links: every node reaches a stable view.

use conformance::scenario::{MissingLinks, Scenario, Setup};
use conformance::sim::network::{Effect, PATTERNS, Scope};
use conformance::testkit::{Cluster, SECOND, hosts};
use gossip_core::{Event, Status};

use super::{figure, play};

/// The links alone determine which members are reachable. Views must not oscillate, as they would
/// if votes and refutations alternated, or with a node that can send but not receive.
#[test]
#[ignore = "long"]
fn views_stabilise_for_every_pattern_of_broken_links() {
    for (number, links) in (1..).zip(PATTERNS) {
        for nodes in [3, 5, 8, 16] {
            let setup = Setup {
                nodes,
                seed: number * 100 + u64::from(nodes),
                ..Setup::default()
            };
            let missing = MissingLinks {
                warm_up: 20 * SECOND,
                links,
                named: false,
                settles: 300 * SECOND,
                lasts: 100 * SECOND,
            };
            let outcome = play(Scenario::Links(missing), &setup);
            let changes = figure(&outcome, "changes");
            assert!(changes == 0.0, "{links}, {nodes} nodes: {changes} changes");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_cannot_receive_is_down_until_it_can_again() {
    for nodes in [3, 12, 30] {
        let mut cluster = Cluster::of(nodes).form();
        cluster.disturb(Scope::To(hosts([1])), Effect::Cut);
        let is_down = |cluster: &Cluster| {
            let mut others = cluster.numbers().filter(|by| *by != 1);
            others.all(|by| cluster.status(by, 1) == Some(Status::Down))
        };
        cluster.until(40 * SECOND, is_down);
        cluster.take_events();
        // The node itself cannot distinguish this from a stall, so its own verdicts come later.
        cluster.until(6 * SECOND, |it| it.is_whole(&[1]));
        let is_up = |event: &Event| matches!(event, Event::MemberUp { .. });
        assert_eq!(cluster.count_events(is_up), 0, "{nodes} nodes");
        assert!(cluster.downs().iter().all(|(by, _)| *by == 1));
        cluster.take_events();
        cluster.pass(300 * SECOND);
        let changes =
            |event: &Event| matches!(event, Event::MemberUp { .. } | Event::MemberDown { .. });
        assert_eq!(cluster.count_events(changes), 0, "{nodes} nodes");
        cluster.heal();
        let all: Vec<usize> = cluster.numbers().collect();
        cluster.until(2 * SECOND, |cluster| cluster.is_whole(&all));
    }
}

/// Observers that never heard the member cannot vouch for it, so they must not prevent the others
/// from detecting its crash.
#[test]
#[ignore = "long"]
fn a_crash_is_detected_although_most_observers_never_heard_the_member() {
    for unheard_by in [4, 6, 8] {
        let mut cluster = Cluster::of(20).form();
        let ring = cluster.ring();
        let member = ring[10];
        let around = [9, 11, 8, 12, 7, 13, 6, 14].map(|at| ring[at]);
        let deaf: Vec<usize> = around.iter().copied().take(unheard_by).collect();
        let scope = Scope::Between(hosts([member]), hosts(deaf.iter().copied()));
        cluster.disturb(scope, Effect::Cut);
        cluster.pass(60 * SECOND);
        let hearing = || (0..20).filter(|by| *by != member && !deaf.contains(by));
        for by in hearing() {
            let status = cluster.status(by, member);
            assert_eq!(
                status,
                Some(Status::Up),
                "{by} hears it, {unheard_by} do not"
            );
        }
        cluster.crash(member);
        let rest: Vec<usize> = (0..20).filter(|n| *n != member).collect();
        cluster.until(8 * SECOND, |cluster| cluster.is_whole(&rest));
    }
}

/// Two datacenters, each with two gateways that are configured as bridges. Only the gateways reach
/// the other datacenter.
fn with_gateways(nodes: usize) -> Cluster {
    let options = Cluster::of(nodes).datacenters(&[nodes / 2, nodes / 2]);
    options.gateways(0..4).form()
}

fn is_all_up(cluster: &Cluster) -> bool {
    cluster.show(|_, _| Status::Up).is_ok()
}

#[test]
#[ignore = "long"]
fn gateways_configured_as_bridges_connect_the_datacenters() {
    let mut cluster = with_gateways(16);
    cluster.take_events();
    cluster.pass(120 * SECOND);
    let all: Vec<usize> = cluster.numbers().collect();
    assert!(is_all_up(&cluster));
    assert_eq!(cluster.take_events(), []);
    // The bridges forward the writes of nodes that cannot reach the other datacenter.
    for writer in [9, 12] {
        cluster.set(writer, "key", writer.to_string());
        cluster.put(writer, &writer.to_string(), "value");
        let is_read = |cluster: &Cluster| {
            let mut all = cluster.numbers();
            all.all(|by| {
                cluster.attribute(by, writer, "key").is_some()
                    && !cluster.read(by, &writer.to_string()).is_empty()
            })
        };
        cluster.until(SECOND / 2, is_read);
    }
    cluster.crash(13);
    let rest: Vec<usize> = all.into_iter().filter(|n| *n != 13).collect();
    cluster.until(6 * SECOND, |cluster| cluster.is_whole(&rest));
}

/// Without a live bridge, the other nodes probe the remote datacenter themselves, and fail.
#[test]
#[ignore = "long"]
fn no_member_stays_down_after_an_outage_of_all_local_gateways() {
    let mut cluster = with_gateways(12);
    for gateway in [0, 2] {
        cluster.crash(gateway);
    }
    cluster.pass(40 * SECOND);
    assert_eq!(cluster.status(4, 5), Some(Status::Down));
    for gateway in [0, 2] {
        cluster.start(gateway);
    }
    cluster.pass(60 * SECOND);
    assert_eq!(cluster.show(|_, _| Status::Up), Ok(()));
    cluster.assert_converged();
}

/// Other nodes cannot probe remote members, so they rely on their bridges and wait until no vote is
/// left. The votes of former observers last for twelve intervals (F47).
#[test]
#[ignore = "long"]
fn nodes_behind_bridges_learn_that_a_datacenter_is_down_and_up_again() {
    let mut cluster = with_gateways(16);
    let here: Vec<usize> = cluster.numbers().filter(|n| n % 2 == 0).collect();
    let there: Vec<usize> = cluster.numbers().filter(|n| n % 2 == 1).collect();
    cluster.cut_off(here.iter().copied());
    cluster.until(10 * SECOND, |cluster| {
        cluster.is_whole(&here) && cluster.is_whole(&there)
    });
    cluster.take_events();
    cluster.pass(100 * SECOND);
    assert_eq!(cluster.take_events(), [], "steady");
    cluster.heal();
    cluster.until(14 * SECOND, is_all_up);
}

#[test]
#[ignore = "long"]
fn a_crowded_table_keeps_a_down_member_only_while_it_writes() {
    let mut cluster = Cluster::of(7)
        .config(|config| (config.max_members, config.neighbours) = (7, 2))
        .form();
    for near in 0..4 {
        (5..7).for_each(|far| cluster.break_link(near, far));
    }
    for round in 0..8 {
        (0..7).for_each(|number| cluster.set(number, "round", round.to_string()));
        cluster.pass(50 * SECOND);
    }
    assert!((0..7).any(|by| (0..7).any(|of| cluster.status(by, of) == Some(Status::Down))));
    let is_removal = |event: &Event| matches!(event, Event::MemberRemoved { .. });
    assert_eq!(cluster.count_events(is_removal), 0);
    (5..7).for_each(|far| cluster.crash(far));
    cluster.pass(350 * SECOND);
    // With one free slot for one down member, the table is no longer crowded.
    assert_eq!(cluster.node(0).members().count(), 6);
}
