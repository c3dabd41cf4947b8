//! A holder whose link is full serves one peer at a time, and those that have finished serve the
//! rest (rule M6f). A writer whose pushes overload its link offers its writes instead (rule M10k).

use std::time::Duration;

use conformance::scenario::{Backlog, BacklogCause, Clock, Setup};
use conformance::sim::network::{Bandwidth, Delay};
use conformance::testkit::{Cluster, MILLI, SECOND, host};

use super::draws::{check, each_draw, usually};
use super::figure;

const KEYS: usize = 1000;
/// The time in which the holder's link carries the values once.
const COPY_TIME: Duration = SECOND.saturating_mul(2);

/// Node 0 holds values of this size that all others lack, and sends them once in [`COPY_TIME`].
fn after_an_outage(nodes: usize, size: usize) -> Cluster {
    let link = u64::try_from(KEYS * size).unwrap() / COPY_TIME.as_secs();
    let options = Cluster::of(nodes).bandwidth([0], Bandwidth::symmetric(link));
    let mut cluster = options.form();
    cluster.cut_off([0]);
    (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; size]));
    cluster.pass(10 * SECOND);
    cluster.heal();
    cluster
}

fn has_all(cluster: &Cluster, node: usize) -> bool {
    cluster.node(node).map().keys() == KEYS
}

fn received(cluster: &Cluster, node: usize) -> usize {
    cluster.node(node).map_transfers().map(|it| it.bytes).sum()
}

/// If the holder served all of them at once, they would take 12 T or more.
#[test]
#[ignore = "long"]
fn a_backlog_reaches_sixteen_nodes_in_a_logarithmic_number_of_copy_times() {
    let setup = Setup {
        nodes: 16,
        ..Setup::default()
    };
    for cause in [
        BacklogCause::Import,
        BacklogCause::Outage,
        BacklogCause::Newcomers,
    ] {
        let mut backlog = Backlog::default();
        (backlog.cause, backlog.keys, backlog.value) = (cause, 2500, 800);
        usually(|| {
            let outcome = backlog.play(&setup, &Clock::default()).unwrap();
            assert_eq!(outcome.findings, []);
            assert_eq!(figure(&outcome, "wrong_down"), 0.0);
            let bound = 1.25 * (4.0 + 2.0) * figure(&outcome, "copy_s") + 3.0;
            let report = format!("{cause:?}: {:?}", outcome.report);
            check(figure(&outcome, "all_s") <= bound, report)
        });
    }
}

#[test]
#[ignore = "long"]
fn slow_receivers_hold_up_neither_each_other_nor_a_fast_one() {
    usually(|| {
        let mut cluster = after_an_outage(8, 500);
        // Each takes 25 s, and together they use half of the holder's link.
        (1..7).for_each(|it| cluster.set_bandwidth(it, Bandwidth::symmetric(20_000)));
        cluster.pause(7);
        cluster.pass(6 * SECOND);
        cluster.resume(7);
        let fast = cluster.until(120 * SECOND, |it| has_all(it, 7));
        let rest = cluster.until(240 * SECOND, |it| (1..7).all(|node| has_all(it, node)));
        // In turns, the slow ones would take at least twice as long.
        let holds = fast <= 3 * COPY_TIME + 3 * SECOND && fast + rest <= 40 * SECOND;
        check(holds, format_args!("{fast:?}, and then {rest:?}"))
    });
}

#[test]
#[ignore = "long"]
fn a_receiver_that_stops_during_its_turn_holds_up_no_other() {
    for stop in [Cluster::crash, Cluster::pause] {
        usually(|| {
            let mut cluster = after_an_outage(6, 4000);
            let leader = |it: &Cluster| (1..6).find(|node| received(it, *node) > 1_500_000);
            cluster.until(60 * SECOND, |it| leader(it).is_some());
            let leader = leader(&cluster).unwrap();
            stop(&mut cluster, leader);
            let all_have = |it: &Cluster| (1..6).all(|node| node == leader || has_all(it, node));
            let time = cluster.until(60 * SECOND, all_have);
            check(time <= 2 * COPY_TIME + 3 * SECOND, format_args!("{time:?}"))
        });
    }
}

