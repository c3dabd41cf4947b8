//! The readiness of sockets, from tokio's I/O driver.

use std::future::poll_fn;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{self, SocketAddr};
use std::pin::pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::reactor::{
    DatagramSocket, Direction, Listener, Reactor, SockRef, Stream, connect_result,
};

/// Registers sockets with the current tokio runtime.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tokio;

impl Reactor for Tokio {
    fn udp(&self, socket: net::UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(Udp(UdpSocket::from_std(socket)?)))
    }

    fn listener(&self, listener: net::TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Acceptor(TcpListener::from_std(listener)?)))
    }

    fn stream(&self, stream: net::TcpStream) -> io::Result<Box<dyn Stream>> {
        let is_connected = stream.peer_addr().is_ok();
        Ok(Box::new(Tcp {
            stream: TcpStream::from_std(stream)?,
            assume_readable: is_connected,
            assume_writable: is_connected,
        }))
    }

    fn drops_tasks(&self) -> bool {
        true
    }
}

#[derive(Debug)]
struct Udp(UdpSocket);

impl DatagramSocket for Udp {
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        retry(|| {
            ready!(match direction {
                Direction::Read => self.0.poll_recv_ready(cx),
                Direction::Write => self.0.poll_send_ready(cx),
            })?;
            let operation = || operation(self.socket());
            Poll::Ready(self.0.try_io(interest(direction), operation))
        })
    }

    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let mut buffer = ReadBuf::new(buffer);
        let from = ready!(retry(|| self.0.poll_recv_from(cx, &mut buffer)))?;
        Poll::Ready(Ok((buffer.filled().len(), from)))
    }

    fn socket(&self) -> SockRef<'_> {
        (&self.0).into()
    }
}

#[derive(Debug)]
struct Acceptor(TcpListener);

impl Listener for Acceptor {
    fn poll_accept(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(net::TcpStream, SocketAddr)>> {
        let (stream, from) = ready!(retry(|| self.0.poll_accept(cx)))?;
        Poll::Ready(Ok((stream.into_std()?, from)))
    }
}

/// An accepted stream counts as ready until it first blocks, although tokio has not polled it yet.
#[derive(Debug)]
struct Tcp {
    stream: TcpStream,
    assume_readable: bool,
    assume_writable: bool,
}

impl Tcp {
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        mut operation: impl FnMut(SockRef<'_>) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        let stream = &self.stream;
        let assume_ready = match direction {
            Direction::Read => &mut self.assume_readable,
            Direction::Write => &mut self.assume_writable,
        };
        retry(|| {
            if *assume_ready {
                let result = operation(stream.into());
                *assume_ready = result.is_ok();
                return Poll::Ready(result);
            }
            ready!(match direction {
                Direction::Read => stream.poll_read_ready(cx),
                Direction::Write => stream.poll_write_ready(cx),
            })?;
            Poll::Ready(stream.try_io(interest(direction), || operation(stream.into())))
        })
    }
}

impl Stream for Tcp {
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, Direction::Write, connect_result)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Read, |socket| (&*socket).read(buffer))
    }

    fn poll_read_with(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        read: &mut dyn FnMut(SockRef<'_>, &mut [u8]) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Read, |socket| read(socket, buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Write, |socket| (&*socket).write(bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        (&self.stream).into()
    }
}

const fn interest(direction: Direction) -> Interest {
    match direction {
        Direction::Read => Interest::READABLE,
        Direction::Write => Interest::WRITABLE,
    }
}

/// Repeats an attempt that was interrupted or would block. `try_io` has then cleared the
/// readiness, so the next attempt stores the waker.
///
/// Attempts are exempt from tokio's cooperative budget. A turn bounds its own work, and reads that
/// had used up the budget would make writable sockets appear blocked.
fn retry<T>(mut attempt: impl FnMut() -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    let mut attempt = pin!(tokio::task::unconstrained(poll_fn(|_| attempt())));
    loop {
        match ready!(
            attempt
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
        ) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return Poll::Ready(result),
        }
    }
}
