//! Listings of one instant.

use proptest::prelude::*;

use super::*;

const KEYS: u8 = 12;

fn copies(map: &Map, prefix: &str) -> Vec<KeyCopy> {
    let keys = map.prefix(prefix.as_bytes());
    keys.filter_map(|(key, _)| map.copy_key(key)).collect()
}

fn read_to_end(map: &mut Map, id: u64) -> Option<Vec<KeyCopy>> {
    let mut keys = Vec::new();
    loop {
        let page = map.read_listing(id, 2, usize::MAX)?;
        keys.extend(page.keys);
        if page.is_last {
            return Some(keys);
        }
    }
}

/// Applies one of the operations that can change a key of `local`.
fn change(local: &mut Map, peer: &mut Map, time: u64, (kind, number): (u8, u8)) {
    let name = format!("{}/{number}", if number < 2 { "other" } else { "k" });
    let expiring = Put {
        lifetime: Some(3),
        ..Put::value(b"same", Policy::KeepSiblings)
    };
    match kind {
        0 => put(local, time, &name, &time.to_string()),
        1 => keep(local, time, &name, "same"),
        2 => delete(local, time, &name),
        3 => drop(local.put(at(time), &key(&name), expiring)),
        4 => keep(peer, time, &name, &time.to_string()),
        5 => delete(peer, time, &name),
        6 => sync_from(local, peer),
        7 => sync_from(peer, local),
        8 => collect(peer, time),
        _ => {
            local.tick(UnixTime::from_millis(time));
            local.erase_expired(UnixTime::from_millis(time), 0);
            collect(local, time);
        }
    }
}

proptest! {
    #[test]
    fn a_listing_is_the_map_at_its_start_whatever_changes_between_its_pages(
        before in prop::collection::vec((0..10_u8, 0..KEYS), 0..40),
        between in prop::collection::vec(prop::collection::vec((0..10_u8, 0..KEYS), 0..20), 1..6),
    ) {
        let (mut local, mut peer) = (map(1), map(2));
        let mut times = 10..;
        for (operation, time) in before.into_iter().zip(&mut times) {
            change(&mut local, &mut peer, time, operation);
        }
        let expected = copies(&local, "k/");
        assert!(local.begin_listing(7, "k/", usize::MAX));
        let mut listed = Vec::new();
        for operations in between {
            for (operation, time) in operations.into_iter().zip(&mut times) {
                change(&mut local, &mut peer, time, operation);
            }
            listed.extend(local.read_listing(7, 1, usize::MAX).unwrap().keys);
        }
        listed.extend(read_to_end(&mut local, 7).unwrap());
        assert_eq!(listed, expected);
    }
}

#[test]
fn the_listing_that_has_saved_most_is_given_up_at_the_limit() {
    let mut map = map(1);
    let large = "v".repeat(4000);
    for name in ["a/1", "a/2", "b/1"] {
        put(&mut map, 10, name, &large);
    }
    let expected = copies(&map, "b/");
    assert!(map.begin_listing(1, "a/", 10_000) && map.begin_listing(2, "b/", 10_000));
    for name in ["b/1", "a/1", "a/2", "b/1"] {
        put(&mut map, 20, name, "new");
    }
    assert_eq!(read_to_end(&mut map, 1), None);
    assert_eq!(read_to_end(&mut map, 2), Some(expected));
}

#[test]
fn a_listing_does_not_begin_while_a_delta_has_yet_to_commit() {
    let mut map = map(1);
    let delta = delta::merge::ReceivedDelta::default();
    map.begin_merge(delta, at(10), ChunkEnd::Complete, usize::MAX);
    assert!(!map.begin_listing(7, "", usize::MAX));
    finish_work(&mut map);
    assert!(map.begin_listing(7, "", usize::MAX));
}
