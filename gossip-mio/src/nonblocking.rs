//! The same node for programs that `await`: on tokio, smol, async-std or any other runtime.
//!
//! The words are those of the blocking interface, and of `gossip-async-std`. What waits is a future here:
//! [`Handle::wait_agreement`], [`Handle::join`], and the next of the [`Events`], which are a
//! [`Stream`]. Nothing here needs a runtime of a certain kind, its timers included: the node's own
//! thread keeps the time and wakes the tasks. Every future may be dropped at any time: no event is lost
//! by it, and nothing of the wait is left in the node.
//!
//! # Why the node has a thread of its own
//!
//! A failure detector tells a node that is dead from one that is slow by the rhythm of its heartbeats.
//! Were the node a task, it would share its executor with the application: a task that computes for a
//! few seconds, or calls something that blocks, would hold up the heartbeats, and the cluster would take a
//! live node down. On its own thread the node goes on, answers and votes, while the application is
//! stalled. Events that nobody takes wait in the node's bounded queue, and `Event::Lagged` stands for
//! those that did not fit.
//!
//! ```
//! use futures_lite::StreamExt; // or that of tokio-stream or futures
//! use gossip_mio::gossip_core::{Command, Event, Key, Value};
//! use gossip_mio::nonblocking::{Config, spawn};
//!
//! # futures_lite::future::block_on(async {
//! let loopback = "127.0.0.1:0".parse()?; // port 0: the system chooses one
//! let (alice, _) = spawn(Config::new("alice", loopback)).await?;
//! alice.command(Command::Set { key: Key::new("role")?, value: Value::new("db")? })?;
//!
//! let mut config = Config::new("bob", loopback);
//! config.seeds = vec![alice.local_addr().to_string()];
//! let (bob, mut events) = spawn(config).await?;
//!
//! let met = events.find_map(|event| match event {
//!     Event::MemberUp { name, .. } => Some(name),
//!     _ => None,
//! });
//! assert_eq!(met.await.unwrap().as_str(), "alice");
//!
//! bob.leave()?;
//! bob.join().await?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use gossip_core::{Command, CommandError, Event, Key, Node, Value, adapter};

pub use crate::{Config, Faults, NoAgreement, SpawnError, gossip_core};
#[cfg(feature = "store")]
pub use crate::{NotStored, OpenError, Store};

use crate::shared::{Shared, State};
use crate::tasks::Until;

/// Starts a node on a thread of its own. It begins to join at once. Never waits: it is a future only so that
/// it can be exchanged for that of `gossip-async-std`.
///
/// # Errors
/// [`SpawnError`] says what is wrong and what to do; nothing is left running then.
pub async fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    let (handle, events) = crate::spawn(config)?;
    Ok((handle.into(), events.into()))
}

/// Starts a node with what its store holds, as [`crate::restore`] does.
///
/// # Errors
/// As [`crate::restore`].
#[cfg(feature = "store")]
pub async fn restore(config: Config, store: Store) -> Result<(Handle, Events), SpawnError> {
    let (handle, events) = crate::restore(config, store)?;
    Ok((handle.into(), events.into()))
}

/// A hold on a running node, for any task or thread. Clones hold the same node.
#[derive(Clone, Debug)]
pub struct Handle(crate::Handle);

impl From<crate::Handle> for Handle {
    fn from(handle: crate::Handle) -> Self {
        Self(handle)
    }
}

impl Handle {
    /// Gives the node a command, and has what follows from it sent at once. Does not wait.
    ///
    /// # Errors
    /// As [`Node::handle_command`]; [`CommandError::Stopped`] where the node has stopped.
    pub fn command(&self, command: Command) -> Result<(), CommandError> {
        self.0.command(command)
    }

    /// Looks at the node as it is now, or as it was when it stopped. The node waits for the closure:
    /// take what is needed and return it. Using this handle or the events inside it would deadlock.
    pub fn read<R>(&self, view: impl FnOnce(&Node) -> R) -> R {
        self.0.read(view)
    }

    /// Writes a key of the shared map, by [`Command::Put`]: the last write wins, and stays.
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn put(&self, key: Key, value: Value) -> Result<(), CommandError> {
        self.0.put(key, value)
    }

    /// Adds to a counter in the shared map, by [`Command::Add`].
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn add(&self, key: Key, by: i64) -> Result<(), CommandError> {
        self.0.add(key, by)
    }

    /// Deletes a key of the shared map, by [`Command::Delete`]. Returns whether this node knew it.
    ///
    /// If not, nothing is deleted, and the key may still come from others: a node that has just started may not have heard of
    /// all keys, even if it has told [`Event::MapSynced`].
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn delete(&self, key: Key) -> Result<bool, CommandError> {
        self.0.delete(key)
    }

