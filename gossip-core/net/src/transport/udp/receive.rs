//! Receiving, in batches where the platform has them.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quinn_udp::{RecvMeta, UdpSocketState};
use socket2::SockRef;

use crate::reactor::{DatagramSocket, Direction};
use crate::transport::Datagrams;
use crate::transport::arrivals::Arrivals;
use crate::transport::timestamps::{self, Clocks};

/// A slot of this size holds any datagram and any coalesced run, so nothing is truncated.
const SLOT_BYTES: usize = 65_536;

/// With two slots, a lone datagram is a short batch, which shows that the socket is empty.
const MIN_SLOTS: usize = 2;

/// The slots of a busy node. They are allocated when the first burst arrives.
const MAX_SLOTS: usize = 8;

#[derive(Debug)]
pub(super) struct Receiver {
    /// `None` on the portable path.
    batching: Option<Arc<UdpSocketState>>,
    has_offload: bool,
    pub(super) arrivals: Option<Arrivals>,
    /// Zeroed by the allocator, so a page costs memory only once a datagram has been written to it.
    buffer: Vec<u8>,
    /// When a call last left the socket empty.
    emptied_at: Clocks,
}

impl Receiver {
    pub(super) fn new(socket: &UdpSocket, offload: Option<Arc<UdpSocketState>>) -> Self {
        let batching = offload.filter(|_| cfg!(target_os = "linux"));
        // The portable path cannot split coalesced datagrams, and a supplied socket may use GRO.
        let has_offload = set_gro(socket, batching.is_some()) && batching.is_some();
        if batching.is_some() {
            request_batch_timestamps(socket);
        } else {
            timestamps::request(&SockRef::from(socket));
        }
        let slots = if batching.is_some() { MIN_SLOTS } else { 1 };
        Self {
            batching,
            has_offload,
            arrivals: None,
            buffer: vec![0; slots * SLOT_BYTES],
            emptied_at: Clocks::now(),
        }
    }

    pub(super) const fn has_offload(&self) -> bool {
        self.has_offload
    }

    /// Adds the result of one system call to `datagrams`.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut dyn DatagramSocket,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        let Some(state) = &self.batching else {
            return self.poll_receive_one(cx, socket, datagrams);
        };
        let slots = self.buffer.len() / SLOT_BYTES;
        let arrivals = self.arrivals.as_ref();
        let emptied_at = &mut self.emptied_at;
        let mut is_drained = false;
        let receive = &mut |socket: SockRef<'_>| {
            if is_drained {
                // More has arrived since. The next call takes it.
                return Ok(0);
            }
            let buffer = &mut self.buffer;
            let used = receive_batch(state, &socket, buffer, datagrams, arrivals, emptied_at)?;
            if used == slots {
                return Ok(used);
            }
            // This makes the reactor wait, and saves the call that would find the socket empty.
            is_drained = true;
            Err(ErrorKind::WouldBlock.into())
        };
        let result = socket.poll_io(cx, Direction::Read, receive);
        if !is_drained && ready!(result)? == slots && slots < MAX_SLOTS {
            self.buffer = vec![0; 2 * slots * SLOT_BYTES];
        }
        Poll::Ready(Ok(()))
    }

    /// The portable path.
    fn poll_receive_one(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut dyn DatagramSocket,
        datagrams: &mut Datagrams,
    ) -> Poll<io::Result<()>> {
        if !timestamps::IS_SUPPORTED {
            let (length, from) = ready!(socket.poll_recv_from(cx, &mut self.buffer))?;
            datagrams.push(from, self.buffer.get(..length).unwrap_or_default());
            return Poll::Ready(Ok(()));
        }
        let receive = &mut |socket: SockRef<'_>| {
            let result = timestamps::receive_from(&socket, &mut self.buffer);
            let now = Clocks::now();
            // `Pending` would not prove this, because a reactor's readiness is stale after a stall.
            if matches!(&result, Err(error) if error.kind() == ErrorKind::WouldBlock) {
                self.emptied_at = now;
            }
            let (length, from, timestamp) = result?;
            let payload = self.buffer.get(..length).unwrap_or_default();
            let queue_time = timestamp.map(|it| now.age_of(it, self.emptied_at));
            datagrams.push_received(from, payload, queue_time);
            Ok(length)
        };
        socket.poll_io(cx, Direction::Read, receive).map_ok(drop)
    }
}

/// Receives into the slots of `buffer`, and splits coalesced runs. Returns the slots used.
fn receive_batch(
    state: &UdpSocketState,
    socket: &socket2::Socket,
    buffer: &mut [u8],
    datagrams: &mut Datagrams,
    arrivals: Option<&Arrivals>,
    emptied_at: &mut Clocks,
) -> io::Result<usize> {
    let mut chunks = buffer.chunks_mut(SLOT_BYTES);
    let count = chunks.len();
    let mut slots = [(); MAX_SLOTS].map(|()| IoSliceMut::new(chunks.next().unwrap_or_default()));
    let slots = slots.get_mut(..count).unwrap_or_default();
    let mut metadata = [RecvMeta::default(); MAX_SLOTS];
    let used = state.recv(socket.into(), slots, &mut metadata)?;
    let now = Clocks::now();
    for (slot, meta) in slots.iter().zip(&metadata).take(used) {
        let bytes = slot.get(..meta.len).unwrap_or_default();
        if let (Some(arrivals), Some(to)) = (arrivals, meta.dst_ip) {
            arrivals.record(meta.addr.ip(), to);
        }
        if bytes.is_empty() {
            datagrams.push(meta.addr, bytes);
        }
        let queue_time = meta.timestamp.map(|it| now.age_of(it, *emptied_at));
        for payload in bytes.chunks(meta.stride.max(1)) {
            datagrams.push_received(meta.addr, payload, queue_time);
        }
    }
    if used < count {
        *emptied_at = now;
    }
    Ok(used)
}

/// Turns receive offload on or off. Returns whether the system supports that.
#[cfg(target_os = "linux")]
fn set_gro(socket: &UdpSocket, is_on: bool) -> bool {
    use nix::sys::socket::setsockopt;
    use nix::sys::socket::sockopt::UdpGroSegment;
    setsockopt(socket, UdpGroSegment, &is_on).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn set_gro(_: &UdpSocket, _: bool) -> bool {
    false
}

/// Asks for timestamps in the form that `quinn-udp` reads. After a refusal, the node estimates the
/// wait.
#[cfg(target_os = "linux")]
fn request_batch_timestamps(socket: &UdpSocket) {
    use nix::sys::socket::setsockopt;
    use nix::sys::socket::sockopt::ReceiveTimestampns;
    let _ = setsockopt(socket, ReceiveTimestampns, &true);
}

#[cfg(not(target_os = "linux"))]
fn request_batch_timestamps(_: &UdpSocket) {}

/// Asks for the destination address of each datagram. After a refusal, it stays unknown.
#[cfg(target_os = "linux")]
pub(super) fn request_destinations(socket: &socket2::Socket, local: SocketAddr) {
    use nix::sys::socket::{setsockopt, sockopt};
    let _ = match local {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4PacketInfo, &true),
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true),
    };
}

#[cfg(not(target_os = "linux"))]
pub(super) fn request_destinations(_: &socket2::Socket, _: SocketAddr) {}
