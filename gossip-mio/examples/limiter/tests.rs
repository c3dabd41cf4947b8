//! The limiter in the simulator.

use std::time::Duration;

use conformance::service::{Simulation, assert_repeats, explore};
use conformance::sim::Durability;

use crate::faults::{self, LIMITS, start};
use crate::service::{Limiter, Verdict};

const SECOND: Duration = Duration::from_secs(1);

type Cluster = Simulation<Limiter>;

/// Five nodes with stores, which allow ten hits per tenant.
fn cluster() -> Cluster {
    let mut cluster = Simulation::of(5).disks(Durability::Synced).start(start);
    cluster.until(30 * SECOND, Simulation::is_converged);
    cluster.service(0).set_limits(LIMITS).unwrap();
    cluster.until(30 * SECOND, Simulation::is_converged);
    cluster
}

/// Sends hits through a node, and returns how many are allowed. None may fail.
fn spend(cluster: &mut Cluster, node: usize, tenant: &str, hits: usize) -> usize {
    let limiter = cluster.service(node);
    let verdicts = (0..hits).map(|_| cluster.block_on(10 * SECOND, limiter.hit(tenant)).unwrap());
    verdicts.filter(|it| *it == Verdict::Allowed).count()
}

/// Sends a line as a client does, and returns the reply or the error.
fn command(cluster: &mut Cluster, node: usize, line: &str) -> String {
    let limiter = cluster.service(node);
    let reply = cluster.block_on(10 * SECOND, crate::execute(&limiter, line));
    reply.unwrap_or_else(|error| error.to_string())
}

/// Restarts a node gracefully. Meanwhile, another one sends hits of new tenants.
fn restart_under_load(cluster: &mut Cluster, node: usize) {
    let client = (node + 1) % 5;
    let mut tenants = (0..).map(|number| format!("t{node}-{number}"));
    cluster.terminate(node);
    for tenant in tenants.by_ref().take(300) {
        assert_eq!(spend(cluster, client, &tenant, 1), 1);
        cluster.pass(SECOND / 50);
        if cluster.has_stopped(node) {
            break;
        }
    }
    assert!(cluster.has_stopped(node));
    cluster.restart(node);
    for tenant in tenants.take(30) {
        assert_eq!(spend(cluster, client, &tenant, 1), 1);
        cluster.pass(SECOND / 50);
    }
    cluster.until(30 * SECOND, Simulation::is_converged);
}

#[test]
#[ignore = "long"]
fn the_count_survives_restarts_a_partition_and_a_new_node() {
    assert_repeats(|| {
        let mut cluster = cluster();
        assert_eq!(spend(&mut cluster, 0, "ada", 4), 4);
        for node in 0..5 {
            restart_under_load(&mut cluster, node);
        }
        assert_eq!(spend(&mut cluster, 1, "ada", 2), 2);
        cluster.until(30 * SECOND, Simulation::is_converged);

        // Each side allows the four hits that remain.
        cluster.cut_off([0, 1]);
        cluster.pass(30 * SECOND);
        assert_eq!(spend(&mut cluster, 0, "ada", 9), 4);
        assert_eq!(spend(&mut cluster, 4, "ada", 9), 4);
        cluster.heal();
        cluster.until(60 * SECOND, Simulation::is_converged);

        let added = cluster.add_node(|_| {});
        cluster.until(30 * SECOND, Simulation::is_converged);
        for node in 0..=added {
            assert_eq!(spend(&mut cluster, node, "ada", 1), 0);
            assert_eq!(cluster.service(node).used("ada").unwrap(), 4 + 2 + 4 + 4);
        }
    });
}

#[test]
fn each_window_has_a_new_counter_which_expires() {
    let mut cluster = cluster();
    assert_eq!(command(&mut cluster, 0, "limit 3 10"), "OK");
    cluster.until(30 * SECOND, Simulation::is_converged);
    assert_eq!(command(&mut cluster, 1, "hit ada"), "Allowed");
    for _ in 0..2 {
        // The window has just begun when the count falls to zero.
        cluster.pass(SECOND);
        cluster.until(11 * SECOND, |it| it.service(1).used("ada").unwrap() == 0);
        assert_eq!(spend(&mut cluster, 1, "ada", 5), 3);
    }
    assert!(!cluster.handle(1).map().entries("hits/").is_empty());
    cluster.pass(21 * SECOND);
    assert!(cluster.handle(1).map().entries("hits/").is_empty());
}

#[test]
fn a_user_is_online_until_the_logout_or_a_crash() {
    let mut cluster = cluster();
    for (node, line) in [(1, "login ada"), (2, "login bob"), (3, "login eve")] {
        assert_eq!(command(&mut cluster, node, line), "OK");
    }
    cluster.until(30 * SECOND, Simulation::is_converged);
    assert_eq!(command(&mut cluster, 0, "who"), "ada bob eve");

    assert_eq!(command(&mut cluster, 1, "logout ada"), "OK");
    cluster.crash(2);
    cluster.until(30 * SECOND, |it| it.service(0).online().iter().eq(["eve"]));
}

#[test]
#[ignore = "long"]
fn every_hit_counts_once() {
    explore(100, faults::check);
}

/// One node counts a hit while its clock is ten seconds behind.
#[test]
fn the_check_allows_for_a_clock_that_is_behind() {
    faults::check(b"\xaf\xa0\xc4\x81\x8c\xf3\x07\x0b\xcb\xa9\x75\xe0");
}
