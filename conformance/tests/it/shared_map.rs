//! The shared map in simulated clusters: partitions, deletes, new nodes, clocks and TTLs.

use core::time::Duration;

use conformance::sim::network::{Bandwidth, Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, hosts, key, value};
use gossip_core::{Command, CommandError, Config, Dissemination, Event, Mode, Policy};

/// A cluster that formed ten seconds ago.
fn formed(nodes: usize, change: impl Fn(&mut Config)) -> Cluster {
    let options = Cluster::of(nodes).seeds([0]).config(change);
    options.warm_up(10 * SECOND).form()
}

/// A write that keeps concurrent writes as siblings.
fn keep(name: &str, content: &str) -> Command {
    Command::Put {
        key: key(name),
        value: value(content),
        policy: Policy::KeepSiblings,
        lifetime: None,
    }
}

#[test]
#[ignore = "long"]
fn a_write_reaches_fifty_nodes_within_100_ms() {
    let mut cluster = formed(50, |_| {});
    cluster.put(6, "X", "10");
    cluster.pass(100 * MILLI);
    cluster.assert_all_read("X", &["10"]);
}

#[test]
#[ignore = "long"]
fn both_sides_of_a_partition_write_and_the_last_write_wins() {
    let mut cluster = formed(5, |_| {});
    cluster.at(90 * SECOND);
    cluster.cut_off([0, 1]);
    cluster.at(100 * SECOND);
    cluster.put(0, "X", "10");
    cluster.at(105 * SECOND);
    cluster.put(2, "X", "20");
    cluster.at(110 * SECOND);
    assert_eq!(
        (cluster.read(1, "X"), cluster.read(4, "X")),
        (vec!["10".into()], vec!["20".into()])
    );
    cluster.heal();
    cluster.at(150 * SECOND);
    cluster.assert_all_read("X", &["20"]);
    cluster.assert_maps_agree();
}

#[test]
#[ignore = "long"]
fn both_sides_of_a_partition_merge_however_long_it_lasted() {
    let mut cluster = formed(5, |config| {
        config.gc_grace = MINUTE;
        config.remove_after = 5 * MINUTE;
    });
    cluster.put(0, "before", "v");
    cluster.put(0, "gone", "v");
    cluster.at(20 * SECOND);
    cluster.cut_off([0, 1]);
    cluster.at(25 * SECOND);
    cluster.put(0, "left", "1");
    cluster.put(2, "right", "2");
    cluster.delete(3, "gone");
    cluster.at(4_000 * SECOND);
    assert_eq!(
        cluster.node(0).members().count(),
        2,
        "the others are removed"
    );
    cluster.heal();
    for (number, seed) in [(0, "10.0.0.3:7946"), (2, "10.0.0.1:7946")] {
        // The sides have forgotten each other, so they need new seeds.
        let seeds = vec![seed.parse().unwrap()];
        cluster.command(number, Command::SetSeeds { seeds });
    }
    cluster.at(4_200 * SECOND);
    for (text, content) in [("before", "v"), ("left", "1"), ("right", "2")] {
        cluster.assert_all_read(text, &[content]);
    }
    cluster.assert_all_read("gone", &[]);
    cluster.assert_maps_agree();
}

#[test]
fn concurrent_writes_emit_a_conflict_and_are_kept_as_siblings() {
    let mut cluster = formed(5, |_| {});
    cluster.at(90 * SECOND);
    cluster.cut_off([0, 1]);
    cluster.at(100 * SECOND);
    cluster.command(0, keep("X", "10"));
    cluster.at(105 * SECOND);
    cluster.command(2, keep("X", "20"));
    cluster.heal();
    cluster.at(150 * SECOND);
    let emitted = cluster.count_events(|event| matches!(event, Event::Conflict { .. }));
    assert_eq!(emitted, 5, "once per node");
    cluster.assert_all_read("X", &["20", "10"]);
    let refused = cluster.ask(4, keep("X", "30"));
    assert_eq!(refused, Err(CommandError::Unresolved { siblings: 2 }));
    let resolve = Command::Resolve {
        key: key("X"),
        value: Some(value("30")),
    };
    cluster.ask(3, resolve).unwrap();
    cluster.at(155 * SECOND);
    cluster.assert_all_read("X", &["30"]);
    cluster.command(1, keep("X", "40"));
    cluster.at(160 * SECOND);
    cluster.assert_all_read("X", &["40"]);
}

