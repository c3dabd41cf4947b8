//! The readiness of sockets, from the reactor that async-std runs on.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::task::{Context, Poll, ready};

use async_io::Async;
use gossip_net::reactor::{
    DatagramSocket, Direction, Listener, Reactor, SockRef, Stream, connect_result,
};

/// The global reactor of `async-io`. The socket types of async-std would panic if it refuses a
/// registration.
#[derive(Debug)]
pub(crate) struct AsyncIo;

impl Reactor for AsyncIo {
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        let mut socket = Registered::new(Async::new_nonblocking(socket)?);
        socket.is_always_tried = true;
        Ok(Box::new(socket))
    }

    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Registered::new(Async::new_nonblocking(listener)?)))
    }

    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let mut stream = Registered::new(Async::new_nonblocking(stream)?);
        // An accepted stream is read before the next poll, or a connection flood could displace it.
        stream.is_readable = true;
        // Its answer, such as a TLS alert, must not wait for a poll either.
        stream.is_writable = stream.socket.get_ref().peer_addr().is_ok();
        Ok(Box::new(stream))
    }
}

/// A socket that remembers its readiness until an operation returns `WouldBlock`.
#[derive(Debug)]
struct Registered<S> {
    socket: Async<S>,
    is_readable: bool,
    is_writable: bool,
    /// Whether each poll tries its operation without waiting for readiness. `async-io` discards an
    /// event from the reactor tick in which the waker was registered. If a busy executor delays
    /// every poll into the next tick, it wakes the task but never reports readiness.
    is_always_tried: bool,
}

impl<S> Registered<S> {
    const fn new(socket: Async<S>) -> Self {
        Self {
            socket,
            is_readable: false,
            is_writable: false,
            is_always_tried: false,
        }
    }

    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        mut operation: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        let is_ready = match direction {
            Direction::Read => &mut self.is_readable,
            Direction::Write => &mut self.is_writable,
        };
        *is_ready |= self.is_always_tried;
        loop {
            if !*is_ready {
                ready!(match direction {
                    Direction::Read => self.socket.poll_readable(cx),
                    Direction::Write => self.socket.poll_writable(cx),
                })?;
                *is_ready = true;
            }
            match operation(self.socket.get_ref()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => *is_ready = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return Poll::Ready(result),
            }
        }
    }
}

impl DatagramSocket for Registered<UdpSocket> {
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, direction, |socket| operation(socket.into()))
    }

    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.poll(cx, Direction::Read, |socket| socket.recv_from(buffer))
    }

    fn mark_drained(&mut self) {
        self.is_readable = false;
    }

    fn socket(&self) -> SockRef<'_> {
        self.socket.get_ref().into()
    }
}

impl Listener for Registered<TcpListener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let (stream, from) = ready!(self.poll(cx, Direction::Read, TcpListener::accept))?;
        stream.set_nonblocking(true)?;
        Poll::Ready(Ok((stream, from)))
    }
}

impl Stream for Registered<TcpStream> {
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, Direction::Write, |stream| connect_result(stream.into()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Read, |mut stream| stream.read(buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Write, |mut stream| stream.write(bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        self.socket.get_ref().into()
    }
}
