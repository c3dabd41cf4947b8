//! The event loop's side of a host: datagrams, timers, fault counts and shutdown.

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use gossip_core::hosting::{HostedLifecycle, HostedRequests};
use gossip_core::logging::{log, log_limited};
use gossip_core::{CloseError, Instant, Node, Standing};

use super::heap::HeapGrowth;
use super::hold::RequestHold;
use super::stalls::Stalls;
use crate::host::lock::Caller;
use crate::host::state::{Host, Phase, State};
use crate::host::waiters::Interest;
use crate::host::waits::Waiter;
use crate::transport::Datagrams;

/// The event loop's access to the node, which a [`Pump`](super::pump::Pump) connects to a transport.
///
/// Each method locks the node once, for a bounded batch at most, so handles are served even under a
/// flood of datagrams.
#[derive(Debug)]
pub(crate) struct Driver {
    pub(crate) host: Host,
    waiter: Waiter,
    send_buffer: Vec<u8>,
    heap: HeapGrowth,
    /// The deadline that the previous turn set.
    deadline: Option<Instant>,
    last_turn: Instant,
    stalls: Stalls,
    hold: RequestHold,
    /// When the seed resolver must next be polled.
    seed_deadline: Option<Instant>,
    /// When the leave of a dropped node needs the next turn.
    leave_deadline: Option<Instant>,
    /// The node's address and gossip interval at the start of the turn.
    pub(crate) node_settings: Option<(SocketAddr, Duration)>,
    /// What the transport has reported for this turn.
    pub(crate) has_segmentation_offload: bool,
}

/// The node has left because its event loop was dropped, although a handle remains.
#[derive(Debug, thiserror::Error)]
#[error("the node's event loop was dropped")]
pub(super) struct LoopDropped;

/// What the event loop does after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next {
    /// Wait until the waker is woken, or at most for this time. Zero means that work remains.
    Wait(Option<Duration>),
    /// Exit, because the node has left or was stopped.
    Exit,
}

impl Driver {
    pub(crate) fn new(mut host: Host) -> Self {
        host.caller = Caller::EventLoop;
        let max_datagram = host.lock().node.max_datagram();
        Self {
            waiter: Waiter::new(&host, Interest::Work),
            host,
            send_buffer: vec![0; max_datagram],
            heap: HeapGrowth::default(),
            deadline: None,
            last_turn: Instant::ORIGIN,
            stalls: Stalls::default(),
            hold: RequestHold::default(),
            seed_deadline: None,
            leave_deadline: None,
            node_settings: None,
            has_segmentation_offload: false,
        }
    }

    pub(crate) fn enable_large_datagrams(&mut self) {
        self.send_buffer = vec![0; Node::LARGE_DATAGRAM];
        self.host.lock().node.enable_large_datagrams();
    }

    /// Notes whether the loop has stalled. It precedes the datagrams of a turn.
    pub(crate) fn begin_receiving(&mut self) {
        let now = self.host.now();
        let has_stalled = self
            .deadline
            .is_some_and(|deadline| self.stalls.on_turn(now, self.last_turn, deadline));
        self.hold
            .on_turn(now, has_stalled.then_some(self.last_turn));
    }

    /// Notes that the transport has nothing to receive.
    pub(crate) fn on_drained(&mut self) {
        let now = self.host.now();
        self.stalls.on_drained(now);
        self.hold.on_drained(now);
    }

