//! Counters where deletes meet TTLs, folds, imports and the early collection of tombstones.

use std::time::Duration;

use conformance::sim::Durability;
use conformance::testkit::{Cluster, MINUTE, SECOND, key, value};
use gossip_core::replica::{CausalContext, Replaces};
use gossip_core::{Command, Policy};

const MONTH: Duration = Duration::from_hours(31 * 24);

fn add(cluster: &mut Cluster, number: usize, by: i64, ttl: Option<Duration>) {
    let key = key("hits");
    let command = match ttl {
        Some(ttl) => Command::add_with_ttl(key, by, ttl),
        None => Command::Add { key, by },
    };
    cluster.command(number, command);
}

#[track_caller]
fn assert_totals(cluster: &Cluster, total: i64) {
    for number in cluster.numbers() {
        assert_eq!(cluster.node(number).count(&key("hits")), total, "n{number}");
    }
}

fn writes(cluster: &Cluster, number: usize) -> usize {
    let held = cluster.node(number).map().held();
    held.filter(|(_, write)| write.key == b"hits").count()
}

fn has_fold(cluster: &Cluster, number: usize) -> bool {
    let mut held = cluster.node(number).map().held();
    held.any(|(_, write)| write.is_fold())
}

/// Restarts a node ten times. Each of those processes adds 1.
fn deploy(cluster: &mut Cluster, number: usize, ttl: Option<Duration>) {
    for _ in 0..10 {
        cluster.restart(number);
        cluster.pass(2 * SECOND);
        add(cluster, number, 1, ttl);
        cluster.pass(SECOND);
    }
}

/// Imports a counter that never expires, as the agent does.
fn import(cluster: &mut Cluster, number: usize, total: i64, receipts: Vec<u8>) {
    let key = key("hits");
    cluster.command(
        number,
        Command::ImportReceipts {
            key: key.clone(),
            receipts,
        },
    );
    let difference = total - cluster.node(number).count(&key);
    add(cluster, number, difference, None);
}

#[test]
fn a_delete_starts_a_new_period_for_the_increments_that_race_with_it() {
    // The last node's increment is its first, or continues one that the delete has seen.
    for earlier in [0, 1000] {
        let mut cluster = Cluster::of(3).form();
        add(&mut cluster, 1, 1000, Some(MINUTE));
        cluster.pass(SECOND);
        if earlier > 0 {
            add(&mut cluster, 2, earlier, Some(MINUTE));
        }
        cluster.pass(39 * SECOND);
        add(&mut cluster, 2, 1, Some(MINUTE));
        cluster.delete(0, "hits");
        cluster.pass(SECOND);
        add(&mut cluster, 1, 2, Some(MINUTE));
        cluster.pass(SECOND);
        add(&mut cluster, 2, 4, Some(MINUTE));
        cluster.pass(58 * SECOND);
        assert_totals(&cluster, 7);
        cluster.pass(SECOND);
        assert_totals(&cluster, 0);
    }
}

#[test]
fn a_start_value_keeps_the_expiry_of_the_counter_that_it_replaces() {
    let mut cluster = Cluster::of(2).form();
    add(&mut cluster, 0, 1, Some(MINUTE));
    cluster.pass(20 * SECOND);
    let put = Command::Put {
        key: key("hits"),
        value: value("10"),
        policy: Policy::Merge,
        lifetime: Some(40 * SECOND),
    };
    cluster.command(1, put);
    for number in [0, 1, 0] {
        cluster.pass(10 * SECOND);
        add(&mut cluster, number, 1, Some(MINUTE));
    }
    cluster.pass(9 * SECOND);
    assert_totals(&cluster, 13);
    cluster.pass(2 * SECOND);
    assert_totals(&cluster, 0);
}

#[test]
#[ignore = "long"]
fn deletes_of_other_keys_do_not_displace_the_delete_of_a_counter() {
    let options = Cluster::of(2).config(|config| config.max_map = 30_000);
    for others in ["values", "counters"] {
        let mut cluster = options.clone().form();
        add(&mut cluster, 1, 1_000_000, None);
        cluster.pass(SECOND);
        // Other counters displace it, so it must have met the increment by then.
        if others == "values" {
            cluster.isolate([1]);
        }
        add(&mut cluster, 1, 1, None);
        cluster.delete(0, "hits");
        for session in 0..5000 {
            let name = format!("session/{session}");
            if others == "values" {
                cluster.put(0, &name, "");
            } else {
                let key = key(&name);
                cluster.command(0, Command::Add { key, by: 1 });
            }
            cluster.delete(0, &name);
            cluster.pass(SECOND / 100);
        }
        assert!(cluster.node(0).map().collected() > 3000);
        cluster.heal();
        cluster.pass(MINUTE);
        assert_totals(&cluster, 1);
    }
}

#[test]
#[ignore = "long"]
fn a_counter_with_a_ttl_is_folded_and_expires_as_a_whole() {
    let mut cluster = Cluster::of(2).disks(Durability::Synced).form();
    add(&mut cluster, 0, 1000, Some(10 * MINUTE));
    for _ in 0..3 {
        deploy(&mut cluster, 1, Some(10 * MINUTE));
        cluster.pass(90 * SECOND);
    }
    // Up to seven wait for the next fold, beside the fold, its anchor and the running writers.
    assert!(writes(&cluster, 0) <= 11, "{}", writes(&cluster, 0));
    cluster.pass(4 * MINUTE - SECOND);
    assert_totals(&cluster, 1030);
    cluster.pass(SECOND);
    assert_totals(&cluster, 0);
    add(&mut cluster, 1, 5, Some(MONTH));
    cluster.pass(15 * MINUTE);
    assert_totals(&cluster, 5);
    assert_eq!(writes(&cluster, 0), 1);
}

