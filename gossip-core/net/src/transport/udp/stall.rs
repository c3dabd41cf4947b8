//! Sending while the socket's buffer is full and does not drain.
//!
//! Linux charges a packet to its socket while the destination's link-layer address is being
//! resolved, which takes 3 s to fail. The packets for two dead hosts on the local link fill the
//! default buffer, and waiting for it would silence the node.
//!
//! A permanently larger buffer does not help where `net.core.wmem_max` has its usual value, and on
//! a slow interface it lengthens the queue ahead of heartbeats. The buffer is therefore enlarged
//! only for single datagrams that are small or likely to leave at once. Even the usual limit allows
//! twice the default size.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::task::Poll;
use std::time::{Duration, Instant};

use socket2::Socket;

use super::error_queue::ErrorQueue;

/// How long the buffer may accept nothing before it counts as stalled. Until then a full buffer is
/// ordinary backpressure from a slow interface.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);

/// Heartbeats, pings and pongs are at most this long, even when encrypted.
const MAX_SMALL_BYTES: usize = 96;

/// The number of small datagrams that a host may be sent from the reserve without responding.
const MAX_UNANSWERED_DATAGRAMS: u8 = 8;

/// The maximum number of hosts that are tracked during a stall.
const MAX_TRACKED_HOSTS: usize = 4096;

/// The buffer size for small datagrams, if the system grants it.
const MAX_SEND_BUFFER_BYTES: usize = 8 << 20;

/// Linux grants and reports twice the requested size.
const GRANTED_PER_REQUESTED: usize = match cfg!(any(target_os = "linux", target_os = "android")) {
    true => 2,
    false => 1,
};

/// A period in which the send buffer has accepted no datagram.
#[derive(Debug)]
pub(super) struct Stall {
    /// When the reserve opens.
    opens: Instant,
    /// Whether a datagram is waiting for that time.
    is_waiting: bool,
    /// Whether the reactor cannot wait for the socket, so that it is tried at every timer tick.
    pub(super) needs_polling: bool,
    hosts: HashMap<IpAddr, Host>,
    /// Tests lower this to the limit of other systems.
    pub(super) max_buffer_bytes: usize,
}

#[derive(Debug, Default)]
struct Host {
    /// Whether it has sent a datagram during the stall.
    is_alive: bool,
    unanswered: u8,
}

impl Stall {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            opens: now + STALL_TIMEOUT,
            is_waiting: false,
            needs_polling: false,
            hosts: HashMap::new(),
            max_buffer_bytes: MAX_SEND_BUFFER_BYTES,
        }
    }

    /// When to offer the waiting datagram again.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.is_waiting.then(|| match self.needs_polling {
            true => Instant::now(),
            false => self.opens,
        })
    }

    /// Notes the sources of received datagrams. It also clears a deadline that has passed, because
    /// the caller may have dropped the datagram that was waiting.
    pub(super) fn on_receive(&mut self, now: Instant, sources: impl Iterator<Item = SocketAddr>) {
        self.is_waiting &= now < self.opens;
        for source in sources {
            if let Some(host) = self.host(source) {
                (host.is_alive, host.unanswered) = (true, 0);
            }
        }
    }

    /// Handles a datagram that the buffer has just refused: waits, sends it from the reserve, or
    /// fails, so that the datagrams behind it get their turn.
    pub(super) fn poll_send(
        &mut self,
        now: Instant,
        socket: &Socket,
        errors: &mut ErrorQueue,
        to: SocketAddr,
        payload: &[u8],
    ) -> Poll<io::Result<()>> {
        self.is_waiting = now < self.opens;
        if self.is_waiting {
            return Poll::Pending;
        }
        let (normal, max) = (socket.send_buffer_size()?, self.max_buffer_bytes);
        let host = self.host(to).ok_or_else(buffer_full)?;
        let size = if payload.len() <= MAX_SMALL_BYTES && host.unanswered < MAX_UNANSWERED_DATAGRAMS
        {
            host.unanswered += 1;
            max.max(normal.saturating_mul(2))
        } else if host.is_alive {
            // Half of the smallest reserve stays free for small datagrams.
            normal.saturating_add(normal / 2)
        } else {
            return Poll::Ready(Err(buffer_full()));
        };
        socket.set_send_buffer_size(size / GRANTED_PER_REQUESTED)?;
        let result = errors.send(socket, || socket.send_to(payload, &to.into()));
        socket.set_send_buffer_size(normal / GRANTED_PER_REQUESTED)?;
        Poll::Ready(match result {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(buffer_full()),
            result => result,
        })
    }

    fn host(&mut self, address: SocketAddr) -> Option<&mut Host> {
        let ip = address.ip().to_canonical();
        (self.hosts.len() < MAX_TRACKED_HOSTS || self.hosts.contains_key(&ip))
            .then(|| self.hosts.entry(ip).or_default())
    }
}

fn buffer_full() -> io::Error {
    io::Error::other(
        "the UDP send buffer does not drain; check for unreachable hosts on the local network",
    )
}
