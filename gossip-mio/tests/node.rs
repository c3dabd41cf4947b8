//! What the conformance suite does not ask: names among the seeds, advertised addresses, and waiting
//! with a limit. Every wait is for an event, with a limit far above what it takes.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "node/streams.rs"]
mod streams;

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{
    self, Command, CommandError, Event, JoinCause, Key, MAX_WATCHED, Node, NodeId, Value,
};
use gossip_mio::transport::{Datagrams, MemoryNetwork, Transport};
use gossip_mio::{
    Builder, Config, Events, Handle, NoAgreement, NoEvent, SpawnError, TlsFiles, TransportKind,
    spawn,
};

const LIMIT: Duration = Duration::from_secs(30);

fn config(name: &str, seeds: &[String]) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still look for one that had this port.
    config.node.cluster = format!("{:?} of {}", thread::current().id(), std::process::id());
    config.seeds = seeds.to_vec();
    config
}

fn start(name: &str, seeds: &[String]) -> (Handle, Events) {
    spawn(config(name, seeds)).unwrap()
}

/// Takes events until `wanted` recognises one.
fn wait_for(events: &mut Events, what: &str, wanted: impl Fn(&Event) -> bool) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        match events.next_timeout(left) {
            Ok(event) if wanted(&event) => return,
            Ok(_) => {}
            Err(none) => panic!("{what}: {none}"),
        }
    }
}

fn wait_for_up(events: &mut Events, wanted: NodeId) {
    wait_for(
        events,
        "member up",
        |event| matches!(event, Event::MemberUp { id, .. } if *id == wanted),
    );
}

/// Waits for what no event tells.
fn poll_until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !done() {
        assert!(Instant::now() < deadline, "{what}");
        thread::yield_now();
    }
}

#[test]
fn who_deletes_a_key_learns_whether_its_node_knew_it() {
    let (handle, _events) = start("a", &[]);
    let key = Key::new("key").unwrap();
    assert_eq!(handle.delete(key.clone()), Ok(false));
    handle.put(key.clone(), Value::default()).unwrap();
    assert_eq!(handle.delete(key.clone()), Ok(true));
    handle.shutdown();
    assert_eq!(handle.delete(key), Err(CommandError::Stopped));
}

#[test]
fn a_taken_address_is_refused_with_advice() {
    let holder = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = holder.local_addr().unwrap();
    let error = spawn(Config::new("a", address)).unwrap_err();
    assert!(matches!(&error, SpawnError::Bind { address: a, .. } if *a == address));
    let told = error.to_string();
    assert!(told.contains("bind another port"), "{told}");
}

#[test]
fn the_unspecified_address_must_not_be_advertised() {
    let mut config = config("a", &[]);
    config.bind = "0.0.0.0:0".parse().unwrap();
    config.advertise = Some(config.bind);
    let refused = spawn(config.clone()).unwrap_err();
    assert!(refused.to_string().contains("advertise"), "{refused}");
    config.advertise = Some("127.0.0.1:0".parse().unwrap());
    let (node, _events) = spawn(config).unwrap();
    assert!(node.local_addr().ip().is_unspecified());
}

#[test]
fn a_malformed_seed_is_refused() {
    let refused = spawn(config("a", &["no where".into()])).unwrap_err();
    assert!(matches!(refused, SpawnError::Seed(_)), "{refused}");
}

#[test]
fn a_seed_may_have_a_name() {
    let (a, _) = start("a", &[]);
    let seed = format!("localhost:{}", a.local_addr().port());
    let (_b, mut events) = start("b", &[seed]);
    // Not as the first of a cluster while the name is being looked up.
    wait_for(&mut events, "joined", |event| {
        let cause = JoinCause::Learned;
        *event == Event::Joined { members: 1, cause }
    });
}

#[test]
fn a_seed_that_cannot_be_looked_up_is_told_and_hinders_nothing() {
    let (a, _) = start("a", &[]);
    let missing = "missing.invalid:7946";
    let (b, mut events) = start("b", &[missing.into(), a.local_addr().to_string()]);
    wait_for_up(&mut events, a.read(Node::id));
    poll_until("the missing name is told", || {
        b.faults()
            .unresolved
            .iter()
            .any(|(seed, _)| seed == missing)
    });
}

#[test]
fn no_event_is_no_end() {
    let (a, mut events) = start("a", &[]);
    wait_for(&mut events, "joined", |event| {
        let cause = JoinCause::NoSeeds;
        *event == Event::Joined { members: 0, cause }
    });
    assert_eq!(events.next(), Some(Event::MapSynced));
    assert_eq!(events.try_next(), Err(NoEvent::Yet));
    assert_eq!(
        events.next_timeout(Duration::from_millis(1)),
        Err(NoEvent::Yet)
    );
    assert!(a.is_running());
    a.shutdown();
    a.join().unwrap();
    assert!(!a.is_running());
    assert_eq!(events.next_timeout(Duration::MAX), Err(NoEvent::Ended));
    assert_eq!(events.next(), None);
    assert_eq!(
        a.read(Node::id),
        NodeId::of(&gossip_core::Name::new("a").unwrap()),
        "it can still be looked at"
    );
}

