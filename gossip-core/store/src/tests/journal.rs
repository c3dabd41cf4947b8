//! The journal: its cost, corruption, and its coexistence with redb.

use std::assert_matches;
use std::ops::Range;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use redb::StorageBackend;

use super::*;
use crate::fence::Fenced;
use crate::journal::AREA_BYTES;

const PAGE_BYTES: usize = 4096;
const AREA: Range<usize> = PAGE_BYTES..PAGE_BYTES + AREA_BYTES;

fn record(number: u32, len: usize) -> Batch {
    vec![(number.to_be_bytes().to_vec(), Some(vec![7; len]))]
}

/// The file of a killed process, whose journal holds twelve frames on two pages.
fn with_frames() -> (Disk, Vec<Record>) {
    let disk = Disk::default();
    let (mut store, _) = open_store(&disk).unwrap();
    (0..13).for_each(|number| commit(&mut store, &record(number, 100)).unwrap());
    let records = read_store(&disk).unwrap();
    assert_eq!(records.len(), 13);
    (disk, records)
}

#[test]
fn a_small_batch_costs_about_one_page_and_one_sync() {
    const PUTS: u32 = 2500;
    let (disk, mut rng) = (Disk::default(), ChaCha8Rng::seed_from_u64(1));
    let (mut store, _) = open_store(&disk).unwrap();
    let all = (0..5000).flat_map(|number| record(number, 150));
    commit(&mut store, &all.collect()).unwrap();
    let before = disk.cost();
    for _ in 0..PUTS {
        commit(&mut store, &record(rng.next_u32() % 5000, 150)).unwrap();
    }
    let (syncs, bytes) = (disk.cost().0 - before.0, disk.cost().1 - before.1);
    let puts = usize::try_from(PUTS).unwrap();
    assert!(syncs > puts && syncs < puts * 101 / 100, "{syncs} syncs");
    assert!(bytes < puts * 6000, "{} bytes each", bytes / puts);
}

#[test]
#[ignore = "long"]
fn a_flipped_bit_in_the_journal_is_harmless_or_reported() {
    let (disk, expected) = with_frames();
    let (killed, mut reported) = (disk.bytes(), 0);
    // The header and some changes of each frame, and both seals.
    let sectors = (0..13).chain([AREA_BYTES / 512 - 1]);
    for at in sectors.flat_map(|sector| (0..40).map(move |at| AREA.start + sector * 512 + at)) {
        let mut flipped = killed.clone();
        flipped[at] ^= 1 << (at % 8);
        match read_store(&Disk::with(flipped)) {
            Ok(found) => assert_eq!(found, expected, "byte {at}"),
            Err(_) => reported += 1,
        }
    }
    assert!(reported >= 12 * 40, "only {reported} flips were reported");
}

#[test]
fn a_torn_last_frame_is_dropped() {
    let (disk, expected) = with_frames();
    let (mut bytes, last) = (disk.bytes(), AREA.start + 11 * 512);
    // The end of its value, and the seal that would have followed its sync.
    bytes[last + 100..last + 1024].fill(0);
    assert_eq!(read_store(&Disk::with(bytes)).unwrap(), expected[..12]);
}

#[test]
fn a_lost_page_or_an_erased_journal_is_reported() {
    let (disk, _) = with_frames();
    let page = |number: usize| AREA.start + number * PAGE_BYTES;
    for (lost, byte) in [
        (page(0)..page(1), 0),
        (page(1)..page(2), 0),
        (page(1)..page(9), 0xff),
        (page(1)..AREA.end, 0),
        (AREA, 0),
        (AREA, 0xff),
    ] {
        let mut bytes = disk.bytes();
        bytes[lost.clone()].fill(byte);
        let disk = Disk::with(bytes);
        let error = open_store(&disk).unwrap_err();
        assert_matches!(error, redb::Error::Corrupted(_), "{lost:?}");
    }
}

#[test]
fn the_tree_alone_is_refused_until_the_store_is_closed() {
    let restore = |records: Vec<Record>| {
        let identity = Identity::new("a", "127.0.0.1:1".parse().unwrap()).unwrap();
        Node::restore(
            Config::lan(),
            identity,
            [1; 32],
            Instant::ORIGIN,
            WALL,
            records,
        )
    };
    let disk = Disk::default();
    let (mut store, records) = open_store(&disk).unwrap();
    let mut node = restore(records).unwrap();
    for value in ["in the tree", "in the journal"] {
        put(&mut node, "key", value);
        let batch = node.poll_store().unwrap();
        store.write(|| batch.iter()).unwrap();
    }
    let killed = disk.after_kill();
    let refused = restore(read_tree(&killed).unwrap()).unwrap_err();
    assert_eq!(refused, RestoreError::Later(4));

    store.close().unwrap();
    open_store(&killed).unwrap().0.close().unwrap();
    for disk in [disk, killed] {
        let node = restore(read_tree(&disk).unwrap()).unwrap();
        assert_eq!(read(&node, "key").as_deref(), Some("in the journal"));
    }
}

