//! A late loop takes at most twice as long as a prompt one whose datagrams are delayed by its mean
//! period.

use std::time::Duration;

use conformance::sim::Answers;
use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, host, hosts, key, value};
use gossip_core::{Command, Event, HandOver, MessageId, QueryId, Status, Targets, Value};

/// Runs a task, in which node 0 sends, with the nodes of each set late and then delayed.
fn compare(nodes: usize, late_sets: &[&[usize]], task: impl Fn(&mut Cluster) -> Duration) {
    let mut failures = Vec::new();
    let periods = [100, 50, 16].map(|it| it * MILLI);
    for (period, is_irregular) in periods.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        for &late_nodes in late_sets {
            let [late, delayed] = [true, false].map(|is_late| {
                let mut cluster = Cluster::of(nodes).delay(Delay::constant(MILLI / 4)).form();
                for &node in late_nodes {
                    if is_late {
                        cluster.world.set_turn_period(host(node), period);
                        cluster.world.set_irregular_turns(host(node), is_irregular);
                    } else {
                        let delay = Effect::Delay(Delay::constant(period));
                        cluster.disturb(Scope::Across(hosts([node])), delay);
                    }
                }
                cluster.pass(5 * SECOND);
                let took = task(&mut cluster);
                assert!(cluster.downs().is_empty(), "{period:?} at {late_nodes:?}");
                took
            });
            println!(
                "{period:?} at {late_nodes:?}, irregular {is_irregular}: {late:?} beside {delayed:?}"
            );
            failures.extend((late > 2 * delayed).then_some((period, late_nodes, is_irregular)));
        }
    }
    assert_eq!(failures, []);
}

/// The time until a condition holds, in steps that are short beside a turn.
fn time(cluster: &mut Cluster, mut holds: impl FnMut(&Cluster) -> bool) -> Duration {
    let began = cluster.now();
    while !holds(cluster) {
        assert!(cluster.now() < began + 5 * MINUTE && cluster.downs().is_empty());
        cluster.take_events();
        cluster.pass(2 * MILLI);
    }
    cluster.now() - began
}

fn time_events(cluster: &mut Cluster, mut count: usize, is_wanted: fn(&Event) -> bool) -> Duration {
    time(cluster, |it| {
        count -= it.count_events(is_wanted);
        count == 0
    })
}

fn put_many(cluster: &mut Cluster, keys: usize, size: usize) {
    (0..keys).for_each(|it| cluster.put(0, &format!("k{it}"), vec![1; size]));
}

fn has_key(cluster: &Cluster, node: usize, number: usize) -> bool {
    !cluster.read(node, &format!("k{number}")).is_empty()
}

#[test]
#[ignore = "long"]
fn a_newcomer_fetches_the_map() {
    for (keys, size) in [(2500, 2000), (20_000, 10)] {
        compare(2, &[&[0], &[1], &[0, 1]], |cluster| {
            cluster.leave(1);
            cluster.pass(5 * SECOND);
            put_many(cluster, keys, size);
            cluster.pass(10 * SECOND);
            cluster.restart(1);
            time(cluster, |it| has_key(it, 1, keys - 1))
        });
    }
}

#[test]
#[ignore = "long"]
fn a_leave_hands_over_the_map() {
    compare(3, &[&[0]], |cluster| {
        put_many(cluster, 20, 100_000);
        cluster.leave(0);
        let took = time(cluster, |it| it.node(0).poll_timeout().is_none());
        assert_eq!(cluster.node(0).hand_over(), Some(HandOver::Complete));
        took
    });
}

#[test]
#[ignore = "long"]
fn a_burst_of_writes_arrives() {
    for (keys, size) in [(300, 100), (3000, 100), (1, 100_000)] {
        compare(3, &[&[0], &[1]], |cluster| {
            put_many(cluster, keys, size);
            time(cluster, |it| has_key(it, 1, keys - 1))
        });
    }
}

#[test]
#[ignore = "long"]
fn steady_writes_stay_fresh() {
    for (size, per_tick) in [(2000, 10), (200, 100)] {
        compare(3, &[&[0], &[1]], |cluster| {
            let mut lag = Duration::ZERO;
            for tick in 0..25 {
                put_many(cluster, per_tick, size);
                cluster.put(0, "tick", tick.to_string());
                let took = time(cluster, |it| it.read(1, "tick") == [tick.to_string()]);
                cluster.pass((200 * MILLI).saturating_sub(took));
                lag += took;
            }
            lag
        });
    }
}

#[test]
#[ignore = "long"]
fn a_burst_of_broadcasts_arrives() {
    for (count, size) in [(3000, 100), (1000, 900)] {
        compare(3, &[&[0], &[1]], |cluster| {
            (0..count).for_each(|_| cluster.broadcast(0, "news", vec![1; size]));
            let is_last =
                |it: &Event| matches!(it, Event::Broadcast { number, .. } if *number == count);
            time(cluster, |it| it.has_emitted(1, is_last))
        });
    }
}

#[test]
#[ignore = "long"]
fn a_burst_of_direct_messages_is_confirmed() {
    compare(2, &[&[0], &[1], &[0, 1]], |cluster| {
        for number in 1..=1000 {
            let (id, to) = (MessageId(number), cluster.id(1));
            cluster.command(
                0,
                Command::send_acked(id, to, key("job"), value("x"), MINUTE),
            );
        }
        time_events(cluster, 1000, |it| {
            matches!(it, Event::MessageDelivered { .. })
        })
    });
}

#[test]
#[ignore = "long"]
fn a_burst_of_queries_is_answered() {
    compare(20, &[&[0]], |cluster| {
        let (after, payload) = (Duration::ZERO, value("here"));
        cluster.world.set_answers(Some(Answers { after, payload }));
        for number in 1..=30 {
            let query = Command::Query {
                id: QueryId(number),
                targets: Targets::All,
                name: key("who"),
                payload: Value::default(),
                timeout: 20 * SECOND,
            };
            cluster.command(0, query);
        }
        time_events(cluster, 30, |it| matches!(it, Event::QueryDone { .. }))
    });
}

#[test]
#[ignore = "long"]
fn the_bursts_of_a_late_loop_adapt_to_a_short_queue() {
    // The queue holds a fifth of what the link carries in one turn.
    let link = Bandwidth::symmetric(2_000_000).with_queue(10 * MILLI);
    let mut cluster = Cluster::of(2).bandwidth([1], link).form();
    cluster.world.set_turn_period(host(0), 50 * MILLI);
    let before = cluster.world.host(host(0)).traffic().bytes_out;
    put_many(&mut cluster, 50, 100_000);
    cluster.until(30 * SECOND, |it| has_key(it, 1, 49));
    let sent = cluster.world.host(host(0)).traffic().bytes_out - before;
    assert!(sent < 6_500_000, "{sent} bytes");
    assert!(cluster.downs().is_empty());
}

#[test]
fn ten_turns_a_second_detect_a_crash_in_time() {
    let mut cluster = Cluster::of(5).form();
    (0..5).for_each(|it| cluster.world.set_turn_period(host(it), 100 * MILLI));
    cluster.pass(30 * SECOND);
    cluster.crash(4);
    cluster.until(6 * SECOND, |it| it.status(0, 4) == Some(Status::Down));
    assert!(cluster.downs().iter().all(|(_, subject)| *subject == 4));
}
