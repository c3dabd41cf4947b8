//! Batches whose keys form runs.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::disk::{Disk, below};
use super::open_tree;

#[test]
fn runs_of_changes_are_applied_exactly_and_stay_whole_in_a_crash() {
    let (mut rng, mut disk) = (ChaCha8Rng::seed_from_u64(1), Disk::default());
    let (mut stored, mut lost) = (BTreeMap::new(), 0);
    let (mut database, _) = open_tree(&disk).unwrap();
    for round in 0..30 {
        let mut changes = Vec::new();
        for _ in 0..4 {
            let (start, step) = (below(&mut rng, 600), 1 + below(&mut rng, 3));
            let value = (below(&mut rng, 2) == 0).then(|| vec![round; below(&mut rng, 500)]);
            let keys = (start..).step_by(step).take(below(&mut rng, 100));
            changes.extend(keys.map(|key| (key.to_be_bytes().to_vec(), value.clone())));
        }
        let mut next = stored.clone();
        for (key, value) in changes.clone() {
            match value {
                Some(value) => next.insert(key, value),
                None => next.remove(&key),
            };
        }
        disk.fail_after((round % 3 == 2).then(|| below(&mut rng, 12)));
        let written = database.write(changes.iter().map(|(key, it)| (&**key, it.as_deref())));
        let counted = database.usage().bytes;
        drop(database);
        disk = disk.after_power_loss(&mut rng);
        let found;
        (database, found) = open_tree(&disk).unwrap();
        let found = BTreeMap::from_iter(found);
        assert!(
            found == next || written.is_err() && found == stored,
            "round {round}"
        );
        assert!(
            written.is_err() || counted == database.usage().bytes,
            "round {round}"
        );
        lost += usize::from(found != next);
        stored = found;
    }
    assert!(lost > 0);
}
