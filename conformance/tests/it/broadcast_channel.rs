//! The broadcast channel: rate, latency, memory, reports of missed broadcasts, and the switch to
//! and from the member logs. Every simulated world checks order and deduplication itself.

use conformance::forge::{Body, Known};
use conformance::scenario::{Broadcasts, Clock, Figure, Report, Setup};
use conformance::sim::network::{Effect, Nat, Scope, Shape};
use conformance::testkit::{Cluster, Loopback, MILLI, MINUTE, SECOND, address, key, value};
use gossip_core::{Capability, Command, CommandError, Config, Event};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

const SMALL_BUFFER: u32 = 256 << 10;

fn small_buffer(config: &mut Config) {
    config.broadcast_buffer = SMALL_BUFFER;
}

/// Broadcasts 100 bytes.
fn send(cluster: &mut Cluster, sender: usize) -> Result<(), CommandError> {
    let (name, payload) = (key("news"), value("x".repeat(100)));
    cluster.ask(sender, Command::Broadcast { name, payload })
}

fn send_many(cluster: &mut Cluster, sender: usize, count: u64) {
    for _ in 0..count {
        assert_eq!(send(cluster, sender), Ok(()));
    }
}

/// The numbers that a node has delivered, and the ranges that it has reported as missed.
fn received(cluster: &Cluster, receiver: usize) -> (Vec<u64>, Vec<(u64, u64)>) {
    let (mut numbers, mut missed) = (Vec::new(), Vec::new());
    for emitted in cluster
        .events()
        .iter()
        .filter(|emitted| emitted.by == receiver)
    {
        match emitted.event {
            Event::Broadcast { number, .. } => numbers.push(number),
            Event::BroadcastsMissed { first, last, .. } => missed.push((first, last)),
            _ => {}
        }
    }
    (numbers, missed)
}

#[track_caller]
fn assert_received(cluster: &Cluster, receivers: impl IntoIterator<Item = usize>, last: u64) {
    for receiver in receivers {
        let expected = ((1..=last).collect(), Vec::new());
        assert_eq!(received(cluster, receiver), expected, "node {receiver}");
    }
}

fn measure(nodes: u32, loss: f64, senders: u32, rate: f64, seconds: u32) -> Report {
    let setup = Setup {
        nodes,
        loss,
        ..Setup::default()
    };
    let scenario = Broadcasts {
        warm_up: 30 * SECOND,
        senders,
        rate,
        payload: 100,
        lasts: seconds * SECOND,
    };
    let outcome = scenario.play(&setup, &Clock::default()).unwrap();
    assert_eq!(outcome.findings, []);
    for share in ["accepted", "delivered"] {
        assert_eq!(outcome.report.figure(share), Some(&Figure::Real(1.0)));
    }
    outcome.report
}

#[track_caller]
fn assert_at_most(report: &Report, name: &str, limit: f64) {
    let figure = report.figure(name);
    let is_within = matches!(figure, Some(Figure::Real(real)) if *real <= limit);
    assert!(is_within, "{name} is {figure:?}");
}

#[test]
#[ignore = "long"]
fn a_single_broadcast_reaches_30_nodes_quickly_at_30_percent_loss() {
    assert_at_most(&measure(30, 0.3, 30, 0.25, 120), "all_p50_s", 0.6);
}

#[test]
#[ignore = "long"]
fn a_thousand_broadcasts_a_second_are_accepted_and_delivered() {
    for (loss, p99) in [(0.0, 0.1), (0.1, 1.0)] {
        assert_at_most(&measure(10, loss, 1, 1000.0, 30), "all_p99_s", p99);
    }
}

#[test]
fn channel_broadcasts_do_not_count_towards_max_state() {
    let mut cluster = Cluster::of(3).form();
    send_many(&mut cluster, 0, 1200);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h", "i"] {
        cluster.set(0, name, [b'x'; 1000]);
    }
    cluster.pass(SECOND);
    assert_received(&cluster, 1..3, 1200);
    let retained = cluster.node(1).member(cluster.id(0)).unwrap().broadcasts();
    assert!(retained.map(|it| it.number).eq(1..=1200));
}

