//! The blocking handle and its events. `nonblocking.rs` runs the tests that both adapters share.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod calls;
mod streams;

use std::assert_matches;
use std::net::UdpSocket;
use std::thread;
use std::time::{Duration, Instant};

use gossip_mio::gossip_core::{
    self, Command, CommandError, Event, JoinCause, Key, MAX_WATCHED, Node, NodeId, Value,
};
use gossip_mio::transport::MemoryNetwork;
use gossip_mio::{
    Builder, Config, Events, Handle, NoAgreement, NoEvent, SpawnError, TlsFiles, TransportKind,
    spawn,
};

const LIMIT: Duration = Duration::from_secs(30);

fn config(name: &str, seeds: &[String]) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still be sending to a reused port.
    config.node.cluster = format!("{:?} of {}", thread::current().id(), std::process::id());
    config.seeds = seeds.to_vec();
    config
}

fn start(name: &str, seeds: &[String]) -> (Handle, Events) {
    spawn(config(name, seeds)).unwrap()
}

/// Consumes events until one matches.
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

/// Polls for a condition that has no event.
fn poll_until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !done() {
        assert!(Instant::now() < deadline, "{what}");
        // Spinning would take the CPU and the lock from the nodes under test.
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn plaintext_nodes_compress_by_default() {
    let (a, mut events) = start("a", &[]);
    let (b, _) = start("b", &[a.local_addr().to_string()]);
    wait_for_up(&mut events, b.read(Node::id));
    let put = Command::put(Key::new("k").unwrap(), Value::new(vec![b'.'; 800]).unwrap());
    a.command(put).unwrap();
    poll_until("a compresses", || a.metrics().compression_saved_bytes > 0);
    poll_until("b has the value", || b.metrics().map_keys == 1);
}

#[test]
fn a_taken_address_is_refused_with_advice() {
    let holder = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = holder.local_addr().unwrap();
    let error = spawn(Config::new("a", address)).unwrap_err();
    assert_matches!(&error, SpawnError::Bind { address: a, .. } if *a == address);
    let message = error.to_string();
    assert!(message.contains("bind another port"), "{message}");
}

#[test]
fn an_empty_event_queue_differs_from_an_ended_one() {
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
        "a stopped node is still readable"
    );
}

#[test]
fn another_thread_ends_a_blocking_wait_for_agreement() {
    let (a, mut a_events) = start("a", &[]);
    let (b, mut b_events) = start("b", &[a.local_addr().to_string()]);
    wait_for_up(&mut a_events, b.read(Node::id));
    wait_for_up(&mut b_events, a.read(Node::id));
    let schema = Key::new("schema").unwrap();
    let set = |node: &Handle| {
        let (key, value) = (schema.clone(), Value::new("v5").unwrap());
        node.command(Command::Set { key, value }).unwrap();
    };
    // More waits than `MAX_WATCHED`, so each must release its watch.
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
        // The wait must end although nothing reads the events or calls the handle.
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
fn writes_during_a_crash_and_restart_reach_every_node() {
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
            // A write that has not replicated would be lost with the node.
            let summary = |handle: &Handle| handle.read(|node| node.map().summary());
            poll_until("every node has the victim's writes", || {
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
        node.map().put(key(number), value(number)).unwrap();
    }
    for (node, _) in &nodes {
        poll_until("every write is readable", || {
            (0..WRITES).all(|number| node.map().get(key(number)) == Some(value(number)))
        });
    }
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
    // On a busy machine, seven nodes at the usual interval leave no CPU time for the transfer.
    let start = |name: &str, seeds: &[String]| {
        let mut config = config(name, seeds);
        config.node.interval = Duration::from_millis(500);
        spawn(config).unwrap()
    };
    let (writer, _events) = start("writer", &[]);
    let seeds = [writer.local_addr().to_string()];
    let readers: Vec<_> = (0..6).map(|n| start(&format!("n{n}"), &seeds)).collect();
    poll_until("all have joined", || {
        writer.read(|node| node.metrics().live) == 7
    });
    let key = Key::new("large").unwrap();
    let bytes: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let value = Value::new(bytes).unwrap();
    writer.map().put(&key, &value).unwrap();
    for (reader, _) in &readers {
        poll_until("all read the value", || reader.map().get(&key).is_some());
        assert!(reader.map().get(&key) == Some(value.clone()));
    }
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
