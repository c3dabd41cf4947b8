//! When values with a TTL are hidden, erased and collected, with clocks that are within the skew.

use std::time::Duration;

use conformance::sim::Durability;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, hosts, key, value};
use gossip_core::{Command, Event, Policy};

fn put_for(cluster: &mut Cluster, number: usize, name: &str, ttl: Duration) {
    let put = Command::Put {
        key: key(name),
        value: value("brief"),
        policy: Policy::LastWriteWins,
        lifetime: Some(ttl),
    };
    cluster.command(number, put);
}

fn readers(cluster: &Cluster, name: &str) -> usize {
    let reads = |number: &usize| cluster.node(*number).get(&key(name)).is_some();
    cluster.numbers().filter(reads).count()
}

fn with_stores(nodes: usize) -> Cluster {
    Cluster::of(nodes).disks(Durability::Synced).form()
}

#[test]
fn a_value_is_hidden_in_the_millisecond_of_its_expiry() {
    let mut cluster = Cluster::of(3).delay(Delay::constant(280 * MILLI)).form();
    for ttl in [900, 1001, 1700, 2345].map(|it| it * MILLI) {
        put_for(&mut cluster, 0, "lease", ttl);
        let now = cluster.node(0).wall_clock();
        let expiry = cluster.node(0).get(&key("lease")).unwrap().expires_at;
        assert_eq!(expiry, Some(now.saturating_add(ttl)));
        cluster.command(1, Command::add_with_ttl(key("hits"), 1, ttl));
        cluster.pass(ttl - MILLI);
        assert_eq!(["lease", "hits"].map(|it| readers(&cluster, it)), [3, 3]);
        cluster.take_events();
        cluster.pass(MILLI);
        assert_eq!(["lease", "hits"].map(|it| readers(&cluster, it)), [0, 0]);
        let is_removal = |it: &Event| matches!(it, Event::MapChanged { new: None, .. });
        assert_eq!(cluster.count_events(is_removal), 6);
    }
}

#[test]
#[ignore = "long"]
fn one_clock_within_the_skew_changes_no_ttl() {
    for ahead_ms in [25_000, -25_000] {
        let mut cluster = Cluster::of(3).form();
        cluster.set_clock(2, ahead_ms);
        cluster.pass(MINUTE);
        for writer in cluster.numbers() {
            cluster.command(writer, Command::add_with_ttl(key("hits"), 1, 8 * SECOND));
            // These advance the hybrid clocks of all nodes.
            cluster.put(2, "unrelated", "x");
            cluster.put(1, "unrelated too", "x");
            cluster.pass(4 * SECOND);
            put_for(&mut cluster, writer, "session", 30 * SECOND);
            put_for(&mut cluster, writer, "lease", 4 * SECOND);
            for number in cluster.numbers() {
                cluster.command(number, Command::add_with_ttl(key("hits"), 1, 8 * SECOND));
            }
            cluster.pass(3900 * MILLI);
            assert_eq!(readers(&cluster, "lease"), 3);
            for number in cluster.numbers() {
                assert_eq!(cluster.node(number).count(&key("hits")), 4);
            }
            cluster.pass(200 * MILLI);
            assert_eq!(["lease", "hits"].map(|it| readers(&cluster, it)), [0, 0]);
            cluster.pass(25_800 * MILLI);
            assert_eq!(readers(&cluster, "session"), 3);
            cluster.pass(200 * MILLI);
            assert_eq!(readers(&cluster, "session"), 0);
        }
    }
}

/// Writes a lease and a counter on the second node, and checks how long the first one reads them.
#[track_caller]
fn assert_ttl_is_exact(cluster: &mut Cluster, after_writes: impl FnOnce(&mut Cluster)) {
    put_for(cluster, 1, "lease", 30 * SECOND);
    cluster.command(1, Command::add_with_ttl(key("hits"), 1, 30 * SECOND));
    after_writes(cluster);
    let reads =
        |cluster: &Cluster| ["lease", "hits"].map(|it| cluster.node(0).get(&key(it)).is_some());
    cluster.pass(29_900 * MILLI);
    assert_eq!(reads(cluster), [true; 2]);
    cluster.pass(200 * MILLI);
    assert_eq!(reads(cluster), [false; 2]);
}

