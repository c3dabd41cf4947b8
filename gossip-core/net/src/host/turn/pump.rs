//! One turn of an event loop: moves datagrams between a [`Transport`] and a [`Driver`].

use std::fmt;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use super::driver::{Driver, Next};
use crate::transport::{Datagrams, Transport};

/// The datagrams and errors handled per turn, so that a flood delays neither timers nor handles.
pub(crate) const MAX_RECEIVES_PER_TURN: usize = 64;

/// A turn handles that many again for each such time that other tasks have kept the loop waiting.
const WAIT_PER_RECEIVE_BUDGET: Duration = Duration::from_millis(1);
/// The limit on that factor. A turn can then take the largest window of a flow.
const MAX_RECEIVE_BUDGETS: u128 = 17;

/// The datagrams of a burst after which the replies so far are sent. It is half the window of a
/// flow on a LAN, so that the sender encodes one half while this node handles the other.
pub(crate) const RECEIVES_PER_REPLY: usize = 20;

/// The refusals taken per receive, so that an endless supply cannot block the loop.
const MAX_REFUSALS_PER_RECEIVE: usize = 1024;

/// The batches sent per turn, so that a long backlog does not delay receiving.
const MAX_SEND_BATCHES_PER_TURN: usize = 4;

/// Consecutive receive errors after which the socket is considered lost. ICMP errors cause a pause
/// instead.
pub(crate) const MAX_RECEIVE_ERRORS: u32 = 1024;

/// The pause before a transport is polled again if it has neither made progress nor kept the waker.
pub(crate) const STALL_DELAY: Duration = Duration::from_millis(10);

/// The shortest wait for a transport's deadline, so that one in the past does not spin the loop.
pub(crate) const MIN_TRANSPORT_WAIT: Duration = Duration::from_millis(1);

/// How long a node that has left waits for its last datagrams to be sent.
pub(crate) const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Windows' error for an ICMP "time exceeded". It has no [`ErrorKind`], and no other system uses
/// the number.
const WSAENETRESET: i32 = 10052;

/// Everything that an event loop does apart from waiting. The loop calls `turn`,
/// waits for the waker or the timeout, and repeats. Then it calls `finish`.
pub(crate) struct Pump {
    // The transport is dropped first, so that its address is free when the node has ended.
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) driver: Driver,
    /// Cleared for the last turns of a node whose transport may have lost its runtime.
    pub(crate) is_receiving: bool,
    inbound: Datagrams,
    /// The batch being sent. While the transport refuses it, later datagrams stay in the node.
    outbound: Datagrams,
    /// Whether the transport has seen the front of `outbound`, whose order is then fixed.
    is_offered: bool,
    scratch: Datagrams,
    /// Consecutive receive errors that concern the socket.
    receive_errors: u32,
    /// Receive errors about peers since the last datagram or pause.
    icmp_errors: u32,
    /// When the last turn ended, if it left datagrams in the transport.
    yielded_at: Option<Instant>,
    /// How long the loop waited after the latest such turn. It excludes the turns themselves, so
    /// that a flood cannot lengthen them.
    executor_delay: Duration,
    /// Set once the node has left.
    flush_deadline: Option<Instant>,
}

/// The delay after which a step must run again, or `None` if the waker reports that.
type Retry = Option<Duration>;

impl Pump {
    /// Connects a node to its transport.
    #[must_use]
    pub(crate) fn new(mut driver: Driver, transport: Box<dyn Transport>) -> Self {
        if transport.carries_large_datagrams() {
            driver.enable_large_datagrams();
        }
        Self {
            transport,
            driver,
            is_receiving: true,
            inbound: Datagrams::new(),
            outbound: Datagrams::new(),
            is_offered: false,
            scratch: Datagrams::new(),
            receive_errors: 0,
            icmp_errors: 0,
            yielded_at: None,
            executor_delay: Duration::ZERO,
            flush_deadline: None,
        }
    }

    /// Receives, runs the timers and sends, each for a bounded time.
    ///
    /// # Errors
    /// The transport is lost, and the loop must exit.
    pub(crate) fn turn(&mut self, cx: &mut Context<'_>) -> io::Result<Next> {
        if let Some(deadline) = self.flush_deadline {
            return Ok(self.flush(cx, deadline));
        }
        self.driver.begin_receiving();
        let receive = self.receive(cx)?;
        self.driver.has_segmentation_offload = self.transport.has_segmentation_offload();
        self.driver.begin_turn();
        if let Some((advertised, interval)) = self.driver.node_settings {
            self.transport.set_node(advertised, interval);
        }
        let send = self.transmit(cx);
        match self.driver.end_turn() {
            Next::Wait(timeout) => {
                let work = self.driver.poll_work(cx.waker()).is_ready();
                if receive == Some(Duration::ZERO) {
                    self.yielded_at = Some(self.driver.host.clock().now());
                }
                Ok(self.wait([timeout, receive, send, work.then_some(Duration::ZERO)]))
            }
            Next::Exit if self.driver.is_running() => {
                let now = self.driver.host.clock().now();
                let deadline = now.checked_add(FINAL_FLUSH_TIMEOUT).unwrap_or(now);
                self.flush_deadline = Some(deadline);
                Ok(self.flush(cx, deadline))
            }
            Next::Exit => Ok(Next::Exit),
        }
    }

    /// Whether [`finish`](Self::finish) blocks on the disk.
    #[must_use]
    pub(crate) fn has_store(&self) -> bool {
        self.driver.has_store()
    }

    /// Closes the transport and the store, and ends the node with the loop's `outcome`.
    pub(crate) fn finish(self, outcome: io::Result<()>) {
        drop(self.transport);
        self.driver.finish(outcome);
    }

