//! Access to the shared map and its counters by string keys.

use alloc::vec::Vec;

use super::state::Host;
use crate::adapter::write_error::WriteError;
use crate::api::command::Command;
use crate::base::key_value::{Key, KeyError, Value};

/// The shared map with strings as keys, returned by `Handle::map`.
///
/// Writes report a string that is not a valid [`Key`]. Reads find no value under it. For counters,
/// use `Handle::counter`.
#[derive(Clone, Copy, Debug)]
pub struct MapView<'a> {
    host: &'a Host,
}

impl<'a> MapView<'a> {
    /// For `Handle::map`. Not covered by the compatibility promise.
    #[doc(hidden)]
    pub const fn new(host: &'a Host) -> Self {
        Self { host }
    }

    /// The value of a key, in this node's view. For a counter, it is the total.
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<Value> {
        let key = key.as_ref();
        self.host
            .read_map(|node| Some(node.get_str(key)?.to_value()))
    }

    /// Writes a key, with last-write-wins and no TTL.
    ///
    /// # Errors
    /// [`WriteError`] if the key or value is invalid, or the node rejects the write.
    #[doc(alias = "set", alias = "insert")]
    pub fn put(&self, key: impl AsRef<str>, value: impl Into<Vec<u8>>) -> Result<(), WriteError> {
        let put = Command::put(Key::new(key.as_ref())?, Value::new(value)?);
        Ok(self.host.command(put)?)
    }

    /// Deletes a key, and returns whether this node held a value for it. A write that this node has
    /// not received yet is unaffected.
    ///
    /// # Errors
    /// As [`MapView::put`].
    #[doc(alias = "remove")]
    pub fn delete(&self, key: impl AsRef<str>) -> Result<bool, WriteError> {
        Ok(self.host.delete(Key::new(key.as_ref())?)?)
    }
}

/// A counter in the shared map, returned by `Handle::counter`. Concurrent increments on different
/// nodes all count. See [`Command::Add`].
#[derive(Clone, Debug)]
#[doc(alias = "PnCounter")]
pub struct Counter<'a> {
    host: &'a Host,
    key: Result<Key, KeyError>,
}

impl<'a> Counter<'a> {
    /// For `Handle::counter`. Not covered by the compatibility promise.
    #[doc(hidden)]
    pub fn new(host: &'a Host, key: &str) -> Self {
        let key = Key::new(key);
        Self { host, key }
    }

    /// Adds to the counter. A negative number subtracts.
    ///
    /// # Errors
    /// [`WriteError`] if the counter's key is invalid, or the node rejects the write.
    #[doc(alias = "add", alias = "decrement")]
    pub fn increment(&self, by: i64) -> Result<(), WriteError> {
        let key = self.key.clone()?;
        Ok(self.host.command(Command::Add { key, by })?)
    }

    /// The total in this node's view. 0 if nothing was added, or if the key is not a counter.
    #[must_use]
    #[doc(alias = "count", alias = "value")]
    pub fn get(&self) -> i64 {
        let count = |key| self.host.read_map(|node| node.count(key));
        self.key.as_ref().map_or(0, count)
    }
}
