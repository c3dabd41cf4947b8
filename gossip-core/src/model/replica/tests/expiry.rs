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

/// Visits every order of two deletes and four expiries, with every limit of which the deletes take
/// at most half. A cut-off replica has written the deleted keys earlier.
#[test]
fn expiries_do_not_displace_deletes_from_a_map_that_has_room() {
    for order in (0..64_u32).filter(|it| it.count_ones() == 2) {
        for (limit, is_full) in (4..6).flat_map(|limit| [(limit, false), (limit, true)]) {
            let (mut a, mut away) = (map(1), map(2));
            for n in 0..6 {
                let (time, name) = (100 + 10 * n, n.to_string());
                if order >> n & 1 == 1 {
                    put(&mut away, 50, &name, "earlier");
                    delete(&mut a, time, &name);
                } else {
                    put_with_ttl(&mut a, time, &name, 1);
                }
            }
            tick(&mut a, 10_000);
            sweep(&mut a, 0);
            sweep(&mut a, 10);
            while a.writes() > limit {
                match is_full {
                    true => assert_eq!(a.relieve(a.bytes() - 1, 0), 1),
                    false => assert!(!a.collect_excess(limit)),
                }
            }
            a.check();
            sync_both(&mut a, &mut away);
            let shown = [&a, &away].map(|it| it.prefix(b"").count());
            assert_eq!(shown, [0, 0], "order {order:06b}, limit {limit}");
        }
    }
}

/// Visits every order of up to eight tombstones, with every limit, beside a model that keeps the
/// latest ones.
#[test]
fn no_delete_goes_sooner_than_by_age_and_no_expiry_among_the_latest_half() {
    for (order, limit) in (0..256_u32).flat_map(|it| (1..8).map(move |limit| (it, limit))) {
        let (mut a, is_delete) = (map(1), |n: u8| order >> n & 1 == 1);
        for n in 0..8 {
            let (time, name) = (100 + 10 * u64::from(n), n.to_string());
            match is_delete(n) {
                true => delete(&mut a, time, &name),
                false => put_with_ttl(&mut a, time, &name, 1),
            }
        }
        tick(&mut a, 10_000);
        sweep(&mut a, 0);
        sweep(&mut a, 10);
        assert!(!a.collect_excess(limit));
        assert_eq!(a.writes(), limit);
        for (newer, n) in (0..8).rev().enumerate() {
            let protected = if is_delete(n) { limit } else { limit / 2 };
            let is_kept = a.is_deleted(n.to_string().as_bytes());
            assert!(is_kept || newer >= protected, "{order:08b}, {limit}: {n}");
        }
    }
}
