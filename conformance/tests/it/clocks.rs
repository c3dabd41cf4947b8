//! Wrong wall clocks. A skewed node emits `OwnClockDeviates`, its peers emit `ClockSkew`, and it
//! recovers once its clock is corrected.

use std::assert_matches;
use std::time::Duration;

use conformance::forge::{Body, Known, item};
use conformance::sim::{Durability, Scrutiny};
use conformance::testkit::{Cluster, Loopback, MILLI, SECOND, forger, key, stamp, value};
use gossip_core::{
    AtomicBatch, ClockDeviation, Command, CommandError, Config, Event, Policy, Status,
};

const HOUR: i64 = 3_600_000;

fn put(name: &str, text: &str) -> Command {
    Command::Put {
        key: key(name),
        value: value(text),
        policy: Policy::LastWriteWins,
        lifetime: None,
    }
}

/// Whether every node reads this value for a key.
fn all_read(cluster: &Cluster, name: &str, text: &str) -> bool {
    let numbers: Vec<usize> = cluster.numbers().collect();
    numbers.iter().all(|n| cluster.read(*n, name) == [text])
}

/// Whether every node sees every other node as up.
fn is_whole(cluster: &Cluster) -> bool {
    let numbers: Vec<usize> = cluster.numbers().collect();
    cluster.show(|_, _| Status::Up).is_ok() && cluster.is_whole(&numbers)
}

fn deviates(event: &Event) -> bool {
    matches!(event, Event::OwnClockDeviates { .. })
}

fn is_skew(event: &Event) -> bool {
    matches!(event, Event::ClockSkew { .. })
}

/// A clock steps ahead while its node tries to write, and then back. Later writes replicate without
/// a restart.
#[test]
#[ignore = "long"]
fn writes_replicate_again_after_a_clock_steps_ahead_and_back() {
    for ahead in [2 * HOUR, 90_000] {
        let step_clock = || {
            let mut cluster = Cluster::of(6).form();
            cluster.pass(30 * SECOND);
            cluster.put(0, "before", "0");
            cluster.take_events();
            cluster.set_clock(0, ahead);
            cluster
        };
        // The step shows at once unless the node lacks samples of most peers (rule C2).
        let mut runs = super::draws::each_draw(3, step_clock);
        let mut cluster = runs
            .find(|it| it.has_emitted(0, deviates))
            .expect("at once");
        for step in 0..10 {
            let refused = cluster.ask(0, put("meanwhile", "1"));
            assert_matches!(
                refused,
                Err(CommandError::ClockAhead { .. }),
                "{ahead}, {step}: {refused:?}"
            );
            cluster.pass(SECOND);
        }
        cluster.set_clock(0, 0);
        for (number, name) in ["a", "b", "c"].into_iter().enumerate() {
            let now = cluster.now();
            cluster.put(0, name, "2");
            cluster.until(5 * SECOND, |cluster| all_read(cluster, name, "2"));
            let took = cluster.now() - now;
            assert!(took < SECOND, "{ahead}, {number}: {took:?}");
        }
        cluster.put(3, "a", "3");
        cluster.until(5 * SECOND, |cluster| all_read(cluster, "a", "3"));
        cluster.pass(10 * SECOND);
        cluster.assert_maps_agree();
        assert_eq!(cluster.count_events(deviates), 1);
        assert_eq!(
            cluster.count_events(|event| *event == Event::OwnClockAgrees),
            1
        );
        assert_eq!(cluster.downs().len(), 0);
    }
}

