//! Hiding, erasing and superseding of TTL values.

use super::*;

fn put_with_ttl(map: &mut Map, time: u64, text: &str, ttl_ms: u64) {
    let put = Put {
        lifetime: Some(ttl_ms),
        ..Put::value(b"v", Policy::LastWriteWins)
    };
    map.put(at(time), &key(text), put);
}

fn tick(map: &mut Map, time: u64) {
    map.tick(UnixTime::from_millis(time));
}

/// Sweeps until no work is left, and returns the number of steps.
fn sweep(map: &mut Map, uptime_s: u64) -> usize {
    let mut steps = 1;
    while map.sweep(Duration::from_secs(uptime_s)) {
        steps += 1;
    }
    map.check();
    steps
}

#[test]
fn a_value_is_erased_only_after_it_was_held_for_its_ttl() {
    let mut a = map(1);
    sweep(&mut a, 0);
    // The process is paused for a long time before the write arrives.
    put_with_ttl(&mut a, 1_000, "k", 60_000);
    tick(&mut a, 1 << 40);
    for uptime_s in [500, 560] {
        sweep(&mut a, uptime_s);
        assert_eq!((get(&a, "k"), a.expired_bytes()), (None, a.bytes()));
    }
    tick(&mut a, 2_000);
    sweep(&mut a, 560);
    assert_eq!((get(&a, "k").as_deref(), a.expired_bytes()), (Some("v"), 0));
    sweep(&mut a, 561);
    assert_eq!((a.dead_bytes(), a.expired_bytes()), (a.bytes(), 0));
}

#[test]
fn mass_expiry_hides_at_once_and_frees_in_bounded_steps() {
    const EXPIRING_VALUES: usize = 5 * 1024;
    let mut a = map(1);
    for n in 0..EXPIRING_VALUES {
        put_with_ttl(&mut a, 1_000, &format!("k{n}"), 1_000);
    }
    while a.poll_change().is_some() {}
    assert!(sweep(&mut a, 0) >= 5);
    tick(&mut a, 2_000);
    assert_eq!(a.prefix(b"").count(), 0);
    assert_eq!(a.poll_change(), Some(MapChange::Lagged));
    assert!(sweep(&mut a, 2) >= 3);
    assert_eq!(a.dead_bytes(), a.bytes());
    assert!(a.collect(Duration::ZERO));
    assert_eq!(a.writes(), EXPIRING_VALUES - a.writes_per_step());
    while a.collect(Duration::ZERO) {}
    assert_eq!(a.writes(), 0);
}

#[test]
fn superseding_an_expired_value_removes_the_loser_and_keeps_the_value() {
    let (mut a, mut b) = (map(1), map(2));
    put(&mut a, 100, "k", "loser");
    put_with_ttl(&mut b, 200, "k", 1_000);
    sync_both(&mut a, &mut b);
    assert!(!a.has_hidden_values());
    tick(&mut a, 1 << 40);
    sweep(&mut a, 0);
    a.supersede_hiders();
    assert!(!a.has_hidden_values());
    sync_both(&mut a, &mut b);
    tick(&mut a, 300);
    for replica in [&a, &b] {
        assert_eq!(get(replica, "k").as_deref(), Some("v"));
        assert!(
            replica
                .held()
                .all(|(_, write)| write.value != Some(b"loser"))
        );
    }
}

#[test]
fn superseding_a_tombstone_from_the_future_spares_a_write_that_has_seen_it() {
    let (mut a, mut b, mut c) = (map(1), map(2), map(3));
    put(&mut b, 100, "k", "loser");
    delete(&mut c, 1 << 40, "k");
    sync_from(&mut a, &c);
    sync_from(&mut b, &c);
    put(&mut a, 200, "k", "new");
    b.supersede_hiders();
    sync_both(&mut a, &mut b);
    for replica in [&a, &b] {
        assert_eq!(get(replica, "k").as_deref(), Some("new"));
    }
}