    /// Records the loop's lag, runs the node's expired timers and applies resolved seeds.
    pub(crate) fn begin_turn(&mut self) {
        let mut state = self.host.lock();
        state.needs_turn = false;
        state.coalescer.begin_turn();
        if !state.is_running() {
            return;
        }
        state
            .node
            .set_segmentation_offload(self.has_segmentation_offload);
        let (now, timer) = (state.now(), state.node.poll_timeout());
        // A `read` may have run the timers in the meantime, but the loop was still late.
        let deadline = self.deadline.take().into_iter().chain(timer).min();
        if let Some(deadline) = deadline.filter(|deadline| *deadline <= now) {
            state.lag.note(now - deadline);
        }
        if timer.is_some_and(|timer| timer <= now) {
            state.update_wall_clock(now);
            state.node.handle_timeout(now);
        }
        state.start_waiting_requests(now);
        if self.hold.release(now) {
            state.node.hold_requests(false);
        }
        // Later ones wait until the next turn has read the socket.
        state.node.hold_requests(true);
        self.seed_deadline = state.poll_seeds();
        self.leave_deadline = state.hurry_leave();
        let own = state.node.member(state.node.id());
        self.node_settings = own.map(|own| (own.address(), state.node.interval()));
    }

    /// Moves the node's datagrams to `outbound`, until the node has no more or the batch is full.
    pub(crate) fn poll_transmit(&mut self, outbound: &mut Datagrams) {
        let mut state = self.host.lock();
        let now = state.now();
        collect(now, &mut state, &mut self.send_buffer, outbound);
    }

    /// Passes at most `limit` datagrams to the node, and adds its replies to `outbound`. It stops
    /// early when the replies fill the batch, and returns the number handled.
    pub(crate) fn handle_datagrams(
        &mut self,
        inbound: &Datagrams,
        limit: usize,
        outbound: &mut Datagrams,
    ) -> usize {
        let state = &mut *self.host.lock();
        let (was_full, mut handled) = (outbound.is_full(), 0_usize);
        for ((from, payload), queue_time) in inbound.iter().zip(inbound.queue_times()).take(limit) {
            let (now, from) = (state.now(), state.network.incoming(from));
            self.heap.on_received(payload.len());
            let queue_time =
                queue_time.within(|| self.stalls.queue_time(now)..=self.stalls.max_queue_time(now));
            state
                .node
                .handle_queued_datagram(now, queue_time, from, payload);
            handled = handled.saturating_add(1);
            // The node's queues of events and replies are bounded, and a batch could overflow them.
            state.router.route(&mut state.node, &mut state.waiters);
            collect(now, state, &mut self.send_buffer, outbound);
            if outbound.is_full() && !was_full {
                break;
            }
        }
        handled
    }

    /// Reports that traffic to `to` was refused. The node accepts the socket's form of the address.
    pub(crate) fn handle_refusal(&self, to: SocketAddr) {
        let mut state = self.host.lock();
        let now = state.now();
        state.node.handle_refusal(now, to);
    }

    /// Counts and logs a datagram that could not be sent.
    pub(crate) fn handle_send_error(&self, to: SocketAddr, error: &io::Error) {
        let state = &mut *self.host.lock();
        state.faults.send = state.faults.send.saturating_add(1);
        log_limited!(warn, state.node.logger(), state.last_turn, "socket", "send failed",
            to = %to, error = %error);
    }

    /// Counts and logs a failed receive.
    pub(crate) fn handle_receive_error(&self, error: &io::Error) {
        let state = &mut *self.host.lock();
        state.faults.receive = state.faults.receive.saturating_add(1);
        log_limited!(warn, state.node.logger(), state.last_turn, "socket", "receive failed",
            error = %error);
    }

    /// Counts and logs a report that an earlier datagram was not delivered.
    pub(crate) fn handle_icmp_error(&self, error: &io::Error) {
        let state = &mut *self.host.lock();
        state.faults.receive = state.faults.receive.saturating_add(1);
        log!(debug, state.node.logger(), "socket", "received an ICMP error", error = %error);
    }

    /// Whether the node has not been stopped. It may have left.
    #[must_use]
    pub(crate) fn is_running(&self) -> bool {
        self.host.is_running()
    }

