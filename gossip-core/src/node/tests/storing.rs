//! What a node stores, and how it restores that after a restart.

use std::collections::BTreeMap;

use super::*;
use crate::api::event::JoinCause;
use crate::base::key_value::Policy;
use crate::node::Standing;
use crate::{RestoreError, StoreBatch};

type Change = fn(&mut Config);
pub(super) type Records = BTreeMap<Vec<u8>, Vec<u8>>;

fn restore(
    name: &str,
    port: u16,
    wall: UnixTime,
    records: &Records,
    change: impl FnOnce(&mut Config),
) -> Result<Node, RestoreError> {
    let identity = Identity::new(name, address(port)).unwrap();
    Node::restore(config(change), identity, [2; 32], at(0), wall, records)
}

pub(super) fn keep(records: &mut Records, batch: Option<StoreBatch>) -> usize {
    let batch = batch.unwrap_or_default();
    for (key, value) in batch.iter() {
        match value {
            Some(value) => records.insert(key.to_vec(), value.to_vec()),
            None => records.remove(key),
        };
    }
    batch.len()
}

pub(super) fn put(node: &mut Node, key: &str, value: &str) {
    let command = Command::Put {
        key: Key::new(key).unwrap(),
        value: Value::new(value).unwrap(),
        policy: Policy::LastWriteWins,
        lifetime: None,
    };
    node.handle_command(at(1), command).unwrap();
}

pub(super) fn read(node: &Node, key: &str) -> Option<Vec<u8>> {
    let reading = node.get(&Key::new(key).unwrap());
    reading.map(|reading| reading.value.to_vec())
}

/// The store of a node that has written and deleted, and the node.
fn stored() -> (Records, Node) {
    let mut records = Records::new();
    let mut node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    put(&mut node, "kept", "1");
    put(&mut node, "gone", "1");
    keep(&mut records, node.poll_store());
    let gone = Key::new("gone").unwrap();
    node.handle_command(at(2), Command::Delete { key: gone })
        .unwrap();
    set(&mut node, "role", b"database").unwrap();
    keep(&mut records, node.poll_store());
    (records, node)
}

#[test]
fn a_restored_counter_continues_from_its_total() {
    let (mut records, hits) = (Records::new(), Key::new("hits").unwrap());
    let mut previous = None;
    for (elapsed, total) in [(0, 5), (10, 10), (20, 15)] {
        let wall = WALL.saturating_add(Duration::from_secs(elapsed));
        let mut node = restore("a", 1, wall, &records, |_| ()).unwrap();
        assert_eq!(node.get(&hits).and_then(|reading| reading.total), previous);
        let key = hits.clone();
        node.handle_command(at(1), Command::Add { key, by: 5 })
            .unwrap();
        let changes = core::iter::from_fn(|| node.poll_event()).filter_map(|event| match event {
            Event::MapChanged { old, new, .. } => Some([old, new].map(|value| value?.as_counter())),
            _ => None,
        });
        assert_eq!(changes.collect::<Vec<_>>(), [[previous, Some(total)]]);
        keep(&mut records, node.poll_store());
        previous = Some(total);
    }
}

#[test]
fn an_overwritten_write_is_removed_from_the_store() {
    let (mut records, mut node) = stored();
    let before = records.len();
    for _ in 0..10 {
        put(&mut node, "kept", "2");
        node.handle_timeout(node.poll_timeout().unwrap());
        sent(&mut node, at(2));
        keep(&mut records, node.poll_store());
    }
    assert_eq!(records.len(), before);
}

#[test]
fn restart_restores_the_stored_state() {
    let (records, before) = stored();
    let node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    assert_eq!(read(&node, "kept"), Some(b"1".to_vec()));
    assert_eq!(read(&node, "gone"), None);
    let role = Key::new("role").unwrap();
    assert_eq!(own(&node).attribute(&role), Some(&b"database"[..]));
    // The clock is unchanged, but the generation is still greater.
    assert!(own(&node).generation() > own(&before).generation());
}

#[test]
fn stores_only_changes_and_the_stamp_once_a_minute() {
    let (mut records, mut node) = stored();
    assert_eq!(node.poll_store(), None);
    put(&mut node, "kept", "2");
    assert_eq!(
        keep(&mut records, node.poll_store()),
        4,
        "the write, the one before it, the log and the stamp"
    );
    let mut batches = 0;
    for second in 1..=600 {
        node.handle_timeout(at(second * 1000));
        batches += usize::from(keep(&mut records, node.poll_store()) > 0);
    }
    assert!((9..=10).contains(&batches), "{batches}");
    let mut without = super::node();
    put(&mut without, "kept", "1");
    assert_eq!(without.poll_store(), None, "this node has no store");
}