#[test]
fn a_sender_over_its_rate_limit_gets_a_retry_delay() {
    let mut cluster = Cluster::of(2).config(small_buffer).form();
    // 16 KiB a second, at 217 bytes each.
    send_many(&mut cluster, 0, 75);
    let refused = send(&mut cluster, 0);
    let Err(CommandError::BroadcastRateExceeded { retry_after, .. }) = refused else {
        panic!("{refused:?}");
    };
    cluster.pass(retry_after);
    send_many(&mut cluster, 0, 1);
    assert!(send(&mut cluster, 0).is_err());
    cluster.pass(SECOND);
    assert_received(&cluster, [1], 76);
}

#[test]
fn missing_the_last_broadcasts_of_a_stream_is_reported() {
    let brief = |config: &mut Config| config.broadcast_ttl = 5 * SECOND;
    let mut cluster = Cluster::of(3).config(brief).form();
    send_many(&mut cluster, 0, 1);
    cluster.pass(SECOND);
    cluster.cut_off([2]);
    send_many(&mut cluster, 0, 3);
    cluster.pass(20 * SECOND);
    cluster.heal();
    cluster.pass(15 * SECOND);
    let newcomer = cluster.add("newcomer");
    cluster.start(newcomer);
    cluster.pass(5 * SECOND);
    assert_eq!(received(&cluster, 2), (vec![1], vec![(2, 4)]));
    assert_received(&cluster, [newcomer], 0);
}

/// Node 0 sends two broadcasts, of which only the second arrives, and crashes.
fn crash_after_a_gap(cluster: &mut Cluster) {
    cluster.cut_off([0]);
    send_many(cluster, 0, 1);
    cluster.pass(100 * MILLI);
    cluster.heal();
    send_many(cluster, 0, 1);
    // Long enough for the push, but not for a repair.
    cluster.pass(10 * MILLI);
    cluster.crash(0);
}

#[test]
fn removing_a_sender_delivers_the_broadcasts_behind_a_gap() {
    let mut cluster = Cluster::of(3).form();
    crash_after_a_gap(&mut cluster);
    cluster.pass(15 * SECOND);
    assert_received(&cluster, 1..3, 0);
    let id = cluster.id(0);
    cluster.command(1, Command::Forget { id });
    cluster.pass(5 * SECOND);
    for receiver in 1..3 {
        assert_eq!(received(&cluster, receiver), (vec![2], vec![(1, 1)]));
        // Node 2 learns of the removal from node 1. On both, the broadcasts come first.
        let mut events = cluster.events().iter().filter(|it| it.by == receiver);
        assert!(events.any(|it| matches!(it.event, Event::Broadcast { .. })));
        assert!(events.any(|it| matches!(it.event, Event::MemberRemoved { .. })));
    }
}

#[test]
fn broadcasts_missed_while_their_sender_was_removed_are_reported() {
    let brief = |config: &mut Config| config.broadcast_ttl = 5 * SECOND;
    let mut cluster = Cluster::of(3).config(brief).form();
    send_many(&mut cluster, 0, 2);
    cluster.pass(SECOND);
    cluster.cut_off([0]);
    cluster.pass(15 * SECOND);
    let id = cluster.id(0);
    cluster.command(1, Command::Forget { id });
    send_many(&mut cluster, 0, 3);
    cluster.pass(10 * SECOND);
    cluster.heal();
    cluster.pass(20 * SECOND);
    assert_eq!(received(&cluster, 1), (vec![1, 2], vec![(3, 5)]));
}

