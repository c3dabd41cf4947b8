//! The hand-over of a graceful leave: what survives it, how long it takes and what it reports.

use core::time::Duration;

use conformance::sim::network::{Delay, Effect, Scope};
use conformance::sim::{Answers, Durability};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, hosts, key, value};
use gossip_core::{
    Capability, Command, Config, Event, HandOver, MessageId, NodeId, QueryId, Standing, Status,
    Targets, Value,
};

/// The duration of a leave that waits for nothing, as `Cluster::until` rounds it.
const PLAIN_LEAVE: Duration = Duration::from_millis(1100);

fn limit_uplink(cluster: &mut Cluster, node: usize, bytes_per_s: u64) {
    let buffer = 100 * MILLI;
    let effect = Effect::Bandwidth {
        bytes_per_s,
        buffer,
    };
    cluster.disturb(Scope::From(hosts([node])), effect);
}

fn fill(cluster: &mut Cluster, node: usize, keys: usize, size: usize) {
    for number in 0..keys {
        cluster.put(node, &format!("k{number}"), vec![b'v'; size]);
    }
}

fn keys(cluster: &Cluster, node: usize, of: usize) -> usize {
    let node = cluster.node(node);
    let is_held = |number: &usize| node.get(&key(&format!("k{number}"))).is_some();
    (0..of).filter(is_held).count()
}

/// Waits for the end of a leave. Returns its outcome and the time that passed.
fn finish(cluster: &mut Cluster, node: usize) -> (HandOver, Duration) {
    let has_left = |cluster: &Cluster| cluster.node(node).standing() == Standing::Left;
    let took = cluster.until(Config::lan().leave_timeout + 2 * SECOND, has_left);
    let outcome = cluster.node(node).hand_over().unwrap();
    let is_reported =
        cluster.has_emitted(node, |it| matches!(it, Event::HandOverIncomplete { .. }));
    assert_eq!(is_reported, matches!(outcome, HandOver::Incomplete(_)));
    (outcome, took)
}

fn leave(cluster: &mut Cluster, node: usize) -> (HandOver, Duration) {
    cluster.leave(node);
    finish(cluster, node)
}

const fn lacks_map(outcome: HandOver) -> bool {
    matches!(outcome, HandOver::Incomplete(lost) if lost.map && !lost.broadcasts)
}

#[test]
#[ignore = "long"]
fn a_leave_waits_until_a_peer_has_the_writes() {
    for (count, size, loss) in [(3, 100_000, 0.0), (600, 500, 0.0), (3, 100_000, 0.1)] {
        let mut cluster = Cluster::of(3).loss(loss).form();
        limit_uplink(&mut cluster, 2, 125_000);
        fill(&mut cluster, 2, count, size);
        assert_eq!(leave(&mut cluster, 2).0, HandOver::Complete);
        cluster.until(MINUTE, |it| (0..2).all(|n| keys(it, n, count) == count));
    }
}

#[test]
fn a_leave_that_runs_out_of_time_reports_it() {
    for timeout in [Duration::ZERO, SECOND] {
        let options = Cluster::of(2).config(|config| config.leave_timeout = timeout);
        let mut cluster = options.form();
        limit_uplink(&mut cluster, 1, 50_000);
        fill(&mut cluster, 1, 3, 100_000);
        let (outcome, took) = leave(&mut cluster, 1);
        assert!(lacks_map(outcome), "{outcome:?}");
        assert!(took <= timeout + PLAIN_LEAVE, "{took:?}");
        assert_eq!(keys(&cluster, 0, 3), 0);
    }
}

#[test]
#[ignore = "long"]
fn a_leave_with_nothing_to_hand_over_takes_one_interval() {
    let mut cluster = Cluster::of(12).form();
    assert_eq!(leave(&mut cluster, 11), (HandOver::Complete, SECOND));
    cluster.put(10, "k", "v");
    cluster.broadcast(10, "topic", "payload");
    assert_eq!(leave(&mut cluster, 10), (HandOver::Complete, SECOND));
    assert_eq!(leave(&mut cluster, 9), (HandOver::Complete, SECOND));
}

