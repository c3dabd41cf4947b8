//! Turns mio's edge-triggered events into readiness flags and wakers.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use gossip_net::reactor::{
    DatagramSocket, Direction, Listener, Reactor, SockRef, Stream, connect_result,
};
use mio::event::{Event, Source};
use mio::net::{TcpListener, TcpStream, UdpSocket};
use mio::{Interest, Registry, Token};

/// The token of the event loop's waker.
pub(crate) const WAKER: Token = Token(0);

const BOTH_DIRECTIONS: Interest = Interest::READABLE.add(Interest::WRITABLE);

/// The sockets of one event loop. Events and I/O happen on the loop's thread only, so no event can
/// arrive between a `WouldBlock` and the clearing of the flag.
#[derive(Clone, Debug)]
pub(crate) struct MioReactor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    registry: Registry,
    sockets: Mutex<Sockets>,
}

#[derive(Debug, Default)]
struct Sockets {
    /// The state for reading and for writing.
    readiness: HashMap<Token, [Readiness; 2]>,
    last_token: usize,
}

#[derive(Debug, Default)]
struct Readiness {
    is_ready: bool,
    waker: Option<Waker>,
}

impl MioReactor {
    pub(crate) fn new(registry: Registry) -> Self {
        let sockets = Mutex::default();
        Self(Arc::new(Shared { registry, sockets }))
    }

    /// Marks a socket as ready and wakes its wakers.
    pub(crate) fn dispatch(&self, event: &Event) {
        let is_readable = event.is_readable() || event.is_read_closed();
        let is_writable = event.is_writable() || event.is_write_closed();
        for (direction, is_set) in [
            (Direction::Read, is_readable),
            (Direction::Write, is_writable),
        ] {
            if is_set || event.is_error() {
                let waker = self.update(event.token(), direction, |readiness| {
                    readiness.is_ready = true;
                    readiness.waker.take()
                });
                waker.flatten().into_iter().for_each(Waker::wake);
            }
        }
    }

    fn register<S: Source>(&self, mut socket: S, interest: Interest) -> io::Result<Registered<S>> {
        let mut sockets = self.sockets();
        let token = loop {
            sockets.last_token = sockets.last_token.wrapping_add(1);
            let token = Token(sockets.last_token);
            if token != WAKER && !sockets.readiness.contains_key(&token) {
                break token;
            }
        };
        // A socket that is already ready produces an event.
        self.0.registry.register(&mut socket, token, interest)?;
        sockets.readiness.insert(token, Default::default());
        Ok(Registered {
            socket,
            token,
            interest,
            reactor: self.clone(),
        })
    }

    fn update<T>(
        &self,
        token: Token,
        direction: Direction,
        change: impl FnOnce(&mut Readiness) -> T,
    ) -> Option<T> {
        let mut sockets = self.sockets();
        let [read, write] = sockets.readiness.get_mut(&token)?;
        Some(change(match direction {
            Direction::Read => read,
            Direction::Write => write,
        }))
    }

    fn sockets(&self) -> MutexGuard<'_, Sockets> {
        self.0
            .sockets
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reactor for MioReactor {
    fn udp(&self, socket: std::net::UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        // Permanent interest in writability would wake the loop after every send.
        let socket = self.register(UdpSocket::from_std(socket), Interest::READABLE)?;
        socket.set_ready(Direction::Write, true);
        Ok(Box::new(socket))
    }

    fn listener(&self, listener: std::net::TcpListener) -> io::Result<Box<dyn Listener>> {
        let listener = TcpListener::from_std(listener);
        Ok(Box::new(self.register(listener, Interest::READABLE)?))
    }

    fn stream(&self, stream: std::net::TcpStream) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::from_std(stream);
        let stream = self.register(stream, BOTH_DIRECTIONS)?;
        // An accepted stream is read before the next poll, or a connection flood could displace it.
        stream.set_ready(Direction::Read, true);
        // Its answer, such as a TLS alert, must not wait for a poll either.
        stream.set_ready(Direction::Write, stream.socket.peer_addr().is_ok());
        Ok(Box::new(stream))
    }
}

#[derive(Debug)]
struct Registered<S: Source> {
    socket: S,
    token: Token,
    interest: Interest,
    reactor: MioReactor,
}

impl<S: Source> Registered<S> {
    /// Runs `operation` if the socket is ready. It must use mio's own methods, which renew the
    /// registration on Windows.
    fn poll<T>(
        &self,
        cx: &Context<'_>,
        direction: Direction,
        mut operation: impl FnMut(&S) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            let is_ready = self.reactor.update(self.token, direction, |readiness| {
                if !readiness.is_ready {
                    let waker = readiness.waker.get_or_insert_with(|| cx.waker().clone());
                    waker.clone_from(cx.waker());
                }
                readiness.is_ready
            });
            if is_ready != Some(true) {
                return Poll::Pending;
            }
            match operation(&self.socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.set_ready(direction, false);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn set_ready(&self, direction: Direction, is_ready: bool) {
        let change = |readiness: &mut Readiness| readiness.is_ready = is_ready;
        self.reactor.update(self.token, direction, change);
    }

    fn set_interest(&mut self, interest: Interest) -> io::Result<()> {
        if interest != self.interest {
            let registry = &self.reactor.0.registry;
            registry.reregister(&mut self.socket, self.token, interest)?;
            self.interest = interest;
        }
        Ok(())
    }
}

impl<S: Source> Drop for Registered<S> {
    fn drop(&mut self) {
        // Closing does not deregister a socket that the application or a child process shares.
        let _ = self.reactor.0.registry.deregister(&mut self.socket);
        let wakers = self.reactor.sockets().readiness.remove(&self.token);
        drop(wakers);
    }
}

impl DatagramSocket for Registered<UdpSocket> {
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let attempt = |socket: &UdpSocket| socket.try_io(|| operation(socket.into()));
        let result = self.poll(cx, direction, attempt);
        match (direction, &result) {
            (Direction::Read, _) => {}
            (Direction::Write, Poll::Pending) => self.set_interest(BOTH_DIRECTIONS)?,
            // A failure here only causes needless wake-ups.
            (Direction::Write, Poll::Ready(_)) => _ = self.set_interest(Interest::READABLE),
        }
        result
    }

    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.poll(cx, Direction::Read, |socket| socket.recv_from(buffer))
    }

    fn socket(&self) -> SockRef<'_> {
        (&self.socket).into()
    }
}

impl Listener for Registered<TcpListener> {
    fn poll_accept(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(std::net::TcpStream, SocketAddr)>> {
        let accepted = self.poll(cx, Direction::Read, TcpListener::accept);
        accepted.map_ok(|(stream, from)| (stream.into(), from))
    }
}

impl Stream for Registered<TcpStream> {
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let check = |stream: &TcpStream| stream.try_io(|| connect_result(stream.into()));
        self.poll(cx, Direction::Write, check)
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
        let attempt = |stream: &TcpStream| stream.try_io(|| read(stream.into(), buffer));
        self.poll(cx, Direction::Read, attempt)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, Direction::Write, |mut stream| stream.write(bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        (&self.socket).into()
    }
}
