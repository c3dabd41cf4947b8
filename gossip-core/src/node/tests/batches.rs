//! The validation of atomic batches.

use core::assert_matches;
use core::time::Duration;

use super::*;
use crate::api::batch::{AtomicBatch, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};
use crate::base::key_value::{MAX_MAP_VALUE, Policy};

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

fn bytes(len: usize) -> Value {
    Value::new(std::vec![b'v'; len]).unwrap()
}

fn pair() -> AtomicBatch {
    (AtomicBatch::new().put(key("a"), bytes(1))).put(key("b"), bytes(1))
}

/// Applies a batch, and checks that a rejected one leaves no trace.
fn apply(node: &mut Node, batch: AtomicBatch) -> Result<(), CommandError> {
    let before = node.map().summary();
    let result = node.handle_command(at(2000), batch.into());
    assert!(result.is_ok() || node.map().summary() == before);
    result
}

#[test]
fn the_last_operation_on_a_key_wins() {
    let mut node = node();
    events(&mut node);
    let batch = pair().delete(key("a")).put(key("b"), bytes(2));
    apply(&mut node, batch).unwrap();
    assert!(node.is_deleted(&key("a")));
    assert_eq!(node.get(&key("b")).unwrap().value, b"vv");
    let is_change = |event: &&Event| matches!(event, Event::MapChanged { .. });
    assert_eq!(events(&mut node).iter().filter(is_change).count(), 1);
}

#[test]
fn a_batch_is_accepted_up_to_its_limits() {
    let mut node = node();
    let of = |count: usize, len: usize| {
        let keys = (0..count).map(|n| key(&std::format!("{n:04}")));
        keys.fold(AtomicBatch::new(), |batch, key| batch.put(key, bytes(len)))
    };
    assert_eq!(of(4, MAX_MAP_VALUE - 4).bytes(), MAX_BATCH_BYTES);
    for batch in [of(MAX_BATCH_OPERATIONS + 1, 0), of(4, MAX_MAP_VALUE - 3)] {
        let result = apply(&mut node, batch);
        assert_matches!(result, Err(CommandError::BatchTooLarge { .. }));
    }
    for batch in [
        of(0, 0),
        of(MAX_BATCH_OPERATIONS, 0),
        of(4, MAX_MAP_VALUE - 4),
    ] {
        apply(&mut node, batch).unwrap();
    }
    assert_eq!(node.entries("").count(), MAX_BATCH_OPERATIONS);
}

#[test]
fn the_capacity_of_the_map_applies_to_a_batch_as_a_whole() {
    let mut node = node_with("a", 1, |config| config.max_map = 1 << 20);
    let one = |name| AtomicBatch::new().put(key(name), bytes(400_000));
    apply(&mut node, one("old")).unwrap();
    let two = one("x").put(key("y"), bytes(400_000));
    let result = apply(&mut node, two.clone());
    assert_matches!(result, Err(CommandError::MapFull { .. }));
    apply(&mut node, two.delete(key("old"))).unwrap();
}

#[test]
fn one_invalid_operation_rejects_the_batch() {
    let mut node = node_with("a", 1, |config| config.max_value = 2000);
    let result = apply(&mut node, pair().put(key("c"), bytes(2001)));
    assert_matches!(result, Err(CommandError::ValueTooLarge { .. }));
}

#[test]
fn unresolved_siblings_reject_the_batch() {
    let mut nodes = [node_with("a", 1, |_| {}), node_with("b", 2, |_| {})];
    for node in &mut nodes {
        let batch = AtomicBatch::new().put_with(key("c"), bytes(1), Policy::KeepSiblings, None);
        node.handle_command(at(0), batch.into()).unwrap();
    }
    set_seeds(&mut nodes[1], at(0), &[1]);
    play(&mut nodes, 0, 2000);
    let result = apply(&mut nodes[0], pair().delete(key("c")));
    assert_eq!(result, Err(CommandError::Unresolved { siblings: 2 }));
}

#[test]
fn the_remaining_ttl_counts_down() {
    let mut node = node();
    let batch = pair().put_with_ttl(key("b"), bytes(1), Duration::from_secs(10));
    apply(&mut node, batch).unwrap();
    node.handle_timeout(at(5000));
    let left = |name| node.remaining_ttl(&node.get(&key(name)).unwrap());
    assert_eq!((left("a"), left("b")), (None, Some(Duration::from_secs(7))));
}
