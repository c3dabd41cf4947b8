//! Broadcast latency, recipients and expiry. Every simulated world checks order and deduplication
//! itself.

use core::time::Duration;

use conformance::sim::network::{Effect, Scope};
use conformance::testkit::{Cluster, MILLI, Options, SECOND, key, value};
use gossip_core::{
    Capability, Command, CommandError, Config, Dissemination, Event, Generation, Status,
};

/// A cluster whose broadcasts expire after half a minute.
fn short_ttl(nodes: usize) -> Options {
    Cluster::of(nodes).config(|config| config.broadcast_ttl = 30 * SECOND)
}

/// How broadcasts travel.
#[derive(Clone, Copy, Debug)]
enum Path {
    Channel,
    /// In the member logs, because the first node lacks the channel.
    Log,
}

const PATHS: [Path; 2] = [Path::Channel, Path::Log];

impl Path {
    fn form(self, options: Options) -> Cluster {
        println!("path: {self:?}");
        let mut cluster = options.form();
        if matches!(self, Self::Log) {
            cluster.restart_without(0, &[Capability::BroadcastChannel]);
            cluster.pass(5 * SECOND);
            cluster.take_events();
        }
        cluster
    }
}

/// Starts one more node, which cannot join until the network is healed.
fn start_cut_off(cluster: &mut Cluster) {
    let number = cluster.add("newcomer");
    cluster.cut_off([number]);
    cluster.start(number);
}

/// Broadcast deliveries: the elapsed time, the receiver, the start of the sender's incarnation, and
/// the payload.
type Deliveries = Vec<(Duration, usize, Generation, String)>;

fn run(cluster: &mut Cluster, time: Duration) -> Deliveries {
    let begins = cluster.world.now();
    cluster.take_events();
    cluster.pass(time);
    let delivered = cluster.take_events().into_iter();
    let delivered = delivered.filter_map(|delivered| match delivered.event {
        Event::Broadcast {
            incarnation_start: incarnation,
            payload,
            ..
        } => {
            let payload = String::from_utf8_lossy(payload.as_bytes()).into_owned();
            Some((
                delivered.at.since(begins),
                delivered.by,
                incarnation,
                payload,
            ))
        }
        _ => None,
    });
    delivered.collect()
}

fn try_broadcast(cluster: &mut Cluster, payload: &str) -> Result<(), CommandError> {
    let (name, payload) = (key("n"), value(payload));
    cluster.ask(0, Command::Broadcast { name, payload })
}

fn readers(delivered: &Deliveries) -> Vec<usize> {
    let mut readers: Vec<usize> = delivered.iter().map(|(_, reader, ..)| *reader).collect();
    readers.sort_unstable();
    readers
}

