mod bulk;
mod copies;
mod crash;
mod disk;
mod failed_sync;
mod full_disk;
mod journal;
mod node_crash;

use std::assert_matches;

use super::*;
use gossip_core::{Command, Config, Identity, Instant, Key, Node, RestoreError, UnixTime, Value};

use crate::database::{Database, Record};
use crate::journal::Journaled;
use disk::Disk;

type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Opens only the tree, without the journal.
fn open_tree(disk: &Disk) -> Result<(Database, Vec<Record>), redb::Error> {
    let (database, records) = Database::load(disk.backend())?;
    Ok((database, records.into_records().collect()))
}

fn read_tree(disk: &Disk) -> Result<Vec<Record>, redb::Error> {
    Ok(open_tree(&disk.after_kill())?.1)
}

fn read_store(disk: &Disk) -> Result<Vec<Record>, redb::Error> {
    Ok(crate::journal::inspect(disk.backend())?.records.collect())
}

fn open_store(disk: &Disk) -> Result<(Journaled, Vec<Record>), redb::Error> {
    let (store, records) = Journaled::load(disk.backend(), disk.clone())?;
    Ok((store, records.into_records().collect()))
}

fn commit(store: &mut Journaled, batch: &Batch) -> Result<(), redb::Error> {
    store.write(|| batch.iter().map(|(key, value)| (&**key, value.as_deref())))
}

const WALL: UnixTime = UnixTime::from_millis(1_767_225_600_000);

fn node(store: &mut Store, name: &str) -> Result<Node, RestoreError> {
    let identity = Identity::new(name, "127.0.0.1:1".parse().unwrap()).unwrap();
    let records = store.take_records();
    Node::restore(
        Config::lan(),
        identity,
        [1; 32],
        Instant::ORIGIN,
        WALL,
        records,
    )
}

fn put(node: &mut Node, key: &str, value: &str) {
    let put = Command::put(Key::new(key).unwrap(), Value::new(value).unwrap());
    node.handle_command(Instant::ORIGIN, put).unwrap();
}

fn read(node: &Node, key: &str) -> Option<String> {
    let reading = node.get(&Key::new(key).unwrap())?;
    Some(String::from_utf8_lossy(reading.value).into_owned())
}

#[test]
fn writes_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    for restart in 0..5 {
        let mut store = Store::open(&path, Duration::ZERO).unwrap();
        let mut node = node(&mut store, "a").unwrap();
        for earlier in 0..restart {
            assert_eq!(read(&node, &earlier.to_string()).as_deref(), Some("there"));
        }
        put(&mut node, &restart.to_string(), "there");
        let number = store.append(node.poll_store().unwrap());
        if restart % 2 == 0 {
            assert_eq!(store.wait(number, Duration::from_mins(1)), Ok(()));
        }
    }
}

#[test]
fn a_store_is_locked_and_bound_to_its_node() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let again = Store::open(&path, Duration::ZERO).unwrap_err();
    assert_matches!(again, OpenError::Locked(_), "{again}");
    let mut first = node(&mut store, "a").unwrap();
    put(&mut first, "key", "value");
    store.append(first.poll_store().unwrap());
    drop(store);
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let refused = node(&mut store, "b").unwrap_err();
    assert_matches!(refused, RestoreError::Foreign { .. }, "{refused}");
}

#[test]
fn a_foreign_file_is_left_untouched() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    std::fs::write(&path, "not a store, but a letter").unwrap();
    let refused = Store::open(&path, Duration::ZERO).unwrap_err();
    assert_matches!(refused, OpenError::Damaged { .. }, "{refused:?}");
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(text, "not a store, but a letter");
    let refused = Store::open(path.join("below/a.redb"), Duration::ZERO).unwrap_err();
    assert_matches!(refused, OpenError::System { .. }, "{refused:?}");
}

#[test]
fn only_opening_creates_missing_directories() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("new/nested/a.redb");
    Store::read(&path).unwrap_err();
    Store::remove(&path).unwrap_err();
    assert!(!folder.path().join("new").exists());
    Store::open(&path, Duration::ZERO).unwrap();
    assert!(path.is_file());
}