#[test]
fn continuous_writes_of_others_do_not_delay_a_leave() {
    let mut cluster = Cluster::of(3).form();
    cluster.leave(2);
    for number in 0..220 {
        cluster.put(number % 2, "k", number.to_string());
        cluster.pass(5 * MILLI);
    }
    assert_eq!(
        finish(&mut cluster, 2),
        (HandOver::Complete, Duration::ZERO)
    );
}

#[test]
fn the_last_holder_of_a_departed_writers_data_waits_for_a_newcomer() {
    let mut cluster = Cluster::of(2).seeds([0]).spare(1).form();
    fill(&mut cluster, 1, 3, 100_000);
    assert_eq!(leave(&mut cluster, 1).0, HandOver::Complete);
    limit_uplink(&mut cluster, 0, 100_000);
    cluster.start(2);
    cluster.until(5 * SECOND, |it| it.status(0, 2).is_some());
    assert_eq!(leave(&mut cluster, 0).0, HandOver::Complete);
    assert_eq!(keys(&cluster, 2, 3), 3);
}

#[test]
fn restored_writes_are_handed_over_even_before_the_join() {
    let mut cluster = Cluster::of(2).seeds([0]).disks(Durability::Synced).form();
    cluster.cut_off([1]);
    fill(&mut cluster, 1, 3, 100_000);
    cluster.pass(SECOND);
    cluster.crash(1);
    cluster.heal();
    limit_uplink(&mut cluster, 1, 100_000);
    cluster.start(1);
    assert_eq!(leave(&mut cluster, 1).0, HandOver::Complete);
    assert_eq!(keys(&cluster, 0, 3), 3);
}

#[test]
fn a_node_without_seeds_hands_over_to_the_members_in_its_store() {
    let mut cluster = Cluster::of(2)
        .seeds([0])
        .disks(Durability::Synced)
        .delay(Delay::uniform(400 * MILLI, 400 * MILLI))
        .form();
    cluster.pass(3 * SECOND);
    cluster.restart(0);
    cluster.broadcast(0, "topic", "payload");
    cluster.put(0, "k0", "v");
    assert_eq!(leave(&mut cluster, 0).0, HandOver::Complete);
    assert_eq!(keys(&cluster, 1, 1), 1);
    assert!(cluster.has_emitted(1, |it| matches!(it, Event::Broadcast { .. })));
}

#[test]
fn a_node_without_seeds_hands_over_to_a_member_that_is_paused_for_a_while() {
    for has_store in [true, false] {
        let options = Cluster::of(2).seeds([0]);
        let mut cluster = match has_store {
            true => options.disks(Durability::Synced).form(),
            false => options.form(),
        };
        cluster.put(1, "other", "v");
        cluster.pass(3 * SECOND);
        cluster.pause(1);
        cluster.restart(0);
        cluster.put(0, "k0", "v");
        cluster.leave(0);
        cluster.pass(4500 * MILLI);
        cluster.resume(1);
        assert_eq!(finish(&mut cluster, 0).0, HandOver::Complete);
        assert_eq!(keys(&cluster, 1, 1), 1);
    }
}