#[test]
fn a_forgotten_sender_that_returns_repeats_no_broadcast() {
    for is_logged in [false, true] {
        let mut cluster = Cluster::of(3).form();
        if is_logged {
            cluster.restart_without(2, &[Capability::BroadcastChannel]);
            cluster.pass(5 * SECOND);
        }
        send_many(&mut cluster, 0, 2);
        cluster.pass(SECOND);
        cluster.pause(0);
        cluster.pass(9 * SECOND);
        let id = cluster.id(0);
        cluster.command(1, Command::Forget { id });
        cluster.pass(2 * SECOND);
        cluster.resume(0);
        cluster.pass(10 * SECOND);
        send_many(&mut cluster, 0, 1);
        cluster.pass(5 * SECOND);
        for reader in [1, 2] {
            assert_eq!(received(&cluster, reader), (vec![1, 2, 3], vec![]));
        }
    }
}

#[test]
fn a_leave_waits_until_a_burst_is_pushed() {
    let quick = |config: &mut Config| {
        config.interval = 50 * MILLI;
        config.broadcast_buffer = 4 << 20;
    };
    let mut cluster = Cluster::of(2).config(quick).form();
    send_many(&mut cluster, 0, 1200);
    cluster.leave(0);
    cluster.pass(SECOND);
    assert_received(&cluster, [1], 1200);
    assert!(cluster.has_emitted(0, |event| *event == Event::LeaveCompleted));
}

#[test]
fn a_member_without_the_channel_is_reported_once_the_channel_was_used() {
    let mut cluster = Cluster::of(3).form();
    send_many(&mut cluster, 0, 1);
    cluster.pass(SECOND);
    cluster.restart_without(2, &[Capability::BroadcastChannel]);
    cluster.pass(5 * SECOND);
    let is_report = |event: &Event| {
        matches!(
            event,
            Event::MemberOutdated {
                capability: Capability::BroadcastChannel,
                ..
            }
        )
    };
    assert!(cluster.has_emitted(0, is_report) && cluster.has_emitted(1, is_report));
}

#[test]
#[ignore = "long"]
fn random_faults_and_changes_of_path_keep_order_and_lose_nothing_unexpired() {
    for seed in 0..60 {
        println!("seed {seed}");
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |n: u32| rng.next_u32() % n;
        let ttl = if seed % 2 == 0 {
            3 * SECOND
        } else {
            10 * MINUTE
        };
        let mut cluster = Cluster::of(5)
            .config(|config| (config.broadcast_ttl, config.remove_after) = (ttl, 10 * SECOND))
            .form();
        let mut old = 0;
        for _ in 0..80 {
            let node = usize::try_from(below(5)).unwrap();
            match below(12) {
                0 => cluster.cut_off([node]),
                1 => cluster.disturb(Scope::Everywhere, Effect::Loss(0.3)),
                2 | 3 => cluster.heal(),
                4 => cluster.restart_without(old, &[]),
                5 => {
                    old = node;
                    cluster.restart_without(old, &[Capability::BroadcastChannel]);
                }
                // The log may be full.
                _ => (0..below(8)).for_each(|_| _ = send(&mut cluster, node)),
            }
            cluster.pass(below(4).pow(6) * 4 * MILLI);
        }
        cluster.heal();
        cluster.pass(MINUTE);
        assert_eq!(cluster.world.check_quiescence(), []);
    }
}

#[test]
fn a_gap_left_by_a_crashed_sender_is_reported_and_later_broadcasts_follow() {
    for restarts in [false, true] {
        let brief = |config: &mut Config| config.broadcast_ttl = 10 * SECOND;
        let mut cluster = Cluster::of(3).config(brief).form();
        crash_after_a_gap(&mut cluster);
        if restarts {
            cluster.start(0);
        }
        cluster.pass(20 * SECOND);
        assert_eq!(received(&cluster, 1), (vec![2], vec![(1, 1)]));
    }
}