/// A node that has been isolated long enough to forget its peers' clocks writes with future stamps.
#[test]
#[ignore = "long"]
fn writes_with_future_stamps_replicate_and_can_be_replaced() {
    for foreign in [false, true] {
        let mut cluster = Cluster::of(6).form();
        cluster.put(0, "k", "old");
        cluster.put(0, "other", "old");
        cluster.pass(5 * SECOND);
        let apart: Vec<usize> = if foreign { vec![0, 1] } else { vec![0] };
        cluster.cut_off(apart.iter().copied());
        cluster.pass(15 * 60 * SECOND);
        for n in &apart {
            cluster.set_clock(*n, 2 * HOUR);
        }
        // Wait until the isolated nodes have learned that their clocks agree.
        cluster.pass(60 * SECOND);
        for round in 0..20 {
            cluster.put(0, "k", format!("new {round}"));
            cluster.put(0, &format!("k{round}"), "x");
            cluster.pass(SECOND);
        }
        cluster.delete(0, "other");
        cluster.pass(SECOND);
        cluster.heal();
        cluster.pass(90 * SECOND);
        cluster.assert_all_read("k", &["new 19"]);
        cluster.put(4, "k3", "replaced");
        cluster.delete(4, "k4");
        if !foreign {
            assert!(cluster.has_emitted(0, deviates));
        }
        for n in &apart {
            cluster.set_clock(*n, 0);
        }
        cluster.until(60 * SECOND, |cluster| all_read(cluster, "k", "new 19"));
        cluster.put(0, "later", "x");
        cluster.until(10 * SECOND, |cluster| all_read(cluster, "later", "x"));
        cluster.pass(30 * SECOND);
        cluster.assert_all_read("other", &[]);
        cluster.assert_all_read("k7", &["x"]);
        cluster.assert_all_read("k3", &["replaced"]);
        cluster.assert_all_read("k4", &[]);
        cluster.assert_maps_agree();
        assert!(is_whole(&cluster));
    }
}

#[test]
#[ignore = "long"]
fn a_write_replaces_more_future_writes_than_one_datagram_can_list() {
    const NODES: usize = 90;
    let mut cluster = Cluster::of(NODES).form();
    (0..NODES).for_each(|n| cluster.set_clock(n, HOUR));
    cluster.pass(90 * SECOND);
    (0..NODES).for_each(|n| cluster.put(n, "k", "ahead"));
    cluster.pass(5 * SECOND);
    (0..NODES).for_each(|n| cluster.set_clock(n, 0));
    cluster.pass(90 * SECOND);
    cluster.put(0, "k", "now");
    cluster.until(10 * SECOND, |cluster| all_read(cluster, "k", "now"));
}

/// A node starts with a fast clock. It emits `OwnClockDeviates`, and its peers report its id and
/// address. It joins without a restart once its clock is corrected.
#[test]
#[ignore = "long"]
fn a_node_that_starts_with_a_fast_clock_reports_it_and_joins_once_corrected() {
    for (late, together) in [(vec![5], false), (vec![4, 5], false), (vec![4, 5], true)] {
        let mut cluster = Cluster::of(6).form();
        cluster.put(0, "k", "0");
        cluster.pass(5 * SECOND);
        for n in &late {
            cluster.crash(*n);
        }
        cluster.pass(20 * SECOND);
        cluster.take_events();
        for n in &late {
            cluster.set_clock(*n, HOUR);
            cluster.start(*n);
        }
        cluster.pass(10 * SECOND);
        for n in &late {
            let own = cluster
                .events()
                .iter()
                .find_map(|emitted| match emitted.event {
                    Event::OwnClockDeviates { by } if emitted.by == *n => Some(by),
                    _ => None,
                });
            let Some(ClockDeviation::Ahead(by)) = own else {
                panic!("{n} reported {own:?}");
            };
            assert!(by.abs_diff(Duration::from_hours(1)) < 3 * SECOND, "{by:?}");
            let id = cluster.id(*n);
            let where_it_is = cluster.node(*n).member(id).unwrap().address();
            let names = |event: &Event| match event {
                Event::ClockSkew {
                    id: of, address, ..
                } => *of == id && *address == Some(where_it_is),
                _ => false,
            };
            assert!(cluster.has_emitted(1, names));
        }
        let refused = cluster.ask(5, put("k", "1"));
        assert_matches!(refused, Err(CommandError::ClockAhead { .. }));
        cluster.set(5, "role", "db");
        for n in &late {
            cluster.set_clock(*n, 0);
            if !together {
                cluster.pass(20 * SECOND);
            }
        }
        cluster.until(20 * SECOND, is_whole);
        cluster.put(5, "k", "1");
        cluster.until(5 * SECOND, |cluster| all_read(cluster, "k", "1"));
        cluster.pass(10 * SECOND);
        assert_eq!(cluster.attribute(1, 5, "role").as_deref(), Some("db"));
        cluster.assert_maps_agree();
        cluster.assert_converged();
    }
}