#[test]
fn configured_attributes_override_stored_ones() {
    let (mut records, _) = stored();
    let role = || Key::new("role").unwrap();
    let named =
        |config: &mut Config| config.attributes = [(role(), Value::new("web").unwrap())].into();
    let mut node = restore("a", 1, WALL, &records, named).unwrap();
    assert_eq!(own(&node).attribute(&role()), Some(&b"web"[..]));
    keep(&mut records, node.poll_store());
    let node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    assert_eq!(
        own(&node).attribute(&role()),
        None,
        "the attribute is no longer configured"
    );
}

#[test]
fn a_node_finds_the_members_that_it_knew_without_a_seed() {
    let mut records = Records::new();
    let mut first = restore("a", 1, WALL, &records, |_| ()).unwrap();
    let mut second = node_with_seed("b", 2, 1);
    for step in 0..300 {
        let now = at(step * 10);
        for (port, node, other) in [(1, 0, 1), (2, 1, 0)] {
            let nodes = [&mut first, &mut second];
            nodes[node].handle_timeout(now);
            for (_, datagram) in sent(nodes[node], now) {
                nodes[other].handle_datagram(now, address(port), &datagram);
            }
        }
        keep(&mut records, first.poll_store());
    }
    let mut node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    assert_eq!(node.standing(), Standing::Joining, "others may be there");
    node.handle_timeout(at(200));
    assert_eq!(receivers(&mut node, at(200)), [address(2)]);
}

#[test]
fn the_store_of_another_node_or_of_a_later_version_is_refused() {
    let (records, _) = stored();
    let foreign = RestoreError::Foreign {
        name: "a".into(),
        cluster: "test".into(),
    };
    let refused = |name, change: fn(&mut Config)| restore(name, 1, WALL, &records, change).err();
    assert_eq!(refused("b", |_| ()), Some(foreign.clone()));
    assert_eq!(refused("a", |c| c.cluster = "other".into()), Some(foreign));
    let mut later = records.clone();
    later.get_mut(&[0][..]).unwrap()[0] = 4;
    let refused = restore("a", 1, WALL, &later, |_| ()).err();
    assert_eq!(refused, Some(RestoreError::Later(4)));
}

/// With any record missing or truncated, restoring either succeeds or returns an error.
#[test]
fn damaged_store_causes_no_panic() {
    let (records, _) = stored();
    let mut refused = 0;
    for key in records.keys() {
        let mut without = records.clone();
        without.remove(key);
        refused += usize::from(restore("a", 1, WALL, &without, |_| ()).is_err());
        for length in 0..records[key].len() {
            let mut cut = records.clone();
            cut.get_mut(key).unwrap().truncate(length);
            refused += usize::from(restore("a", 1, WALL, &cut, |_| ()).is_err());
        }
    }
    assert!(refused > 20, "{refused}");
}

/// A store in format 1, with one key and its value per line.
const FIRST: &str = include_str!("../../../vectors/store-1.txt");

/// A store in format 2, in the same notation.
const SECOND: &str = include_str!("../../../vectors/store-2.txt");

fn parse_records(text: &str) -> Records {
    let bytes = |digits: &str| -> Vec<u8> {
        let pairs = (0..digits.len()).step_by(2).map(|at| &digits[at..at + 2]);
        pairs
            .map(|pair| u8::from_str_radix(pair, 16).unwrap())
            .collect()
    };
    let records = text.lines().map(|line| line.split_once(' ').unwrap());
    records
        .map(|(key, value)| (bytes(key), bytes(value)))
        .collect()
}

#[test]
fn a_store_of_the_first_format_is_read_by_all_later_versions() {
    let node = restore("a", 1, WALL, &parse_records(FIRST), |_| ()).unwrap();
    assert_eq!(
        (read(&node, "kept"), read(&node, "gone")),
        (Some(b"1".to_vec()), None)
    );
    let role = Key::new("role").unwrap();
    assert_eq!(own(&node).attribute(&role), Some(&b"database"[..]));
}

#[test]
fn a_store_of_the_second_format_is_read_by_all_later_versions() {
    let records = parse_records(SECOND);
    assert_eq!(records[&[0][..]][0], 2);
    let node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    let (long, large) = ("k".repeat(512), "0123456789".repeat(210));
    let expected = [
        ("batch/a", "1"),
        ("batch/b", "2"),
        ("counter", "42"),
        (&long, "long"),
        ("large", &large),
        ("ttl", "lease"),
    ];
    let found = node.entries("").map(|(key, reading)| (key, reading.value));
    assert!(found.eq(expected.map(|(key, value)| (key, value.as_bytes()))));
    let counter = node.get(&Key::new("counter").unwrap());
    assert_eq!(counter.unwrap().total, Some(42));
    let role = Key::new("role").unwrap();
    assert_eq!(own(&node).attribute(&role), Some(&b"database"[..]));
    let after_ttl = UnixTime::from_millis(WALL.as_millis() + 3_700_000);
    let mut node = restore("a", 1, after_ttl, &records, |_| ()).unwrap();
    node.handle_timeout(at(1));
    assert_eq!(read(&node, "ttl"), None);
}

