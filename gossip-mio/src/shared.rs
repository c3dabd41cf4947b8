//! What the application's threads share with the node's.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task;
use std::time::{Duration, Instant as Clock, SystemTime};

use gossip_core::adapter::{Convergence, Durations, Faults};
use gossip_core::{Command, CommandError, Instant, Key, Node};
#[cfg(feature = "store")]
use gossip_store::{NotStored, Store};
use mio::Waker;

use crate::tasks::Tasks;

/// A node, with what wakes those who wait for it.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    /// Told when an event has arrived, at the end, and, while somebody waits for what no event
    /// tells, whenever the node may have changed.
    pub(crate) changed: Condvar,
    pub(crate) phase_changed: Condvar,
    pub(crate) waker: Waker,
    pub(crate) origin: Clock,
    pub(crate) local: SocketAddr,
    /// Time between two look-ups of the names of seeds.
    pub(crate) resolve_every: Duration,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) node: Node,
    pub(crate) faults: Faults,
    /// The number of the list of seeds that counts.
    pub(crate) seed_list: u64,
    pub(crate) phase: Phase,
    /// When the loop has looked at the node last.
    pub(crate) turned: Instant,
    /// How late it was.
    pub(crate) lag: Durations,
    pub(crate) convergence: Convergence,
    /// How many wait for what no event tells.
    pub(crate) waiting: usize,
    pub(crate) tasks: Tasks,
    /// Where the node stores what it keeps over restarts, if anywhere. Closed when the node ends.
    #[cfg(feature = "store")]
    pub(crate) store: Option<Arc<Store>>,
}

#[derive(Debug)]
pub(crate) enum Phase {
    Running,
    Stopping,
    Ended(Option<Arc<io::Error>>),
}

impl State {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            node,
            faults: Faults::default(),
            seed_list: 0,
            phase: Phase::Running,
            turned: Instant::ORIGIN,
            lag: Durations::default(),
            convergence: Convergence::default(),
            waiting: 0,
            tasks: Tasks::default(),
            #[cfg(feature = "store")]
            store: None,
        }
    }

    /// Has the store take what the node has to store, if it is time. If not, returns when it is.
    #[cfg(feature = "store")]
    pub(crate) fn follow(&mut self, now: Instant) -> Option<Instant> {
        let store = self.store.as_ref()?;
        let wait = store.follow(&mut self.node);
        self.faults.store = store.failure();
        wait.map(|wait| now.saturating_add(wait))
    }

    /// Has everything written that the node has to store. Does not wait for the disk. Returns the store, and the number of
    /// the latest batch.
    #[cfg(feature = "store")]
    pub(crate) fn catch_up(&mut self) -> Result<(Arc<Store>, u64), NotStored> {
        let store = self.store.as_ref().ok_or(NotStored::NoStore)?;
        let number = store.catch_up(&mut self.node);
        Ok((Arc::clone(store), number))
    }

    /// Notes that the loop looks at the node.
    pub(crate) fn turn(&mut self, now: Instant) {
        self.turned = now;
        self.convergence.look(now, &self.node);
    }

    fn command(&mut self, now: Instant, command: Command) -> Result<(), CommandError> {
        if !self.is_running() {
            return Err(CommandError::Stopped);
        }
        self.tell_wall(now);
        self.node.handle_command(now, command)
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Tells the node what the wall clock shows. It may have been set; and while the machine was suspended it
    /// went on without the node's.
    pub(crate) fn tell_wall(&mut self, now: Instant) {
        let wall = SystemTime::now().into();
        // Refused by a node that is leaving, which needs no clock.
        let _ = self
            .node
            .handle_command(now, Command::SetWallClock { wall });
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended(_))
    }

    /// How the node ended, if it has.
    pub(crate) fn outcome(&self) -> Option<io::Result<()>> {
        match &self.phase {
            Phase::Ended(None) => Some(Ok(())),
            Phase::Ended(Some(lost)) => Some(Err(io::Error::new(lost.kind(), Arc::clone(lost)))),
            Phase::Running | Phase::Stopping => None,
        }
    }
}

impl Shared {
    /// A panic while the lock was held (in a closure given to `read`, say) spoils it for nobody.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The node's time. Read it while holding the lock, so that it does not run backwards.
    pub(crate) fn now(&self) -> Instant {
        Instant::from_origin(self.origin.elapsed())
    }

    pub(crate) fn command(&self, command: Command) -> Result<(), CommandError> {
        let mut state = self.lock();
        state.command(self.now(), command)?;
        drop(state);
        self.wake();
        Ok(())
    }

    /// Deletes a key of the shared map. Returns whether the node knew it.
    pub(crate) fn delete(&self, key: Key) -> Result<bool, CommandError> {
        let mut state = self.lock();
        let is_known = gossip_core::adapter::holds_value(&state.node, &key);
        state.command(self.now(), Command::Delete { key })?;
        drop(state);
        self.wake();
        Ok(is_known)
    }

    /// Waits on one of the conditions while `waits` holds, but no longer than this.
    pub(crate) fn wait_while(
        &self,
        condition: &Condvar,
        timeout: Duration,
        waits: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'_, State> {
        let waited = condition.wait_timeout_while(self.lock(), timeout, waits);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// Waits this long, or until nobody needs this list of seeds any more, and returns whether that is so.
    pub(crate) fn is_done_within(&self, timeout: Duration, seed_list: u64) -> bool {
        let is_needed = |state: &mut State| state.is_running() && state.seed_list == seed_list;
        let mut state = self.wait_while(&self.phase_changed, timeout, is_needed);
        !is_needed(&mut state)
    }

    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        if state.is_running() {
            state.phase = Phase::Stopping;
        }
        drop(state);
        self.phase_changed.notify_all();
        self.changed.notify_all();
        self.wake();
    }

    /// Writes what is left to be stored, and closes the store, though somebody may still wait for it. Waits for the disk.
    #[cfg(feature = "store")]
    pub(crate) fn close_store(&self) {
        let store = {
            let mut state = self.lock();
            let _ = state.catch_up();
            state.store.take()
        };
        if let Some(store) = store {
            let lost = store.close();
            self.lock().faults.store = lost;
        }
    }

    pub(crate) fn end(&self, outcome: io::Result<()>) {
        let mut state = self.lock();
        state.phase = Phase::Ended(outcome.err().map(Arc::new));
        let woken = state.tasks.take_all();
        drop(state);
        self.phase_changed.notify_all();
        self.changed.notify_all();
        woken.into_iter().for_each(task::Waker::wake);
    }

    /// Has the loop look at the node again. It can fail only when the loop is gone.
    pub(crate) fn wake(&self) {
        let _ = self.waker.wake();
    }
}