/// A node starts with a slow clock. It refuses its peers and reports why, at most once a minute for
/// each peer.
#[test]
#[ignore = "long"]
fn a_node_that_starts_with_a_slow_clock_reports_it_and_joins_once_corrected() {
    let mut cluster = Cluster::of(8).spare(1).form();
    cluster.put(0, "k", "0");
    cluster.set_clock(8, -HOUR);
    cluster.start(8);
    cluster.pass(60 * SECOND);
    let behind = |event: &Event| {
        matches!(event, Event::OwnClockDeviates { by: ClockDeviation::Behind(by) }
            if by.abs_diff(Duration::from_hours(1)) < 3 * SECOND)
    };
    assert!(cluster.has_emitted(8, behind));
    let skews = cluster.events().iter();
    let skews = skews.filter(|emitted| emitted.by == 8 && is_skew(&emitted.event));
    assert!(skews.count() <= 16, "once a minute for each member");
    let late = cluster.id(8);
    let names = |event: &Event| matches!(event, Event::ClockSkew { id, by: ClockDeviation::Behind(_), .. } if *id == late);
    assert!(
        (0..8).any(|n| cluster.has_emitted(n, names)),
        "its peers report it"
    );
    cluster.set_clock(8, 0);
    cluster.until(10 * SECOND, is_whole);
    cluster.until(5 * SECOND, |cluster| all_read(cluster, "k", "0"));
    cluster.put(8, "k", "1");
    cluster.until(5 * SECOND, |cluster| all_read(cluster, "k", "1"));
}

/// A correct clock that is wrongly set back must not cause a new generation.
#[test]
fn a_wrong_backward_clock_step_changes_no_generation() {
    let mut cluster = Cluster::of(5).form();
    cluster.put(0, "k", "0");
    cluster.pass(30 * SECOND);
    let generations = |cluster: &Cluster| -> Vec<_> {
        let numbers = cluster.numbers();
        numbers.map(|n| cluster.node(n).generation()).collect()
    };
    let before = generations(&cluster);
    let writes = cluster.node(0).map().writes();
    cluster.set_clock(0, -2 * HOUR);
    cluster.put(0, "k", "1");
    cluster.pass(10 * SECOND);
    assert!(cluster.has_emitted(0, deviates));
    assert!(all_read(&cluster, "k", "1"), "its stamps keep increasing");
    cluster.set_clock(0, 0);
    cluster.pass(10 * SECOND);
    assert_eq!(generations(&cluster), before);
    assert_eq!(cluster.node(0).map().writes(), writes);
    assert!(is_whole(&cluster));
    assert_eq!(cluster.downs().len(), 0);
}

/// A few wrong clocks do not make a correct one appear wrong.
#[test]
#[ignore = "long"]
fn a_minority_of_wrong_clocks_does_not_affect_the_others() {
    let mut cluster = Cluster::of(7).form();
    for n in [0, 1, 2] {
        cluster.set_clock(n, 2 * HOUR);
    }
    cluster.pass(120 * SECOND);
    for n in cluster.numbers() {
        assert_eq!(cluster.has_emitted(n, deviates), n < 3, "n{n}");
    }
    for n in [3, 4, 5, 6] {
        cluster.put(n, "k", "1");
    }
}

/// Small steps in both directions, such as NTP makes, are not reported.
#[test]
#[ignore = "long"]
fn clock_drift_and_small_corrections_emit_no_event() {
    let mut cluster = Cluster::of(4)
        .config(|config: &mut Config| config.max_clock_skew = 60 * SECOND)
        .form();
    for step in 0..60 {
        // The clock gains 1 %, and is corrected periodically.
        cluster.set_clock(0, (step % 20) * 100);
        cluster.put(0, "k", step.to_string());
        cluster.pass(10 * SECOND);
        assert!(all_read(&cluster, "k", &step.to_string()));
    }
    assert_eq!(
        cluster.count_events(|event| deviates(event) || is_skew(event)),
        0
    );
}

/// Clock readings from unvalidated senders are ignored, and one of the wrong length is malformed.
#[test]
fn forged_clock_readings_are_ignored() {
    let mut cluster = Loopback::formed(3, |_| {});
    let later = stamp(2 * 3_600_000) >> 16;
    let known = Known::of(cluster.node(1), 0);
    for id in [1, 2, 3, 4, 5, 6, 7, 8, 9, known.origin] {
        let whose = Body::from(id, known.generation);
        cluster.forge(&whose.exchange(1, 7).clock(later));
    }
    let short = forger().exchange(1, 7).byte(item::CLOCK).bytes(&[1]);
    cluster.forge(&short);
    assert_eq!(cluster.node(0).metrics().dropped.malformed, 1);
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.count_events(deviates), 0);
    assert!(cluster.node(0).metrics().clock_ahead_ms.abs() < 2000);
    assert!(cluster.is_converged());
}

