//! Rebuilds the `map_changed` events that a rule lost in a gap.

use std::collections::BTreeMap;
use std::{iter, mem};

use gossip_mio::gossip_core::{Key, Node, NodeId, Stamp, Value};
use gossip_mio::{Handle, PageWatch};
use serde_json::json;

use crate::output::map::{describe_change, name_of};
use crate::output::report::{Line, Tone};

/// The number of entries that are copied under the node's lock at once.
const KEYS_PER_READ: usize = 64;

/// The keys under a rule's prefix, as its events have reported them.
#[derive(Debug)]
pub(super) struct KnownKeys {
    pub(super) prefix: String,
    handle: Handle,
    watch: PageWatch,
    values: BTreeMap<Key, Value>,
    /// Whether an event came since the last gap. It can be older than what `recover` read.
    has_events: bool,
}

impl KnownKeys {
    pub(super) fn new(handle: &Handle, prefix: &str) -> Self {
        let values = scan(handle, prefix).map(|(key, value, ..)| (key, value));
        Self {
            prefix: prefix.to_owned(),
            handle: handle.clone(),
            watch: handle.map().watch_pages(prefix).allow_unsynced(),
            values: values.collect(),
            has_events: false,
        }
    }

    pub(super) fn record(&mut self, key: &Key, value: Option<&Value>) {
        if key.as_str().starts_with(&self.prefix) {
            self.has_events = true;
            match value {
                Some(value) => self.values.insert(key.clone(), value.clone()),
                None => self.values.remove(key),
            };
        }
    }

    /// Whether a key may have changed since the previous call.
    pub(super) fn take_changes(&mut self) -> bool {
        self.watch.mark_seen() | mem::take(&mut self.has_events)
    }

    /// Emits an event for each key that differs from the map.
    pub(super) fn recover(&mut self, mut emit: impl FnMut(&Key, Line)) {
        let mut before = mem::take(&mut self.values);
        for (key, new, writer, stamp) in scan(&self.handle, &self.prefix) {
            let old = before.remove(&key);
            if old.as_ref() != Some(&new) {
                let line = change(&key, old.as_ref(), Some(&new))
                    .about(writer, self.handle.read(|node| name_of(node, writer)))
                    .with("writer", json!(writer))
                    .with("stamp", json!(stamp));
                emit(&key, line);
            }
            self.values.insert(key, new);
        }
        for (key, old) in before {
            let unknown = ["id", "name", "writer", "stamp"].into_iter();
            let line = change(&key, Some(&old), None);
            emit(&key, unknown.fold(line, |line, field| line.with(field, "")));
        }
    }
}

fn change(key: &Key, old: Option<&Value>, new: Option<&Value>) -> Line {
    Line::new("map_changed", "map", Tone::Plain)
        .with_details(describe_change(key, old, new))
        .with("key", key.as_str())
        .with("old", json!(old))
        .with("new", json!(new))
}

fn scan(handle: &Handle, prefix: &str) -> impl Iterator<Item = (Key, Value, NodeId, Stamp)> {
    let mut after = String::new();
    let pages = iter::from_fn(move || {
        let page: Vec<_> = handle.read(|node: &Node| {
            let entries = node.entries_after(prefix, &after).filter_map(|(key, it)| {
                Some((Key::new(key).ok()?, it.to_value(), it.writer.id, it.stamp))
            });
            entries.take(KEYS_PER_READ).collect()
        });
        after = page.last()?.0.to_string();
        Some(page)
    });
    pages.flatten()
}