#[test]
fn a_wait_for_agreement_ends_when_all_show_the_same() {
    let (a, mut a_events) = start("a", &[]);
    let (b, mut b_events) = start("b", &[a.local_addr().to_string()]);
    wait_for_up(&mut a_events, b.read(Node::id));
    wait_for_up(&mut b_events, a.read(Node::id));
    let schema = Key::new("schema").unwrap();
    let set = |node: &Handle| {
        let (key, value) = (schema.clone(), Value::new("v5").unwrap());
        node.command(Command::Set { key, value }).unwrap();
    };
    // More waits than attributes can be watched at a time: none of them leaves anything behind.
    for number in 0..=MAX_WATCHED {
        let key = Key::new(&format!("other {number}")).unwrap();
        assert_eq!(a.wait_agreement(&key, Duration::ZERO), Ok(None));
    }

    set(&a);
    match a.wait_agreement(&schema, Duration::from_millis(1)) {
        Err(NoAgreement::Yet(agreement)) => {
            let apart: Vec<_> = agreement.differing().collect();
            assert_eq!(apart, [b.read(Node::id)]);
        }
        other => panic!("{other:?}"),
    }
    thread::scope(|scope| {
        // What ends the wait: nobody takes events, and nobody calls a.
        let waiting = scope.spawn(|| a.wait_agreement(&schema, LIMIT));
        set(&b);
        let agreed = waiting.join().unwrap().unwrap();
        assert_eq!(agreed, Some(Value::new("v5").unwrap()));
    });

    let newer = Command::Unset {
        key: schema.clone(),
    };
    a.command(newer).unwrap();
    let stopped = thread::scope(|scope| {
        let waiting = scope.spawn(|| a.wait_agreement(&schema, LIMIT));
        a.shutdown();
        waiting.join().unwrap()
    });
    assert_eq!(stopped, Err(CommandError::Stopped.into()));
}

#[test]
fn what_is_written_while_a_node_dies_and_returns_is_read_by_all() {
    const WRITES: usize = 600;
    let mut nodes: Vec<(Handle, Events)> = Vec::new();
    let mut seeds: Vec<String> = Vec::new();
    for number in 0..5 {
        let node = start(&format!("n{number}"), &seeds);
        seeds.push(node.0.local_addr().to_string());
        nodes.push(node);
    }
    let key = |number: usize| Key::new(&format!("key {number}")).unwrap();
    let value = |number: usize| Value::new(format!("value {number}")).unwrap();
    for number in 0..WRITES {
        if number == WRITES / 3 {
            let (victim, _) = nodes.pop().unwrap();
            // Nobody else may have its writes yet, and what only it had is lost with it.
            let summary = |handle: &Handle| handle.read(|node| node.map().summary());
            poll_until("all have what the victim has written", || {
                nodes
                    .iter()
                    .all(|(node, _)| summary(node) == summary(&victim))
            });
            victim.shutdown();
            victim.join().unwrap();
        }
        if number == WRITES * 2 / 3 {
            nodes.push(start("n4", &seeds[..4]));
        }
        let (node, _) = &nodes[number % nodes.len()];
        node.put(key(number), value(number)).unwrap();
    }
    for (node, _) in &nodes {
        poll_until("all read all", || {
            (0..WRITES).all(|number| node.get(&key(number)) == Some(value(number)))
        });
    }
}

#[test]
fn a_thread_that_is_held_up_is_late() {
    let (handle, _events) = start("late", &[]);
    let limit = Duration::from_millis(100);
    let late = || {
        let lag = handle.lag();
        let within = lag.within().find(|(one, _)| *one == limit).unwrap().1;
        lag.count() - within
    };
    let before = late();
    // The node waits for whoever looks at it.
    handle.read(|_| thread::sleep(8 * limit));
    poll_until("the thread is late", || late() > before);
}

#[test]
fn a_node_that_is_alone_turns_again_and_again() {
    let (handle, _events) = start("alone", &[]);
    let (mut turns, mut before) = (0, Duration::MAX);
    poll_until("three turns", || {
        let last = handle.last_turn();
        turns += u32::from(last < before);
        before = last;
        turns == 3
    });
}

