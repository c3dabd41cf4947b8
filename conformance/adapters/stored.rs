//! Restarts, flushes and failures of nodes with a store.

use std::time::Duration;

use async_std::task::block_on;
use futures_lite::future::poll_once;

use super::config;
use crate::adapter::gossip_core::{Key, Value};
use crate::adapter::{CloseError, LeaveError, NotStored, Store, restore, spawn};

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn a_flush_and_a_shutdown_do_not_wait_for_the_write_interval() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    let (key, value) = (Key::new("color").unwrap(), Value::new("blue").unwrap());
    block_on(async {
        let pace = Duration::from_hours(1);
        let (handle, _events) = restore(config("a"), Store::open(&path, pace).unwrap())
            .await
            .unwrap();
        handle.map().put(&key, &value).unwrap();
        handle.flush(LIMIT).await.unwrap();
        // The next commit is an hour away, but the shutdown must not lose this write.
        handle.map().put(&key, "red").unwrap();
        handle.shutdown();
        handle.join().await.unwrap();

        let (handle, _events) = restore(config("a"), Store::open(&path, pace).unwrap())
            .await
            .unwrap();
        assert_eq!(handle.map().get(&key), Some(Value::new("red").unwrap()));
        let (without, _events) = spawn(config("a")).await.unwrap();
        assert_eq!(without.flush(LIMIT).await, Err(NotStored::NoStore));
    });
}

#[test]
fn a_shutdown_closes_the_store_despite_a_pending_flush() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Store::open(folder.path().join("a.redb"), Duration::ZERO).unwrap();
    let key = Key::new("color").unwrap();
    block_on(async {
        let (handle, _events) = restore(config("a"), open()).await.unwrap();
        let put = |color| handle.map().put(&key, color);
        put("blue").unwrap();
        let mut flush = std::pin::pin!(handle.flush(LIMIT));
        let flushed = poll_once(&mut flush).await;
        put("red").unwrap();
        handle.shutdown();
        handle.join().await.unwrap();
        let (again, _events) = restore(config("a"), open()).await.unwrap();
        assert_eq!(again.map().get(&key), Some(Value::new("red").unwrap()));
        if flushed.is_none() {
            flush.await.unwrap();
        }
    });
}

#[cfg(unix)]
#[test]
fn a_stopped_node_reports_a_failed_commit() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    block_on(async {
        let store = Store::open(&path, Duration::ZERO).unwrap();
        let (handle, _events) = restore(config("a"), store).await.unwrap();
        handle.flush(LIMIT).await.unwrap();
        std::fs::remove_file(&path).unwrap();
        handle.map().put("color", "blue").unwrap();
        handle.shutdown();
        handle.join().await.unwrap();
        let lost = handle.faults().store.unwrap();
        assert!(lost.contains("removed"), "{lost}");
        let left = handle.leave_and_wait().await;
        assert_eq!(left, Err(LeaveError::Store(CloseError::Removed)));
    });
}

#[test]
fn dropping_the_last_handle_saves_and_closes_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.redb");
    for is_restart in [false, true] {
        let store = Store::open(&path, Duration::from_hours(1)).unwrap();
        let (handle, _) = block_on(restore(config("a"), store)).unwrap();
        assert_eq!(handle.map().get("shape").is_some(), is_restart);
        handle.map().put("color", "blue").unwrap();
        block_on(handle.flush(LIMIT)).unwrap();
        handle.map().put("shape", "round").unwrap();
    }
}
