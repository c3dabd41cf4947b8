//! Access to the shared map and its counters by string keys.

use std::time::Duration;

#[cfg(feature = "json")]
use gossip_core::JsonError;
use gossip_core::hosting::HostedMap;
use gossip_core::{Command, Key, KeyError, Policy, Value};
#[cfg(feature = "json")]
use serde::Serialize;
#[cfg(feature = "json")]
use serde::de::DeserializeOwned;

use super::paging::read_page;
use super::shared_set::SharedSet;
use crate::api::write_error::WriteError;
#[cfg(feature = "json")]
use crate::handle::watches::json_watch::JsonSource;
#[cfg(feature = "json")]
use crate::handle::watches::map_watches::JsonWatch;
use crate::handle::watches::map_watches::{MapWatch, PageWatch};
use crate::host::state::Host;

const fn put_with_ttl(key: Key, value: Value, ttl: Duration) -> Command {
    Command::Put {
        key,
        value,
        policy: Policy::LastWriteWins,
        lifetime: Some(ttl),
    }
}

/// The shared map with strings as keys, returned by `Handle::map`.
///
/// No method waits for the network, and reads from several threads run in parallel. Writes fail
/// with a [`WriteError`], which includes a string that is not a valid [`Key`]. Reads find no value
/// under such a string.
///
/// ```
/// # use gossip_net::{Builder, Config, transport::MemoryNetwork};
/// # let address = "10.0.0.1:7946".parse()?;
/// # let transport = MemoryNetwork::new().bind(address)?;
/// # let builder = Builder::new(Config::new("a", address)).transport(transport);
/// # let (node, _events, _event_loop) = builder.start()?;
/// let map = node.map();
/// map.put("color", "blue")?;
/// assert_eq!(map.get("color").unwrap(), "blue");
/// map.delete("color")?;
/// assert_eq!(map.get("color"), None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct MapView<'a> {
    host: &'a Host,
}

impl<'a> MapView<'a> {
    /// For `Handle::map`. Not covered by the compatibility promise.
    pub(crate) const fn new(host: &'a Host) -> Self {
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

    /// Writes a key that expires after `ttl`, with last-write-wins. Write it again to renew it.
    ///
    /// # Errors
    /// As [`MapView::put`].
    pub fn put_with_ttl(
        &self,
        key: impl AsRef<str>,
        value: impl Into<Vec<u8>>,
        ttl: Duration,
    ) -> Result<(), WriteError> {
        let put = put_with_ttl(Key::new(key.as_ref())?, Value::new(value)?, ttl);
        Ok(self.host.command(put)?)
    }

    /// The time until the value of a key expires. `None` if the key has no value or the value has
    /// no TTL.
    #[must_use]
    pub fn ttl(&self, key: impl AsRef<str>) -> Option<Duration> {
        self.host.ttl(&Key::new(key.as_ref()).ok()?)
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

    /// Whether a key was deleted or has expired, as opposed to never written. See
    /// [`Node::is_deleted`](gossip_core::Node::is_deleted).
    #[must_use]
    pub fn is_deleted(&self, key: impl AsRef<str>) -> bool {
        Key::new(key.as_ref()).is_ok_and(|key| self.host.read_map(|node| node.is_deleted(&key)))
    }

    /// The values of several keys at one instant, in the order of `keys`.
    #[must_use]
    #[doc(alias = "mget")]
    pub fn get_many(&self, keys: &[impl AsRef<str>]) -> Vec<Option<Value>> {
        let keys: Vec<&str> = keys.iter().map(AsRef::as_ref).collect();
        self.host.read_map(|node| {
            let get = |key| Some(node.get_str(key)?.to_value());
            keys.into_iter().map(get).collect()
        })
    }

    /// The entries whose keys start with `prefix`, in key order and at one instant.
    ///
    /// A large prefix is copied in steps, between which the node runs. The call still occupies its
    /// thread, so use [`MapView::page`] on a thread that the node shares.
    #[must_use]
    #[doc(alias = "list", alias = "scan")]
    pub fn entries(&self, prefix: impl AsRef<str>) -> Vec<(Key, Value)> {
        self.host.list(prefix.as_ref())
    }

    /// The first `limit` entries whose keys start with `prefix` and sort after `after`.
    ///
    /// Pass `""` for the first page, and the last key of a page for the next one. Concurrent
    /// writes may or may not be included.
    #[must_use]
    pub fn page(
        &self,
        prefix: impl AsRef<str>,
        after: impl AsRef<str>,
        limit: usize,
    ) -> Vec<(Key, Value)> {
        read_page(
            |view| self.host.read_map(view),
            (prefix.as_ref(), after.as_ref()),
            limit,
            |_, key, reading| Some((Key::new(key).ok()?, reading.to_value())),
        )
    }

    /// Watches the keys that start with `prefix`, or all keys if it is empty.
    ///
    /// The watch yields a [snapshot](crate::MapUpdate::Snapshot), then the
    /// [changes](crate::MapUpdate::Changes) since the previous item, including TTL expiry.
    /// Each item brings the consumer to a state that the map had at one instant. A key that is
    /// written repeatedly between two items appears once, with its latest value.
    ///
    /// The first snapshot waits until the node [has its cluster's map](gossip_core::Node::has_cluster_map).
    /// If the node stops before that, the watch ends without an item.
    ///
    /// If more than 4,096 keys under the prefix change between two items, the next item is a new
    /// snapshot. Snapshots are read in pages, so a large one does not stall the node.
    #[must_use]
    #[doc(alias = "watch")]
    pub fn watch_prefix(&self, prefix: impl AsRef<str>) -> MapWatch {
        MapWatch(self.host.watch_prefix(prefix.as_ref()))
    }

    /// Like [`MapView::watch_prefix`], but never holds a whole snapshot. Use it to forward a watch
    /// to many or slow clients.
    ///
    /// A page has about 16 KiB of a snapshot and 16 KiB of changes, rounded up to whole values.
    /// While changes remain unread, each page may exceed the previous one by as much, up to 4,096
    /// changed keys, so that the watch catches up with a busy writer.
    #[must_use]
    pub fn watch_pages(&self, prefix: impl AsRef<str>) -> PageWatch {
        PageWatch(self.host.watch_prefix(prefix.as_ref()))
    }

    /// The counter under a key: `counter("hits").increment(1)`. A counter needs no creation, and
    /// starts at 0.
    #[must_use]
    pub fn counter(&self, key: impl AsRef<str>) -> Counter<'a> {
        Counter::new(self.host, key.as_ref())
    }

    /// The add-wins set with this name. A set needs no creation, and is empty until a node inserts
    /// an element. The name must not be empty or contain `#`.
    #[must_use]
    pub fn shared_set(&self, name: impl AsRef<str>) -> SharedSet<'a> {
        SharedSet::new(self.host, name.as_ref())
    }
}

