//! Restarts and flushes of nodes with a store, through the blocking handle.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::path::Path;
use std::time::Duration;

use gossip_mio::gossip_core::{self, Command, Key, RestoreError, Value};
use gossip_mio::{Builder, Config, Handle, NotStored, SpawnError, Store, restore, spawn};

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_secs(30);

fn config(name: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still be sending to a reused port.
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

fn value(text: &str) -> Value {
    Value::new(text).unwrap()
}

#[test]
fn a_restarted_node_has_the_flushed_writes() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let handle = start("a", &path).unwrap();
    handle.map().put(key("color"), value("blue")).unwrap();
    let role = Command::Set {
        key: key("role"),
        value: value("db"),
    };
    handle.command(role).unwrap();
    handle.flush(LIMIT).unwrap();
    // A copy of the file, as a crash of the machine leaves it.
    let copy = folder.path().join("copy.redb");
    std::fs::copy(&path, &copy).unwrap();
    handle.map().put(key("late"), value("word")).unwrap();
    handle.shutdown();
    handle.join().unwrap();
    assert_eq!(
        handle.flush(LIMIT),
        Err(NotStored::NoStore),
        "the node has stopped"
    );

    for (path, late) in [(&copy, None), (&path, Some(value("word")))] {
        let handle = start("a", path).unwrap();
        assert_eq!(handle.map().get(key("color")), Some(value("blue")));
        assert_eq!(handle.map().get(key("late")), late);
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
fn a_flush_fails_without_a_store() {
    let (handle, _events) = spawn(config("a")).unwrap();
    assert_eq!(handle.flush(LIMIT), Err(NotStored::NoStore));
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
        assert_eq!(handle.map().get(key("color")), expected);
        handle.map().put(key("color"), value("blue")).unwrap();
        handle.shutdown();
        handle.join().unwrap();
    }
}