    /// Hands changes to the store, wakes waiters and computes the next timeout.
    pub(crate) fn end_turn(&mut self) -> Next {
        let mut guard = self.host.lock();
        let state = &mut *guard;
        let now = state.now();
        state.last_turn = now;
        self.last_turn = now;
        state.convergence.look(now, &state.node);
        let store_deadline = state.store.as_ref().and_then(|store| {
            let delay = store.follow(&mut state.node);
            state.faults.store = store.failure();
            Some(now + delay?)
        });
        state.review_offers();
        let query_deadline = state.review_held_queries(now);
        state.wake_consumers();
        state.wake_replication_waits();
        state.waiters.wake(Interest::Change);
        state.waiters.wake_expired(now);
        if state.node.standing() == Standing::Left || !state.is_running() {
            return Next::Exit;
        }
        let deadlines = [
            state.node.poll_timeout(),
            state.waiters.next_deadline(),
            store_deadline,
            query_deadline,
            self.seed_deadline,
            self.leave_deadline,
            self.hold.end_turn(now),
        ];
        self.deadline = state
            .coalescer
            .plan(now, deadlines.into_iter().flatten().min());
        let now = state.now();
        Next::Wait(self.deadline.map(|deadline| deadline - now))
    }

    /// Returns `Ready` if a handle has given the event loop work since `begin_turn`. Otherwise
    /// `waker` is woken when one does.
    pub(crate) fn poll_work(&self, waker: &Waker) -> Poll<()> {
        self.waiter.poll(waker, |state| match state.needs_turn {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
    }

    /// Whether [`finish`](Self::finish) blocks on the disk.
    #[must_use]
    pub(crate) fn has_store(&self) -> bool {
        self.host.lock().store.is_some()
    }

    /// Saves the remaining changes, closes the store, and ends the node with the loop's `outcome`.
    pub(crate) fn finish(self, outcome: io::Result<()>) {
        // Stopping comes first, so that no write is accepted after the last batch.
        self.host.lock().stop();
        let _ = self.host.begin_flush();
        self.end(outcome);
    }

    fn end(&self, outcome: io::Result<()>) {
        let store = self.host.lock().store.take();
        let failure = store.and_then(|store| store.close().err());
        let mut state = self.host.lock();
        state.faults.store = failure.as_ref().map(CloseError::to_string);
        state.close_error = failure;
        let panic = || io::Error::other("a call on one of the node's handles panicked");
        let error = outcome.err().or_else(|| state.has_panicked.then(panic));
        state.phase = Phase::Ended(error.map(Arc::new));
        state.waiters.wake_all();
        let state = &mut *state;
        let logger = state.node.logger();
        if let Some(error) = &state.faults.store {
            log!(error, logger, "store", "the store was not closed cleanly" as reported,
                error = ?error);
        }
        match &state.phase {
            // That is how a program ends that keeps a handle in a `static`.
            Phase::Ended(Some(error))
                if !error.get_ref().is_some_and(|it| it.is::<LoopDropped>()) =>
            {
                log!(error, logger, "socket", "the event loop failed", error = %error);
            }
            _ => log!(debug, logger, "socket", "stopped"),
        }
    }
}

/// Ends the node if the loop panicked or its runtime dropped it, so that nothing waits forever.
impl Drop for Driver {
    fn drop(&mut self) {
        if !self.host.lock().has_ended() {
            self.host.lock().stop();
            // A node that has panicked may panic again, which must not prevent it from ending.
            let _ = catch_unwind(AssertUnwindSafe(|| self.host.begin_flush()));
            self.end(Err(io::Error::other(
                "the node's event loop panicked or was dropped",
            )));
        }
    }
}

/// Moves the node's datagrams to `outbound` while it has space. `buffer` is scratch space.
fn collect(now: Instant, state: &mut State, buffer: &mut [u8], outbound: &mut Datagrams) {
    if !state.is_running() {
        return;
    }
    // Mutable access takes an atomic operation.
    let node = &mut *state.node;
    while !outbound.is_full()
        && let Some(transmit) = node.poll_transmit(now, buffer)
    {
        if state.network.may_send(now, transmit.to) {
            outbound.push(state.network.outgoing(transmit.to), transmit.payload);
        } else {
            state.faults.withheld = state.faults.withheld.saturating_add(1);
        }
    }
}