    /// Whether the node has left, and only its last datagrams remain to be sent.
    pub(crate) const fn is_flushing(&self) -> bool {
        self.flush_deadline.is_some()
    }

    /// The number of datagrams that this turn may handle. A busy executor must not limit the rate.
    fn receive_budget(&mut self) -> usize {
        if let Some(at) = self.yielded_at.take() {
            self.executor_delay = self.driver.host.clock().now().saturating_duration_since(at);
            self.inbound.add_queue_time(self.executor_delay);
        }
        let waits = (self.executor_delay.as_nanos()).div_euclid(WAIT_PER_RECEIVE_BUDGET.as_nanos());
        let budgets = waits.saturating_add(1).min(MAX_RECEIVE_BUDGETS);
        MAX_RECEIVES_PER_TURN.saturating_mul(usize::try_from(budgets).unwrap_or(1))
    }

    fn receive(&mut self, cx: &mut Context<'_>) -> io::Result<Retry> {
        let mut budget = self.receive_budget();
        if !self.is_receiving {
            return Ok(None);
        }
        while budget > 0 {
            if self.inbound.is_empty() {
                let result = self.transport.poll_receive(cx, &mut self.inbound);
                // Refusals come first, so that a datagram from a restarted peer cancels them.
                let refusals = std::iter::from_fn(|| self.transport.poll_refusal());
                for to in refusals.take(MAX_REFUSALS_PER_RECEIVE) {
                    self.driver.handle_refusal(to);
                }
                match result {
                    _ if !self.inbound.is_empty() => {}
                    Poll::Ready(Err(error)) if !is_transient(&error) => {
                        if self.on_receive_error(error)? {
                            return Ok(Some(STALL_DELAY));
                        }
                        budget = budget.saturating_sub(1);
                        continue;
                    }
                    result => {
                        self.driver.on_drained();
                        (self.receive_errors, self.icmp_errors) = (0, 0);
                        return Ok(result.is_ready().then_some(STALL_DELAY));
                    }
                }
                (self.receive_errors, self.icmp_errors) = (0, 0);
            }
            let limit = budget.min(RECEIVES_PER_REPLY);
            let handled = self
                .driver
                .handle_datagrams(&self.inbound, limit, &mut self.outbound);
            self.inbound.advance(handled);
            budget = budget.saturating_sub(handled);
            if self.outbound.is_full() || handled == RECEIVES_PER_REPLY {
                // If this fails, the end of the turn tries again and schedules the retry.
                let _ = self.send(cx);
            }
        }
        Ok(Some(Duration::ZERO))
    }

    /// Counts a receive error. Returns whether to pause.
    fn on_receive_error(&mut self, error: io::Error) -> io::Result<bool> {
        if is_icmp_error(&error) {
            self.driver.handle_icmp_error(&error);
            self.icmp_errors = self.icmp_errors.saturating_add(1) % MAX_RECEIVE_ERRORS;
            return Ok(self.icmp_errors == 0);
        }
        self.driver.handle_receive_error(&error);
        self.receive_errors = self.receive_errors.saturating_add(1);
        match self.receive_errors {
            MAX_RECEIVE_ERRORS.. => Err(error),
            _ => Ok(false),
        }
    }

    /// Sends until the node has no more datagrams or the transport takes no more.
    fn transmit(&mut self, cx: &mut Context<'_>) -> Retry {
        for _ in 0..MAX_SEND_BATCHES_PER_TURN {
            self.driver.poll_transmit(&mut self.outbound);
            let has_more = self.outbound.is_full();
            let retry = self.send(cx);
            if !has_more || !self.outbound.is_empty() {
                return retry;
            }
        }
        Some(Duration::ZERO)
    }

    /// Offers the outbound batch to the transport.
    fn send(&mut self, cx: &mut Context<'_>) -> Retry {
        if !std::mem::replace(&mut self.is_offered, true) {
            self.outbound.group_by_address(&mut self.scratch);
        }
        while let Some((to, _)) = self.outbound.get(0) {
            let error = match self.transport.poll_send(cx, &self.outbound) {
                Poll::Pending => return None,
                Poll::Ready(Ok(0)) => ErrorKind::WriteZero.into(),
                Poll::Ready(Ok(count)) => {
                    self.outbound.advance(count);
                    continue;
                }
                Poll::Ready(Err(error)) if is_transient(&error) => return Some(STALL_DELAY),
                Poll::Ready(Err(error)) => error,
            };
            // To the protocol this is packet loss, which it repairs.
            self.driver.handle_send_error(to, &error);
            self.outbound.advance(1);
        }
        self.is_offered = false;
        None
    }

    /// A turn after the node has left.
    fn flush(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Next {
        let send = self.transmit(cx);
        let is_sent = send.is_none() && self.outbound.is_empty();
        let remaining = deadline.saturating_duration_since(self.driver.host.clock().now());
        if (is_sent && self.transport.poll_flush(cx).is_ready()) || remaining.is_zero() {
            return Next::Exit;
        }
        self.wait([send, Some(remaining)])
    }

    /// The wait until the earliest of `delays` and the transport's deadline.
    fn wait<const N: usize>(&self, delays: [Option<Duration>; N]) -> Next {
        let transport = self.transport.deadline().map(|deadline| {
            let delay = deadline.saturating_duration_since(self.driver.host.clock().now());
            delay.max(MIN_TRANSPORT_WAIT)
        });
        Next::Wait(delays.into_iter().flatten().chain(transport).min())
    }
}

impl fmt::Debug for Pump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pump = f.debug_struct("Pump");
        pump.field("driver", &self.driver).finish_non_exhaustive()
    }
}

/// Whether an error only means "try again". A transport should not return these, but one that
/// forwards a socket's results does.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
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
