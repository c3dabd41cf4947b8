//! A node that gets only 20 turns a second still hands over its data, over real sockets.
//!
//! The tests count turns. A busy machine makes a turn longer, but hardly adds any.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant as Clock, SystemTime};
use std::{env, process, thread};

use futures_lite::StreamExt;
use futures_lite::future::block_on;
use gossip_mio::gossip_core::{
    self, Command, Compression, HandOver, Identity, Instant, Key, Node, Readiness, Value,
};
use gossip_net::{Config, Handle, MemberFilter, TransportKind};

const TURN: Duration = Duration::from_millis(50);

/// The data is 2 MB in all.
const VALUES: u8 = 20;
const VALUE_BYTES: usize = 100_000;

/// A hand-over takes about 50 turns, and more if a socket overflows. At one or two datagrams per
/// turn, it would take about a thousand.
const MAX_TURNS: u32 = 400;

fn config(name: &str, transport: TransportKind) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.transport = transport;
    // Nodes of other tests may still be sending to a reused port.
    config.node.cluster = format!("{:?} of {}", thread::current().id(), process::id());
    config.node.compression = Compression::Off;
    // The number of turns decides, and this only ends a test that fails.
    config.node.leave_timeout = Duration::from_mins(1);
    config
}

fn entries() -> impl Iterator<Item = (String, Vec<u8>)> {
    (0..VALUES).map(|number| (format!("k{number}"), vec![number; VALUE_BYTES]))
}

fn puts() -> impl Iterator<Item = Command> {
    entries().map(|(key, value)| Command::put(Key::new(&key).unwrap(), Value::new(value).unwrap()))
}

/// Starts a prompt peer on its own thread. Returns it with the configuration of the late node.
fn peer(transport: TransportKind) -> (gossip_mio::Handle, Config) {
    let (peer, _) = gossip_mio::spawn(config("peer", transport)).unwrap();
    let mut config = config("late", transport);
    config.node.seeds = vec![peer.local_addr()];
    (peer, config)
}

fn check(peer: &gossip_mio::Handle, turns: u32) {
    for (key, value) in entries() {
        let held = peer.map().get(&key);
        assert!(held.is_some_and(|it| it.as_bytes() == value), "{key}");
    }
    println!("the hand-over took {turns} turns");
    assert!(turns <= MAX_TURNS, "the hand-over took {turns} turns");
}

/// Blocks its executor's thread for a turn between yields, for as long as `turns` is shared.
async fn block_executor<F: Future>(turns: Arc<AtomicU32>, yield_now: fn() -> F) {
    while Arc::strong_count(&turns) > 1 {
        thread::sleep(TURN);
        turns.fetch_add(1, Ordering::Relaxed);
        yield_now().await;
    }
}

/// Bounds a wait. Only a failing test reaches the timeout.
fn soon<T>(future: impl Future<Output = T>) -> T {
    block_on(async_std::future::timeout(Duration::from_secs(90), future)).unwrap()
}

fn write_and_leave(node: &Handle, peer: &gossip_mio::Handle, turns: &AtomicU32) {
    let mut up = node.watch_members_where(MemberFilter::up());
    assert!(soon(up.any(|members| members.len() == 2)));
    puts().for_each(|put| node.command(put).unwrap());
    turns.store(0, Ordering::Relaxed);
    assert_eq!(soon(node.leave_and_wait()), Ok(HandOver::Complete));
    check(peer, turns.load(Ordering::Relaxed));
}

#[test]
fn a_node_on_a_busy_tokio_executor_hands_over_its_data() {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().unwrap();
    let turns = Arc::new(AtomicU32::new(0));
    runtime.spawn(block_executor(Arc::clone(&turns), tokio::task::yield_now));
    let (peer, config) = peer(TransportKind::Udp);
    let (node, _) = runtime.block_on(gossip_net::tokio::spawn(config)).unwrap();
    write_and_leave(&node, &peer, &turns);
}

#[test]
fn a_node_on_a_busy_async_std_executor_hands_over_its_data() {
    // async-std has one executor per process, so the test runs in a process of its own.
    const THREADS: &str = "ASYNC_STD_THREAD_COUNT";
    if env::var(THREADS).as_deref() != Ok("1") {
        let output = process::Command::new(env::current_exe().unwrap())
            .args(["--nocapture", "--exact", thread::current().name().unwrap()])
            .env(THREADS, "1")
            .output()
            .unwrap();
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        println!("{out}{err}");
        assert!(out.contains("ok. 1 passed"));
        return;
    }
    let turns = Arc::new(AtomicU32::new(0));
    let yield_now = async_std::task::yield_now;
    async_std::task::spawn(block_executor(Arc::clone(&turns), yield_now));
    for transport in [TransportKind::Udp, TransportKind::Tcp] {
        let (peer, config) = peer(transport);
        let (node, _) = block_on(gossip_async_std::spawn(config)).unwrap();
        write_and_leave(&node, &peer, &turns);
    }
}

/// A bare node in a loop with a fixed rate, as in a game server.
struct FixedRate {
    node: Node,
    socket: UdpSocket,
    started: Clock,
}

impl FixedRate {
    fn new(config: gossip_core::Config) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let identity = Identity::new("late", socket.local_addr().unwrap()).unwrap();
        let (started, wall) = (Clock::now(), SystemTime::now().into());
        let node = Node::new(config, identity, [1; 32], Instant::ORIGIN, wall).unwrap();
        Self {
            node,
            socket,
            started,
        }
    }

    fn now(&self) -> Instant {
        Instant::from_origin(self.started.elapsed())
    }

    /// Turns until the condition holds, and returns the number of turns.
    fn run_until(&mut self, is_done: fn(&Node) -> bool) -> u32 {
        let mut buffer = vec![0; self.node.max_datagram() + 1];
        for turns in 0..=MAX_TURNS {
            if is_done(&self.node) {
                return turns;
            }
            thread::sleep(TURN);
            let now = self.now();
            while let Ok((length, from)) = self.socket.recv_from(&mut buffer) {
                let payload = buffer.get(..length).unwrap();
                self.node.handle_datagram(now, from, payload);
            }
            self.node.handle_timeout(now);
            while let Some(datagram) = self.node.poll_transmit(now, &mut buffer) {
                // A failed send is one more lost datagram.
                let _ = self.socket.send_to(datagram.payload, datagram.to);
            }
            while self.node.poll_event().is_some() {}
        }
        panic!("the node was not done after {MAX_TURNS} turns");
    }
}

#[test]
fn a_bare_node_in_a_loop_with_a_fixed_rate_hands_over_its_data() {
    let (peer, config) = peer(TransportKind::Udp);
    let mut late = FixedRate::new(config.node);
    late.run_until(|node| node.readiness() == Readiness::Ready);
    for command in puts().chain([Command::Leave]) {
        let now = late.now();
        late.node.handle_command(now, command).unwrap();
    }
    let turns = late.run_until(|node| node.poll_timeout().is_none());
    assert_eq!(late.node.hand_over(), Some(HandOver::Complete));
    check(&peer, turns);
}
