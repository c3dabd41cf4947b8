//! Broadcasts whose sender restarts or crashes while a receiver is unreachable.

use core::time::Duration;

use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND};
use gossip_core::{Capability, Config, Event};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

const TTL: Duration = Duration::from_secs(20);

fn brief(config: &mut Config) {
    config.broadcast_ttl = TTL;
}

/// Sends broadcasts from node 0, and waits for their push but not for the next marker.
fn send(cluster: &mut Cluster, count: u64) {
    for _ in 0..count {
        cluster.broadcast(0, "news", "x");
    }
    cluster.pass(30 * MILLI);
}

/// How many broadcasts a node has delivered, and how many it has reported as missed.
fn outcome(cluster: &Cluster, receiver: usize) -> (u64, u64) {
    let (mut delivered, mut missed) = (0, 0);
    for emitted in cluster
        .events()
        .iter()
        .filter(|emitted| emitted.by == receiver)
    {
        match emitted.event {
            Event::Broadcast { .. } => delivered += 1,
            Event::BroadcastsMissed { first, last, .. } => missed += last - first + 1,
            _ => {}
        }
    }
    assert_eq!(cluster.node(receiver).metrics().broadcasts_missed, missed);
    (delivered, missed)
}

const ENDINGS: [fn(&mut Cluster); 3] = [
    |cluster| cluster.crash(0),
    |cluster| cluster.restart(0),
    |cluster| {
        cluster.leave(0);
        cluster.pass(3 * SECOND);
        cluster.restart(0);
    },
];

#[test]
#[ignore = "long"]
fn broadcasts_outlive_their_sender_until_they_expire_and_are_reported_afterwards() {
    for (ending, end) in ENDINGS.into_iter().enumerate() {
        for (absence, earlier) in [(SECOND, 0), (SECOND, 1), (4 * TTL, 0), (4 * TTL, 1)] {
            let mut cluster = Cluster::of(4).config(brief).form();
            send(&mut cluster, earlier);
            cluster.cut_off([3]);
            send(&mut cluster, 5);
            end(&mut cluster);
            cluster.pass(absence);
            cluster.heal();
            cluster.pass(TTL);
            let missed = if absence > TTL { 5 } else { 0 };
            let expected = (earlier + 5 - missed, missed);
            assert_eq!(
                outcome(&cluster, 3),
                expected,
                "ending {ending}, {absence:?}"
            );
        }
    }
}

#[test]
fn broadcasts_in_the_log_outlive_a_restart() {
    let mut cluster = Cluster::of(4).config(brief).form();
    cluster.restart_without(1, &[Capability::BroadcastChannel]);
    cluster.pass(SECOND);
    send(&mut cluster, 2);
    cluster.cut_off([3]);
    send(&mut cluster, 3);
    cluster.pass(SECOND);
    cluster.restart(0);
    cluster.pass(2 * SECOND);
    cluster.heal();
    cluster.pass(TTL);
    assert_eq!(outcome(&cluster, 3), (5, 0));
    let is_outdated = |event: &Event| matches!(event, Event::MemberOutdated { .. });
    assert_eq!(cluster.count_events(is_outdated), 0);
}

/// Nodes 1 and 2 hold the broadcasts, and their clocks are set before the sender restarts.
#[test]
#[ignore = "long"]
fn broadcasts_in_a_replaced_log_expire_regardless_of_wall_clocks() {
    for (ahead_ms, downtime, expected) in [(25_000, SECOND, (3, 0)), (-50_000, 2 * TTL, (0, 3))] {
        let mut cluster = Cluster::of(4).config(brief).form();
        cluster.restart_without(1, &[Capability::BroadcastChannel]);
        cluster.pass(SECOND);
        cluster.cut_off([3]);
        send(&mut cluster, 3);
        cluster.pass(SECOND);
        cluster.crash(0);
        for holder in [1, 2] {
            cluster.set_clock(holder, ahead_ms);
        }
        cluster.pass(downtime);
        cluster.start(0);
        cluster.pass(3 * SECOND);
        cluster.heal();
        cluster.pass(TTL);
        assert_eq!(outcome(&cluster, 3), expected, "{ahead_ms} ms ahead");
    }
}

