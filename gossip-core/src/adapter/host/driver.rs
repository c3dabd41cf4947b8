//! The event loop's side of a host: timers, the pending datagram, socket errors and shutdown.

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::panic::AssertUnwindSafe;
use core::task::{Poll, Waker};
use core::time::Duration;
use std::io::{self, ErrorKind};
use std::panic::catch_unwind;

use super::state::{Host, Phase};
use super::waiters::Interest;
use super::waits::Waiter;
use crate::base::logging::{log, log_limited};
use crate::base::time::Instant;
use crate::node::Standing;

/// Consecutive receive errors after which the socket is considered lost.
pub(super) const MAX_RECEIVE_ERRORS: u32 = 1024;

/// Windows' error for an ICMP "time exceeded". It has no [`ErrorKind`], and no other system uses
/// the number.
const WSAENETRESET: i32 = 10052;

/// Everything that an event loop does apart from I/O. Each turn of the loop:
///
/// 1. calls [`begin_turn`](Self::begin_turn);
/// 2. sends from [`poll_transmit`](Self::poll_transmit), and reports to
///    [`handle_sent`](Self::handle_sent);
/// 3. calls [`end_turn`](Self::end_turn);
/// 4. waits for the socket, the timeout or [`poll_work`](Self::poll_work), and reports reads to
///    [`handle_received`](Self::handle_received).
///
/// Afterwards the loop closes its socket and calls [`finish`](Self::finish). Each method locks the
/// node for one input at most, so handles are served even under a flood of datagrams.
#[derive(Debug)]
pub struct Driver {
    host: Host,
    waiter: Waiter,
    send_buffer: Vec<u8>,
    /// The destination and length of the datagram in `send_buffer`. Until it is sent, later
    /// datagrams stay in the node.
    pending: Option<(SocketAddr, usize)>,
    receive_errors: u32,
    /// The deadline that the previous turn set.
    deadline: Option<Instant>,
    /// When the seed resolver must next be polled.
    seed_deadline: Option<Instant>,
}

/// What the event loop does after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Wait for input, with this timeout if there is one.
    Wait(Option<Duration>),
    /// Exit, because the node has left or was stopped.
    Exit,
}

impl Driver {
    /// A receive buffer of this size holds any UDP datagram, so none is silently truncated.
    pub const RECEIVE_BUFFER_BYTES: usize = 65_536;

    pub(super) fn new(host: Host) -> Self {
        let max_datagram = host.lock().node.max_datagram();
        Self {
            waiter: Waiter::new(&host, Interest::Work),
            host,
            send_buffer: vec![0; max_datagram],
            pending: None,
            receive_errors: 0,
            deadline: None,
            seed_deadline: None,
        }
    }

    /// Records the loop's lag, runs the node's expired timers and applies resolved seeds.
    pub fn begin_turn(&mut self) {
        let mut state = self.host.lock();
        state.needs_turn = false;
        if !state.is_running() {
            return;
        }
        let (now, timer) = (state.now(), state.node.poll_timeout());
        // A `read` may have run the timers in the meantime, but the loop was still late.
        let deadline = self.deadline.take().into_iter().chain(timer).min();
        if let Some(deadline) = deadline.filter(|deadline| *deadline <= now) {
            state.lag.note(now.saturating_since(deadline));
        }
        if timer.is_some_and(|timer| timer <= now) {
            state.update_wall_clock(now);
            state.node.handle_timeout(now);
        }
        self.seed_deadline = state.poll_seeds();
    }

    /// The next datagram to send. It stays the same until [`handle_sent`](Self::handle_sent)
    /// consumes it.
    pub fn poll_transmit(&mut self) -> Option<(SocketAddr, &[u8])> {
        if self.pending.is_none() {
            let mut state = self.host.lock();
            if !state.is_running() {
                return None;
            }
            let now = state.now();
            let transmit = state.node.poll_transmit(now, &mut self.send_buffer)?;
            self.pending = Some((state.network.outgoing(transmit.to), transmit.payload.len()));
        }
        self.pending()
    }

    /// The datagram that [`poll_transmit`](Self::poll_transmit) returned, if it is still unsent.
    #[must_use]
    pub fn pending(&self) -> Option<(SocketAddr, &[u8])> {
        let (to, length) = self.pending?;
        Some((to, self.send_buffer.get(..length)?))
    }

    /// Handles the result of sending the pending datagram. `Pending` means that the socket is full.
    pub fn handle_sent(&mut self, result: io::Result<usize>) -> Poll<()> {
        match result {
            Ok(_) => self.pending = None,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Poll::Pending,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // To the protocol this is packet loss, which it repairs.
            Err(error) => {
                let to = self.pending.take().map(|(to, _)| to);
                let state = &mut *self.host.lock();
                if let Some(to) = to {
                    log_limited!(warn, state.node.logger(), state.last_turn, "socket",
                        "send failed", to = %to, error = %error);
                }
                let faults = &mut state.faults;
                faults.send = faults.send.saturating_add(1);
            }
        }
        Poll::Ready(())
    }