#[test]
fn a_node_is_polled_for_changes_once_per_write_interval_unless_forced() {
    let folder = tempfile::tempdir().unwrap();
    let pace = Duration::from_hours(1);
    let mut store = Store::open(folder.path().join("a.redb"), pace).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    put(&mut node, "key", "first");
    assert_eq!(store.follow(&mut node), None);
    put(&mut node, "key", "second");
    assert!(store.follow(&mut node).is_some_and(|wait| wait <= pace));
    assert_eq!(store.latest(), 1);
    let number = store.catch_up(&mut node);
    assert_eq!(store.wait(number, Duration::from_mins(1)), Ok(()));
    let late = store.wait(number + 1, Duration::from_millis(10));
    assert_eq!(late, Err(NotStored::Late(None)));
    put(&mut node, "key", "third");
    store.catch_up(&mut node);
    drop(store);
    let mut store = Store::open(folder.path().join("a.redb"), pace).unwrap();
    let node = self::node(&mut store, "a").unwrap();
    let third = read(&node, "key");
    assert_eq!(third.as_deref(), Some("third"), "closing commits it");
}

#[test]
#[ignore = "long"]
fn opening_compacts_to_four_times_the_live_size() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    // Overwriting every other key leaves each page half empty.
    for round in 0..10 {
        for key in 0..10_000 {
            if round == 0 || key % 2 == 0 {
                put(&mut node, &key.to_string(), &"x".repeat(100));
            }
        }
        let number = store.catch_up(&mut node);
        store.wait(number, Duration::from_mins(1)).unwrap();
    }
    drop(store);
    let length = || std::fs::metadata(&path).unwrap().len();
    let before = length();
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let records = store.take_records();
    let live: usize = records
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    let max_len = u64::try_from(live * 4).unwrap();
    assert!(
        length() <= max_len,
        "{before} bytes, then {} for {live}",
        length()
    );
}

/// Writes until a commit fails, and returns the error.
fn fail(store: &Store, node: &mut Node) -> String {
    let begun = std::time::Instant::now();
    loop {
        put(node, "after", "x");
        store.catch_up(node);
        if let Some(why) = store.failure() {
            return why;
        }
        assert!(begun.elapsed() < Duration::from_mins(1), "no commit failed");
        thread::yield_now();
    }
}

#[cfg(unix)]
#[test]
fn a_removed_or_replaced_file_is_not_recreated() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    put(&mut node, "before", "x");
    let number = store.catch_up(&mut node);
    store.wait(number, Duration::from_mins(1)).unwrap();
    std::fs::remove_file(&path).unwrap();
    let why = fail(&store, &mut node);
    assert!(why.contains("removed or replaced"), "{why}");
    std::fs::write(&path, "another file").unwrap();
    assert_eq!(store.close(), Err(CloseError::Removed));
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(text, "another file");
}

#[cfg(unix)]
#[test]
fn a_failed_last_checkpoint_is_reported_and_leaves_the_journal_open() {
    let folder = tempfile::tempdir().unwrap();
    let (path, moved) = (folder.path().join("a.redb"), folder.path().join("b.redb"));
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    put(&mut node, "key", "value");
    let number = store.catch_up(&mut node);
    store.wait(number, Duration::from_mins(1)).unwrap();
    std::fs::rename(&path, &moved).unwrap();
    // A loop of links is an error that needs no broken disk.
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let error = store.close().unwrap_err();
    assert_matches!(error, CloseError::Checkpoint(_), "{error}");
    assert_eq!(store.failure(), None);

    let open = Store::inspect(&moved).unwrap();
    assert!(open.has_open_journal);
    assert_eq!(Store::open(&moved, Duration::ZERO).unwrap().close(), Ok(()));
    let closed = Store::inspect(&moved).unwrap();
    assert!(!closed.has_open_journal);
    assert_eq!(closed.records, open.records);
}

