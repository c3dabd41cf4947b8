//! The event filter and prefix watches.

use alloc::collections::BTreeMap;

use super::*;

/// A replica whose change queue holds eight changes, for keys under `w/` only.
fn filtered() -> Map {
    let mut map = Map::new(origin(1, 1), "", 8);
    map.filter_changes(vec![key("w/")]);
    map
}

/// The queued changes, as keys. A lag marker is `"lagged"`.
fn changed(map: &mut Map) -> Vec<String> {
    let name = |change| match change {
        MapChange::Value(change) => change.key.to_string(),
        _ => "lagged".into(),
    };
    core::iter::from_fn(|| map.poll_change())
        .map(name)
        .collect()
}

/// Writes `w/1` among 100 other keys, all with a TTL that ends at 1,010.
fn write_many(map: &mut Map) {
    let put = Put {
        lifetime: Some(1000),
        ..Put::value(b"v", Policy::LastWriteWins)
    };
    for n in 0..101 {
        let name = if n == 50 {
            "w/1".into()
        } else {
            format!("x/{n}")
        };
        map.put(at(10), &key(&name), put);
    }
}

fn take_watched(map: &mut Map) -> BTreeMap<Key, Option<Value>> {
    assert!(!map.take_watch_overflow(7));
    core::iter::from_fn(|| map.poll_watch(7)).collect()
}

#[test]
fn unwatched_keys_cannot_overflow_the_change_queue() {
    let mut local = filtered();
    write_many(&mut local);
    assert_eq!(changed(&mut local), ["w/1"], "local writes");
    let (mut remote, mut sender) = (filtered(), map(2));
    write_many(&mut sender);
    sync_from(&mut remote, &sender);
    assert_eq!(changed(&mut remote), ["w/1"], "a delta");
    remote.tick(UnixTime::from_millis(2000));
    assert_eq!(changed(&mut remote), ["w/1"], "expiry");
}

#[test]
fn a_watch_survives_an_overflow_of_the_change_queue() {
    let (mut a, mut sender) = (Map::new(origin(1, 1), "", 8), map(2));
    a.add_watch(7, "w/");
    write_many(&mut sender);
    sync_from(&mut a, &sender);
    assert_eq!(changed(&mut a), ["lagged"]);
    let present = [(key("w/1"), Value::new("v").ok())].into();
    assert_eq!(take_watched(&mut a), present);
    a.tick(UnixTime::from_millis(2000));
    assert_eq!(take_watched(&mut a), [(key("w/1"), None)].into());
    a.tick(UnixTime::from_millis(500));
    assert_eq!(take_watched(&mut a), present, "the clock was set back");
    assert!(a.pop_due_watch().is_some());
    assert!(!a.has_due_watch());
}