#[test]
#[ignore = "long"]
fn old_clock_samples_after_a_pause_or_a_sleep_change_no_ttl() {
    for stop in [Cluster::pause, Cluster::sleep] {
        for (nodes, delay) in [(3, 1), (3, 500), (3, 4000), (7, 500), (7, 1500)] {
            let mut cluster = Cluster::of(nodes).form();
            put_for(&mut cluster, 0, "earlier", 11 * SECOND);
            cluster.pass(SECOND);
            stop(&mut cluster, 1);
            cluster.pass(12 * SECOND);
            cluster.take_events();
            cluster.resume(1);
            cluster.pass(delay * MILLI);
            let is_written = |it: &Event| matches!(it, Event::MapChanged { new: Some(_), .. });
            assert_eq!(cluster.count_events(is_written), 0);
            assert_ttl_is_exact(&mut cluster, |_| ());
        }
    }
}

/// The samples from before the sleep make its clock seem even faster.
#[test]
#[ignore = "long"]
fn the_sleep_of_a_host_with_a_fast_clock_shortens_no_ttl() {
    let mut cluster = Cluster::of(7).form();
    cluster.set_clock(1, 10_000);
    cluster.pass(MINUTE);
    cluster.sleep(1);
    cluster.pass(12 * SECOND);
    cluster.resume(1);
    for _ in 0..50 {
        cluster.pass(100 * MILLI);
        put_for(&mut cluster, 1, "lease", MINUTE);
        let expiry = cluster.node(1).get(&key("lease")).unwrap().expires_at;
        let now = cluster.node(0).wall_clock();
        assert!(expiry.unwrap() > now.saturating_add(MINUTE - SECOND));
    }
}

#[test]
fn a_slow_peer_shortens_no_ttl_while_the_other_one_restarts() {
    for has_restarted in [false, true] {
        let mut cluster = Cluster::of(3).seeds(0..3).form();
        cluster.set_clock(2, -25_000);
        cluster.pass(MINUTE);
        cluster.leave(0);
        cluster.pass(5 * SECOND);
        if has_restarted {
            cluster.restart(1);
        }
        cluster.pass(40 * SECOND);
        assert_ttl_is_exact(&mut cluster, |it| it.restart(0));
    }
}

#[test]
#[ignore = "long"]
fn nodes_with_different_clocks_agree_on_a_ttl() {
    let offsets: [&[i64]; 5] = [
        &[10, 0, -12],
        &[0, 10, -12],
        &[0, -25, 0, -25],
        &[-25, 0, 0, -25],
        &[0, -25, 0, 0, 0, 0],
    ];
    for offsets in offsets {
        let mut cluster = Cluster::of(offsets.len()).form();
        for (number, seconds) in offsets.iter().enumerate() {
            cluster.set_clock(number, seconds * 1000);
        }
        cluster.pass(90 * SECOND);
        assert_ttl_is_exact(&mut cluster, |_| ());
    }
}

#[test]
fn no_ttl_follows_the_clocks_of_peers_that_are_gone_or_corrected() {
    let mut cluster = Cluster::of(3).form();
    cluster.set_clock(0, 25_000);
    cluster.set_clock(2, 25_000);
    cluster.pass(MINUTE);
    cluster.leave(2);
    cluster.pass(5 * SECOND);
    cluster.set_clock(0, 0);
    cluster.pass(2 * MINUTE);
    assert_ttl_is_exact(&mut cluster, |_| ());

    let mut cluster = Cluster::of(3).form();
    (0..3).for_each(|number| cluster.set_clock(number, 20_000));
    for number in [1, 0, 2] {
        cluster.pass(10 * SECOND);
        cluster.set_clock(number, 0);
    }
    cluster.pass(5 * SECOND);
    assert_ttl_is_exact(&mut cluster, |_| ());
}

#[test]
fn an_increment_after_the_delete_of_a_text_is_no_conflict() {
    let mut cluster = Cluster::of(2).form();
    cluster.put(0, "hits", "text");
    cluster.delete(0, "hits");
    cluster.pass(SECOND);
    cluster.command(1, Command::add_with_ttl(key("hits"), 1, MINUTE));
    cluster.pass(SECOND);
    assert_eq!(cluster.node(0).count(&key("hits")), 1);
    let is_conflict = |it: &Event| matches!(it, Event::Conflict { .. });
    assert_eq!(cluster.count_events(is_conflict), 0);
}