#[test]
#[ignore = "long"]
fn a_broadcast_reaches_all_others_at_once_or_within_a_few_rounds() {
    for path in PATHS {
        for (dissemination, limit) in [
            (Dissemination::Eager, 60 * MILLI),
            (Dissemination::Periodic, 5 * SECOND),
        ] {
            let pushes = |config: &mut Config| config.dissemination = dissemination;
            let mut cluster = path.form(short_ttl(30).config(pushes));
            cluster.broadcast(7, "news", "hello");
            let delivered = run(&mut cluster, 10 * SECOND);
            let expected: Vec<usize> = (0..30).filter(|number| *number != 7).collect();
            assert_eq!(readers(&delivered), expected);
            assert!(
                delivered.iter().all(|(after, ..)| *after <= limit),
                "{delivered:?}"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn a_partitioned_node_gets_a_broadcast_later_unless_it_has_expired() {
    for path in PATHS {
        for (seconds, expected) in [(20, vec!["one", "two"]), (50, vec![])] {
            let mut cluster = path.form(short_ttl(5));
            cluster.cut_off([4]);
            cluster.broadcast(0, "news", "one");
            cluster.broadcast(0, "news", "two");
            let delivered = run(&mut cluster, seconds * SECOND);
            assert_eq!(readers(&delivered), [1, 1, 2, 2, 3, 3]);
            cluster.heal();
            let delivered = run(&mut cluster, 30 * SECOND);
            let payloads: Vec<&str> = delivered
                .iter()
                .map(|(.., payload)| payload.as_str())
                .collect();
            assert_eq!(payloads, expected, "after {seconds} s");
        }
    }
}

#[test]
fn a_new_member_gets_only_unexpired_broadcasts() {
    for path in PATHS {
        let mut cluster = path.form(short_ttl(3));
        start_cut_off(&mut cluster);
        cluster.broadcast(0, "news", "early");
        run(&mut cluster, 25 * SECOND);
        cluster.broadcast(0, "news", "late");
        run(&mut cluster, 10 * SECOND);
        cluster.heal();
        let delivered = run(&mut cluster, 10 * SECOND);
        assert_eq!(readers(&delivered), [3]);
        assert!(delivered.iter().all(|(.., payload)| payload == "late"));
    }
}

/// A crashed sender cannot expire its broadcasts, so a new member uses its own clock.
#[test]
#[ignore = "long"]
fn a_new_member_gets_no_expired_broadcast_of_a_crashed_sender() {
    for path in PATHS {
        for (seconds, expected) in [(10, vec![3]), (120, vec![])] {
            let mut cluster = path.form(short_ttl(3));
            start_cut_off(&mut cluster);
            cluster.broadcast(2, "news", "last words");
            run(&mut cluster, SECOND);
            cluster.crash(2);
            run(&mut cluster, seconds * SECOND);
            cluster.heal();
            let delivered = run(&mut cluster, 10 * SECOND);
            assert_eq!(readers(&delivered), expected, "after {seconds} s");
        }
    }
}

#[test]
#[ignore = "long"]
fn expired_broadcasts_leave_no_state() {
    for path in PATHS {
        let mut cluster = path.form(short_ttl(5));
        let state = |cluster: &Cluster| {
            let metrics = cluster.node(3).metrics();
            metrics.state_bytes + metrics.broadcast_bytes
        };
        let before = state(&cluster);
        for batch in 0..20 {
            for number in 0..10 {
                cluster.broadcast(0, "news", format!("number {batch}.{number}"));
            }
            run(&mut cluster, 5 * SECOND);
        }
        assert!(state(&cluster) > before + 1000);
        run(&mut cluster, 40 * SECOND);
        assert!(state(&cluster) < before + 100, "{} bytes", state(&cluster));
        cluster.assert_converged();
        for number in 0..5 {
            let held = cluster
                .node(number)
                .members()
                .map(|member| member.broadcasts().count());
            assert_eq!(held.sum::<usize>(), 0);
        }
    }
}

/// A node that restarts with a slow clock must raise its generation above the previous one, and
/// rewrites its log. That must not deliver a broadcast twice.
#[test]
#[ignore = "long"]
fn raising_the_generation_does_not_repeat_broadcasts() {
    for path in PATHS {
        let mut cluster = path.form(short_ttl(5));
        let remembered = cluster.node(4).generation();
        cluster.cut_off([4]);
        cluster.crash(4);
        cluster.set_clock(4, -50_000);
        cluster.start(4);
        let born = cluster.node(4).generation();
        assert!(born < remembered);
        cluster.broadcast(4, "news", "early");
        run(&mut cluster, 5 * SECOND);
        cluster.heal();
        let delivered = run(&mut cluster, 15 * SECOND);
        assert!(cluster.node(4).generation() > remembered);
        assert_eq!(readers(&delivered), [0, 1, 2, 3]);
        for payload in ["after", "and again"] {
            cluster.broadcast(4, "news", payload);
            let delivered = run(&mut cluster, 5 * SECOND);
            assert_eq!(readers(&delivered), [0, 1, 2, 3]);
            assert!(
                delivered
                    .iter()
                    .all(|(_, _, incarnation, _)| *incarnation == born)
            );
        }
        cluster.assert_converged();
    }
}

#[test]
fn a_broadcast_arrives_although_the_senders_clock_is_an_hour_behind() {
    for path in PATHS {
        let mut cluster = path.form(short_ttl(4));
        cluster.set_clock(2, -3_600_000);
        cluster.broadcast(2, "news", "hello");
        assert_eq!(readers(&run(&mut cluster, 5 * SECOND)), [0, 1, 3]);
    }
}

/// A node that had marked the sender down relies on the broadcast's expiry time, which the sender
/// corrects for its own clock error.
#[test]
#[ignore = "long"]
fn a_broadcast_from_a_slow_clock_reaches_nodes_that_marked_the_sender_down() {
    for path in PATHS {
        let mut cluster = path.form(short_ttl(4));
        cluster.pass(60 * SECOND);
        cluster.set_clock(2, -3_600_000);
        cluster.isolate([2]);
        cluster.pass(10 * SECOND);
        assert_eq!(cluster.status(0, 2), Some(Status::Down));
        cluster.broadcast(2, "news", "hello");
        cluster.heal();
        assert_eq!(readers(&run(&mut cluster, 5 * SECOND)), [0, 1, 3]);
    }
}

#[test]
#[ignore = "long"]
fn a_full_log_refuses_broadcasts_until_some_expire() {
    let roomy = |config: &mut Config| {
        config.broadcast_ttl = 30 * SECOND;
        config.max_state = 64 << 10;
    };
    let mut cluster = Path::Log.form(Cluster::of(2).config(roomy));
    let mut accepted = 0;
    while try_broadcast(&mut cluster, "x") == Ok(()) {
        accepted += 1;
    }
    assert_eq!(accepted, gossip_core::MAX_BROADCASTS);
    assert_eq!(run(&mut cluster, 5 * SECOND).len(), accepted);
    run(&mut cluster, 30 * SECOND);
    assert_eq!(try_broadcast(&mut cluster, "x"), Ok(()));
    assert_eq!(run(&mut cluster, 5 * SECOND).len(), 1);
}

#[test]
fn both_paths_have_the_same_size_limit() {
    for path in PATHS {
        let mut cluster = path.form(short_ttl(2));
        let (long, legal) = ("x".repeat(1024), "x".repeat(900));
        let refused = try_broadcast(&mut cluster, &long).unwrap_err();
        assert!(refused.to_string().contains("shorten"), "{refused}");
        assert_eq!(try_broadcast(&mut cluster, &legal), Ok(()));
        assert_eq!(run(&mut cluster, 5 * SECOND).len(), 1);
    }
}

/// A cache invalidation workload, with one broadcast per write.
#[test]
#[ignore = "long"]
fn hundreds_of_broadcasts_a_second_reach_all_within_a_second() {
    for path in PATHS {
        let brief = |config: &mut Config| {
            config.broadcast_ttl = SECOND;
            config.max_state = 64 << 10;
        };
        let mut cluster = path.form(Cluster::of(8).config(brief));
        cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
        let (each, seconds) = (250, 3);
        cluster.take_events();
        for number in 0..each * seconds {
            cluster.broadcast(0, "forget", number.to_string());
            cluster.pass(SECOND / each);
        }
        cluster.pass(SECOND);
        let heard = cluster.count_events(|event| matches!(event, Event::Broadcast { .. }));
        assert_eq!(heard, 7 * usize::try_from(each * seconds).unwrap());
    }
}

/// The sender has yet to learn its cluster, so the broadcast is in its log.
#[test]
fn a_broadcast_survives_a_partition_in_which_all_clocks_are_ahead() {
    let mut cluster = Cluster::of(1).spare(2).seeds([1]).start();
    cluster.start(2);
    cluster.pause(2);
    cluster.broadcast(0, "topic", "payload");
    cluster.start(1);
    cluster.pass(5 * SECOND);
    for node in [1, 2] {
        cluster.break_link(0, node);
        cluster.break_link(node, 0);
        cluster.set_clock(node, 3_600_000);
    }
    cluster.resume(2);
    cluster.pass(20 * SECOND);
    cluster.heal();
    cluster.set_clock(1, 0);
    cluster.set_clock(2, 0);
    cluster.pass(20 * SECOND);
    assert!(cluster.has_emitted(2, |event| matches!(event, Event::Broadcast { .. })));
}

#[test]
fn a_broadcast_survives_a_newcomer_and_its_seed_both_being_an_hour_ahead() {
    let mut cluster = Cluster::of(1).spare(2).seeds([1]).start();
    cluster.start(2);
    cluster.pause(2);
    cluster.broadcast(0, "topic", "payload");
    cluster.start(1);
    cluster.pass(5 * SECOND);
    cluster.break_link(0, 2);
    cluster.set_clock(1, 3_600_000);
    cluster.set_clock(2, 3_600_000);
    cluster.resume(2);
    cluster.pass(2 * SECOND);
    cluster.heal();
    cluster.set_clock(1, 0);
    cluster.set_clock(2, 0);
    cluster.pass(20 * SECOND);
    assert!(cluster.has_emitted(2, |event| matches!(event, Event::Broadcast { .. })));
}
