//! Checks that a reactor waits for a write that would block, and then wakes its task.
//!
//! A closed valve refuses a write before the reactor sees it, and a node's timers would hide a lost
//! wake-up. These checks therefore poll the reactor's sockets with wakers of their own. They use
//! only the kinds of socket that the node's transport needs.

use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Wake;
use std::time::Instant;

use gossip_net::TransportKind;
use gossip_net::reactor::{DatagramSocket, Direction, Reactor, SockRef, Stream};

use super::stage::{Check, Failure, ensure, fail, os_failure};
use super::valve::Valve;

/// The second time shows that the reactor renews its interest, and uses the latest waker.
const BLOCKED_WRITES: usize = 2;

const SEND_BUFFER_BYTES: usize = 64 << 10;

/// More than the buffers of a connection can hold.
const MAX_UNREAD_BYTES: usize = 64 << 20;

pub(super) fn check(
    valve: &Valve,
    address: SocketAddr,
    kind: TransportKind,
    timeout: Duration,
) -> Check {
    let node = NodeUnderTest {
        valve,
        address,
        timeout,
    };
    if kind != TransportKind::Tcp {
        node.check_datagrams()?;
    }
    if kind != TransportKind::Udp {
        node.check_stream()?;
    }
    Ok(())
}

struct NodeUnderTest<'a> {
    valve: &'a Valve,
    address: SocketAddr,
    timeout: Duration,
}

impl NodeUnderTest<'_> {
    /// A UDP socket on loopback never fills, so the operation only claims that it would block.
    fn check_datagrams(&self) -> Check {
        let (address, start) = (self.address, Instant::now());
        let mut blocked = 0;
        while blocked < BLOCKED_WRITES {
            self.check_deadline(start)?;
            let (waker, woken) = signal();
            let attempts = self.on_socket(move |socket| block_once(socket, address, &waker))??;
            // Only epoll is known to report a socket that was writable all along.
            if attempts > 0 && !cfg!(target_os = "linux") {
                break;
            }
            let was_repeated = attempts > 1;
            if !was_repeated {
                self.wait(&woken, "a blocked UDP write was never woken")?;
            }
            blocked += usize::from(attempts > 0);
        }
        Ok(())
    }

    /// Fills a connection whose peer does not read, and then lets the peer read.
    fn check_stream(&self) -> Check {
        let (writer, mut reader) = self.connected_pair().map_err(os_failure)?;
        let registered = self.on_reactor(|reactor| reactor.stream(writer))?;
        let mut stream = registered.map_err(os_failure)?;
        let start = Instant::now();
        let mut blocked = 0;
        while blocked < BLOCKED_WRITES {
            self.check_deadline(start)?;
            let (waker, woken) = signal();
            let (written, returned) =
                self.on_reactor(move |_| (fill(&mut *stream, &waker), stream))?;
            stream = returned;
            let written = written?;
            if let Err(error) = reader.read_exact(&mut vec![0; written]) {
                return fail(format!("written bytes did not arrive: {error}"));
            }
            self.wait(&woken, "a blocked TCP write was never woken")?;
            blocked += usize::from(written > 0);
        }
        self.on_reactor(move |_| drop(stream))
    }

    fn connected_pair(&self) -> std::io::Result<(TcpStream, TcpStream)> {
        let listener = TcpListener::bind((self.address.ip(), 0))?;
        let reader = TcpStream::connect(listener.local_addr()?)?;
        reader.set_read_timeout(Some(self.timeout))?;
        loop {
            // The nodes of another case may still dial a reused port.
            let (writer, from) = listener.accept()?;
            if from == reader.local_addr()? {
                writer.set_nonblocking(true)?;
                SockRef::from(&writer).set_send_buffer_size(SEND_BUFFER_BYTES)?;
                return Ok((writer, reader));
            }
        }
    }

    /// Runs `job` on the event loop, which a datagram wakes.
    fn on_socket<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut dyn DatagramSocket) -> T + Send + 'static,
    ) -> Check<T> {
        let (sender, result) = channel();
        self.valve
            .schedule_on_socket(Box::new(move |socket| _ = sender.send(job(socket))));
        let socket = UdpSocket::bind((self.address.ip(), 0)).map_err(os_failure)?;
        socket.send_to(&[0], self.address).map_err(os_failure)?;
        self.wait(&result, "the reactor panicked or hung in a UDP write")
    }

    /// Runs `job` on the event loop, which a connection wakes.
    fn on_reactor<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn Reactor) -> T + Send + 'static,
    ) -> Check<T> {
        let (sender, result) = channel();
        self.valve
            .schedule_on_reactor(Box::new(move |reactor| _ = sender.send(job(reactor))));
        let _connection = TcpStream::connect(self.address).map_err(os_failure)?;
        self.wait(&result, "the reactor panicked or hung on a TCP stream")
    }

    fn wait<T>(&self, receiver: &Receiver<T>, failure: &str) -> Check<T> {
        let received = receiver.recv_timeout(self.timeout);
        received.map_err(|_| Failure(failure.to_owned()))
    }

    fn check_deadline(&self, start: Instant) -> Check {
        ensure(start.elapsed() < self.timeout, || {
            "a blocked write is woken, but never resumed".to_owned()
        })
    }
}

/// Polls a write whose first attempt would block, and returns the number of attempts.
fn block_once(socket: &mut dyn DatagramSocket, own: SocketAddr, waker: &Waker) -> Check<usize> {
    let mut attempts = 0;
    let mut operation = |_: SockRef<'_>| {
        attempts += 1;
        match attempts {
            1 => Err(ErrorKind::WouldBlock.into()),
            _ => Ok(1),
        }
    };
    match socket.poll_io(
        &mut Context::from_waker(waker),
        Direction::Write,
        &mut operation,
    ) {
        Poll::Ready(Ok(_)) if attempts < 2 => return fail("a blocked UDP write was discarded"),
        // The trait allows `WouldBlock` in place of `Pending`, if the waker is stored.
        Poll::Ready(Err(error)) if error.kind() != ErrorKind::WouldBlock => {
            return fail(format!("a blocked UDP write failed: {error}"));
        }
        _ => {}
    }
    // A real send gives an edge-triggered reactor its next event.
    socket
        .socket()
        .send_to(&[0], &own.into())
        .map_err(os_failure)?;
    Ok(attempts)
}

/// Writes until the stream is pending, and returns the number of bytes.
fn fill(stream: &mut dyn Stream, waker: &Waker) -> Check<usize> {
    let mut written = 0;
    while written < MAX_UNREAD_BYTES {
        match stream.poll_write(&mut Context::from_waker(waker), &[0; 16 << 10]) {
            Poll::Pending => return Ok(written),
            Poll::Ready(Ok(bytes @ 1..)) => written += bytes,
            Poll::Ready(result) => return fail(format!("a blocked TCP write failed: {result:?}")),
        }
    }
    fail("a blocked TCP write was discarded, or buffered without limit")
}

/// A waker, and the receiver of its wake-ups.
fn signal() -> (Waker, Receiver<()>) {
    struct Signal(Sender<()>);
    impl Wake for Signal {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(());
        }
    }
    let (sender, receiver) = channel();
    (Arc::new(Signal(sender)).into(), receiver)
}
