//! Member state in a cluster: how it spreads, and how it ends with its owner.

use std::assert_matches;
use std::collections::BTreeMap;

use conformance::sim::network::Bandwidth;
use conformance::sim::{Durability, Scrutiny};
use conformance::testkit::{Cluster, MINUTE, Options, SECOND, key, value};
use gossip_core::map::CapacityForecast;
use gossip_core::{AtomicBatch, Command, CommandError, Event, Status};

/// Forms a cluster in which every node's watch is checked after each step.
fn form(options: Options) -> Cluster {
    let mut cluster = options.start();
    cluster.world.set_scrutiny(Scrutiny::Views);
    cluster.pass(10 * SECOND);
    cluster
}

fn removing(nodes: usize) -> Options {
    Cluster::of(nodes).config(|config| config.remove_after = 30 * SECOND)
}

fn put(name: &str, bytes: impl AsRef<[u8]>) -> Command {
    Command::update_state(AtomicBatch::new().put(key(name), value(bytes)))
}

fn delete(name: &str) -> Command {
    Command::update_state(AtomicBatch::new().delete(key(name)))
}

fn state(cluster: &Cluster, viewer: usize, owner: usize) -> String {
    let member = cluster.node(viewer).member(cluster.id(owner));
    let entries = member.into_iter().flat_map(|it| it.state_entries(""));
    let entries = entries.map(|(key, reading)| format!("{key}={}", reading.to_value()));
    entries.collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn await_state(cluster: &mut Cluster, viewers: &[usize], owner: usize, expected: &str) {
    cluster.until(MINUTE, |cluster| {
        viewers
            .iter()
            .all(|it| state(cluster, *it, owner) == expected)
    });
}

fn held(cluster: &Cluster, viewer: usize) -> u64 {
    cluster.node(viewer).metrics().map_member_state_bytes
}

#[test]
fn each_member_has_its_own_keys_apart_from_the_map() {
    let mut cluster = form(Cluster::of(2));
    cluster.command(0, put("k", "0"));
    cluster.put_state(1, "k", "1");
    await_state(&mut cluster, &[0, 1], 0, "k=0");
    await_state(&mut cluster, &[0, 1], 1, "k=1");
    assert_eq!(cluster.state(0, 1, "k").as_deref(), Some("1"));
    assert_eq!(cluster.node(0).entries("").count(), 0);
    assert_eq!(
        cluster.count_events(|it| matches!(it, Event::MapChanged { .. })),
        0
    );
    cluster.assert_converged();
}

#[test]
fn a_value_that_is_given_a_ttl_stays_until_it_ends_even_if_the_owner_is_down() {
    let mut cluster = form(Cluster::of(3));
    cluster.command(2, put("k", "v"));
    let expiring = AtomicBatch::new().put_with_ttl(key("k"), value("v"), 20 * SECOND);
    cluster.command(2, Command::update_state(expiring));
    cluster.pass(SECOND);
    cluster.crash(2);
    cluster.pass(18 * SECOND);
    assert_eq!(state(&cluster, 0, 2), "k=v");
    cluster.pass(3 * SECOND);
    assert_eq!(state(&cluster, 0, 2), "");
    cluster.assert_converged();
}

#[test]
fn a_partitioned_reader_keeps_the_last_state_and_misses_no_collected_delete() {
    let mut cluster = form(Cluster::of(3).spare(1));
    cluster.command(0, put("old", "1"));
    await_state(&mut cluster, &[1, 2], 0, "old=1");
    cluster.cut_off([2, 3]);
    cluster.command(0, delete("old"));
    cluster.command(0, put("new", "2"));
    cluster.until(2 * MINUTE, |cluster| {
        (0..2).all(|it| cluster.node(it).metrics().map_dead_bytes == 0)
    });

    // A newcomer learns the state of a member that is down, from the outdated side.
    cluster.start(3);
    await_state(&mut cluster, &[2, 3], 0, "old=1");
    assert_eq!(cluster.status(2, 0), Some(Status::Down));
    cluster.heal();
    await_state(&mut cluster, &[0, 1, 2, 3], 0, "new=2");
    cluster.until(MINUTE, Cluster::is_converged);
}

#[test]
#[ignore = "long"]
fn twenty_members_put_and_delete_hundreds_of_keys_under_loss() {
    let mut cluster = Cluster::of(20).loss(0.1).form();
    let mut expected = BTreeMap::new();
    for (owner, n) in (0..20).flat_map(|owner| (0..300).map(move |n| (owner, n))) {
        cluster.command(owner, put(&format!("{n:03}"), owner.to_string()));
        expected
            .entry(owner)
            .or_insert(Vec::new())
            .push(format!("{n:03}={owner}"));
    }
    let all: Vec<_> = cluster.numbers().collect();
    for (owner, entries) in expected {
        await_state(&mut cluster, &all, owner, &entries.join(" "));
        (0..300).for_each(|n| cluster.command(owner, delete(&format!("{n:03}"))));
    }
    for owner in 0..20 {
        await_state(&mut cluster, &all, owner, "");
    }
    cluster.until(2 * MINUTE, |cluster| {
        all.iter().all(|it| held(cluster, *it) < 20 * 50)
    });
}

#[test]
fn a_restart_starts_with_an_empty_state_even_from_a_store() {
    let mut cluster = form(Cluster::of(3).disks(Durability::Synced));
    cluster.command(2, put("old", "1"));
    await_state(&mut cluster, &[0, 1], 2, "old=1");
    cluster.restart(2);
    assert_eq!(state(&cluster, 2, 2), "");
    cluster.pass(5 * SECOND);
    assert_eq!(state(&cluster, 0, 2), "");
    cluster.command(2, put("new", "2"));
    await_state(&mut cluster, &[0, 1, 2], 2, "new=2");
    cluster.until(MINUTE, Cluster::is_converged);
}

#[test]
#[ignore = "long"]
fn the_state_of_a_departed_member_is_freed_and_no_old_store_brings_it_back() {
    for depart in [Cluster::leave, Cluster::crash] {
        let mut cluster = form(removing(4).disks(Durability::Synced));
        cluster.command(3, put("k", "v"));
        await_state(&mut cluster, &[0, 1, 2], 3, "k=v");
        cluster.crash(2);
        depart(&mut cluster, 3);
        await_state(&mut cluster, &[0, 1], 3, "");
        assert_matches!(cluster.status(0, 3), None | Some(Status::Left));
        cluster.until(80 * SECOND, |cluster| {
            held(cluster, 0) + held(cluster, 1) == 0
        });

        cluster.start(2);
        assert!(held(&cluster, 2) > 0);
        cluster.until(10 * SECOND, |cluster| {
            assert_eq!(held(cluster, 0) + held(cluster, 1), 0);
            assert_eq!(state(cluster, 2, 3), "");
            held(cluster, 2) == 0
        });
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_was_removed_by_mistake_returns_with_its_current_state() {
    let mut cluster = form(removing(3));
    let batch = AtomicBatch::new()
        .put(key("deleted"), value("1"))
        .put(key("kept"), value("2"))
        .put_with_ttl(key("long"), value("3"), 4 * MINUTE)
        .put_with_ttl(key("short"), value("4"), MINUTE);
    cluster.command(2, Command::update_state(batch));
    let expiry = cluster.now() + 4 * MINUTE;
    cluster.pass(SECOND);
    cluster.cut_off([2]);
    cluster.command(2, delete("deleted"));
    cluster.until(2 * MINUTE, |cluster| held(cluster, 0) == 0);
    cluster.heal();
    cluster.until(MINUTE, |cluster| {
        assert_eq!(state(cluster, 2, 2), "kept=2 long=3");
        state(cluster, 0, 2) == "kept=2 long=3"
    });
    cluster.at(expiry + 3 * SECOND);
    assert_eq!(state(&cluster, 0, 2), "kept=2");
}

#[test]
fn a_minority_that_has_removed_the_others_does_not_end_their_state_at_once() {
    let mut cluster = form(removing(3));
    cluster.command(0, put("k", "v"));
    cluster.pass(SECOND);
    let sections = |cluster: &Cluster| cluster.node(1).map().sections().collect::<Vec<_>>();
    let before = sections(&cluster);
    cluster.cut_off([2]);
    await_state(&mut cluster, &[2], 0, "");
    cluster.pass(20 * SECOND);
    cluster.heal();
    cluster.until(MINUTE, Cluster::is_converged);
    assert_eq!(sections(&cluster), before);
}

#[test]
fn stored_state_of_a_member_that_no_node_knows_is_freed() {
    for (options, is_forgotten) in [(removing(2), false), (Cluster::of(2), true)] {
        let mut cluster = form(options.disks(Durability::Synced));
        cluster.command(1, put("k", "v"));
        cluster.pass(SECOND);
        cluster.crash(1);
        cluster.restart(0);
        assert!(held(&cluster, 0) > 0);
        if is_forgotten {
            cluster.command(0, Command::Forget { id: cluster.id(1) });
        }
        cluster.until(2 * MINUTE, |cluster| held(cluster, 0) == 0);
    }
}

#[test]
#[ignore = "long"]
fn a_full_map_evicts_the_state_of_the_member_that_has_been_down_longest() {
    // The order of the nodes' rounds decides who sees an ended section that is not freed yet.
    (1..=8).for_each(assert_evicts_one_section_at_a_time);
}

fn assert_evicts_one_section_at_a_time(seed: u64) {
    let mut cluster = form(
        Cluster::of(5)
            .seed(seed)
            .config(|config| config.max_map = 10_000),
    );
    for owner in [4, 3] {
        cluster.command(owner, put("k", [b'x'; 3500]));
        cluster.pass(SECOND);
        cluster.crash(owner);
        cluster.pass(20 * SECOND);
    }
    assert!(
        cluster.state(0, 4, "k").is_some(),
        "nothing needs the space yet"
    );
    let refused = cluster.ask(0, put("k", [b'x'; 10_000]));
    assert_matches!(refused, Err(CommandError::MapFull { .. }));
    cluster.command(0, put("k", [b'x'; 2000]));
    cluster.pass(10 * SECOND);
    assert!(cluster.state(0, 4, "k").is_some(), "everything fits");
    cluster.command(0, put("k", [b'x'; 3500]));
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.state(1, 4, "k"), None);
    assert!(cluster.state(1, 3, "k").is_some());

    cluster.put(0, "other", [b'x'; 3500]);
    await_state(&mut cluster, &[0, 1, 2], 3, "");
}

#[test]
fn the_state_of_a_dead_majority_does_not_block_writes() {
    let mut cluster = form(Cluster::of(5).config(|config| config.max_map = 10_000));
    (2..5).for_each(|owner| cluster.command(owner, put("k", [b'x'; 2800])));
    cluster.pass(SECOND);
    let write = |name| Command::put(key(name), value([b'x'; 4500]));
    assert!(cluster.ask(0, write("a")).is_err(), "the owners are live");
    (2..5).for_each(|owner| cluster.crash(owner));
    cluster.until(MINUTE, |cluster| cluster.is_whole(&[0, 1]));

    let forecast = &mut CapacityForecast::default();
    assert_eq!(
        cluster.node(0).check_map_capacity(forecast, &write("a")),
        Ok(())
    );
    cluster.command(0, write("a"));
    cluster.command(0, put("k", [b'x'; 4500]));
    cluster.until(SECOND, |cluster| cluster.state(1, 0, "k").is_some());
    let refused = cluster.ask(0, write("b"));
    assert_matches!(refused, Err(CommandError::MapFull { .. }));
}

#[test]
#[ignore = "long"]
fn dead_state_makes_way_although_the_survivors_cannot_rule_out_a_partition() {
    // After their restart, the servers are outnumbered by dead jobs that they have never met.
    for (servers, wave) in [(3, 2), (1, 1)] {
        let options = Cluster::of(servers).spare(16).seeds(0..servers);
        let mut cluster = form(options.config(|config| config.max_map = 10_000));
        for done in (0..16).step_by(wave) {
            for server in (0..servers).filter(|_| done == 6) {
                cluster.restart(server);
                cluster.until(MINUTE, |it| it.node(server).is_map_synced());
            }
            let jobs = servers + done..servers + done + wave;
            for job in jobs.clone() {
                cluster.start(job);
                cluster.until(MINUTE, |it| it.node(job).is_map_synced());
                cluster.pass(10 * SECOND);
                cluster.command(job, put("k", [b'x'; 1500]));
                cluster.until(MINUTE, |it| it.state(0, job, "k").is_some());
            }
            jobs.for_each(|job| cluster.crash(job));
            cluster.pass(30 * SECOND);
        }
        cluster.put(0, "k", [b'x'; 9000]);
    }
}

#[test]
#[ignore = "long"]
fn a_cut_off_side_with_a_full_map_ends_no_state_of_the_others() {
    for (side, restarts) in [(3..4, false), (3..4, true), (2..4, false)] {
        let options = Cluster::of(4).disks(Durability::Synced);
        let mut cluster = form(options.config(|config| config.max_map = 10_000));
        (0..2).for_each(|owner| cluster.command(owner, put("k", [b'x'; 4500])));
        cluster.pass(SECOND);
        let sections = |cluster: &Cluster| cluster.node(3).map().sections().collect::<Vec<_>>();
        let before = sections(&cluster);
        cluster.cut_off(side);
        if restarts {
            cluster.restart(3);
        }
        cluster.pass(25 * SECOND);
        assert_eq!(sections(&cluster), before);
        (0..3).for_each(|n| cluster.put(3, &n.to_string(), [b'x'; 1000]));
        cluster.pass(15 * SECOND);
        cluster.heal();
        cluster.until(MINUTE, Cluster::is_converged);
        assert_eq!(sections(&cluster), before);
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_starts_on_a_cut_off_side_ends_no_state_of_the_others() {
    let options = Cluster::of(7).spare(1).seeds([0, 6]);
    let mut cluster = options
        .config(|config| (config.max_map, config.remove_after) = (12_000, 2 * MINUTE))
        .form();
    (0..5).for_each(|owner| cluster.command(owner, put("k", [b'x'; 2000])));
    cluster.pass(SECOND);
    cluster.cut_off(5..8);
    cluster.pass(30 * SECOND);
    cluster.start(7);
    cluster.until(MINUTE, |it| it.node(7).is_map_synced());
    (0..3).for_each(|n| cluster.put(6, &n.to_string(), [b'x'; 1000]));
    cluster.pass(2 * MINUTE);
    assert_eq!(cluster.status(7, 0), None, "the others are removed");
    assert_eq!(cluster.node(7).map().sections().count(), 5);
}

#[test]
fn a_newcomer_on_a_slow_link_learns_members_and_attributes_before_their_state() {
    let slow = Bandwidth::asymmetric(25_000, 25_000);
    let mut cluster = Cluster::of(3).spare(1).bandwidth([3], slow).form();
    for owner in 0..3 {
        cluster.set(owner, "role", "indexer");
        cluster.command(owner, put("k", vec![b'x'; 100_000]));
    }
    cluster.pass(2 * SECOND);
    cluster.start(3);
    cluster.until(2 * SECOND, |cluster| {
        cluster.is_whole(&[0, 1, 2, 3])
            && (0..3).all(|it| cluster.attribute(3, it, "role").is_some())
    });
    assert_eq!(held(&cluster, 3), 0);
    cluster.until(MINUTE, |cluster| cluster.node(3).is_map_synced());
    assert!((0..3).all(|owner| cluster.state(3, owner, "k").is_some()));
}

#[test]
fn state_from_before_the_join_is_published() {
    let mut cluster = form(Cluster::of(2).spare(1));
    cluster.start(2);
    cluster.command(2, put("k", "v"));
    assert_eq!(state(&cluster, 2, 2), "k=v");
    await_state(&mut cluster, &[0, 1, 2], 2, "k=v");
}

#[test]
fn a_node_accepts_every_kind_of_write_as_soon_as_it_is_ready_after_a_full_restart() {
    for returning in 1..=3 {
        let options = Cluster::of(3).each(|number, config| {
            config.bootstrap = number == 0 && returning == 1;
        });
        let mut cluster = form(options.disks(Durability::Synced));
        (0..3).for_each(|number| cluster.crash(number));
        (0..returning).for_each(|number| cluster.start(number));
        let (mut waiting, deadline) = (Vec::from_iter(0..returning), cluster.now() + 10 * SECOND);
        while !waiting.is_empty() {
            assert!(cluster.now() < deadline, "{waiting:?}");
            cluster.pass(SECOND / 1000);
            let ready = waiting.extract_if(.., |it| cluster.node(*it).readiness().is_ready());
            for number in ready.collect::<Vec<_>>() {
                let batch = AtomicBatch::new()
                    .put(key("a"), value("1"))
                    .delete(key("b"));
                cluster.command(number, Command::batch(batch));
                cluster.put(number, "large", [7; 2000]);
                cluster.command(number, put("k", "v"));
                assert!(held(&cluster, number) > 0);
            }
        }
    }
}
