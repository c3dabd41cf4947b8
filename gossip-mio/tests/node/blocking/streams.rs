//! The `tcp` and `auto` transports on loopback, with mock peers that misbehave.

use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use TransportKind::{Auto, Tcp, Udp};
use gossip_mio::gossip_core::{Command, Compression, Event, Key, Status, Value};
use gossip_mio::{Config, Events, Handle, SpawnError, spawn};
use gossip_net::transport::connection_pool::{MAX_PAYLOAD_BYTES, encode_datagram, preamble};
use gossip_net::{StreamStatistics, TransportKind};

use super::{LIMIT, poll_until, wait_for};

struct Member {
    handle: Handle,
    events: Events,
}

fn config(name: &str, transport: TransportKind, seeds: &[SocketAddr]) -> Config {
    let mut config = super::config(name, &[]);
    config.transport = transport;
    config.node.seeds = seeds.to_vec();
    // Filler values have to fill the queues.
    config.node.compression = Compression::Off;
    config
}

impl Member {
    fn start(config: Config) -> Self {
        let (handle, events) = spawn(config).unwrap();
        Self { handle, events }
    }

    fn join(&self, name: &str, transport: TransportKind) -> Self {
        let member = Self::start(config(name, transport, &[self.address()]));
        member.exchange_with(self, "joined");
        member
    }

    fn address(&self) -> SocketAddr {
        self.handle.local_addr()
    }

    fn streams(&self) -> StreamStatistics {
        self.handle.transport_stats().streams.unwrap()
    }

    fn has(&self, key: &str) -> bool {
        let key = Key::new(key).unwrap();
        self.handle.read(|node| node.get(&key).is_some())
    }

    fn put(&self, key: &str, value: &[u8]) {
        let (key, value) = (Key::new(key).unwrap(), Value::new(value).unwrap());
        self.handle.map().put(key, value).unwrap();
    }

    /// Waits until each has received a write of the other and sees it up.
    fn exchange_with(&self, other: &Self, label: &str) {
        for (writer, reader) in [(self, other), (other, self)] {
            let id = writer.handle.id();
            let key = format!("{label}/{id}/{}", reader.handle.id());
            writer.put(&key, b"");
            poll_until(&key, || {
                let status = reader.handle.read(|node| Some(node.member(id)?.status()));
                reader.has(&key) && status == Some(Status::Up)
            });
        }
    }

    fn assert_nobody_went_down(&mut self) {
        while let Ok(event) = self.events.next_timeout(Duration::ZERO) {
            assert!(!matches!(event, Event::MemberDown { .. }), "{event:?}");
        }
    }

    /// Stops the node and returns its address, which is free again.
    fn crash(mut self) -> SocketAddr {
        self.handle.shutdown();
        while self.events.next_timeout(LIMIT).is_ok() {}
        self.address()
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address()).unwrap();
        stream.set_nodelay(true).unwrap();
        stream
    }

    fn connect_with_preamble(&self) -> TcpStream {
        let mut stream = self.connect();
        let preamble = preamble(stream.local_addr().unwrap());
        stream.write_all(&preamble).unwrap();
        stream
    }

    /// Blocks the event loop while `action` runs.
    fn while_blocked<T>(&self, action: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let ((entered, has_entered), (_resume, resumed)) = (channel(), channel::<()>());
            let handle = &self.handle;
            scope.spawn(move || handle.read(|_| entered.send(()).map(|()| resumed.recv())));
            has_entered.recv().unwrap();
            action()
        })
    }

    fn dropped(&self) -> u64 {
        self.handle.metrics().dropped.total()
    }
}

/// Discards the pending input, and returns whether the node has closed the connection.
fn is_closed(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    loop {
        match stream.read(&mut [0; 1024]) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() != ErrorKind::WouldBlock,
        }
    }
}

fn frame(payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    encode_datagram(payload, &mut frame);
    frame
}

#[test]
fn tcp_starts_although_the_udp_port_is_taken_and_auto_does_not() {
    let holder = UdpSocket::bind("127.0.0.1:0").unwrap();
    let on_held_port = |transport| {
        let mut config = config("a", transport, &[]);
        config.bind = holder.local_addr().unwrap();
        spawn(config)
    };
    assert_matches!(on_held_port(Auto), Err(SpawnError::Bind { .. }));
    on_held_port(Tcp).unwrap();
}

#[test]
fn an_oversized_frame_closes_only_its_connection() {
    let mut a = Member::start(config("a", Tcp, &[]));
    let b = a.join("b", Tcp);
    let (mut largest, mut oversized) = (a.connect_with_preamble(), a.connect_with_preamble());
    let mut header = frame(&[]);
    header.splice(1.., [0xff; 3]);
    oversized.write_all(&header).unwrap();
    let payload = vec![0; MAX_PAYLOAD_BYTES];
    largest.write_all(&frame(&payload)).unwrap();
    poll_until("the connection is closed", || is_closed(&oversized));
    poll_until("the error is counted", || a.streams().invalid == 1);
    poll_until("the largest frame reaches the node", || {
        a.handle.metrics().dropped.length == 1
    });
    assert!(!is_closed(&largest));
    a.exchange_with(&b, "after");
    a.assert_nobody_went_down();
}