    /// Handles the result of a `recv_from` into `buffer`. `Pending` means that the socket is empty.
    ///
    /// # Errors
    /// The socket is lost, and the loop must exit.
    pub fn handle_received(
        &mut self,
        result: io::Result<(usize, SocketAddr)>,
        buffer: &[u8],
    ) -> io::Result<Poll<()>> {
        match result {
            Ok((length, from)) => {
                self.receive_errors = 0;
                let datagram = buffer.get(..length).unwrap_or_default();
                let mut state = self.host.lock();
                let (now, from) = (state.now(), state.network.incoming(from));
                state.node.handle_datagram(now, from, datagram);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.receive_errors = 0;
                return Ok(Poll::Pending);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => {
                let state = &mut *self.host.lock();
                let faults = &mut state.faults;
                faults.receive = faults.receive.saturating_add(1);
                let logger = state.node.logger();
                if is_icmp_error(&error) {
                    log!(debug, logger, "socket", "received an ICMP error", error = %error);
                } else {
                    log_limited!(warn, logger, state.last_turn, "socket", "receive failed",
                        error = %error);
                    self.receive_errors = self.receive_errors.saturating_add(1);
                    if self.receive_errors >= MAX_RECEIVE_ERRORS {
                        return Err(error);
                    }
                }
            }
        }
        Ok(Poll::Ready(()))
    }

    /// Hands changes to the store, wakes waiters and computes the next timeout.
    pub fn end_turn(&mut self) -> Next {
        let mut guard = self.host.lock();
        let state = &mut *guard;
        let now = state.now();
        state.last_turn = now;
        state.convergence.look(now, &state.node);
        let store_deadline = state.store.as_ref().and_then(|store| {
            let delay = store.follow(&mut state.node);
            state.faults.store = store.failure();
            Some(now.saturating_add(delay?))
        });
        state.wake_consumers();
        let has_event = state.node.has_event();
        state.waiters.wake(|interest| match interest {
            Interest::Event => has_event,
            Interest::Change => true,
            Interest::Deadline(deadline) => deadline <= now,
            Interest::Work | Interest::Item | Interest::End => false,
        });
        let has_left = state.node.standing() == Standing::Left && self.pending.is_none();
        if has_left || !state.is_running() {
            return Next::Exit;
        }
        let deadlines = [
            state.node.poll_timeout(),
            state.waiters.next_deadline(),
            store_deadline,
            self.seed_deadline,
        ];
        self.deadline = deadlines.into_iter().flatten().min();
        let now = state.now();
        Next::Wait(self.deadline.map(|deadline| deadline.saturating_since(now)))
    }

    /// Returns `Ready` if a handle has given the event loop work since `begin_turn`. Otherwise
    /// `waker` is woken when one does.
    pub fn poll_work(&self, waker: &Waker) -> Poll<()> {
        self.waiter.poll(waker, |state| match state.needs_turn {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
    }

    /// Whether [`finish`](Self::finish) blocks on the disk.
    #[must_use]
    pub fn has_store(&self) -> bool {
        self.host.lock().store.is_some()
    }

    /// Saves the remaining changes, closes the store, and ends the node with the loop's `outcome`.
    pub fn finish(self, outcome: io::Result<()>) {
        // Stopping comes first, so that no write is accepted after the last batch.
        self.host.stop();
        let _ = self.host.begin_flush();
        self.end(outcome);
    }

    fn end(&self, outcome: io::Result<()>) {
        let store = self.host.lock().store.take();
        let lost = store.and_then(|store| store.close());
        let mut state = self.host.lock();
        state.faults.store = lost;
        state.phase = Phase::Ended(outcome.err().map(Arc::new));
        state.waiters.wake(|_| true);
        let state = &mut *state;
        let logger = state.node.logger();
        if let Some(error) = &state.faults.store {
            log!(error, logger, "store", "closed the store with unsaved writes", error = ?error);
        }
        match &state.phase {
            Phase::Ended(Some(error)) => {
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
            self.host.stop();
            // A node that has panicked may panic again, which must not prevent it from ending.
            let _ = catch_unwind(AssertUnwindSafe(|| self.host.begin_flush()));
            self.end(Err(io::Error::other(
                "the node's event loop panicked or was dropped",
            )));
        }
    }
}

/// Whether a receive error reports an ICMP message about an earlier send, and so says nothing about
/// the socket. Windows returns one for each undeliverable datagram, possibly thousands in a row.
fn is_icmp_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAENETRESET)
        || matches!(
            error.kind(),
            ErrorKind::ConnectionReset
                | ErrorKind::ConnectionRefused
                | ErrorKind::HostUnreachable
                | ErrorKind::NetworkUnreachable
        )
}