#[test]
fn a_store_keeps_long_keys_and_large_values() {
    for (key_bytes, value_bytes) in [(65, 0), (1, 1025), (512, 1 << 20)] {
        let (mut records, mut node) = stored();
        let (key, value) = ("k".repeat(key_bytes), "v".repeat(value_bytes));
        put(&mut node, &key, &value);
        keep(&mut records, node.poll_store());
        let node = restore("a", 1, WALL, &records, |_| ()).unwrap();
        assert!(read(&node, &key) == Some(value.into_bytes()));
    }
}

#[cfg(feature = "map")]
#[test]
fn a_store_of_the_third_format_is_read_by_all_later_versions() {
    let records = parse_records(include_str!("../../../vectors/store-3.txt"));
    assert_eq!(records[&[0][..]][0], 3);
    let node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    assert_eq!(read(&node, "kept"), Some(b"1".to_vec()));
    let (section, _) = node.map().sections().next().unwrap();
    let found = node
        .map()
        .section_entries(section, "")
        .map(|(key, it)| (key, it.value));
    assert!(found.eq([("shard/1", &b"10"[..])]));
}

#[cfg(feature = "map")]
#[test]
fn the_format_records_of_earlier_releases_are_read_and_replaced() {
    let (mut records, mut node) = stored();
    node.start_alone();
    put(&mut node, "k", "v");
    keep(&mut records, node.poll_store());
    let current = records[&[0][..]].clone();
    // An empty list, no peak size, and the flag of a synced map.
    let names = current[1..].strip_suffix(&[0, 0, 0, 0, 1]).unwrap();
    assert_eq!(current[0], 3);
    let no_list: &[u8] = &[];
    for (format, list) in [(1, no_list), (2, &[0]), (2, &[1, 7, 1, b'c'])] {
        records.insert([0].into(), [&[format], names, list].concat());
        let mut node = restore("a", 1, WALL, &records, |_| ()).unwrap();
        assert_eq!(read(&node, "k").unwrap(), b"v");
        assert!(node.has_cluster_map());
        keep(&mut records, node.poll_store());
        assert_eq!(records[&[0][..]], current);
    }
}

#[test]
fn generation_increases_although_the_clock_went_back() {
    let (records, before) = stored();
    let earlier = UnixTime::from_millis(WALL.as_millis() - 30_000);
    let mut node = restore("a", 1, earlier, &records, |_| ()).unwrap();
    assert!(own(&node).generation() > own(&before).generation());
    put(&mut node, "kept", "2");
    assert_eq!(read(&node, "kept"), Some(b"2".to_vec()));
}

/// A new generation renumbers its entries, so a frontier may repeat.
#[test]
fn attributes_are_stored_after_a_generation_raise() {
    for writes in 1..4 {
        let (mut records, mut node) = stored();
        node.raise_generation();
        for n in 0..writes {
            set(&mut node, "role", &[n]).unwrap();
        }
        keep(&mut records, node.poll_store());
        let node = restore("a", 1, WALL, &records, |_| ()).unwrap();
        let role = own(&node).attribute(&Key::new("role").unwrap());
        assert_eq!(role, Some(&[writes - 1][..]));
    }
}

#[test]
fn stored_address_is_skipped_if_not_admitted() {
    let mut records = Records::new();
    let first = restore("a", 1, WALL, &records, |_| ()).unwrap();
    let mut nodes = [first, node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 3_000);
    keep(&mut records, nodes[0].poll_store());
    for (range, contacted) in [("127.0.0.0/8", 1), ("10.0.0.0/8", 0)] {
        let admit = |config: &mut Config| config.admit.allow_range(range.parse().unwrap());
        let mut node = restore("a", 1, WALL, &records, admit).unwrap();
        node.handle_timeout(at(1_200));
        assert_eq!(receivers(&mut node, at(1_200)).len(), contacted, "{range}");
    }
    let another = crate::Name::new("c").unwrap();
    let admit = |config: &mut Config| config.admit.allow_name(&another);
    let mut node = restore("a", 1, WALL, &records, admit).unwrap();
    node.handle_timeout(at(1_200));
    assert_eq!(receivers(&mut node, at(1_200)), []);
}

