//! The UDP transport.
//!
//! With offload, a run of datagrams for one destination takes one system call (GSO), and Linux
//! returns several datagrams per call (`recvmmsg` and GRO). Without it, each datagram takes one.

mod error_queue;
mod monitor;
mod receive;
mod send;
mod stall;
#[cfg(test)]
mod tests;
mod unfragmented;

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use quinn_udp::UdpSocketState;
use socket2::SockRef;

use self::error_queue::ErrorQueue;
use self::monitor::UdpMonitor;
use self::receive::Receiver;
use self::send::Sender;
use self::stall::Stall;
use super::arrivals::Arrivals;
use super::detached::Detached;
use super::{Datagrams, Monitor, Transport};
use crate::config::settings::Config;
use crate::reactor::{DatagramSocket, Direction, Reactor};

/// How often a reactor may find a full socket writable before the transport stops relying on it.
/// After an ICMP error, tokio takes the socket as closed for writing, and so as ready for ever.
const MAX_BLOCKED_WRITES: u32 = 4;

/// A UDP socket as a [`Transport`].
#[derive(Debug)]
pub(crate) struct Udp {
    socket: Box<dyn DatagramSocket>,
    local: SocketAddr,
    sender: Sender,
    /// The size above which a datagram must not be fragmented.
    max_datagram: usize,
    /// Set while the send buffer accepts nothing.
    stall: Option<Stall>,
    receiver: Receiver,
    errors: ErrorQueue,
    monitor: Arc<UdpMonitor>,
}

impl Udp {
    /// Tunes and registers a bound, nonblocking socket.
    pub(crate) fn new(
        socket: UdpSocket,
        config: &Config,
        reactor: &dyn Reactor,
    ) -> io::Result<Self> {
        let local = socket.local_addr()?;
        request_receive_buffer((&socket).into(), config.receive_buffer);
        let offload = config.udp_offload.then(|| probe_offload(local));
        let offload = offload.and_then(Result::ok).map(Arc::new);
        let receiver = Receiver::new(&socket, offload.clone());
        let sender = Sender::new(offload);
        let monitor = UdpMonitor::new(&socket, sender.offload_flag(), receiver.has_offload());
        let mut errors = ErrorQueue::default();
        if config.node.trust_refusals {
            errors.enable(&SockRef::from(&socket));
        }
        Ok(Self {
            socket: reactor.udp(socket)?,
            local,
            sender,
            max_datagram: config.node.max_datagram.into(),
            stall: None,
            receiver,
            errors,
            monitor: Arc::new(monitor),
        })
    }

    /// Records the destination addresses of datagrams, if they are received in batches.
    pub(crate) fn record_arrivals(&mut self, arrivals: Arrivals) {
        receive::request_destinations(&self.socket.socket(), self.local);
        self.receiver.arrivals = Some(arrivals);
    }
}

impl Transport for Udp {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &Datagrams,
    ) -> Poll<io::Result<usize>> {
        let errors = &mut self.errors;
        let has_error_queue = errors.is_enabled;
        let send = &mut |socket: SockRef<'_>| match datagrams.get(0) {
            // No datagram of a send is longer than its first.
            Some((to, first)) if first.len() > self.max_datagram => {
                unfragmented::send(&socket, to, || self.sender.send(&socket, errors, datagrams))
                    .and_then(unfragmented::drop_oversized)
            }
            _ => self.sender.send(&socket, errors, datagrams),
        };
        let (mut attempts, mut needs_polling) = (0..MAX_BLOCKED_WRITES, false);
        let attempt = &mut |socket: SockRef<'_>| {
            needs_polling = has_error_queue && attempts.next().is_none();
            if needs_polling { Ok(0) } else { send(socket) }
        };
        let result = match self.socket.poll_io(cx, Direction::Write, attempt) {
            Poll::Ready(_) if needs_polling => Err(ErrorKind::WouldBlock.into()),
            Poll::Ready(result) => result,
            // A socket becomes writable only once half of its buffer is free.
            Poll::Pending => send(self.socket.socket()),
        };
        let result = match (result, datagrams.get(0)) {
            (Err(error), Some((to, payload))) if error.kind() == ErrorKind::WouldBlock => {
                let now = Instant::now();
                let stall = self.stall.get_or_insert_with(|| Stall::new(now));
                stall.needs_polling = needs_polling;
                let socket = self.socket.socket();
                let mut send = || {
                    stall
                        .poll_send(now, &socket, errors, to, payload)
                        .map_ok(|()| 1)
                };
                match payload.len() > self.max_datagram {
                    true => {
                        unfragmented::send(&socket, to, send)?.map(unfragmented::drop_oversized)
                    }
                    false => send(),
                }
            }
            (result, _) => {
                // An error, such as a missing route, says nothing about the buffer.
                self.stall.take_if(|_| result.is_ok());
                Poll::Ready(result)
            }
        };
        errors.refusals.wake(cx);
        result
    }

    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let (socket, errors, mut attempts) = (&mut *self.socket, &mut self.errors, 0);
        let result = loop {
            match self.receiver.poll_receive(cx, socket, datagrams) {
                Poll::Ready(Err(error))
                    if errors.should_retry(&socket.socket(), &error, &mut attempts) => {}
                result => break result,
            }
        };
        if let Some(stall) = &mut self.stall {
            stall.on_receive(Instant::now(), datagrams.iter().map(|(from, _)| from));
        }
        result
    }

    fn poll_refusal(&mut self) -> Option<SocketAddr> {
        self.errors.refusals.pop()
    }

    fn deadline(&self) -> Option<Instant> {
        self.stall.as_ref()?.deadline()
    }

    fn has_segmentation_offload(&self) -> bool {
        self.sender.is_offloading()
    }

    fn detach_from_reactor(&mut self) -> bool {
        let Ok(socket) = Detached::<UdpSocket>::duplicate(&self.socket.socket()) else {
            return false;
        };
        self.socket = Box::new(socket);
        true
    }

    fn carries_large_datagrams(&self) -> bool {
        unfragmented::IS_SUPPORTED
    }

    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        Some(self.monitor.clone())
    }
}

/// Asks for a receive buffer of `bytes`. Linux caps the request, but other systems refuse one that
/// is too large, so it is halved until it is granted or no longer an increase.
fn request_receive_buffer(socket: SockRef<'_>, bytes: usize) {
    // The option is a C `int`.
    let mut bytes = bytes.min(1 << 30);
    while bytes > 0 && socket.set_recv_buffer_size(bytes).is_err() {
        bytes /= 2;
        if socket.recv_buffer_size().is_ok_and(|size| size >= bytes) {
            return;
        }
    }
}

/// Finds out which offloads the platform has.
///
/// `quinn-udp` forbids fragmentation on the socket that it examines, which would break a
/// `max_datagram` above the path MTU. So it examines a temporary socket, and the node's own keeps
/// the system's defaults. Segmentation is requested per call and needs no socket option.
fn probe_offload(local: SocketAddr) -> io::Result<UdpSocketState> {
    let socket = match local {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)),
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)),
    };
    let socket = socket.or_else(|_| UdpSocket::bind((local.ip(), 0)))?;
    UdpSocketState::new((&socket).into())
}
