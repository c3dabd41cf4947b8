//! The node's lock and the state behind it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Weak};
use std::task::Wake;
use std::{io, thread};

use gossip_core::hosting::{Effect, HostedLifecycle, HostedMap, Patience};
use gossip_core::{
    CloseError, Command, CommandError, Instant, Name, Node, NodeId, Readiness, ReplicationWait,
    UnixTime,
};

use super::coalescing::Coalescer;
use super::convergence::Convergence;
use super::gate::{Gate, HasMembers};
use super::leases::{Lease, Leased, Readers};
use super::lock::{Caller, Locked, PriorityLock};
use super::member_views::MemberViews;
use super::platform::{Network, Storage};
use super::requests::counts::RequestCounts;
use super::requests::offers::Offers;
use super::requests::router::Router;
use super::requests::table::Requests;
use super::state_watchers::StateWatchers;
use super::threads;
use super::waiters::{Interest, Released, WaiterId, Waiters};
use crate::api::clock::Clock;
use crate::api::durations::Durations;
use crate::api::faults::Faults;
use crate::api::items::NameTaken;

/// A shared reference to a node. Unlike an `Owner`, it does not keep it running.
#[derive(Clone, Debug)]
pub struct Host {
    state: Arc<PriorityLock<State>>,
    pub(crate) caller: Caller,
    readers: Arc<Readers<Node>>,
    pub(crate) clock: NodeClock,
    /// Outside the lock, so that a view can ask for it.
    pub(crate) identity: Arc<Identity>,
    pub(crate) request_counts: Arc<RequestCounts>,
    pub(crate) has_members: HasMembers,
}

/// What does not change while a node runs.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) id: NodeId,
    pub(crate) name: Name,
    /// The address to which the socket is bound.
    pub(crate) local: SocketAddr,
}

/// What keeps a node running. The drop of the last clone makes it leave.
pub(crate) type Keeper = dyn Debug + Send + Sync + RefUnwindSafe;

/// The host's clocks, and the moment from which the node counts time.
#[derive(Clone, Debug)]
pub(crate) struct NodeClock {
    pub(crate) source: Arc<dyn Clock>,
    pub(crate) origin: std::time::Instant,
}

// Handles are unwind safe, and a clock is only read.
impl UnwindSafe for NodeClock {}
impl RefUnwindSafe for NodeClock {}

impl NodeClock {
    fn now(&self) -> Instant {
        self.convert(self.source.now())
    }

    /// Converts a time of the clock to one of the node.
    pub(crate) fn convert(&self, time: std::time::Instant) -> Instant {
        Instant::from_origin(time.saturating_duration_since(self.origin))
    }
}

#[derive(Debug)]
pub(crate) struct State {
    /// Mutable access waits for the map reads in progress.
    pub(crate) node: Leased<Node>,
    pub(crate) phase: Phase,
    pub(crate) gate: Gate,
    /// Whether a handle, the event stream or a current value still exists.
    pub(crate) has_owner: bool,
    /// What those share. A watch gets it from here when it becomes a current value.
    pub(crate) keeper: Option<Weak<Keeper>>,
    /// Set once the last owner or the event loop has been dropped, which makes the node leave.
    pub(crate) patience: Option<Patience>,
    /// Whether the drop of the last owner has waited for a graceful leave, so that an exit need not.
    pub(crate) has_awaited_leave: bool,
    /// Whether a watch has found that the cluster's map has not arrived.
    is_map_awaited: bool,
    /// Whether a panic under the lock may have left the node inconsistent.
    pub(crate) has_panicked: bool,
    pub(crate) faults: Faults,
    pub(crate) close_error: Option<CloseError>,
    pub(crate) last_turn: Instant,
    pub(crate) lag: Durations,
    pub(crate) convergence: Convergence,
    pub(crate) network: Box<dyn Network>,
    /// Whether the application has set seeds since the start. A repeated lookup does not count.
    pub(crate) has_late_seeds: bool,
    /// Taken and closed when the event loop finishes.
    pub(crate) store: Option<Arc<dyn Storage>>,
    pub(crate) waiters: Waiters,
    pub(crate) router: Router,
    pub(crate) member_views: MemberViews,
    pub(crate) state_watchers: StateWatchers,
    /// Each replication wait, with the number of members that it needs.
    pub(crate) replication_waits: BTreeMap<WaiterId, (ReplicationWait, usize)>,
    pub(crate) requests: Requests,
    pub(crate) offers: Offers,
    /// Whether the event loop has been given work since its current turn began.
    pub(crate) needs_turn: bool,
    pub(crate) coalescer: Coalescer,
    /// Times for the node are read under the lock, so that they never go backwards.
    clock: NodeClock,
    /// The wall-clock time that was last passed to the node.
    last_wall: Option<UnixTime>,
}

#[derive(Debug)]
pub(crate) enum Phase {
    Running,
    /// Commands are refused, but the socket and the store may still be open.
    Stopping,
    /// The socket and the store are closed. Holds the error that ended the event loop, if any.
    Ended(Option<Arc<io::Error>>),
}

