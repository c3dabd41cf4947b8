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
        Ok(Box::new(Registered(Async::new_nonblocking(socket)?)))
    }

    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Registered(Async::new_nonblocking(listener)?)))
    }

    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(Registered(Async::new_nonblocking(stream)?)))
    }
}

/// A socket that tries each operation before it waits for readiness.
///
/// `async-io` discards an event from the reactor tick in which the waker was registered. If a busy
/// executor delays every poll into the next tick, it wakes the task but never reports readiness.
#[derive(Debug)]
struct Registered<S>(Async<S>);

impl<S> Registered<S> {
    fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        direction: Direction,
        mut operation: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            match operation(self.0.get_ref()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => ready!(match direction {
                    Direction::Read => self.0.poll_readable(cx),
                    Direction::Write => self.0.poll_writable(cx),
                })?,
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

    fn socket(&self) -> SockRef<'_> {
        self.0.get_ref().into()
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

    fn poll_read_with(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        read: &mut dyn FnMut(SockRef<'_>, &mut [u8]) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Read, |stream| read(stream.into(), buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Write, |mut stream| stream.write(bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        self.0.get_ref().into()
    }
}
