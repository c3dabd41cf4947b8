//! Attributes that nearly fill `max_state`.

use std::assert_matches;

use conformance::testkit::{Cluster, key, value};
use gossip_core::{Command, CommandError};

/// A lone node that has no room for another attribute of 1,000 bytes. Those are `f0` to `f8`.
fn nearly_full() -> Cluster {
    let mut cluster = Cluster::of(1).form();
    for number in 0..9 {
        cluster.set(0, &format!("f{number}"), [b'x'; 1000]);
    }
    cluster.set(0, "padding", [b'x'; 500]);
    cluster
}

fn set_many(changes: &[(&str, Option<usize>)]) -> Command {
    let changes = changes
        .iter()
        .map(|(name, size)| (key(name), size.map(|size| value(vec![b'x'; size]))));
    Command::SetMany {
        changes: changes.collect(),
    }
}

/// Sets the largest value that fits, and returns its size.
fn set_largest(cluster: &mut Cluster, name: &str) -> usize {
    let mut sizes = (0..1000).rev();
    let largest = sizes.find(|size| {
        let (key, value) = (key(name), value(vec![b'x'; *size]));
        cluster.ask(0, Command::Set { key, value }).is_ok()
    });
    largest.unwrap()
}

#[test]
fn a_tombstone_makes_no_room_for_its_key() {
    let name = "k".repeat(64);
    let fitting = set_largest(&mut nearly_full(), &name);
    let mut cluster = nearly_full();
    cluster.set(0, &name, "");
    cluster.unset(0, &name);
    assert_eq!(set_largest(&mut cluster, &name), fitting);
}

#[test]
fn several_changes_are_applied_wholly_or_not_at_all() {
    let name = "k".repeat(64);
    let mut outcomes = Vec::new();
    for size in (100..600).step_by(10) {
        let mut cluster = nearly_full();
        let changes = [("new", Some(300)), (&*name, None), (&*name, Some(size))];
        let is_applied = cluster.ask(0, set_many(&changes)).is_ok();
        assert_eq!(cluster.attribute(0, 0, "new").is_some(), is_applied);
        assert_eq!(cluster.attribute(0, 0, &name).is_some(), is_applied);
        outcomes.push(is_applied);
    }
    outcomes.dedup();
    assert_eq!(outcomes, [true, false]);
}

#[test]
fn several_changes_fit_if_their_result_does() {
    let mut cluster = nearly_full();
    let alone = cluster.ask(0, set_many(&[("new", Some(1000))]));
    assert_matches!(alone, Err(CommandError::StateFull { .. }));
    cluster.command(0, set_many(&[("new", Some(1000)), ("f0", None)]));
    assert!(cluster.attribute(0, 0, "new").is_some());
}

#[test]
fn a_huge_change_is_refused_before_all_of_it_is_tried() {
    let names: Vec<_> = (0..3000).map(|number| format!("key {number}")).collect();
    let changes: Vec<_> = names.iter().map(|name| (&**name, Some(10))).collect();
    let refused = nearly_full().ask(0, set_many(&changes));
    assert_matches!(refused, Err(CommandError::StateFull { size, limit }) if size < 4 * limit);
}
