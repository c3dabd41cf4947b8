//! Live data has priority over departed members and tombstones, in the member table, a node's
//! attributes and the shared map.

use core::ops::Range;
use std::assert_matches;
use std::net::SocketAddr;

use conformance::forge::{self, Body, Known};
use conformance::testkit::{Cluster, FORGER, Loopback, MINUTE, SECOND, forger, key, stamp, value};
use gossip_core::{Command, CommandError, Config, Event, Policy, Status};

/// A cluster with `max_members` of 20, which retains departed members for a day.
fn small() -> Cluster {
    let few = |config: &mut Config| config.max_members = 20;
    Cluster::of(3).seeds([0, 1]).config(few).form()
}

#[test]
#[ignore = "long"]
fn a_new_member_is_accepted_however_many_have_left() {
    let mut cluster = small();
    for guest in 1..=40 {
        let number = cluster.add(&format!("guest{guest}"));
        cluster.start(number);
        let took = cluster.until(10 * SECOND, |c| c.is_whole(&[0, 1, 2, number]));
        println!("guest {guest} is seen by all after {took:?}");
        cluster.leave(number);
        cluster.pass(2 * SECOND);
        cluster.crash(number);
    }
    cluster.pass(5 * MINUTE);
    cluster.assert_converged();
    let held = cluster.node(0).metrics().members;
    assert!(
        held <= 3 + 20,
        "records of departed members are bounded: {held}"
    );
}

/// A node's advertised address.
fn address_of(cluster: &Cluster, number: usize) -> SocketAddr {
    let node = cluster.node(number);
    node.member(node.id()).unwrap().address()
}

