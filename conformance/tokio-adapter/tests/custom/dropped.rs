//! A program that returns from `main` loses no write, on every adapter and built-in transport.
//!
//! Each program ends as `main` does, and the process could exit at that point. So the member that
//! stays must have the writes by then, and the program's port must be closed.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::time::Duration;

use conformance::suite::{Setup, Variant};
use gossip_net::{Config, Event, Handle, NodeId, TransportKind};
use tokio::runtime;

const TIMEOUT: Duration = Duration::from_secs(30);
const KEYS: usize = 1000;

/// Writes, and drops the handle. Returns the node's id and address.
async fn job(node: impl Into<Handle>) -> (NodeId, SocketAddr) {
    let node: Handle = node.into();
    node.wait_ready(TIMEOUT).await.unwrap();
    for number in 0..KEYS {
        node.map().put(format!("job/{number}"), [7; 100]).unwrap();
    }
    (node.id(), node.local_addr())
}

/// Runs `program` over each transport, beside a member that stays. Both have default settings.
fn check(program: impl Fn(Config) -> (NodeId, SocketAddr)) {
    for variant in Variant::PLAINTEXT.into_iter().chain([Variant::Tls]) {
        let setup = Setup::new(variant);
        let mut config = Config::new("member", "127.0.0.1:0".parse().unwrap());
        let thread = std::thread::current().id();
        config.node.cluster = format!("{variant:?} in {thread:?} of {}", std::process::id());
        setup.apply(&mut config);
        let (member, mut events) = gossip_mio::spawn(config.clone()).unwrap();
        config.name = "job".into();
        config.node.seeds = vec![member.local_addr()];
        let transport = config.transport;

        let (id, address) = program(config);

        assert_eq!(member.map().entries("job/").len(), KEYS, "{variant:?}");
        match transport {
            TransportKind::Tcp => drop(TcpListener::bind(address).unwrap()),
            _ => drop(UdpSocket::bind(address).unwrap()),
        }
        loop {
            match events.next_timeout(TIMEOUT).unwrap() {
                Event::MemberLeft { id: left, .. } if left == id => break,
                Event::MemberDown { .. } => panic!("{variant:?}: the leave was not announced"),
                _ => {}
            }
        }
    }
}

fn runtimes() -> [fn() -> runtime::Builder; 2] {
    [
        runtime::Builder::new_current_thread,
        runtime::Builder::new_multi_thread,
    ]
}

#[test]
fn a_tokio_program_that_returns_loses_no_write() {
    for builder in runtimes() {
        check(|config| {
            let runtime = builder().enable_all().build().unwrap();
            runtime.block_on(async {
                let (node, _) = gossip_net::tokio::spawn(config).await.unwrap();
                job(node).await
            })
        });
    }
}

#[test]
fn a_node_leaves_when_its_runtime_ends_before_its_handles() {
    for builder in runtimes() {
        check(|config| {
            let runtime = builder().enable_all().build().unwrap();
            let (node, _) = runtime.block_on(gossip_net::tokio::spawn(config)).unwrap();
            let written = runtime.block_on(job(node.clone()));
            drop(runtime);
            assert!(!node.is_running());
            written
        });
    }
}

#[test]
fn a_mio_program_that_returns_loses_no_write() {
    check(|config| {
        let (node, _) = gossip_mio::spawn(config).unwrap();
        futures_lite::future::block_on(job(node))
    });
}

#[test]
fn a_node_that_is_dropped_in_a_task_of_async_std_loses_no_write() {
    check(|config| {
        async_std::task::block_on(async_std::task::spawn(async {
            let (node, _) = gossip_async_std::spawn(config).await.unwrap();
            job(node).await
        }))
    });
}

#[test]
fn a_program_that_panics_loses_no_write() {
    check(|config| {
        let (sender, receiver) = mpsc::channel();
        let program = AssertUnwindSafe(|| {
            let (node, _events) = gossip_mio::spawn(config).unwrap();
            let written = futures_lite::future::block_on(job(node));
            sender.send(written).unwrap();
            panic!("in the application");
        });
        assert!(catch_unwind(program).is_err());
        receiver.recv().unwrap()
    });
}

