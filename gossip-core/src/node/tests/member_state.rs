//! The limits of member state, and its watches.

use core::assert_matches;
use std::format;

use super::*;
use crate::member_state::{StateChange, StateWatcher};
use crate::{AtomicBatch, MAX_MAP_KEY, MAX_MAP_VALUE};

pub(super) fn put(key: &str, value: &str) -> AtomicBatch {
    AtomicBatch::new().put(key.parse().unwrap(), value.parse().unwrap())
}

pub(super) fn update(node: &mut Node, batch: AtomicBatch) -> Result<(), CommandError> {
    node.handle_command(at(1), Command::update_state(batch))
}

fn changes(node: &mut Node, watcher: &mut StateWatcher) -> Vec<StateChange> {
    let updates = core::iter::from_fn(|| node.poll_state_watch(watcher));
    updates.map(|update| update.change).collect()
}

#[test]
fn an_update_beyond_the_limit_changes_nothing_unless_it_frees_enough() {
    let (mut node, large) = (node(), "v".repeat(MAX_MAP_VALUE));
    let key = |n: usize| format!("{n:0MAX_MAP_KEY$}");
    (0..7).for_each(|n| update(&mut node, put(&key(n), &large)).unwrap());
    let (before, eighth) = (node.map_hash(), put(&key(7), &large));
    let (size, limit) = (8 * (MAX_MAP_VALUE + MAX_MAP_KEY + 48), 8 << 20);
    assert_eq!(
        update(&mut node, eighth.clone()),
        Err(CommandError::MemberStateFull { size, limit })
    );
    assert_eq!(node.map_hash(), before);
    update(&mut node, eighth.delete(key(0).parse().unwrap())).unwrap();
    assert!(
        own(&node)
            .state_entries("")
            .map(|(key, _)| key)
            .eq((1..8).map(key))
    );
}

#[test]
fn a_value_stops_counting_when_its_last_ttl_ends() {
    let mut node = node_with("a", 1, |config| config.max_member_state = 1024);
    let value = "v".repeat(600);
    for ttl in [5, 10].map(Duration::from_secs) {
        let batch =
            AtomicBatch::new().put_with_ttl("k".parse().unwrap(), value.parse().unwrap(), ttl);
        update(&mut node, batch).unwrap();
    }
    node.handle_timeout(at(9000));
    assert!(update(&mut node, put("other", &value)).is_err());
    node.handle_timeout(at(11_000));
    update(&mut node, put("other", &value)).unwrap();
}

#[test]
fn member_state_does_not_change_the_hash_of_the_shared_keys() {
    let mut node = node();
    let before = node.shared_keys_hash();
    update(&mut node, put("k", "v")).unwrap();
    assert_eq!(node.shared_keys_hash(), before);
}

#[test]
fn an_update_without_effect_writes_nothing() {
    let mut node = node();
    update(&mut node, AtomicBatch::new().delete("k".parse().unwrap())).unwrap();
    assert_eq!(node.map().logs(), 0);
    update(&mut node, put("k", "v")).unwrap();
    let before = node.map_hash();
    update(&mut node, put("k", "v")).unwrap();
    assert_eq!(node.map_hash(), before);
    assert_eq!(own(&node).state(""), None, "the anchor is no entry");
}

#[test]
fn the_state_survives_a_raised_generation() {
    let mut node = node();
    update(&mut node, put("k", "v")).unwrap();
    node.effects.stale.generation = true;
    node.handle_timeout(at(2));
    assert_eq!(node.metrics().outlived, 1);
    assert_eq!(own(&node).state("k").unwrap().value, b"v");
    assert_eq!(node.map().sections().count(), 1);
}

#[test]
#[ignore = "long"]
fn a_watch_coalesces_writes_and_overflows_only_within_its_prefix() {
    let mut node = node();
    let mut watcher = node.begin_state_watch("in/");
    update(&mut node, put("out/k", "1")).unwrap();
    assert_eq!(changes(&mut node, &mut watcher), []);
    let entry = |value: &str| (Key::new("in/k").unwrap(), Value::new(value).unwrap());
    update(&mut node, put("in/k", "1")).unwrap();
    assert_eq!(
        changes(&mut node, &mut watcher),
        [StateChange::Snapshot([entry("1")].into())]
    );

    for n in 0..=4096 {
        update(&mut node, put(&format!("out/{n}"), "")).unwrap();
        update(&mut node, put("in/k", &format!("{n}"))).unwrap();
    }
    let (key, last) = entry("4096");
    assert_eq!(
        changes(&mut node, &mut watcher),
        [StateChange::Changes([(key, Some(last))].into())]
    );

    (0..=4096).for_each(|n| update(&mut node, put(&format!("in/{n}"), "")).unwrap());
    let found = changes(&mut node, &mut watcher);
    assert_matches!(&found[..], [StateChange::Snapshot(all)] if all.len() == 4098);
    node.end_state_watch(watcher);
    assert!(node.map().section_watches().is_empty());
}

#[test]
fn a_joining_node_reads_watches_and_expires_its_state() {
    let mut node = node_with_seed("b", 2, 1);
    let mut watcher = node.begin_state_watch("in/");
    assert_eq!(changes(&mut node, &mut watcher), []);
    let (key, value) = (Key::new("in/k").unwrap(), Value::new("1").unwrap());
    let ttl = Duration::from_secs(2);
    update(
        &mut node,
        put("out", "v").put_with_ttl(key.clone(), value.clone(), ttl),
    )
    .unwrap();
    assert_eq!(own(&node).state("in/k").unwrap().value, b"1");
    assert_eq!(own(&node).state("in/"), None);
    assert_eq!(
        changes(&mut node, &mut watcher),
        [StateChange::Snapshot([(key.clone(), value)].into())]
    );

    node.handle_timeout(at(4000));
    assert_eq!(
        changes(&mut node, &mut watcher),
        [StateChange::Changes([(key, None)].into())]
    );
    update(&mut node, AtomicBatch::new().delete("out".parse().unwrap())).unwrap();
    assert_eq!(own(&node).state_entries("").count(), 0);
}

#[test]
fn a_replication_wait_covers_state_from_before_the_join() {
    let expecting = node_with("b", 2, |config| {
        (config.seeds, config.expect) = ([address(1)].into(), 3);
    });
    let mut nodes = [node(), expecting, node_with_seed("c", 3, 1)];
    update(&mut nodes[1], put("k", "v")).unwrap();
    let wait = nodes[1].begin_replication_wait(at(1), 2).unwrap();
    play(&mut nodes[..2], 1, 2000);
    assert_eq!(nodes[1].replicas(&wait), 1);
    play(&mut nodes, 2000, 6000);
    assert_eq!(nodes[1].replicas(&wait), 2);
    assert!(nodes[2].member(nodes[1].id()).unwrap().state("k").is_some());
}
