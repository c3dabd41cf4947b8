//! The node's thread: a mio event loop that does the I/O for a [`Driver`].

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread;
use std::time::Duration;

use gossip_core::adapter::host::{Driver, Next};
use mio::net::UdpSocket;
use mio::{Events, Interest, Poll, Token};

const WAKER: Token = Token(0);
const SOCKET: Token = Token(1);

/// The maximum number of datagrams received per turn, so that a flood does not delay the timers.
const MAX_RECEIVES_PER_TURN: usize = 64;

/// Starts the thread, which runs until the node has left, is stopped or loses its socket.
pub(crate) fn spawn(socket: std::net::UdpSocket, mut driver: Driver) -> io::Result<()> {
    let event_loop = EventLoop::new(UdpSocket::from_std(socket))?;
    let run = move || {
        // The store is saved even after a panic, which would be a bug in this library.
        let outcome = catch_unwind(AssertUnwindSafe(|| event_loop.run(&mut driver)))
            .unwrap_or_else(|_| Err(io::Error::other("the node's thread panicked")));
        driver.finish(outcome);
    };
    let thread = thread::Builder::new().name("gossip".to_owned());
    thread.spawn(run).map(drop)
}

struct EventLoop {
    poll: Poll,
    socket: UdpSocket,
    /// What the socket is registered for.
    interest: Interest,
    /// Interrupts `poll`.
    waker: Waker,
    buffer: Vec<u8>,
}

impl EventLoop {
    fn new(mut socket: UdpSocket) -> io::Result<Self> {
        let (poll, interest) = (Poll::new()?, Interest::READABLE);
        poll.registry().register(&mut socket, SOCKET, interest)?;
        let waker = Arc::new(PollWaker(mio::Waker::new(poll.registry(), WAKER)?)).into();
        Ok(Self {
            poll,
            socket,
            interest,
            waker,
            buffer: vec![0; Driver::RECEIVE_BUFFER_BYTES],
        })
    }

    /// Consumes the loop, so that the socket is closed when this returns.
    fn run(mut self, driver: &mut Driver) -> io::Result<()> {
        let mut readiness = Events::with_capacity(4);
        let mut is_drained = true;
        loop {
            driver.begin_turn();
            self.transmit(driver)?;
            let Next::Wait(mut timeout) = driver.end_turn() else {
                return Ok(());
            };
            if !is_drained || driver.poll_work(&self.waker).is_ready() {
                timeout = Some(Duration::ZERO);
            }
            // Every turn tries all I/O whatever woke it, so no edge-triggered event is missed.
            match self.poll.poll(&mut readiness, timeout) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => is_drained = self.receive(driver)?,
            }
        }
    }

    /// Sends datagrams until the node has no more or the socket is full.
    fn transmit(&mut self, driver: &mut Driver) -> io::Result<()> {
        // Permanent interest in writability would wake the loop after every send.
        let mut interest = Interest::READABLE;
        while let Some((to, payload)) = driver.poll_transmit() {
            let result = self.socket.send_to(payload, to);
            if driver.handle_sent(result).is_pending() {
                interest |= Interest::WRITABLE;
                break;
            }
        }
        if interest != self.interest {
            self.interest = interest;
            let registry = self.poll.registry();
            registry.reregister(&mut self.socket, SOCKET, interest)?;
        }
        Ok(())
    }

    /// Receives and answers a batch of datagrams. Returns whether the socket is drained.
    fn receive(&mut self, driver: &mut Driver) -> io::Result<bool> {
        for _ in 0..MAX_RECEIVES_PER_TURN {
            let result = self.socket.recv_from(&mut self.buffer);
            if driver.handle_received(result, &self.buffer)?.is_pending() {
                return Ok(true);
            }
            self.transmit(driver)?;
        }
        Ok(false)
    }
}

struct PollWaker(mio::Waker);

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        // This fails only if the loop has exited.
        let _ = self.0.wake();
    }
}