#[test]
#[ignore = "long"]
fn a_delete_from_a_removed_node_spares_the_folded_increments_that_it_has_not_seen() {
    for ttl in [None, Some(MONTH)] {
        let options = Cluster::of(3).disks(Durability::Synced);
        let options = options.config(|config| config.remove_after = 2 * MINUTE);
        let mut cluster = options.form();
        add(&mut cluster, 1, 1000, ttl);
        cluster.pass(SECOND);
        cluster.isolate([2]);
        cluster.delete(2, "hits");
        add(&mut cluster, 1, 100, ttl);
        deploy(&mut cluster, 1, ttl);
        cluster.until(10 * MINUTE, |it| has_fold(it, 0));
        cluster.heal();
        for _ in 0..10 {
            cluster.pass(MINUTE);
            assert_totals(&cluster, 110);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_restore_is_exact_when_a_host_returns_with_a_later_fold() {
    let options = Cluster::of(2).spare(1).disks(Durability::Synced);
    let options = options.config(|config| {
        config.remove_after = 5 * MINUTE;
        config.gc_grace = 10 * MINUTE;
    });
    let mut cluster = options.form();
    add(&mut cluster, 1, 1000, None);
    let receipts = cluster.node(1).counter_receipts(&key("hits"));
    add(&mut cluster, 0, 100, None);
    cluster.restart(0);
    cluster.pass(2 * SECOND);
    add(&mut cluster, 1, 200, None);
    deploy(&mut cluster, 1, None);
    cluster.until(5 * MINUTE, |it| has_fold(it, 0));
    cluster.isolate([2]);
    cluster.start(2);
    import(&mut cluster, 2, 1000, receipts);
    cluster.heal();
    // This outlasts the receipts of the import.
    for _ in 0..25 {
        cluster.pass(MINUTE);
        assert_totals(&cluster, 1310);
    }
}

#[test]
#[ignore = "long"]
fn a_delete_keeps_the_receipts_of_a_restore_for_the_grace_period() {
    let options = Cluster::of(1).spare(1).config(|config| {
        config.remove_after = 3 * MINUTE;
    });
    let mut cluster = options.form();
    add(&mut cluster, 0, 1000, None);
    let receipts = cluster.node(0).counter_receipts(&key("hits"));
    cluster.isolate([1]);
    cluster.start(1);
    import(&mut cluster, 1, 1000, receipts);
    // Receipts count their age in hours.
    cluster.pass(130 * MINUTE);
    cluster.delete(1, "hits");
    add(&mut cluster, 1, 5, None);
    cluster.heal();
    cluster.pass(5 * MINUTE);
    assert_totals(&cluster, 5);
}

#[test]
fn repeated_imports_leave_one_reminder() {
    let mut cluster = Cluster::of(1).spare(1).form();
    cluster.isolate([1]);
    cluster.start(1);
    for total in 1..=60 {
        add(&mut cluster, 0, 1, None);
        let receipts = cluster.node(0).counter_receipts(&key("hits"));
        import(&mut cluster, 1, total, receipts);
        cluster.pass(SECOND);
    }
    assert_eq!(writes(&cluster, 1), 2);
    cluster.heal();
    cluster.pass(30 * SECOND);
    assert_totals(&cluster, 60);
}

#[test]
fn repeated_imports_keep_the_receipts_of_an_earlier_delete() {
    let mut cluster = Cluster::of(2).spare(1).form();
    cluster.isolate([2]);
    cluster.start(2);
    add(&mut cluster, 1, 1000, None);
    cluster.pass(SECOND);
    cluster.isolate([1]);
    add(&mut cluster, 1, 100, None);
    cluster.delete(0, "hits");
    for total in 1..=2 {
        add(&mut cluster, 2, 1, None);
        let receipts = cluster.node(2).counter_receipts(&key("hits"));
        import(&mut cluster, 0, total, receipts);
    }
    cluster.heal();
    cluster.pass(30 * SECOND);
    assert_totals(&cluster, 102);
}

#[test]
fn an_export_with_a_receipt_for_a_fold_has_seen_all_of_it() {
    const HOURS: u64 = 1 << 16;
    let mut cluster = Cluster::of(2).spare(1).disks(Durability::Synced).form();
    deploy(&mut cluster, 1, Some(MONTH));
    cluster.until(5 * MINUTE, |it| has_fold(it, 0));
    // Release 0.12.0 exports the receipts of the held writes, but none for the summands of a fold.
    let node = cluster.node(0);
    let exported = node.counter_receipts(&key("hits"));
    let mut held = node.map().held().filter(|(_, write)| write.is_fold());
    let fold = held.next().unwrap().1;
    assert_eq!(fold.replaces, Replaces::Own);
    let total: u64 = str::from_utf8(fold.value.unwrap())
        .unwrap()
        .parse()
        .unwrap();
    let own = CausalContext(&exported)
        .into_iter()
        .filter(|(mark, field)| (mark.id.as_u64(), field / HOURS) == (total, fold.version));
    let receipts = CausalContext::encode(&own.collect::<Vec<_>>());
    drop(held);
    let key = key("hits");
    cluster.isolate([2]);
    cluster.start(2);
    cluster.command(2, Command::ImportReceipts { key, receipts });
    cluster.heal();
    cluster.pass(10 * SECOND);
    assert_totals(&cluster, 10 - total.cast_signed());
}
