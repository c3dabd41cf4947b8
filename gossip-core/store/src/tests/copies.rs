//! Copies of a store, which have its sync checksum although their own writeback has failed.

use redb::StorageBackend;

use super::disk::{Device, DirectIo};
use super::failed_sync::{after_reboot, in_use, records};
use super::*;

/// A copy of a closed store that only the cache holds, and its records. Its error has been consumed.
fn lost_copy() -> (Disk, Vec<Record>) {
    let (disk, mut store) = in_use();
    store.close().unwrap();
    let copy = disk.copy();
    copy.set_device(Device::PoolFull);
    copy.sync_data().unwrap_err();
    copy.set_device(Device::Healthy);
    (copy, after_reboot(&disk))
}

fn assert_recovers(disk: &Disk, expected: &[Record]) {
    let (mut store, found) = open_store(disk).unwrap();
    assert!(found == expected);
    commit(&mut store, &records(5000..5001, b"later")).unwrap();
    let rebooted = after_reboot(disk);
    assert!(rebooted.split_last().unwrap().1 == expected);
}

#[test]
fn a_copy_is_repaired_although_the_process_that_saw_its_error_has_ended() {
    let (copy, expected) = lost_copy();
    copy.set_direct_io(DirectIo::Unsupported);
    copy.fail_next_sync();
    for operations in [0, 1, 2, 3, 100] {
        let mut disk = copy.after_kill();
        for _ in 0..3 {
            disk.fail_after(Some(operations));
            disk.kill_instead();
            open_store(&disk).unwrap_err();
            disk = disk.after_kill();
        }
        assert_recovers(&disk, &expected);
    }
}

#[test]
fn a_copy_does_not_open_until_its_pool_has_space() {
    let (mut disk, expected) = lost_copy();
    disk.set_direct_io(DirectIo::Unsupported);
    disk.fail_next_sync();
    disk.set_device(Device::PoolFull);
    for _ in 0..3 {
        open_store(&disk).unwrap_err();
        disk = disk.after_kill();
    }
    disk.set_device(Device::Healthy);
    assert_recovers(&disk, &expected);
}

#[test]
fn a_copy_is_repaired_although_another_program_has_consumed_its_error() {
    let (disk, expected) = lost_copy();
    assert_recovers(&disk, &expected);
}
