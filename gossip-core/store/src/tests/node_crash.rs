//! A node that writes large values, long keys and atomic batches to a disk that crashes.

use gossip_core::{AtomicBatch, MAX_MAP_KEY, MAX_MAP_VALUE};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::disk::below;
use super::*;

fn restore(records: Vec<Record>) -> Node {
    let identity = Identity::new("a", "127.0.0.1:1".parse().unwrap()).unwrap();
    let (config, now) = (Config::lan(), Instant::ORIGIN);
    Node::restore(config, identity, [1; 32], now, WALL, records).unwrap()
}

/// The whole map in a revision. Revision 0 is empty, and revision 1 is small.
fn contents(revision: usize) -> Vec<(String, String)> {
    let text = format!("{revision:08}");
    let mut contents = vec![
        (format!("part/{text}"), text.clone()),
        ("revision".to_owned(), text.clone()),
    ];
    if revision > 1 {
        let bytes = [1032, 5000, MAX_MAP_VALUE, 70_000][revision % 4];
        contents.push(("s".repeat(MAX_MAP_KEY), text.clone()));
        contents.push(("value".to_owned(), text.repeat(bytes / 8)));
    }
    contents.retain(|_| revision > 0);
    contents
}

/// Replaces the previous revision in one atomic batch.
fn write_revision(node: &mut Node, revision: usize) {
    let previous = Key::new(&format!("part/{:08}", revision - 1)).unwrap();
    let mut batch = AtomicBatch::new().delete(previous);
    for (key, value) in contents(revision) {
        batch = batch.put(Key::new(&key).unwrap(), Value::new(value).unwrap());
    }
    node.handle_command(Instant::ORIGIN, batch.into()).unwrap();
}

/// Restores a node, checks that it holds exactly one whole revision, and returns both.
fn recover(records: Vec<Record>) -> (Node, usize) {
    let format = records.first().map(|(_, value)| value[0]);
    let node = restore(records);
    let revision = read(&node, "revision").map_or(0, |text| text.parse().unwrap());
    let found: Vec<_> = (node.entries(""))
        .map(|(key, _)| (key.to_owned(), read(&node, key).unwrap()))
        .collect();
    assert!(found == contents(revision), "revision {revision} is torn");
    assert_eq!(format, (revision > 0).then_some(3));
    (node, revision)
}

#[test]
#[ignore = "long"]
fn a_crash_tears_no_large_value_and_no_atomic_batch() {
    let (mut lost, mut survived) = (0, 0);
    for seed in 0..8 {
        let (mut rng, mut disk) = (ChaCha8Rng::seed_from_u64(seed), Disk::default());
        let (mut acknowledged, mut attempted) = (0, 0);
        for _ in 0..6 {
            let (mut store, records) = open_store(&disk).unwrap();
            let (mut node, revision) = recover(records);
            assert!(
                (acknowledged..=attempted).contains(&revision),
                "seed {seed}"
            );
            lost += usize::from(revision < attempted);
            survived += usize::from(revision > acknowledged);
            (acknowledged, attempted) = (revision, revision);
            disk.fail_after(Some(below(&mut rng, 200)));
            while acknowledged == attempted {
                attempted += 1;
                write_revision(&mut node, attempted);
                let mut batch = node.poll_store().unwrap();
                batch.settle();
                if store.write(|| batch.iter()).is_ok() {
                    acknowledged = attempted;
                }
            }
            drop(store);
            disk = disk.after_power_loss(&mut rng);
        }
    }
    assert!(lost > 0 && survived > 0, "{lost} lost, {survived} survived");
}