/// In a small datacenter, a node that is not a bridge samples few clocks, however large the cluster
/// is.
#[test]
#[ignore = "long"]
fn a_node_with_few_peers_still_detects_that_its_clock_is_wrong() {
    for is_bridge in [false, true] {
        let options = Cluster::of(24).datacenters(&[4, 4, 4, 4, 4, 4]);
        // A node also exchanges with its seeds, so use only one.
        let mut cluster = options.seeds([0]).form();
        // Wait until the clock samples from joining have expired.
        cluster.pass(900 * SECOND);
        let first: Vec<usize> = (0..4).collect();
        let seen = |n: &usize| {
            let member = cluster.node(*n).member(cluster.id(*n));
            member.is_some_and(|own| own.is_bridge() == is_bridge)
        };
        let wrong = first.into_iter().find(seen).unwrap();
        cluster.set_clock(wrong, 2 * HOUR);
        assert!(cluster.has_emitted(wrong, deviates), "bridge: {is_bridge}");
        let refused = cluster.ask(wrong, put("k", "1"));
        assert_matches!(refused, Err(CommandError::ClockAhead { .. }));
        cluster.set_clock(wrong, 0);
        cluster.put(wrong, "k", "1");
        cluster.until(10 * SECOND, |cluster| all_read(cluster, "k", "1"));
    }
}

/// A TTL follows the majority of clocks, not a single one.
#[test]
#[ignore = "long"]
fn a_temporarily_fast_clock_expires_no_value() {
    let day = 24 * 3600 * SECOND;
    let put = |text: &str, policy, lifetime| Command::Put {
        key: key("k"),
        value: value(text),
        policy,
        lifetime,
    };
    let mut cluster = Cluster::of(5).form();
    cluster.cut_off([0]);
    cluster.command(0, put("one", Policy::LastWriteWins, None));
    cluster.pass(MILLI);
    cluster.command(1, put("two", Policy::LastWriteWins, Some(day)));
    cluster.heal();
    cluster.pass(60 * SECOND);
    cluster.assert_all_read("k", &["two"]);
    for ahead in [30 * 24 * HOUR, 2 * HOUR] {
        cluster.set_clock(4, ahead);
        cluster.pass(10 * SECOND);
        cluster.assert_all_read("k", &["two"]);
        cluster.set_clock(4, 0);
        cluster.pass(60 * SECOND);
        cluster.assert_all_read("k", &["two"]);
    }
    let half_an_hour = 1800 * SECOND;
    cluster.command(2, put("three", Policy::LastWriteWins, Some(half_an_hour)));
    cluster.pass(5 * SECOND);
    cluster.assert_all_read("k", &["three"]);
    cluster.assert_maps_agree();
}

/// Either the writer's clock was a year ahead, or all clocks are now a year behind.
#[test]
#[ignore = "long"]
fn a_value_with_a_future_stamp_expires_after_its_ttl() {
    let year = 365 * 24 * HOUR;
    for (then, now) in [(year, 0), (0, -year)] {
        let mut cluster = Cluster::of(3).form();
        (0..3).for_each(|n| cluster.set_clock(n, then));
        cluster.pass(60 * SECOND);
        let lease = Command::Put {
            key: key("k"),
            value: value("v"),
            policy: Policy::LastWriteWins,
            lifetime: Some(100 * SECOND),
        };
        cluster.command(0, lease);
        cluster.pass(SECOND);
        (0..3).for_each(|n| cluster.set_clock(n, now));
        cluster.pass(98 * SECOND);
        cluster.assert_all_read("k", &["v"]);
        cluster.pass(5 * SECOND);
        cluster.assert_all_read("k", &[]);
        cluster.restart(2);
        cluster.pass(10 * SECOND);
        cluster.assert_all_read("k", &[]);
        cluster.assert_maps_agree();
    }
}

