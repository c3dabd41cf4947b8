//! A store stays with its cluster. The nodes are restored as an adapter does it.

use std::string::{String, ToString};

use super::storing::{Records, keep, put, read};
use super::*;
use crate::hosting::NodeSetup;
use crate::{RestoreError, SecretKey, SeedList, StoreSummary};

/// Node `a` is at port 1, and its peer at port 2.
const OWN: &str = "127.0.0.1:1";
const PEER: &str = "127.0.0.1:2";
const ELSEWHERE: &str = "127.0.0.1:9";

const FORMAT_KEY: &[u8] = &[0];
const STAMP_KEY: &[u8] = &[1];

fn key(byte: u8) -> SecretKey {
    SecretKey::new([byte; 32])
}

fn texts(seeds: &[&str]) -> Vec<String> {
    seeds.iter().map(ToString::to_string).collect()
}

/// What an adapter knows of node `a`.
#[derive(Clone)]
struct Settings {
    node: Config,
    bind: SocketAddr,
    seeds: Vec<String>,
}

impl Settings {
    fn restore(&self, random: [u8; 32], records: &Records) -> Result<Node, RestoreError> {
        let identity = Identity::bound("a", self.bind, None).unwrap();
        let seeds = SeedList::parse(&self.node.seeds, &self.seeds).unwrap();
        NodeSetup::new(self.node.clone(), identity, self.bind, seeds).restore(random, WALL, records)
    }
}

fn settings(keys: &[u8], seeds: &[&str]) -> Settings {
    Settings {
        node: config(|config| config.keys = keys.iter().copied().map(key).collect()),
        bind: address(1),
        seeds: texts(seeds),
    }
}

/// Node `a` with its store, and a peer that calls it.
struct Cluster {
    nodes: [Node; 2],
    records: Records,
    millis: u64,
}

impl Cluster {
    fn start(records: Records, settings: &Settings, peer_key: u8) -> Self {
        let a = settings.restore([2; 32], &records);
        let b = node_with("b", 2, |config| {
            config.keys = [key(peer_key)].into();
            config.seeds = [settings.bind].into();
            config.bootstrap = true;
        });
        let mut cluster = Self {
            nodes: [a.unwrap(), b],
            records,
            millis: 0,
        };
        cluster.run();
        cluster
    }

    fn with_data(seeds: &[&str]) -> Self {
        let mut cluster = Self::start(Records::new(), &settings(&[1], seeds), 1);
        put(&mut cluster.nodes[0], "k", "v");
        cluster.store();
        cluster
    }

    fn store(&mut self) -> usize {
        keep(&mut self.records, self.nodes[0].poll_store())
    }

    fn run(&mut self) {
        for _ in 0..4 {
            self.store();
            play(&mut self.nodes, self.millis, self.millis + 1_000);
            self.millis += 1_000;
        }
        self.store();
    }

    /// Replaces key 1 with key 2 on the first `count` nodes, and stores every step.
    fn replace_key(&mut self, count: usize) {
        for step in [
            Command::AddKey { key: key(2) },
            Command::UseKey { key: key(2) },
            Command::RemoveKey { key: key(1) },
        ] {
            for node in &mut self.nodes[..count] {
                node.handle_command(at(self.millis), step.clone()).unwrap();
            }
            self.store();
        }
        self.run();
    }

    /// Replaces the seeds of `a`. These names resolve to these ports.
    fn reload(&mut self, seeds: &[&str], found: &[(&str, u16)]) {
        let mut list = SeedList::parse(&[], &texts(seeds)).unwrap();
        for (name, port) in found {
            list.found(name, [address(*port)], address(1));
        }
        self.nodes[0].handle_seeds(at(self.millis), &list);
        self.store();
    }

    fn starts(&self, keys: &[u8], seeds: &[&str]) -> bool {
        self.starts_with(&settings(keys, seeds))
    }

