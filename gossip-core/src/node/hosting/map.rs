//! Reads of the shared map, and watches of its prefixes.

use crate::base::key_value::{Key, Value};
use crate::base::time::{Instant, UnixTime};
use crate::context::Timer;
use crate::model::replica::{KeyCopy, ListingPage, Reading};
use crate::node::machine::Node;

/// Reads of the shared map, and watches of its prefixes.
pub trait HostedMap {
    /// As [`Node::get`]. Text that is not a valid key has no value, so it needs no validation.
    fn get_str(&self, key: &str) -> Option<Reading<'_>>;

    /// The number of keys in the map, including deleted ones.
    fn held_keys(&self) -> usize;

    /// When a timer next hides expired values. `None` if time alone cannot change a map read.
    fn next_expiry_check(&self) -> Option<Instant>;

    /// What [`Node::expiry_time`] will be at `now`.
    fn expiry_time_at(&self, now: Instant) -> UnixTime;

    /// Changes whenever a delta or an atomic batch is applied.
    fn bulk_revision(&self) -> (u64, u64);

    /// Whether any value is stored under a key, visible or not.
    fn holds_value(&self, key: &Key) -> bool;

    /// As [`Node::entries_after`], and also keys in between that have no value, except most
    /// deleted ones.
    fn scan_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a str, Option<Reading<'a>>)> + 'a;

    /// A hash of the writes that give the shared map's keys their values. It is equal on converged
    /// nodes, once both have erased the values that have expired. Unlike [`Node::map_hash`], it
    /// does not change with member state. O(1).
    fn shared_keys_hash(&self) -> u64;

    /// Starts to collect the keys that change under a prefix.
    fn add_watch(&mut self, id: u64, prefix: &str);

    /// Ends a watch.
    fn remove_watch(&mut self, id: u64);

    /// Whether [`Self::pop_due_watch`] has a watch.
    fn has_due_watch(&self) -> bool;

    /// Takes a watch that has changed since its watcher found it unchanged.
    fn pop_due_watch(&mut self) -> Option<u64>;

    /// Whether a watch has lost changes since the last call.
    fn take_watch_overflow(&mut self, id: u64) -> bool;

    /// Takes one changed key of a watch, with its current value.
    fn poll_watch(&mut self, id: u64) -> Option<(Key, Option<Value>)>;

    /// Copies a key with all its values. `None` if it has none.
    fn copy_key(&self, key: &str) -> Option<KeyCopy>;

    /// Begins to list a prefix as it is now. Returns `false` while a delta has yet to commit: try
    /// again after the node's next input.
    ///
    /// A listing saves the keys that change before it has read them. If all listings together
    /// exceed `max_saved_bytes`, the largest is given up.
    fn begin_listing(&mut self, id: u64, prefix: &str, max_saved_bytes: usize) -> bool;

    /// Reads the next page of a listing. It ends after `max_keys` keys, or with the key that takes
    /// it to `max_bytes`. `None` if the listing was given up.
    fn read_listing(&mut self, id: u64, max_keys: usize, max_bytes: usize) -> Option<ListingPage>;

    /// Ends a listing.
    fn end_listing(&mut self, id: u64);
}

impl HostedMap for Node {
    fn get_str(&self, key: &str) -> Option<Reading<'_>> {
        self.shared_map.map().get(key.as_bytes())
    }

    fn held_keys(&self) -> usize {
        self.shared_map.map().keys()
    }

    fn next_expiry_check(&self) -> Option<Instant> {
        self.shared_map.map().next_expiry()?;
        self.effects.timers.get(Timer::Expiry)
    }

    fn expiry_time_at(&self, now: Instant) -> UnixTime {
        self.shared_map.expiry_time(&self.env, now)
    }

    fn bulk_revision(&self) -> (u64, u64) {
        let deltas = self.effects.metrics.map_deltas_applied;
        (deltas, self.shared_map.map().atomic_batches())
    }

    fn holds_value(&self, key: &Key) -> bool {
        Self::holds_value(self, key)
    }

    fn scan_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a str, Option<Reading<'a>>)> + 'a {
        let map = self.shared_map.map();
        map.scan_after(prefix.as_bytes(), after.as_bytes())
    }

    fn shared_keys_hash(&self) -> u64 {
        Self::shared_keys_hash(self)
    }

    fn add_watch(&mut self, id: u64, prefix: &str) {
        self.shared_map.map_mut().add_watch(id, prefix);
    }

    fn remove_watch(&mut self, id: u64) {
        self.shared_map.map_mut().remove_watch(id);
    }

    fn has_due_watch(&self) -> bool {
        self.shared_map.map().has_due_watch()
    }

    fn pop_due_watch(&mut self) -> Option<u64> {
        self.shared_map.map_mut().pop_due_watch()
    }

    fn take_watch_overflow(&mut self, id: u64) -> bool {
        self.shared_map.map_mut().take_watch_overflow(id)
    }

    fn poll_watch(&mut self, id: u64) -> Option<(Key, Option<Value>)> {
        self.shared_map.map_mut().poll_watch(id)
    }

    fn copy_key(&self, key: &str) -> Option<KeyCopy> {
        self.shared_map.map().copy_key(key)
    }

    fn begin_listing(&mut self, id: u64, prefix: &str, max_saved_bytes: usize) -> bool {
        let map = self.shared_map.map_mut();
        map.begin_listing(id, prefix, max_saved_bytes)
    }

    fn read_listing(&mut self, id: u64, max_keys: usize, max_bytes: usize) -> Option<ListingPage> {
        let map = self.shared_map.map_mut();
        map.read_listing(id, max_keys, max_bytes)
    }

    fn end_listing(&mut self, id: u64) {
        self.shared_map.map_mut().end_listing(id);
    }
}