/// After a power cut, all hosts start with clocks that are far behind. One of them had missed a
/// delete.
#[test]
#[ignore = "long"]
fn a_full_restart_with_slow_clocks_resurrects_no_deleted_key() {
    let mut cluster = Cluster::of(4)
        .disks(Durability::Synced)
        .config(|config| config.gc_grace = 60 * SECOND)
        .form();
    cluster.put(3, "deleted", "v");
    cluster.put(3, "kept", "v");
    cluster.pass(5 * SECOND);
    cluster.crash(3);
    cluster.delete(0, "deleted");
    cluster.pass(120 * SECOND);
    (0..3).for_each(|n| cluster.crash(n));
    for n in 0..4 {
        cluster.set_clock(n, -24 * HOUR);
        cluster.start(n);
    }
    for text in ["behind", "right"] {
        cluster.pass(60 * SECOND);
        cluster.put(1, "new", text);
        cluster.pass(5 * SECOND);
        cluster.assert_all_read("deleted", &[]);
        cluster.assert_all_read("kept", &["v"]);
        cluster.assert_all_read("new", &[text]);
        cluster.assert_maps_agree();
        (0..4).for_each(|n| cluster.set_clock(n, 0));
    }
}

/// The only node with a correct clock refuses the others, so it casts no votes against them and
/// appears to vouch for the crashed ones.
#[test]
fn a_corrected_node_rejoins_after_its_equally_skewed_peers_have_crashed() {
    let mut cluster = Cluster::of(5).seeds([0, 1]).start();
    for n in 1..5 {
        cluster.set_clock(n, HOUR);
        cluster.restart(n);
    }
    cluster.pass(30 * SECOND);
    (2..5).for_each(|n| cluster.crash(n));
    cluster.pass(10 * SECOND);
    cluster.set_clock(1, 0);
    cluster.until(30 * SECOND, |cluster| cluster.is_whole(&[0, 1]));
}

#[test]
fn a_node_that_knows_its_clock_is_late_refuses_a_ttl_that_peers_would_cut_short() {
    let writes = |ttl| {
        let batch = AtomicBatch::new().put_with_ttl(key("lease"), value("v"), ttl);
        let put = Command::Put {
            key: key("lease"),
            value: value("v"),
            policy: Policy::LastWriteWins,
            lifetime: Some(ttl),
        };
        [
            put,
            Command::batch(batch.clone()),
            Command::update_state(batch),
        ]
    };
    // The only peer of a late node reads by that node's clock.
    for nodes in [2, 4] {
        let mut cluster = Cluster::of(nodes).form();
        (1..nodes).for_each(|n| cluster.set_clock(n, HOUR));
        cluster.pass(30 * SECOND);
        for write in writes(300 * SECOND) {
            let result = cluster.ask(0, write);
            let is_refused = matches!(result, Err(CommandError::ClockBehind { .. }));
            assert_eq!(is_refused, nodes > 2, "{result:?}");
        }
        cluster.put(0, "plain", "v");
        cluster.until(5 * SECOND, |cluster| all_read(cluster, "plain", "v"));
        assert_eq!(all_read(&cluster, "lease", "v"), nodes == 2);
        for write in writes(86_400 * SECOND) {
            cluster.command(0, write);
        }
        cluster.set_clock(0, HOUR);
        for write in writes(300 * SECOND) {
            cluster.command(0, write);
        }
        cluster.until(5 * SECOND, |cluster| all_read(cluster, "lease", "v"));
    }
}

#[test]
#[ignore = "long"]
fn an_idle_cluster_soon_notices_that_most_clocks_were_corrected() {
    for seed in 1..=3 {
        let mut cluster = Cluster::of(20).seed(seed).form();
        (2..20).for_each(|number| cluster.set_clock(number, -45_000));
        cluster.pass(60 * SECOND);
        cluster.take_events();
        (2..20).for_each(|number| cluster.set_clock(number, 0));
        cluster.pass(12 * SECOND);
        for number in 0..20 {
            let agrees = cluster.has_emitted(number, |it| matches!(it, Event::OwnClockAgrees));
            assert!(agrees, "seed {seed}, n{number}");
        }
    }
}