    fn starts_with(&self, settings: &Settings) -> bool {
        match settings.restore([3; 32], &self.records) {
            Ok(_) => true,
            Err(RestoreError::OtherCluster { .. }) => false,
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_store_is_refused_if_all_keys_and_all_seeds_have_changed() {
    let cluster = Cluster::with_data(&[OWN, PEER]);
    assert!(!cluster.starts(&[2], &[ELSEWHERE]));
    assert!(!cluster.starts(&[], &[ELSEWHERE]), "no keys");
    assert!(!cluster.starts(&[2], &[]), "no seeds");
    assert!(!cluster.starts(&[2], &[OWN, ELSEWHERE]), "a seed in both");

    assert!(cluster.starts(&[2], &[ELSEWHERE, PEER]), "a key change");
    assert!(cluster.starts(&[], &[OWN, PEER]), "the end of encryption");
    let mut moved = settings(&[2, 1], &[ELSEWHERE]);
    moved.bind = address(8);
    assert!(cluster.starts_with(&moved));

    let direct = restore_directly(&cluster.records, address(9)).unwrap_err();
    assert_eq!(
        direct,
        RestoreError::OtherCluster {
            key: key(1).fingerprint()
        }
    );
    let text = direct.to_string();
    assert_eq!(text.lines().count(), 2);
    assert!(text.contains("`Some(0x420ecdd2)`"), "{text}");
    restore_directly(&cluster.records, address(2)).unwrap();
}

/// Restores `a` with key 2, as a custom event loop does.
fn restore_directly(records: &Records, seed: SocketAddr) -> Result<Node, RestoreError> {
    let mut config = settings(&[2], &[]).node;
    config.seeds = [seed].into();
    let identity = Identity::new("a", address(1)).unwrap();
    Node::restore(config, identity, [3; 32], at(0), WALL, records)
}

#[test]
fn a_former_key_keeps_the_store_once_and_no_other_store() {
    let cluster = Cluster::with_data(&[PEER]);
    let mut changed = settings(&[2], &[ELSEWHERE]);
    changed.node.former_key = Some(key(3).fingerprint());
    assert!(!cluster.starts_with(&changed));
    changed.node.former_key = Some(key(1).fingerprint());
    let cluster = Cluster::start(cluster.records, &changed, 1);
    assert_eq!(read(&cluster.nodes[0], "k").unwrap(), b"v");
    assert!(cluster.starts(&[2], &[]) && cluster.starts(&[3], &[ELSEWHERE]));
    changed.seeds = texts(&["127.0.0.1:10"]);
    changed.node.keys = [key(4)].into();
    assert!(!cluster.starts_with(&changed));
}

#[test]
fn seed_names_identify_a_cluster_whatever_their_addresses() {
    let seeds = ["a.test:1", "b.test:2"];
    let mut cluster = Cluster::with_data(&seeds);
    assert!(cluster.starts(&[2], &["B.test.:2"]), "never resolved");
    for port in [2, 7] {
        cluster.reload(&seeds, &[("a.test:1", 1), ("b.test:2", port)]);
        assert!(cluster.starts(&[2], &seeds));
        assert!(!cluster.starts(&[2], &["a.test:1", "c.test:2"]));
    }
    // The next run remembers which name is its own before that has resolved.
    let cluster = Cluster::start(cluster.records, &settings(&[1], &seeds), 1);
    assert!(!cluster.starts(&[2], &["a.test:1", "c.test:2"]));
}

#[test]
fn a_node_that_is_its_own_seed_may_change_its_key_in_place() {
    for seeds in [&[][..], &[OWN], &["a.test:1"]] {
        let mut cluster = Cluster::with_data(seeds);
        cluster.reload(seeds, &[("a.test:1", 1)]);
        assert!(cluster.starts(&[2], seeds), "{seeds:?}");
        assert!(!cluster.starts(&[2], &[seeds, &[ELSEWHERE]].concat()));
        let mut moved = settings(&[2], &[]);
        moved.bind = address(8);
        assert!(!cluster.starts_with(&moved));
        let mut late = settings(&[2], &[]);
        late.node.seeds_to_come = true;
        assert!(!cluster.starts_with(&late));
    }
}

#[test]
fn a_key_change_is_recorded_before_a_later_move() {
    let cluster = Cluster::with_data(&[PEER]);
    let cluster = Cluster::start(cluster.records, &settings(&[2], &[PEER]), 2);
    assert!(cluster.starts(&[2], &[ELSEWHERE]) && !cluster.starts(&[1], &[ELSEWHERE]));

    // The peer has another key, so this node has no members.
    let mut lone = Cluster::start(Records::new(), &settings(&[1], &[]), 9);
    put(&mut lone.nodes[0], "k", "v");
    lone.store();
    let lone = Cluster::start(lone.records, &settings(&[2], &[]), 9);
    assert!(lone.starts(&[2], &[ELSEWHERE]));
}

#[test]
fn rotated_keys_and_reloaded_seeds_survive_a_crash() {
    let mut cluster = Cluster::with_data(&["127.0.0.1:7"]);
    cluster.replace_key(2);
    cluster.reload(&["b.test:2"], &[("b.test:2", 2)]);
    assert!(cluster.starts(&[2], &[ELSEWHERE]) && cluster.starts(&[3], &["b.test:2"]));
    assert!(!cluster.starts(&[1], &["127.0.0.1:7"]));
    assert_eq!(cluster.store(), 0);
}

#[test]
fn a_store_is_refused_although_the_key_and_the_seeds_change_separately() {
    // The agent reads its key file while it runs.
    let mut cluster = Cluster::with_data(&[PEER]);
    cluster.replace_key(1);
    assert!(!cluster.starts(&[2], &[ELSEWHERE]));

    let mut cluster = Cluster::with_data(&[PEER]);
    cluster.reload(&[ELSEWHERE], &[]);
    cluster.run();
    assert!(!cluster.starts(&[2], &[ELSEWHERE]));

    for halfway in [settings(&[2], &[PEER]), settings(&[1], &[ELSEWHERE])] {
        let cluster = Cluster::start(Cluster::with_data(&[PEER]).records, &halfway, 1);
        assert!(!cluster.starts(&[2], &[ELSEWHERE]));
    }
}

#[test]
fn an_added_seed_that_never_answers_does_not_identify_the_cluster() {
    let mut cluster = Cluster::with_data(&[PEER]);
    cluster.reload(&[PEER, ELSEWHERE], &[]);
    cluster.run();
    assert!(!cluster.starts(&[2], &[ELSEWHERE]));
    assert!(cluster.starts(&[2], &[PEER, ELSEWHERE]));
}

#[test]
fn a_store_that_last_ran_without_keys_is_not_refused() {
    let cluster = Cluster::with_data(&[PEER]);
    let cluster = Cluster::start(cluster.records, &settings(&[], &[PEER]), 1);
    assert!(cluster.starts(&[2], &[ELSEWHERE]));
}

#[test]
fn deletes_and_attributes_are_data_but_offers_are_not() {
    type Change = fn(&mut Node);
    let cases: [(Change, bool); 3] = [
        (|node| set(node, "role", b"db").unwrap(), true),
        (
            |node| set(node, "gossip/serves/cache", b"1").unwrap(),
            false,
        ),
        (
            |node| {
                put(node, "k", "v");
                let key = Key::new("k").unwrap();
                node.handle_command(at(4_000), Command::Delete { key })
                    .unwrap();
            },
            true,
        ),
    ];
    for (change, is_data) in cases {
        let mut cluster = Cluster::start(Records::new(), &settings(&[1], &[PEER]), 1);
        change(&mut cluster.nodes[0]);
        cluster.store();
        let summary = StoreSummary::read(&cluster.records).unwrap().unwrap();
        assert_eq!(summary.has_data, is_data);
        assert_eq!(cluster.starts(&[2], &[ELSEWHERE]), !is_data);
    }
}

#[test]
fn a_store_without_data_starts_afresh_in_another_cluster() {
    let cluster = Cluster::start(Records::new(), &settings(&[1], &[PEER]), 1);
    assert!(cluster.nodes[0].has_cluster_map());
    let other = settings(&[2], &[ELSEWHERE]);
    let mut cluster = Cluster::start(cluster.records, &other, 1);
    assert!(cluster.nodes[0].has_reset_store() && !cluster.nodes[0].has_cluster_map());
    let fresh = Cluster::start(Records::new(), &other, 1).records;
    assert!(cluster.records.keys().eq(fresh.keys()));
    assert_eq!(cluster.records[FORMAT_KEY], fresh[FORMAT_KEY]);
    put(&mut cluster.nodes[0], "k", "v");
    cluster.store();
    assert!(cluster.starts_with(&other) && !cluster.starts(&[1], &[PEER]));
}

#[test]
fn a_record_that_an_earlier_release_has_left_behind_is_ignored_and_replaced() {
    let mut cluster = Cluster::with_data(&[PEER]);
    // Release 0.12.0 writes its clock's stamp with every batch, and rarely the `Format` record.
    let stamp = Stamp::at(WALL.saturating_add(Duration::from_secs(5)));
    cluster
        .records
        .insert(STAMP_KEY.into(), stamp.to_bits().to_be_bytes().into());
    let summary = StoreSummary::read(&cluster.records).unwrap().unwrap();
    assert!(summary.key_fingerprints.is_empty());
    let cluster = Cluster::start(cluster.records, &settings(&[2], &[ELSEWHERE]), 1);
    assert_eq!(read(&cluster.nodes[0], "k").unwrap(), b"v");
    assert!(!cluster.starts(&[1], &[PEER]));
}

#[test]
fn the_record_is_stable_and_holds_no_key() {
    let seeds = ["a.test:1", PEER];
    let mut cluster = Cluster::with_data(&seeds);
    cluster.reload(&seeds, &[("a.test:1", 1)]);
    let record = &cluster.records[FORMAT_KEY];
    // What release 0.12.0 reads comes first.
    let added = record
        .strip_prefix(b"\x03\x01a\x04test\0\0\0\0\x01")
        .unwrap();
    let added: String = added
        .iter()
        .map(|byte| std::format!("{byte:02x}"))
        .collect();
    assert_eq!(added, ["01420ecdd2", "01cee77608", "018e2d245a"].concat());
    for length in 0..record.len() {
        let mut cut = cluster.records.clone();
        cut.insert(FORMAT_KEY.into(), record[..length].into());
        let restored = restore_directly(&cut, address(2));
        assert_eq!(
            restored.is_ok(),
            StoreSummary::read(&cut).is_ok(),
            "{length}"
        );
    }
}