/// The first copy takes 40 s, which outlasts every timeout of the initial sync.
#[test]
#[ignore = "long"]
fn a_newcomer_that_waits_for_its_turn_is_not_ready_without_the_data() {
    let options = Cluster::of(1).spare(4).seeds([0]);
    let mut cluster = options.bandwidth([0], Bandwidth::symmetric(250_000)).form();
    (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 10_000]));
    (1..5).for_each(|it| cluster.start(it));
    let end = cluster.now() + 240 * SECOND;
    while !(1..5).all(|it| cluster.node(it).readiness().is_ready()) {
        assert!(cluster.now() < end, "a newcomer has given up");
        cluster.pass(100 * MILLI);
        for node in 1..5 {
            assert!(has_all(&cluster, node) || !cluster.node(node).readiness().is_ready());
        }
    }
}

#[test]
#[ignore = "long"]
fn a_new_value_does_not_wait_for_a_long_initial_sync() {
    usually(|| {
        let options = Cluster::of(2).spare(3).seeds([0]);
        let mut cluster = options.bandwidth([0], Bandwidth::symmetric(250_000)).form();
        (0..10).for_each(|it| cluster.put(0, &format!("old{it}"), vec![0; 1_000_000]));
        cluster.until(120 * SECOND, |it| it.node(1).map().keys() == 10);
        // The newcomers can fetch only from the holder, which takes 40 s for each.
        for newcomer in 2..5 {
            cluster.break_link(1, newcomer);
            cluster.start(newcomer);
        }
        cluster.pass(6 * SECOND);
        cluster.put(0, "new", vec![0; 200_000]);
        let time = cluster.until(120 * SECOND, |it| it.node(1).map().keys() == 11);
        check(time <= 10 * SECOND, format_args!("{time:?}"))
    });
}

/// Eight flows overflow this queue, so that their acknowledgements pause.
#[test]
#[ignore = "long"]
fn newcomers_take_turns_behind_a_short_queue() {
    usually(|| {
        let link = Bandwidth::symmetric(125_000).with_queue(50 * MILLI);
        let options = Cluster::of(1).spare(20).seeds([0]);
        let mut cluster = options.bandwidth([0], link).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 210]));
        (1..=20).for_each(|it| cluster.start(it));
        let time = cluster.until(120 * SECOND, |it| (1..=20).all(|node| has_all(it, node)));
        check(time <= 4 * COPY_TIME + 3 * SECOND, format_args!("{time:?}"))
    });
}

/// Slow members of other datacenters hold all flows. If every newcomer were then sent windows of
/// chunks, which have no congestion control, they would starve each other in some runs.
#[test]
#[ignore = "long"]
fn newcomers_that_get_no_flow_do_not_collapse_the_link_of_their_seed() {
    let times = each_draw(12, || {
        let link = Bandwidth::symmetric(125_000).with_queue(500 * MILLI);
        let options = Cluster::of(1).spare(88).seeds([0]);
        let options = options.datacenters(&[81, 1, 1, 1, 1, 1, 1, 1, 1]);
        let mut cluster = options.bandwidth([0], link).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 210]));
        for remote in 1..=8 {
            cluster.set_bandwidth(remote, Bandwidth::symmetric(4000));
            cluster.start(remote);
        }
        cluster.pass(8 * SECOND);
        (9..=88).for_each(|it| cluster.start(it));
        cluster.until(240 * SECOND, |it| (9..=88).all(|node| has_all(it, node)))
    });
    let times = Vec::from_iter(times);
    // A collapse lasts a minute or more.
    assert!(times.iter().all(|it| *it < 60 * SECOND), "{times:.1?}");
}

/// Through a chain of slow replicas, the lag would be a multiple of one replica's own.
#[test]
#[ignore = "long"]
fn slow_replicas_of_an_idle_link_fetch_from_the_writer() {
    usually(|| {
        let mut cluster = Cluster::of(5).form();
        let link = Bandwidth::symmetric(64_000).with_queue(200 * MILLI);
        (1..5).for_each(|it| cluster.set_bandwidth(it, link));
        let rewrite = |cluster: &mut Cluster, seconds| {
            for number in 0..seconds * 100 {
                cluster.put(0, &format!("k{}", number % 200), [0; 900]);
                cluster.pass(10 * MILLI);
            }
            let sent = |it| cluster.world.host(host(it)).traffic().bytes_out;
            (sent(0), (1..5).map(sent).sum::<u64>())
        };
        let (before, after) = (rewrite(&mut cluster, 40), rewrite(&mut cluster, 30));
        let (by_writer, by_replicas) = (after.0 - before.0, after.1 - before.1);
        let case = format!("{by_writer} bytes by the writer, {by_replicas} by the replicas");
        check(by_replicas * 3 < by_writer, case)
    });
}