#[test]
#[ignore = "long"]
fn an_expired_value_wins_over_an_older_one_although_its_holders_have_restarted() {
    for is_together in [false, true] {
        let mut cluster = with_stores(3);
        cluster.cut_off([2]);
        cluster.put(2, "blocked", "for ever");
        cluster.pass(10 * SECOND);
        put_for(&mut cluster, 0, "blocked", 10 * SECOND);
        cluster.pass(100 * SECOND);
        cluster.restart(0);
        cluster.pass(u32::from(!is_together) * 10 * SECOND);
        cluster.restart(1);
        cluster.pass(3 * MINUTE);
        cluster.heal();
        cluster.pass(2 * MINUTE);
        assert_eq!(readers(&cluster, "blocked"), 0, "{is_together}");
    }
}

#[test]
fn a_lease_that_is_taken_after_its_expiry_is_no_conflict() {
    let mut cluster = with_stores(3);
    put_for(&mut cluster, 0, "lease", 4 * MINUTE);
    cluster.pass(3 * MINUTE);
    // A new process holds the value for longer than the others.
    cluster.restart(2);
    cluster.until(3 * MINUTE, |it| it.node(1).map().writes() == 0);
    assert_eq!(cluster.node(2).map().writes(), 1);
    put_for(&mut cluster, 1, "lease", 4 * MINUTE);
    cluster.pass(MINUTE);
    assert_eq!(readers(&cluster, "lease"), 3);
    let is_conflict = |it: &Event| matches!(it, Event::Conflict { .. });
    assert_eq!(cluster.count_events(is_conflict), 0);
}

