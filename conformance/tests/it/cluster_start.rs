//! When nodes start a new cluster, and how members find a seed that has returned.

use core::time::Duration;

use conformance::sim::network::Delay;
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND};
use gossip_core::{Command, Event, Readiness};

/// The wait for a running cluster, with the default settings.
const WAIT: Duration = Duration::from_millis(6500);

fn are_ready(numbers: &[usize]) -> impl Fn(&Cluster) -> bool {
    move |cluster| (numbers.iter()).all(|it| cluster.node(*it).readiness().is_ready())
}

/// Stops a whole cluster. The simulator spares only a cluster's first start the wait.
fn stopped(nodes: usize, seeds: impl IntoIterator<Item = usize>) -> Cluster {
    let mut cluster = Cluster::of(nodes).seeds(seeds).form();
    (0..nodes).for_each(|number| cluster.crash(number));
    cluster.pass(SECOND);
    cluster.take_events();
    cluster
}

#[test]
fn empty_nodes_start_a_cluster_only_after_the_wait() {
    for nodes in [1, 2, 3, 10] {
        let mut cluster = stopped(nodes, 0..nodes.min(3));
        let all: Vec<_> = (0..nodes).collect();
        all.iter().for_each(|number| cluster.start(*number));
        cluster.pass(WAIT - 10 * MILLI);
        for number in &all {
            let readiness = cluster.node(*number).readiness();
            assert_eq!(readiness, Readiness::AwaitingCluster, "{nodes} nodes");
        }
        assert_eq!(cluster.count_events(|_| true), 0, "{nodes} nodes");
        cluster.until(2 * SECOND, are_ready(&all));
        let joins = cluster.count_events(|it| matches!(it, Event::Joined { .. }));
        assert_eq!(joins, nodes);
    }
}

#[test]
fn nodes_that_keep_arriving_do_not_postpone_the_start() {
    let mut cluster = stopped(9, [0]);
    for number in 0..7 {
        cluster.start(number);
        cluster.pass(SECOND);
    }
    assert!(are_ready(&[0])(&cluster));
}

#[test]
fn a_node_that_leaves_during_the_wait_does_not_end_it() {
    let mut cluster = stopped(3, 0..3);
    (0..3).for_each(|number| cluster.start(number));
    cluster.pass(SECOND);
    cluster.leave(2);
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.node(0).readiness(), Readiness::AwaitingCluster);
    cluster.until(3 * SECOND, are_ready(&[0, 1]));
}

#[test]
fn a_write_from_before_the_first_contact_spreads_during_the_wait() {
    let mut cluster = stopped(3, 0..3);
    cluster.start(0);
    cluster.pass(SECOND);
    cluster.put(0, "limit", "500");
    (1..3).for_each(|number| cluster.start(number));
    cluster.pass(4 * SECOND);
    cluster.crash(0);
    cluster.until(30 * SECOND, are_ready(&[1, 2]));
    for number in 1..3 {
        assert_eq!(cluster.read(number, "limit"), ["500"]);
    }
}

#[test]
fn the_wait_does_not_count_a_pause_of_the_waiting_node() {
    let mut cluster = stopped(1, [0]);
    cluster.start(0);
    cluster.pause(0);
    cluster.pass(MINUTE);
    cluster.resume(0);
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.node(0).readiness(), Readiness::AwaitingCluster);
    cluster.until(2 * SECOND, are_ready(&[0]));
}

/// The newcomer has been running for long, and reaches the seed before any member does.
#[test]
fn a_newcomer_that_waited_for_a_seed_does_not_start_a_cluster_with_it() {
    let mut cluster = Cluster::of(3).spare(1).seeds([0]).form();
    cluster.put(1, "limit", "500");
    cluster.pass(SECOND);
    cluster.crash(0);
    cluster.start(3);
    cluster.pass(MINUTE);
    assert_eq!(cluster.node(3).readiness(), Readiness::NoSeedAnswered);

    (1..3).for_each(|number| cluster.pause(number));
    cluster.start(0);
    cluster.pass(4 * SECOND);
    for number in [0, 3] {
        assert_eq!(cluster.node(number).readiness(), Readiness::AwaitingCluster);
    }
    (1..3).for_each(|number| cluster.resume(number));
    cluster.until(5 * SECOND, are_ready(&[0, 3]));
    cluster.assert_all_read("limit", &["500"]);
}

