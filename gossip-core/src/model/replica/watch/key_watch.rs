//! The replica's side of [prefix watches](super::watch_set).
#![cfg_attr(
    not(feature = "unstable-hosting"),
    allow(dead_code, reason = "only adapters create watches")
)]

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::change_queue::MAX_LARGE_CHANGE_BYTES;
use crate::base::key_value::{Key, Value};
use crate::model::replica::map::Map;

/// A watched key with its value before an operation that may change it.
pub(crate) struct Before(Key, Option<Value>);

impl Map {
    /// Starts to track the keys with a prefix.
    pub(crate) fn add_watch(&mut self, id: u64, prefix: &str) {
        self.watches.add(id, prefix);
        if self.merge.is_some() {
            // The keys that the delta has touched so far are unknown.
            self.watches.stage_all(id);
        }
    }

    pub(crate) fn remove_watch(&mut self, id: u64) {
        self.watches.remove(id);
    }

    /// Whether [`Map::pop_due_watch`] has a watch.
    pub(crate) fn has_due_watch(&self) -> bool {
        self.watches.has_due()
    }

    /// Takes a watch that has changed since its watcher found it unchanged.
    pub(crate) fn pop_due_watch(&mut self) -> Option<u64> {
        self.watches.pop_due()
    }

    /// Whether a watch has lost changes since the last call.
    pub(crate) fn take_watch_overflow(&mut self, id: u64) -> bool {
        self.watches.take_overflow(id)
    }

    /// Takes one changed key of a watch, with its current value.
    pub(crate) fn poll_watch(&mut self, id: u64) -> Option<(Key, Option<Value>)> {
        let key = self.watches.pop(id)?;
        let value = self.watched_value(key.as_str().as_bytes());
        Some((key, value))
    }

    /// The value of a key, which is its total if it is a counter.
    fn watched_value(&self, key: &[u8]) -> Option<Value> {
        self.get(key).map(|reading| reading.to_value())
    }

    /// Reads a key before an operation, if it is watched.
    pub(in crate::model::replica) fn before_change(&self, key: &[u8]) -> Option<Before> {
        Some(Before(self.watches.covered(key)?, self.watched_value(key)))
    }

    /// As [`Map::before_change`], for several keys. Large values beyond what one step may copy are
    /// marked as changed without a comparison.
    pub(in crate::model::replica) fn before_changes(
        &mut self,
        keys: &BTreeSet<Key>,
    ) -> Vec<Before> {
        let (mut before, mut copied) = (Vec::new(), 0_usize);
        for key in keys {
            let text = key.as_str().as_bytes();
            let bytes = self
                .first_of(text)
                .map_or(0, |first| self.large_bytes_of(first));
            copied = copied.saturating_add(bytes);
            match bytes > 0 && copied > MAX_LARGE_CHANGE_BYTES {
                true => self.watches.mark(key),
                false => before.extend(self.before_change(text)),
            }
        }
        before
    }

    /// Marks the keys that read differently after an operation.
    pub(in crate::model::replica) fn after_change(
        &mut self,
        before: impl IntoIterator<Item = Before>,
    ) {
        for Before(key, old) in before {
            let new = self.watched_value(key.as_str().as_bytes());
            let total = |value: &Option<Value>| value.as_ref().and_then(Value::as_counter);
            if new != old || total(&new) != total(&old) {
                self.watches.mark(&key);
            }
        }
    }
}