    /// What is read under a key of the shared map, as by [`Node::get`].
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Value> {
        self.0.get(key)
    }

    /// Whether a key of the shared map had a value that was deleted or has expired, as by [`Node::is_deleted`]. It
    /// tells such a key from one that nobody has written.
    #[must_use]
    pub fn is_deleted(&self, key: &Key) -> bool {
        self.0.is_deleted(key)
    }

    /// The sum of all that was added under a key of the shared map, as by [`Node::count`].
    #[must_use]
    pub fn count(&self, key: &Key) -> i64 {
        self.0.count(key)
    }

    /// The keys of the shared map that begin with `prefix`, in order, with what is read under each, as
    /// by [`Node::entries`]. The node waits while all of them are copied: read a large map by [`Handle::page`].
    #[must_use]
    pub fn entries(&self, prefix: &str) -> Vec<(Key, Value)> {
        self.0.entries(prefix)
    }

    /// The first `limit` of the keys that begin with `prefix` and come after the key `after`, as [`Handle::entries`]. Give
    /// the last key of a page to get the next one, and `""` to get the first. What is written meanwhile may be seen or not.
    #[must_use]
    pub fn page(&self, prefix: &str, after: &str, limit: usize) -> Vec<(Key, Value)> {
        self.0.page(prefix, after, limit)
    }

