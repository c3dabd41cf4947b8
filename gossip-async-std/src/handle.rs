//! What the application holds of a running node.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant as Clock, SystemTime};

use async_std::net::UdpSocket;
use futures_core::Stream;
use gossip_core::adapter::{self, Config, Durations, Faults, NoAgreement, SpawnError};
use gossip_core::{Command, CommandError, Event, Key, Node, SeedList, UnixTime, Value};
#[cfg(feature = "store")]
use gossip_store::{NotStored, Store};

use crate::shared::{Shared, State};
use crate::task;

/// Starts a node as a task of its own. It begins to join at once.
///
/// # Errors
/// [`SpawnError`] says what is wrong and what to do; nothing is left running then.
pub async fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    let begin = |local, random, wall| Ok(State::new(config.node(local, random, wall)?));
    launch(&config, begin).await
}

/// Starts a node as [`spawn`] does, with what its store holds: its map, its attributes, and where the other members were.
/// From now on the store follows the node. [`Handle::flush`] waits until it has done so.
///
/// The node never waits for the disk. If the disk is full, the node goes on, [`Handle::faults`] says so, and all is written once
/// there is room.
///
/// # Errors
/// As [`spawn`], and [`SpawnError::Restore`] if the store is another node's or damaged.
#[cfg(feature = "store")]
pub async fn restore(config: Config, mut store: Store) -> Result<(Handle, Events), SpawnError> {
    let begin = |local, random, wall| {
        let records = store.take_records();
        let mut state = State::new(config.restore(local, random, wall, records)?);
        state.store = Some(Arc::new(store));
        Ok(state)
    };
    launch(&config, begin).await
}

/// Starts what the node made by `begin` needs. `begin` is told the address that was bound, random numbers and the time.
async fn launch(
    config: &Config,
    begin: impl FnOnce(SocketAddr, [u8; 32], UnixTime) -> Result<State, SpawnError>,
) -> Result<(Handle, Events), SpawnError> {
    let seeds = config.seeds()?;
    let address = config.bind;
    let refused = |source| SpawnError::Bind { address, source };
    let socket = UdpSocket::bind(address).await.map_err(refused)?;
    let local = socket.local_addr().map_err(refused)?;
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| SpawnError::System(error.into()))?;
    let (origin, wall) = (Clock::now(), SystemTime::now().into());
    let mut state = begin(local, random, wall)?;
    state.seeds = (seeds, 0);

    let shared = Arc::new(Shared {
        state: Mutex::new(state),
        origin,
        local,
        ended: event_listener::Event::new(),
        reseeded: event_listener::Event::new(),
    });
    task::start(Arc::clone(&shared), socket, config.resolve_every);
    let owner = Arc::new(Owner(shared));
    Ok((Handle(Arc::clone(&owner)), Events(owner)))
}

/// A hold on a running node, for any task or thread. Clones hold the same node.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Owner>);

impl Handle {
    /// Gives the node a command, and has what follows from it sent at once. Does not wait.
    ///
    /// # Errors
    /// As [`Node::handle_command`]; [`CommandError::Stopped`] where the node has stopped.
    pub fn command(&self, command: Command) -> Result<(), CommandError> {
        self.0.0.command(command)
    }

    /// Looks at the node as it is now, or as it was when it stopped. The node waits for the closure:
    /// take what is needed and return it. Using this handle or the events inside it would deadlock.
    pub fn read<R>(&self, view: impl FnOnce(&Node) -> R) -> R {
        let mut state = self.0.0.lock();
        if state.is_running() {
            // Time passes for a view (phi, above all) only when the node is told.
            state.node.handle_timeout(self.0.0.now());
        }
        view(&state.node)
    }

    /// Writes a key of the shared map, by [`Command::Put`]: the last write wins, and stays.
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn put(&self, key: Key, value: Value) -> Result<(), CommandError> {
        self.command(Command::put(key, value))
    }

    /// Adds to a counter in the shared map, by [`Command::Add`].
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn add(&self, key: Key, by: i64) -> Result<(), CommandError> {
        self.command(Command::Add { key, by })
    }

