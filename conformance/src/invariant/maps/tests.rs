//! Shows that each check of the map fails on forged views.

use std::assert_matches;

use gossip_core::replica::ReplicaSummary;
use gossip_core::{Generation, Stamp};

use super::*;

const A: u64 = 1;
const B: u64 = 2;

fn origin(id: u64) -> Origin {
    Origin {
        id: NodeId::from_u64(id),
        generation: Generation::new(Stamp::from_bits(id)),
    }
}

fn key() -> Key {
    Key::new("k").unwrap()
}

fn write(by: u64, version: u64, value: Option<&str>) -> Held {
    Held {
        key: "k".to_owned(),
        origin: origin(by),
        version,
        stamp: Stamp::at(UnixTime::from_millis(version)),
        policy: Policy::KeepSiblings,
        lifetime: None,
        value: value.map(|text| text.as_bytes().to_vec()),
    }
}

/// A view that knows A's log up to version `a` and B's up to `b`, and holds these writes.
fn view<const N: usize>(viewer: u64, [a, b]: [u64; 2], held: [Held; N]) -> MapView {
    let values: Vec<_> = held.iter().filter_map(|held| held.value.clone()).collect();
    let read = (!values.is_empty()).then(|| ("k".to_owned(), values));
    MapView {
        viewer: NodeId::from_u64(viewer),
        own: origin(viewer),
        summary: ReplicaSummary::default(),
        frontiers: vec![(origin(A), a), (origin(B), b)],
        held: held.into(),
        read: read.into_iter().collect(),
    }
}

/// Checks a view without comparing it with the node's events.
fn observe(maps: &mut Maps, view: &MapView) -> Vec<Violation> {
    maps.check_event(view.viewer, &Event::Lagged);
    maps.observe(view)
}

/// The violations at quiescence, assuming that all nodes are live.
fn check(maps: &Maps, view: &MapView, wall: u64) -> Vec<Violation> {
    maps.check(view, UnixTime::from_millis(wall), |_| true)
}

/// A has written "1", and B has learned it.
fn one() -> Maps {
    let mut maps = Maps::default();
    let (before, after) = (
        view(A, [0, 0], []),
        view(A, [1, 0], [write(A, 1, Some("1"))]),
    );
    maps.wrote(&key(), &before.held, &after.held);
    assert_eq!(observe(&mut maps, &after), []);
    let learned = view(B, [1, 0], [write(A, 1, Some("1"))]);
    assert_eq!(observe(&mut maps, &learned), []);
    maps
}

/// A has written "1", and B has deleted it.
fn deleted() -> Maps {
    let mut maps = one();
    let before = view(B, [1, 0], [write(A, 1, Some("1"))]);
    let after = view(B, [1, 1], [write(B, 1, None)]);
    maps.wrote(&key(), &before.held, &after.held);
    assert_eq!(observe(&mut maps, &after), []);
    maps
}

