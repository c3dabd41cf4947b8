//! What the application shares with the node's task.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Instant as Clock, SystemTime};

use gossip_core::adapter::{self, Convergence, Durations, Faults};
use gossip_core::{Command, CommandError, Event, Instant, Key, Node, SeedList, Value};
#[cfg(feature = "store")]
use gossip_store::{NotStored, Store};

/// The lock is held for one call of the node at a time, and never while anything is awaited.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) state: Mutex<State>,
    pub(crate) origin: Clock,
    pub(crate) local: SocketAddr,
    /// Notified when the node has ended. Who gives up waiting for that leaves nothing behind.
    pub(crate) ended: event_listener::Event,
    /// Notified when the application has given other seeds.
    pub(crate) reseeded: event_listener::Event,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) node: Node,
    pub(crate) faults: Faults,
    /// The seeds, and the number of their list: it rises when the application gives others.
    pub(crate) seeds: (SeedList, u64),
    pub(crate) phase: Phase,
    /// When the task has looked at the node last.
    pub(crate) turned: Instant,
    /// How late it was.
    pub(crate) lag: Durations,
    pub(crate) convergence: Convergence,
    /// Whether the task has something to look at that it did not do itself.
    call: Call,
    task: Option<Waker>,
    consumer: Option<Waker>,
    /// Those who wait for what no event tells.
    waiting: Vec<Waker>,
    /// Where the node stores what it keeps over restarts, if anywhere. Closed when the node ends.
    #[cfg(feature = "store")]
    pub(crate) store: Option<Arc<Store>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Phase {
    Running,
    Stopping,
    Ended(Option<Arc<io::Error>>),
}

#[derive(Debug, PartialEq, Eq)]
enum Call {
    None,
    Waiting,
}

impl State {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            node,
            faults: Faults::default(),
            seeds: (SeedList::default(), 0),
            phase: Phase::Running,
            turned: Instant::ORIGIN,
            lag: Durations::default(),
            convergence: Convergence::default(),
            call: Call::None,
            task: None,
            consumer: None,
            waiting: Vec::new(),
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

    /// Notes that the task looks at the node.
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

    /// Notes a list of seeds with its number, and gives the node its addresses. Both under one lock: of two lists that are
    /// given at the same time, the node has the one that counts.
    pub(crate) fn give_seeds(&mut self, now: Instant, list: SeedList, number: u64) {
        if self.is_running() {
            self.tell_wall(now);
            self.node.handle_seeds(now, &list);
        }
        self.seeds = (list, number);
        self.call();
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

    /// Wakes those for whom there may be something new.
    pub(crate) fn announce(&mut self) {
        if self.node.has_event() {
            wake(&mut self.consumer);
        }
        self.waiting.drain(..).for_each(Waker::wake);
    }

    pub(crate) fn poll_event(&mut self, cx: &Context<'_>) -> Poll<Option<Event>> {
        match self.node.poll_event() {
            Some(event) => Poll::Ready(Some(event)),
            None if matches!(self.phase, Phase::Ended(_)) => Poll::Ready(None),
            None => {
                self.consumer = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Ready once somebody has called the task.
    pub(crate) fn poll_call(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.call == Call::Waiting {
            self.call = Call::None;
            return Poll::Ready(());
        }
        self.task = Some(cx.waker().clone());
        Poll::Pending
    }

    /// How the node ended, if it has.
    pub(crate) fn outcome(&self) -> Option<io::Result<()>> {
        match &self.phase {
            Phase::Ended(None) => Some(Ok(())),
            Phase::Ended(Some(lost)) => Some(Err(io::Error::new(lost.kind(), Arc::clone(lost)))),
            Phase::Running | Phase::Stopping => None,
        }
    }

    pub(crate) fn poll_agreement(
        &mut self,
        cx: &Context<'_>,
        key: &Key,
    ) -> Poll<Result<Option<Value>, CommandError>> {
        if !self.is_running() {
            return Poll::Ready(Err(CommandError::Stopped));
        }
        match adapter::agreed(&self.node, key) {
            Some(outcome) => Poll::Ready(outcome),
            None => {
                if !self.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
                    self.waiting.push(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }

    fn call(&mut self) {
        self.call = Call::Waiting;
        wake(&mut self.task);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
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
        state.call();
        Ok(())
    }

    /// Deletes a key of the shared map. Returns whether the node knew it.
    pub(crate) fn delete(&self, key: Key) -> Result<bool, CommandError> {
        let mut state = self.lock();
        let is_known = adapter::holds_value(&state.node, &key);
        state.command(self.now(), Command::Delete { key })?;
        state.call();
        Ok(is_known)
    }

    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        if state.is_running() {
            state.phase = Phase::Stopping;
            state.call();
        }
    }

    pub(crate) fn end(&self, outcome: io::Result<()>) {
        let mut state = self.lock();
        state.phase = Phase::Ended(outcome.err().map(Arc::new));
        wake(&mut state.consumer);
        state.waiting.drain(..).for_each(Waker::wake);
        self.ended.notify(usize::MAX);
    }
}