    /// Deletes a key of the shared map, by [`Command::Delete`]. Returns whether this node knew it.
    ///
    /// If not, nothing is deleted, and the key may still come from others: a node that has just started may not have heard of
    /// all keys, even if it has told [`Event::MapSynced`].
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn delete(&self, key: Key) -> Result<bool, CommandError> {
        self.0.0.delete(key)
    }

    /// What is read under a key of the shared map, as by [`Node::get`].
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Value> {
        self.read(|node| adapter::get(node, key))
    }

    /// Whether a key of the shared map had a value that was deleted or has expired, as by [`Node::is_deleted`]. It
    /// tells such a key from one that nobody has written.
    #[must_use]
    pub fn is_deleted(&self, key: &Key) -> bool {
        self.read(|node| node.is_deleted(key))
    }

    /// The sum of all that was added under a key of the shared map, as by [`Node::count`].
    #[must_use]
    pub fn count(&self, key: &Key) -> i64 {
        self.read(|node| node.count(key))
    }

    /// The keys of the shared map that begin with `prefix`, in order, with what is read under each, as
    /// by [`Node::entries`]. The node waits while all of them are copied: read a large map by [`Handle::page`].
    #[must_use]
    pub fn entries(&self, prefix: &str) -> Vec<(Key, Value)> {
        self.read(|node| adapter::entries(node, prefix))
    }

    /// The first `limit` of the keys that begin with `prefix` and come after the key `after`, as [`Handle::entries`]. Give
    /// the last key of a page to get the next one, and `""` to get the first. What is written meanwhile may be seen or not.
    #[must_use]
    pub fn page(&self, prefix: &str, after: &str, limit: usize) -> Vec<(Key, Value)> {
        adapter::read_page(
            |view| self.read(view),
            (prefix, after),
            limit,
            |_, key, reading| Some((Key::new(key).ok()?, Value::new(reading.value).ok()?)),
        )
    }