fn wrong(found: &[Violation]) -> &MapViolation {
    match found {
        [Violation::Map(wrong)] => wrong,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_value_that_nobody_wrote_is_caught() {
    let found = observe(&mut one(), &view(B, [1, 0], [write(A, 1, Some("2"))]));
    assert!(
        found.contains(
            &MapViolation::NeverWritten {
                key: "k".into(),
                value: b"2".into()
            }
            .into()
        )
    );
}

#[test]
fn a_node_may_open_two_logs_within_one_step() {
    let mut maps = one();
    let mut after = view(A, [1, 0], [write(A, 1, Some("1"))]);
    let mut opened = after.own;
    opened.generation = Generation::new(Stamp::from_bits(7));
    after.frontiers.push((opened, 1));
    assert_eq!(observe(&mut maps, &after), []);
    let mut learned = view(B, [1, 0], [write(A, 1, Some("1"))]);
    learned.frontiers.push((opened, 1));
    assert_eq!(observe(&mut maps, &learned), []);
    learned.frontiers.push((opened, 2));
    let found = observe(&mut maps, &learned);
    let expected =
        |wrong: &MapViolation| matches!(wrong, MapViolation::ClaimedTooMuch { written: 1, .. });
    assert!(expected(wrong(&found)));
}

#[test]
fn a_version_that_was_never_written_is_caught() {
    let found = observe(&mut one(), &view(B, [2, 0], [write(A, 1, Some("1"))]));
    assert_matches!(
        wrong(&found),
        MapViolation::ClaimedTooMuch { written: 1, .. }
    );
}

#[test]
fn a_resurrected_value_is_caught_immediately_and_at_quiescence() {
    let old = view(B, [1, 1], [write(A, 1, Some("1"))]);
    let found = observe(&mut deleted(), &old);
    assert_matches!(wrong(&found), MapViolation::Resurrected { .. });
    // A may lack the delete for now, but not at quiescence.
    let mut maps = deleted();
    let old = view(A, [1, 0], [write(A, 1, Some("1"))]);
    assert_eq!(observe(&mut maps, &old), []);
    let found = check(&maps, &old, 0);
    assert_matches!(wrong(&found), MapViolation::Resurrected { .. });
    // The value may stay if every node that knew of the delete has left or crashed.
    let left = maps.check(&old, UnixTime::default(), |id| id != NodeId::from_u64(B));
    assert_eq!(left, []);
    maps.end(NodeId::from_u64(B));
    assert_eq!(check(&maps, &old, 0), []);
}

#[test]
fn a_value_resurrected_with_another_stamp_is_caught() {
    let mut maps = deleted();
    let again = Held {
        stamp: Stamp::ZERO,
        ..write(A, 2, Some("1"))
    };
    let found = observe(&mut maps, &view(A, [2, 1], [again]));
    assert_matches!(wrong(&found), MapViolation::Resurrected { .. });
}

#[test]
fn a_value_that_is_dropped_for_no_reason_is_caught() {
    let found = observe(&mut one(), &view(B, [1, 0], []));
    assert_matches!(wrong(&found), MapViolation::Lost { .. });
    assert_eq!(observe(&mut deleted(), &view(A, [1, 1], [])), []);
    // B crashed before any peer learned of its delete, so A must keep the value.
    let mut maps = deleted();
    maps.end(NodeId::from_u64(B));
    let found = observe(&mut maps, &view(A, [1, 0], []));
    assert_matches!(wrong(&found), MapViolation::Lost { .. });
}

#[test]
fn a_value_that_lost_under_last_write_wins_may_be_dropped() {
    let mut maps = Maps::default();
    let by_stamp = |by, version, value| Held {
        policy: Policy::LastWriteWins,
        ..write(by, version, value)
    };
    let held = by_stamp(A, 1, Some("1"));
    let after = view(A, [1, 0], [held]);
    maps.wrote(&key(), &view(A, [0, 0], []).held, &after.held);
    observe(&mut maps, &after);
    let later = view(B, [0, 2], [by_stamp(B, 2, None)]);
    maps.wrote(&key(), &view(B, [0, 1], []).held, &later.held);
    assert_eq!(observe(&mut maps, &view(A, [1, 0], [])), []);
}

#[test]
fn a_value_that_is_readable_after_its_ttl_is_caught() {
    let mut maps = Maps::default();
    let session = Held {
        lifetime: Some(100),
        ..write(A, 1, Some("1"))
    };
    let after = view(A, [1, 0], [session]);
    maps.wrote(&key(), &view(A, [0, 0], []).held, &after.held);
    assert_eq!(check(&maps, &after, 100), []);
    let found = check(&maps, &after, 101);
    assert_matches!(wrong(&found), MapViolation::Outlived { .. });
}

#[test]
fn events_that_disagree_with_reads_are_caught() {
    let mut maps = one();
    let node = NodeId::from_u64(B);
    let value = |text: &str| Some(Value::new(text).unwrap());
    let changed = |old, new| Event::MapChanged {
        key: key(),
        old,
        new,
        writer: NodeId::from_u64(A),
        stamp: Stamp::ZERO,
    };
    let found = maps.check_event(node, &changed(None, value("2")));
    assert_matches!(
        found,
        Some(Violation::Map(MapViolation::ToldOutOfTurn { .. }))
    );
    let shown = view(B, [1, 0], [write(A, 1, Some("1"))]);
    let found = maps.observe(&shown);
    assert_matches!(wrong(&found), MapViolation::ToldWrong { .. });
    assert_eq!(maps.observe(&shown), [], "the violation is reported once");
    // After lost events, the next one is not compared with earlier ones.
    maps.check_event(node, &Event::Lagged);
    assert_eq!(maps.check_event(node, &changed(value("7"), None)), None);
    assert_eq!(maps.observe(&shown), []);
}

#[test]
fn more_than_two_writes_per_key_and_writer_are_caught() {
    let held = [1, 1, 1].map(|version| write(A, version, Some("1")));
    let found = observe(&mut one(), &view(B, [1, 0], held));
    assert_matches!(wrong(&found), MapViolation::TooMany { held: 3, limit: 2 });
}

#[test]
fn only_tombstones_for_distinct_losers_raise_the_limit() {
    let cover = |stamp| Held {
        stamp,
        lifetime: Some(1),
        ..write(A, 1, None)
    };
    let limit = |stamps: [u64; 3]| view(B, [1, 0], stamps.map(Stamp::from_bits).map(cover)).limit();
    assert_eq!([[1, 2, 3], [1, 1, 1]].map(limit), [3, 2]);
}

#[test]
fn maps_that_differ_at_quiescence_are_caught() {
    let one = view(A, [1, 0], [write(A, 1, Some("1"))]);
    let mut other = view(B, [1, 0], [write(A, 1, Some("1"))]);
    assert_eq!(one.compare(&other), None);
    other.read.clear();
    let differ = |found| match found {
        Some(Violation::Map(wrong)) => wrong,
        other => panic!("{other:?}"),
    };
    let found = [one.compare(&other), other.compare(&one)].map(differ);
    assert!(
        found
            .iter()
            .all(|f| matches!(f, MapViolation::ReadsDiffer { key, .. } if key == "k"))
    );
    other.summary.hash = 1;
    let found = differ(one.compare(&other));
    assert_matches!(found, MapViolation::Differs { .. });
}

const SKEW: u64 = 1000;
const TTL: u64 = 10_000;

fn set_clocks(maps: &mut Maps, now: u64, is_majority_right: bool) {
    maps.set_clocks(Clocks {
        now: UnixTime::from_millis(now),
        max_skew: core::time::Duration::from_millis(SKEW),
        is_majority_right,
    });
}

/// A has written a TTL value at the time 1, and B holds it. Returns B's view too.
fn with_ttl_value() -> (Maps, MapView) {
    let mut maps = Maps::default();
    let value = Held {
        lifetime: Some(TTL),
        ..write(A, 1, Some("1"))
    };
    set_clocks(&mut maps, 1, true);
    maps.wrote(&key(), &[], core::slice::from_ref(&value));
    let holds = view(B, [1, 0], [value]);
    assert_eq!(observe(&mut maps, &holds), []);
    (maps, holds)
}

#[test]
fn a_ttl_value_may_be_erased_early_only_after_most_clocks_were_wrong() {
    for (now, was_majority_right, is_caught) in [
        (TTL - SKEW, true, true),
        (TTL - SKEW + 1, true, false),
        (2, false, false),
    ] {
        let (mut maps, _) = with_ttl_value();
        set_clocks(&mut maps, 2, was_majority_right);
        set_clocks(&mut maps, now, true);
        let found = observe(&mut maps, &view(B, [1, 0], []));
        let is_lost = matches!(found[..], [Violation::Map(MapViolation::Lost { .. })]);
        assert_eq!(is_lost, is_caught, "{now}: {found:?}");
    }
}

#[test]
fn an_unexpired_value_that_is_held_but_not_read_is_caught() {
    let (maps, mut holds) = with_ttl_value();
    assert_eq!(check(&maps, &holds, 1), []);
    holds.read.clear();
    let found = check(&maps, &holds, 1);
    assert_matches!(wrong(&found), MapViolation::NotTheLast { .. });
}

#[test]
fn equal_hashes_with_different_reads_are_caught_except_near_the_expiry() {
    let (mut maps, holds) = with_ttl_value();
    let erased = view(A, [1, 0], []);
    for (now, is_caught) in [(2, true), (TTL, false), (TTL + SKEW + 1, true)] {
        set_clocks(&mut maps, now, true);
        assert_eq!(maps.compare_reads(&holds, &erased).is_some(), is_caught);
        assert_eq!(maps.compare_reads(&erased, &holds).is_some(), is_caught);
    }
    let mut behind = erased;
    behind.summary.hash ^= 1;
    assert_eq!(maps.compare_reads(&holds, &behind), None);
}
