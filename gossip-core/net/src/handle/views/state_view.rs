//! Access to member state through a handle.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
#[cfg(feature = "json")]
use gossip_core::JsonError;
use gossip_core::member_state::{StateSnapshot, StateUpdate};
use gossip_core::{AtomicBatch, Command, Key, NodeId, Value};
#[cfg(feature = "json")]
use serde::Serialize;
#[cfg(feature = "json")]
use serde::de::DeserializeOwned;

use crate::api::items::MemberFilter;
use crate::api::write_error::WriteError;
use crate::handle::watches::blocking::iterable;
use crate::handle::watches::member_state_watch::MemberStateWatch;
use crate::host::state::Host;
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, poll_item};

/// The [state of the members](gossip_core::member_state), returned by `Handle::member_state`.
///
/// Writes change this node's state, and reads cover all members. No method waits for the network.
#[derive(Clone, Copy, Debug)]
#[doc(alias = "NodeState")]
pub struct StateView<'a> {
    host: &'a Host,
}

impl<'a> StateView<'a> {
    /// For `Handle::member_state`. Not covered by the compatibility promise.
    pub(crate) const fn new(host: &'a Host) -> Self {
        Self { host }
    }

    /// Writes a key without a TTL. Sends nothing if the key already has this value and no TTL.
    ///
    /// # Errors
    /// [`WriteError`] if the key or value is invalid, or as [`StateView::apply`].
    #[doc(alias = "set")]
    pub fn put(&self, key: impl AsRef<str>, value: impl Into<Vec<u8>>) -> Result<(), WriteError> {
        self.apply(AtomicBatch::new().put(Key::new(key.as_ref())?, Value::new(value)?))
    }

    /// Writes a key that expires after `ttl`. Write it again to renew it.
    ///
    /// # Errors
    /// As [`StateView::put`].
    #[doc(alias = "set_with_ttl")]
    pub fn put_with_ttl(
        &self,
        key: impl AsRef<str>,
        value: impl Into<Vec<u8>>,
        ttl: Duration,
    ) -> Result<(), WriteError> {
        let (key, value) = (Key::new(key.as_ref())?, Value::new(value)?);
        self.apply(AtomicBatch::new().put_with_ttl(key, value, ttl))
    }

    /// Deletes a key. It is no error if the key has no value.
    ///
    /// # Errors
    /// As [`StateView::put`].
    pub fn delete(&self, key: impl AsRef<str>) -> Result<(), WriteError> {
        self.apply(AtomicBatch::new().delete(Key::new(key.as_ref())?))
    }

    /// Applies several puts and deletes, which every reader sees together.
    ///
    /// # Errors
    /// [`WriteError`] if the node rejects [`Command::UpdateState`]. Nothing is written then.
    pub fn apply(&self, batch: AtomicBatch) -> Result<(), WriteError> {
        Ok(self.host.command(Command::update_state(batch))?)
    }

    /// The value of a key in one member's state.
    #[must_use]
    pub fn get(&self, owner: NodeId, key: impl AsRef<str>) -> Option<Value> {
        let key = key.as_ref();
        (self.host).read_map(|node| Some(node.member(owner)?.state(key)?.to_value()))
    }

    /// The keys that start with `prefix` in one member's state, at one instant. `None` if there is
    /// no such member.
    #[must_use]
    pub fn entries_of(&self, owner: NodeId, prefix: impl AsRef<str>) -> Option<StateSnapshot> {
        let prefix = prefix.as_ref();
        (self.host).read_map(|node| Some(node.member(owner)?.state_snapshot(prefix)))
    }

    /// As [`StateView::entries_where`], for all members. That includes those that have crashed.
    #[must_use]
    #[doc(alias = "iter_prefix")]
    pub fn entries(&self, prefix: impl AsRef<str>) -> Vec<StateSnapshot> {
        self.entries_where(MemberFilter::all(), prefix)
    }