#[test]
fn a_restart_beside_a_running_member_does_not_wait() {
    let mut cluster = Cluster::of(3).seeds(0..3).form();
    for number in 0..3 {
        cluster.restart(number);
        cluster.until(2 * SECOND, are_ready(&[number]));
    }
}

#[test]
fn a_call_that_arrives_just_in_time_over_a_long_link_ends_the_wait() {
    let delay = Delay::constant(350 * MILLI);
    let mut cluster = Cluster::of(2).seeds([0]).delay(delay).form();
    cluster.put(1, "limit", "500");
    cluster.pass(5 * SECOND);
    cluster.crash(0);
    cluster.pass(MINUTE);
    cluster.pause(1);
    cluster.pass(SECOND);
    cluster.start(0);
    cluster.pass(WAIT - 400 * MILLI);
    cluster.resume(1);
    cluster.until(20 * SECOND, are_ready(&[0]));
    assert_eq!(cluster.read(0, "limit"), ["500"]);
}

/// Node 0 has no seeds. Nodes 1 and 2 list it, and all others list node 3.
#[test]
#[ignore = "long"]
fn a_seed_that_few_members_list_is_called_in_time() {
    let options = Cluster::of(50).seeds([0, 3]).each(|number, config| {
        let listed = match number {
            0 => 0..0,
            1 | 2 => 0..2,
            _ => 1..2,
        };
        config.seeds = config.seeds[listed].to_vec();
    });
    let mut cluster = options.form();
    cluster.put(3, "limit", "500");
    cluster.pass(30 * SECOND);
    let restart_seed = |cluster: &mut Cluster| {
        cluster.leave(0);
        cluster.pass(2 * SECOND);
        cluster.restart(0);
        cluster.until(20 * SECOND, are_ready(&[0]));
        assert_eq!(cluster.read(0, "limit"), ["500"]);
    };
    for _ in 0..3 {
        restart_seed(&mut cluster);
    }
    // A duty ends with the process that has it, and the other member still has its own.
    for lister in [1, 2, 1, 2] {
        cluster.crash(lister);
        restart_seed(&mut cluster);
        cluster.start(lister);
        cluster.pass(5 * SECOND);
    }
    cluster.leave(2);
    for _ in 0..3 {
        cluster.restart(1);
        restart_seed(&mut cluster);
    }
}

/// Node 0 has no seeds, and only node 1 lists it.
#[test]
#[ignore = "long"]
fn a_seed_is_called_in_time_just_after_a_scale_out_or_a_new_seed_list() {
    for (is_scale_out, seed) in [true, false].into_iter().cycle().zip(1..=6) {
        let options = Cluster::of(8).seed(seed).seeds([0, 2]);
        let options = options.each(|number, config| match number {
            0 => config.seeds.clear(),
            1 => {}
            _ => drop(config.seeds.remove(0)),
        });
        let mut cluster = options.form();
        cluster.put(2, "limit", "500");
        let seeds = cluster.node(1).seeds().to_vec();
        if !is_scale_out {
            let seeds = seeds[1..].to_vec();
            cluster.command(1, Command::SetSeeds { seeds });
        }
        cluster.pass(15 * SECOND);
        for number in 8..60 {
            let mut config = cluster.config().clone();
            config.seeds.remove(0);
            let number = cluster.add_with(&format!("new{number}"), config);
            cluster.start(number);
        }
        cluster.pass(2 * SECOND);
        if !is_scale_out {
            cluster.pass(15 * SECOND);
            cluster.command(1, Command::SetSeeds { seeds });
        }
        cluster.leave(0);
        cluster.pass(2 * SECOND);
        cluster.restart(0);
        cluster.until(20 * SECOND, are_ready(&[0]));
        assert_eq!(cluster.read(0, "limit"), ["500"], "seed {seed}");
    }
}