impl Host {
    pub(crate) fn new(
        node: Node,
        network: Box<dyn Network>,
        store: Option<Arc<dyn Storage>>,
        local: SocketAddr,
        clock: NodeClock,
        router: Router,
    ) -> Self {
        let identity = Arc::new(Identity {
            id: node.id(),
            name: node.name(),
            local,
        });
        let (node, readers) = Leased::new(node);
        let has_members = HasMembers::default();
        let state = Arc::new(PriorityLock::new(State {
            node,
            phase: Phase::Running,
            gate: Gate::new(has_members.clone()),
            has_owner: true,
            keeper: None,
            patience: None,
            has_awaited_leave: false,
            is_map_awaited: false,
            has_panicked: false,
            faults: Faults::default(),
            close_error: None,
            last_turn: Instant::ORIGIN,
            lag: Durations::default(),
            convergence: Convergence::default(),
            network,
            has_late_seeds: false,
            store,
            waiters: Waiters::default(),
            router,
            member_views: MemberViews::default(),
            state_watchers: StateWatchers::default(),
            replication_waits: BTreeMap::new(),
            requests: Requests::default(),
            offers: Offers::default(),
            needs_turn: false,
            coalescer: Coalescer::default(),
            clock: clock.clone(),
            last_wall: None,
        }));
        let waker = Arc::new(TurnWaker(Arc::downgrade(&state)));
        Guard::new(&state, Caller::Handle)
            .network
            .set_waker(waker.into());
        Self {
            state,
            caller: Caller::Handle,
            readers,
            clock,
            identity,
            request_counts: Arc::default(),
            has_members,
        }
    }

    /// # Panics
    /// If this thread holds the lock.
    pub(crate) fn lock(&self) -> Guard<'_> {
        Guard::new(&self.state, self.caller)
    }

    /// Runs the part of a destructor that needs the lock. Inside a view, it runs once that has ended.
    pub(crate) fn clean_up(&self, action: impl FnOnce(&mut State) + 'static) {
        if self.is_locked_by_this_thread() {
            let host = self.clone();
            threads::defer(move || host.clean_up(action));
        } else {
            action(&mut self.lock());
        }
    }

    pub(crate) fn is_locked_by_this_thread(&self) -> bool {
        self.state.is_held_by_this_thread()
    }

    /// # Panics
    /// If this thread holds the lock.
    pub(crate) fn assert_unlocked(&self) {
        self.state.assert_not_held();
    }

    /// See [`PriorityLock::give_way`].
    pub(crate) fn give_way(&self) {
        self.state.give_way();
    }

    /// Shared access to the node. Locking it while holding the lease deadlocks.
    pub(crate) fn lease(&self) -> Lease<'_, Node> {
        self.readers.current().unwrap_or_else(|| {
            // Dropping a `Guard` may access the node mutably, and so wait for this lease.
            let mut state = self.state.lock(self.caller);
            self.readers.renew(&mut state.node)
        })
    }

    /// The time, for reads that hold no lock. Inputs use [`State::now`].
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    #[cfg(test)]
    pub(crate) fn has_lease(&self) -> bool {
        self.readers.current().is_some()
    }

    #[cfg(test)]
    pub(crate) fn is_writer_waiting(&self) -> bool {
        self.readers.is_recalling()
    }

    #[cfg(test)]
    pub(crate) fn is_locked(&self) -> bool {
        self.state.is_locked()
    }

    #[cfg(test)]
    pub(crate) fn is_event_loop_waiting(&self) -> bool {
        self.state.is_event_loop_waiting()
    }
}

