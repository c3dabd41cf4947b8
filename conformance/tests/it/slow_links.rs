//! Map transfers and broadcast repair over slow, long and unequal links.
//!
//! Each test prints what it measures; run them with `--include-ignored --nocapture`.

use std::fmt;
use std::time::Duration;

use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, Options, SECOND, host, hosts, key};
use gossip_core::{Config, Dissemination, Event, Status};

use super::draws::{check, usually};

/// Link rates in bytes per second.
const MBIT_100: u64 = 12_500_000;
const MBIT_1: u64 = 125_000;
const KBIT_512: u64 = 64_000;
const KBIT_256: u64 = 32_000;
const KBIT_200: u64 = 25_000;

/// The maximum ratio of the bytes that all nodes send to the bytes of the values transferred.
const MAX_OVERHEAD: f64 = 1.3;

/// A number of values of equal size.
#[derive(Clone, Copy)]
struct Values {
    count: u32,
    size: u32,
}

impl Values {
    const fn new(count: u32, size: u32) -> Self {
        Self { count, size }
    }

    fn bytes(self) -> u64 {
        u64::from(self.count) * u64::from(self.size)
    }

    /// The time that the values alone take at this rate.
    fn time_at(self, rate: u64) -> Duration {
        Duration::from_millis(self.bytes() * 1000 / rate)
    }

    fn put(self, cluster: &mut Cluster, writer: usize, index: u32) {
        let value = vec![b'v'; self.size.try_into().unwrap()];
        cluster.put(writer, &format!("k{}", index % self.count), value);
    }

    fn put_all(self, cluster: &mut Cluster, writer: usize) {
        (0..self.count).for_each(|index| self.put(cluster, writer, index));
    }

    fn are_at(self, cluster: &Cluster, reader: usize) -> bool {
        let mut indices = (0..self.count).rev();
        indices.all(|index| has(cluster, reader, &format!("k{index}")))
    }
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {} bytes", self.count, self.size)
    }
}

fn has(cluster: &Cluster, reader: usize, name: &str) -> bool {
    cluster.node(reader).get(&key(name)).is_some()
}

/// Members and one spare host, on 100 Mbit/s links with an RTT of 10 ms. Node 0 is the seed.
fn members(count: usize) -> Options {
    Cluster::of(count)
        .spare(1)
        .seeds([0])
        .delay(Delay::constant(5 * MILLI))
        .bandwidth(0..=count, Bandwidth::symmetric(MBIT_100))
}

/// Forms a cluster in which every member holds the values.
fn holding(options: Options, values: Values) -> Cluster {
    let mut cluster = options.form();
    values.put_all(&mut cluster, 0);
    cluster.until(60 * SECOND, |cluster| {
        (1..cluster.numbers().count() - 1).all(|member| values.are_at(cluster, member))
    });
    cluster.pass(5 * SECOND);
    cluster
}

/// The time until `is_done` holds, or `None` after three times the bound.
fn measure(
    cluster: &mut Cluster,
    bound: Duration,
    is_done: impl Fn(&Cluster) -> bool,
) -> Option<Duration> {
    let start = cluster.now();
    while !is_done(cluster) {
        if cluster.now() - start >= 3 * bound {
            return None;
        }
        cluster.pass(100 * MILLI);
    }
    Some(cluster.now() - start)
}

/// Prints each figure, and fails the test at its end if any was beyond its bound.
#[derive(Default)]
struct Figures {
    failures: Vec<String>,
}

impl Figures {
    fn record(&mut self, is_within_bound: bool, line: String) {
        println!("{line}");
        if !is_within_bound {
            self.failures.push(line);
        }
    }

    fn time(&mut self, what: &str, took: Option<Duration>, bound: Duration) {
        let shown = took.map_or("unfinished".to_owned(), |took| format!("{took:.1?}"));
        let line = format!("{what}: {shown} (at most {bound:.1?})");
        self.record(took.is_some_and(|took| took <= bound), line);
    }

    /// Waits for a condition, and records the time taken.
    fn wait(
        &mut self,
        what: &str,
        cluster: &mut Cluster,
        bound: Duration,
        is_done: impl Fn(&Cluster) -> bool,
    ) {
        self.time(what, measure(cluster, bound, is_done), bound);
    }

    fn overhead(&mut self, what: &str, bytes: u64, needed: u64, max: f64) {
        let ratio = f64::from(u32::try_from(bytes * 1000 / needed).unwrap()) / 1000.0;
        let line = format!("{what}: {ratio:.2} times the bytes needed (at most {max})");
        self.record(ratio <= max, line);
    }