    /// From now on, tells of changes of those keys of the shared map only that begin with one of
    /// these, by [`Command::WatchMap`].
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`]; else as [`Handle::command`].
    pub fn watch_map(&self, prefixes: Vec<Key>) -> Result<(), CommandError> {
        self.command(Command::WatchMap { prefixes })
    }

    /// The address at which the node receives.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.0.local
    }

    /// What has failed around the node so far.
    #[must_use]
    pub fn faults(&self) -> Faults {
        self.0.0.lock().faults.clone()
    }

    /// Whether the node runs. [`Handle::read`] shows one that has stopped as it was at its end.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.0.0.lock().is_running()
    }

    /// How long ago the node's task has looked at the node last. It does so once in an interval at least, however little
    /// happens. After many intervals the executor gives it no time, or it hangs: whoever watches over this process should
    /// start it again.
    #[must_use]
    pub fn last_turn(&self) -> Duration {
        let state = self.0.0.lock();
        self.0.0.now().saturating_since(state.turned)
    }

    /// How late the node's task has handled what was due, such as a round or a heartbeat, since the node started. An executor
    /// that is busy with other tasks makes it late, and so does a closure given to [`Handle::read`] that takes long. A node
    /// that is late by half an interval and more looks dead to its peers now and then.
    #[must_use]
    pub fn lag(&self) -> Durations {
        self.0.0.lock().lag
    }

    /// How long it has taken, after changes of what this node knows of the members, until an exchange found that another member
    /// knows the same. Changes between two such exchanges count as one, from the first of them on.
    #[must_use]
    pub fn convergence(&self) -> Durations {
        self.0.0.lock().convergence.times()
    }

    /// How long ago an exchange has last found that another member knows the same of the members as this node. Zero while this
    /// node knows no other live member.
    ///
    /// In a cluster where nothing happens that is an interval or two. Beyond ten intervals this node and the others know
    /// different things: they do not reach one another, or one refuses what the others tell.
    #[must_use]
    pub fn unsettled(&self) -> Duration {
        let state = self.0.0.lock();
        state.convergence.unsettled(self.0.0.now())
    }

    /// Replaces all seeds by these, each a [`Seed`](gossip_core::Seed) as text. Names are looked up again and again, as
    /// those in [`Config::seeds`](Config#structfield.seeds) are. Nothing waits for it here.
    ///
    /// # Errors
    /// [`SpawnError::Seed`] names the first text that is not a seed: then all stay as they were.
    pub fn set_seeds(&self, seeds: &[String]) -> Result<(), SpawnError> {
        let seeds = SeedList::parse(&[], seeds)?;
        let shared = &self.0.0;
        {
            let mut state = shared.lock();
            let number = state.seeds.1 + 1;
            state.give_seeds(shared.now(), seeds, number);
        }
        shared.reseeded.notify(usize::MAX);
        Ok(())
    }

    /// Waits until everything that the node knows now is on the disk: so it outlives this machine, whatever becomes of the
    /// others.
    ///
    /// # Errors
    /// [`NotStored`] if that takes longer than this, or if the node has no store.
    #[cfg(feature = "store")]
    pub async fn flush(&self, timeout: Duration) -> Result<(), NotStored> {
        let (store, number) = self.0.0.lock().catch_up()?;
        let stored = poll_fn(|cx| store.poll_stored(cx, number));
        let in_time = task::within(timeout, stored).await;
        in_time.ok_or_else(|| NotStored::Late(store.failure()))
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
        let wait = Wait::begin(&self.0.0, key)?;
        let reached = poll_fn(|cx| wait.shared.lock().poll_agreement(cx, key));
        match task::within(timeout, reached).await {
            Some(outcome) => Ok(outcome?),
            None => Err(NoAgreement::Yet(self.read(|node| node.agreement(key)))),
        }
    }

    /// Announces departure: [`Command::Leave`]. The node stops by itself once that is done.
    ///
    /// To take part again, wait for [`Handle::join`] and [`spawn`] anew with the same [`Config`]. To the others it is the
    /// same member. It has another handle, so a program that shares its handle widely keeps it behind a lock.
    ///
    /// # Errors
    /// [`CommandError::Stopped`] where it has stopped already.
    pub fn leave(&self) -> Result<(), CommandError> {
        self.command(Command::Leave)
    }

    /// Stops the node at once and says nothing to anybody: to its peers it looks like a crash.
    pub fn shutdown(&self) {
        self.0.0.stop();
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
        loop {
            let ended = self.0.0.ended.listen();
            if let Some(outcome) = self.0.0.lock().outcome() {
                return outcome;
            }
            ended.await;
        }
    }
}

/// A wait for agreement on an attribute. The node keeps track of it until this is dropped.
struct Wait<'a> {
    shared: &'a Shared,
    key: &'a Key,
}

impl<'a> Wait<'a> {
    fn begin(shared: &'a Shared, key: &'a Key) -> Result<Self, CommandError> {
        let mut state = shared.lock();
        if !state.is_running() {
            return Err(CommandError::Stopped);
        }
        state.node.begin_wait(key)?;
        Ok(Self { shared, key })
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.shared.lock().node.end_wait(self.key);
    }
}

/// What happens, as a stream that ends when the node has stopped.
#[derive(Debug)]
pub struct Events(Arc<Owner>);

impl Stream for Events {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.0.0.lock().poll_event(cx)
    }
}

/// Stops the node when the application has dropped all that it held of it.
#[derive(Debug)]
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_has_the_seeds_of_the_list_that_counts_at_any_time() {
        let config = Config::new("a", "127.0.0.1:0".parse().unwrap());
        let (handle, _events) = async_std::task::block_on(spawn(config)).unwrap();
        std::thread::scope(|scope| {
            let given = scope.spawn(|| {
                for port in 1..50_000 {
                    handle.set_seeds(&[format!("127.0.0.1:{port}")]).unwrap();
                }
            });
            while !given.is_finished() {
                // Whoever waits for the lock gets it too late to see what is between two locks.
                if let Ok(state) = handle.0.0.state.try_lock() {
                    assert_eq!(state.node.seeds(), state.seeds.0.addresses());
                }
            }
        });
    }
}