/// Node 0 writes at `percent` of its uplink for `seconds`. Returns the maximum lag of a reader.
fn write_steadily(cluster: &mut Cluster, percent: u32, seconds: u32) -> Duration {
    let per_second = 125_000 * percent / 100 / 900;
    let lags = (0..seconds * per_second).map(|_| {
        let written = cluster.node(0).map().keys();
        cluster.put(0, &format!("k{written}"), [0; 900]);
        cluster.pass(SECOND / per_second);
        let held = cluster.numbers().map(|it| cluster.node(it).map().keys());
        u32::try_from(written + 1 - held.min().unwrap()).unwrap() * SECOND / per_second
    });
    lags.max().unwrap()
}

fn behind_a_slow_writer() -> Cluster {
    let link = Bandwidth::symmetric(125_000);
    Cluster::of(17).bandwidth([0], link).form()
}

/// Pushes to ten children would need four times the link.
#[test]
#[ignore = "long"]
fn readers_keep_up_with_a_writer_that_uses_two_fifths_of_its_uplink() {
    usually(|| {
        let mut cluster = behind_a_slow_writer();
        write_steadily(&mut cluster, 40, 30);
        let peak = write_steadily(&mut cluster, 40, 29);
        let last = write_steadily(&mut cluster, 40, 1);
        // The lag swings with each transfer.
        let holds = peak <= 10 * SECOND && last <= 5 * SECOND;
        check(holds, format_args!("{peak:?}, and finally {last:?}"))
    });
}

#[test]
#[ignore = "long"]
fn readers_catch_up_after_an_outage_of_a_busy_writer_which_then_pushes_again() {
    usually(|| {
        let mut cluster = behind_a_slow_writer();
        write_steadily(&mut cluster, 28, 5);
        cluster.cut_off([0]);
        write_steadily(&mut cluster, 28, 20);
        cluster.heal();
        write_steadily(&mut cluster, 28, 40);
        let lag = write_steadily(&mut cluster, 28, 10);
        cluster.pass(5 * SECOND);
        let skipped = |it: &Cluster| it.node(0).metrics().map_pushes_skipped;
        let before = skipped(&cluster);
        write_steadily(&mut cluster, 2, 5);
        assert_eq!(skipped(&cluster), before);
        check(lag <= 10 * SECOND, format_args!("{lag:?}"))
    });
}

/// Node 0 writes 400 kB/s for 4 s. Returns how long the readers take afterwards.
fn write_burst(cluster: &mut Cluster, readers: std::ops::Range<usize>) -> Duration {
    for number in 0..1760 {
        cluster.put(0, &format!("k{number}"), [0; 900]);
        cluster.pass(SECOND / 440);
    }
    cluster.until(60 * SECOND, |it| {
        readers
            .clone()
            .all(|node| it.node(node).map().keys() == 1760)
    })
}

/// If the writer pushed until the end, its queues alone would take 3 s to drain.
#[test]
#[ignore = "long"]
fn a_writer_stops_pushing_before_its_stream_queues_drop_anything() {
    usually(|| {
        let link = Bandwidth::symmetric(1_000_000);
        let mut cluster = Cluster::of(8).streams().bandwidth([0], link).form();
        let time = write_burst(&mut cluster, 1..8);
        check(time <= 3 * SECOND, format_args!("{time:?}"))
    });
}

#[test]
#[ignore = "long"]
fn the_stream_queues_of_two_slow_readers_stop_no_push_to_the_others() {
    usually(|| {
        let link = Bandwidth::symmetric(100_000);
        let mut cluster = Cluster::of(5).streams().bandwidth([3, 4], link).form();
        write_burst(&mut cluster, 1..3);
        let skipped = cluster.node(0).metrics().map_pushes_skipped;
        check(skipped == 0, skipped)
    });
}

/// The slow ones hold all flows of a seed whose link is unlimited.
#[test]
#[ignore = "long"]
fn a_fast_newcomer_does_not_wait_behind_sixteen_slow_ones() {
    let times = each_draw(4, || {
        let mut cluster = Cluster::of(1).spare(17).seeds([0]).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 900]));
        for slow in 1..=16 {
            cluster.set_bandwidth(slow, Bandwidth::symmetric(25_000).with_queue(200 * MILLI));
            cluster.start(slow);
        }
        cluster.pass(8 * SECOND);
        cluster.start(17);
        cluster.until(120 * SECOND, |it| has_all(it, 17))
    });
    let times = Vec::from_iter(times);
    // A wrong trial costs a few seconds, but waiting for a slow newcomer would take half a minute.
    assert!(times.iter().all(|it| *it < 15 * SECOND), "{times:.1?}");
}