#[test]
fn broadcasts_that_expired_in_the_log_are_reported() {
    let mut cluster = Cluster::of(4).config(brief).form();
    cluster.restart_without(1, &[Capability::BroadcastChannel]);
    cluster.pass(SECOND);
    send(&mut cluster, 2);
    cluster.cut_off([3]);
    send(&mut cluster, 3);
    cluster.pass(2 * TTL);
    cluster.heal();
    cluster.pass(TTL);
    assert_eq!(outcome(&cluster, 3), (2, 3));
    send(&mut cluster, 1);
    cluster.pass(2 * TTL);
    send(&mut cluster, 1);
    assert_eq!(outcome(&cluster, 3), (4, 3));
}

#[test]
fn the_broadcasts_of_several_processes_reach_another_datacenter() {
    let mut cluster = Cluster::of(6).datacenters(&[3, 3]).form();
    cluster.cut_off(3..6);
    for _ in 0..3 {
        send(&mut cluster, 2);
        cluster.restart(0);
        cluster.pass(2 * SECOND);
    }
    cluster.heal();
    cluster.pass(TTL);
    for receiver in 1..6 {
        assert_eq!(outcome(&cluster, receiver), (6, 0), "node {receiver}");
    }
}

#[test]
fn a_newcomer_neither_gets_nor_misses_the_broadcasts_of_an_earlier_process() {
    let mut cluster = Cluster::of(3).config(brief).form();
    send(&mut cluster, 3);
    cluster.pass(TTL + 5 * SECOND);
    send(&mut cluster, 2);
    cluster.restart(0);
    for name in ["early", "late"] {
        cluster.pass(2 * SECOND);
        let newcomer = cluster.add(name);
        cluster.start(newcomer);
        cluster.pass(TTL);
        assert_eq!(outcome(&cluster, newcomer), (0, 0), "{name}");
    }
}

#[test]
fn a_crash_loop_retains_a_bounded_number_of_streams_and_then_goes_quiet() {
    let mut cluster = Cluster::of(3).form();
    let idle_datagrams = |cluster: &mut Cluster| {
        let before = cluster.traffic();
        cluster.pass(TTL);
        cluster.traffic().since(before).datagrams_out
    };
    let before = idle_datagrams(&mut cluster);
    let mut retained = Vec::new();
    for _ in 0..24 {
        send(&mut cluster, 1);
        cluster.restart(0);
        cluster.pass(SECOND);
        retained.push(cluster.node(1).metrics().broadcast_bytes);
    }
    assert_eq!(retained[23], 16 * retained[0]);
    cluster.pass(5 * TTL);
    assert_eq!(outcome(&cluster, 1), (24, 0));
    assert_eq!(cluster.node(1).metrics().broadcast_bytes, 0);
    let after = idle_datagrams(&mut cluster);
    // Rounds are jittered, so the counts differ slightly.
    assert!(after <= before + before / 20, "{after} after {before}");
}

/// Whatever one receiver has passed, every other one delivers or reports.
#[test]
#[ignore = "long"]
fn all_receivers_account_for_the_same_broadcasts_under_random_restarts_and_partitions() {
    for seed in 0..20 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |n: u32| rng.next_u32() % n;
        let mut cluster = Cluster::of(5).config(brief).form();
        let (mut restarts, mut is_lossy) = (0, false);
        for _ in 0..40 {
            match below(10) {
                0 | 1 => cluster.cut_off([usize::try_from(below(5)).unwrap()]),
                // Losses add up, and near total loss can hide a miss, as the manual states.
                2 if is_lossy => {}
                2 => {
                    is_lossy = true;
                    cluster.disturb(Scope::Everywhere, Effect::Loss(0.3));
                }
                3 => {
                    is_lossy = false;
                    cluster.heal();
                }
                4 | 5 if restarts < 16 => {
                    restarts += 1;
                    cluster.restart(0);
                }
                _ => send(&mut cluster, below(4).into()),
            }
            cluster.pass(below(4).pow(7) * 10 * MILLI);
        }
        ENDINGS[usize::try_from(below(2)).unwrap()](&mut cluster);
        cluster.pass(below(3) * TTL);
        cluster.heal();
        cluster.pass(4 * TTL);
        let passed = |receiver| {
            let (delivered, missed) = outcome(&cluster, receiver);
            delivered + missed
        };
        let passed: Vec<u64> = (1..5).map(passed).collect();
        assert_eq!(passed, [passed[0]; 4], "seed {seed}");
    }
}