#[cfg(unix)]
#[test]
fn closing_reports_a_removed_file_although_every_batch_was_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    let number = store.catch_up(&mut node);
    store.wait(number, Duration::from_mins(1)).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(store.close(), Err(CloseError::Removed));
    assert_eq!(store.close(), Err(CloseError::Removed));
}

#[cfg(unix)]
#[test]
fn closing_reports_a_failed_last_commit() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    std::fs::rename(&path, folder.path().join("moved")).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let why = fail(&store, &mut node);
    assert_eq!(store.close(), Err(CloseError::Commit(why)));
}

#[test]
fn close_flushes_despite_other_references() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    let store = Arc::new(store);
    let other = Arc::clone(&store);
    put(&mut node, "key", "value");
    store.catch_up(&mut node);
    assert_eq!(store.close(), Ok(()));
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let node = self::node(&mut store, "a").unwrap();
    assert_eq!(read(&node, "key").as_deref(), Some("value"));
    drop(other);
}

#[test]
fn a_file_that_was_cut_short_or_changed_is_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let mut store = Store::open(&path, Duration::ZERO).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    put(&mut node, "key", "a value that is found in the file");
    store.catch_up(&mut node);
    drop(store);
    let sound = std::fs::read(&path).unwrap();
    let mut changed = sound.clone();
    let value = b"a value that is found";
    for at in 0..sound.len() - value.len() {
        if sound[at..].starts_with(value) {
            changed[at] = b'A';
        }
    }
    let cut = [100, 4096, 10_000, sound.len() - 1];
    let cut = cut.map(|length| sound[..length].to_vec());
    for damaged in cut.into_iter().chain([changed]) {
        std::fs::write(&path, &damaged).unwrap();
        let refused = Store::open(&path, Duration::ZERO).unwrap_err();
        assert_matches!(refused, OpenError::Damaged { .. }, "{refused:?}");
    }
    std::fs::write(&path, &sound).unwrap();
    Store::open(&path, Duration::ZERO).unwrap();
}

#[test]
fn only_urgent_changes_are_committed_ahead_of_the_pace() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(folder.path().join("a.redb"), Duration::MAX).unwrap();
    let mut store = store.with_urgent_commits();
    let mut node = node(&mut store, "a").unwrap();
    node.start_alone();
    for n in 0..100 {
        put(&mut node, "key", &n.to_string());
        store.follow(&mut node);
    }
    assert_eq!(store.latest(), 2, "the start, and the first write after it");
    node.handle_command(Instant::ORIGIN, Command::Leave)
        .unwrap();
    assert_eq!((store.follow(&mut node), store.latest()), (None, 3));
}

#[test]
fn the_maximum_pace_does_not_overflow() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = Store::open(folder.path().join("a.redb"), Duration::MAX).unwrap();
    let mut node = node(&mut store, "a").unwrap();
    put(&mut node, "key", "first");
    assert_eq!(store.follow(&mut node), None);
    put(&mut node, "key", "second");
    assert!(store.follow(&mut node).is_some());
}

#[test]
fn reading_needs_an_existing_file_that_no_writer_has_open() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let missing = Store::read(&path).unwrap_err();
    assert_matches!(missing, OpenError::System { .. }, "{missing}");
    assert!(!path.exists());
    let store = Store::open(&path, Duration::ZERO).unwrap();
    assert_matches!(Store::read(&path), Err(OpenError::Locked(_)));
    assert_matches!(Store::remove(&path), Err(OpenError::Locked(_)));
    drop(store);
    assert_eq!(Store::read(&path).unwrap(), []);
    Store::remove(&path).unwrap();
    assert!(!path.exists());
}

/// Every release takes the same lock as `File::try_lock`, so two of them exclude each other.
#[test]
fn the_lock_excludes_a_whole_file_lock_in_both_directions() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let store = Store::open(&path, Duration::ZERO).unwrap();
    let other = std::fs::File::open(&path).unwrap();
    other.try_lock().unwrap_err();
    drop(store);
    other.try_lock().unwrap();
    let refused = Store::open(&path, Duration::ZERO).unwrap_err();
    assert_matches!(refused, OpenError::Locked(_), "{refused}");
}