impl State {
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Converts a time of the node to one of its clock.
    pub(crate) fn clock_time(&self, time: Instant) -> Option<std::time::Instant> {
        self.clock.origin.checked_add(time - Instant::ORIGIN)
    }

    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    pub(crate) const fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended(_))
    }

    pub(crate) fn name_taken(&self) -> Option<NameTaken> {
        let address = self.node.name_taken_by()?;
        Some(NameTaken { address })
    }

    pub(crate) fn command(&mut self, command: Command) -> Result<(), CommandError> {
        if !self.is_running() {
            return Err(CommandError::Stopped);
        }
        let now = self.now();
        self.update_wall_clock(now);
        self.command_at(now, command)
    }

    /// Applies a command to a running node whose wall clock is up to date.
    pub(crate) fn command_at(
        &mut self,
        now: Instant,
        command: Command,
    ) -> Result<(), CommandError> {
        let effect = Effect::of(&command);
        self.has_late_seeds |= effect == Effect::Seeds;
        self.node.handle_command(now, command)?;
        // The push can wait for the next turn, but a local consumer should not.
        if matches!(effect, Effect::Write | Effect::Visible) {
            self.wake_consumers();
        }
        if effect != Effect::Write || !self.coalescer.on_write(now, self.node.poll_timeout()) {
            self.request_turn();
        }
        Ok(())
    }

    /// Passes the wall clock to the node. It may have been stepped, and it keeps running during a
    /// suspend, when the monotonic clock does not.
    pub(crate) fn update_wall_clock(&mut self, now: Instant) {
        let wall = self.clock.source.wall().into();
        // The wall clock counts milliseconds, so most commands of a burst have nothing to update.
        if self.last_wall.replace(wall) == Some(wall) && self.node.wall_at(now) == wall {
            return;
        }
        // Only a node that is leaving refuses this, and it needs no wall clock.
        let _ = self
            .node
            .handle_command(now, Command::SetWallClock { wall });
    }

    /// Lets the resolver update the node's seeds. Returns its next deadline.
    pub(crate) fn poll_seeds(&mut self) -> Option<Instant> {
        if !self.is_running() {
            return None;
        }
        let now = self.now();
        self.network
            .poll_seeds(now, &mut self.node, &mut self.faults)
    }

    /// Whether a watch may yield its first item. If not, it is woken when it may.
    pub(crate) fn may_begin_watch(&mut self) -> bool {
        let has_map = self.node.has_cluster_map();
        self.is_map_awaited |= !has_map;
        has_map
    }

    /// Wakes the watches whose state has changed, and the consumers that have a message or an event.
    pub(crate) fn wake_consumers(&mut self) {
        if self.is_map_awaited && self.node.has_cluster_map() {
            self.is_map_awaited = false;
            self.waiters.wake(Interest::Item);
        }
        self.router
            .wake_receivers(&mut self.node, &mut self.waiters);
        self.member_views.refresh(&self.node, &mut self.waiters);
        while self.node.has_due_watch()
            && let Some(id) = self.node.pop_due_watch()
        {
            self.waiters.wake_one(WaiterId(id));
        }
        self.state_watchers
            .wake_due(&mut self.node, &mut self.waiters);
        if self.node.has_event() {
            self.waiters.wake(Interest::Event);
        }
    }

    /// Wakes the replication waits that have a result.
    pub(crate) fn wake_replication_waits(&mut self) {
        for (id, (wait, peers)) in &self.replication_waits {
            if !self.is_running() || self.node.replicas(wait) >= *peers {
                self.waiters.wake_one(*id);
            }
        }
    }

    /// Wakes the event loop. A burst of requests wakes it once.
    pub(crate) fn request_turn(&mut self) {
        if !std::mem::replace(&mut self.needs_turn, true) {
            self.waiters.wake(Interest::Work);
        }
    }

    /// The readiness that a wait goes by. Late seeds delay only the wait: a lone node may be serving
    /// already, and a mistyped seed must not fail its readiness probe.
    pub(crate) fn awaited_readiness(&self) -> Readiness {
        match (self.node.readiness(), self.node.lone_readiness()) {
            (Readiness::Ready, Some(_)) if self.network.has_pending_seeds() => {
                Readiness::SeedsUnresolved
            }
            (Readiness::Ready, Some(lone)) if self.has_late_seeds => lone,
            // The first answer of a late seed may hold only a part of the member table.
            (Readiness::Syncing, _) if self.has_late_seeds && !self.node.has_peer_table() => {
                Readiness::Joining
            }
            (readiness, _) => readiness,
        }
    }

    pub(crate) fn stop(&mut self) {
        if self.is_running() {
            self.phase = Phase::Stopping;
            self.gate.close(CommandError::Stopped, &mut self.waiters);
            self.request_turn();
            self.waiters.wake(Interest::Change);
            self.wake_replication_waits();
        }
    }
}

/// A waker that makes the event loop run again. The reference is weak because the state owns this
/// waker.
struct TurnWaker(Weak<PriorityLock<State>>);

impl Wake for TurnWaker {
    fn wake(self: Arc<Self>) {
        if let Some(state) = self.0.upgrade() {
            Guard::new(&state, Caller::Handle).request_turn();
        }
    }
}

/// The lock guard of the [`State`]. It routes new events before unlocking, and wakes or drops the
/// wakers that were removed under the lock only after unlocking.
///
/// A panic while it is held stops the node, which must not gossip half-applied state.
pub(crate) struct Guard<'a> {
    // Fields are dropped in this order.
    state: Locked<'a, State>,
    released: Released,
    /// Whether the lock was taken by a destructor during an unrelated panic.
    was_panicking: bool,
}

impl<'a> Guard<'a> {
    fn new(state: &'a PriorityLock<State>, caller: Caller) -> Self {
        let mut locked = state.lock(caller);
        // This follows the lock, because the exit may have begun while the thread waited for it.
        if caller == Caller::Handle && threads::is_held() {
            drop(locked);
            threads::await_exit();
            locked = state.lock(caller);
        }
        Self {
            state: locked,
            released: Released::default(),
            was_panicking: thread::panicking(),
        }
    }
}

impl Deref for Guard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Guard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        let state = &mut *self.state;
        if thread::panicking() && !self.was_panicking {
            state.has_panicked = true;
            state.stop();
        } else {
            state.router.route(&mut state.node, &mut state.waiters);
            state.route_request_results();
            let readiness = state.awaited_readiness();
            state.gate.update(readiness, &mut state.waiters);
        }
        self.released = state.waiters.take_released();
    }
}
