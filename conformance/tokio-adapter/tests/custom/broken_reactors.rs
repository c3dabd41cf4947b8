//! The adapter suite fails a reactor that mishandles a blocked write.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use conformance::suite::{self, DEFAULT_TIMEOUT, NetAdapter, Outcome, Setup, Variant};
use gossip_net::Builder;
use gossip_net::reactor::{DatagramSocket, Direction, Listener, Reactor, SockRef, Stream};
use gossip_net::tokio::{Tokio, spawn_with};
use tokio::runtime::Runtime;

/// With one worker, no event can arrive during a write and spare the reactor its wait.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
});

type Written = Poll<io::Result<usize>>;
type Write<'a> = &'a mut dyn FnMut(&mut Context<'_>) -> Written;

/// Tokio's reactor or one of its sockets, whose writes pass through a function.
#[derive(Debug)]
struct Altered<T>(T, fn(&mut Context<'_>, Write<'_>) -> Written);

impl Reactor for Altered<Tokio> {
    fn udp(&self, socket: UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(Altered(self.0.udp(socket)?, self.1)))
    }

    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        self.0.listener(listener)
    }

    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(Altered(self.0.stream(stream)?, self.1)))
    }
}

impl DatagramSocket for Altered<Box<dyn DatagramSocket>> {
    fn poll_io(
        &mut self,
        cx: &mut Context<'_>,
        direction: Direction,
        operation: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Written {
        match direction {
            Direction::Read => self.0.poll_io(cx, direction, operation),
            Direction::Write => self.1(cx, &mut |cx| self.0.poll_io(cx, direction, operation)),
        }
    }

    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.0.poll_recv_from(cx, buffer)
    }

    fn socket(&self) -> SockRef<'_> {
        self.0.socket()
    }
}

impl Stream for Altered<Box<dyn Stream>> {
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_connect(cx)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.0.poll_read(cx, buffer)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Written {
        self.1(cx, &mut |cx| self.0.poll_write(cx, bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        self.0.socket()
    }
}

/// The outcomes of the case over UDP and TCP. `NetAdapter` takes no closure that captures.
macro_rules! outcomes {
    ($write:expr) => {
        [Variant::Udp, Variant::Tcp].map(|variant| {
            let adapter = NetAdapter::new(Setup::new(variant), |config, valve| {
                let reactor = valve.wrap(Altered(Tokio, $write));
                RUNTIME.block_on(spawn_with(Builder::new(config).reactor(reactor)))
            });
            suite::run_case("a_blocked_write_is_resumed", adapter, DEFAULT_TIMEOUT).unwrap()
        })
    };
}

#[track_caller]
fn assert_failed(outcomes: &[Outcome], reason: &str) {
    for outcome in outcomes {
        let has_reason = matches!(outcome, Outcome::Failed(it) if it.to_string().contains(reason));
        assert!(has_reason, "{outcome:?}");
    }
}

#[test]
fn a_correct_reactor_passes() {
    let outcomes = outcomes!(|cx, write| write(cx));
    assert_eq!(outcomes, [Outcome::Passed, Outcome::Passed]);
}

#[test]
fn a_lost_waker_is_caught() {
    let [udp, tcp] = outcomes!(|_, write| write(&mut Context::from_waker(Waker::noop())));
    assert_failed(&[tcp], "never woken");
    if cfg!(target_os = "linux") {
        assert_failed(&[udp], "never woken");
    }
}

#[test]
fn an_error_in_place_of_a_wait_is_caught() {
    let outcomes = outcomes!(|cx, write| match write(cx) {
        Poll::Pending => Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
        ready => ready,
    });
    assert_failed(&outcomes, "write failed");
}

#[test]
fn a_discarded_write_is_caught() {
    let outcomes = outcomes!(|cx, write| match write(cx) {
        Poll::Pending => Poll::Ready(Ok(4096)),
        ready => ready,
    });
    assert_failed(&outcomes, "discarded");
}