#[test]
fn a_truncated_frame_is_never_delivered() {
    let a = Member::start(config("a", Tcp, &[]));
    let (empty, cut) = (frame(&[]), frame(&[7; 100]));
    for length in [1, 3, 4, 5, cut.len() - 1] {
        let mut stream = a.connect_with_preamble();
        stream.write_all(&empty).unwrap();
        stream.write_all(cut.get(..length).unwrap()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        poll_until("the connection is closed", || is_closed(&stream));
    }
    poll_until("the complete frames are counted", || a.dropped() >= 5);
    poll_until("no connection is left", || a.streams().inbound == 0);
    assert_eq!(a.dropped(), 5);
}

#[test]
fn silent_and_slow_handshakes_time_out() {
    let mute_seed = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = config("a", Tcp, &[mute_seed.local_addr().unwrap()]);
    config.streams.handshake_timeout = Duration::from_millis(300);
    config.streams.idle_timeout = LIMIT * 2;
    let a = Member::start(config);
    let (outbound, _) = mute_seed.accept().unwrap();
    let (silent, mut slow) = (a.connect(), a.connect());
    // Progress must not extend the timeout: at this pace the preamble would take over a second.
    let preamble = preamble(slow.local_addr().unwrap());
    for byte in preamble.chunks(1) {
        if is_closed(&slow) || slow.write_all(byte).is_err() {
            break;
        }
        thread::sleep(Duration::from_millis(150));
    }
    for stream in [&outbound, &silent, &slow] {
        poll_until("the connection is closed", || is_closed(stream));
    }
    poll_until("the timeouts are counted", || a.streams().timeouts >= 3);
}

#[test]
fn a_connection_flood_is_bounded_and_keeps_nobody_out() {
    const MAX_INBOUND: usize = 32;
    for connect in [Member::connect, Member::connect_with_preamble] {
        let mut config = config("a", Tcp, &[]);
        config.streams.max_inbound = MAX_INBOUND;
        config.streams.handshake_timeout = LIMIT * 2;
        config.streams.idle_timeout = LIMIT * 2;
        let mut a = Member::start(config);
        let mut b = a.join("b", Tcp);
        let mut flood = Vec::new();
        let mut add_wave = || {
            flood.extend((0..100).map(|_| connect(&a)));
            poll_until("the excess is closed", || {
                flood.retain(|stream| !is_closed(stream));
                flood.len() <= MAX_INBOUND
            });
        };
        add_wave();
        let c = Member::start(self::config("c", Tcp, &[a.address()]));
        (0..4).for_each(|_| add_wave());
        assert!(a.streams().displaced >= 400, "{:?}", a.streams());
        let d = a.join("d", Tcp);
        for member in [&b, &c, &d] {
            member.exchange_with(&a, "after");
        }
        a.assert_nobody_went_down();
        b.assert_nobody_went_down();
    }
}

const MAX_QUEUE_BYTES: usize = 128 << 10;

/// Writes 1.6 MB on `writer` while `stalled` reads nothing, and then waits for it to catch up.
/// `check` gets the last key of each round.
fn write_past(writer: &Member, stalled: &Member, check: impl Fn(&str)) {
    let last = stalled.while_blocked(|| {
        let mut key = String::new();
        for round in 0..20 {
            for index in 0..100 {
                key = format!("{round}/{index}");
                writer.put(&key, &[0; 800]);
            }
            check(&key);
        }
        key
    });
    poll_until("the stalled member catches up", || stalled.has(&last));
}

#[test]
fn a_member_that_stops_reading_delays_nobody() {
    let mut config = config("a", Tcp, &[]);
    config.streams.max_queue_bytes = MAX_QUEUE_BYTES;
    let a = Member::start(config);
    let (b, stalled) = (a.join("b", Tcp), a.join("stalled", Tcp));
    write_past(&a, &stalled, |key| {
        poll_until("b receives the writes", || b.has(key));
    });
}

/// The limit applies to each queue: those of the outbound and the inbound connection, and the one
/// that waits for a replacement. The statistics sum all peers, so the stalled member is the only one.
#[test]
fn a_member_that_stops_reading_cannot_grow_a_queue_beyond_its_limit() {
    let mut config = config("a", Tcp, &[]);
    config.streams.max_queue_bytes = MAX_QUEUE_BYTES;
    // A member that is down gets no pushes.
    config.node.acceptable_pause = 60.0;
    let a = Member::start(config);
    let stalled = a.join("stalled", Tcp);
    write_past(&a, &stalled, |_| {
        let sent = a.handle.metrics().bytes_out;
        poll_until("a sends", || a.handle.metrics().bytes_out > sent);
        let queued = usize::try_from(a.streams().queued_bytes).unwrap();
        assert!(queued <= 3 * MAX_QUEUE_BYTES, "{queued}");
    });
    assert!(a.streams().dropped_datagrams > 0, "no queue was full");
}

/// A host that loses power closes nothing. Its peers keep connections that lead nowhere.
#[test]
fn a_half_open_outbound_connection_is_replaced() {
    let old_host = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = old_host.local_addr().unwrap();
    let mut a = config("a", Tcp, &[address]);
    a.streams.stall_timeout = Duration::from_millis(500);
    let a = Member::start(a);
    let (mut half_open, _) = old_host.accept().unwrap();
    half_open.write_all(&preamble(address)).unwrap();
    drop(old_host);
    // Without seeds, it can be found only through a new connection from a.
    let mut b = config("b", Tcp, &[]);
    b.bind = address;
    Member::start(b).exchange_with(&a, "after");
    poll_until("the old connection is closed", || is_closed(&half_open));
}

#[test]
fn a_half_open_inbound_connection_does_not_capture_its_address() {
    let mut a = config("a", Tcp, &[]);
    a.streams.idle_timeout = Duration::from_secs(1);
    let a = Member::start(a);
    let b = Member::start(config("b", Tcp, &[]));
    let mut half_open = a.connect();
    half_open.write_all(&preamble(b.address())).unwrap();
    half_open.write_all(&frame(&[])).unwrap();
    poll_until("the preamble is read", || a.dropped() == 1);
    let seeds = vec![b.address()];
    a.handle.command(Command::SetSeeds { seeds }).unwrap();
    a.exchange_with(&b, "after");
    poll_until("the old connection is closed", || is_closed(&half_open));
}

#[test]
fn a_restarted_peer_rebinds_its_port_and_is_reconnected() {
    for transport in [Tcp, Auto] {
        let a = Member::start(config("a", Tcp, &[]));
        let mut b = a.join("b", transport);
        for label in ["first", "second"] {
            let mut config = config("b", transport, &[a.address()]);
            config.bind = b.crash();
            b = Member::start(config);
            b.exchange_with(&a, label);
        }
    }
}

#[test]
fn auto_uses_tcp_only_for_the_peers_that_need_it() {
    let auto = Member::start(config("auto", Auto, &[]));
    let (udp, tcp) = (auto.join("udp", Udp), auto.join("tcp", Tcp));
    let other = auto.join("other", Auto);
    other.exchange_with(&tcp, "over TCP");
    other.exchange_with(&udp, "over UDP");
    // These two have no direct path, so they replicate through the others and may suspect each
    // other.
    udp.put("from udp", b"");
    tcp.put("from tcp", b"");
    poll_until("the writes are relayed", || {
        tcp.has("from udp") && udp.has("from tcp")
    });
    poll_until("only the TCP node is a fallback peer", || {
        auto.handle.transport_stats().fallback_peers == [tcp.address()]
    });
    assert_eq!(udp.handle.transport_stats().streams, None);
}

#[test]
fn auto_returns_to_udp_when_it_works_again() {
    let a = Member::start(config("a", Auto, &[]));
    let b = a.join("b", Tcp);
    let (address, stats) = (b.address(), || a.handle.transport_stats());
    poll_until("a falls back", || stats().fallback_peers == [address]);
    let mut config = config("b", Auto, &[a.address()]);
    // A refused dial during the restart would end the fallback without a recovery.
    let b = a.while_blocked(|| {
        config.bind = b.crash();
        Member::start(config)
    });
    poll_until("a recovers", || {
        let stats = stats();
        stats.fallback_peers.is_empty() && stats.recovered_peers == [address]
    });
    a.exchange_with(&b, "after");
}

#[test]
#[ignore = "requires ipv6"]
fn a_dual_stack_listener_serves_ipv4_peers() {
    for transport in [Tcp, Auto] {
        let b = Member::start(config("b", Tcp, &[]));
        let mut config = config("a", transport, &[b.address()]);
        config.bind = "[::]:0".parse().unwrap();
        config.allow_plaintext = true;
        config.advertise = Some("127.0.0.1:0".parse().unwrap());
        let a = Member::start(config);
        a.exchange_with(&b, "outbound");
        let address = SocketAddr::from(([127, 0, 0, 1], a.address().port()));
        Member::start(self::config("c", Tcp, &[address])).exchange_with(&a, "inbound");
    }
}

#[test]
fn a_leave_is_delivered_although_a_peer_never_closes() {
    let mut a = Member::start(config("a", Tcp, &[]));
    let mut b = a.join("b", Tcp);
    let _never_closes = a.connect_with_preamble();
    a.handle.command(Command::Leave).unwrap();
    wait_for(&mut b.events, "a has left", |event| {
        matches!(event, Event::MemberLeft { .. })
    });
    while a.events.next_timeout(LIMIT).is_ok() {}
    TcpListener::bind(a.address()).unwrap();
}
