//! Reports of members whose `max_members` or `admit` differ.

use super::*;
use crate::base::identity::Name;
use crate::model::member_log::attribute::MEMBERSHIP_SETTINGS;

type Change = fn(&mut Config);

fn pair(first: Change, second: Change) -> [Node; 2] {
    let seeded = |config: &mut Config| {
        config.seeds = [address(1)].into();
        second(config);
    };
    [node_with("a", 1, first), node_with("b", 2, seeded)]
}

/// The number of `SettingsDiffer` events that each node emits in ten seconds.
fn reports(nodes: &mut [Node]) -> Vec<usize> {
    let differs = |event: &&Event| match event {
        Event::SettingsDiffer { theirs, ours, .. } => {
            assert_ne!(theirs, ours);
            true
        }
        _ => false,
    };
    let events = play(nodes, 0, 10_000);
    assert!(nodes.iter().all(|node| node.members().count() == 2));
    let count = |events: &Vec<Event>| events.iter().filter(differs).count();
    events.iter().map(count).collect()
}

fn admit_ranges(config: &mut Config, ranges: &[&str]) {
    for range in ranges {
        config.admit.allow_range(range.parse().unwrap());
    }
}

fn admit_names(config: &mut Config, names: &[&str]) {
    for name in names {
        config.admit.allow_name(&Name::new(name).unwrap());
    }
}

#[test]
fn both_nodes_report_a_different_max_members_or_admit_once() {
    let cases: [(Change, Change); 6] = [
        (|_| (), |c| c.max_members = 500),
        (|c| c.max_members = 500, |_| ()),
        (|c| c.max_members = 500, |c| c.max_members = 501),
        (|_| (), |c| admit_ranges(c, &["127.0.0.0/8"])),
        (
            |c| admit_names(c, &["a", "b"]),
            |c| admit_names(c, &["a", "b", "c"]),
        ),
        (|c| c.neighbours = 4, |c| c.max_members = 500),
    ];
    for (case, (first, second)) in cases.into_iter().enumerate() {
        let mut nodes = pair(first, second);
        assert_eq!(reports(&mut nodes), [1, 1], "case {case}");
        for node in &nodes {
            let differs = |member: Member<'_>| member.settings_differ();
            assert!(node.members().all(|m| differs(m) == (m.id() != node.id())));
        }
    }
}

#[test]
fn equal_settings_are_not_reported_in_any_order() {
    let mut nodes = pair(
        |c| {
            admit_ranges(c, &["127.0.0.0/8", "10.0.0.0/8"]);
            admit_names(c, &["a", "b"]);
        },
        |c| {
            admit_ranges(c, &["10.0.0.0/8", "127.0.0.0/8"]);
            admit_names(c, &["b", "a"]);
        },
    );
    assert_eq!(reports(&mut nodes), [0, 0]);
}

#[test]
fn a_member_without_the_second_digest_does_not_look_different() {
    let change: Change = |config| config.max_members = 500;
    let mut new = node_with("a", 1, change);
    assert_eq!(own(&new).settings(), own(&node()).settings());
    push(
        &mut new,
        at(1),
        delta(7, generation_after(0), &entries_at(7)),
    );
    let old = new.member(NodeId::from_u64(7)).unwrap();
    assert!(!old.settings_differ());
    assert_eq!(new.metrics().settings_differed, 0);
}

#[test]
fn the_membership_digest_takes_no_space_from_attributes() {
    let longest_value = |max_members| {
        let fits = |len: &usize| {
            let mut node = node_with("a", 1, |config| {
                config.max_state = 256;
                config.max_members = max_members;
            });
            let published = node
                .members
                .own_log(&node.env)
                .unwrap()
                .get(MEMBERSHIP_SETTINGS);
            assert_eq!(published.is_some(), max_members == 500);
            set(&mut node, "k", &std::vec![0; *len]).is_ok()
        };
        (0..256).rev().find(fits).unwrap()
    };
    assert_eq!(longest_value(500), longest_value(20_000));
}

#[test]
fn the_membership_digest_follows_the_specification() {
    let mut config = config(|config| config.max_members = 500);
    admit_names(&mut config, &["a"]);
    admit_ranges(&mut config, &["10.0.0.0/8"]);
    let id = NodeId::of(&Name::new("a").unwrap()).as_u64();
    let mut bytes = [500, 1, id].map(u64::to_le_bytes).concat();
    bytes.extend([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, 0, 104]);
    let hash = siphasher::sip::SipHasher24::new().hash(&bytes);
    let digest = crate::SettingsDigest::of_membership(&config);
    assert_eq!(digest.to_bytes(), hash.to_le_bytes()[..4]);
}