#[test]
#[ignore = "long"]
fn values_are_erased_within_an_hour_although_no_process_outlives_their_ttl() {
    for (nodes, uptime) in [(1, 25 * MINUTE), (3, 3 * MINUTE)] {
        let mut cluster = with_stores(nodes);
        put_for(&mut cluster, 0, "session", 30 * MINUTE);
        for _ in 0..(90 * MINUTE).as_secs() / uptime.as_secs() {
            for number in cluster.numbers() {
                cluster.restart(number);
                cluster.pass(uptime / u32::try_from(nodes).unwrap());
            }
        }
        for number in cluster.numbers() {
            let mut held = cluster.node(number).map().held();
            assert!(held.all(|(_, write)| write.value.is_none()), "{nodes}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_meets_no_peer_does_not_erase_by_a_doubtful_clock() {
    const DAY_MS: i64 = 24 * 3_600_000;
    // Its clock jumps while it runs, or it restarts with that clock and its seed does not answer.
    for has_seed in [false, true] {
        let options = Cluster::of(1).spare(1).disks(Durability::Synced);
        let mut cluster = options.seeds([usize::from(has_seed)]).start();
        cluster.pass(10 * SECOND);
        put_for(&mut cluster, 0, "session", 120 * MINUTE);
        cluster.pass(5 * SECOND);
        cluster.set_clock(0, DAY_MS);
        if has_seed {
            cluster.restart(0);
        }
        cluster.pass(60 * MINUTE);
        cluster.set_clock(0, 0);
        cluster.pass(5 * SECOND);
        assert!(cluster.node(0).get(&key("session")).is_some(), "{has_seed}");
    }
}

#[test]
fn a_slow_clock_stays_corrected_through_a_pause_or_a_partition() {
    for is_paused in [true, false] {
        let mut cluster = Cluster::of(3).form();
        cluster.set_clock(1, -25_000);
        cluster.pass(MINUTE);
        if is_paused {
            cluster.pause(1);
            cluster.pass(20 * SECOND);
            cluster.resume(1);
            cluster.pass(10 * MILLI);
        } else {
            cluster.isolate([1]);
            cluster.pass(75 * SECOND);
        }
        assert_ttl_is_exact(&mut cluster, Cluster::heal);
    }
}

#[test]
#[ignore = "long"]
fn a_link_that_is_slow_for_a_while_shortens_no_ttl() {
    // The last slow datagrams arrive after the link has recovered.
    for since_recovery in [0, 1000, 2000, 3000].map(|it| it * MILLI) {
        let mut cluster = Cluster::of(3).form();
        cluster.pass(MINUTE);
        let delay = Effect::Delay(Delay::constant(3500 * MILLI));
        cluster.disturb(Scope::Everywhere, delay);
        cluster.pass(20 * SECOND);
        if !since_recovery.is_zero() {
            cluster.heal();
            cluster.pass(since_recovery);
        }
        assert_ttl_is_exact(&mut cluster, Cluster::heal);
    }
}

#[test]
#[ignore = "long"]
fn a_link_that_stays_slow_backdates_no_write() {
    for (delay_ms, is_slow_from_start) in [(2500, false), (2500, true), (600, false), (600, true)] {
        let delay = Delay::constant(delay_ms * MILLI);
        let mut cluster = if is_slow_from_start {
            Cluster::of(3).delay(delay).form()
        } else {
            let mut cluster = Cluster::of(3).form();
            cluster.pass(MINUTE);
            cluster.disturb(Scope::Everywhere, Effect::Delay(delay));
            cluster
        };
        cluster.pass(2 * MINUTE);
        cluster.put(0, "owner", "earlier");
        cluster.pass(SECOND);
        put_for(&mut cluster, 1, "owner", 10 * MINUTE);
        let expiry = cluster.node(1).wall_clock().saturating_add(10 * MINUTE);
        cluster.pass(MINUTE);
        assert_eq!(cluster.read(2, "owner"), ["brief"]);
        let read = cluster.node(2).get(&key("owner")).unwrap();
        assert_eq!(read.expires_at, Some(expiry));
    }
}

#[test]
#[ignore = "long"]
fn no_expired_counter_returns_beside_a_slow_clock_while_the_third_node_is_away() {
    for is_partition in [false, true] {
        let mut cluster = Cluster::of(3).form();
        cluster.set_clock(2, -25_000);
        cluster.pass(MINUTE);
        for seconds in 1..150 {
            let name = key(&format!("hits/{seconds}"));
            cluster.command(1, Command::add_with_ttl(name, 1, seconds * SECOND));
        }
        cluster.pass(SECOND);
        cluster.take_events();
        if is_partition {
            cluster.isolate([2]);
            cluster.pass(75 * SECOND);
            cluster.heal();
        } else {
            cluster.leave(0);
        }
        cluster.pass(140 * SECOND);
        let is_written = |it: &Event| matches!(it, Event::MapChanged { new: Some(_), .. });
        assert_eq!(cluster.count_events(is_written), 0, "{is_partition}");
    }
}

#[test]
#[ignore = "long"]
fn a_fast_clock_is_corrected_in_a_cluster_with_writes() {
    for nodes in [3, 8] {
        let mut cluster = Cluster::of(nodes).form();
        cluster.pass(MINUTE);
        cluster.set_clock(1, 10_000);
        for second in 0..20 {
            cluster.put(0, "busy", second.to_string());
            cluster.pass(SECOND);
        }
        assert_ttl_is_exact(&mut cluster, |_| ());
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_node_knows_the_time_of_the_cluster_once_it_is_ready() {
    for nodes in [3, 5, 30] {
        for ahead_ms in [25_000, -25_000] {
            let mut cluster = Cluster::of(nodes).seeds([0]).form();
            cluster.set_clock(1, ahead_ms);
            cluster.pass(MINUTE);
            cluster.leave(1);
            cluster.pass(5 * SECOND);
            cluster.restart(1);
            let is_ready = (0..1000).any(|_| {
                cluster.pass(MILLI);
                cluster.node(1).readiness().is_ready()
            });
            assert!(is_ready, "{nodes} nodes, {ahead_ms} ms");
            assert_ttl_is_exact(&mut cluster, |_| ());
        }
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_seed_that_its_peers_call_knows_their_time_once_it_is_ready() {
    for seed in 0..6 {
        let options = Cluster::of(5).seed(seed).disks(Durability::Synced);
        let mut cluster = options.seeds([0]).form();
        cluster.set_clock(0, -20_000);
        cluster.put(1, "key", "value");
        cluster.pass(45 * SECOND);
        for restart in 0..6 {
            cluster.crash(0);
            cluster.pass((restart + 1) * 700 * MILLI);
            cluster.restart(0);
            let is_ready = (0..10_000).any(|_| {
                cluster.pass(MILLI);
                cluster.node(0).readiness().is_ready()
            });
            let [own, peer] = [0, 1].map(|it| cluster.node(it).ttl_start().as_millis());
            assert!(is_ready && own.abs_diff(peer) < 2000, "seed {seed}");
            cluster.pass(15 * SECOND);
        }
    }
}

#[test]
#[ignore = "long"]
fn an_expired_winner_hides_an_older_value_throughout_a_heal() {
    for seed in 0..20 {
        let mut cluster = Cluster::of(4).seed(seed).form();
        (0..3).for_each(|it| cluster.cut_off([it]));
        for (writer, ttl) in [(0, 120 * MINUTE), (1, 12 * SECOND)] {
            let put = Command::Put {
                key: key("lease"),
                value: value("held"),
                policy: Policy::LastWriteWins,
                lifetime: Some(ttl),
            };
            cluster.command(writer, put);
            cluster.pass(SECOND);
        }
        cluster.pass(2 * MINUTE);
        cluster.heal();
        let winner = cluster.node(1).map().own();
        for _ in 0..500 {
            cluster.pass(10 * MILLI);
            for at in (0..4).filter(|it| cluster.node(*it).map().frontier(winner) > 0) {
                assert!(cluster.read(at, "lease").is_empty(), "seed {seed}, n{at}");
            }
        }
    }
}

fn put_lease(cluster: &mut Cluster, writer: usize, ttl: Duration) {
    let put = Command::Put {
        key: key("lease"),
        value: value("held"),
        policy: Policy::LastWriteWins,
        lifetime: Some(ttl),
    };
    cluster.command(writer, put);
    cluster.pass(SECOND);
}

fn assert_heal_shows_no_value(mut cluster: Cluster) {
    cluster.take_events();
    cluster.heal();
    cluster.pass(MINUTE);
    let is_value = |it: &Event| matches!(it, Event::MapChanged { new: Some(_), .. });
    assert_eq!(cluster.count_events(is_value), 0);
    assert!(cluster.read(2, "lease").is_empty());
}

#[test]
#[ignore = "long"]
fn an_expired_winner_is_kept_until_its_holder_knows_who_is_away() {
    // The holder is paused before it has noticed the partition.
    let mut cluster = Cluster::of(3).form();
    cluster.pass(MINUTE);
    cluster.cut_off([0]);
    cluster.put(2, "lease", "older");
    cluster.pass(SECOND);
    put_lease(&mut cluster, 0, 5 * SECOND);
    cluster.pause(0);
    cluster.pass(80 * SECOND);
    cluster.resume(0);
    cluster.pass(MINUTE);
    assert_heal_shows_no_value(cluster);

    // The majority sleeps, which stops its monotonic clocks.
    let mut cluster = Cluster::of(3).form();
    cluster.pass(MINUTE);
    cluster.cut_off([2]);
    cluster.put(2, "lease", "older");
    cluster.pass(SECOND);
    put_lease(&mut cluster, 0, SECOND / 2);
    (0..2).for_each(|it| cluster.sleep(it));
    cluster.pass(80 * SECOND);
    (0..2).for_each(|it| cluster.resume(it));
    cluster.pass(MINUTE);
    assert_heal_shows_no_value(cluster);

    // The holder joins behind a gateway, and at first sees the other site as joining.
    let options = Cluster::of(6).spare(1).datacenters(&[3, 3]);
    let mut cluster = options.gateways(0..2).form();
    cluster.cut_off([1, 3, 5]);
    cluster.put(3, "lease", "older");
    cluster.pass(MINUTE);
    put_lease(&mut cluster, 2, 5 * SECOND);
    cluster.pass(2 * MINUTE);
    cluster.start(6);
    cluster.pass(MINUTE);
    assert_heal_shows_no_value(cluster);
}

#[test]
#[ignore = "long"]
fn a_newcomer_does_not_stand_in_for_a_stored_member_that_is_away() {
    let mut cluster = Cluster::of(3).spare(1).disks(Durability::Synced).form();
    cluster.cut_off([2]);
    cluster.put(2, "lease", "older");
    cluster.pass(30 * SECOND);
    (0..2).for_each(|it| cluster.crash(it));
    (0..2).for_each(|it| cluster.start(it));
    cluster.pass(30 * SECOND);
    cluster.start(3);
    cluster.pass(30 * SECOND);
    put_lease(&mut cluster, 0, 5 * SECOND);
    cluster.pass(7 * MINUTE);
    cluster.heal();
    cluster.pass(MINUTE);
    cluster.assert_all_read("lease", &[]);
}

#[test]
fn a_value_that_arrives_expired_repeats_no_conflict() {
    let mut cluster = Cluster::of(3).form();
    cluster.cut_off([2]);
    put_lease(&mut cluster, 2, 5 * SECOND);
    cluster.pass(20 * SECOND);
    (0..2).for_each(|it| cluster.put(it, "lease", it.to_string()));
    cluster.pass(10 * SECOND);
    cluster.heal();
    cluster.pass(30 * SECOND);
    let events = cluster.events().iter().filter(|it| it.by == 0);
    let conflicts = events.filter(|it| matches!(it.event, Event::Conflict { .. }));
    assert_eq!(conflicts.count(), 1);
}

#[test]
#[ignore = "long"]
fn a_covering_tombstone_repeats_no_conflict() {
    for seed in 1..=150 {
        let mut cluster = Cluster::of(3).seed(seed).form();
        (0..2).for_each(|it| cluster.isolate([it]));
        cluster.put(0, "lease", "older");
        for writer in 1..3 {
            cluster.pass(4 * SECOND);
            put_lease(&mut cluster, writer, SECOND);
        }
        cluster.pass(15 * SECOND);
        cluster.heal();
        cluster.pass(30 * SECOND);
        for node in 0..3 {
            let own = cluster.events().iter().filter(|it| it.by == node);
            let events = own.map(|it| &it.event);
            let conflicts =
                Vec::from_iter(events.filter(|it| matches!(it, Event::Conflict { .. })));
            assert!(
                conflicts.array_windows().all(|[a, b]| a != b),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn the_lead_of_a_stored_stamp_expires_no_value() {
    let mut cluster = Cluster::of(5).seeds(0..3).disks(Durability::Synced).form();
    cluster.set_clock(0, 3000);
    cluster.pass(MINUTE);
    for writer in [0, 2] {
        cluster.put(writer, "stamp", "with the lead");
        cluster.pass(50 * MILLI);
    }
    cluster.leave(2);
    cluster.pass(1200 * MILLI);
    cluster.restart(2);
    cluster.until(MINUTE, |it| it.node(2).readiness().is_ready());
    let node = cluster.node(2);
    assert!(node.expiry_time() <= node.wall_clock());
}

#[test]
fn a_link_that_hides_the_time_of_the_cluster_delays_readiness_only_for_a_while() {
    let delay = Delay::constant(2500 * MILLI);
    let mut cluster = Cluster::of(3).spare(1).delay(delay).form();
    cluster.start(3);
    cluster.until(MINUTE, |it| it.node(3).readiness().is_ready());
}

#[test]
#[ignore = "long"]
fn a_step_of_one_clock_soon_changes_no_ttl() {
    for step_ms in [-25_000, 25_000] {
        let mut cluster = Cluster::of(20).form();
        cluster.pass(3 * MINUTE);
        cluster.set_clock(1, step_ms);
        cluster.pass(2500 * MILLI);
        assert_ttl_is_exact(&mut cluster, |_| ());
    }
}

#[test]
fn a_step_of_all_clocks_changes_no_later_ttl() {
    for step_ms in [-25_000, 25_000] {
        let mut cluster = Cluster::of(5).form();
        cluster.pass(MINUTE);
        (cluster.numbers()).for_each(|number| cluster.set_clock(number, step_ms));
        cluster.pass(100 * MILLI);
        put_for(&mut cluster, 1, "lease", MINUTE);
        let expiry = cluster.node(1).wall_clock().saturating_add(MINUTE);
        let read = cluster.node(1).get(&key("lease")).unwrap();
        assert_eq!(read.expires_at, Some(expiry), "{step_ms}");
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_reads_its_datagrams_late_keeps_its_right_clock() {
    for is_throttled in [false, true] {
        let mut cluster = Cluster::of(5).form();
        if !is_throttled {
            let delay = Effect::Delay(Delay::uniform(1500 * MILLI, 1600 * MILLI));
            cluster.disturb(Scope::To(hosts([1])), delay);
        }
        for second in 0..300 {
            if is_throttled {
                cluster.pause(1);
                cluster.pass(900 * MILLI);
                cluster.resume(1);
            }
            cluster.pass(if is_throttled { 100 * MILLI } else { SECOND });
            let node = cluster.node(1);
            assert_eq!(
                node.ttl_start(),
                node.wall_clock(),
                "{second} s, {is_throttled}"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn two_nodes_agree_on_a_ttl_although_only_one_has_known_a_majority() {
    for restarted in [1, 2] {
        let mut cluster = Cluster::of(3).seeds(0..3).form();
        cluster.set_clock(2, -25_000);
        cluster.pass(MINUTE);
        cluster.leave(0);
        cluster.pass(MINUTE);
        cluster.restart(restarted);
        cluster.pass(2 * MINUTE);
        put_for(&mut cluster, 2, "lease", 10 * SECOND);
        let reads = |it: &Cluster| [1, 2].map(|at| it.node(at).get(&key("lease")).is_some());
        cluster.pass(9900 * MILLI);
        assert_eq!(reads(&cluster), [true; 2], "{restarted}");
        // It begins by the later clock, so each node ends it in a round (rule M4a).
        cluster.pass(2200 * MILLI);
        assert_eq!(reads(&cluster), [false; 2], "{restarted}");
    }
}

#[test]
fn a_fast_clock_changes_no_ttl_of_its_only_peer() {
    let mut cluster = Cluster::of(2).form();
    cluster.set_clock(0, 25_000);
    cluster.pass(2 * MINUTE);
    assert_ttl_is_exact(&mut cluster, |_| ());
}

#[test]
#[ignore = "long"]
fn no_lease_ends_early_while_the_third_node_comes_and_goes() {
    type Step = fn(&mut Cluster, u32);
    let scenarios: [(&str, Step); 4] = [
        ("loss", |cluster, period| {
            if period == 0 {
                cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
            }
        }),
        ("restart of the slow node", |cluster, period| {
            if period == 1 {
                cluster.restart(2);
                cluster.pass(SECOND);
            }
        }),
        ("crash loop", |cluster, period| {
            if period % 6 == 5 {
                cluster.restart(0);
                cluster.pass(2 * SECOND);
                cluster.leave(0);
            }
        }),
        ("return", |cluster, period| {
            if period == 15 {
                put_for(cluster, 2, "last", 20 * SECOND);
                cluster.restart(0);
                cluster.pass(19 * SECOND);
                assert_eq!(readers(cluster, "last"), 3);
            }
        }),
    ];
    for (scenario, step) in scenarios {
        for seed in 0..3 {
            let mut cluster = Cluster::of(3).seeds(0..3).seed(seed).form();
            cluster.set_clock(2, -25_000);
            cluster.pass(MINUTE);
            cluster.leave(0);
            for period in 0..20 {
                step(&mut cluster, period);
                let name = format!("lease/{period}");
                put_for(&mut cluster, 2, &name, 10 * SECOND);
                cluster.pass(8 * SECOND);
                let lease = cluster.node(1).get(&key(&name));
                assert!(lease.is_some(), "{name}, {scenario}, seed {seed}");
            }
        }
    }
}

#[test]
fn a_put_replaces_a_counter_of_several_nodes() {
    let mut cluster = Cluster::of(3).form();
    for number in cluster.numbers() {
        cluster.command(number, Command::add_with_ttl(key("hits"), 1, MINUTE));
    }
    cluster.pass(SECOND);
    cluster.put(0, "hits", "closed");
    cluster.pass(2 * MINUTE);
    for number in cluster.numbers() {
        assert_eq!(cluster.read(number, "hits"), ["closed"]);
    }
}

#[test]
#[ignore = "long"]
fn the_leases_of_a_slow_node_reach_its_peer_while_they_change_their_clocks() {
    for (later, earlier) in [(0, -25_000), (12_000, -12_000)] {
        for seed in 0..4 {
            let mut cluster = Cluster::of(3).seed(seed).form();
            cluster.set_clock(1, later);
            cluster.set_clock(2, earlier);
            cluster.pass(2 * MINUTE);
            cluster.leave(0);
            for period in 0..30 {
                let name = format!("lease/{period}");
                put_for(&mut cluster, 2, &name, 10 * SECOND);
                cluster.pass(5 * SECOND);
                let lease = cluster.node(1).get(&key(&name));
                assert!(lease.is_some(), "{name}, clock {later}, seed {seed}");
            }
        }
    }
}