    /// From now on, tells of changes of those keys of the shared map only that begin with one of
    /// these, by [`Command::WatchMap`].
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`]; else as [`Handle::command`].
    pub fn watch_map(&self, prefixes: Vec<Key>) -> Result<(), CommandError> {
        self.0.watch_map(prefixes)
    }

    /// The address at which the node receives.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// What has failed around the node so far.
    #[must_use]
    pub fn faults(&self) -> Faults {
        self.0.faults()
    }

    /// Whether the node runs. [`Handle::read`] shows one that has stopped as it was at its end.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.0.is_running()
    }

    /// How long ago the node's thread has looked at the node last. It does so once in an interval at least, however little
    /// happens. After many intervals it hangs, and whoever watches over this process should start it again.
    #[must_use]
    pub fn last_turn(&self) -> Duration {
        self.0.last_turn()
    }

    /// How late the node's thread has handled what was due, since the node started.
    #[must_use]
    pub fn lag(&self) -> crate::Durations {
        self.0.lag()
    }

    /// How long it has taken, after changes of what this node knows of the members, until an exchange found that another member
    /// knows the same. Changes between two such exchanges count as one, from the first of them on.
    #[must_use]
    pub fn convergence(&self) -> crate::Durations {
        self.0.convergence()
    }

    /// How long ago an exchange has last found that another member knows the same of the members as this node. Zero while this
    /// node knows no other live member.
    #[must_use]
    pub fn unsettled(&self) -> Duration {
        self.0.unsettled()
    }

    /// Replaces all seeds by these, each a [`Seed`](gossip_core::Seed) as text. Names are looked up again and again, by a
    /// thread: nothing waits for it here.
    ///
    /// # Errors
    /// As [`crate::Handle::set_seeds`].
    pub fn set_seeds(&self, seeds: &[String]) -> Result<(), SpawnError> {
        self.0.set_seeds(seeds)
    }

    /// Waits until everything that the node knows now is on the disk, as [`crate::Handle::flush`].
    ///
    /// # Errors
    /// [`NotStored`] if that takes longer than this, or if the node has no store.
    #[cfg(feature = "store")]
    pub async fn flush(&self, timeout: Duration) -> Result<(), NotStored> {
        let shared = self.0.shared();
        let (store, number) = shared.lock().catch_up()?;
        let limit = shared.now().saturating_add(timeout);
        let wait = Wait::begin(shared, Until::Change(Some(limit)));
        // The thread may be asleep for longer than this.
        shared.wake();
        poll_fn(|cx| {
            if store.poll_stored(cx, number).is_ready() {
                return Poll::Ready(Ok(()));
            }
            if shared.now() >= limit {
                return Poll::Ready(Err(NotStored::Late(store.failure())));
            }
            let former = shared.lock().tasks.wait(wait.number, cx.waker().clone());
            drop(former);
            Poll::Pending
        })
        .await
    }

    /// Waits until all live members show the same value of an attribute, and returns it: `None` if none of them has the
    /// attribute. It need not be what this node has set: somebody may have set it since. A wait that is dropped
    /// leaves nothing behind.
    ///
    /// # Errors
    /// [`NoAgreement`] tells who shows what when time ran out, or why there was nothing to wait for.
    pub async fn wait_agreement(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<Option<Value>, NoAgreement> {
        let shared = self.0.shared();
        let limit = shared.now().saturating_add(timeout);
        let watch = Watch::begin(shared, key)?;
        let wait = Wait::begin(shared, Until::Change(Some(limit)));
        // The thread may be asleep for longer than this.
        shared.wake();
        let agreed = wait.for_some(|state| {
            if !state.is_running() {
                return Some(Err(CommandError::Stopped.into()));
            }
            if let Some(outcome) = adapter::agreed(&state.node, watch.key) {
                return Some(outcome.map_err(NoAgreement::from));
            }
            let is_late = shared.now() >= limit;
            is_late.then(|| Err(NoAgreement::Yet(state.node.agreement(watch.key))))
        });
        agreed.await
    }

    /// Announces departure: [`Command::Leave`]. The node stops by itself once that is done.
    ///
    /// To take part again, wait for [`Handle::join`] and [`spawn`] anew with the same [`Config`]. To the others it is the
    /// same member. It has another handle, so a program that shares its handle widely keeps it behind a lock.
    ///
    /// # Errors
    /// [`CommandError::Stopped`] where it has stopped already.
    pub fn leave(&self) -> Result<(), CommandError> {
        self.0.leave()
    }

    /// Stops the node at once and says nothing to anybody: to its peers it looks like a crash.
    pub fn shutdown(&self) {
        self.0.shutdown();
    }

    /// Waits until the node has stopped, like [`std::thread::JoinHandle::join`]. It does not join a
    /// cluster and does not stop the node: call [`Handle::leave`] or [`Handle::shutdown`] first.
    ///
    /// When it returns, the socket and the store are closed. [`Faults::store`] shows whether any
    /// data could not be stored, and is therefore lost.
    ///
    /// # Errors
    /// The I/O error, if the node stopped because its socket failed.
    pub async fn join(&self) -> io::Result<()> {
        let wait = Wait::begin(self.0.shared(), Until::End);
        wait.for_some(|state| state.outcome()).await
    }
}

/// The node keeps track of an attribute until this is dropped.
struct Watch<'a> {
    shared: &'a Shared,
    key: &'a Key,
}

impl<'a> Watch<'a> {
    fn begin(shared: &'a Shared, key: &'a Key) -> Result<Self, CommandError> {
        let mut state = shared.lock();
        if !state.is_running() {
            return Err(CommandError::Stopped);
        }
        state.node.begin_wait(key)?;
        Ok(Self { shared, key })
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.shared.lock().node.end_wait(self.key);
    }
}

/// A task that waits. The node's thread knows it until this is dropped.
struct Wait<'a> {
    shared: &'a Shared,
    number: u64,
}

impl<'a> Wait<'a> {
    fn begin(shared: &'a Shared, until: Until) -> Self {
        let number = shared.lock().tasks.begin(until);
        Self { shared, number }
    }

    /// Looks each time that the task is woken, until it finds something.
    async fn for_some<T>(&self, mut look: impl FnMut(&State) -> Option<T>) -> T {
        poll_fn(|cx| {
            let waker = cx.waker().clone();
            let mut state = self.shared.lock();
            if let Some(found) = look(&state) {
                return Poll::Ready(found);
            }
            let former = state.tasks.wait(self.number, waker);
            drop(state);
            drop(former);
            Poll::Pending
        })
        .await
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let waker = self.shared.lock().tasks.end(self.number);
        drop(waker);
    }
}

/// What happens, as a stream that ends when the node has stopped.
#[derive(Debug)]
pub struct Events(crate::Events);

impl From<crate::Events> for Events {
    fn from(events: crate::Events) -> Self {
        Self(events)
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        let waker = cx.waker().clone();
        let mut state = self.0.shared().lock();
        if let Some(event) = state.node.poll_event() {
            return Poll::Ready(Some(event));
        }
        if state.has_ended() {
            return Poll::Ready(None);
        }
        let former = state.tasks.consume(Some(waker));
        drop(state);
        drop(former);
        Poll::Pending
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let waker = self.0.shared().lock().tasks.consume(None);
        drop(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};
    use futures_lite::{StreamExt, pin};

    #[test]
    fn whoever_gives_up_is_forgotten() {
        // A silent seed: the node goes on joining, so no wait is over.
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        config.seeds = vec![silent.local_addr().unwrap().to_string()];
        block_on(async {
            let (handle, mut events) = spawn(config).await.unwrap();
            let key = Key::new("schema").unwrap();
            {
                let agreed = handle.wait_agreement(&key, Duration::MAX);
                pin!(agreed);
                assert!(poll_once(agreed).await.is_none());
                assert!(poll_once(handle.join()).await.is_none());
                assert!(poll_once(events.next()).await.is_none());
            }
            drop(events);
            let mut state = handle.0.shared().lock();
            assert_eq!(state.tasks.poll_timeout(), None);
            assert_eq!(state.tasks.take_all().len(), 0);
        });
    }
}
