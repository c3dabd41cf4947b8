//! The readiness of sockets, which each adapter supplies from its runtime.
//!
//! Implement [`Reactor`] and pass it to [`Builder::reactor`](crate::Builder::reactor), and the node
//! has the built-in UDP, TCP and TLS transports. The source of this crate's `tokio` module is a
//! complete example.
//!
//! Every `poll_*` method either does its I/O or stores the context's waker for that socket and
//! direction. A socket that is known not to be ready costs no system call. A waker is woken only
//! after `Pending`, and interrupted calls are retried. Dropping a socket deregisters and closes it.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::task::{Context, Poll};

pub use socket2::SockRef;
use socket2::Socket;

/// Registers nonblocking sockets with a runtime.
pub trait Reactor: Debug + Send + Sync {
    /// Registers a UDP socket.
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn DatagramSocket>>;
    /// Registers a listener.
    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>>;
    /// Registers an accepted stream, or one that is [connecting](start_connect). It is called from
    /// the event loop.
    ///
    /// An accepted stream should count as readable and writable until it first returns
    /// `WouldBlock`. If it waits for the runtime's next poll, a connection flood can displace it
    /// before its first bytes are read.
    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>>;

    /// Whether the runtime drops its tasks before the process exits, as tokio does. Default `false`.
    ///
    /// If so, dropping a node's last handle never blocks, because the
    /// [`EventLoop`](crate::EventLoop) completes the leave. Otherwise that drop completes it.
    fn drops_tasks(&self) -> bool {
        false
    }
}

/// A direction of I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Receiving or accepting.
    Read,
    /// Sending or connecting.
    Write,
}

/// A registered UDP socket.
pub trait DatagramSocket: Debug + Send {
    /// Runs `operation` when the socket is ready, until its result is not `WouldBlock`.
    ///
    /// If a write is `Pending`, the transport tries it once more on [`socket`](Self::socket). To
    /// simulate a full socket, store the waker and return a `WouldBlock` error instead.
    ///
    /// On Linux, a read also returns `WouldBlock` if it has emptied the socket. That is safe,
    /// because epoll reports each new datagram.
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>>;
    /// Receives one datagram. It is used on systems without receive timestamps, such as Windows.
    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>>;
    /// The socket, for options and for sending regardless of readiness.
    fn socket(&self) -> SockRef<'_>;
}

/// A registered TCP listener.
pub trait Listener: Debug + Send {
    /// Accepts a stream, which is nonblocking and not yet registered. After an error the listener
    /// still counts as ready.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>>;
}

/// A registered TCP stream.
pub trait Stream: Debug + Send {
    /// Waits until the connection is established. It uses the waker for writing.
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Reads bytes. Zero means the end of the stream.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>>;
    /// As [`poll_read`](Self::poll_read), but runs `read` in place of the socket's own call. The
    /// transport uses it on Linux to learn when the bytes arrived, so that a node does not serve
    /// requests that have expired during a stall.
    ///
    /// The default ignores `read` and calls `poll_read`. The node then estimates the arrival from
    /// the lateness of its timers, which misses short stalls.
    fn poll_read_with(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        read: &mut dyn FnMut(SockRef<'_>, &mut [u8]) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let _ = read;
        self.poll_read(cx, buffer)
    }
    /// Writes bytes.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
    /// The socket, for options and shutdown.
    fn socket(&self) -> SockRef<'_>;
}

/// Begins to connect a nonblocking socket.
///
/// # Errors
/// The attempt has failed at once.
pub fn start_connect(socket: &Socket, to: SocketAddr) -> io::Result<()> {
    match socket.connect(&to.into()) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
        #[cfg(unix)]
        Err(error) if error.raw_os_error() == Some(nix::libc::EINPROGRESS) => Ok(()),
        result => result,
    }
}

/// The outcome of [`start_connect`] on a nonblocking socket, which need not be writable yet.
///
/// # Errors
/// `WouldBlock` if the attempt is still under way, or else the reason why it has failed.
pub fn connect_result(socket: SockRef<'_>) -> io::Result<()> {
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }
    let peek = || socket.peek(&mut [MaybeUninit::uninit()]);
    connect_state(socket.peer_addr().map(drop), peek)
}

/// Winsock reports the peer's address while it is still connecting, and fails only the I/O.
fn connect_state(peer: io::Result<()>, peek: impl FnOnce() -> io::Result<usize>) -> io::Result<()> {
    match peer.and_then(|()| peek()) {
        Err(error) if error.kind() == ErrorKind::NotConnected => Err(ErrorKind::WouldBlock.into()),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
        result => result.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use ErrorKind::{ConnectionReset, NotConnected, WouldBlock};

    use super::*;

    #[test]
    fn a_peer_address_alone_does_not_prove_a_connection() {
        for (peer, peek, expected) in [
            // Connecting, on Windows and on Linux.
            (Ok(()), Err(NotConnected), Err(WouldBlock)),
            (Err(NotConnected), Err(WouldBlock), Err(WouldBlock)),
            (Ok(()), Err(WouldBlock), Ok(())),
            (Ok(()), Ok(1), Ok(())),
            (Ok(()), Err(ConnectionReset), Err(ConnectionReset)),
        ] {
            let state = connect_state(peer.map_err(Into::into), || peek.map_err(Into::into));
            assert_eq!(state.map_err(|e| e.kind()), expected, "{peer:?} {peek:?}");
        }
    }
}
