//! The blocking forms of the handle's methods that wait.

use std::io;
use std::ops::Deref;
use std::time::Duration;

use gossip_core::{CommandError, HandOver, Key, KeyError, NodeId, Targets, Value};
#[cfg(feature = "json")]
use gossip_net::internal::{DeserializeOwned, Serialize};
use gossip_net::internal::{block_on, complete};
use gossip_net::{
    Answers, Blocking, LeaveError, MemberFilter, MemberWatch, Messages, NoAgreement, NotReady,
    NotReplicated, Placement, Queries, RequestError, RingWatch, SendError, Server, Subscription,
    WriteError,
};
#[cfg(feature = "store")]
use gossip_store::NotStored;

/// A handle to a running node, usable from any thread. Clones refer to the same node.
///
/// It has all methods of [`gossip_net::Handle`], to which it dereferences and converts. Those that
/// wait are replaced by the blocking forms below. Read a watch of the map or of member state with a
/// `for` loop, or with `into_iter()`.
#[derive(Clone, Debug)]
pub struct Handle(pub(crate) gossip_net::Handle);

impl Deref for Handle {
    type Target = gossip_net::Handle;

    fn deref(&self) -> &gossip_net::Handle {
        &self.0
    }
}

impl From<Handle> for gossip_net::Handle {
    fn from(handle: Handle) -> Self {
        handle.0
    }
}