/// The exchanges that the members after the first start per interval.
fn exchange_rate(cluster: &mut Cluster) -> u64 {
    let exchanges = |cluster: &Cluster| -> u64 {
        let members = cluster.numbers().skip(1).map(|it| cluster.node(it));
        members.map(|it| it.metrics().exchanges).sum()
    };
    cluster.pass(MINUTE);
    let before = exchanges(cluster);
    cluster.pass(50 * SECOND);
    (exchanges(cluster) - before) / 50
}

/// Each member has the duty for its predecessor, and each part of a partition has taken its own.
#[test]
#[ignore = "long"]
fn duties_add_only_a_few_calls_to_a_seed_that_is_gone() {
    let options = Cluster::of(42).seeds(0..42).each(|number, config| {
        config.seeds = vec![config.seeds[0], config.seeds[number.saturating_sub(1)]];
    });
    let mut cluster = options.form();
    cluster.cut_off(0..14);
    cluster.cut_off(14..28);
    cluster.pass(MINUTE);
    cluster.heal();
    let idle = exchange_rate(&mut cluster);
    cluster.leave(0);
    let busy = exchange_rate(&mut cluster);
    assert!((1..=6).contains(&(busy - idle)), "{idle} -> {busy}");
}

/// The seed has a new address, so the member that lists it has no record of it.
#[test]
#[ignore = "long"]
fn a_member_that_has_just_joined_calls_a_seed_that_it_has_never_known() {
    for nodes in [12, 30] {
        let options = Cluster::of(nodes).seeds([0, nodes]);
        let mut cluster = options.each(|_, config| config.seeds.truncate(1)).form();
        let mut seedless = cluster.config().clone();
        seedless.seeds.clear();
        cluster.add_with("seed", seedless);
        cluster.add("member");
        cluster.put(0, "limit", "500");
        // In the simulator, only a restart waits for a cluster.
        cluster.start(nodes);
        cluster.crash(nodes);
        cluster.start(nodes + 1);
        cluster.until(20 * SECOND, are_ready(&[nodes + 1]));
        cluster.pass(SECOND);
        cluster.start(nodes);
        cluster.until(20 * SECOND, are_ready(&[nodes]));
        assert_eq!(cluster.read(nodes, "limit"), ["500"], "{nodes} nodes");
    }
}

#[test]
#[ignore = "long"]
fn a_seed_that_is_gone_costs_a_few_calls_and_lookups_per_interval() {
    for nodes in [10, 200] {
        let mut cluster = Cluster::of(nodes).seeds(0..3).form();
        let exchanges = |cluster: &Cluster| -> u64 {
            let members = (3..nodes).map(|it| cluster.node(it));
            members.map(|it| it.metrics().exchanges).sum()
        };
        // The exchanges, and the members that have the turn for lookups, per interval.
        let measure = |cluster: &mut Cluster| {
            cluster.pass(MINUTE);
            let (before, mut turns) = (exchanges(cluster), 0);
            for _ in 0..200 {
                cluster.pass(SECOND);
                let members = (3..nodes).map(|it| cluster.node(it));
                turns += members
                    .filter_map(|it| it.seed_lookup_period("any"))
                    .count();
            }
            ((exchanges(cluster) - before) / 200, (turns + 100) / 200)
        };
        let (idle, idle_turns) = measure(&mut cluster);
        cluster.leave(2);
        let (busy, turns) = measure(&mut cluster);
        assert!((1..=5).contains(&(busy - idle)), "{idle} -> {busy}");
        assert!((2..=3).contains(&idle_turns) && (2..=3).contains(&turns));
    }
}
