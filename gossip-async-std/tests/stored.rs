//! Nodes that keep their state on disk: what comes back, and what a flush says.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use async_std::task::block_on;
use futures_lite::future::poll_once;
use gossip_async_std::gossip_core::{self, Key, Value};
use gossip_async_std::{Config, NotStored, Store, restore, spawn};

/// Far more than what is waited for takes.
const LIMIT: Duration = Duration::from_secs(30);

fn config() -> Config {
    let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still look for one that had this port.
    config.node.cluster = format!(
        "{:?} of {}",
        std::thread::current().id(),
        std::process::id()
    );
    config
}

#[test]
fn a_node_that_starts_again_has_what_was_written() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let (key, value) = (Key::new("color").unwrap(), Value::new("blue").unwrap());
    block_on(async {
        let pace = Duration::from_secs(3600);
        let (handle, _events) = restore(config(), Store::open(&path, pace).unwrap())
            .await
            .unwrap();
        handle.put(key.clone(), value.clone()).unwrap();
        handle.flush(LIMIT).await.unwrap();
        // The next write is an hour away, unless somebody waits for it or the node ends.
        handle.put(key.clone(), Value::new("red").unwrap()).unwrap();
        handle.shutdown();
        handle.join().await.unwrap();

        let (handle, _events) = restore(config(), Store::open(&path, pace).unwrap())
            .await
            .unwrap();
        assert_eq!(handle.get(&key), Some(Value::new("red").unwrap()));
        let (without, _events) = spawn(config()).await.unwrap();
        assert_eq!(without.flush(LIMIT).await, Err(NotStored::NoStore));
    });
}

#[test]
fn a_node_that_has_stopped_has_closed_its_store_though_somebody_waits_for_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Store::open(folder.path().join("a.redb"), Duration::ZERO).unwrap();
    let key = Key::new("color").unwrap();
    block_on(async {
        let (handle, _events) = restore(config(), open()).await.unwrap();
        let put = |color| handle.put(key.clone(), Value::new(color).unwrap());
        put("blue").unwrap();
        let mut flush = std::pin::pin!(handle.flush(LIMIT));
        let flushed = poll_once(&mut flush).await;
        put("red").unwrap();
        handle.shutdown();
        handle.join().await.unwrap();
        let (again, _events) = restore(config(), open()).await.unwrap();
        assert_eq!(again.get(&key), Some(Value::new("red").unwrap()));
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
    block_on(async {
        let store = Store::open(&path, Duration::ZERO).unwrap();
        let (handle, _events) = restore(config(), store).await.unwrap();
        handle.flush(LIMIT).await.unwrap();
        std::fs::remove_file(&path).unwrap();
        handle
            .put(Key::new("color").unwrap(), Value::new("blue").unwrap())
            .unwrap();
        handle.shutdown();
        handle.join().await.unwrap();
        let lost = handle.faults().store.unwrap();
        assert!(lost.contains("removed"), "{lost}");
    });
}