#[test]
#[ignore = "long"]
fn a_node_without_seeds_finds_the_one_stored_member_that_has_not_left() {
    const NODES: usize = 90;
    // Stored members are called in the order of their ids.
    let last = (1..NODES)
        .max_by_key(|it| NodeId::of(&host(*it).name()))
        .unwrap();
    let options = Cluster::of(NODES).seeds([0, last]).each(|number, config| {
        if number == 0 || number == last {
            config.seeds.clear();
        }
    });
    let mut cluster = options.disks(Durability::Synced).form();
    (1..NODES)
        .filter(|it| *it != last)
        .for_each(|job| cluster.leave(job));
    cluster.pass(30 * SECOND);
    // One start without contact must not delete that member either.
    for is_reachable in [false, true] {
        cluster.leave(0);
        cluster.pass(30 * SECOND);
        if !is_reachable {
            cluster.cut_off([0]);
        }
        cluster.restart(0);
        cluster.pass(5 * SECOND);
        assert_eq!(cluster.status(0, last).is_some(), is_reachable);
        if !is_reachable {
            cluster.crash(0);
            cluster.heal();
            cluster.start(0);
            cluster.until(5 * SECOND, |it| it.status(0, last).is_some());
        }
    }
    // Nor must a long absence.
    cluster.leave(0);
    cluster.pass(30 * SECOND);
    cluster.cut_off([last]);
    cluster.restart(0);
    cluster.pass(150 * SECOND);
    cluster.heal();
    cluster.until(20 * MINUTE, |it| it.status(0, last).is_some());
    cluster.pass(30 * SECOND);
    // Nor does a newcomer that calls first end the search.
    let mut config = cluster.config().clone();
    config.seeds.truncate(1);
    let newcomer = cluster.add_with("newcomer", config);
    cluster.leave(0);
    cluster.pass(30 * SECOND);
    cluster.cut_off([last]);
    cluster.restart(0);
    cluster.start(newcomer);
    cluster.pass(12 * SECOND);
    cluster.heal();
    cluster.until(5 * SECOND, |it| it.status(newcomer, last).is_some());
    // Not even after a long absence.
    let mut config = cluster.config().clone();
    config.seeds.truncate(1);
    let late = cluster.add_with("late", config);
    [0, newcomer].into_iter().for_each(|it| cluster.leave(it));
    cluster.pass(30 * SECOND);
    cluster.cut_off([last]);
    cluster.restart(0);
    cluster.pass(149 * SECOND);
    cluster.start(late);
    cluster.pass(30 * SECOND);
    cluster.heal();
    cluster.until(120 * MINUTE, |it| it.status(late, last).is_some());
}

#[test]
#[ignore = "long"]
fn nodes_that_all_leave_at_once_do_not_wait_for_each_other() {
    let mut cluster = Cluster::of(5).form();
    for node in 0..5 {
        limit_uplink(&mut cluster, node, 50_000);
        cluster.put(node, &format!("k{node}"), vec![b'v'; 100_000]);
        cluster.leave(node);
    }
    cluster.pass(2 * SECOND);
    for node in 0..5 {
        assert_eq!(
            finish(&mut cluster, node),
            (HandOver::NoPeer, Duration::ZERO)
        );
    }
}

#[test]
fn a_peer_that_is_leaving_too_does_not_count() {
    let mut cluster = Cluster::of(3).form();
    cluster.cut_off([0]);
    cluster.put(1, "k0", "v");
    cluster.leave(1);
    cluster.leave(2);
    cluster.pass(10 * SECOND);
    assert_eq!(keys(&cluster, 2, 1), 1);
    assert_eq!(cluster.node(1).hand_over(), None);
    cluster.heal();
    assert_eq!(finish(&mut cluster, 1).0, HandOver::Complete);
    assert_eq!(keys(&cluster, 0, 1), 1);
}

#[test]
fn a_lone_node_and_the_last_node_leave_without_an_error() {
    for nodes in [1, 2] {
        let mut cluster = Cluster::of(nodes).form();
        cluster.put(0, "k", "v");
        if nodes == 2 {
            assert_eq!(leave(&mut cluster, 1).0, HandOver::Complete);
        }
        cluster.broadcast(0, "topic", "payload");
        assert_eq!(leave(&mut cluster, 0), (HandOver::NoPeer, SECOND));
    }
}

#[test]
fn a_member_that_is_down_is_awaited_only_if_it_lacks_writes() {
    for writes_again in [false, true] {
        let mut cluster = Cluster::of(2).form();
        cluster.put(0, "k", "v");
        cluster.pass(3 * SECOND);
        cluster.crash(1);
        cluster.until(MINUTE, |it| it.status(0, 1) == Some(Status::Down));
        if writes_again {
            cluster.put(0, "k", "w");
            assert!(lacks_map(leave(&mut cluster, 0).0));
        } else {
            assert_eq!(leave(&mut cluster, 0), (HandOver::NoPeer, SECOND));
        }
    }
}

