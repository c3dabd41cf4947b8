//! What the application holds of a running node.

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant as Clock, SystemTime};

use gossip_core::adapter::{self, Config, Durations, Faults, NoAgreement, SpawnError};
use gossip_core::{Command, CommandError, Event, Key, Node, SeedList, UnixTime, Value};
#[cfg(feature = "store")]
use gossip_store::{NotStored, Store};
use mio::net::UdpSocket;
use mio::{Poll, Waker};

use crate::driver::{self, Driver};
use crate::resolver;
use crate::shared::{Shared, State};

/// Starts a node on a thread of its own. It begins to join at once.
///
/// # Errors
/// [`SpawnError`] says what is wrong and what to do; nothing is left running then.
pub fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    launch(&config, |local, random, wall| {
        Ok(State::new(config.node(local, random, wall)?))
    })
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
pub fn restore(config: Config, mut store: Store) -> Result<(Handle, Events), SpawnError> {
    launch(&config, |local, random, wall| {
        let records = store.take_records();
        let mut state = State::new(config.restore(local, random, wall, records)?);
        state.store = Some(Arc::new(store));
        Ok(state)
    })
}

/// Starts what the node made by `begin` needs. `begin` is told the address that was bound, random numbers and the time.
fn launch(
    config: &Config,
    begin: impl FnOnce(SocketAddr, [u8; 32], UnixTime) -> Result<State, SpawnError>,
) -> Result<(Handle, Events), SpawnError> {
    let seeds = config.seeds()?;
    let address = config.bind;
    let refused = |source| SpawnError::Bind { address, source };
    let socket = UdpSocket::bind(address).map_err(refused)?;
    let local = socket.local_addr().map_err(refused)?;
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| SpawnError::System(error.into()))?;
    let (origin, wall) = (Clock::now(), SystemTime::now().into());
    let state = begin(local, random, wall)?;

    let poll = Poll::new().map_err(SpawnError::System)?;
    let shared = Arc::new(Shared {
        state: Mutex::new(state),
        changed: Condvar::new(),
        phase_changed: Condvar::new(),
        waker: Waker::new(poll.registry(), driver::WAKE).map_err(SpawnError::System)?,
        origin,
        local,
        resolve_every: config.resolve_every,
    });
    // From here on, an early return drops the owner, which stops what runs already.
    let owner = Arc::new(Owner(Arc::clone(&shared)));
    if !seeds.names().is_empty() {
        let shared = Arc::clone(&shared);
        start("gossip-resolver", move || resolver::run(&shared, seeds, 0))?;
    }
    let driver = Driver::new(Arc::clone(&shared), poll, socket).map_err(SpawnError::System)?;
    start("gossip", move || {
        // A panic is a bug of this library; it must not leave others waiting for ever.
        let outcome = catch_unwind(AssertUnwindSafe(|| driver.run()))
            .unwrap_or_else(|_| Err(io::Error::other("the node's thread panicked")));
        #[cfg(feature = "store")]
        shared.close_store();
        shared.end(outcome);
    })?;
    Ok((Handle(Arc::clone(&owner)), Events(owner)))
}

fn start(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), SpawnError> {
    let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map(drop).map_err(SpawnError::System)
}

/// A hold on a running node, for any thread. Clones hold the same node.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Owner>);

impl Handle {
    /// Gives the node a command, and has what follows from it sent at once.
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

    /// How long ago the node's thread has looked at the node last. It does so once in an interval at least, however little
    /// happens. After many intervals it hangs, and whoever watches over this process should start it again.
    #[must_use]
    pub fn last_turn(&self) -> Duration {
        let state = self.0.0.lock();
        self.0.0.now().saturating_since(state.turned)
    }

