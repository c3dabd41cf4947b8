//! Failed syncs, whose writes stay in the page cache without ever reaching the disk.

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use redb::StorageBackend;

use super::disk::{Device, DirectIo};
use super::*;

pub(super) fn records(numbers: std::ops::Range<u32>, value: &[u8]) -> Batch {
    let record = |number: u32| (number.to_be_bytes().to_vec(), Some(value.to_vec()));
    numbers.map(record).collect()
}

/// A store with 2 MB in its tree, and frames in its journal.
pub(super) fn in_use() -> (Disk, Journaled) {
    let disk = Disk::default();
    let (mut store, _) = open_store(&disk).unwrap();
    commit(&mut store, &records(0..2000, &[1; 1000])).unwrap();
    for number in 0..10 {
        commit(&mut store, &records(number * 100..number * 100 + 1, b"2")).unwrap();
    }
    (disk, store)
}

pub(super) fn after_reboot(disk: &Disk) -> Vec<Record> {
    let rebooted = disk.after_power_loss(&mut ChaCha8Rng::seed_from_u64(1));
    read_store(&rebooted).unwrap()
}

/// The bytes that opening the store writes.
fn cost_of_opening(disk: &Disk) -> usize {
    let disk = disk.after_kill();
    let (_, before) = disk.cost();
    open_store(&disk).unwrap();
    disk.cost().1 - before
}

#[test]
fn closing_on_a_full_pool_fails_and_loses_nothing() {
    let (disk, mut store) = in_use();
    let expected = after_reboot(&disk);
    disk.set_device(Device::PoolFull);
    store.close().unwrap_err();
    assert!(after_reboot(&disk) == expected);
}

/// Earlier releases carry on after a failed sync, and leave a file that only the cache holds.
#[test]
fn opening_saves_a_store_that_an_earlier_release_has_built_on_lost_pages() {
    let (disk, mut store) = in_use();
    store.close().unwrap();
    let expected = after_reboot(&disk);
    let mut bytes = disk.bytes();
    // Such a release writes no sync checksum.
    bytes[512..516].fill(0);
    for direct_io in [DirectIo::Works, DirectIo::Unsupported] {
        let disk = Disk::with(bytes[..4096].to_vec());
        disk.set_direct_io(direct_io);
        disk.write(4096, &bytes[4096..]).unwrap();
        disk.set_device(Device::Failing);
        disk.sync_data().unwrap_err();
        disk.set_device(Device::Healthy);
        assert!(open_store(&disk).unwrap().1 == expected);
        assert!(after_reboot(&disk) == expected);
    }
}

#[test]
fn writes_after_a_failed_checkpoint_are_durable_with_or_without_a_restart() {
    for (restarts, evicts) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut disk, mut store) = in_use();
        // Its zeros replace other bytes on the disk, so they are as important as any data.
        let mut batch = records(0..20, &[0; 20_000]);
        commit(&mut store, &records(0..20, &[3; 20_000])).unwrap();
        commit(&mut store, &records(0..20, &[4; 20_000])).unwrap();
        disk.set_device(Device::Failing);
        commit(&mut store, &batch).unwrap_err();
        disk.set_device(Device::Healthy);
        disk.evict(|| evicts);
        if restarts {
            disk = disk.after_kill();
            disk.set_direct_io(DirectIo::Unsupported);
            store = open_store(&disk).unwrap().0;
            batch.clear();
        }
        batch.extend(records(5000..5001, b"later"));
        commit(&mut store, &batch).unwrap();
        let expected = read_store(&disk).unwrap();
        assert_eq!(expected.len(), 2001);
        assert!(after_reboot(&disk) == expected, "{restarts}, {evicts}");
    }
}

/// The closing checkpoint removes the marker, so the cached file looks like a closed store.
#[test]
#[ignore = "long"]
fn a_store_whose_closing_failed_is_not_taken_for_a_closed_one() {
    let (disk, _) = in_use();
    let expected = after_reboot(&disk);
    let kinds = [DirectIo::Works, DirectIo::Unsupported, DirectIo::Cached];
    for (operations, direct_io) in (0..).flat_map(|count| kinds.map(|kind| (count, kind))) {
        let disk = disk.after_kill();
        disk.set_direct_io(direct_io);
        let (mut store, _) = open_store(&disk).unwrap();
        disk.fail_after(Some(operations));
        if store.close().is_ok() {
            return assert!(operations > 10);
        }
        let disk = disk.after_kill();
        drop(open_store(&disk).unwrap());
        assert!(after_reboot(&disk) == expected, "after {operations}");
    }
}

