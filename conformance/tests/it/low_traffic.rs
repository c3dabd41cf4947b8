//! The `low_traffic` preset, held to the idle cost and detection time of memberlist's LAN defaults.

use core::time::Duration;

use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, Options, SECOND, hosts};
use gossip_core::{Config, Status};

use super::draws::{check, usually};

/// One ping and one acknowledgement.
const MAX_DATAGRAMS_PER_SECOND: u64 = 2;
/// With headers. Those two messages are larger than this together.
const MAX_BYTES_PER_SECOND: u64 = 135;
const IPV4_AND_UDP_HEADERS: u64 = 28;

/// One failed probe and the shortest suspicion timeout.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(5);

fn nodes(count: usize, seed: u32) -> Options {
    println!("{count} nodes, seed {seed}");
    let options = Cluster::of(count).config(|config| *config = Config::low_traffic());
    // Each seed stops at another point between two heartbeats.
    options
        .seeds(0..2)
        .seed(seed.into())
        .warm_up(40 * SECOND + seed * 373 * MILLI)
}

/// Nodes that tolerate pauses of only 2 s, for a comparison of detection times.
fn impatient_nodes(count: usize, seed: u32) -> Options {
    nodes(count, seed).config(|config| config.acceptable_pause = 0.7)
}

fn crash(cluster: &mut Cluster, victims: &[usize], within: Duration) {
    victims.iter().for_each(|&victim| cluster.crash(victim));
    cluster.until(within, |cluster| {
        let mut survivors = cluster.numbers().filter(|node| !victims.contains(node));
        survivors.all(|node| {
            victims
                .iter()
                .all(|&victim| cluster.status(node, victim) == Some(Status::Down))
        })
    });
    assert!(
        cluster
            .downs()
            .iter()
            .all(|(_, subject)| victims.contains(subject))
    );
}

#[test]
#[ignore = "long"]
fn an_idle_node_sends_at_most_two_small_datagrams_a_second() {
    for count in [3_u8, 10, 30] {
        let mut cluster = nodes(count.into(), 0).form();
        let before = cluster.traffic();
        cluster.pass(MINUTE);
        let after = cluster.traffic();
        let datagrams = after.datagrams_out - before.datagrams_out;
        let bytes = after.bytes_out - before.bytes_out + datagrams * IPV4_AND_UDP_HEADERS;
        let seconds = u64::from(count) * MINUTE.as_secs();
        assert!(
            datagrams <= MAX_DATAGRAMS_PER_SECOND * seconds,
            "{datagrams} in {seconds} s"
        );
        assert!(
            bytes <= MAX_BYTES_PER_SECOND * seconds,
            "{bytes} in {seconds} s"
        );
    }
}

#[test]
#[ignore = "long"]
fn every_node_knows_of_a_crash_within_five_seconds() {
    for (seed, count) in (0..).zip([2, 3, 10, 10, 10, 30]) {
        let mut cluster = impatient_nodes(count, seed).form();
        crash(&mut cluster, &[1], MAX_DETECTION_TIME);
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_crashes_with_both_its_observers_is_detected() {
    usually(|| {
        let mut cluster = impatient_nodes(20, 0).form();
        let ring = cluster.ring();
        let began = cluster.now();
        crash(&mut cluster, &ring[..10], 4 * MAX_DETECTION_TIME);
        check(
            cluster.now() <= began + 2 * MAX_DETECTION_TIME,
            format_args!("{began:?} to {:?}", cluster.now()),
        )
    });
}

#[test]
#[ignore = "long"]
fn sudden_packet_loss_marks_no_member_down() {
    for (seed, loss) in (0..).zip([0.05, 0.1, 0.3, 0.3]) {
        let mut cluster = nodes(10, seed).form();
        cluster.disturb(Scope::Everywhere, Effect::Loss(loss));
        cluster.pass(2 * MINUTE);
        assert_eq!(cluster.downs(), [].into());
    }
}

#[test]
#[ignore = "long"]
fn a_lossy_observer_takes_no_healthy_member_down() {
    for seed in 0..3 {
        let mut cluster = nodes(10, seed).form();
        cluster.disturb(Scope::Around(hosts([5])), Effect::Loss(0.8));
        cluster.pass(MINUTE);
        let downs = cluster.downs();
        assert!(
            downs.iter().all(|&(by, subject)| by == 5 || subject == 5),
            "{downs:?}"
        );
    }
}

#[test]
#[ignore = "long"]
fn a_short_pause_or_a_broken_link_marks_no_member_down() {
    for seed in 0..4 {
        let mut cluster = nodes(10, seed).form();
        cluster.pause(1);
        cluster.pass(1500 * MILLI);
        cluster.resume(1);
        cluster.pass(10 * SECOND);
        let ring = cluster.ring();
        cluster.break_link(ring[0], ring[1]);
        cluster.pass(MINUTE);
        assert_eq!(cluster.downs(), [].into());
    }
}