    /// How late the node's thread has handled what was due, such as a round or a heartbeat, since the node started. A machine that
    /// is overloaded makes it late, and so does a closure given to [`Handle::read`] that takes long. A node that is late by half
    /// an interval and more looks dead to its peers now and then.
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
    /// those in [`Config::seeds`](Config#structfield.seeds) are.
    ///
    /// # Errors
    /// [`SpawnError::Seed`] names the first text that is not a seed: then all stay as they were.
    /// [`SpawnError::System`] if the thread that looks up names cannot be started.
    pub fn set_seeds(&self, seeds: &[String]) -> Result<(), SpawnError> {
        let seeds = SeedList::parse(&[], seeds)?;
        let shared = Arc::clone(&self.0.0);
        let number = {
            let mut state = shared.lock();
            state.seed_list += 1;
            state.seed_list
        };
        // Whoever looks up earlier names ends.
        shared.phase_changed.notify_all();
        // Those that are addresses need not wait for the look-up of the others. Where there are none, the earlier seeds serve
        // until then.
        let is_complete = seeds.names().is_empty();
        if is_complete || !seeds.addresses().is_empty() {
            resolver::give(&shared, &seeds, number);
        }
        if is_complete {
            return Ok(());
        }
        start("gossip-resolver", move || {
            resolver::run(&shared, seeds, number);
        })
    }

    /// Waits until everything that the node knows now is on the disk: so it outlives this machine, whatever becomes of the
    /// others.
    ///
    /// # Errors
    /// [`NotStored`] if that takes longer than this, or if the node has no store.
    #[cfg(feature = "store")]
    pub fn flush(&self, timeout: Duration) -> Result<(), NotStored> {
        let (store, number) = self.0.0.lock().catch_up()?;
        store.wait(number, timeout)
    }

    /// Waits until all live members show the same value of an attribute, and returns it: `None` if none of them has the
    /// attribute. It need not be what this node has set: somebody may have set it since.
    ///
    /// # Errors
    /// [`NoAgreement`] tells who shows what when time ran out, or why there was nothing to wait for.
    pub fn wait_agreement(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<Option<Value>, NoAgreement> {
        let shared = &self.0.0;
        let mut state = shared.lock();
        if !state.is_running() {
            return Err(CommandError::Stopped.into());
        }
        state.node.begin_wait(key)?;
        state.waiting += 1;
        drop(state);
        let apart =
            |state: &mut State| state.is_running() && adapter::agreed(&state.node, key).is_none();
        let mut state = shared.wait_while(&shared.changed, timeout, apart);
        state.waiting -= 1;
        state.node.end_wait(key);
        if !state.is_running() {
            return Err(CommandError::Stopped.into());
        }
        match adapter::agreed(&state.node, key) {
            Some(outcome) => Ok(outcome?),
            None => Err(NoAgreement::Yet(state.node.agreement(key))),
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
    pub fn join(&self) -> io::Result<()> {
        let shared = &self.0.0;
        let going = |state: &mut State| !state.has_ended();
        let ended = shared.wait_while(&shared.phase_changed, Duration::MAX, going);
        ended.outcome().unwrap_or(Ok(()))
    }

    #[cfg(any(feature = "async", test))]
    pub(crate) fn shared(&self) -> &Shared {
        &self.0.0
    }
}

/// What happens, as an iterator that waits for the next event and ends when the node has stopped.
#[derive(Debug)]
pub struct Events(Arc<Owner>);

impl Events {
    /// The next event, if there is one already.
    ///
    /// # Errors
    /// [`NoEvent`] says whether one may still come.
    pub fn try_next(&mut self) -> Result<Event, NoEvent> {
        self.next_timeout(Duration::ZERO)
    }

    /// The next event, for which it waits at most this long.
    ///
    /// # Errors
    /// [`NoEvent`] says whether one may still come.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Event, NoEvent> {
        let shared = &self.0.0;
        let nothing = |state: &mut State| !state.node.has_event() && !state.has_ended();
        let mut state = shared.wait_while(&shared.changed, timeout, nothing);
        state.node.poll_event().ok_or(match state.has_ended() {
            true => NoEvent::Ended,
            false => NoEvent::Yet,
        })
    }

    #[cfg(feature = "async")]
    pub(crate) fn shared(&self) -> &Shared {
        &self.0.0
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.next_timeout(Duration::MAX).ok()
    }
}

/// Why there is no event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEvent {
    /// None has come yet.
    #[error("no event is available yet")]
    Yet,
    /// The node has stopped, and all its events have been taken.
    #[error("the node has stopped and will emit no more events")]
    Ended,
}

/// Stops the node when the application has dropped all that it held of it.
#[derive(Debug)]
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.stop();
    }
}