#[test]
fn nodes_with_coordinates_estimate_their_round_trip_time() {
    let start = |name, seeds: &[String], coordinates| {
        let mut config = config(name, seeds);
        config.node.coordinates = coordinates;
        spawn(config).unwrap()
    };
    let (a, _a_events) = start("a", &[], true);
    let seeds = [a.read(|node| node.member(node.id()).unwrap().address().to_string())];
    let (b, _b_events) = start("b", &seeds, true);
    let (c, mut events) = start("c", &seeds, false);
    let [a, b, own] = [&a, &b, &c].map(|handle| handle.read(Node::id));
    wait_for(&mut events, "joined", |event| {
        matches!(event, Event::Joined { .. })
    });
    poll_until("an estimate", || c.estimate_rtt(a, b).is_some());
    poll_until("all up", || c.members_by_distance(b).len() == 3);
    let nearest = c.members_by_distance(b);
    let order: Vec<_> = nearest.iter().map(|(member, _)| member.id).collect();
    assert_eq!(order, [b, a, own]);
    assert!(nearest[1].1 > Some(Duration::ZERO));
    assert_eq!((nearest[2].1, c.coordinate(own)), (None, None));
}

#[test]
fn a_large_value_spreads_to_all_nodes() {
    let (writer, _events) = start("writer", &[]);
    let seeds = [writer.local_addr().to_string()];
    let readers: Vec<_> = (0..6).map(|n| start(&format!("n{n}"), &seeds)).collect();
    poll_until("all have joined", || {
        writer.read(|node| node.metrics().live) == 7
    });
    let key = Key::new("large").unwrap();
    let bytes: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let value = Value::new(bytes).unwrap();
    writer.put(key.clone(), value.clone()).unwrap();
    for (reader, _) in &readers {
        poll_until("all read the value", || reader.get(&key).is_some());
        assert!(reader.get(&key) == Some(value.clone()));
    }
}

/// Starts a node on an endpoint of `network`.
fn start_in(network: &MemoryNetwork, name: &str, seeds: &[String]) -> (Handle, Events) {
    let endpoint = network.bind("10.0.0.1:0".parse().unwrap()).unwrap();
    let builder = Builder::new(config(name, seeds));
    builder.transport(endpoint).spawn().unwrap()
}

#[test]
fn nodes_in_memory_detect_a_partition_and_converge_after_it() {
    let network = MemoryNetwork::new();
    let (a, mut events) = start_in(&network, "a", &[]);
    let (b, _) = start_in(&network, "b", &[a.local_addr().to_string()]);
    wait_for_up(&mut events, b.id());
    assert_eq!(a.transport_stats().kind, None);

    network.partition(&[a.local_addr()], &[b.local_addr()]);
    b.map().put("key", "value").unwrap();
    wait_for(&mut events, "suspicion", |event| {
        matches!(event, Event::MemberSuspected { .. })
    });
    assert_eq!(a.map().get("key"), None);
    network.heal();
    wait_for(&mut events, "the write", |event| {
        matches!(event, Event::MapChanged { .. })
    });

    b.leave().unwrap();
    b.join().unwrap();
    assert!(network.bind(b.local_addr()).is_ok());
    wait_for(&mut events, "the departure", |event| {
        matches!(event, Event::MemberLeft { .. })
    });
}

#[test]
fn a_node_runs_on_a_bound_socket_and_closes_it() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let (b, _) = start("b", &[address.to_string()]);
    let (a, mut events) = Builder::new(config("a", &[]))
        .socket(socket)
        .spawn()
        .unwrap();
    assert_eq!(a.local_addr(), address);
    assert_eq!(a.transport_stats().kind, Some(TransportKind::Udp));
    wait_for_up(&mut events, b.id());
    a.shutdown();
    a.join().unwrap();
    assert!(UdpSocket::bind(address).is_ok());
}

#[test]
fn an_endpoint_that_contradicts_the_settings_is_refused_with_advice() {
    let custom = |change: fn(&mut Config)| {
        let mut config = config("a", &[]);
        change(&mut config);
        let endpoint = MemoryNetwork::new().bind(config.bind).unwrap();
        Builder::new(config).transport(endpoint)
    };
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(socket.local_addr().unwrap()).unwrap();
    for (builder, advice) in [
        (Builder::new(config("a", &[])).socket(socket), "only bound"),
        (
            custom(|config| config.transport = TransportKind::Tcp),
            "remove one",
        ),
        (
            custom(|config| config.tls = Some(TlsFiles::new("a", "b", "c"))),
            "TLS",
        ),
    ] {
        let error = builder.spawn().unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
}

/// A transport whose every receive does what the function does.
struct Broken(fn() -> io::Error);

impl Transport for Broken {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([10, 0, 0, 1], 1).into())
    }
    fn poll_send(&mut self, _: &mut Context<'_>, _: &Datagrams) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(usize::MAX))
    }
    fn poll_receive(&mut self, _: &mut Context<'_>, _: &mut Datagrams) -> Poll<io::Result<()>> {
        Poll::Ready(Err(self.0()))
    }
}

#[test]
fn a_transport_that_fails_or_panics_ends_the_node_with_an_error() {
    for (transport, cause) in [
        (Broken(|| io::Error::other("unplugged")), "unplugged"),
        (Broken(|| panic!("a bug in the transport")), "panicked"),
    ] {
        let builder = Builder::new(config("a", &[])).transport(transport);
        let error = builder.spawn().unwrap().0.join().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
