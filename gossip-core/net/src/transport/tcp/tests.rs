//! The transport on loopback sockets, over a reactor that counts calls and injects errors.

use std::assert_matches;
use std::io::{Read, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::Waker;

use super::*;
use crate::reactor::{DatagramSocket, Stream};
use crate::transport::connection_pool::{encode_datagram, preamble};

const LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct Calls {
    accepts: AtomicUsize,
    writes: AtomicUsize,
    is_out_of_descriptors: AtomicBool,
}

/// A reactor, or one of its sources. It reports every source as ready again at once.
#[derive(Debug)]
struct Busy<T>(T, Arc<Calls>);

fn poll<T>(cx: &Context<'_>, result: io::Result<T>) -> Poll<io::Result<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            cx.waker().wake_by_ref();
            Poll::Pending
        }
        result => Poll::Ready(result),
    }
}

impl Reactor for Busy<()> {
    fn udp(&self, _: std::net::UdpSocket) -> io::Result<Box<dyn DatagramSocket>> {
        Err(ErrorKind::Unsupported.into())
    }

    fn listener(&self, listener: TcpListener) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(Busy(listener, Arc::clone(&self.1))))
    }

    fn stream(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        stream.set_nonblocking(true)?;
        Ok(Box::new(Busy(stream, Arc::clone(&self.1))))
    }
}

impl Listener for Busy<TcpListener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.1.accepts.fetch_add(1, Relaxed);
        match self.1.is_out_of_descriptors.load(Relaxed) {
            true => Poll::Ready(Err(io::Error::other("too many open files"))),
            false => poll(cx, self.0.accept()),
        }
    }
}

impl Stream for Busy<TcpStream> {
    fn poll_connect(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let connected = match self.0.take_error()? {
            Some(error) => Err(error),
            None => self.0.peer_addr().or(Err(ErrorKind::WouldBlock.into())),
        };
        poll(cx, connected.map(drop))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        poll(cx, self.0.read(buffer))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.1.writes.fetch_add(1, Relaxed);
        poll(cx, self.0.write(bytes))
    }

    fn socket(&self) -> SockRef<'_> {
        SockRef::from(&self.0)
    }
}

struct Endpoint {
    tcp: Tcp,
    calls: Arc<Calls>,
    received: Vec<Vec<u8>>,
}

fn cx() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Endpoint {
    fn new() -> Self {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let local = listener.local_addr().unwrap();
        let calls = Arc::<Calls>::default();
        let reactor: Arc<dyn Reactor> = Arc::new(Busy((), Arc::clone(&calls)));
        let (config, addresses) = (Config::new("a", local), AddressMap::new(local));
        Self {
            tcp: Tcp::new(listener, &config, addresses, None, &reactor).unwrap(),
            calls,
            received: Vec::new(),
        }
    }

    fn send(&mut self, to: SocketAddr, count: usize, payload: &[u8]) {
        let mut batch = Datagrams::new();
        (0..count).for_each(|_| batch.push(to, payload));
        let sent = self.tcp.poll_send(&mut cx(), &batch);
        assert_matches!(sent, Poll::Ready(Ok(sent)) if sent == count);
    }

    /// Runs a turn, and returns the number of datagrams received so far.
    fn turn(&mut self) -> usize {
        let mut batch = Datagrams::new();
        let result = self.tcp.poll_receive(&mut cx(), &mut batch);
        assert_eq!(result.map(Result::unwrap).is_pending(), batch.is_empty());
        let payloads = batch.iter().map(|(_, payload)| payload.to_vec());
        self.received.extend(payloads);
        self.received.len()
    }

    /// Runs both endpoints until `to` has received `count` datagrams in total.
    fn deliver(&mut self, to: &mut Self, count: usize) {
        until(|| {
            self.turn();
            to.turn() >= count
        });
    }
}

#[track_caller]
fn until(mut is_done: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    while !is_done() {
        assert!(start.elapsed() < LIMIT, "timed out");
        std::thread::yield_now();
    }
}

#[test]
fn a_batch_takes_one_write() {
    let (mut a, mut b) = (Endpoint::new(), Endpoint::new());
    a.send(b.tcp.local, 1, b"first");
    a.deliver(&mut b, 1);
    let before = a.calls.writes.load(Relaxed);
    a.send(b.tcp.local, 100, &[1; 100]);
    assert_eq!(a.calls.writes.load(Relaxed), before + 1);
    a.deliver(&mut b, 101);
}

