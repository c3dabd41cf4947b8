//! Deleting on a simulated disk that is full.

use std::collections::BTreeMap;
use std::ops::Range;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::disk::Disk;
use super::open_store;
use crate::journal::Journaled;

const MIB: usize = 1 << 20;

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

/// A store as the writer thread uses it: changes stay pending until they are committed.
struct Writer {
    disk: Disk,
    store: Journaled,
    stored: Contents,
    pending: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

/// The key of a write. Versions only grow, so a tombstone does not take the place of its value.
fn version(number: usize) -> Vec<u8> {
    format!("{number:025}").into_bytes()
}

impl Writer {
    fn open(disk: Disk) -> Self {
        let (mut store, records) = open_store(&disk).unwrap();
        let _ = store.space().prepare();
        Self {
            disk,
            store,
            stored: records.into_iter().collect(),
            pending: BTreeMap::new(),
        }
    }

    fn put(&mut self, numbers: Range<usize>, len: usize) {
        (self.pending).extend(numbers.map(|number| (version(number), Some(vec![1; len]))));
    }

    /// Replaces writes with tombstones of `len` bytes.
    fn delete(&mut self, numbers: Range<usize>, len: usize) {
        self.put(MIB + numbers.start..MIB + numbers.end, len);
        (self.pending).extend(numbers.map(|number| (version(number), None)));
    }