/// A node acknowledges a flush without a commit if it has no changes since it was restored.
#[test]
fn a_frame_that_is_recovered_from_the_cache_is_durable() {
    let (disk, mut store) = in_use();
    disk.set_device(Device::Failing);
    commit(&mut store, &records(5000..5010, &[5; 1000])).unwrap_err();
    let disk = disk.after_kill();
    disk.set_device(Device::Healthy);
    let (_, found) = open_store(&disk).unwrap();
    assert_eq!(found.len(), 2010);
    assert!(after_reboot(&disk) == found);
}

/// Linux reports a failed writeback to the next process that syncs the file.
#[test]
fn an_unseen_writeback_error_does_not_fail_the_next_opening() {
    for was_closing in [false, true] {
        let (disk, mut store) = in_use();
        if was_closing {
            disk.set_device(Device::Failing);
            store.close().unwrap_err();
        }
        let disk = disk.after_kill();
        disk.set_device(Device::Healthy);
        disk.fail_next_sync();
        assert!(open_store(&disk).unwrap().1 == after_reboot(&disk));
    }
}

#[test]
fn a_failed_frame_is_reported_although_its_commit_succeeds() {
    let (disk, mut store) = in_use();
    assert_eq!(store.take_hidden_error(), None);
    disk.fail_after(Some(0));
    disk.fail_once();
    commit(&mut store, &records(0..1, b"3")).unwrap();
    assert!(store.take_hidden_error().unwrap().contains("injected"));
    assert_eq!(store.take_hidden_error(), None);
}

#[test]
fn a_store_recovers_without_a_reboot_if_refused_pages_become_unreadable() {
    for restarts in [false, true] {
        let (mut disk, mut store) = in_use();
        let batch = records(5000..5001, &[5; 140_000]);
        disk.set_device(Device::PoolFull);
        commit(&mut store, &batch).unwrap_err();
        disk.set_device(Device::Healthy);
        disk.evict(|| true);
        assert!(disk.has_unreadable_blocks());
        if restarts {
            disk = disk.after_kill();
            store = open_store(&disk).unwrap().0;
            assert!(!disk.has_unreadable_blocks(), "a backup would fail");
        }
        commit(&mut store, &batch).unwrap();
        assert_eq!(after_reboot(&disk).len(), 2001);
    }
}

#[test]
fn opening_writes_little_unless_the_disk_cannot_be_compared_after_a_failed_checkpoint() {
    let (disk, mut store) = in_use();
    disk.set_direct_io(DirectIo::Unsupported);
    assert!(cost_of_opening(&disk) < 50_000, "killed between commits");

    disk.set_device(Device::Failing);
    store.close().unwrap_err();
    disk.set_device(Device::Healthy);
    let restarted = disk.after_kill();
    // No hole may be filled.
    restarted.exhaust();
    assert!(cost_of_opening(&restarted) > 2_000_000);
    restarted.set_direct_io(DirectIo::Works);
    assert!(cost_of_opening(&restarted) < 200_000, "compared");

    let (_, before) = disk.cost();
    store.close().unwrap();
    assert!(disk.cost().1 - before < 400_000, "only the failed pages");
    let rebooted = disk.after_power_loss(&mut ChaCha8Rng::seed_from_u64(1));
    rebooted.set_direct_io(DirectIo::Unsupported);
    assert!(cost_of_opening(&rebooted) < 50_000, "closed");
}

/// The first opening finds no difference, and its eviction makes pages of the last commit unreadable.
#[test]
fn a_failed_opening_does_not_vouch_for_unreadable_pages() {
    let (disk, mut store) = in_use();
    let expected = after_reboot(&disk);
    disk.set_device(Device::PoolFull);
    commit(&mut store, &records(2000..2200, &[3; 1000])).unwrap_err();
    let disk = disk.after_kill();
    disk.set_device(Device::Healthy);
    disk.set_direct_io(DirectIo::Cached);
    open_store(&disk).unwrap_err();
    assert!(open_store(&disk.after_kill()).unwrap().1 == expected);
}

#[test]
fn a_repair_looks_for_holes_before_it_writes() {
    let (disk, mut store) = in_use();
    disk.set_direct_io(DirectIo::Unsupported);
    // These grow the file, so that the failing sync is that of the commit.
    commit(&mut store, &records(0..20, &[3; 20_000])).unwrap();
    commit(&mut store, &records(0..20, &[4; 20_000])).unwrap();
    let batch = records(0..20, &[0; 20_000]);
    disk.set_device(Device::Failing);
    commit(&mut store, &batch).unwrap_err();
    disk.set_device(Device::Healthy);
    let restarted = disk.after_kill();
    open_store(&restarted).unwrap();
    assert_eq!(restarted.dirty_hole_queries(), 0, "at opening");
    commit(&mut store, &batch).unwrap();
    assert_eq!(disk.dirty_hole_queries(), 0, "in the same process");
}