/// Node 0 collects a tombstone by its fast clock. Node 2 is stopped meanwhile, and so still holds
/// the tombstone when its stamp has come to lie in the future.
#[test]
fn a_write_replaces_a_future_tombstone_that_its_node_has_collected() {
    for restarts in [false, true] {
        let options = Cluster::of(3).disks(Durability::Synced);
        let mut cluster = options.config(|it| it.gc_grace = 60 * SECOND).form();
        (0..3).for_each(|node| cluster.set_clock(node, HOUR));
        if restarts {
            cluster.crash(1);
            cluster.start(1);
        }
        cluster.pass(15 * SECOND);
        cluster.put(1, "k", "old");
        cluster.command(1, Command::Delete { key: key("k") });
        cluster.pass(5 * SECOND);
        cluster.crash(2);
        cluster.pass(70 * SECOND);
        (0..3).for_each(|node| cluster.set_clock(node, 0));
        cluster.start(2);
        if restarts {
            cluster.crash(0);
            cluster.start(0);
        }
        cluster.pass(30 * SECOND);
        cluster.put(0, "k", "new");
        cluster.pass(10 * SECOND);
        assert!(all_read(&cluster, "k", "new"), "restarts: {restarts}");
    }
}

#[test]
fn a_node_writes_again_once_its_only_peer_has_left_with_a_late_clock() {
    let mut cluster = Cluster::of(2).form();
    cluster.set_clock(0, HOUR);
    cluster.pass(10 * SECOND);
    assert!(cluster.has_emitted(0, |event| matches!(event, Event::OwnClockDeviates { .. })));
    cluster.leave(1);
    cluster.pass(5 * SECOND);
    cluster.put(0, "k", "v");
    assert!(cluster.has_emitted(0, |event| matches!(event, Event::OwnClockAgrees)));
}

fn names(cluster: &Cluster, observer: usize, wrong: usize) -> bool {
    let wrong = cluster.id(wrong);
    cluster.has_emitted(
        observer,
        |it| matches!(it, Event::ClockSkew { id, .. } if *id == wrong),
    )
}

#[test]
fn one_wrong_peer_is_named_and_stops_no_write() {
    for (ahead, steps) in [(-HOUR, true), (-HOUR, false), (HOUR, true), (HOUR, false)] {
        let mut cluster = Cluster::of(1).spare(1).form();
        if steps {
            cluster.start(1);
        }
        cluster.pass(20 * SECOND);
        cluster.set_clock(1, ahead);
        cluster.start(1);
        for _ in 0..40 {
            cluster.pass(SECOND);
            cluster.put(0, "k", "v");
        }
        assert!(names(&cluster, 0, 1), "{ahead}, {steps}");
        assert!(!cluster.has_emitted(0, deviates), "{ahead}, {steps}");
        assert!(cluster.has_emitted(1, deviates), "{ahead}, {steps}");
        if steps {
            assert_eq!(cluster.ask(1, put("k", "w")).is_err(), ahead > 0);
        }
    }
}

/// Network delay moves the samples of a constant offset across half of `max_clock_skew`, and a
/// drifting clock passes it for good. Neither shows which of two clocks is wrong.
#[test]
#[ignore = "long"]
fn two_clocks_that_differ_without_a_step_both_report_their_offset() {
    let constant = Vec::from_iter((0..60).map(|second| 29_950 + second / 6 % 2 * 100));
    let drifting = Vec::from_iter((20_000..70_000).step_by(200));
    for (offsets, sign) in [&constant, &drifting]
        .map(|it| [(it, 1), (it, -1)])
        .concat()
    {
        let mut cluster = Cluster::of(1).spare(1).form();
        cluster.pass(20 * SECOND);
        cluster.set_clock(1, sign * offsets[0]);
        cluster.start(1);
        cluster.pass(20 * SECOND);
        for offset in offsets.iter().map(|it| sign * it) {
            cluster.set_clock(1, offset);
            cluster.pass(SECOND);
            for (n, expected) in [(0, -offset), (1, offset)] {
                let read = cluster.node(n).metrics().clock_ahead_ms;
                // A sample can be ten rounds old, in which the drift adds 2 s.
                assert!(read.abs_diff(expected) < 3000, "n{n}: {read}, {expected}");
            }
        }
        assert!((0..2).all(|n| cluster.has_emitted(n, deviates)));
        assert_eq!(cluster.count_events(|it| *it == Event::OwnClockAgrees), 0);

        // A step does show it.
        cluster.set_clock(1, 0);
        cluster.pass(20 * SECOND);
        cluster.set_clock(1, sign * HOUR);
        cluster.pass(20 * SECOND);
        assert_eq!(cluster.node(0).metrics().clock_ahead_ms, 0);
    }
}

