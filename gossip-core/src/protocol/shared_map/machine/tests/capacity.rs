//! Values take priority over tombstones in a full map.

use super::*;

/// The size of the writes that have a value.
fn live_bytes(side: &Side) -> usize {
    side.map.map().bytes() - side.map.map().dead_bytes()
}

/// Writes short values until the map is full. Returns their number.
fn fill(side: &mut Side) -> u64 {
    let mut n = 0;
    while side
        .try_put(&format!("key/{n}"), "v", Policy::LastWriteWins)
        .is_ok()
    {
        n += 1;
    }
    n
}

#[test]
#[ignore = "long"]
fn deletes_free_a_full_map_immediately() {
    const MAX_MAP_BYTES: u32 = 65_536;
    let (mut a, mut b) = pair(|config| config.max_map = MAX_MAP_BYTES);
    let max = usize::try_from(MAX_MAP_BYTES).unwrap();
    for _ in 0..3 {
        let n = fill(&mut a);
        for n in 0..n {
            a.map
                .delete(
                    &a.context.env,
                    &a.context.members,
                    &a.context.clocks,
                    &mut a.context.effects,
                    &key(&format!("key/{n}")),
                )
                .unwrap();
            let bytes = a.map.map().bytes();
            assert!(bytes <= max + max / 16, "{bytes} bytes");
        }
        assert_eq!(live_bytes(&a), 0);
        b.receive_summary(&a, ModeTag::PushPull);
        deliver(&mut a, &mut b);
        assert_eq!(live_bytes(&b), 0);
        assert!(b.map.map().bytes() <= max + max / 16);
        let again = fill(&mut a);
        // Later writes have longer version numbers, by one byte.
        assert!(again * 100 >= n * 95, "{again} fit, and {n} did before");
        for n in 0..again {
            a.map
                .delete(
                    &a.context.env,
                    &a.context.members,
                    &a.context.clocks,
                    &mut a.context.effects,
                    &key(&format!("key/{n}")),
                )
                .unwrap();
        }
    }
}

#[test]
fn tombstones_are_kept_for_gc_grace_below_the_limit() {
    let (mut a, _) = pair(|config| config.max_map = 65_536);
    for n in 0..500 {
        a.put(&format!("key/{n}"), "v");
        a.map
            .delete(
                &a.context.env,
                &a.context.members,
                &a.context.clocks,
                &mut a.context.effects,
                &key(&format!("key/{n}")),
            )
            .unwrap();
    }
    assert_eq!(a.map.map().writes(), 500);
    assert_eq!(a.map.map().bytes(), a.map.map().dead_bytes());
}

#[test]
#[ignore = "long"]
fn tombstones_are_limited_by_their_memory_and_resurrect_nothing() {
    let (mut a, mut b) = pair(|config| config.max_map = 160 * 16_500);

    a.put("key/0", "v");
    b.receive_summary(&a, ModeTag::PushPull);
    deliver(&mut a, &mut b);
    assert!(live_bytes(&b) > 0);
    for n in 0..17_000 {
        let name = format!("key/{n}");
        a.put(&name, "v");
        let it = &mut a.context;
        (a.map.delete(
            &it.env,
            &it.members,
            &it.clocks,
            &mut it.effects,
            &key(&name),
        ))
        .unwrap();
        assert_eq!(a.map.map().writes(), (n + 1).min(16_500));
    }
    assert!(a.map.map().is_deleted(b"key/16999"));
    assert!(!a.map.map().is_deleted(b"key/0"));
    for _ in 0..10 {
        b.receive_summary(&a, ModeTag::PushPull);
        a.receive_summary(&b, ModeTag::PushPull);
        deliver(&mut a, &mut b);
        steps::work(&mut a, 20);
        steps::work(&mut b, 20);
    }
    assert_eq!((live_bytes(&a), live_bytes(&b)), (0, 0));
}