#[test]
fn closing_after_a_failed_checkpoint_does_not_undo_a_part_of_it() {
    let (disk, before) = with_frames();
    // It replaces a record of the journal, and is too large for a frame.
    let batch = [record(5, 1), record(20, AREA_BYTES)].concat();
    let mut effective = 0;
    for operations in 0.. {
        let disk = disk.after_kill();
        let (mut store, _) = open_store(&disk).unwrap();
        disk.fail_after(Some(operations));
        if commit(&mut store, &batch).is_ok() {
            break;
        }
        disk.fail_after(None);
        store.close().unwrap();
        let found = read_tree(&disk).unwrap();
        let is_applied = found.len() == 14 && found[5].1.len() == 1;
        assert!(is_applied || found == before, "after {operations}");
        effective += usize::from(is_applied);
    }
    assert!(effective > 0);
}

/// The checkpoint may have retired the epoch, whose further frames would then be ignored.
#[test]
fn a_small_retry_after_a_failed_checkpoint_is_durable() {
    let (disk, _) = with_frames();
    for operations in 0.. {
        let disk = disk.after_kill();
        let (mut store, _) = open_store(&disk).unwrap();
        commit(&mut store, &record(20, 1)).unwrap();
        disk.fail_after(Some(operations));
        if commit(&mut store, &record(20, AREA_BYTES / 2)).is_ok() {
            return assert!(operations > 3);
        }
        disk.fail_after(None);
        commit(&mut store, &record(20, 2)).unwrap();
        let found = read_store(&disk).unwrap();
        assert_eq!(found[13].1.len(), 2, "after {operations}");
    }
}

/// Grows, empties, compacts and closes a file with redb alone.
fn exercise(path: &Path) {
    let mut database = redb::Database::create(path).unwrap();
    database.check_integrity().unwrap();
    let definition = redb::TableDefinition::<&[u8], &[u8]>::new("records");
    for is_removal in [false, true] {
        let transaction = database.begin_write().unwrap();
        let mut table = transaction.open_table(definition).unwrap();
        for key in 100..140_u8 {
            if is_removal {
                table.remove(&[key][..]).unwrap();
            } else {
                table.insert(&[key][..], &*vec![key; 60_000]).unwrap();
            }
        }
        drop(table);
        transaction.commit().unwrap();
    }
    database.compact(redb::CompactionMode::Maximum).unwrap();
}

#[test]
#[ignore = "long"]
fn redb_does_not_touch_the_journal() {
    let (disk, expected) = with_frames();
    let (file, before) = (tempfile::NamedTempFile::new().unwrap(), disk.bytes());
    std::fs::write(&file, &before).unwrap();
    exercise(file.path());
    // The sync checksum precedes the journal.
    let unused = 512..AREA.end;
    assert!(std::fs::read(&file).unwrap()[unused.clone()] == before[unused]);
    assert_eq!(Store::read(&file).unwrap(), expected);
}

#[test]
fn redb_can_change_neither_the_sync_checksum_nor_the_journal() {
    let (disk, _) = with_frames();
    let (fenced, before) = (Fenced(disk.backend()), disk.bytes());
    let end = u64::try_from(AREA.end).unwrap();
    for (offset, len) in [(0, 513), (515, 1), (4095, 2), (8192, 4096), (end - 1, 4096)] {
        fenced.write(offset, &vec![9; len]).unwrap_err();
    }
    fenced.set_len(end - 1).unwrap_err();
    assert!(disk.bytes() == before);
    fenced.write(0, &before[..512]).unwrap();
    fenced.write(end, &[9; 4096]).unwrap();
    fenced.set_len(end).unwrap();
}

#[test]
fn a_file_whose_header_reserves_no_pages_is_written_without_a_journal() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    drop(redb::Database::create(&path).unwrap());
    let disk = Disk::with(std::fs::read(&path).unwrap());
    let (mut store, _) = open_store(&disk).unwrap();
    (0..3).for_each(|number| commit(&mut store, &record(number, 100)).unwrap());
    assert_eq!(read_tree(&disk).unwrap().len(), 3);
}

#[cfg(feature = "unstable")]
#[test]
fn arbitrary_journals_are_recovered_or_refused() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..2000 {
        let mut input = Vec::new();
        for sector in 0..rng.next_u32().to_le_bytes()[0] % 8 {
            let len = disk::below(&mut rng, 20);
            let action = rng.next_u32().to_le_bytes()[0] | [0, 3, 3][disk::below(&mut rng, 3)];
            input.extend([action, sector, len.try_into().unwrap()]);
            input.extend((0..len).map(|_| rng.next_u32().to_le_bytes()[0] % 4));
        }
        fuzz::journal(&input);
    }
}
