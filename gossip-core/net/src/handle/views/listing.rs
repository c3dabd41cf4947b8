//! Listing a prefix at one instant, without holding the node's lock for long.
//!
//! A small prefix is copied at once. A large one is read through a watch, which catches up with the
//! writes that are made between its steps.

use std::task::{Poll, Waker};

use gossip_core::hosting::HostedMap;
use gossip_core::{Key, Node, Value};

use crate::api::reads::entries;
use crate::host::state::Host;

/// The number of keys, with or without a value, up to which a prefix is small.
const MAX_LISTED_AT_ONCE: usize = 4096;

/// The same limit for the bytes of its values.
const MAX_BYTES_LISTED_AT_ONCE: usize = 4 << 20;

/// How often a listing may start over because too many of its keys have changed at once.
const MAX_LISTING_ATTEMPTS: u32 = 4;

fn list_small(node: &Node, prefix: &str) -> Option<Vec<(Key, Value)>> {
    let (mut entries, mut bytes) = (Vec::new(), 0_usize);
    for (scanned, (key, reading)) in node.scan_after(prefix, "").enumerate() {
        if scanned >= MAX_LISTED_AT_ONCE || bytes > MAX_BYTES_LISTED_AT_ONCE {
            return None;
        }
        if let Some(reading) = reading
            && let Ok(key) = Key::new(key)
        {
            bytes = bytes.saturating_add(reading.value.len());
            entries.push((key, reading.to_value()));
        }
    }
    Some(entries)
}

/// Sorts updates by key, and keeps the last one of each key if that has a value.
fn latest_values(mut updates: Vec<(Key, Option<Value>)>) -> Vec<(Key, Value)> {
    // Without concurrent writes they are in order. A stable sort would allocate all the same.
    if !updates.is_sorted_by(|(a, _), (b, _)| a < b) {
        updates.sort_by(|(a, _), (b, _)| a.cmp(b));
        updates.dedup_by(|(key, later), (kept, value)| {
            let is_repeated = key == kept;
            if is_repeated {
                *value = later.take();
            }
            is_repeated
        });
    }
    let updates = updates.into_iter();
    updates
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

impl Host {
    /// The entries whose keys start with `prefix`, in key order and at one instant.
    pub(crate) fn list(&self, prefix: &str) -> Vec<(Key, Value)> {
        self.read_map(|node| list_small(node, prefix))
            .or_else(|| self.list_in_steps(prefix))
            .unwrap_or_else(|| self.read_map(|node| entries(node, prefix)))
    }

    fn list_in_steps(&self, prefix: &str) -> Option<Vec<(Key, Value)>> {
        let mut watch = self.watch_prefix(prefix);
        watch.has_begun = true;
        let mut updates = Vec::new();
        let mut attempts = 1;
        while attempts <= MAX_LISTING_ATTEMPTS {
            // Until its snapshot is complete, a watch is pending only if it starts over.
            let Poll::Ready(page) = watch.poll_page(Waker::noop()) else {
                updates.clear();
                attempts = attempts.saturating_add(1);
                continue;
            };
            let page = page?;
            updates.extend(page.entries);
            if page.is_complete {
                return Some(latest_values(updates));
            }
            self.give_way();
        }
        None
    }
}
