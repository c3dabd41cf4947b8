//! Nodes that keep their state on disk: what comes back, and what a flush says.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::path::Path;
use std::time::Duration;

use gossip_mio::gossip_core::{self, Command, Key, RestoreError, Value};
use gossip_mio::{Builder, Config, Handle, NotStored, SpawnError, Store, restore, spawn};

/// Far more than what is waited for takes.
const LIMIT: Duration = Duration::from_secs(30);

fn config(name: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still look for one that had this port.
    config.node.cluster = format!(
        "{:?} of {}",
        std::thread::current().id(),
        std::process::id()
    );
    config
}

fn start(name: &str, path: &Path) -> Result<Handle, SpawnError> {
    let store = Store::open(path, Duration::ZERO).unwrap();
    restore(config(name), store).map(|(handle, _)| handle)
}

fn key(name: &str) -> Key {
    Key::new(name).unwrap()
}

fn value(says: &str) -> Value {
    Value::new(says).unwrap()
}

#[test]
fn a_node_that_starts_again_has_what_was_flushed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let handle = start("a", &path).unwrap();
    handle.put(key("color"), value("blue")).unwrap();
    let role = Command::Set {
        key: key("role"),
        value: value("db"),
    };
    handle.command(role).unwrap();
    handle.flush(LIMIT).unwrap();
    // A copy of the file, as a crash of the machine leaves it.
    let copy = folder.path().join("copy.redb");
    std::fs::copy(&path, &copy).unwrap();
    handle.put(key("late"), value("word")).unwrap();
    handle.shutdown();
    handle.join().unwrap();
    assert_eq!(handle.flush(LIMIT), Err(NotStored::NoStore), "it has ended");

    for (path, late) in [(&copy, None), (&path, Some(value("word")))] {
        let handle = start("a", path).unwrap();
        assert_eq!(handle.get(&key("color")), Some(value("blue")));
        assert_eq!(handle.get(&key("late")), late);
        let has_role = |node: &gossip_core::Node| {
            let own = node.member(node.id()).unwrap();
            own.attribute(&key("role")) == Some(b"db")
        };
        assert!(handle.read(has_role));
        handle.shutdown();
        handle.join().unwrap();
    }
    let refused = start("b", &path).unwrap_err();
    let is_foreign = matches!(refused, SpawnError::Restore(RestoreError::Foreign { .. }));
    assert!(is_foreign, "{refused}");
}

#[test]
fn a_node_without_a_store_says_so() {
    let (handle, _events) = spawn(config("a")).unwrap();
    assert_eq!(handle.flush(LIMIT), Err(NotStored::NoStore));
}

#[cfg(feature = "async")]
#[test]
fn a_task_that_waits_for_the_disk_does_not_wait_for_its_time() {
    use futures_lite::future::block_on;
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(folder.path().join("a.redb"), Duration::from_secs(3600)).unwrap();
    block_on(async {
        let started = gossip_mio::nonblocking::restore(config("a"), store).await;
        let (handle, _events) = started.unwrap();
        for color in ["blue", "red"] {
            handle.put(key("color"), value(color)).unwrap();
            handle.flush(LIMIT).await.unwrap();
        }
    });
}

#[cfg(feature = "async")]
#[test]
fn a_node_that_has_stopped_has_closed_its_store_though_somebody_waits_for_the_disk() {
    use futures_lite::future::{block_on, poll_once};
    use gossip_mio::nonblocking;
    let folder = tempfile::tempdir().unwrap();
    let open = || Store::open(folder.path().join("a.redb"), Duration::ZERO).unwrap();
    block_on(async {
        let started = nonblocking::restore(config("a"), open()).await;
        let (handle, _events) = started.unwrap();
        handle.put(key("color"), value("blue")).unwrap();
        let mut flush = std::pin::pin!(handle.flush(LIMIT));
        let flushed = poll_once(&mut flush).await;
        handle.put(key("color"), value("red")).unwrap();
        handle.shutdown();
        handle.join().await.unwrap();
        let (again, _events) = nonblocking::restore(config("a"), open()).await.unwrap();
        assert_eq!(again.get(&key("color")), Some(value("red")));
        if flushed.is_none() {
            flush.await.unwrap();
        }
    });
}

#[cfg(unix)]
#[test]
fn a_node_that_has_stopped_tells_what_it_could_not_store() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let handle = start("a", &path).unwrap();
    handle.flush(LIMIT).unwrap();
    std::fs::remove_file(&path).unwrap();
    handle.put(key("color"), value("blue")).unwrap();
    handle.shutdown();
    handle.join().unwrap();
    let lost = handle.faults().store.unwrap();
    assert!(lost.contains("removed"), "{lost}");
}

#[test]
fn a_node_on_a_bound_socket_is_restored_from_its_store() {
    let folder = tempfile::tempdir().unwrap();
    for expected in [None, Some(value("blue"))] {
        let store = Store::open(folder.path().join("a.redb"), Duration::ZERO).unwrap();
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let builder = Builder::new(config("a")).socket(socket).store(store);
        let (handle, _) = builder.spawn().unwrap();
        assert_eq!(handle.local_addr(), address);
        assert_eq!(handle.get(&key("color")), expected);
        handle.put(key("color"), value("blue")).unwrap();
        handle.shutdown();
        handle.join().unwrap();
    }
}