#[test]
#[ignore = "long"]
fn retention_is_bounded_and_spares_a_quiet_sender() {
    let mut cluster = Cluster::of(12).config(small_buffer).form();
    cluster.cut_off([11]);
    send_many(&mut cluster, 0, 1);
    for _ in 0..20 {
        for sender in 1..11 {
            send_many(&mut cluster, sender, 60);
        }
        cluster.pass(SECOND);
        for number in cluster.numbers() {
            let bytes = cluster.node(number).metrics().broadcast_bytes;
            assert!(bytes <= u64::from(SMALL_BUFFER), "{bytes}");
        }
    }
    let (numbers, missed) = received(&cluster, 0);
    assert_eq!((numbers.len(), missed), (12_000, vec![]));
    let retained = |sender| {
        let member = cluster.node(1).member(cluster.id(sender)).unwrap();
        member.broadcasts().count()
    };
    assert_eq!(retained(0), 1);
    assert!((2..11).map(retained).all(|held| (50..80).contains(&held)));
    cluster.heal();
    cluster.pass(30 * SECOND);
    let (numbers, missed) = received(&cluster, 11);
    let missed: u64 = missed.iter().map(|(first, last)| last - first + 1).sum();
    assert!(missed > 0 && numbers.len() > 5000);
    assert_eq!(u64::try_from(numbers.len()).unwrap() + missed, 12_001);
}

#[test]
#[ignore = "long"]
fn order_holds_while_a_member_without_the_channel_comes_and_goes() {
    let mut cluster = Cluster::of(5).form();
    cluster.disturb(Scope::Everywhere, Effect::Loss(0.3));
    let mut sent = 0;
    for omitted in [&[Capability::BroadcastChannel][..], &[]].repeat(2) {
        cluster.restart_without(4, omitted);
        for _ in 0..30 {
            send_many(&mut cluster, 0, 1);
            sent += 1;
            cluster.pass(100 * MILLI);
        }
    }
    cluster.heal();
    cluster.pass(10 * SECOND);
    assert_received(&cluster, 1..4, sent);
    let sender = cluster.node(1).member(cluster.id(0)).unwrap();
    assert!((30..90).contains(&sender.logged_broadcasts().count()));
    assert!(sender.broadcasts().map(|it| it.number).eq(1..=sent));
}

#[test]
fn a_broadcast_in_the_log_waits_for_earlier_ones_on_the_channel() {
    let mut cluster = Cluster::of(4).form();
    cluster.cut_off([1]);
    send_many(&mut cluster, 0, 2);
    cluster.restart_without(3, &[Capability::BroadcastChannel]);
    cluster.until(SECOND, |cluster| {
        let mut lacking = cluster
            .node(0)
            .members_without(Capability::BroadcastChannel);
        lacking.next().is_some()
    });
    send_many(&mut cluster, 0, 2);
    cluster.pass(2 * SECOND);
    cluster.heal();
    cluster.pass(5 * SECOND);
    assert_received(&cluster, 1..3, 4);
}

#[test]
fn beyond_the_limits_of_the_log_the_error_names_the_member_without_the_channel() {
    let mut cluster = Cluster::of(3).form();
    cluster.restart_without(2, &[Capability::BroadcastChannel]);
    cluster.pass(SECOND);
    let refused = (0..100).find_map(|_| send(&mut cluster, 0).err());
    let Some(CommandError::MissingCapability {
        capability, member, ..
    }) = refused
    else {
        panic!("{refused:?}");
    };
    assert_eq!(
        (capability, member),
        (Capability::BroadcastChannel, cluster.id(2))
    );
    cluster.restart_without(2, &[]);
    cluster.pass(2 * SECOND);
    send_many(&mut cluster, 0, 100);
}

#[test]
fn broadcasts_just_before_a_leave_or_during_a_join_arrive() {
    let mut cluster = Cluster::of(5).form();
    let newcomer = cluster.add("newcomer");
    cluster.start(newcomer);
    send_many(&mut cluster, newcomer, 3);
    cluster.pass(3 * SECOND);
    cluster.cut_off([4]);
    send_many(&mut cluster, newcomer, 500);
    cluster.leave(newcomer);
    cluster.pass(5 * SECOND);
    cluster.heal();
    cluster.pass(15 * SECOND);
    assert_received(&cluster, 0..5, 503);
}