/// Each member has a gap that fits one repair response, but together those would fill the link.
#[test]
#[ignore = "long"]
fn repairs_for_a_hundred_members_do_not_starve_the_first_copy_of_an_import() {
    usually(|| {
        let link = Bandwidth::symmetric(125_000).with_queue(500 * MILLI);
        let mut cluster = Cluster::of(100).bandwidth([0], link).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 210]));
        let first = cluster.until(120 * SECOND, |it| (1..100).any(|node| has_all(it, node)));
        let all = first + cluster.until(120 * SECOND, |it| (1..100).all(|node| has_all(it, node)));
        let is_quick = first <= 3 * COPY_TIME && all <= 4 * COPY_TIME + 3 * SECOND;
        check(is_quick, format_args!("{first:?}, {all:?}"))
    });
}

/// The map leaves its seed once in half a second.
#[test]
#[ignore = "long"]
fn newcomers_take_turns_for_a_small_map_on_a_slow_link() {
    usually(|| {
        let link = Bandwidth::symmetric(125_000).with_queue(500 * MILLI);
        let options = Cluster::of(1).spare(13).seeds([0]);
        let mut cluster = options.bandwidth([0], link).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 30]));
        (1..=13).for_each(|it| cluster.start(it));
        let time = cluster.until(120 * SECOND, |it| (1..=13).all(|node| has_all(it, node)));
        check(time <= COPY_TIME + 3 * SECOND, format_args!("{time:?}"))
    });
}

/// Checks that waiting newcomers draw less than a datagram for every fourth write of this size.
fn check_traffic_to_waiting_newcomers(size: usize) {
    const WRITES: u64 = 150;
    usually(|| {
        let options = Cluster::of(1).spare(5).seeds([0]);
        let link = Bandwidth::symmetric(1_000_000);
        let mut cluster = options.bandwidth([0], link).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 10_000]));
        (1..=5).for_each(|it| cluster.start(it));
        cluster.pass(2 * SECOND);
        let bytes_in = |it: &Cluster, node| it.world.host(host(node)).traffic().bytes_in;
        let before = [1, 2, 3, 4, 5].map(|node| (node, bytes_in(&cluster, node)));
        for number in 0..WRITES {
            cluster.put(0, &format!("new{number}"), vec![0; size]);
            cluster.pass(20 * MILLI);
        }
        let mut bytes = before.map(|(node, earlier)| bytes_in(&cluster, node) - earlier);
        bytes.sort_unstable();
        check(bytes[1] < WRITES * 300, format_args!("{bytes:?}"))
    });
}

#[test]
#[ignore = "long"]
fn a_waiting_newcomer_pauses_pushes() {
    check_traffic_to_waiting_newcomers(900);
}

#[test]
#[ignore = "long"]
fn a_waiting_newcomer_follows_no_offers() {
    check_traffic_to_waiting_newcomers(3000);
}

/// Node 0 holds 500 kB, which its link carries once in [`COPY_TIME`]. The others have not started.
fn seed_of(newcomers: usize) -> Cluster {
    let options = Cluster::of(1).spare(newcomers).seeds([0]);
    let mut cluster = options.bandwidth([0], Bandwidth::symmetric(250_000)).form();
    (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 460]));
    cluster
}

/// The slow ones have shown spare capacity, so all are admitted, and most get no flow.
#[test]
#[ignore = "long"]
fn fast_newcomers_take_turns_although_slow_ones_came_first() {
    let times = each_draw(9, || {
        let mut cluster = seed_of(19);
        for slow in 1..=3 {
            cluster.set_bandwidth(slow, Bandwidth::symmetric(12_500).with_queue(500 * MILLI));
            cluster.start(slow);
        }
        cluster.pass(5 * SECOND);
        (4..=19).for_each(|it| cluster.start(it));
        cluster.until(120 * SECOND, |it| (4..=19).all(|node| has_all(it, node)))
    });
    let times = Vec::from_iter(times);
    let served_at_once = times.iter().filter(|it| **it >= 7 * COPY_TIME).count();
    assert!(served_at_once <= 4, "{times:.1?}");
}