    fn with_pending(&self) -> Contents {
        let kept = (self.stored.iter()).filter(|(key, _)| !self.pending.contains_key(*key));
        let written = (self.pending.iter()).filter_map(|(key, value)| Some((key, value.as_ref()?)));
        kept.chain(written)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    fn commit(&mut self) -> bool {
        let changes = || (self.pending.iter()).map(|(key, value)| (&**key, value.as_deref()));
        let is_stored = self.store.write(changes).is_ok();
        if is_stored {
            self.stored = self.with_pending();
            self.pending.clear();
            let _ = self.store.space().reclaim();
        }
        is_stored
    }

    /// Writes values until the disk is full, and returns their number, including the pending ones.
    fn fill(&mut self, first: usize, len: usize) -> usize {
        let step = (64_usize << 10).div_ceil(len + 25);
        let mut count = 0;
        loop {
            self.put(first + count..first + count + step, len);
            count += step;
            // A refusal may release a step of the reserve, which can be enough for the retry.
            if !self.commit() && !self.commit() {
                return count;
            }
        }
    }
}

/// Fills a disk, deletes everything in one batch, and fills it again.
fn recovers(size: usize, len: usize, tombstone_len: usize, restarts: bool) {
    let case = format!("{size} bytes, values of {len}, restart {restarts}");
    let mut writer = Writer::open(Disk::of_size(size));
    let count = writer.fill(0, len);
    assert!(!writer.commit(), "{case}");
    if restarts {
        writer = Writer::open(writer.disk.after_kill());
    }
    writer.delete(0..writer.with_pending().len(), tombstone_len);
    assert!(writer.commit(), "deleting, {case}");
    // The tombstones are collected.
    writer.pending = writer
        .stored
        .keys()
        .map(|key| (key.clone(), None))
        .collect();
    assert!(writer.commit(), "collecting, {case}");
    let again = writer.fill(2 * MIB, len);
    assert!(again >= count * 3 / 4, "{again} after {count}, {case}");
}

#[test]
#[ignore = "long"]
fn deleting_frees_a_full_disk_also_after_a_restart() {
    for restarts in [false, true] {
        recovers(2 * MIB, 100_000, 60, restarts);
    }
}

#[test]
#[ignore = "long"]
fn deleting_frees_a_full_disk_whatever_the_sizes() {
    let sizes = [
        (30, 50),
        (150, 70),
        (560, 580),
        (1000, 60),
        (5000, 580),
        (MIB + 40, 60),
    ];
    for (round, (len, tombstone_len)) in sizes.into_iter().enumerate() {
        let size = 2 * MIB + 14 * len.next_multiple_of(4096);
        recovers(size, len, tombstone_len, round % 2 == 0);
    }
}

#[test]
fn a_full_disk_takes_deletes_one_by_one_but_no_growth_in_small_steps() {
    let mut writer = Writer::open(Disk::of_size(2 * MIB));
    let count = writer.fill(0, 100_000);
    writer = Writer::open(writer.disk.after_kill());
    let small = writer.fill(1000, 20_000);
    writer.pending.clear();
    let refused = (2000..2200).find(|number| {
        writer.put(*number..number + 1, 3000);
        !writer.commit()
    });
    assert!(refused.is_some(), "after {small} small values");
    for number in 0..count {
        writer.delete(number..number + 1, 60);
        assert!(writer.commit(), "delete {number}");
    }
}

#[test]
fn deleting_frees_a_disk_that_another_program_fills_while_the_journal_holds_writes() {
    for restarts in [false, true] {
        let mut writer = Writer::open(Disk::default());
        for batch in 0..50 {
            writer.put(batch * 10..batch * 10 + 10, 900);
            assert!(writer.commit());
        }
        writer.disk.exhaust();
        if restarts {
            writer = Writer::open(writer.disk.after_kill());
        }
        writer.fill(1000, 900);
        writer.pending.clear();
        // This frees less than the journal adds to the tree.
        writer.delete(0..20, 60);
        assert!(writer.commit(), "restart {restarts}");
        writer.store.close().unwrap();
        assert!(Writer::open(writer.disk.after_kill()).stored == writer.stored);
    }
}

/// The journal removes a small record from every page, which takes far more space than its frames.
fn with_scattered_changes(pages: usize) -> Writer {
    let mut writer = Writer::open(Disk::default());
    for page in 0..pages {
        writer.put(2 * page..2 * page + 1, 3700);
        writer.put(2 * page + 1..2 * page + 2, 1);
    }
    assert!(writer.commit());
    writer.store.close().unwrap();
    let mut writer = Writer::open(writer.disk.after_kill());
    assert!(writer.commit());
    for page in 0..pages {
        writer.delete(2 * page + 1..2 * page + 2, 1);
    }
    assert!(writer.commit());
    writer.disk.exhaust();
    writer
}

#[test]
#[ignore = "long"]
fn a_full_disk_takes_a_checkpoint_that_changes_every_page() {
    let mut writer = with_scattered_changes(950);
    writer.put(5000..5001, 2 * MIB);
    assert!(!writer.commit());
    writer.pending.clear();
    writer.delete(0..1, 60);
    assert!(writer.commit());
    writer.store.close().unwrap();
    with_scattered_changes(950).store.close().unwrap();
}

#[test]
#[ignore = "long"]
fn a_crash_during_a_checkpoint_in_several_commits_loses_nothing() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let full = with_scattered_changes(600);
    for operations in (0..).step_by(97) {
        let mut writer = Writer::open(full.disk.after_kill());
        writer.disk.fail_after(Some(operations));
        let is_closed = writer.store.close().is_ok();
        let next = Writer::open(writer.disk.after_power_loss(&mut rng));
        assert!(next.stored == full.stored, "after {operations}");
        if is_closed {
            return assert!(writer.disk.cost().0 > full.disk.cost().0 + 50);
        }
    }
}

#[test]
fn a_store_keeps_as_much_of_its_reserve_as_fits() {
    let mut writer = Writer::open(Disk::default());
    writer.put(0..900, 100);
    assert!(writer.commit());
    writer.disk.exhaust();
    for number in 0..20 {
        // Another program takes whatever becomes free. A large value forces a checkpoint.
        writer.put(5000..5001, MIB);
        assert!(!writer.commit());
        writer.pending.clear();
        writer.disk.exhaust();
        writer.delete(number * 40..number * 40 + 40, 160);
        assert!(writer.commit(), "delete {number}");
        writer.disk.exhaust();
    }
}

#[test]
fn deleting_shrinks_the_file_of_a_running_store() {
    let mut writer = Writer::open(Disk::default());
    writer.put(0..48, 100_000);
    assert!(writer.commit());
    let before = writer.disk.used();
    // The last value keeps redb from truncating the file by itself.
    writer.delete(0..47, 60);
    assert!(writer.commit());
    assert!(writer.disk.used() < before / 4, "{}", writer.disk.used());
}

#[test]
#[ignore = "long"]
fn a_crash_at_any_point_of_freeing_a_full_disk_loses_nothing_and_can_be_resumed() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut full = Writer::open(Disk::of_size(MIB + MIB / 2));
    let count = full.fill(0, 50_000);
    let large = vec![0; MIB];
    for operations in 0.. {
        let mut writer = Writer::open(full.disk.after_kill());
        // Another program takes the rest of the disk.
        writer.disk.exhaust();
        // The later half stays, so that compaction has to move it.
        writer.delete(0..count / 2, 60);
        let (before, after) = (writer.disk.operations(), writer.with_pending());
        writer.disk.fail_after(Some(operations));
        writer.commit();
        // The refusal of this write compacts the file.
        let _ = writer
            .store
            .write(|| [(&b"too large"[..], Some(&large[..]))].into_iter());
        for disk in [
            writer.disk.after_kill(),
            writer.disk.after_power_loss(&mut rng),
        ] {
            let mut next = Writer::open(disk);
            assert!(
                next.stored == writer.stored || next.stored == after,
                "after {operations}"
            );
            next.delete(0..count, 60);
            assert!(next.commit(), "deleting after {operations}");
            next.put(1000..1004, 50_000);
            assert!(next.commit(), "writing after {operations}");
        }
        if writer.disk.operations() < before + operations {
            assert!(writer.stored == after && operations > 10, "{operations}");
            return;
        }
    }
}
