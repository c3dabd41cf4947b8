//! The source of a prefix watch.
//!
//! An item is assembled in steps, each of which copies a bounded amount under the node's lock. A
//! step reads the next page of the prefix, if a snapshot is in progress, and then the keys that
//! changed since the previous step. The item is complete once a step leaves nothing to read, so it
//! shows the map exactly as it was during that step.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;
use core::task::{Poll, Waker};

use super::sources::Source;
use super::state::Host;
use super::waiters::Interest;
use super::waits::Waiter;
use crate::adapter::items::MapUpdate;
use crate::base::key_value::{Key, Value};
use crate::base::logging::log;
use crate::node::{MAX_CHANGED_KEYS, Node};

/// The maximum number of keys, with or without a value, that a step scans for a snapshot.
pub(super) const MAX_KEYS_PER_STEP: usize = 1024;

/// A step stops scanning, and separately stops reading changes, after this many bytes of values.
const MAX_BYTES_PER_STEP: usize = 1 << 20;

/// The source of a `PrefixWatch`.
#[derive(Debug)]
pub struct PrefixSource {
    waiter: Waiter,
    prefix: String,
    /// The key after which the scan continues. `None` if there is nothing to scan.
    cursor: Option<String>,
    /// The snapshot in progress. While there is none, changes accumulate in `changes`.
    snapshot: Option<BTreeMap<Key, Value>>,
    changes: BTreeMap<Key, Option<Value>>,
    /// The bytes of changes that the next step may read. It grows while changes remain, so that the
    /// watch overtakes a writer that keeps replacing large values.
    change_budget: usize,
}

/// What one step read under the lock.
enum Step {
    /// Changes were lost, so a new snapshot is needed.
    Overflowed,
    Read {
        entries: Vec<(Key, Option<Value>)>,
        is_complete: bool,
    },
    Ended,
}

impl Host {
    /// Adds a prefix watch.
    #[must_use]
    pub fn watch_prefix(&self, prefix: &str) -> PrefixSource {
        let waiter = Waiter::new(self, Interest::Item);
        let id = waiter.id().0;
        self.lock().node.add_watch(id, prefix);
        PrefixSource {
            waiter,
            prefix: prefix.into(),
            cursor: Some(String::new()),
            snapshot: Some(BTreeMap::new()),
            changes: BTreeMap::new(),
            change_budget: MAX_BYTES_PER_STEP,
        }
    }
}

impl PrefixSource {
    fn step(&mut self, waker: Option<&Waker>) -> Poll<Step> {
        let id = self.waiter.id().0;
        let is_idle = self.snapshot.is_none() && self.changes.is_empty();
        self.waiter.check(waker, |state| {
            let node = &mut *state.node;
            if node.take_watch_overflow(id) {
                log!(
                    debug,
                    node.logger(),
                    "watch",
                    "resynchronising a prefix watch"
                );
                return Poll::Ready(Step::Overflowed);
            }
            let mut entries = Vec::new();
            let after = self.cursor.take();
            self.cursor = after.and_then(|after| scan(node, &self.prefix, &after, &mut entries));
            let has_read_all = read_changes(node, id, self.change_budget, &mut entries);
            self.change_budget = match has_read_all {
                true => MAX_BYTES_PER_STEP,
                false => self.change_budget.saturating_add(MAX_BYTES_PER_STEP),
            };
            let is_complete = has_read_all && self.cursor.is_none();
            if !is_idle || !entries.is_empty() {
                return Poll::Ready(Step::Read {
                    entries,
                    is_complete,
                });
            }
            match state.has_ended() {
                true => Poll::Ready(Step::Ended),
                false => Poll::Pending,
            }
        })
    }

    fn restart(&mut self) {
        self.cursor = Some(String::new());
        self.snapshot = Some(BTreeMap::new());
        self.changes.clear();
    }

    fn absorb(&mut self, entries: Vec<(Key, Option<Value>)>) {
        let Some(snapshot) = &mut self.snapshot else {
            return self.changes.extend(entries);
        };
        for (key, value) in entries {
            match value {
                Some(value) => snapshot.insert(key, value),
                None => snapshot.remove(&key),
            };
        }
    }
}

impl Source for PrefixSource {
    type Item = MapUpdate;

    fn poll_next(&mut self, waker: Option<&Waker>) -> Poll<Option<MapUpdate>> {
        loop {
            match core::task::ready!(self.step(waker)) {
                Step::Ended => return Poll::Ready(None),
                Step::Overflowed => self.restart(),
                Step::Read {
                    entries,
                    is_complete,
                } => {
                    self.absorb(entries);
                    if is_complete {
                        let changes = MapUpdate::Changes(take(&mut self.changes));
                        let snapshot = self.snapshot.take().map(MapUpdate::Snapshot);
                        return Poll::Ready(Some(snapshot.unwrap_or(changes)));
                    }
                    if self.changes.len() > MAX_CHANGED_KEYS {
                        self.restart();
                    }
                }
            }
            // The executor's other tasks, which may include the node, run between two steps.
            if let Some(waker) = waker {
                waker.wake_by_ref();
                return Poll::Pending;
            }
        }
    }
}

impl Drop for PrefixSource {
    fn drop(&mut self) {
        let id = self.waiter.id().0;
        self.waiter.lock().node.remove_watch(id);
    }
}

/// Reads one page of a prefix. Returns the key after which to continue, if there may be more.
fn scan(
    node: &Node,
    prefix: &str,
    after: &str,
    entries: &mut Vec<(Key, Option<Value>)>,
) -> Option<String> {
    let mut bytes = 0_usize;
    let keys = node.scan_after(prefix, after);
    for (scanned, (key, reading)) in (1..=MAX_KEYS_PER_STEP).zip(keys) {
        if let (Ok(key), Some(reading)) = (Key::new(key), reading) {
            bytes = bytes.saturating_add(reading.value.len());
            entries.push((key, Some(reading.to_value())));
        }
        if scanned == MAX_KEYS_PER_STEP || bytes >= MAX_BYTES_PER_STEP {
            return Some(key.into());
        }
    }
    None
}

/// Reads the changed keys of a watch. Returns whether it has read all of them.
fn read_changes(
    node: &mut Node,
    id: u64,
    budget: usize,
    entries: &mut Vec<(Key, Option<Value>)>,
) -> bool {
    let mut bytes = 0_usize;
    while bytes < budget {
        let Some((key, value)) = node.poll_watch(id) else {
            return true;
        };
        bytes = bytes.saturating_add(value.as_ref().map_or(0, |value| value.as_bytes().len()));
        entries.push((key, value));
    }
    false
}
