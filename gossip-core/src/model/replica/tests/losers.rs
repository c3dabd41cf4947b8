//! Freeing the values that have lost a conflict (rule M15a).

use super::*;

/// The losing values of each queued conflict.
fn lost(map: &mut Map) -> Vec<Vec<Option<Value>>> {
    let changes = core::iter::from_fn(|| map.poll_change());
    let conflicts = changes.filter_map(|change| match change {
        MapChange::Conflict(conflict) => Some(conflict.lost),
        _ => None,
    });
    let values = |lost: Vec<Version>| lost.into_iter().map(|version| version.value).collect();
    conflicts.map(values).collect()
}

/// The writers of a loser and of a winner. Only the second holds both values.
fn conflict() -> (Map, Map) {
    let (mut loser, mut winner) = (map(1), map(2));
    put(&mut loser, 100, "X", "lost");
    put(&mut winner, 105, "X", "won");
    winner.drop_unpushed();
    sync_from(&mut winner, &loser);
    assert!(winner.loser_bytes() > 0);
    (loser, winner)
}

#[test]
fn a_loser_is_freed_everywhere_and_reported_once() {
    let (mut loser, mut winner) = conflict();
    let mut witness = map(3);
    sync_from(&mut witness, &winner);
    let reported = [[Value::new("lost").ok()]];
    assert_eq!(lost(&mut witness), reported);
    assert_eq!(lost(&mut winner), reported);
    winner.supersede_losers();
    sync_from(&mut witness, &winner);
    // Its writer receives the winner and the covering tombstone in one delta.
    sync_from(&mut loser, &winner);
    assert_eq!(lost(&mut loser), reported);
    put(&mut loser, 110, "X", "later");
    for replica in [&mut winner, &mut witness] {
        assert_eq!(replica.loser_bytes(), 0);
        let values = replica.held().filter_map(|(_, write)| write.value);
        assert!(values.eq([b"won"]));
        sync_from(replica, &loser);
        assert_eq!(get(replica, "X").unwrap(), "later");
        assert!(lost(replica).is_empty());
    }
}

#[test]
fn a_write_that_is_concurrent_with_a_covering_tombstone_is_no_conflict() {
    let (_, mut winner) = conflict();
    let mut other = map(3);
    sync_from(&mut other, &winner);
    other.supersede_losers();
    put(&mut winner, 110, "X", "later");
    lost(&mut other);
    sync_from(&mut other, &winner);
    assert!(lost(&mut other).is_empty());
}

#[test]
fn the_tombstone_that_frees_a_loser_is_not_pushed_ahead_of_the_winner() {
    let (mut loser, winner) = conflict();
    let (mut other, mut buffer) = (map(3), Vec::new());
    sync_from(&mut other, &winner);
    other.supersede_losers();
    while let Some(run) = other.poll_push(1000, 1000, &mut buffer) {
        loser.apply_push(&run);
    }
    assert_eq!(get(&loser, "X").unwrap(), "lost");
    assert_eq!(other.skipped_pushes(), 1, "an offer starts a delta");
}
