//! Metadata stays proportional to the live data.

use super::*;

/// Each member joins, writes some keys and leaves, and its keys are deleted.
fn churn(members: u64, keys: u64) -> Map {
    let mut a = map(0);
    for n in 1..=members {
        let mut guest = Map::new(origin(n, n), "", 0);
        for m in 0..keys {
            let text = (n * keys + m).to_string();
            guest.put(at(n), &key(&text), Put::value(b"v", Policy::LastWriteWins));
        }
        sync_from(&mut a, &guest);
        for m in 0..keys {
            delete(&mut a, n, &(n * keys + m).to_string());
        }
        a.tick(UnixTime::from_millis(n));
        a.collect(Duration::from_millis(50));
        let logs: Vec<Origin> = a.frontiers().map(|log| log.origin).collect();
        for origin in logs {
            a.close(origin);
        }
        a.prune(PruneLimits {
            now: PRUNE_ALL.now,
            after: Duration::from_millis(1_000),
            empty_logs: 32,
            pruned_origins: 32,
        });
        assert!(a.empty_logs() <= 36, "{}", a.empty_logs());
        assert!(
            a.pruned_origins().count() <= 37,
            "{}",
            a.pruned_origins().count()
        );
        assert!(a.logs() <= 36 + 60, "{}", a.logs());
        let max_writes = usize::try_from(60 * keys).unwrap();
        assert!(a.writes() <= max_writes, "{}", a.writes());
        assert!(a.bytes() < max_writes * 100, "{}", a.bytes());
    }
    a
}

#[test]
#[ignore = "long"]
fn memory_follows_live_data_under_churn() {
    churn(2_000, 2);
}

/// On demand, and best with `--release`: 10,000 members and 100,000 keys.
#[test]
#[ignore = "a while: cargo test --release -p gossip-core --lib memory_follows -- --include-ignored"]
fn memory_follows_live_data_at_scale() {
    let a = churn(10_000, 10);
    std::println!(
        "logs {}, ghosts {}, graves {}, writes {}, bytes {}",
        a.logs(),
        a.empty_logs(),
        a.pruned_origins().count(),
        a.writes(),
        a.bytes()
    );
}

/// Tombstones that hide values must stay, but do not block the early collection of others.
#[test]
#[ignore = "long"]
fn hiding_tombstones_do_not_block_early_collection() {
    let (mut a, mut b) = (map(1), map(2));
    for n in 0..4200 {
        put(&mut b, 50, &format!("hidden {n}"), "v");
        delete(&mut a, 100, &format!("hidden {n}"));
    }
    sync_from(&mut a, &b);
    for n in 0..5000 {
        put(&mut a, 200, &format!("other {n}"), "v");
        delete(&mut a, 201, &format!("other {n}"));
    }
    a.tick(UnixTime::from_millis(300));
    while a.relieve(0, 0) > 0 {
        assert_eq!(a.prefix(b"").count(), 0, "a hidden value is read");
    }
    assert_eq!(a.writes(), 0);
}

#[test]
fn a_listing_decodes_few_of_the_tombstones_that_it_passes() {
    let mut a = map(1);
    for n in 0..1000 {
        let name = format!("k{n:03}");
        put(&mut a, 2 * n + 2, &name, "v");
        if n % 300 != 7 {
            a.put(
                at(2 * n + 3),
                &key(&name),
                Put::delete(Policy::LastWriteWins),
            );
        }
    }
    // This write takes the slot of a replaced one, and the next that of a tombstone.
    put(&mut a, 3000, "k500", "v");
    put(&mut a, 3001, "k501", "v");
    let keys: Vec<_> = a.prefix(b"k").map(|(key, _)| key).collect();
    assert_eq!(keys, ["k007", "k307", "k500", "k501", "k607", "k907"]);
    assert!((16..30).contains(&a.scan_after(b"k", b"").count()));

    // Pages without a value are not visited at all.
    for (time, name) in (4000..).zip(["k007", "k307", "k500", "k501", "k607"]) {
        a.put(at(time), &key(name), Put::delete(Policy::LastWriteWins));
    }
    assert!((1..6).contains(&a.scan_after(b"k", b"").count()));
}