#[test]
#[ignore = "long"]
fn stopping_all_nodes_does_not_wait_for_the_dead() {
    for (running, dead, since) in [(3, 1, SECOND), (1, 1, MINUTE), (2, 4, MINUTE)] {
        for is_simultaneous in [true, false] {
            let mut cluster = Cluster::of(running + dead).form();
            (running..running + dead).for_each(|node| cluster.crash(node));
            cluster.pass(15 * SECOND + since);
            cluster.put(0, "k", "v");
            cluster.broadcast(0, "topic", "payload");
            cluster.pass(SECOND);
            if is_simultaneous {
                (0..running).for_each(|node| cluster.leave(node));
            }
            for node in 0..running {
                if !is_simultaneous {
                    cluster.leave(node);
                }
                let (outcome, took) = finish(&mut cluster, node);
                assert!(
                    took <= 2 * SECOND,
                    "{running} and {dead}: {outcome:?} after {took:?}"
                );
            }
        }
    }
}

#[test]
fn a_newcomer_does_not_wait_for_members_that_died_before_it_started() {
    let mut cluster = Cluster::of(4).seeds([0]).spare(1).form();
    (1..4).for_each(|node| cluster.crash(node));
    cluster.pass(15 * SECOND);
    cluster.start(4);
    cluster.pass(15 * SECOND);
    cluster.put(4, "k", "v");
    assert_eq!(leave(&mut cluster, 0).0, HandOver::Complete);
    assert_eq!(leave(&mut cluster, 4), (HandOver::NoPeer, SECOND));
}

#[test]
#[ignore = "long"]
fn nodes_that_are_cut_off_report_their_writes() {
    for (minority, since) in [(1, 10 * MINUTE), (2, 30 * SECOND)] {
        let mut cluster = Cluster::of(5).form();
        cluster.cut_off(0..minority);
        cluster.pass(since);
        cluster.put(0, "k", "v");
        (0..minority).for_each(|node| cluster.leave(node));
        assert!(lacks_map(finish(&mut cluster, 0).0));
    }
}

#[test]
fn a_leave_waits_for_a_peer_that_has_synced_before_its_log_arrives() {
    for dies in [false, true] {
        let options = Cluster::of(2).seeds([0]).disks(Durability::Synced);
        let mut cluster = options
            .delay(Delay::uniform(400 * MILLI, 400 * MILLI))
            .form();
        leave(&mut cluster, 1);
        cluster.pass(3 * SECOND);
        cluster.restart(1);
        cluster.until(MINUTE, |it| it.status(1, 0).is_some());
        assert_eq!(cluster.status(0, 1), Some(Status::Left));
        cluster.put(0, "k0", vec![b'v'; 10_000]);
        if dies {
            cluster.crash(1);
            assert_ne!(leave(&mut cluster, 0).0, HandOver::Complete);
        } else {
            assert_eq!(leave(&mut cluster, 0).0, HandOver::Complete);
            assert_eq!(keys(&cluster, 1, 1), 1);
        }
    }
}

#[test]
fn member_state_does_not_delay_a_leave() {
    for (has_keys, is_peer_down) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut cluster = Cluster::of(2).form();
        fill(&mut cluster, 0, has_keys.into(), 10);
        cluster.pass(3 * SECOND);
        if is_peer_down {
            cluster.crash(1);
            cluster.until(MINUTE, |it| it.status(0, 1) == Some(Status::Down));
        }
        limit_uplink(&mut cluster, 0, 30_000);
        cluster.put_state(0, "large", vec![b'v'; 900_000]);
        cluster.pass(SECOND);
        let (outcome, took) = leave(&mut cluster, 0);
        assert!(
            took < 2 * SECOND,
            "{has_keys}, {is_peer_down}: {outcome:?} after {took:?}"
        );
    }
}

