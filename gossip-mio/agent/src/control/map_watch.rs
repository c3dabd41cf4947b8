//! Turns watches of the shared map into JSON lines.
//!
//! A stalled client holds one page, and shares its large values with the other clients.

use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use gossip_mio::gossip_core::{Key, Node, Value};
use gossip_mio::{Blocking, PageWatch};
use serde::{Serialize, Serializer};
use serde_json::json;

use super::Control;
use crate::api::Timed;
use crate::api::data::{ChangeKind, ChangedEntry, MapLine};
use crate::http::message::Request;
use crate::http::refusal::Refusal;
use crate::output::json::json_line;

/// The size from which clients share a value.
const MIN_SHARED_BYTES: usize = 16 << 10;

/// The interval at which a watch that has not started checks whether it may.
pub(super) const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The large values that are being sent.
#[derive(Debug, Default)]
pub(super) struct SharedValues(Mutex<Vec<(Key, Weak<Value>)>>);

impl SharedValues {
    fn share(&self, key: &Key, value: Value) -> SharedValue {
        if value.len() < MIN_SHARED_BYTES {
            return SharedValue(Arc::new(value));
        }
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        values.retain(|(_, held)| held.strong_count() > 0);
        let of_key = values.iter().filter(|(other, _)| other == key);
        let equal = of_key
            .filter_map(|(_, held)| held.upgrade())
            .find(|held| **held == value);
        SharedValue(equal.unwrap_or_else(|| {
            let value = Arc::new(value);
            values.push((key.clone(), Arc::downgrade(&value)));
            value
        }))
    }
}

struct SharedValue(Arc<Value>);

impl Serialize for SharedValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Value::serialize(&self.0, to)
    }
}

/// The lines of one client's watch.
#[derive(Debug)]
pub(crate) struct MapLines {
    prefix: String,
    pages: Option<Blocking<PageWatch>>,
    /// The empty map of an agent that has just restarted must not replace a client's copy.
    awaits_sync: bool,
    /// Whether the client has no copy to lose.
    allows_cut_off: bool,
}

impl Control {
    /// A line that changes nothing.
    pub(crate) fn empty_map_line() -> Vec<u8> {
        json_line(&Timed::now(
            json!({ "change": "changes", "entries": [], "complete": false }),
        ))
    }
}

impl MapLines {
    pub(super) fn new(request: &Request) -> Result<Self, Refusal> {
        let prefix = request.parameter("prefix").unwrap_or_default();
        Ok(Self {
            awaits_sync: !request.flag("allow_unsynced")?,
            allows_cut_off: request.flag("allow_cut_off")?,
            prefix: prefix.to_owned(),
            pages: None,
        })
    }

    /// Waits at most `timeout` for the next line.
    pub(crate) fn next(
        &mut self,
        control: &Control,
        timeout: Duration,
    ) -> Result<impl Serialize + use<>, RecvTimeoutError> {
        let is_withheld = || match self.allows_cut_off {
            true => !control.handle.read(Node::has_cluster_map),
            false => control.diagnosis.cut_off.withholds_map().is_some(),
        };
        if self.awaits_sync && is_withheld() {
            thread::sleep(SYNC_POLL_INTERVAL.min(timeout));
            return Err(match control.journal.is_over() {
                true => RecvTimeoutError::Disconnected,
                false => RecvTimeoutError::Timeout,
            });
        }
        self.awaits_sync = false;
        let start = || {
            control
                .handle
                .map()
                .watch_pages(&self.prefix)
                .allow_unsynced()
                .into_iter()
        };
        let page = self.pages.get_or_insert_with(start).next_timeout(timeout)?;
        let entry = |(key, value): (Key, Option<Value>)| ChangedEntry {
            value: value.map(|value| control.shared_values.share(&key, value)),
            key,
        };
        Ok(Timed::now(MapLine {
            change: match page.starts_snapshot {
                true => ChangeKind::Snapshot,
                false => ChangeKind::Changes,
            },
            entries: page.entries.into_iter().map(entry).collect(),
            complete: page.is_complete,
        }))
    }
}