#[test]
fn a_peer_that_never_reads_costs_bounded_memory_and_delays_nobody() {
    let (mut a, mut b) = (Endpoint::new(), Endpoint::new());
    let deaf = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = deaf.local_addr().unwrap();
    a.send(address, 1, b"first");
    let (mut stream, _) = deaf.accept().unwrap();
    stream.write_all(&preamble(address)).unwrap();
    let limit = Config::new("a", address).streams.max_queue_bytes;
    for round in 1..=100 {
        a.send(address, 100, &[0; 1000]);
        a.send(b.tcp.local, 1, b"heartbeat");
        a.deliver(&mut b, round);
        let queued = usize::try_from(a.tcp.pool.statistics().queued_bytes).unwrap();
        // Once a ping is overdue, the closing connection and its replacement each have a queue.
        assert!(queued <= 2 * limit + 1000, "{queued}");
    }
    // Most of the 10 MB is neither in the queue nor in the kernel.
    assert!(a.tcp.pool.statistics().dropped_datagrams > 7000);
}

#[test]
fn a_busy_connection_does_not_starve_another() {
    let mut a = Endpoint::new();
    let [mut busy, mut quiet] = [(); 2].map(|()| {
        let mut stream = TcpStream::connect(a.tcp.local).unwrap();
        let mut bytes = preamble(stream.local_addr().unwrap());
        encode_datagram(b"first", &mut bytes);
        stream.set_nodelay(true).unwrap();
        stream.write_all(&bytes).unwrap();
        stream
    });
    until(|| a.turn() == 2);
    let mut bytes = Vec::new();
    (0..16_384).for_each(|_| encode_datagram(&[], &mut bytes));
    busy.set_nonblocking(true).unwrap();
    while busy.write_all(&bytes).is_ok() {}
    bytes.clear();
    encode_datagram(b"quiet", &mut bytes);
    quiet.write_all(&bytes).unwrap();
    until(|| {
        a.turn();
        a.received.iter().any(|payload| payload == b"quiet")
    });
    let position = a.received.iter().position(|payload| payload == b"quiet");
    assert!(position.unwrap() < 1000, "{position:?}");
}

#[test]
fn small_frames_that_take_several_visits_all_arrive_in_order() {
    let mut a = Endpoint::new();
    let mut stream = TcpStream::connect(a.tcp.local).unwrap();
    let mut bytes = preamble(stream.local_addr().unwrap());
    let payloads: Vec<_> = (0..8000_u16).map(u16::to_le_bytes).collect();
    for payload in &payloads {
        encode_datagram(payload, &mut bytes);
    }
    stream.write_all(&bytes).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    until(|| a.turn() >= payloads.len());
    assert_eq!(a.received, payloads);
}

#[test]
fn the_final_flush_does_not_wait_for_a_silent_connection() {
    let mut a = Endpoint::new();
    let _silent = TcpStream::connect(a.tcp.local).unwrap();
    until(|| a.turn() == 0 && !a.tcp.connections.is_empty());
    assert!(a.tcp.poll_flush(&mut cx()).is_ready());
}

#[test]
fn a_failed_accept_pauses_the_listener_until_a_deadline() {
    let (mut a, mut b) = (Endpoint::new(), Endpoint::new());
    b.calls.is_out_of_descriptors.store(true, Relaxed);
    a.send(b.tcp.local, 1, b"waits");
    let now = b.tcp.now();
    (0..10).for_each(|_| b.tcp.accept(now, &mut cx()));
    assert_eq!(b.calls.accepts.load(Relaxed), 1);
    let resume = b.tcp.origin + now.saturating_since(Instant::ORIGIN) + ACCEPT_PAUSE;
    assert_eq!(b.tcp.deadline(), Some(resume));
    b.calls.is_out_of_descriptors.store(false, Relaxed);
    a.deliver(&mut b, 1);
}

#[test]
fn the_final_flush_loses_nothing_although_input_is_unread() {
    let (mut a, mut b) = (Endpoint::new(), Endpoint::new());
    let to_a = a.tcp.local;
    a.send(b.tcp.local, 1, b"first");
    a.deliver(&mut b, 1);
    (0..4).for_each(|_| a.send(b.tcp.local, 200, &[0; 1000]));
    until(|| {
        b.turn();
        b.send(to_a, 1, b"unread");
        a.tcp.poll_flush(&mut cx()).is_ready()
    });
    drop(a);
    assert_eq!(b.turn(), 801);
}

#[test]
fn the_final_flush_waits_for_a_first_connection() {
    let (mut a, mut b) = (Endpoint::new(), Endpoint::new());
    a.send(b.tcp.local, 1, b"leave");
    until(|| {
        let is_flushed = a.tcp.poll_flush(&mut cx()).is_ready();
        b.turn();
        is_flushed
    });
    assert_eq!(b.received, [b"leave"]);
}