    /// As [`StateView::entries_of`], for each member that matches `filter` and has such a key, in id
    /// order. With [`MemberFilter::up`], it leaves out the state of a member that has crashed. The
    /// node keeps running between two members.
    #[must_use]
    #[expect(
        clippy::needless_pass_by_value,
        reason = "every method takes its filter so"
    )]
    pub fn entries_where(
        &self,
        filter: MemberFilter,
        prefix: impl AsRef<str>,
    ) -> Vec<StateSnapshot> {
        let ids: Vec<NodeId> = self.host.read(|node| {
            let members = node.members().filter(|it| filter.matches(it));
            members.map(|it| it.id()).collect()
        });
        let all = ids
            .into_iter()
            .filter_map(|id| self.entries_of(id, &prefix));
        all.filter(|state| !state.entries.is_empty()).collect()
    }

    /// Watches the keys that start with `prefix` in the state of all members, including this node.
    ///
    /// The watch yields a snapshot of each member that has such a key, and then the changes of its
    /// keys and its status, until its state ends. A slow consumer skips intermediate values, and
    /// gets a new snapshot of a member that has changed more than 4,096 keys meanwhile.
    ///
    /// It yields nothing until the node [has its cluster's map](gossip_core::Node::has_cluster_map).
    #[must_use]
    #[doc(alias = "subscribe_event")]
    pub fn watch_prefix(&self, prefix: impl AsRef<str>) -> StateWatch {
        let (prefix, waiter) = (prefix.as_ref(), Waiter::new(self.host, Interest::Item));
        let state = &mut *self.host.lock();
        let watcher = state.node.begin_state_watch(prefix);
        state.state_watchers.insert(waiter.id(), watcher);
        StateWatch {
            waiter,
            has_begun: false,
        }
    }

    /// Watches the members that match `filter`, each with its attributes and the keys of its state
    /// that start with `prefix`. This node and members without such keys are included.
    ///
    /// The watch yields the current list in id order, and then the latest list after each change.
    /// Each list shows one instant. The watch keeps a copy of all state under the prefix, and locks
    /// the node while it makes the first one. [`StateView::watch_prefix`] copies one member at a
    /// time instead.
    ///
    /// It yields nothing until the node [has its cluster's map](gossip_core::Node::has_cluster_map).
    #[must_use]
    #[doc(alias = "live_nodes_watcher")]
    pub fn watch_members(&self, filter: MemberFilter, prefix: impl AsRef<str>) -> MemberStateWatch {
        MemberStateWatch::new(self.host, filter, prefix.as_ref())
    }
}

/// JSON documents. [`Value::parse_json`] decodes those of a listing or a watch.
#[cfg(feature = "json")]
impl StateView<'_> {
    /// Writes a document as JSON, like [`StateView::put`].
    ///
    /// # Errors
    /// As [`Value::from_json`] and [`StateView::put`].
    pub fn put_json<T: Serialize + ?Sized>(
        &self,
        key: impl AsRef<str>,
        document: &T,
    ) -> Result<(), JsonError> {
        let (key, value) = (Key::new(key.as_ref())?, Value::from_json(document)?);
        let batch = AtomicBatch::new().put(key, value);
        Ok(self.host.command(Command::update_state(batch))?)
    }

    /// Writes a document that expires after `ttl`, like [`StateView::put_with_ttl`].
    ///
    /// # Errors
    /// As [`StateView::put_json`].
    pub fn put_json_with_ttl<T: Serialize + ?Sized>(
        &self,
        key: impl AsRef<str>,
        document: &T,
        ttl: Duration,
    ) -> Result<(), JsonError> {
        let (key, value) = (Key::new(key.as_ref())?, Value::from_json(document)?);
        let batch = AtomicBatch::new().put_with_ttl(key, value, ttl);
        Ok(self.host.command(Command::update_state(batch))?)
    }

    /// Reads a key of one member's state as JSON. `None` if it has no value.
    ///
    /// # Errors
    /// [`JsonError`] if the key is invalid, or its value does not decode as `T`.
    pub fn get_json<T: DeserializeOwned>(
        &self,
        owner: NodeId,
        key: impl AsRef<str>,
    ) -> Result<Option<T>, JsonError> {
        let value = self.get(owner, Key::new(key.as_ref())?);
        value.map(|value| value.parse_json()).transpose()
    }
}

/// The updates of member state under a prefix. See [`StateView::watch_prefix`].
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct StateWatch {
    waiter: Waiter,
    /// Whether the watch no longer waits for the cluster's map.
    has_begun: bool,
}

impl StateWatch {
    /// Makes the watch begin without waiting for the cluster's map. Its first snapshots may then be
    /// missing or partial, and the rest arrives later.
    #[must_use]
    pub const fn allow_unsynced(mut self) -> Self {
        self.has_begun = true;
        self
    }
}

impl Stream for StateWatch {
    type Item = StateUpdate;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<StateUpdate>> {
        let Self { waiter, has_begun } = self.get_mut();
        poll_item(waiter, cx.waker(), |state| {
            *has_begun = *has_begun || state.may_begin_watch();
            if !*has_begun {
                return None;
            }
            let watcher = state.state_watchers.get_mut(waiter.id())?;
            state.node.poll_state_watch(watcher)
        })
    }
}

iterable!(StateWatch);

impl Drop for StateWatch {
    fn drop(&mut self) {
        let id = self.waiter.id();
        self.waiter.host().clean_up(move |state| {
            if let Some(watcher) = state.state_watchers.remove(id) {
                state.node.end_state_watch(watcher);
            }
        });
    }
}