#[test]
#[ignore = "long"]
fn a_delete_stays_when_a_node_returns_with_the_old_value() {
    for (away, grace) in [(60, 10 * 24 * 3600), (3_000, 60_u64)] {
        let mut cluster = formed(5, |config| config.gc_grace = Duration::from_secs(grace));
        cluster.put(1, "user 123", "old");
        cluster.at(20 * SECOND);
        cluster.cut_off([3]);
        cluster.at(30 * SECOND);
        cluster.delete(1, "user 123");
        cluster.at((30 + away) * SECOND);
        assert_eq!(cluster.read(3, "user 123"), ["old"]);
        let tombstones = cluster.node(1).map().writes();
        assert_eq!(
            tombstones,
            usize::from(u64::from(away) < grace),
            "collected after the grace time"
        );
        cluster.heal();
        cluster.at((30 + away + 60) * SECOND);
        cluster.assert_all_read("user 123", &[]);
        cluster.assert_maps_agree();
    }
}

#[test]
#[ignore = "long"]
fn a_tombstone_wins_over_earlier_writes_and_loses_to_later_ones() {
    for (written, expected) in [(50, &[][..]), (150, &["data"][..])] {
        let mut cluster = formed(5, |_| {});
        cluster.put(0, "k", "first");
        cluster.at(20 * SECOND);
        cluster.cut_off([0, 1]);
        let mut acts = [(100, false), (written, true)];
        acts.sort_unstable();
        for (second, writes) in acts {
            cluster.at((second) * SECOND);
            if writes {
                cluster.put(0, "k", "data");
            } else {
                cluster.delete(3, "k");
            }
        }
        cluster.heal();
        cluster.at(220 * SECOND);
        cluster.assert_all_read("k", expected);
        cluster.assert_maps_agree();
    }
}

#[test]
#[ignore = "long"]
fn a_newcomer_learns_a_large_map_through_loss() {
    let mut cluster = formed(5, |_| {});
    for n in 0..3_000_usize {
        cluster.put(n % 5, &format!("key/{n}"), [b'v'; 100]);
        if n % 100 == 99 {
            cluster.pass(50 * MILLI);
        }
    }
    cluster.at(60 * SECOND);
    cluster.assert_maps_agree();
    cluster.disturb(Scope::Everywhere, Effect::Loss(0.3));
    cluster.crash(3);
    cluster.at(65 * SECOND);
    cluster.start(3);
    cluster.at(150 * SECOND);
    assert_eq!(cluster.node(3).entries("key/").count(), 3_000);
    cluster.assert_maps_agree();
}

#[test]
#[ignore = "long"]
fn a_newcomer_is_sent_a_large_map_only_once_despite_reordering() {
    let mut cluster = formed(3, |_| {});
    for n in 0..3_000_usize {
        cluster.put(n % 3, &format!("key/{n}"), [b'v'; 100]);
    }
    cluster.at(60 * SECOND);
    cluster.assert_maps_agree();
    cluster.crash(2);
    let before = cluster.traffic();
    cluster.start(2);
    cluster.at(70 * SECOND);
    cluster.assert_maps_agree();
    let (sent, held) = (cluster.traffic().since(before).bytes_out, {
        u64::try_from(cluster.node(0).map().bytes()).unwrap()
    });
    assert!(sent < held * 3 / 2, "{sent} bytes for {held}");
}

#[test]
#[ignore = "long"]
fn two_nodes_with_full_maps_do_not_request_each_others_writes_forever() {
    // Ten isolated nodes fill their maps. Then two of them each collect as much of that as they can
    // hold.
    let mut cluster = formed(10, |config| config.max_map = 4096);
    for n in 0..10 {
        cluster.cut_off([n]);
        for k in 0..4 {
            cluster.put(n, &format!("{n}/{k}"), "x".repeat(800));
        }
    }
    cluster.at(60 * SECOND);
    cluster.heal();
    cluster.cut_off([0, 2, 4, 6, 8]);
    cluster.at(120 * SECOND);
    (2..10).for_each(|n| cluster.command(n, Command::Leave));
    cluster.at(700 * SECOND);
    cluster.heal();
    cluster.at(720 * SECOND);
    let before = cluster.traffic();
    cluster.at(780 * SECOND);
    let sent = cluster.traffic().since(before).datagrams_out;
    for n in [0, 1] {
        assert_eq!(cluster.read(n, &format!("{}/0", 1 - n)), [""; 0], "n{n}");
    }
    assert!(sent < 60 * 20, "{sent} datagrams in a minute");
}