#[test]
fn a_node_without_stored_peers_to_contact_may_start_alone() {
    let joined = Event::Joined {
        members: 0,
        cause: JoinCause::NoSeeds,
    };
    let (mut records, _) = stored();
    let mut lone = restore("a", 1, WALL, &records, |_| ()).unwrap();
    lone.start_alone();
    assert!(events(&mut lone).contains(&joined));

    let mut nodes = [lone, node_with_seed("b", 2, 1)];
    play(&mut nodes, 0, 3_000);
    keep(&mut records, nodes[0].poll_store());
    let admit = |config: &mut Config| config.admit.allow_range("10.0.0.0/8".parse().unwrap());
    let mut peer_not_admitted = restore("a", 1, WALL, &records, admit).unwrap();
    peer_not_admitted.start_alone();
    assert!(events(&mut peer_not_admitted).contains(&joined));
    let mut at_address_of_peer = restore("a", 2, WALL, &records, |_| ()).unwrap();
    at_address_of_peer.start_alone();
    assert!(events(&mut at_address_of_peer).contains(&joined));
}

#[test]
fn stored_attributes_that_no_longer_fit_are_reported_and_do_not_block_the_start() {
    let mut records = Records::new();
    let mut node = restore("a", 1, WALL, &records, |_| ()).unwrap();
    let mut written = BTreeMap::new();
    for n in 0..12 {
        let name = std::format!("k{n}");
        if set(&mut node, &name, &[n; 900]).is_ok() {
            written.insert(Key::new(&name).unwrap(), Value::new([n; 900]).unwrap());
        }
    }
    set(&mut node, "small", b"1").unwrap();
    keep(&mut records, node.poll_store());

    let cases: [(Change, usize); 4] = [
        (|_| (), 0),
        (
            |c| c.attributes = [(Key::new("c").unwrap(), Value::new([0; 1000]).unwrap())].into(),
            1,
        ),
        (|c| c.max_state = 2048, 9),
        (|c| c.max_datagram = 512, 11),
    ];
    for (change, expected) in cases {
        let mut node = restore("a", 1, WALL, &records, change).unwrap();
        let reported = events(&mut node).into_iter().find_map(|event| match event {
            Event::AttributesNotRestored { attributes } => Some(attributes),
            _ => None,
        });
        assert_eq!(reported.is_some(), expected > 0);
        let reported = reported.unwrap_or_default();
        assert_eq!(reported.len(), expected);
        for (key, value) in &written {
            let restored = own(&node).attribute(key) == Some(value.as_bytes());
            assert_ne!(restored, reported.get(key) == Some(value), "{key:?}");
        }
        assert!(own(&node).attribute(&Key::new("small").unwrap()).is_some());
        for (key, value) in config(change).attributes {
            assert_eq!(own(&node).attribute(&key), Some(value.as_bytes()));
        }
    }
}

#[test]
fn storing_is_urgent_only_while_something_depends_on_it() {
    let first = restore("a", 1, WALL, &Records::new(), |it| it.bootstrap = true).unwrap();
    let mut nodes = [first, node_with_seed("b", 2, 1)];
    let poll = |node: &mut Node| (node.is_store_urgent(), node.poll_store()).0;
    assert!(poll(&mut nodes[0]), "the start");
    play(&mut nodes, 0, 3_000);
    assert!(poll(&mut nodes[0]), "a new member");

    put(&mut nodes[1], "key", "value");
    play(&mut nodes, 3_000, 5_000);
    assert!(read(&nodes[0], "key").is_some());
    assert!(!poll(&mut nodes[0]), "a write that nobody waits for");

    put(&mut nodes[1], "key", "awaited");
    let wait = nodes[1].begin_replication_wait(at(5_000), 1).unwrap();
    play(&mut nodes, 5_000, 5_050);
    assert_eq!(nodes[1].replicas(&wait), 1);
    assert!(poll(&mut nodes[0]), "a confirmation");
    nodes[1].end_replication_wait(wait);
    play(&mut nodes, 5_050, 8_000);
    assert!(!poll(&mut nodes[0]), "the wait has ended");

    nodes[1].handle_command(at(8_000), Command::Leave).unwrap();
    play(&mut nodes, 8_000, 14_000);
    assert!(poll(&mut nodes[0]), "a member has left");
    assert!(!poll(&mut nodes[0]));

    for key in ["a", "b", "c", "d", "e"] {
        put(&mut nodes[0], key, &key.repeat(1_000_000));
    }
    assert!(poll(&mut nodes[0]), "a backlog");
    nodes[0].handle_command(at(14_000), Command::Leave).unwrap();
    assert!(poll(&mut nodes[0]) && poll(&mut nodes[0]), "the own leave");
}
