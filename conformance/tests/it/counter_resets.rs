//! Deleting, expiring and restoring counters that are in use.

use conformance::sim::Durability;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, MINUTE, SECOND, hosts, key, value};
use gossip_core::{AtomicBatch, Command, CommandError, Event, Policy};

fn add(cluster: &mut Cluster, number: usize, by: i64) {
    let key = key("hits");
    cluster.command(number, Command::Add { key, by });
}

fn add_for_a_minute(cluster: &mut Cluster, number: usize, by: i64) -> Result<(), CommandError> {
    cluster.ask(number, Command::add_with_ttl(key("hits"), by, MINUTE))
}

/// What each node reads after the cluster has healed.
fn totals(cluster: &mut Cluster) -> Vec<Option<i64>> {
    cluster.heal();
    cluster.pass(10 * SECOND);
    let total = |number| cluster.node(number).get(&key("hits"))?.total;
    cluster.numbers().map(total).collect()
}

/// Three nodes. The last has counted a million, and then one more while it is cut off.
fn with_racing_increment() -> Cluster {
    let options = Cluster::of(3).disks(Durability::Synced);
    let options = options.config(|config| {
        config.remove_after = 3 * MINUTE;
        config.gc_grace = 4 * MINUTE;
    });
    let mut cluster = options.form();
    add(&mut cluster, 2, 1_000_000);
    cluster.pass(SECOND);
    cluster.isolate([2]);
    add(&mut cluster, 2, 1);
    cluster
}