#[test]
fn a_node_whose_clock_went_back_still_writes_with_increasing_stamps() {
    let mut cluster = formed(3, |_| {});
    cluster.put(0, "X", "1");
    cluster.at(12 * SECOND);
    cluster.put(1, "X", "2");
    cluster.at(13 * SECOND);
    cluster.set_clock(0, -20_000);
    let before = cluster.node(0).get(&key("X")).unwrap().stamp;
    cluster.put(0, "X", "3");
    cluster.at(14 * SECOND);
    assert!(cluster.node(2).get(&key("X")).unwrap().stamp > before);
    cluster.assert_all_read("X", &["3"]);
    // This also holds after a restart with the slow clock and no stored state.
    cluster.restart(0);
    cluster.at(20 * SECOND);
    cluster.put(0, "X", "4");
    cluster.at(21 * SECOND);
    cluster.assert_all_read("X", &["4"]);
    cluster.assert_maps_agree();
}

#[test]
fn a_write_from_too_far_ahead_is_reported_and_advances_no_clock() {
    let mut cluster = formed(3, |config| config.max_clock_skew = 10 * SECOND);
    cluster.set_clock(2, 60_000);
    // Without a restart, it would know its peers' clocks and refuse the write itself.
    cluster.restart(2);
    cluster.put(2, "X", "from the future");
    cluster.at(50 * SECOND);
    for n in [0, 1] {
        assert!(cluster.has_emitted(n, |event| matches!(event, Event::ClockSkew { .. })));
        assert!(cluster.node(n).metrics().refused_skew > 0);
        cluster.put(n, "Y", "now");
        let stamp = |name| cluster.node(n).get(&key(name)).unwrap().stamp;
        assert!(stamp("Y") < stamp("X"), "n{n}");
    }
    cluster.at(80 * SECOND);
    cluster.assert_all_read("X", &["from the future"]);
    cluster.assert_maps_agree();
}

#[test]
fn a_value_expires_on_every_node_when_its_ttl_ends() {
    let mut cluster = formed(5, |_| {});
    let put = Command::Put {
        key: key("session"),
        value: value("v"),
        policy: Policy::LastWriteWins,
        lifetime: Some(Duration::from_secs(20)),
    };
    cluster.ask(0, put).unwrap();
    cluster.at(25 * SECOND);
    cluster.assert_all_read("session", &["v"]);
    cluster.at(33 * SECOND);
    cluster.assert_all_read("session", &[]);
}

#[test]
#[ignore = "long"]
fn every_node_remembers_for_the_grace_time_that_a_key_was_deleted() {
    let mut cluster = formed(3, |config| config.gc_grace = 5 * MINUTE);
    let remembers = |cluster: &Cluster, number| {
        let names = ["deleted", "expired", "lives", "unknown"];
        names.map(|name| cluster.node(number).is_deleted(&key(name)))
    };
    let put = Command::Put {
        key: key("expired"),
        value: value("v"),
        policy: Policy::LastWriteWins,
        lifetime: Some(5 * SECOND),
    };
    cluster.ask(0, put).unwrap();
    cluster.put(0, "deleted", "v");
    cluster.put(0, "lives", "v");
    cluster.pass(SECOND);
    cluster.delete(1, "deleted");
    cluster.pass(10 * SECOND);
    // It restarts empty, and has never seen these values.
    cluster.crash(2);
    cluster.start(2);
    cluster.pass(10 * SECOND);
    for number in cluster.numbers() {
        let right = [true, true, false, false];
        assert_eq!(remembers(&cluster, number), right, "n{number}");
    }
    cluster.pass(10 * MINUTE);
    for number in cluster.numbers() {
        assert_eq!(remembers(&cluster, number), [false; 4], "n{number}");
    }
}

#[test]
#[ignore = "long"]
fn anti_entropy_alone_replicates_a_write_to_all_nodes() {
    for mode in [Mode::PushPull, Mode::Push, Mode::Pull] {
        let mut cluster = formed(20, |config| {
            config.mode = mode;
            config.dissemination = Dissemination::Periodic;
        });
        for n in 0..20 {
            cluster.put(n, &format!("k{n}"), "v");
        }
        cluster.at(40 * SECOND);
        for n in 0..20 {
            cluster.assert_all_read(&format!("k{n}"), &["v"]);
        }
        cluster.assert_maps_agree();
    }
}