/// Only the seed can send a copy in less than 40 s.
#[test]
#[ignore = "long"]
fn newcomers_return_to_their_seed_from_receivers_with_slow_uplinks() {
    usually(|| {
        let mut cluster = seed_of(12);
        let mut link = Bandwidth::UNLIMITED;
        link.uplink = Some(12_500);
        for newcomer in 1..=12 {
            cluster.set_bandwidth(newcomer, link);
            cluster.start(newcomer);
        }
        let time = cluster.until(240 * SECOND, |it| (1..=12).all(|node| has_all(it, node)));
        // Twelve copies take half a minute.
        check(time <= 50 * SECOND, format_args!("{time:?}"))
    });
}

#[test]
#[ignore = "long"]
fn a_fast_newcomer_does_not_wait_for_the_trial_of_slow_ones() {
    usually(|| {
        let options = Cluster::of(1).spare(11).seeds([0]);
        let mut cluster = options.delay(Delay::constant(MILLI)).form();
        (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 460]));
        for slow in 1..=10 {
            cluster.set_bandwidth(slow, Bandwidth::symmetric(12_500).with_queue(500 * MILLI));
            cluster.start(slow);
        }
        cluster.pass(SECOND);
        cluster.start(11);
        let time = cluster.until(120 * SECOND, |it| has_all(it, 11));
        // After their trials, it would take three seconds or more.
        check(time < 2500 * MILLI, format_args!("{time:?}"))
    });
}

/// Node 0 writes a value of 100 kB and a flag every second. Its link is unlimited, but those of the
/// last two nodes need 0.8 s per value. Returns the worst delay at one of those.
fn worst_delay_at_a_slow_replica() -> Duration {
    let mut cluster = Cluster::of(6).form();
    let link = Bandwidth::symmetric(125_000).with_queue(50 * MILLI);
    (4..6).for_each(|it| cluster.set_bandwidth(it, link));
    let (mut delays, mut pending) = (Vec::new(), std::collections::VecDeque::new());
    for tick in 0..6000_u32 {
        if tick % 100 == 0 && tick < 4000 {
            cluster.put(0, &format!("value{tick}"), vec![0; 100_000]);
            cluster.put(0, &format!("flag{tick}"), "1");
            pending.push_back(tick);
        }
        cluster.pass(10 * MILLI);
        let has_arrived = |at: &u32| !cluster.read(5, &format!("flag{at}")).is_empty();
        while let Some(at) = pending.front().copied().filter(has_arrived) {
            delays.push((tick + 1 - at) * 10 * MILLI);
            pending.pop_front();
        }
    }
    assert_eq!(pending.len(), 0);
    delays.into_iter().max().unwrap()
}

/// Node 0 writes three bursts of values. Returns their worst delay at the only reader that is fast.
fn worst_delay_in_bursts(fast: usize) -> Duration {
    // A further reader would get its offers from one of the slow ones.
    let mut cluster = Cluster::of(5).form();
    let link = Bandwidth::symmetric(125_000).with_queue(50 * MILLI);
    for slow in (1..5).filter(|it| *it != fast) {
        cluster.set_bandwidth(slow, link);
    }
    let mut worst = Duration::ZERO;
    for number in 0..12 {
        cluster.put(0, &format!("value{number}"), vec![0; 100_000]);
        let delay = cluster.until(60 * SECOND, |it| it.node(fast).map().keys() > number);
        worst = worst.max(delay);
        // Between two bursts, the writer forgets the verdicts of its trials.
        cluster.pass(if number % 4 == 3 {
            12 * SECOND
        } else {
            500 * MILLI
        });
    }
    worst
}

/// Each reader is the fast one once, so that slow ones ask before it in some runs.
#[test]
#[ignore = "long"]
fn a_fast_replica_does_not_wait_for_slow_ones_on_an_idle_link() {
    usually(|| {
        let delays = [1, 2, 3, 4].map(worst_delay_in_bursts);
        let holds = delays.iter().all(|it| *it <= 300 * MILLI);
        check(holds, format_args!("{delays:?}"))
    });
}

/// Node 0 writes 40 kB five times a second. Three readers cannot keep up, and with the two fast ones
/// they use three quarters of its link. Returns the worst delay at a fast reader.
fn worst_delay_on_a_busy_link() -> Duration {
    let mut cluster = Cluster::of(6).delay(Delay::constant(MILLI / 4)).form();
    // Neither fast reader gets its offers from a slow one.
    for (node, rate) in [(0, 1_000_000), (3, 125_000), (4, 125_000), (5, 125_000)] {
        cluster.set_bandwidth(node, Bandwidth::symmetric(rate).with_queue(50 * MILLI));
    }
    let delays = (0..800_u32).map(|tick| {
        if tick % 20 == 0 {
            cluster.put(0, &format!("value{tick}"), vec![0; 40_000]);
        }
        cluster.pass(10 * MILLI);
        let held = (1..3).map(|it| cluster.node(it).map().keys()).min();
        let missing_since = u32::try_from(held.unwrap()).unwrap() * 20;
        (tick + 1).saturating_sub(missing_since) * 10 * MILLI
    });
    delays.max().unwrap()
}