#[test]
#[ignore = "long"]
fn broadcasts_are_repaired_across_datacenters_and_nat() {
    let nat = Shape::nat(Nat::SYMMETRIC);
    for options in [
        (Cluster::of(8).datacenters(&[4, 4]))
            .each(|number, config| config.bridge = number % 4 == 1),
        Cluster::of(8).datacenters(&[4, 4]).gateways(0..4),
        Cluster::of(8).shape(0, nat).shape(6, nat),
    ] {
        let mut cluster = options.form();
        cluster.cut_off(4..8);
        send_many(&mut cluster, 0, 100);
        cluster.pass(2 * SECOND);
        cluster.heal();
        cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
        send_many(&mut cluster, 0, 100);
        cluster.pass(10 * SECOND);
        assert_received(&cluster, 1..8, 200);
    }
}

#[test]
fn a_large_backlog_does_not_overflow_the_event_queue() {
    let short = |config: &mut Config| config.event_queue = 64;
    let mut cluster = Cluster::of(2).config(short).form();
    cluster.cut_off([1]);
    send_many(&mut cluster, 0, 1);
    cluster.pass(100 * MILLI);
    cluster.heal();
    send_many(&mut cluster, 0, 500);
    cluster.pass(2 * SECOND);
    assert_received(&cluster, [1], 501);
}

#[test]
fn the_cluster_is_idle_again_once_the_broadcasts_have_expired() {
    let brief = |config: &mut Config| config.broadcast_ttl = 2 * SECOND;
    let mut cluster = Cluster::of(4).config(brief).form();
    let idle_datagrams = |cluster: &mut Cluster| {
        cluster.pass(20 * SECOND);
        let before = cluster.traffic();
        cluster.pass(MINUTE);
        cluster.traffic().since(before).datagrams_out
    };
    let before = idle_datagrams(&mut cluster);
    send_many(&mut cluster, 0, 50);
    let after = idle_datagrams(&mut cluster);
    // Rounds are jittered, so the counts differ slightly.
    assert!(after <= before + before / 50, "{after} after {before}");
    for number in cluster.numbers() {
        assert_eq!(cluster.node(number).metrics().broadcast_bytes, 0);
    }
}

#[test]
#[ignore = "long"]
fn forged_numbers_neither_grow_memory_nor_silence_the_sender() {
    let mut cluster = Cluster::of(2).config(small_buffer).form();
    let sender = Known::of(cluster.node(0), 0);
    for n in 1..400 {
        let push = Body::from(7, 7).broadcast_push().stream(sender, n << 40);
        cluster.forge(1, &push.broadcast(&[0; 1000]));
        cluster.pass(MILLI);
    }
    let metrics = cluster.node(1).metrics();
    assert!(metrics.broadcasts_evicted > 0 && metrics.broadcast_bytes <= u64::from(SMALL_BUFFER));
    send_many(&mut cluster, 0, 5);
    cluster.pass(MINUTE);
    send_many(&mut cluster, 0, 5);
    cluster.pass(70 * SECOND);
    assert_received(&cluster, [1], 10);
    assert_eq!(cluster.node(1).metrics().broadcast_bytes, 0);
}

#[test]
fn only_a_member_at_its_own_address_is_sent_retained_broadcasts() {
    let mut cluster = Loopback::formed(2, |_| ());
    let (name, payload) = (key("news"), value("x".repeat(900)));
    cluster.command(0, Command::Broadcast { name, payload });
    cluster.pass(SECOND);
    let (sender, member) = (Known::of(cluster.node(0), 0), Known::of(cluster.node(1), 0));
    let request = Body::from(member.origin, member.generation).broadcast_request(sender);
    let request = cluster.framed(&request);
    for (from, is_served) in [(address(9), false), (address(1), true)] {
        let longest = cluster.give(0, |node, now| {
            node.handle_datagram(now, from, &request);
            let mut buffer = [0; 1400];
            let lengths =
                core::iter::from_fn(|| Some(node.poll_transmit(now, &mut buffer)?.payload.len()));
            lengths.max()
        });
        assert_eq!(longest.flatten() > Some(request.len()), is_served, "{from}");
    }
}