/// All nodes are replaced one by one with nodes of new names, four times within a day. The old
/// nodes either leave or crash.
#[test]
#[ignore = "long"]
fn rolling_replacements_under_new_names_keep_the_cluster_connected() {
    for go in [Cluster::leave, Cluster::crash] {
        let few = |config: &mut Config| config.max_members = 20;
        let mut cluster = Cluster::of(9).seeds([0, 1, 2]).config(few).form();
        let mut running: Vec<usize> = (0..9).collect();
        for deployment in 1..=4 {
            for place in 0..9 {
                let seeds = running.iter().rev().take(2);
                let mut config = cluster.config().clone();
                config.seeds = seeds.map(|n| address_of(&cluster, *n)).collect();
                let number = cluster.add_with(&format!("d{deployment}-{place}"), config);
                cluster.start(number);
                cluster.pass(10 * SECOND);
                go(&mut cluster, running[place]);
                cluster.pass(10 * SECOND);
                cluster.crash(running[place]);
                running[place] = number;
            }
            cluster.pass(10 * MINUTE);
            let of = |n: &usize| cluster.node(*n).metrics().live;
            let live: Vec<u64> = running.iter().map(of).collect();
            println!("deployment {deployment}: {live:?} live");
            assert!(
                cluster.is_whole(&running),
                "deployment {deployment}: {live:?}"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn a_full_member_table_is_reported_on_both_sides() {
    let few = |config: &mut Config| config.max_members = 4;
    // The fifth node's table is too small as well. It contacts every node, because all are its
    // seeds.
    let mut cluster = Cluster::of(4).seeds(0..4).config(few).form();
    let number = cluster.add("fifth");
    cluster.start(number);
    cluster.pass(10 * MINUTE);
    let refused = cluster.count_events(|event| matches!(event, Event::Refused { .. }));
    assert!((5..=11).contains(&refused), "once a minute: {refused}");
    assert!(cluster.has_emitted(number, |event| matches!(event, Event::Refused { .. })));
    let id = cluster.id(number);
    for member in 0..4 {
        let is_report =
            |event: &Event| matches!(event, Event::TableFull { id: who, .. } if *who == id);
        let emitted = cluster
            .events()
            .iter()
            .filter(|emitted| emitted.by == member && is_report(&emitted.event));
        let emitted = emitted.count();
        assert!(
            (1..=11).contains(&emitted),
            "once a minute: {emitted} at n{member}"
        );
        assert!(cluster.node(member).metrics().refused_members > 0);
    }
    // A slot becomes free when a member leaves.
    cluster.leave(3);
    cluster.until(10 * SECOND, |c| c.is_whole(&[0, 1, 2, number]));
}

/// Sets and deletes attributes with unique names.
fn set_and_unset(cluster: &mut Cluster, number: usize, names: Range<usize>) {
    for n in names {
        let name = format!("job/{n}");
        cluster.set(number, &name, "done");
        cluster.unset(number, &name);
    }
}

#[test]
#[ignore = "long"]
fn attribute_churn_with_unique_names_keeps_state_bounded() {
    let mut cluster = Cluster::of(5).seeds([0, 1]).form();
    let capacity = u64::from(cluster.config().max_state);
    for round in 0..40 {
        set_and_unset(&mut cluster, 0, round * 100..(round + 1) * 100);
        let name = format!("kept/{round}");
        cluster.set(0, &name, "v");
        cluster.until(5 * SECOND, |cluster| {
            (0..5).all(|viewer| cluster.attribute(viewer, 0, &name).is_some())
        });
        for viewer in 0..5 {
            let metrics = cluster.node(viewer).metrics();
            assert!(metrics.state_bytes <= capacity + 5 * 200);
            assert_eq!(metrics.refused_state, 0);
            assert_eq!(cluster.attribute(viewer, 0, "job/0"), None);
        }
    }
    cluster.pass(10 * SECOND);
    cluster.assert_converged();
    // No node is behind the GC watermark, so none is sent the whole state again.
    let before = cluster.traffic();
    set_and_unset(&mut cluster, 0, 4000..4010);
    cluster.pass(10 * SECOND);
    let sent = cluster.traffic().since(before).bytes_out;
    println!("{sent} bytes for ten more in ten seconds");
    assert!(sent < 5 * 10 * 1000, "{sent} bytes");
}

/// The newest tombstones are kept in addition to a full state. Peers must accept both, whatever
/// `max_state` is.
#[test]
#[ignore = "long"]
fn peers_accept_tombstones_in_addition_to_a_full_state() {
    let roomy = |config: &mut Config| config.max_state = 64 * 1024;
    let mut cluster = Cluster::of(3).config(roomy).form();
    for n in 0..57 {
        let name = format!("{n:064}");
        cluster.set(0, &name, "v");
        cluster.unset(0, &name);
    }
    for n in 0.. {
        let (key, value) = (key(&format!("kept/{n}")), value([7; 1000]));
        if cluster.ask(0, Command::Set { key, value }).is_err() {
            break;
        }
    }
    cluster.pass(20 * SECOND);
    cluster.unset(0, "kept/0");
    cluster.set(0, "last", "v");
    cluster.pass(20 * SECOND);
    for viewer in 1..3 {
        assert_eq!(cluster.attribute(viewer, 0, "last").as_deref(), Some("v"));
        assert_eq!(cluster.node(viewer).metrics().refused_state, 0);
    }
    cluster.assert_converged();
}

/// A node that was partitioned while the tombstones were collected still learns of the deletes.
#[test]
#[ignore = "long"]
fn deleted_attributes_stay_deleted_after_early_tombstone_collection() {
    let mut cluster = Cluster::of(5).seeds([0, 1]).form();
    for n in 0..20 {
        cluster.set(0, &format!("old/{n}"), "v");
    }
    cluster.pass(5 * SECOND);
    cluster.cut_off([4]);
    for n in 0..20 {
        cluster.unset(0, &format!("old/{n}"));
    }
    set_and_unset(&mut cluster, 0, 0..3000);
    cluster.pass(5 * SECOND);
    assert!(cluster.attribute(4, 0, "old/7").is_some());
    cluster.heal();
    cluster.pass(20 * SECOND);
    for n in 0..20 {
        assert_eq!(cluster.attribute(4, 0, &format!("old/{n}")), None);
    }
    cluster.assert_converged();
}

/// Puts short values until the map is full. Returns how many fit.
fn fill(cluster: &mut Cluster, number: usize) -> usize {
    fill_with(cluster, number, "key")
}

/// Like [`fill`], with this key prefix.
fn fill_with(cluster: &mut Cluster, number: usize, prefix: &str) -> usize {
    for n in 0.. {
        let put = Command::put(key(&format!("{prefix}/{n}")), value("v"));
        if let Err(refused) = cluster.ask(number, put) {
            assert_matches!(refused, CommandError::MapFull { .. });
            return n;
        }
    }
    unreachable!("the map eventually fills")
}

#[test]
#[ignore = "long"]
fn a_full_map_that_is_emptied_has_capacity_again_on_every_node() {
    let capacity = 64 * 1024;
    let small = |config: &mut Config| config.max_map = 64 * 1024;
    let mut cluster = Cluster::of(4).seeds([0, 1]).config(small).form();
    for (writer, deleter) in [(0, 0), (1, 2), (2, 3)] {
        let n = fill(&mut cluster, writer);
        let map = cluster.node(writer).map();
        let living = map.bytes() - map.dead_bytes();
        println!("{n} keys fit, {living} bytes");
        assert!(living > capacity - 200, "values can use the whole capacity");
        cluster.until(30 * SECOND, |c| {
            (0..4).all(|m| c.node(m).entries("").count() == n)
        });
        // The map is full. One node is partitioned while it is emptied.
        let refused = cluster.ask(3, Command::put(key("more"), value([7; 100])));
        assert_matches!(refused, Err(CommandError::MapFull { .. }));
        cluster.cut_off([1]);
        for n in 0..n {
            cluster.delete(deleter, &format!("key/{n}"));
        }
        cluster.pass(5 * SECOND);
        cluster.heal();
        cluster.until(60 * SECOND, |c| {
            (0..4).all(|m| c.node(m).entries("").count() == 0)
        });
        for member in 0..4 {
            let bytes = cluster.node(member).map().bytes();
            assert!(
                bytes <= capacity + capacity / 16,
                "{bytes} bytes at n{member}"
            );
        }
        cluster.put(3, "more", [7; 100]);
        cluster.delete(3, "more");
    }
    cluster.pass(30 * SECOND);
    cluster.assert_maps_agree();
}

/// A forger keeps advertising new members that have left. Live members must still be accepted.
#[test]
#[ignore = "long"]
fn a_flood_of_departed_members_does_not_block_live_ones() {
    let mut cluster = Loopback::formed(4, |config| config.max_members = 20);
    cluster.stop(3);
    let mut id = FORGER;
    for round in 0..300 {
        let mut body = forger().exchange(2, 7);
        for n in 0..20_u64 {
            id = id.wrapping_add(0x9e37_79b9_7f4a_7c15);
            // They claim to have left at various times, up to 76 s ago.
            let log = Body::default().entry(1, n * 4000, &[2], Some(&[3]));
            let known = Known {
                origin: id,
                generation: stamp(2),
                frontier: 1,
            };
            body = body.delta(known, 0, 1, 0, &log.0);
        }
        cluster.forge(&body);
        if round % 3 == 0 {
            cluster.pass(SECOND);
        }
        for node in cluster.nodes() {
            assert!(node.metrics().members <= 20 + 20);
            assert!(node.metrics().live + node.metrics().down <= 20);
        }
    }
    assert!(cluster.node(0).metrics().refused_members > 3000);
    cluster.start(3, "newcomer", |config| config.max_members = 20);
    cluster.pass(5 * SECOND);
    let newcomer = cluster.node(3).id();
    for number in 0..3 {
        let member = cluster.node(number).member(newcomer);
        assert_eq!(member.map(|member| member.status()), Some(Status::Up));
    }
    let full = |event: &Event| matches!(event, Event::TableFull { .. });
    assert_eq!(
        cluster.count_events(full),
        0,
        "TableFull is emitted only for live members"
    );
    cluster.pass(5 * MINUTE);
    let held = cluster.nodes().map(|node| node.metrics().members);
    assert!(held.max() <= Some(4 + 1 + 1 + 10), "most are forgotten");
    assert!(cluster.is_converged());
}

/// A "table full" notice counts only in a reply, not in a SYN.
#[test]
fn repeated_table_full_notices_are_reported_once_a_minute() {
    let mut cluster = Loopback::formed(2, |_| {});
    for _ in 0..60 {
        for leg in [1, 2] {
            cluster.forge(&forger().exchange(leg, 7).byte(forge::item::FULL).byte(0));
        }
        cluster.pass(SECOND);
    }
    let refused = |event: &Event| matches!(event, Event::Refused { .. });
    assert!((1..=2).contains(&cluster.count_events(refused)));
    let mut cluster = Loopback::formed(2, |_| {});
    cluster.forge(&forger().exchange(1, 7).byte(forge::item::FULL).byte(0));
    assert_eq!(cluster.count_events(refused), 0);
}

/// One node has a lower `max_state` than the others. It resumes replicating a member once that
/// member's state fits.
#[test]
fn a_member_whose_state_was_too_large_replicates_again_once_it_shrinks() {
    let less = |number: usize, config: &mut Config| {
        if number == 2 {
            config.max_state = 1024;
        }
    };
    let mut cluster = Cluster::of(3).seeds([0, 1]).each(less).form();
    for n in 0..10 {
        cluster.set(0, &format!("large/{n}"), "v".repeat(500));
    }
    cluster.pass(10 * SECOND);
    assert!(cluster.node(2).metrics().refused_state > 0);
    for n in 0..10 {
        cluster.unset(0, &format!("large/{n}"));
    }
    cluster.set(0, "small", "v");
    cluster.until(10 * SECOND, |c| c.attribute(2, 0, "small").is_some());
    assert_eq!(cluster.attribute(2, 0, "large/0"), None);
}

/// Both sides of a partition fill their maps. Afterwards every node holds both sets of keys, even
/// after a restart.
#[test]
#[ignore = "long"]
fn a_map_overfilled_by_a_partition_survives_a_rolling_restart() {
    let small = |config: &mut Config| config.max_map = 64 * 1024;
    let mut cluster = Cluster::of(4).config(small).form();
    cluster.cut_off([0, 1]);
    let put = fill_with(&mut cluster, 0, "a") + fill_with(&mut cluster, 2, "b");
    cluster.pass(10 * SECOND);
    cluster.heal();
    cluster.pass(60 * SECOND);
    let keys = |cluster: &Cluster| -> Vec<usize> {
        let numbers = cluster.numbers();
        numbers
            .map(|n| cluster.node(n).entries("").count())
            .collect()
    };
    assert_eq!(keys(&cluster), [put; 4]);
    for number in 0..4 {
        cluster.crash(number);
        cluster.pass(10 * SECOND);
        cluster.start(number);
        cluster.pass(60 * SECOND);
        assert_eq!(keys(&cluster), [put; 4], "n{number} has restarted");
    }
}

/// A value that expires in transit uses no space. That happens if the receiver's clock is ahead by
/// less than `max_clock_skew`.
#[test]
#[ignore = "long"]
fn values_that_arrive_expired_use_no_capacity() {
    let small = |config: &mut Config| config.max_map = 64 * 1024;
    let mut cluster = Cluster::of(3).config(small).form();
    cluster.set_clock(2, 20_000);
    for n in 0..400 {
        cluster.command(
            0,
            Command::Put {
                key: key(&format!("short/{n}")),
                value: value([7; 500]),
                policy: Policy::LastWriteWins,
                lifetime: Some(5 * SECOND),
            },
        );
        cluster.pass(SECOND / 10);
    }
    cluster.pass(10 * SECOND);
    for number in 0..3 {
        let bytes = cluster.node(number).metrics().map_bytes;
        assert!(bytes < 32 * 1024, "n{number}: {bytes}");
    }
    cluster.put(2, "next", "v");
}

/// A node learns only from the last parts of a log that it has to refuse it.
#[test]
#[ignore = "long"]
fn a_large_log_that_is_refused_is_not_fetched_in_a_loop() {
    let mut excessive = Vec::new();
    for (max_members, max_state) in [(2, 100_000), (20, 40_000)] {
        for values in [20, 45, 60, 90] {
            let limits = |number: usize, config: &mut Config| {
                (config.max_members, config.max_state) = match number {
                    2 => (max_members, max_state),
                    _ => (20, 100_000),
                };
            };
            let mut cluster = Cluster::of(3).seeds([1]).each(limits).start();
            cluster.crash(2);
            for index in 0..values {
                cluster.set(0, &format!("k{index}"), [b'v'; 1000]);
            }
            cluster.pass(10 * SECOND);
            cluster.start(2);
            cluster.pass(10 * SECOND);
            let before = cluster.traffic().bytes_in;
            cluster.pass(10 * SECOND);
            // Each exchange may deliver the log once.
            let copies_per_round = (cluster.traffic().bytes_in - before) / (10 * values * 1000);
            if copies_per_round > 10 {
                excessive.push((max_members, values, copies_per_round));
            }
        }
    }
    assert_eq!(excessive, []);
}
