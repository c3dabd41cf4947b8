//! Replicas keep advancing, and stay as fresh as they can, while writes exceed what their links carry (rule M6e).

use std::time::Duration;

use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, Options, SECOND, hosts, key};

const WRITES_PER_SECOND: u32 = 50;

/// Which key a write of this index replaces.
type Keys = fn(u32) -> u32;
const NEW_KEYS: Keys = |index| index;
const MIXED: Keys = |index| if index % 2 == 0 { index } else { index % 50 };

/// Writes 45 kB/s for `seconds`, on the first `writers` nodes in turn. Returns the longest time for
/// which the last node's map stood still.
fn longest_standstill(cluster: &mut Cluster, writers: usize, keys: Keys, seconds: u32) -> Duration {
    let reader = cluster.numbers().count() - 1;
    let mut seen = (cluster.node(reader).map_hash(), cluster.now());
    let mut longest = Duration::ZERO;
    for (index, writer) in (0..seconds * WRITES_PER_SECOND).zip((0..writers).cycle()) {
        cluster.put(writer, &format!("k{}", keys(index)), format!("{index:900}"));
        cluster.pass(SECOND / WRITES_PER_SECOND);
        longest = longest.max(cluster.now() - seen.1);
        let hash = cluster.node(reader).map_hash();
        if hash != seen.0 {
            seen = (hash, cluster.now());
        }
    }
    assert_eq!(cluster.downs(), [].into());
    longest
}

/// Members of which the last has a link of 16 kB/s.
fn with_slow_member(members: usize) -> Options {
    let link = Bandwidth::symmetric(16_000).with_queue(300 * MILLI);
    let options = Cluster::of(members).delay(Delay::constant(10 * MILLI));
    options.bandwidth([members - 1], link)
}

#[test]
#[ignore = "long"]
fn a_replica_on_a_link_slower_than_the_writes_keeps_advancing() {
    let mut standstills = Vec::new();
    for (members, writers) in [(2, 1), (4, 3), (12, 1)] {
        for keys in [NEW_KEYS, MIXED] {
            let mut cluster = with_slow_member(members).form();
            standstills.push(longest_standstill(&mut cluster, writers, keys, 120));
            assert!(cluster.node(members - 1).map_lag() > 10 * SECOND);
            let hash = |it: &Cluster, number| it.node(number).map_hash();
            cluster.until(500 * SECOND, |it| hash(it, 0) == hash(it, members - 1));
            cluster.assert_maps_agree();
        }
    }
    println!("{standstills:.1?}");
    assert!(standstills.iter().all(|it| *it < 25 * SECOND));
}

#[test]
#[ignore = "long"]
fn replicas_on_a_short_path_keep_up_at_thirty_percent_loss() {
    let mut cluster = Cluster::of(4).delay(Delay::constant(MILLI / 4)).form();
    cluster.disturb(Scope::Everywhere, Effect::Loss(0.3));
    let standstill = longest_standstill(&mut cluster, 1, NEW_KEYS, 80);
    let held = [1, 2, 3].map(|it| cluster.node(it).metrics().map_keys);
    println!("{standstill:.1?}, {held:?} keys");
    assert!(standstill < 25 * SECOND && held.iter().all(|it| *it > 3500));
}

#[test]
#[ignore = "long"]
fn a_newcomer_is_not_made_ready_by_a_step() {
    let mut cluster = Cluster::of(2).spare(1).seeds([0]).form();
    for index in 0..600 {
        cluster.put(0, &format!("k{index}"), [0; 900]);
        if index == 400 {
            cluster.start(2);
        }
        cluster.pass(10 * MILLI);
        if index >= 400 && cluster.node(2).metrics().map_keys > 0 {
            assert!(cluster.node(2).get(&key("k399")).is_some());
        }
    }
    assert!(cluster.node(2).is_map_synced());
}

/// Overwrites `keys` keys in turn on the first node, with 45 kB/s. Returns the greatest age that the
/// last node's data had after the first `settle` of `seconds`.
fn staleness(cluster: &mut Cluster, keys: u32, settle: u32, seconds: u32) -> Duration {
    let reader = cluster.numbers().count() - 1;
    let (mut missing, mut max) = (0, 0);
    for index in 0..seconds * WRITES_PER_SECOND {
        cluster.put(0, &format!("k{}", index % keys), format!("{index:900}"));
        cluster.pass(SECOND / WRITES_PER_SECOND);
        let shown = |index: u32| cluster.read(reader, &format!("k{}", index % keys)).pop();
        while shown(missing).is_some_and(|it| it.trim().parse::<u32>().unwrap() >= missing) {
            missing += 1;
        }
        if index >= settle * WRITES_PER_SECOND {
            max = max.max(index + 1 - missing);
        }
    }
    max * SECOND / WRITES_PER_SECOND
}

#[test]
#[ignore = "long"]
fn overwrites_cost_a_slow_replica_only_a_few_transfers_of_their_keys() {
    for (members, keys) in [(2, 200), (4, 200), (12, 200), (2, 600)] {
        let mut cluster = with_slow_member(members).form();
        let transfer = keys * 940 * SECOND / 16_000;
        let age = staleness(&mut cluster, keys, 0, 300);
        assert!(
            age < 5 * transfer,
            "{members} members, {keys} keys: {age:?}"
        );
        assert_eq!(cluster.downs(), [].into());
    }
}

#[test]
#[ignore = "long"]
fn pushes_continue_while_they_do_not_cause_the_delay() {
    let mut cluster = Cluster::of(3).form();
    let download = Effect::Delay(Delay::constant(1200 * MILLI));
    cluster.disturb(Scope::To(hosts([0])), download);
    // The sudden delay trips the breaker once, and the gap has to be fetched at the long RTT.
    let age = staleness(&mut cluster, u32::MAX, 45, 100);
    assert!(age < 200 * MILLI, "{age:?}");
}

#[test]
#[ignore = "long"]
fn pushes_resume_after_an_outage_of_a_long_path() {
    let mut cluster = Cluster::of(2).delay(Delay::constant(700 * MILLI)).form();
    cluster.cut_off([1]);
    for index in 0..500 {
        cluster.put(0, &format!("backlog{index}"), [0; 900]);
        cluster.pass(30 * MILLI);
    }
    cluster.heal();
    let age = staleness(&mut cluster, u32::MAX, 70, 100);
    assert!(age < SECOND, "{age:?}");
}
