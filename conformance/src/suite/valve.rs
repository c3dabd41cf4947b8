//! Simulates full sockets, because those on loopback never fill. It also runs a case's code on the
//! event loop, which is the only place where a reactor and its sockets may be used.

use core::fmt;
use core::task::{Context, Poll, Waker};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gossip_net::reactor::{DatagramSocket, Direction, Listener, Reactor, SockRef, Stream};

use super::adapter::Room;

/// The switch with which the suite blocks the writes of one node's sockets.
#[derive(Clone, Debug, Default)]
pub struct Valve(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    /// The wakers of the writes that were refused.
    blocked: Vec<Waker>,
    jobs: Jobs,
}

pub(super) type SocketJob = Box<dyn FnOnce(&mut dyn DatagramSocket) + Send>;
pub(super) type ReactorJob = Box<dyn FnOnce(&dyn Reactor) + Send>;

#[derive(Default)]
struct Jobs {
    socket: Option<SocketJob>,
    reactor: Option<ReactorJob>,
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").finish_non_exhaustive()
    }
}

impl Valve {
    /// Returns a reactor whose sockets are those of `reactor`, behind this valve.
    pub fn wrap<R: Reactor>(&self, reactor: R) -> impl Reactor + use<R> {
        Valved(reactor, self.clone())
    }

    /// Whether a reactor or a socket refers to this valve.
    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Opens or closes the valve. Returns whether a write was waiting.
    pub(super) fn set(&self, room: Room) -> bool {
        let mut state = self.lock();
        state.is_closed = room == Room::Full;
        let blocked = core::mem::take(&mut state.blocked);
        drop(state);
        blocked.iter().for_each(Waker::wake_by_ref);
        !blocked.is_empty()
    }

    /// Runs `job` when the event loop next polls its UDP socket.
    pub(super) fn schedule_on_socket(&self, job: SocketJob) {
        self.lock().jobs.socket = Some(job);
    }

    /// Runs `job` when the event loop next registers a stream.
    pub(super) fn schedule_on_reactor(&self, job: ReactorJob) {
        self.lock().jobs.reactor = Some(job);
    }

    fn run_socket_job(&self, socket: &mut dyn DatagramSocket) {
        let job = self.lock().jobs.socket.take();
        if let Some(job) = job {
            job(socket);
        }
    }

    fn poll_open(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        if !state.is_closed {
            return Poll::Ready(());
        }
        if !state.blocked.iter().any(|it| it.will_wake(cx.waker())) {
            state.blocked.push(cx.waker().clone());
        }
        Poll::Pending
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A reactor or a socket behind a valve.
#[derive(Debug)]
struct Valved<T>(T, Valve);

impl<R: Reactor> Reactor for Valved<R> {
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(Valved(self.0.udp(socket)?, self.1.clone())))
    }

    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        self.0.listener(listener)
    }

    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let job = self.1.lock().jobs.reactor.take();
        if let Some(job) = job {
            job(&self.0);
        }
        Ok(Box::new(Valved(self.0.stream(stream)?, self.1.clone())))
    }

    fn drops_tasks(&self) -> bool {
        self.0.drops_tasks()
    }
}

impl DatagramSocket for Valved<Box<dyn DatagramSocket>> {
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        self.1.run_socket_job(&mut *self.0);
        if direction == Direction::Write && self.1.poll_open(cx).is_pending() {
            // After `Pending`, the transport would write to the socket itself.
            return Poll::Ready(Err(ErrorKind::WouldBlock.into()));
        }
        self.0.poll_io(cx, direction, operation)
    }

    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.1.run_socket_job(&mut *self.0);
        self.0.poll_recv_from(cx, buffer)
    }

    fn socket(&self) -> SockRef<'_> {
        self.0.socket()
    }
}

impl Stream for Valved<Box<dyn Stream>> {
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_connect(cx)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.0.poll_read(cx, buffer)
    }

    fn poll_read_with(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        read: &mut dyn FnMut(SockRef<'_>, &mut [u8]) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        self.0.poll_read_with(cx, buffer, read)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        core::task::ready!(self.1.poll_open(cx));
        self.0.poll_write(cx, bytes)
    }

    fn socket(&self) -> SockRef<'_> {
        self.0.socket()
    }
}