/// A trial that holds the fast readers delays them in about half of the runs.
#[test]
#[ignore = "long"]
fn fast_replicas_of_a_busy_link_are_not_held_beside_lagging_ones() {
    let delays: Vec<_> = each_draw(8, worst_delay_on_a_busy_link).collect();
    assert!(delays.iter().all(|it| *it <= 500 * MILLI), "{delays:?}");
}

/// If the writer served all readers at once, it would send seven copies.
#[test]
#[ignore = "long"]
fn readers_take_turns_for_a_value_after_the_link_of_its_writer_has_slowed() {
    usually(|| {
        let mut cluster = Cluster::of(8).form();
        let sent = |it: &Cluster| it.world.host(host(0)).traffic().bytes_out;
        let all_have = |it: &Cluster, keys| (1..8).all(|node| it.node(node).map().keys() == keys);
        cluster.put(0, "before", vec![0; 500_000]);
        cluster.until(60 * SECOND, |it| all_have(it, 1));
        cluster.set_bandwidth(0, Bandwidth::symmetric(1_000_000).with_queue(50 * MILLI));
        cluster.pass(5 * SECOND);
        let before = sent(&cluster);
        cluster.put(0, "after", vec![0; 500_000]);
        cluster.until(60 * SECOND, |it| all_have(it, 2));
        let bytes = sent(&cluster) - before;
        check(bytes <= 4 * 500_000, bytes)
    });
}

#[test]
#[ignore = "long"]
fn two_slow_replicas_keep_up_with_writes_that_fit_their_links() {
    usually(|| {
        let worst = worst_delay_at_a_slow_replica();
        check(worst <= 2 * SECOND, format_args!("{worst:?}"))
    });
}

#[test]
#[ignore = "long"]
fn an_overload_ends_with_its_import_although_small_writes_continue() {
    usually(|| {
        let link = Bandwidth::symmetric(1_000_000);
        let mut cluster = Cluster::of(8).streams().bandwidth([0], link).form();
        let mut has_overloaded = false;
        for number in 0..1760 {
            cluster.put(0, &format!("k{number}"), [0; 900]);
            cluster.pass(SECOND / 440);
            has_overloaded |= cluster.node(0).metrics().map_push_overload == 1;
        }
        let write_flag = |cluster: &mut Cluster| {
            cluster.put(0, "flag", "1");
            cluster.pass(100 * MILLI);
        };
        while (1..8).any(|it| cluster.node(it).map().keys() < 1760) {
            write_flag(&mut cluster);
        }
        (0..20).for_each(|_| write_flag(&mut cluster));
        let has_ended = cluster.node(0).metrics().map_push_overload == 0;
        check(has_overloaded && has_ended, has_overloaded)
    });
}

#[test]
#[ignore = "long"]
fn a_waiting_newcomer_and_its_source_report_the_wait() {
    let link = Bandwidth::symmetric(250_000).with_queue(50 * MILLI);
    let options = Cluster::of(1).spare(5).seeds([0]);
    let mut cluster = options.bandwidth([0], link).form();
    (0..KEYS).for_each(|it| cluster.put(0, &format!("k{it}"), vec![0; 2000]));
    (1..=5).for_each(|it| cluster.start(it));
    let (source, awaited) = (cluster.id(0), |it: &Cluster, n| {
        it.node(n).map_awaited_source()
    });
    cluster.until(7 * SECOND, |it| {
        let metrics = it.node(0).metrics();
        (1..=5).any(|n| awaited(it, n) == Some(source))
            && metrics.map_waiting_peers > 0
            && metrics.map_uplink_full == 1
    });
    cluster.until(120 * SECOND, |it| (1..=5).all(|n| has_all(it, n)));
    cluster.pass(2 * SECOND);
    assert!((1..=5).all(|n| awaited(&cluster, n).is_none()));
    let metrics = cluster.node(0).metrics();
    assert_eq!((metrics.map_waiting_peers, metrics.map_uplink_full), (0, 0));
}
