//! Reports of values that are dropped because peers have forgotten their writer (rule M22).

use super::*;
use crate::api::store::StoreBatch;

/// A replica that has forgotten every origin up to generation 5.
fn forgetful() -> Map {
    let mut peer = Map::new(origin(2, 10), "", 0);
    let mut departed = Map::new(origin(3, 5), "", 0);
    delete(&mut departed, 6, "gone");
    sync_from(&mut peer, &departed);
    collect(&mut peer, 20);
    peer.close(departed.own());
    peer.prune(PruneLimits {
        pruned_origins: 0,
        ..PRUNE_ALL
    });
    assert!(peer.rejects_origin(origin(1, 1)));
    peer
}

/// The numbers of dropped values that the queued changes list and count.
fn reported(map: &mut Map) -> (usize, usize) {
    let (mut listed, mut counted) = (0, 0);
    while let Some(change) = map.poll_change() {
        match change {
            MapChange::Dropped(_) => listed += 1,
            MapChange::DroppedSummary(count) => counted += usize::try_from(count).unwrap(),
            _ => {}
        }
    }
    (listed, counted)
}

#[test]
fn a_dropped_value_is_listed_although_other_changes_overflow_the_queue() {
    let (mut departed, mut peer) = (map(1), forgetful());
    put(&mut departed, 2, "only copy", "v");
    let mut returning = Map::new(origin(4, 10), "", 8);
    sync_from(&mut returning, &departed);
    assert_eq!(reported(&mut returning), (0, 0));
    (0..20).for_each(|n| put(&mut peer, 30 + n, &format!("new/{n}"), "v"));
    sync_from(&mut returning, &peer);
    assert_eq!(get(&returning, "only copy"), None);
    assert_eq!(returning.poll_change(), Some(MapChange::Lagged));
    assert_eq!(reported(&mut returning), (1, 0));
}

/// The store has no tail (rule M23a), like a store of an early release.
#[test]
fn every_value_that_an_interrupted_log_rewrite_loses_is_reported() {
    let mut writer = map(1);
    writer.restore(StoredReplica::default()).unwrap();
    (0..200).for_each(|n| put(&mut writer, 2 + n, &format!("k/{n}"), "v"));
    writer.limit_steps(1000);
    writer.reopen(Generation::new(at(300)), OwnLog::Pruned);
    assert!(writer.is_busy());
    let mut batch = StoreBatch::default();
    writer.poll_store(&mut batch);
    let mut records = alloc::collections::BTreeMap::new();
    for (key, value) in batch.iter() {
        records.insert(key, value);
    }
    let records = (records.into_iter()).filter_map(|(key, value)| Some((key, value?)));

    let mut restarted = Map::new(origin(1, 400), "", 16);
    restarted
        .restore(StoredReplica::of(records).unwrap())
        .unwrap();
    assert_eq!(restarted.keys(), 200);
    sync_from(&mut restarted, &forgetful());
    let kept = restarted.prefix(b"k/").count();
    assert!((1..100).contains(&kept), "{kept}");
    assert_eq!(reported(&mut restarted), (16, 200 - kept - 16));
}