/// The peer's runtime is not driven during the drop, so the peer is live but confirms nothing.
#[test]
fn a_drop_gives_up_on_a_silent_peer_and_still_announces_the_leave() {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.unwrap();
    let mut config = Config::new("member", "127.0.0.1:0".parse().unwrap());
    config.node.cluster = format!("silent peer of {}", std::process::id());
    // Only the limit of the drop can end the wait in time.
    config.node.leave_timeout = Duration::from_hours(1);
    config.node.acceptable_pause = 60.0;
    let start = gossip_net::tokio::spawn(config.clone());
    let (member, mut events) = runtime.block_on(start).unwrap();
    config.name = "job".into();
    config.node.seeds = vec![member.local_addr()];
    let start = gossip_mio::nonblocking::spawn(config);
    let (node, _) = runtime.block_on(start).unwrap();
    runtime.block_on(node.wait_ready(TIMEOUT)).unwrap();
    node.map().put("job", "done").unwrap();

    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        drop(node);
        sender.send(())
    });
    receiver.recv_timeout(TIMEOUT).unwrap();

    let left = futures_lite::StreamExt::any(&mut events, |event| {
        matches!(event, Event::MemberLeft { .. })
    });
    assert_eq!(runtime.block_on(member.timeout(TIMEOUT, left)), Some(true));
    assert!(member.map().get("job").is_some());
}

#[test]
fn a_node_that_is_dropped_before_it_has_joined_loses_no_write() {
    let mut config = Config::new("member", "127.0.0.1:0".parse().unwrap());
    config.node.cluster = format!("hasty job of {}", std::process::id());
    let (member, _events) = gossip_mio::spawn(config.clone()).unwrap();
    let port = member.local_addr().port();
    for job in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"] {
        config.name = job.into();
        // A name is looked up only after the leave has begun.
        let host = if job < "f" { "127.0.0.1" } else { "localhost" };
        config.seeds = vec![format!("{host}:{port}")];
        let (node, events) = gossip_mio::spawn(config.clone()).unwrap();
        node.map().put(job, "done").unwrap();
        drop((node, events));
        assert!(member.map().get(job).is_some(), "{job}");
    }
}

#[test]
fn a_thread_that_uses_one_node_in_the_view_of_another_does_not_stall_their_leave() {
    check(|config| {
        let runtime = runtimes()[0]().enable_all().build().unwrap();
        let other = Config::new("other", "127.0.0.1:0".parse().unwrap());
        let (other, _) = runtime.block_on(gossip_net::tokio::spawn(other)).unwrap();
        let (node, _) = runtime.block_on(gossip_net::tokio::spawn(config)).unwrap();
        let written = runtime.block_on(job(node.clone()));
        let reader = std::thread::spawn(move || {
            while other.read(|_| node.is_running()) {
                std::thread::yield_now();
            }
        });
        drop(runtime);
        reader.join().unwrap();
        written
    });
}

#[test]
fn a_task_that_uses_a_leaving_node_does_not_block_its_peer_on_the_same_runtime() {
    let [staying, ending] = [(); 2].map(|()| runtimes()[0]().enable_all().build().unwrap());
    let mut config = Config::new("member", "127.0.0.1:0".parse().unwrap());
    config.node.cluster = format!("two runtimes of {}", std::process::id());
    let start = gossip_net::tokio::spawn(config.clone());
    let (member, _) = staying.block_on(start).unwrap();
    config.name = "job".into();
    config.node.seeds = vec![member.local_addr()];
    let (node, _) = ending.block_on(gossip_net::tokio::spawn(config)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            staying.block_on(async {
                while node.is_running() {
                    tokio::task::yield_now().await;
                }
            });
        });
        ending.block_on(job(node.clone()));
        drop(ending);
    });
    assert_eq!(member.map().entries("job/").len(), KEYS);
}