// The timeouts of the waits run on the calling thread, so they elapse even if the node is stuck.
impl Handle {
    /// The blocking form of [`gossip_net::Handle::wait_ready`].
    ///
    /// # Errors
    /// As that method.
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), NotReady> {
        let host = self.0.host();
        block_on(timeout, host.ready()).unwrap_or_else(|| host.check_ready())
    }

    /// The blocking form of [`gossip_net::Handle::wait_agreement`].
    ///
    /// # Errors
    /// As that method.
    pub fn wait_agreement(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<Option<Value>, NoAgreement> {
        let wait = self.0.host().begin_agreement(key)?;
        block_on(timeout, wait.reached()).unwrap_or_else(|| wait.timed_out())
    }

    /// The blocking form of [`gossip_net::Handle::wait_replicated`].
    ///
    /// # Errors
    /// As that method.
    pub fn wait_replicated(&self, peers: usize, timeout: Duration) -> Result<usize, NotReplicated> {
        let wait = self.0.host().begin_replication(peers)?;
        block_on(timeout, wait.reached()).unwrap_or_else(|| wait.timed_out())
    }

    /// The blocking form of [`gossip_net::Handle::flush`].
    ///
    /// # Errors
    /// As that method.
    #[cfg(feature = "store")]
    pub fn flush(&self, timeout: Duration) -> Result<(), NotStored> {
        let (store, batch) = self.0.host().begin_flush().ok_or(NotStored::NoStore)?;
        // Unlike polling, this leaves no waker behind when it times out.
        let stored = store.wait(batch, timeout);
        stored.ok_or_else(|| NotStored::Late(store.failure()))
    }

    /// The blocking form of [`gossip_net::Handle::sleep`].
    ///
    /// # Errors
    /// As that method.
    pub fn sleep(&self, time: Duration) -> Result<(), CommandError> {
        complete(self.0.sleep(time))
    }

    /// The blocking form of [`gossip_net::Handle::timeout`]. It polls `future` on this thread.
    pub fn timeout<T>(&self, time: Duration, future: impl Future<Output = T>) -> Option<T> {
        complete(self.0.timeout(time, future))
    }

    /// The blocking form of [`gossip_net::Handle::leave_and_wait`].
    ///
    /// # Errors
    /// As that method.
    pub fn leave_and_wait(&self) -> Result<HandOver, LeaveError> {
        complete(self.0.leave_and_wait())
    }

    /// The blocking form of [`gossip_net::Handle::join`].
    ///
    /// # Errors
    /// As that method.
    pub fn join(&self) -> io::Result<()> {
        complete(self.0.join())
    }

    /// The blocking form of [`gossip_net::Handle::delete_prefix`].
    ///
    /// # Errors
    /// As that method.
    pub fn delete_prefix(&self, prefix: &str) -> Result<usize, CommandError> {
        complete(self.0.delete_prefix(prefix))
    }

    /// The blocking form of [`gossip_net::Handle::request`].
    ///
    /// # Errors
    /// As that method.
    pub fn request(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        complete(self.0.request(to, topic, payload, timeout))
    }

    /// The blocking form of [`gossip_net::Handle::send_acked`].
    ///
    /// # Errors
    /// As that method.
    pub fn send_acked(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<(), SendError> {
        complete(self.0.send_acked(to, topic, payload, timeout))
    }

    /// The blocking form of [`gossip_net::Handle::call`].
    ///
    /// # Errors
    /// As that method.
    pub fn call(
        &self,
        topic: impl AsRef<str>,
        key: impl AsRef<[u8]>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        complete(self.0.call(topic, key, payload, timeout))
    }

    /// The blocking form of [`gossip_net::Handle::call_any`].
    ///
    /// # Errors
    /// As that method.
    pub fn call_any(
        &self,
        topic: impl AsRef<str>,
        key: impl AsRef<[u8]>,
        owners: usize,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Value, RequestError> {
        complete(self.0.call_any(topic, key, owners, payload, timeout))
    }

    /// The blocking form of [`gossip_net::Handle::call_json`].
    ///
    /// # Errors
    /// As that method.
    #[cfg(feature = "json")]
    pub fn call_json<A: DeserializeOwned>(
        &self,
        topic: impl AsRef<str>,
        key: impl AsRef<[u8]>,
        request: &(impl Serialize + ?Sized),
        timeout: Duration,
    ) -> Result<A, RequestError> {
        complete(self.0.call_json(topic, key, request, timeout))
    }

    /// The blocking form of [`gossip_net::Handle::request_json`].
    ///
    /// # Errors
    /// As that method.
    #[cfg(feature = "json")]
    pub fn request_json<A: DeserializeOwned>(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        request: &(impl Serialize + ?Sized),
        timeout: Duration,
    ) -> Result<A, RequestError> {
        complete(self.0.request_json(to, topic, request, timeout))
    }

    /// The blocking form of [`gossip_net::Handle::send_acked_json`].
    ///
    /// # Errors
    /// As that method.
    #[cfg(feature = "json")]
    pub fn send_acked_json(
        &self,
        to: NodeId,
        topic: impl AsRef<str>,
        message: &(impl Serialize + ?Sized),
        timeout: Duration,
    ) -> Result<(), SendError> {
        complete(self.0.send_acked_json(to, topic, message, timeout))
    }
}

/// The streams, as iterators that wait for their next item.
impl Handle {
    /// [`gossip_net::Handle::subscribe`] as an iterator.
    #[must_use]
    pub fn subscribe(&self) -> Blocking<Subscription> {
        self.0.subscribe().into_iter()
    }

    /// [`gossip_net::Handle::watch_members`] as an iterator.
    #[must_use]
    pub fn watch_members(&self) -> Blocking<MemberWatch> {
        self.0.watch_members().into_iter()
    }

    /// [`gossip_net::Handle::watch_members_where`] as an iterator.
    #[must_use]
    pub fn watch_members_where(&self, filter: MemberFilter) -> Blocking<MemberWatch> {
        self.0.watch_members_where(filter).into_iter()
    }

    /// [`gossip_net::Handle::watch_ring`] as an iterator.
    #[must_use]
    pub fn watch_ring(&self, placement: impl Into<Placement>) -> Blocking<RingWatch> {
        self.0.watch_ring(placement).into_iter()
    }

    /// [`gossip_net::Handle::serve`] as an iterator.
    ///
    /// # Errors
    /// As that method.
    pub fn serve(&self, topic: impl AsRef<str>) -> Result<Blocking<Server>, WriteError> {
        self.0.serve(topic).map(Blocking::from)
    }

    /// [`gossip_net::Handle::serve_json`] as an iterator.
    ///
    /// # Errors
    /// As that method.
    #[cfg(feature = "json")]
    pub fn serve_json<T: DeserializeOwned>(
        &self,
        topic: impl AsRef<str>,
    ) -> Result<Blocking<Server<T>>, WriteError> {
        self.0.serve_json(topic).map(Blocking::from)
    }

    /// [`gossip_net::Handle::query`] as an iterator.
    ///
    /// # Errors
    /// As that method.
    pub fn query(
        &self,
        targets: Targets,
        topic: impl AsRef<str>,
        payload: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Blocking<Answers>, SendError> {
        self.0
            .query(targets, topic, payload, timeout)
            .map(Blocking::from)
    }

    /// [`gossip_net::Handle::queries`] as an iterator.
    ///
    /// # Errors
    /// As that method.
    pub fn queries(&self, topic: impl AsRef<str>) -> Result<Blocking<Queries>, KeyError> {
        self.0.queries(topic).map(Blocking::from)
    }

    /// [`gossip_net::Handle::messages`] as an iterator.
    ///
    /// # Errors
    /// As that method.
    pub fn messages(&self, topic: impl AsRef<str>) -> Result<Blocking<Messages>, KeyError> {
        self.0.messages(topic).map(Blocking::from)
    }

    /// [`gossip_net::Handle::broadcasts`] as an iterator.
    ///
    /// # Errors
    /// As that method.
    pub fn broadcasts(&self, topic: impl AsRef<str>) -> Result<Blocking<Subscription>, KeyError> {
        self.0.broadcasts(topic).map(Blocking::from)
    }
}
