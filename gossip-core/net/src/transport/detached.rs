//! Sockets that need no reactor, for a node that leaves after its runtime has ended.
//!
//! Each operation is tried at once. No waker is stored, so the caller has to poll.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::task::{Context, Poll, ready};

use socket2::Socket;

use crate::reactor::{
    DatagramSocket, Direction, Listener, Reactor, SockRef, Stream, connect_result,
};

/// A reactor that registers nothing.
#[derive(Debug)]
pub(crate) struct NoReactor;

impl Reactor for NoReactor {
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(Detached(socket)))
    }

    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Detached(listener)))
    }

    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(Detached(stream)))
    }
}

/// A nonblocking socket.
#[derive(Debug)]
pub(crate) struct Detached<S>(S);

impl<S: From<Socket>> Detached<S> {
    /// Duplicates a socket, which then stays open when the reactor's is dropped.
    pub(crate) fn duplicate(socket: &Socket) -> io::Result<Self> {
        let duplicate = socket.try_clone()?;
        // Windows does not promise to keep the mode.
        duplicate.set_nonblocking(true)?;
        Ok(Self(duplicate.into()))
    }
}

fn attempt<T>(mut operation: impl FnMut() -> io::Result<T>) -> Poll<io::Result<T>> {
    loop {
        match operation() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Poll::Pending,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return Poll::Ready(result),
        }
    }
}

impl DatagramSocket for Detached<UdpSocket> {
    fn poll_io(
        &mut self,
        _: &mut Context<'_>,
        _: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        attempt(|| operation(self.socket()))
    }

    fn poll_recv_from(
        &mut self,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        attempt(|| self.0.recv_from(buffer))
    }

    fn socket(&self) -> SockRef<'_> {
        (&self.0).into()
    }
}

impl Listener for Detached<TcpListener> {
    fn poll_accept(&mut self, _: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let (stream, from) = ready!(attempt(|| self.0.accept()))?;
        stream.set_nonblocking(true)?;
        Poll::Ready(Ok((stream, from)))
    }
}

impl Stream for Detached<TcpStream> {
    fn poll_connect(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        attempt(|| connect_result(self.socket()))
    }

    fn poll_read(&mut self, _: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        attempt(|| self.0.read(buffer))
    }

    fn poll_read_with(
        &mut self,
        _: &mut Context<'_>,
        buffer: &mut [u8],
        read: &mut dyn FnMut(SockRef<'_>, &mut [u8]) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        attempt(|| read(self.socket(), buffer))
    }

    fn poll_write(&mut self, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        attempt(|| self.0.write(bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        (&self.0).into()
    }
}