    /// Asserts that no member was marked down, and records whether any was suspected.
    fn liveness(&mut self, what: &str, cluster: &Cluster) {
        let suspicions = cluster.count_events(|it| matches!(it, Event::MemberSuspected { .. }));
        let downs = cluster.count_events(|it| matches!(it, Event::MemberDown { .. }));
        assert_eq!(downs, 0, "{what}: members were marked down");
        if suspicions > 0 {
            self.record(false, format!("{what}: {suspicions} suspicions"));
        }
    }

    #[track_caller]
    fn assert_within_bounds(self) {
        assert!(self.failures.is_empty(), "{:#?}", self.failures);
    }
}

#[test]
#[ignore = "long"]
fn a_slow_writer_does_not_delay_writes_between_fast_members() {
    let mut figures = Figures::default();
    let bulk = Values::new(1, 1_000_000);
    let slow = Bandwidth::asymmetric(KBIT_512, MBIT_100);
    let mut cluster = members(4).bandwidth([3], slow).form();
    bulk.put_all(&mut cluster, 3);
    cluster.pass(3 * SECOND);
    cluster.put(0, "certificate", [b'c'; 4000]);
    cluster.put(0, "flag", "1");
    figures.wait("fast writes", &mut cluster, 3 * SECOND, |cluster| {
        (1..3).all(|it| has(cluster, it, "certificate") && has(cluster, it, "flag"))
    });
    // At worst, the slow uplink carries one copy for each member.
    let bound = (3 * bulk.time_at(KBIT_512)).mul_f64(MAX_OVERHEAD);
    figures.wait("slow write", &mut cluster, bound, |cluster| {
        (0..3).all(|it| bulk.are_at(cluster, it))
    });
    figures.liveness("slow writer", &cluster);
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_newcomer_changes_from_a_slow_source_to_a_fast_one() {
    let mut figures = Figures::default();
    // The slow holder is the newcomer's seed, and needs 31 s for the map.
    let map = Values::new(20, 50_000);
    for seed in 1..=4 {
        let mut cluster = holding(members(3).seed(seed), map);
        cluster.set_bandwidth(0, Bandwidth::asymmetric(KBIT_256, MBIT_100));
        cluster.start(3);
        let what = format!("one slow holder of three, seed {seed}");
        figures.wait(&what, &mut cluster, 8 * SECOND, |it| map.are_at(it, 3));
        figures.liveness(&what, &cluster);
    }
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_distant_source_gets_the_time_to_outrun_a_near_and_slow_one() {
    let mut figures = Figures::default();
    let map = Values::new(20, 50_000);
    for seed in 1..=4 {
        let mut cluster = holding(members(2).seed(seed), map);
        cluster.set_bandwidth(0, Bandwidth::asymmetric(KBIT_256, MBIT_100));
        let distance = Effect::Delay(Delay::constant(350 * MILLI));
        cluster.disturb(Scope::Around(hosts([1])), distance);
        cluster.start(2);
        let what = format!("a fast holder at 700 ms RTT, seed {seed}");
        figures.wait(&what, &mut cluster, 12 * SECOND, |it| map.are_at(it, 2));
    }
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_source_that_was_slow_leaves_the_next_trial_to_another() {
    let mut figures = Figures::default();
    let map = Values::new(20, 50_000);
    for seed in 1..=12 {
        let mut cluster = holding(members(3).seed(seed), map);
        (0..2).for_each(|it| cluster.set_bandwidth(it, Bandwidth::asymmetric(KBIT_256, MBIT_100)));
        let distance = Effect::Delay(Delay::constant(30 * MILLI));
        cluster.disturb(Scope::Around(hosts([2])), distance);
        cluster.start(3);
        let what = format!("two slow holders of three, seed {seed}");
        figures.wait(&what, &mut cluster, 12 * SECOND, |it| map.are_at(it, 3));
    }
    figures.assert_within_bounds();
}

/// At a short queue, the first source often loses a datagram and slows down for some RTTs.
#[test]
#[ignore = "long"]
fn a_brief_slowdown_of_the_first_source_does_not_end_a_trial() {
    let mut figures = Figures::default();
    let map = Values::new(20, 100_000);
    for rate in (100_000..200_000).step_by(2_500) {
        let options = members(2).delay(Delay::constant(75 * MILLI));
        let mut cluster = holding(options.config(|it| it.interval = 200 * MILLI), map);
        cluster.set_bandwidth(0, Bandwidth::symmetric(rate).with_queue(20 * MILLI));
        cluster.start(2);
        let what = format!("a slow holder with a short queue, {rate} B/s");
        figures.wait(&what, &mut cluster, 6 * SECOND, |it| map.are_at(it, 2));
    }
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_source_that_was_overtaken_during_an_outage_is_soon_tried_again() {
    let mut figures = Figures::default();
    let map = Values::new(20, 50_000);
    let received = |cluster: &Cluster| cluster.world.host(host(2)).traffic().bytes_in;
    for seed in 1..=4 {
        let mut cluster = holding(members(2).seed(seed), map);
        cluster.set_bandwidth(1, Bandwidth::asymmetric(KBIT_256, MBIT_100));
        cluster.start(2);
        while received(&cluster) < 5_000 {
            cluster.pass(MILLI);
        }
        cluster.cut_off([0]);
        cluster.until(20 * SECOND, |it| received(it) > 70_000);
        cluster.heal();
        let what = format!("a fast holder that returns, seed {seed}");
        figures.wait(&what, &mut cluster, 4 * SECOND, |it| map.are_at(it, 2));
    }
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_newcomer_tries_all_its_sources_in_rotation() {
    let mut figures = Figures::default();
    // A slow holder needs 31 s. The third trial begins after 12 s.
    let map = Values::new(20, 50_000);
    for seed in 1..=8 {
        let options = members(4).seed(seed).config(|it| it.interval = 200 * MILLI);
        let mut cluster = holding(options, map);
        (0..3).for_each(|it| cluster.set_bandwidth(it, Bandwidth::asymmetric(KBIT_256, MBIT_100)));
        cluster.start(4);
        let what = format!("three slow holders of four, seed {seed}");
        figures.wait(&what, &mut cluster, 15 * SECOND, |it| map.are_at(it, 4));
    }
    figures.assert_within_bounds();
}

/// A write that is followed by silence makes its node check for a revert (rule M28b).
#[test]
#[ignore = "long"]
fn a_receiver_that_writes_does_not_end_the_slow_start_of_its_source() {
    let mut figures = Figures::default();
    let (map, rtt) = (Values::new(20, 50_000), 600 * MILLI);
    for seed in 1..=4 {
        let mut cluster = holding(members(1).seed(seed).delay(Delay::constant(rtt / 2)), map);
        cluster.start(1);
        let start = cluster.now();
        while !map.are_at(&cluster, 1) && cluster.now() - start < 60 * SECOND {
            cluster.put(1, "status", "starting");
            cluster.pass(100 * MILLI);
        }
        let what = format!("1 MB to a newcomer that writes, seed {seed}");
        figures.time(&what, Some(cluster.now() - start), 20 * rtt);
    }
    figures.assert_within_bounds();
}

#[test]
fn a_slow_member_does_not_hold_up_a_hand_over_to_a_fast_one() {
    let mut figures = Figures::default();
    // The slow member is already fetching when the leave begins, and needs 31 s.
    let map = Values::new(10, 100_000);
    let slow = Bandwidth::symmetric(KBIT_256).with_queue(500 * MILLI);
    let options = members(2).delay(Delay::constant(100 * MILLI));
    let mut cluster = options.bandwidth([1], slow).form();
    map.put_all(&mut cluster, 0);
    cluster.pass(3 * SECOND);
    cluster.start(2);
    cluster.until(5 * SECOND, |it| it.status(0, 2).is_some());
    cluster.leave(0);
    figures.wait("hand-over", &mut cluster, 8 * SECOND, |it| {
        map.are_at(it, 2)
    });
    figures.assert_within_bounds();
}

/// Syncs a newcomer over 200 kbit/s, and records the time and the traffic.
fn sync_over_slow_link(figures: &mut Figures, options: Options, holders: usize, map: Values) {
    let slow = Bandwidth::symmetric(KBIT_200);
    let mut cluster = holding(options.bandwidth([holders], slow), map);
    let before = cluster.traffic().bytes_out;
    cluster.start(holders);
    let what = format!("{map} from {holders} holders at 200 kbit/s");
    let bound = map.time_at(KBIT_200).mul_f64(MAX_OVERHEAD) + 5 * SECOND;
    figures.wait(&what, &mut cluster, bound, |it| map.are_at(it, holders));
    // Duplicates that are sent after the end count too.
    cluster.pass(3 * SECOND);
    // Other holders are tried for 2 s in every 64.
    let max = if holders > 1 { 1.35 } else { MAX_OVERHEAD };
    figures.overhead(
        &what,
        cluster.traffic().bytes_out - before,
        map.bytes(),
        max,
    );
    figures.liveness(&what, &cluster);
}

#[test]
#[ignore = "long"]
fn a_transfer_that_takes_hundreds_of_intervals_finishes() {
    let mut figures = Figures::default();
    sync_over_slow_link(&mut figures, members(1), 1, Values::new(9, 1_000_000));
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn one_holder_sends_few_duplicates_over_a_slow_link() {
    let mut figures = Figures::default();
    sync_over_slow_link(&mut figures, members(1), 1, Values::new(1, 500_000));
    sync_over_slow_link(&mut figures, members(1), 1, Values::new(500, 1000));
    figures.assert_within_bounds();
}

/// Trials of other sources cost a few windows each, at growing distances.
#[test]
#[ignore = "long"]
fn three_holders_send_few_duplicates_over_a_slow_link() {
    usually(|| {
        let mut figures = Figures::default();
        sync_over_slow_link(&mut figures, members(3), 3, Values::new(9, 1_000_000));
        sync_over_slow_link(&mut figures, members(3), 3, Values::new(9000, 1000));
        check(figures.failures.is_empty(), figures.failures.join("\n"))
    });
}

#[test]
fn one_mebibyte_crosses_a_long_path_within_ten_seconds() {
    let mut figures = Figures::default();
    let value = Values::new(1, 1 << 20);
    let options = members(2).config(|config| *config = Config::wan());
    let mut cluster = (options.seeds([0]).delay(Delay::constant(300 * MILLI))).form();
    value.put_all(&mut cluster, 0);
    let what = "1 MiB at 600 ms RTT";
    figures.wait(what, &mut cluster, 10 * SECOND, |it| value.are_at(it, 1));
    figures.liveness(what, &cluster);
    figures.assert_within_bounds();
}

/// A window that doubles from 10 to 1,024 datagrams carries 5 MB in 10 round trips.
#[test]
#[ignore = "long"]
fn five_megabytes_take_at_most_twenty_round_trips_and_three_intervals() {
    let mut figures = Figures::default();
    let map = Values::new(5, 1_000_000);
    for rtt in [100, 300, 600].map(Duration::from_millis) {
        let bound = 20 * rtt + 3 * SECOND;
        let options = members(2).delay(Delay::constant(rtt / 2));
        let mut cluster = options.form();
        map.put_all(&mut cluster, 0);
        let what = format!("5 MB to a member at {rtt:?} RTT");
        figures.wait(&what, &mut cluster, bound, |it| map.are_at(it, 1));
        cluster.start(2);
        let what = format!("5 MB to a newcomer at {rtt:?} RTT");
        figures.wait(&what, &mut cluster, bound, |it| map.are_at(it, 2));
        figures.liveness(&what, &cluster);
    }
    figures.assert_within_bounds();
}

/// The link carries the map in 40 ms, and slow start takes 20 ms.
#[test]
#[ignore = "long"]
fn a_fast_peer_gets_the_rate_of_its_link_beside_slow_peers() {
    let map = Values::new(5, 1_000_000);
    let options = members(4).delay(Delay::constant(Duration::from_micros(950)));
    let options = options.bandwidth([0, 4], Bandwidth::symmetric(10 * MBIT_100));
    let mut cluster = options
        .bandwidth(1..4, Bandwidth::symmetric(KBIT_256))
        .form();
    map.put_all(&mut cluster, 0);
    cluster.pass(3 * SECOND);
    cluster.start(4);
    let received = |it: &Cluster| it.world.host(host(4)).traffic().bytes_in;
    while received(&cluster) < 20_000 {
        assert!(cluster.now() < 60 * SECOND, "the transfer begins");
        cluster.pass(MILLI);
    }
    cluster.pass(80 * MILLI);
    assert!(received(&cluster) >= map.bytes(), "{}", received(&cluster));
}

/// A sender that loses a large share of its datagrams at a queue starves TCP there.
#[test]
fn a_transfer_backs_off_at_a_queue_that_is_too_short_to_cause_delay() {
    let map = Values::new(1, 1_000_000);
    let link = Bandwidth::symmetric(20 * MBIT_1).with_queue(4 * MILLI);
    let options = members(1).delay(Delay::constant(MILLI / 10));
    let mut cluster = holding(options.bandwidth([1], link), map);
    cluster.start(1);
    cluster.until(3 * SECOND, |it| map.are_at(it, 1));
    let traffic = cluster.traffic();
    let lost = traffic.bytes_out - traffic.bytes_in;
    assert!(10 * lost < traffic.bytes_out, "{traffic:?}");
}

#[test]
#[ignore = "long"]
fn pushes_back_off_at_a_link_that_is_slower_than_the_writes() {
    let map = Values::new(1000, 1000);
    let link = Bandwidth::symmetric(2 * MBIT_1).with_queue(20 * MILLI);
    let options = members(2).delay(Delay::constant(20 * MILLI));
    let mut cluster = options.bandwidth([1], link).form();
    let mut write = |indices: std::ops::Range<u32>| {
        for index in indices {
            map.put(&mut cluster, 0, index);
            cluster.pass(3 * MILLI);
        }
        let traffic = cluster.traffic();
        (traffic.bytes_out, traffic.bytes_out - traffic.bytes_in)
    };
    let (before, after) = (write(0..400), write(400..2000));
    let (sent, lost) = (after.0 - before.0, after.1.saturating_sub(before.1));
    assert!(10 * lost < sent, "{lost} of {sent} bytes were lost");
    cluster.put(0, "last", "");
    cluster.until(30 * SECOND, |it| has(it, 1, "last"));
}

/// Interrupts the only source for 20 s when a newcomer has received 60 % of the map.
fn resumes_after(outage: &str, begin: fn(&mut Cluster), end: fn(&mut Cluster)) {
    let mut figures = Figures::default();
    for map in [Values::new(1, 1_000_000), Values::new(1000, 1000)] {
        let slow = Bandwidth::symmetric(MBIT_1);
        let mut cluster = holding(members(1).bandwidth([1], slow), map);
        let what = format!("{map} after {outage}");
        let received = |cluster: &Cluster| cluster.world.host(host(1)).traffic().bytes_in;
        cluster.start(1);
        cluster.until(60 * SECOND, |it| received(it) >= map.bytes() * 6 / 10);
        assert!(!map.are_at(&cluster, 1), "the transfer is still running");
        figures.liveness(&what, &cluster);

        begin(&mut cluster);
        cluster.pass(20 * SECOND);
        end(&mut cluster);
        let is_up = |cluster: &Cluster| cluster.show(|_, _| Status::Up).is_ok();
        cluster.until(15 * SECOND, is_up);
        cluster.take_events();

        let bound = map.time_at(MBIT_1) / 2 + 4 * SECOND;
        figures.wait(&what, &mut cluster, bound, |it| map.are_at(it, 1));
        figures.overhead(
            &what,
            cluster.traffic().bytes_out,
            map.bytes(),
            MAX_OVERHEAD,
        );
        figures.liveness(&what, &cluster);
    }
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_transfer_resumes_after_its_source_was_paused() {
    resumes_after("a pause", |it| it.pause(0), |it| it.resume(0));
}

#[test]
#[ignore = "long"]
fn a_transfer_resumes_after_its_source_was_cut_off() {
    resumes_after("a partition", |it| it.cut_off([0]), Cluster::heal);
}

/// A node that writes during a silence checks its log before it takes the next chunk, and drops that
/// chunk. If only timeouts repeated chunks, each would follow another silence.
#[test]
#[ignore = "long"]
fn a_transfer_resumes_although_its_receiver_writes_during_every_silence() {
    let (map, rate) = (Values::new(300, 300), KBIT_200 / 2);
    for begin in 4..34_u8 {
        let options = members(1).config(|config| config.dissemination = Dissemination::Periodic);
        let options = options.seed(begin.into());
        let mut cluster = holding(options.bandwidth([0, 1], Bandwidth::symmetric(rate)), map);
        cluster.world.use_streams();
        cluster.start(1);
        let deadline = cluster.now() + 3 * SECOND + 2 * map.time_at(rate);
        for step in 0_i32.. {
            match step - i32::from(begin) {
                0 => cluster.pause(0),
                12 => cluster.resume(0),
                _ if map.are_at(&cluster, 1) => break,
                _ => assert!(cluster.now() < deadline, "paused in step {begin}"),
            }
            cluster.put(1, "own", step.to_string());
            cluster.pass(250 * MILLI);
        }
    }
}

#[test]
#[ignore = "long"]
fn the_lag_ends_after_the_only_holder_of_a_write_has_died() {
    for count in [2, 4] {
        let mut cluster = members(count)
            .bandwidth([0], Bandwidth::symmetric(KBIT_512))
            .form();
        Values::new(1, 1_000_000).put_all(&mut cluster, 0);
        cluster.put(0, "flag", "1");
        let lag = |it: &Cluster| (1..count).map(|n| it.node(n).map_lag()).max().unwrap();
        cluster.until(10 * SECOND, |it| lag(it) >= 3 * SECOND);
        cluster.crash(0);
        cluster.until(60 * SECOND, |it| lag(it).is_zero());
        for _ in 0..60 {
            cluster.pass(SECOND);
            assert_eq!(lag(&cluster), Duration::ZERO);
        }
    }
}

/// The writes need 180 kB/s, and the link carries 125 kB/s, or the whole map in 3.6 s.
#[test]
#[ignore = "long"]
fn a_member_that_is_slower_than_the_writes_still_sees_newer_states() {
    const WRITE_PERIOD: Duration = Duration::from_millis(5);
    let mut figures = Figures::default();
    let map = Values::new(500, 900);
    let slow = Bandwidth::symmetric(MBIT_1).with_queue(100 * MILLI);
    let mut cluster = members(3).bandwidth([2], slow).form();
    let mut indices = 0..;
    let mut write_for = |cluster: &mut Cluster, time: Duration| {
        let end = cluster.now() + time;
        while cluster.now() < end {
            map.put(cluster, 0, indices.next().unwrap());
            cluster.pass(WRITE_PERIOD);
        }
    };
    write_for(&mut cluster, 10 * SECOND);
    // A transfer that has just begun must end, and then the next one.
    let bound = 5 * map.time_at(MBIT_1) + 2 * SECOND;
    for flag in ["first", "second"] {
        cluster.put(0, flag, "1");
        let start = cluster.now();
        while !has(&cluster, 2, flag) && cluster.now() - start < 2 * bound {
            write_for(&mut cluster, 100 * MILLI);
        }
        let took = has(&cluster, 2, flag).then(|| cluster.now() - start);
        figures.time(&format!("{flag} new key under overwrites"), took, bound);
    }
    figures.liveness("overwrites", &cluster);
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn a_stream_carries_a_transfer_over_a_slow_link_without_duplicates() {
    let mut figures = Figures::default();
    sync_over_slow_link(
        &mut figures,
        members(3).streams(),
        3,
        Values::new(9, 1_000_000),
    );
    figures.assert_within_bounds();
}

/// Sends 3,000 broadcasts of 1 kB in 6 s. The link of one member needs 24 s for them.
fn broadcasts_reach_a_slow_member(transport: &str, options: Options) {
    let mut figures = Figures::default();
    let broadcasts = Values::new(3000, 1000);
    let slow = Bandwidth::symmetric(MBIT_1).with_queue(100 * MILLI);
    let mut cluster = options.bandwidth([3], slow).form();
    let received = |cluster: &Cluster| cluster.world.host(host(3)).traffic().bytes_in;
    let (start, before) = (cluster.now(), received(&cluster));
    for _ in 0..broadcasts.count {
        cluster.broadcast(0, "topic", [b'b'; 1000]);
        cluster.pass(2 * MILLI);
    }
    let delivered = |cluster: &Cluster| {
        let at_member = cluster.events().iter().filter(|it| it.by == 3);
        let count = at_member.filter(|it| matches!(it.event, Event::Broadcast { .. }));
        u32::try_from(count.count()).unwrap()
    };
    // They expire after a minute.
    while delivered(&cluster) < broadcasts.count && cluster.now() - start < 70 * SECOND {
        cluster.pass(SECOND);
    }
    let count = delivered(&cluster);
    let what = format!("{count} of 3000 broadcasts over {transport}");
    let took = (count == broadcasts.count).then(|| cluster.now() - start);
    // Pushes do not wait for the slow member, so its link is of little use during the burst.
    let bound = broadcasts.time_at(MBIT_1).mul_f64(MAX_OVERHEAD) + 10 * SECOND;
    figures.time(&what, took, bound);
    println!("{what}: {} bytes received", received(&cluster) - before);
    figures.liveness(&what, &cluster);
    figures.assert_within_bounds();
}

#[test]
#[ignore = "long"]
fn broadcast_repair_catches_up_over_slow_datagram_links() {
    broadcasts_reach_a_slow_member("datagrams", members(4));
}

#[test]
#[ignore = "long"]
fn broadcast_repair_catches_up_over_slow_streams() {
    broadcasts_reach_a_slow_member("streams", members(4).streams());
}