#[test]
fn a_node_that_never_reached_its_seeds_reports_its_writes() {
    let mut cluster = Cluster::of(1).seeds([0]).spare(1).form();
    cluster.cut_off([1]);
    cluster.start(1);
    cluster.pass(5 * SECOND);
    cluster.put(1, "k", "v");
    assert!(lacks_map(leave(&mut cluster, 1).0));
}

#[test]
fn a_leave_waits_until_a_peer_has_the_broadcasts() {
    for (has_channel, heals) in [(true, true), (false, true), (true, false), (false, false)] {
        let mut cluster = Cluster::of(2).form();
        if !has_channel {
            cluster.restart_without(1, &[Capability::BroadcastChannel]);
            cluster.pass(2 * SECOND);
        }
        cluster.cut_off([0]);
        for number in 0..5 {
            cluster.broadcast(0, "topic", number.to_string());
        }
        cluster.leave(0);
        cluster.pass(2 * SECOND);
        if heals {
            cluster.heal();
        }
        let (outcome, _) = finish(&mut cluster, 0);
        let received = cluster.count_events(|event| matches!(event, Event::Broadcast { .. }));
        match outcome {
            HandOver::Complete => assert!(heals && received == 5),
            HandOver::Incomplete(lost) => assert!(!heals && lost.broadcasts && !lost.map),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn an_open_query_is_answered_during_a_leave() {
    for (after, is_first_answer_lost) in [(2 * SECOND, false), (50 * MILLI, true)] {
        let mut cluster = Cluster::of(2).form();
        let payload = value("answer");
        cluster.world.set_answers(Some(Answers { after, payload }));
        let query = Command::Query {
            id: QueryId(1),
            targets: Targets::All,
            name: key("who"),
            payload: Value::default(),
            timeout: 5 * SECOND,
        };
        cluster.command(0, query);
        cluster.pass(30 * MILLI);
        cluster.leave(1);
        if is_first_answer_lost {
            cluster.disturb(Scope::From(hosts([1])), Effect::Cut);
            cluster.pass(60 * MILLI);
            cluster.heal();
        }
        assert_eq!(finish(&mut cluster, 1).0, HandOver::Complete);
        assert!(cluster.has_emitted(0, |it| matches!(it, Event::QueryDone { answered: 1, .. })));
    }
}

#[test]
fn pending_messages_are_delivered_during_a_leave() {
    let mut cluster = Cluster::of(2).form();
    let to = cluster.id(1);
    cluster.cut_off([0]);
    cluster.command(0, Command::send(to, key("job"), value("first")));
    let acked = Command::send_acked(MessageId(1), to, key("job"), value("second"), MINUTE);
    cluster.command(0, acked);
    cluster.leave(0);
    cluster.pass(SECOND);
    cluster.heal();
    assert_eq!(finish(&mut cluster, 0).0, HandOver::Complete);
    assert_eq!(
        cluster.count_events(|it| matches!(it, Event::Message { .. })),
        2
    );
    assert!(cluster.has_emitted(0, |it| matches!(it, Event::MessageDelivered { .. })));
}

/// Seven peers fetch from the leaving node, so equal shares would take 35 s.
#[test]
#[ignore = "long"]
fn the_default_timeout_covers_a_full_map_at_100_mbit() {
    for (count, size) in [(63, 1 << 20), (60_000, 1000)] {
        let mut cluster = Cluster::of(8)
            .delay(Delay::uniform(MILLI / 5, MILLI / 4))
            .form();
        limit_uplink(&mut cluster, 0, 12_000_000);
        fill(&mut cluster, 0, count, size);
        let (outcome, took) = leave(&mut cluster, 0);
        println!("{count} values of {size} bytes: {took:?}");
        assert_eq!(outcome, HandOver::Complete);
        assert!(took < Config::lan().leave_timeout / 2, "{took:?}");
        assert!((1..8).any(|node| keys(&cluster, node, count) == count));
    }
}