#[test]
#[ignore = "long"]
fn no_delete_of_a_busy_counter_is_undone() {
    let mut cluster = Cluster::of(3).delay(Delay::constant(10 * MILLI)).form();
    for period in 0..20 {
        for writer in [0, 1] {
            add(&mut cluster, writer, 1_000_000);
        }
        for tick in 0..40 {
            add(&mut cluster, tick % 2, 1);
            if tick == 20 {
                cluster.delete(2, "hits");
            }
            cluster.pass(5 * MILLI);
        }
        cluster.pass(SECOND);
        for number in cluster.numbers() {
            let total = cluster.node(number).count(&key("hits"));
            assert!((20..30).contains(&total), "period {period}: {total}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_racing_increment_stays_reduced_after_restarts_and_the_collection_of_the_delete() {
    let mut cluster = with_racing_increment();
    cluster.delete(0, "hits");
    cluster.delete(1, "hits");
    add(&mut cluster, 0, 10);
    cluster.restart(2);
    assert_eq!(totals(&mut cluster), [Some(11); 3]);
    for _ in 0..3 {
        cluster.pass(5 * MINUTE);
        cluster.restart(1);
        assert_eq!(totals(&mut cluster), [Some(11); 3]);
    }
    cluster.delete(1, "hits");
    cluster.pass(6 * MINUTE);
    assert_eq!(cluster.node(0).map().held().count(), 0);
}

#[test]
fn a_put_over_a_counter_brings_no_old_total_back() {
    for in_batch in [false, true] {
        let mut cluster = with_racing_increment();
        let batch = AtomicBatch::new().put_with(key("hits"), value("50"), Policy::Merge, None);
        let put = Command::Put {
            key: key("hits"),
            value: value("50"),
            policy: Policy::Merge,
            lifetime: None,
        };
        cluster.command(0, if in_batch { Command::batch(batch) } else { put });
        assert_eq!(totals(&mut cluster), [Some(51); 3]);
    }

    let mut cluster = with_racing_increment();
    cluster.put(0, "hits", "closed");
    totals(&mut cluster);
    let siblings = cluster.node(1).siblings(&key("hits"));
    let mut values: Vec<_> = siblings.iter().map(|it| it.to_value()).collect();
    values.sort_by_key(gossip_core::Value::len);
    assert_eq!(values, [value("1"), value("closed")]);
}

fn put_start_value(cluster: &mut Cluster, number: usize, start: &str) {
    let put = Command::Put {
        key: key("hits"),
        value: value(start),
        policy: Policy::Merge,
        lifetime: None,
    };
    cluster.command(number, put);
}

#[test]
fn a_put_over_a_start_value_is_exact_and_is_one_change() {
    let mut cluster = Cluster::of(3).form();
    put_start_value(&mut cluster, 2, "1000");
    cluster.pass(SECOND);
    cluster.isolate([2]);
    add(&mut cluster, 2, -1);
    put_start_value(&mut cluster, 0, "50");
    assert_eq!(totals(&mut cluster), [Some(49); 3]);
    let is_removal = |event: &Event| matches!(event, Event::MapChanged { new: None, .. });
    assert_eq!(cluster.count_events(is_removal), 0);
}

#[test]
fn a_later_increment_does_not_hide_a_plain_put_or_show_the_deleted_total() {
    let mut cluster = with_racing_increment();
    cluster.put(0, "hits", "closed");
    cluster.pass(SECOND);
    add(&mut cluster, 2, 1);
    assert_eq!(totals(&mut cluster), [None; 3]);
    assert_eq!(cluster.node(1).get(&key("hits")).unwrap().value, b"closed");
    let conflicts_with = |wanted: &'static [u8]| {
        cluster.count_events(|event| match event {
            Event::Conflict { standing, .. } => {
                let mut values = standing.iter().flat_map(|it| &it.value);
                values.any(|it| it.as_bytes() == wanted)
            }
            _ => false,
        })
    };
    assert!(conflicts_with(b"2") > 0);
    assert_eq!(conflicts_with(b"1000002"), 0);
}

#[test]
fn a_second_delete_is_exact_although_the_writer_has_only_seen_the_first() {
    let mut cluster = with_racing_increment();
    cluster.delete(0, "hits");
    assert_eq!(totals(&mut cluster), [Some(1); 3]);
    cluster.isolate([2]);
    cluster.delete(1, "hits");
    add(&mut cluster, 2, 10);
    assert_eq!(totals(&mut cluster), [Some(10); 3]);
}

#[test]
fn an_import_keeps_the_subtotal_of_a_node_that_has_imported_before() {
    let mut source = Cluster::of(1).form();
    let imports = [(); 2].map(|()| {
        add(&mut source, 0, 1);
        let receipts = source.node(0).counter_receipts(&key("hits"));
        let key = key("hits");
        Command::ImportReceipts { key, receipts }
    });
    let [first, second] = imports;
    let mut cluster = Cluster::of(3).seed(2).form();
    add(&mut cluster, 2, 1000);
    cluster.command(2, first);
    cluster.pass(SECOND);
    cluster.command(1, second);
    assert_eq!(totals(&mut cluster), [Some(1000); 3]);
}

#[test]
fn a_restore_stays_exact_if_the_old_host_overfills_the_map() {
    let keys = || (0..300).map(|number| key(&format!("hits/{number}")));
    let options = Cluster::of(1).spare(1);
    let mut cluster = options.config(|config| config.max_map = 30_000).form();
    cluster.isolate([1]);
    cluster.start(1);
    for key in keys() {
        cluster.command(
            0,
            Command::Add {
                key: key.clone(),
                by: 10,
            },
        );
        let receipts = cluster.node(0).counter_receipts(&key);
        cluster.command(
            1,
            Command::ImportReceipts {
                key: key.clone(),
                receipts,
            },
        );
        cluster.command(1, Command::Add { key, by: 10 });
    }
    cluster.heal();
    cluster.pass(30 * SECOND);
    assert!((0..2).any(|number| cluster.node(number).map().collected() > 100));
    for number in [0, 1] {
        assert!(keys().all(|key| cluster.node(number).count(&key) == 10));
    }
}

#[test]
fn a_deleted_counter_does_not_conflict_with_the_next_value() {
    let mut cluster = Cluster::of(2).form();
    add(&mut cluster, 0, 1);
    cluster.pass(SECOND);
    cluster.delete(1, "hits");
    cluster.pass(SECOND);
    cluster.put(0, "hits", "text");
    cluster.pass(SECOND);
    cluster.put(1, "hits", "more");
    cluster.pass(SECOND);
    assert_eq!(cluster.node(0).get(&key("hits")).unwrap().value, b"more");
    assert_eq!(
        cluster.count_events(|it| matches!(it, Event::Conflict { .. })),
        0
    );
}

#[test]
fn only_the_first_value_after_a_counter_repeats_its_delete() {
    let mut cluster = Cluster::of(3).form();
    add(&mut cluster, 0, 1);
    cluster.delete(0, "hits");
    for (writer, expected) in [(1, 2), (2, 1), (1, 1)] {
        cluster.pass(SECOND);
        let writes = |it: &Cluster| it.node(writer).map().frontier(it.node(writer).map().own());
        let before = writes(&cluster);
        cluster.put(writer, "hits", "text");
        assert_eq!(writes(&cluster) - before, expected);
    }
}

#[test]
fn a_value_that_overtakes_the_delete_of_a_counter_is_no_conflict() {
    let mut cluster = Cluster::of(3).form();
    add(&mut cluster, 0, 1);
    cluster.pass(SECOND);
    cluster.isolate([2]);
    cluster.delete(0, "hits");
    cluster.pass(100 * MILLI);
    cluster.heal();
    cluster.put(1, "hits", "text");
    cluster.pass(5 * SECOND);
    assert_eq!(cluster.read(2, "hits"), ["text"]);
    let is_conflict = |it: &Event| matches!(it, Event::Conflict { .. });
    assert_eq!(cluster.count_events(is_conflict), 0);
}

#[test]
fn a_put_over_a_counter_repeats_no_conflict() {
    let conflicts = [false, true].map(|was_counter| {
        let mut cluster = Cluster::of(5).form();
        if was_counter {
            add(&mut cluster, 4, 1);
        }
        cluster.pass(2 * SECOND);
        let late = Effect::Delay(Delay::constant(150 * MILLI));
        cluster.disturb(Scope::From(hosts([2])), late);
        for writer in 0..3 {
            cluster.put(writer, "hits", writer.to_string());
        }
        cluster.pass(5 * SECOND);
        let events = cluster.events().iter().filter(|it| it.by == 3);
        events
            .filter(|it| matches!(it.event, Event::Conflict { .. }))
            .count()
    });
    assert_eq!(conflicts, [2, 2]);
}

#[test]
fn a_delete_of_a_counter_that_arrives_after_a_partition_repeats_no_conflict() {
    let mut cluster = Cluster::of(4).form();
    add(&mut cluster, 3, 1);
    cluster.pass(2 * SECOND);
    cluster.cut_off([2]);
    cluster.delete(2, "hits");
    for writer in 0..2 {
        cluster.put(writer, "hits", writer.to_string());
    }
    cluster.pass(MINUTE);
    cluster.heal();
    cluster.until(MINUTE, Cluster::is_converged);
    let events = cluster.events().iter().filter(|it| it.by == 3);
    let conflicts = events.filter(|it| matches!(it.event, Event::Conflict { .. }));
    assert_eq!(conflicts.count(), 1);
}

#[test]
fn a_counter_with_a_ttl_covers_a_fixed_window() {
    let mut cluster = Cluster::of(3).form();
    for _ in 0..2 {
        add_for_a_minute(&mut cluster, 0, 1).unwrap();
        cluster.pass(20 * SECOND);
        add_for_a_minute(&mut cluster, 0, 2).unwrap();
        add_for_a_minute(&mut cluster, 1, 4).unwrap();
        cluster.pass(20 * SECOND);
        add(&mut cluster, 2, 8);
        assert_eq!(totals(&mut cluster), [Some(15); 3]);
        cluster.pass(2 * SECOND);
        assert_eq!(totals(&mut cluster), [None; 3], "62 s after the first");
    }
    add(&mut cluster, 1, 16);
    cluster.pass(2 * MINUTE);
    let refused = add_for_a_minute(&mut cluster, 0, 1);
    assert_eq!(refused, Err(CommandError::CounterNeverExpires));
    assert_eq!(totals(&mut cluster), [Some(16); 3]);
}

#[test]
fn a_delete_of_an_expiring_counter_is_exact_too() {
    let mut cluster = Cluster::of(3).form();
    add_for_a_minute(&mut cluster, 2, 1000).unwrap();
    cluster.pass(SECOND);
    cluster.isolate([2]);
    add_for_a_minute(&mut cluster, 2, 1).unwrap();
    cluster.delete(0, "hits");
    assert_eq!(totals(&mut cluster), [Some(1); 3]);
    cluster.pass(MINUTE);
    assert_eq!(totals(&mut cluster), [None; 3]);
}

#[test]
fn a_restore_counts_each_increment_once_when_an_old_host_returns() {
    let mut cluster = Cluster::of(3).spare(1).disks(Durability::Synced).form();
    for (number, by) in [(0, 500), (1, 300), (2, 200)] {
        add(&mut cluster, number, by);
    }
    cluster.pass(SECOND);
    let receipts = cluster.node(0).counter_receipts(&key("hits"));
    let import = Command::ImportReceipts {
        key: key("hits"),
        receipts,
    };
    let before = cluster.node(1).map().summary();
    cluster.command(1, import.clone());
    assert_eq!(cluster.node(1).map().summary(), before, "it has all that");
    add(&mut cluster, 2, 7);
    cluster.pass(SECOND);

    cluster.isolate([3]);
    cluster.start(3);
    cluster.command(3, import);
    add(&mut cluster, 3, 1000);
    assert_eq!(totals(&mut cluster), [Some(1007); 4]);

    let damaged = Command::ImportReceipts {
        key: key("hits"),
        receipts: vec![1; 20],
    };
    assert_eq!(cluster.ask(0, damaged), Err(CommandError::InvalidReceipts));
}
