//! Replicas stay fresh beside other slow members and mixed loads, and fetch the map from the
//! nearest source.

use std::time::Duration;

use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, host, hosts};

use super::draws::{check, usually};

/// Writes the current time on the first node.
fn mark_time(cluster: &mut Cluster) {
    cluster.put(0, "time", cluster.now().as_millis().to_string());
}

/// The age of the time that a node reads.
fn age(cluster: &Cluster, reader: usize) -> Duration {
    let millis = cluster.read(reader, "time").pop();
    cluster.now() - Duration::from_millis(millis.map_or(0, |it| it.parse().unwrap()))
}

#[test]
#[ignore = "long"]
fn slow_replicas_of_a_rewritten_table_all_advance() {
    // In the second case, one snapshot alone exceeds the memory that all share.
    for (replicas, keys, link) in [(4, 3_000, 500_000), (2, 11_000, 2_000_000)] {
        let mut cluster = Cluster::of(replicas + 1).form();
        for replica in 1..=replicas {
            cluster.set_bandwidth(replica, Bandwidth::symmetric(link).with_queue(100 * MILLI));
        }
        let transfer = keys * 1950 * SECOND / u32::try_from(link).unwrap();
        for tick in 0..900 {
            for key in (0..keys / 80).map(|it| (tick * (keys / 80) + it) % keys) {
                cluster.put(0, &format!("k{key}"), [1; 1900]);
            }
            mark_time(&mut cluster);
            cluster.pass(100 * MILLI);
            for replica in (1..=replicas).filter(|_| tick > 600) {
                let age = age(&cluster, replica);
                assert!(age < 5 * transfer, "{keys} keys: {age:?} at {replica}");
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn slow_replicas_of_a_rewritten_table_do_not_hold_back_faster_ones() {
    // In the first case, the slow replicas could fill the memory for snapshots. In the second, the
    // faster ones need more than its minimum.
    for (fast, slow, keys, max_map) in [(1, 4, 7_000, 16 << 20), (3, 2, 11_000, 64 << 20)] {
        let options = Cluster::of(1 + fast + slow).config(|it| it.max_map = max_map);
        let mut cluster = options.form();
        let write = |cluster: &mut Cluster, tick: u64| {
            for key in (0..keys / 80).map(|it| (tick * (keys / 80) + it) % keys) {
                cluster.put(0, &format!("k{key}"), [1; 1900]);
            }
            mark_time(cluster);
            cluster.pass(100 * MILLI);
        };
        (0..80).for_each(|tick| write(&mut cluster, tick));
        for replica in 1..=fast + slow {
            let transfer_seconds = if replica <= fast { 12 } else { 240 };
            let link = Bandwidth::symmetric(keys * 1950 / transfer_seconds);
            cluster.set_bandwidth(replica, link.with_queue(100 * MILLI));
        }
        for tick in 80..800 {
            write(&mut cluster, tick);
            for age in (1..=fast).map(|it| age(&cluster, it)) {
                assert!(age < 3 * 12 * SECOND, "{fast} fast, {slow} slow: {age:?}");
            }
        }
    }
}

/// The member that is 200 ms of RTT from the others.
const FAR: usize = 3;

fn delay_far_member(cluster: &mut Cluster) {
    let delay = Delay::constant(100 * MILLI);
    cluster.disturb(Scope::Across(hosts([FAR])), Effect::Delay(delay));
}

/// Interrupts a fetch of the far member. Much later, a writer offers it a value and falls silent.
/// Returns the longest time that another writer's value then takes.
fn delay_beside_silent_writer(interrupt: impl Fn(&mut Cluster)) -> Duration {
    let delays = (0..8).map(|seed| {
        let options = Cluster::of(4).seed(seed).config(super::short_pause);
        let mut cluster = options.delay(Delay::constant(MILLI / 4)).form();
        delay_far_member(&mut cluster);
        cluster.pass(3 * SECOND);
        cluster.put(2, "first", [1; 5000]);
        // The request has left, and the value has not arrived.
        cluster.pass(200 * MILLI);
        interrupt(&mut cluster);
        cluster.pass(30 * SECOND);
        if seed >= 4 {
            // No other member can offer its value.
            (0..2).for_each(|it| cluster.break_link(2, it));
        }
        cluster.put(2, "second", [1; 5000]);
        cluster.pass(110 * MILLI);
        match seed % 2 {
            0 => cluster.break_link(2, FAR),
            _ => cluster.crash(2),
        }
        cluster.put(0, "third", [1; 5000]);
        cluster.until(60 * SECOND, |it| !it.read(FAR, "third").is_empty())
    });
    delays.max().unwrap()
}

#[test]
#[ignore = "long"]
fn a_silent_writer_delays_other_writes_by_one_bounded_timeout() {
    let undisturbed = delay_beside_silent_writer(|_| ());
    // Only the longest outage causes a verdict.
    let after_outages = [5, 8, 20].map(|seconds| {
        delay_beside_silent_writer(|cluster| {
            cluster.isolate([FAR]);
            cluster.pass(seconds * SECOND);
            cluster.heal();
            delay_far_member(cluster);
        })
    });
    // The member cannot distinguish this from a slow response.
    let after_pause = delay_beside_silent_writer(|cluster| {
        cluster.pause(FAR);
        cluster.pass(3 * SECOND);
        cluster.resume(FAR);
    });
    assert!(undisturbed < SECOND, "{undisturbed:?}");
    for delay in after_outages {
        assert!(delay < 2 * SECOND, "{after_outages:?}");
    }
    assert!(after_pause < 5 * SECOND, "{after_pause:?}");
}

#[test]
#[ignore = "long"]
fn the_lag_is_bounded_whenever_the_new_keys_fit_the_link() {
    // New keys take about 60 % of the link, and overwrites exceed the rest.
    for overwrites in [2, 3] {
        let link = Bandwidth::symmetric(32_000).with_queue(200 * MILLI);
        let mut cluster = Cluster::of(2).bandwidth([1], link).form();
        for tick in 0..3000 {
            (0..2).for_each(|it| cluster.put(0, &format!("new/{tick}/{it}"), [1; 900]));
            for record in (0..overwrites).map(|it| (tick * overwrites + it) % 100) {
                cluster.put(0, &format!("record/{record}"), [1; 900]);
            }
            mark_time(&mut cluster);
            cluster.pass(100 * MILLI);
            let age = age(&cluster, 1);
            assert!(age < 45 * SECOND, "{overwrites}: {age:?} at tick {tick}");
        }
    }
}

#[test]
#[ignore = "long"]
fn the_healthy_member_of_a_site_of_two_keeps_up() {
    for (rank, link) in [
        (0, Bandwidth::asymmetric(24_000, 10_000_000)),
        (1, Bandwidth::asymmetric(24_000, 10_000_000)),
        (1, Bandwidth::asymmetric(10_000_000, 24_000)),
    ] {
        for size in [900, 8000] {
            usually(|| {
                let options = Cluster::of(3).datacenters(&[1, 2]);
                let mut cluster = options.delay(Delay::constant(5 * MILLI)).form();
                let mut site: Vec<_> = cluster.ring().into_iter().filter(|it| *it != 0).collect();
                cluster.set_bandwidth(site.remove(rank), link);
                let mut ages = Vec::new();
                for write in 0..120 * 48_000 / size {
                    cluster.put(0, &format!("k{write}"), vec![1; size.try_into().unwrap()]);
                    mark_time(&mut cluster);
                    cluster.pass(size * SECOND / 48_000);
                    ages.push(age(&cluster, site[0]));
                }
                let mut ages = ages.split_off(ages.len() / 4);
                ages.sort();
                let [median, max] = [ages[ages.len() / 2], ages[ages.len() - 1]];
                let case = format!("rank {rank}, {link:?}, {size} bytes: {median:?}, {max:?}");
                check(median < SECOND && max < 10 * SECOND, case)
            });
        }
    }
}

#[test]
#[ignore = "long"]
fn an_importer_resigns_although_its_full_uplink_delays_its_own_imports() {
    let options = Cluster::of(4).datacenters(&[2, 2]).seed(0);
    let mut cluster = options.delay(Delay::constant(20 * MILLI)).form();
    let site: Vec<_> = cluster
        .ring()
        .into_iter()
        .filter(|it| it % 2 == 1)
        .collect();
    let link = Bandwidth::asymmetric(20_000, 200_000).with_queue(300 * MILLI);
    cluster.set_bandwidth(site[0], link);
    for tick in 0..2500 {
        (0..2).for_each(|it| cluster.put(0, &format!("k{tick}/{it}"), [1; 2000]));
        mark_time(&mut cluster);
        cluster.pass(40 * MILLI);
        let age = age(&cluster, site[1]);
        // The role may still be moving. Through the importer alone, the age would exceed a minute.
        assert!(tick < 2000 || age < 40 * SECOND, "{age:?} at tick {tick}");
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_bridge_fetches_the_map_from_its_own_site() {
    // Even numbers are in one site, and odd numbers in the other.
    let mut cluster = Cluster::of(6).datacenters(&[3, 3]).seeds([0, 2]).form();
    (0..100).for_each(|it| cluster.put(0, &format!("k{it}"), [1; 10_000]));
    cluster.pass(10 * SECOND);
    let sent = |it: &Cluster| -> u64 {
        let traffic = [0, 2, 4]
            .iter()
            .map(|&number| it.world.host(host(number)).traffic());
        traffic.map(|it| it.bytes_out).sum()
    };
    let before = sent(&cluster);
    for member in [1, 3, 5, 1, 3, 5] {
        cluster.restart(member);
        cluster.until(10 * SECOND, |it| it.node(member).is_map_synced());
        cluster.pass(2 * SECOND);
    }
    let crossed = sent(&cluster) - before;
    assert!(crossed < 500_000, "{crossed} bytes");
}

#[test]
#[ignore = "long"]
fn a_download_that_fills_the_writers_downlink_delays_no_push() {
    let mut cluster = Cluster::of(3).form();
    for tick in 0..600 {
        // The queue grows to 1.5 s within 3 s.
        if (100..160).contains(&tick) {
            cluster.disturb(
                Scope::To(hosts([0])),
                Effect::Delay(Delay::constant(25 * MILLI)),
            );
        }
        cluster.put(0, &format!("k{tick}"), [1; 700]);
        mark_time(&mut cluster);
        cluster.pass(50 * MILLI);
        assert!(age(&cluster, 2) < 200 * MILLI, "at tick {tick}");
    }
}

#[test]
#[ignore = "long"]
fn large_values_cross_a_long_path_about_once() {
    for delay in [150, 300, 600] {
        usually(|| {
            let mut cluster = Cluster::of(4).delay(Delay::constant(MILLI / 4)).form();
            let delay = Delay::constant(delay * MILLI);
            cluster.disturb(Scope::Across(hosts([3])), Effect::Delay(delay));
            let received = |it: &Cluster| it.world.host(host(3)).traffic().bytes_in;
            let mut before = 0;
            for write in 0..180 {
                if write == 30 {
                    before = received(&cluster);
                }
                cluster.put(0, &format!("k{write}"), [1; 3000]);
                mark_time(&mut cluster);
                cluster.pass(SECOND / 3);
            }
            let percent = 100 * (received(&cluster) - before) / (150 * 3000);
            assert!(age(&cluster, 3) < 5 * SECOND);
            check(percent <= 200, format_args!("{delay:?}: {percent} %"))
        });
    }
}

#[test]
#[ignore = "long"]
fn a_slow_newcomer_becomes_ready_under_steady_overwrites() {
    // A digest does not list all logs of the larger cluster.
    for (members, writers, seed) in [(6, 1, 0), (6, 1, 1), (6, 3, 2), (24, 20, 3)] {
        let options = Cluster::of(members + 1).datacenters(&[1, members]);
        let mut cluster = options.seed(seed).delay(Delay::constant(MILLI / 4)).form();
        let link = Bandwidth::asymmetric(10_000_000, 64_000).with_queue(150 * MILLI);
        cluster.set_bandwidth(members, link);
        let is_synced = (0..1800).any(|tick| {
            for key in (0..3).map(|it| (tick * 3 + it) % 200) {
                cluster.put(key % writers, &format!("k{key}"), [1; 900]);
            }
            cluster.pass(34 * MILLI);
            if tick == 100 {
                cluster.restart(members);
            }
            tick > 100 && cluster.node(members).is_map_synced()
        });
        assert!(is_synced, "{members} members, seed {seed}");
    }
}
