//! Recovery from overload (rule F51).
//!
//! A slow downlink with a deep queue stands for a starved process behind its socket buffer: timers
//! run on time, but every datagram is seconds old when it is read.

use std::time::Duration;

use conformance::sim::network::Bandwidth;
use conformance::testkit::{Cluster, SECOND};
use gossip_core::Status;

const NODES: usize = 24;

/// The bytes per second that a node can read: several times its idle traffic.
const CAPACITY: u64 = 2000;

/// The samples of 10 s within which an overload must end. Depending on the seed, it takes up to 25.
const MAX_SAMPLES: usize = 30;

fn limit(cluster: &mut Cluster, rate: u64) {
    let mut bandwidth = Bandwidth::UNLIMITED;
    (bandwidth.downlink, bandwidth.queue) = (Some(rate), 10 * SECOND);
    (0..NODES).for_each(|node| cluster.set_bandwidth(node, bandwidth));
}

/// Lets time pass, and returns the datagrams sent per node and second.
fn send_rate(cluster: &mut Cluster, time: Duration) -> u64 {
    let before = cluster.traffic().datagrams_out;
    cluster.pass(time);
    (cluster.traffic().datagrams_out - before) / time.as_secs() / u64::try_from(NODES).unwrap()
}

fn assert_recovers(disturb: impl Fn(&mut Cluster)) {
    let mut cluster = Cluster::of(NODES).form();
    cluster.pass(20 * SECOND);
    limit(&mut cluster, CAPACITY);
    let idle = send_rate(&mut cluster, 10 * SECOND);
    disturb(&mut cluster);
    cluster.pass(20 * SECOND);
    cluster.heal();
    limit(&mut cluster, CAPACITY);

    let mut rates = Vec::new();
    while rates.last().is_none_or(|rate| *rate > idle + 1) {
        assert!(
            rates.len() < MAX_SAMPLES,
            "{rates:?} never return to {idle}"
        );
        rates.push(send_rate(&mut cluster, 10 * SECOND));
    }
    println!("datagrams per node and second: {rates:?}");
    cluster.show(|_, _| Status::Up).unwrap();
    cluster.assert_converged();
}

#[test]
#[ignore = "long"]
fn the_overload_from_a_partition_ends() {
    assert_recovers(|cluster| cluster.cut_off(0..NODES / 2));
}

#[test]
#[ignore = "long"]
fn the_overload_from_starvation_ends() {
    assert_recovers(|cluster| limit(cluster, CAPACITY / 20));
}

#[test]
#[ignore = "long"]
fn a_crash_during_overload_is_detected() {
    let mut cluster = Cluster::of(NODES).config(super::short_pause).form();
    limit(&mut cluster, CAPACITY);
    cluster.cut_off(0..NODES / 2);
    cluster.pass(20 * SECOND);
    cluster.heal();
    cluster.pass(70 * SECOND);
    assert!(send_rate(&mut cluster, 10 * SECOND) > 16, "not overloaded");
    cluster.crash(0);
    let time = cluster.until(200 * SECOND, |cluster| {
        (1..NODES).all(|viewer| cluster.status(viewer, 0) == Some(Status::Down))
    });
    println!("detected after {time:?}");
}