/// Each incarnation leaves an empty log, and a delta lists all of them.
#[test]
#[ignore = "long"]
fn a_small_map_that_hundreds_have_written_reaches_a_newcomer() {
    let mut cluster = formed(3, |config| config.max_map = 4096);
    for incarnation in 0..700 {
        cluster.put(1, "X", incarnation.to_string());
        cluster.pass(SECOND / 2);
        cluster.restart(1);
        cluster.pass(SECOND / 2);
        cluster.assert_all_read("X", &[&incarnation.to_string()]);
    }
}

/// A request lists up to 24 frontiers, which do not fit a small encrypted datagram.
#[test]
#[ignore = "long"]
fn a_pull_only_node_catches_up_however_many_frontiers_it_must_list() {
    for writers in 20..=25 {
        let mut cluster = formed(26, |config| {
            config.mode = Mode::Pull;
            config.safe_datagram = 512;
            config.keys = vec![gossip_core::SecretKey::new([7; 32])];
        });
        cluster.put(0, "before", "1");
        cluster.pass(SECOND);
        cluster.cut_off([25]);
        for by in 0..writers {
            cluster.put(by, &by.to_string(), "1");
        }
        cluster.pass(20 * SECOND);
        cluster.heal();
        cluster.until(20 * SECOND, |cluster| {
            (0..writers).all(|by| !cluster.read(25, &by.to_string()).is_empty())
        });
    }
}

/// The nearest peer answers first in every round, and always has new writes.
#[test]
#[ignore = "long"]
fn without_pushes_the_writes_of_distant_members_are_fetched_while_near_ones_keep_writing() {
    let interval = 100 * MILLI;
    for (mode, seed) in [Mode::Pull, Mode::Push, Mode::PushPull]
        .into_iter()
        .flat_map(|mode| (1..=3).map(move |seed| (mode, seed)))
    {
        let options = Cluster::of(6).seed(seed).config(|config| {
            (config.mode, config.dissemination) = (mode, Dissemination::Periodic);
            (config.interval, config.fanout) = (interval, 5);
        });
        let mut cluster = options.delay(Delay::constant(2 * MILLI)).form();
        let far = Effect::Delay(Delay::constant(MILLI));
        cluster.disturb(Scope::From(hosts(3..6)), far);
        for round in 0..25 {
            for writer in 0..6 {
                for part in 0..3 {
                    cluster.put(writer, &format!("{writer}/{round}/{part}"), [b'v'; 600]);
                }
            }
            cluster.pass(interval);
            for (reader, writer) in (0..36).map(|n| (n / 6, n % 6)).filter(|_| round >= 5) {
                let read = cluster.read(reader, &format!("{writer}/{}/0", round - 5));
                assert_eq!(
                    read.len(),
                    1,
                    "{mode:?} {seed}: n{writer} to n{reader} in round {round}"
                );
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn a_delta_that_begins_after_another_has_brought_its_writes_is_cancelled() {
    for seed in 1..=4 {
        let options = Cluster::of(3)
            .seed(seed)
            .config(|config| config.dissemination = Dissemination::Periodic);
        let mut cluster = options.delay(Delay::constant(20 * MILLI)).form();
        cluster.cut_off([2]);
        (0..600).for_each(|n| cluster.put(0, &format!("k{n}"), [b'v'; 300]));
        let has_map = |it: &Cluster, node| !it.read(node, "k599").is_empty();
        cluster.until(5 * SECOND, |it| has_map(it, 1));
        cluster.set_bandwidth(1, Bandwidth::symmetric(12_000));
        let lose_chunks_of_n1 = |it: &mut Cluster| {
            it.heal();
            it.disturb(Scope::From(hosts([1])), Effect::Longer(600));
        };
        lose_chunks_of_n1(&mut cluster);
        cluster.break_link(0, 2);
        cluster.pass(1200 * MILLI);
        lose_chunks_of_n1(&mut cluster);
        cluster.until(5 * SECOND, |it| has_map(it, 2));
        cluster.heal();
        let before = cluster.node(1).metrics().bytes_out;
        cluster.pass(30 * SECOND);
        let sent = cluster.node(1).metrics().bytes_out - before;
        assert!(sent < 600 * 300 / 2, "seed {seed}: {sent} bytes");
    }
}