/// JSON documents. [`JsonError`] adds the failures of encoding and decoding to those of a write.
#[cfg(feature = "json")]
impl MapView<'_> {
    /// Writes a document as JSON, with last-write-wins and no TTL.
    ///
    /// # Errors
    /// As [`Value::from_json`] and [`MapView::put`].
    #[doc(alias = "set_json")]
    pub fn put_json<T: Serialize + ?Sized>(
        &self,
        key: impl AsRef<str>,
        document: &T,
    ) -> Result<(), JsonError> {
        let put = Command::put(Key::new(key.as_ref())?, Value::from_json(document)?);
        Ok(self.host.command(put)?)
    }

    /// Writes a document that expires after `ttl`, like [`MapView::put_with_ttl`].
    ///
    /// # Errors
    /// As [`MapView::put_json`].
    pub fn put_json_with_ttl<T: Serialize + ?Sized>(
        &self,
        key: impl AsRef<str>,
        document: &T,
        ttl: Duration,
    ) -> Result<(), JsonError> {
        let put = put_with_ttl(Key::new(key.as_ref())?, Value::from_json(document)?, ttl);
        Ok(self.host.command(put)?)
    }

    /// Reads a key as JSON. `None` if it has no value.
    ///
    /// # Errors
    /// [`JsonError`] if the key is invalid, or its value does not decode as `T`.
    pub fn get_json<T: DeserializeOwned>(
        &self,
        key: impl AsRef<str>,
    ) -> Result<Option<T>, JsonError> {
        let value = self.get(Key::new(key.as_ref())?);
        value.map(|value| value.parse_json()).transpose()
    }

    /// Watches a document: yields the current result of [`MapView::get_json`], and then the latest
    /// one whenever the value differs. A slow consumer skips intermediate values. The first item
    /// waits until the node [has its cluster's map](gossip_core::Node::has_cluster_map).
    ///
    /// A value that does not decode yields an error, and the watch continues. An invalid key yields
    /// an error, and the watch ends.
    #[must_use]
    pub fn watch_json<T: DeserializeOwned>(&self, key: impl AsRef<str>) -> JsonWatch<T> {
        JsonWatch(JsonSource::new(self.host, key.as_ref()))
    }
}

/// A counter in the shared map, returned by [`MapView::counter`]. Concurrent increments on different
/// nodes all count. See [`Command::Add`].
#[derive(Clone, Debug)]
#[doc(alias = "PnCounter")]
pub struct Counter<'a> {
    host: &'a Host,
    key: Result<Key, KeyError>,
}

impl<'a> Counter<'a> {
    fn new(host: &'a Host, key: &str) -> Self {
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

    /// Adds to the counter. If that creates it, it expires after `ttl`, and later increments do not
    /// extend that. See [`Command::AddWithTtl`].
    ///
    /// # Errors
    /// [`WriteError`] if the counter's key is invalid, or the node rejects the write. It does so
    /// if the counter exists without a TTL.
    #[doc(alias = "rate_limit", alias = "expire")]
    pub fn increment_with_ttl(&self, by: i64, ttl: Duration) -> Result<(), WriteError> {
        let key = self.key.clone()?;
        Ok(self.host.command(Command::add_with_ttl(key, by, ttl))?)
    }

    /// The total in this node's view. 0 if nothing was added, or if the key is not a counter.
    #[must_use]
    #[doc(alias = "count", alias = "value")]
    pub fn get(&self) -> i64 {
        let count = |key| self.host.read_map(|node| node.count(key));
        self.key.as_ref().map_or(0, count)
    }
}
