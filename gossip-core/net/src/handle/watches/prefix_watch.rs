//! The source of a prefix watch.
//!
//! An item is assembled in steps, each of which copies a bounded amount under the node's lock. A
//! step reads the next page of the prefix, if a snapshot is in progress, and then the keys that
//! changed since the previous step. The item is complete once a step leaves nothing to read, so it
//! shows the map exactly as it was during that step.

use std::collections::BTreeMap;
use std::mem::take;
use std::task::{Poll, Waker};

use gossip_core::hosting::{HostedLifecycle, HostedMap, MAX_CHANGED_KEYS};
use gossip_core::logging::log;
use gossip_core::{Key, Node, Value};

use super::map_watches::MapPage;
use crate::api::items::MapUpdate;
use crate::host::state::Host;
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;

/// The maximum number of keys, with or without a value, that a step scans for a snapshot.
pub(crate) const MAX_KEYS_PER_STEP: usize = 1024;

/// A step stops scanning, and separately stops reading changes, after this many bytes of entries.
const MAX_BYTES_PER_STEP: usize = 1 << 20;

/// The same for a watch that yields every step as a page.
const MAX_BYTES_PER_PAGE: usize = 16 << 10;

/// The approximate memory of an entry, besides its key and value.
const ENTRY_OVERHEAD: usize = 64;

/// The source of a `MapWatch` or a `PageWatch`.
#[derive(Debug)]
pub(crate) struct PrefixSource {
    pub(crate) waiter: Waiter,
    prefix: String,
    /// The key after which the scan continues. `None` if there is nothing to scan.
    cursor: Option<String>,
    /// The snapshot in progress. While there is none, changes accumulate in `changes`.
    snapshot: Option<BTreeMap<Key, Value>>,
    changes: BTreeMap<Key, Option<Value>>,
    /// The bytes of changes that the last step read, if it left some. The next step may read that
    /// much more, so that the watch overtakes a writer that keeps replacing large values.
    extra_budget: usize,
    /// Whether the last step left nothing to read.
    is_idle: bool,
    /// Whether the watch no longer waits for the cluster's map.
    pub(crate) has_begun: bool,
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
    pub(crate) fn watch_prefix(&self, prefix: &str) -> PrefixSource {
        let waiter = Waiter::new(self, Interest::Item);
        let id = waiter.id().0;
        self.lock().node.add_watch(id, prefix);
        PrefixSource {
            waiter,
            prefix: prefix.into(),
            cursor: Some(String::new()),
            snapshot: Some(BTreeMap::new()),
            changes: BTreeMap::new(),
            extra_budget: 0,
            is_idle: false,
            has_begun: false,
        }
    }
}

impl PrefixSource {
    fn step(&mut self, waker: &Waker, budget: usize) -> Poll<Step> {
        let id = self.waiter.id().0;
        let is_idle = self.is_idle;
        self.waiter.check(waker, |state| {
            self.has_begun = self.has_begun || state.may_begin_watch();
            if !self.has_begun && state.has_ended() {
                return Poll::Ready(Step::Ended);
            }
            if !self.has_begun {
                return Poll::Pending;
            }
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
            self.cursor =
                after.and_then(|after| scan(node, &self.prefix, &after, budget, &mut entries));
            let budget = budget.saturating_add(self.extra_budget);
            let bytes = read_changes(node, id, budget, &mut entries);
            let has_read_all = bytes < budget;
            self.extra_budget = if has_read_all { 0 } else { bytes };
            let is_complete = has_read_all && self.cursor.is_none();
            self.is_idle = is_complete;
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

    /// Yields one step instead of assembling an item. A source is polled in only one of these ways.
    pub(crate) fn poll_page(&mut self, waker: &Waker) -> Poll<Option<MapPage>> {
        match std::task::ready!(self.step(waker, MAX_BYTES_PER_PAGE)) {
            Step::Ended => Poll::Ready(None),
            Step::Overflowed => {
                self.restart();
                waker.wake_by_ref();
                Poll::Pending
            }
            Step::Read {
                entries,
                is_complete,
            } => Poll::Ready(Some(MapPage {
                starts_snapshot: self.snapshot.take().is_some(),
                entries,
                is_complete,
            })),
        }
    }

    /// Discards everything unread, and returns whether there was anything.
    pub(crate) fn mark_seen(&mut self) -> bool {
        let id = self.waiter.id().0;
        let mut state = self.waiter.lock();
        let node = &mut *state.node;
        let has_changed = node.take_watch_overflow(id) || node.poll_watch(id).is_some();
        if has_changed {
            node.remove_watch(id);
            node.add_watch(id, &self.prefix);
        }
        (self.cursor, self.snapshot, self.extra_budget) = (None, None, 0);
        !std::mem::replace(&mut self.is_idle, true) || has_changed
    }

    pub(crate) fn restart(&mut self) {
        self.is_idle = false;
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

impl PrefixSource {
    pub(crate) fn poll_next(&mut self, waker: &Waker) -> Poll<Option<MapUpdate>> {
        match std::task::ready!(self.step(waker, MAX_BYTES_PER_STEP)) {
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
        waker.wake_by_ref();
        Poll::Pending
    }
}

impl Drop for PrefixSource {
    fn drop(&mut self) {
        let id = self.waiter.id().0;
        self.waiter.host().clean_up(move |state| {
            state.node.remove_watch(id);
        });
    }
}

/// Reads one page of a prefix. Returns the key after which to continue, if there may be more.
fn scan(
    node: &Node,
    prefix: &str,
    after: &str,
    budget: usize,
    entries: &mut Vec<(Key, Option<Value>)>,
) -> Option<String> {
    let mut bytes = 0_usize;
    let keys = node.scan_after(prefix, after);
    for (scanned, (key, reading)) in (1..=MAX_KEYS_PER_STEP).zip(keys) {
        if let (Ok(key), Some(reading)) = (Key::new(key), reading) {
            bytes = bytes.saturating_add(entry_bytes(&key, reading.value.len()));
            entries.push((key, Some(reading.to_value())));
        }
        if scanned == MAX_KEYS_PER_STEP || bytes >= budget {
            return Some(key.into());
        }
    }
    None
}

/// Reads the changed keys of a watch. Returns their size, which is below `budget` if none is left.
fn read_changes(
    node: &mut Node,
    id: u64,
    budget: usize,
    entries: &mut Vec<(Key, Option<Value>)>,
) -> usize {
    let mut bytes = 0_usize;
    while bytes < budget {
        let Some((key, value)) = node.poll_watch(id) else {
            break;
        };
        bytes = bytes.saturating_add(entry_bytes(&key, value.as_ref().map_or(0, Value::len)));
        entries.push((key, value));
    }
    bytes
}

fn entry_bytes(key: &Key, value_bytes: usize) -> usize {
    ENTRY_OVERHEAD
        .saturating_add(key.as_str().len())
        .saturating_add(value_bytes)
}