#[test]
fn late_peers_stop_no_write_once_they_are_down() {
    let mut cluster = Cluster::of(3).form();
    (1..3).for_each(|n| cluster.set_clock(n, -HOUR));
    cluster.pass(20 * SECOND);
    assert!(cluster.ask(0, put("k", "v")).is_err());
    (1..3).for_each(|n| cluster.crash(n));
    cluster.pass(30 * SECOND);
    cluster.put(0, "k", "v");
}

#[test]
#[ignore = "long"]
fn a_host_that_has_slept_writes_within_ten_intervals() {
    for (nodes, is_offline) in [(2, true), (3, false), (3, true), (12, true)] {
        let mut cluster = Cluster::of(nodes).form();
        cluster.pass(30 * SECOND);
        cluster.sleep(1);
        if is_offline {
            cluster.cut_off([1]);
        }
        cluster.pass(100 * SECOND);
        cluster.resume(1);
        assert!(cluster.has_emitted(1, deviates), "sleep looks like a step");
        cluster.pass(10 * SECOND);
        cluster.put(1, "k", "v");
        cluster.heal();
        cluster.until(60 * SECOND, |cluster| all_read(cluster, "k", "v"));
        cluster.until(SECOND, |cluster| {
            cluster.has_emitted(1, |it| *it == Event::OwnClockAgrees)
        });
    }
}

#[test]
#[ignore = "long"]
fn a_connected_node_whose_clock_is_ahead_keeps_refusing_writes() {
    for nodes in [2, 3, 16] {
        let mut cluster = Cluster::of(nodes).form();
        cluster.pass(60 * SECOND);
        cluster.set_clock(1, HOUR);
        for second in 0..40 {
            assert!(cluster.ask(1, put("k", "v")).is_err(), "{nodes}, {second}");
            cluster.pass(SECOND);
        }
    }
}

#[test]
fn clockless_members_stop_no_write_and_can_adopt_the_time() {
    const UPTIME: i64 = -1_750_000_000_000;
    let mut cluster = Cluster::of(2).spare(4).seeds([0, 1]).form();
    for n in 2..6 {
        cluster.set_clock(n, UPTIME);
        cluster.start(n);
    }
    for _ in 0..30 {
        cluster.pass(SECOND);
        cluster.put(0, "k", "v");
    }
    assert!(!cluster.has_emitted(0, deviates));
    for n in 2..6 {
        assert!(names(&cluster, 0, n) || names(&cluster, 1, n), "n{n}");
        let behind = cluster.events().iter().find_map(|it| match it.event {
            Event::OwnClockDeviates {
                by: ClockDeviation::Behind(by),
            } if it.by == n => Some(by),
            _ => None,
        });
        cluster.set_clock(
            n,
            UPTIME + i64::try_from(behind.unwrap().as_millis()).unwrap(),
        );
    }
    cluster.until(60 * SECOND, is_whole);
}

#[test]
fn a_clockless_device_that_boots_before_its_only_seed_learns_the_time() {
    let mut cluster = Cluster::of(1).spare(1).seeds([0]).form();
    cluster.crash(0);
    cluster.set_clock(1, -1_750_000_000_000);
    cluster.start(1);
    cluster.pass(20 * SECOND);
    cluster.start(0);
    cluster.until(60 * SECOND, |it| it.has_emitted(1, deviates));
}

/// A resumed node may handle its queued datagrams before it reads the wall clock. If they confirm
/// its last reading, it takes an earlier generation (rule C4), which violates no invariant.
#[test]
fn a_node_recovers_if_its_clock_is_corrected_during_a_pause() {
    // Only some seeds handle a sample first.
    let has_reset = (0..60).any(|seed| {
        let mut cluster = Cluster::of(3).seed(seed).start();
        cluster.world.set_scrutiny(Scrutiny::Views);
        // This step shows each node's own log to the invariants before any peer has it.
        (0..3).for_each(|it| cluster.set_clock(it, 0));
        cluster.pass(30 * SECOND);
        cluster.set_clock(0, -HOUR);
        cluster.pause(0);
        (1..3).for_each(|it| cluster.set_clock(it, -HOUR));
        // After a longer pause, the node ignores the queued samples (rule C2).
        cluster.pass(SECOND);
        (0..3).for_each(|it| cluster.set_clock(it, 0));
        cluster.resume(0);
        let has_reset = cluster.has_emitted(0, |it| matches!(it, Event::MemberRemoved { .. }));
        cluster.until(30 * SECOND, is_whole);
        has_reset
    });
    assert!(has_reset, "no node acted on its outdated clock");
}
