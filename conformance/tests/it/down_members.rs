//! A node that starts beside members which have died without a leave.

use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, Loopback, MILLI, SECOND, hosts};
use gossip_core::{Event, Status};

use super::draws::{check, usually};

/// Three survivors, `dead` members that they have marked down, and a host for a newcomer.
fn survivors(dead: usize, seeds: usize, keys: usize) -> Cluster {
    let options = Cluster::of(3 + dead).spare(4).seeds(0..seeds);
    let mut cluster = options.warm_up(15 * SECOND).form();
    (0..keys).for_each(|it| cluster.put(0, &format!("key {it}"), "value"));
    (3..3 + dead).for_each(|it| cluster.crash(it));
    cluster.pass(40 * SECOND);
    cluster.take_events();
    cluster
}

/// Starts a node, and returns the milliseconds until it is ready.
fn start_until_ready(cluster: &mut Cluster, number: usize) -> u32 {
    cluster.start(number);
    for millis in 0..30_000 {
        if cluster.node(number).readiness().is_ready() {
            return millis;
        }
        cluster.pass(MILLI);
    }
    panic!("{}", cluster.node(number).readiness());
}

#[test]
#[ignore = "long"]
fn a_newcomer_is_ready_within_a_second_beside_members_that_are_down() {
    // An empty map prompts no transfer, so the newcomer has to ask a live member for its basis.
    let cases = [(1, 3, 1), (12, 3, 0), (12, 1, 1), (52, 3, 0), (300, 3, 1)];
    let run = |dead, seeds, keys| {
        let mut cluster = survivors(dead, seeds, keys);
        // The first newcomer has had no time to vote when the second starts.
        for newcomer in [3 + dead, 4 + dead] {
            let millis = start_until_ready(&mut cluster, newcomer);
            assert_eq!(cluster.node(newcomer).entries("key").count(), keys);
            // A few newcomers need a second round.
            let text = format!("{dead} dead, {seeds} seeds: {millis} ms");
            assert!(millis <= 2000, "{text}");
            check(millis <= 1000, text)?;
            cluster.pass((1000 - millis) * MILLI);
            let shown = (3..3 + dead).filter_map(|of| cluster.status(newcomer, of));
            let wrong = shown.filter(|it| *it != Status::Down).count();
            assert_eq!(wrong, 0, "{dead} dead, ready after {millis} ms");
            let is_small = |it: &Event| matches!(it, Event::Joined { members: 1..=4, .. });
            assert!(cluster.has_emitted(newcomer, is_small));
        }
        cluster.pass(60 * SECOND);
        assert!(cluster.is_whole(&[0, 1, 2, 3 + dead, 4 + dead]));
        assert!(cluster.downs().is_empty(), "{:?}", cluster.downs());
        Ok(())
    };
    for (dead, seeds, keys) in cases {
        usually(|| run(dead, seeds, keys));
    }
}

/// They have had no time to vote, and so must not vouch for the dead.
#[test]
#[ignore = "long"]
fn several_newcomers_at_once_do_not_wait_for_the_dead() {
    let mut cluster = survivors(12, 3, 1);
    (15..19).for_each(|it| cluster.start(it));
    cluster.pass(SECOND);
    for (newcomer, dead) in (15..19).flat_map(|it| (3..15).map(move |dead| (it, dead))) {
        assert_eq!(cluster.status(newcomer, dead), Some(Status::Down));
    }
    // They also wait for each other, and repeat a refused request in the next round.
    cluster.pass(SECOND);
    for newcomer in 15..19 {
        assert!(cluster.node(newcomer).readiness().is_ready(), "n{newcomer}");
    }
}

/// The observers of the holder are dead, so none vouches for it.
#[test]
#[ignore = "long"]
fn a_newcomer_waits_for_a_survivor_that_pauses_briefly() {
    join_beside_paused_holder(survivors(12, 2, 1), 2);
}

/// The newcomer may report the holder up on the word of others, without having heard it.
#[test]
#[ignore = "long"]
fn a_newcomer_waits_for_a_paused_survivor_that_it_reports_up() {
    for holder in 0..3 {
        let options = Cluster::of(15).spare(1).delay(Delay::constant(MILLI));
        let mut cluster = options.warm_up(3 * SECOND).form();
        cluster.put(0, "key", "value");
        (3..15).for_each(|it| cluster.crash(it));
        cluster.pass(21 * SECOND);
        join_beside_paused_holder(cluster, holder);
    }
}

/// Starts node 15 while the only holder of a write pauses for two seconds.
fn join_beside_paused_holder(mut cluster: Cluster, holder: usize) {
    cluster.isolate([holder]);
    cluster.put(holder, "late", "value");
    cluster.pass(100 * MILLI);
    cluster.pause(holder);
    cluster.heal();
    cluster.start(15);
    for _ in 0..20 {
        cluster.pass(100 * MILLI);
        assert!(!cluster.node(15).readiness().is_ready());
    }
    cluster.resume(holder);
    cluster.until(10 * SECOND, |it| it.node(15).readiness().is_ready());
    assert_eq!(cluster.read(15, "late"), ["value"]);
}

/// The newcomer's pings to the holder go unanswered for longer than a probe timeout.
#[test]
#[ignore = "long"]
fn the_vote_of_one_degraded_seed_does_not_hide_the_write_of_a_live_member() {
    for size in [3, 5, 8] {
        let mut cluster = Cluster::of(size).spare(1).seeds([0]).form();
        cluster.put(0, "earlier", "value");
        cluster.pass(15 * SECOND);
        (1..size).for_each(|other| cluster.break_link(0, other));
        cluster.pass(30 * SECOND);
        cluster.put(1, "key", "value");
        let delay = Effect::Delay(Delay::constant(400 * MILLI));
        cluster.disturb(Scope::Between(hosts(1..size), hosts([size])), delay);
        start_until_ready(&mut cluster, size);
        assert_eq!(cluster.read(size, "key"), ["value"], "{size} members");
    }
}

/// The seeds have marked all others down. In the larger cluster, their vote lists are saturated.
#[test]
#[ignore = "long"]
fn a_newcomer_that_reaches_both_sides_of_a_partition_waits_for_both() {
    for size in [9, 50] {
        let mut cluster = Cluster::of(size).spare(1).seeds(0..3).form();
        cluster.pass(15 * SECOND);
        for (seed, other) in (0..3).flat_map(|seed| (3..size).map(move |it| (seed, it))) {
            cluster.break_link(seed, other);
        }
        cluster.put(3, "key", "value");
        cluster.pass(40 * SECOND);
        let delay = Effect::Delay(Delay::constant(100 * MILLI));
        cluster.disturb(Scope::Between(hosts(3..size), hosts([size])), delay);
        start_until_ready(&mut cluster, size);
        assert_eq!(cluster.read(size, "key"), ["value"], "{size} members");
    }
}

#[test]
fn a_successor_does_not_wait_for_the_dead_member_at_its_own_address() {
    let mut nodes = Loopback::formed(4, |_| {});
    nodes.put(0, "key", "value");
    nodes.pass(5 * SECOND);
    nodes.stop(3);
    nodes.start(3, "successor", |_| {});
    for _ in 0..10 {
        nodes.pass(100 * MILLI);
    }
    assert!(nodes.node(3).readiness().is_ready());
    assert_eq!(nodes.node(3).entries("key").count(), 1);
}
