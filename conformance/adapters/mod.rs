//! Tests of what both adapters offer beyond `conformance::suite`: seed names, builders, stores and
//! waits. Each adapter includes this module, and names its async API `crate::adapter`.

mod services;
#[cfg(feature = "store")]
mod stored;

use std::assert_matches;
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use async_std::future::timeout;
use async_std::task::{block_on, sleep};
use futures_lite::{FutureExt, StreamExt, future};

use crate::adapter::gossip_core::{
    self, Command, CommandError, Event, JoinCause, Key, MAX_WATCHED, Node, NodeId, Readiness, Value,
};
use crate::adapter::transport::{Datagrams, MemoryNetwork, Transport};
use crate::adapter::{
    Builder, Config, Events, Handle, LeaveError, MapUpdate, MemberFilter, NoAgreement, SpawnError,
    TransportKind, spawn,
};

fn config(name: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still be sending to a reused port.
    config.node.cluster = format!("{:?} of {}", thread::current().id(), std::process::id());
    config
}

/// Bounds a wait. Only a failing test reaches the timeout.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(30), future).await.unwrap()
}

/// Polls a condition that has no event. Spinning would take the CPU from the nodes under test.
async fn poll_while(mut is_pending: impl FnMut() -> bool) {
    soon(async {
        while is_pending() {
            sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

async fn start(name: &str, seeds: Vec<String>) -> (Handle, Events) {
    let mut config = config(name);
    config.seeds = seeds;
    spawn(config).await.unwrap()
}

async fn until_up(events: &mut Events, wanted: NodeId) {
    let up = |event| matches!(event, Event::MemberUp { id, .. } if id == wanted);
    assert!(soon(events.any(up)).await);
}

#[test]
fn delete_returns_whether_the_key_was_known() {
    block_on(async {
        let (handle, _events) = start("a", Vec::new()).await;
        let key = Key::new("key").unwrap();
        assert_eq!(handle.delete(key.clone()), Ok(false));
        handle.map().put(&key, Value::default()).unwrap();
        assert!(!handle.map().is_deleted(&key));
        assert_eq!(handle.delete(key.clone()), Ok(true));
        assert!(handle.map().is_deleted(&key));
        handle.shutdown();
        assert_eq!(handle.delete(key), Err(CommandError::Stopped));
    });
}

#[test]
fn a_seed_may_be_a_host_name() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        let seed = format!("localhost:{}", a.local_addr().port());
        let (_b, mut events) = start("b", vec![seed]).await;
        // It must not start a cluster of its own while the name is being resolved.
        let joined = soon(events.find(|event| matches!(event, Event::Joined { .. }))).await;
        let cause = JoinCause::Learned;
        assert_eq!(joined, Some(Event::Joined { members: 1, cause }));
    });
}

#[test]
fn an_unresolved_seed_is_reported_and_does_not_block_the_join() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        let missing = "missing.invalid:7946";
        let seeds = vec![missing.to_owned(), a.local_addr().to_string()];
        let (b, mut events) = start("b", seeds).await;
        until_up(&mut events, a.read(Node::id)).await;
        poll_while(|| b.faults().unresolved.is_empty()).await;
        assert_eq!(b.faults().unresolved.first().unwrap().0, missing);
    });
}

#[test]
fn a_malformed_seed_is_refused() {
    let mut config = config("a");
    config.seeds = vec!["no where".to_owned()];
    let refused = block_on(spawn(config)).unwrap_err();
    assert_matches!(refused, SpawnError::Seed(_), "{refused}");
}

#[test]
fn a_node_finds_its_cluster_by_seeds_that_it_is_given_later() {
    block_on(async {
        let (a, _events) = start("a", Vec::new()).await;
        let (b, mut events) = start("b", Vec::new()).await;
        let refused = b.set_seeds(&["no where".into()]).unwrap_err();
        assert_matches!(refused, SpawnError::Seed(_), "{refused}");
        let seed = format!("localhost:{}", a.local_addr().port());
        b.set_seeds(&[seed]).unwrap();
        until_up(&mut events, a.id()).await;
    });
}

#[test]
fn the_unspecified_address_must_not_be_advertised() {
    let mut config = config("a");
    config.bind = "0.0.0.0:0".parse().unwrap();
    config.allow_plaintext = true;
    config.advertise = Some(config.bind);
    let refused = block_on(spawn(config.clone())).unwrap_err();
    assert!(refused.to_string().contains("advertise"), "{refused}");
    config.advertise = Some("127.0.0.1:0".parse().unwrap());
    let (node, _events) = block_on(spawn(config)).unwrap();
    assert!(node.local_addr().ip().is_unspecified());
    let advertised = node.read(|node| node.member(node.id()).unwrap().address());
    assert_eq!(
        advertised.to_string(),
        format!("127.0.0.1:{}", node.local_addr().port())
    );
}

#[test]
fn an_unprotected_node_does_not_start_off_loopback() {
    let mut wildcard = config("a");
    wildcard.bind = "0.0.0.0:0".parse().unwrap();
    let mut advertised = config("a");
    advertised.advertise = Some("192.0.2.1:7946".parse().unwrap());
    let socket = UdpSocket::bind(wildcard.bind).unwrap();
    for builder in [
        Builder::new(wildcard),
        Builder::new(advertised),
        Builder::new(config("a")).socket(socket),
    ] {
        let refused = block_on(builder.spawn()).unwrap_err();
        assert_matches!(refused, SpawnError::Unprotected { .. }, "{refused}");
    }
}

#[test]
fn watches_begin_once_the_node_has_the_map_of_its_cluster() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        a.map().put("color", "blue").unwrap();
        a.member_state().put("shard", "1").unwrap();
        let mut config = config("b");
        config.node.seeds_to_come = true;
        let (b, _) = spawn(config).await.unwrap();
        b.map().put("local", "yes").unwrap();
        b.member_state().put("shard", "2").unwrap();
        assert!(b.map().get("local").is_some());

        let mut map = b.map().watch_prefix("");
        let mut pages = b.map().watch_pages("");
        let mut state = b.member_state().watch_prefix("");
        let mut members = b.member_state().watch_members(MemberFilter::all(), "");
        let mut absent = b.map().watch_prefix("absent/");
        assert!(future::poll_once(map.next()).await.is_none());
        assert!(future::poll_once(pages.next()).await.is_none());
        assert!(future::poll_once(state.next()).await.is_none());
        assert!(future::poll_once(members.next()).await.is_none());
        #[cfg(feature = "json")]
        {
            let mut json = b.map().watch_json::<u8>("absent");
            assert!(future::poll_once(json.next()).await.is_none());
        }
        let mut unsynced = b.map().watch_pages("").allow_unsynced();
        assert_eq!(soon(unsynced.next()).await.unwrap().entries.len(), 1);

        // No key wakes this watch, and its own thread polls it only when it is woken.
        assert!(future::poll_once(absent.next()).await.is_none());
        let first = thread::spawn(|| absent.into_iter().next_timeout(Duration::from_secs(30)));
        b.set_seeds(&[a.local_addr().to_string()]).unwrap();
        first.join().unwrap().unwrap();
        let snapshot = soon(map.next()).await;
        assert_matches!(snapshot, Some(MapUpdate::Snapshot(it)) if it.len() == 2);
        assert!(soon(pages.next()).await.unwrap().starts_snapshot);
        assert!(soon(state.next()).await.is_some());
        assert_eq!(soon(members.next()).await.unwrap().len(), 2);
    });
}

#[test]
fn a_dropped_wait_loses_no_event() {
    block_on(async {
        let (a, mut events) = start("a", Vec::new()).await;
        let seed = a.local_addr().to_string();
        let mut received = Vec::new();
        let (b, _) = start("b", vec![seed]).await;
        // Each future is polled once and then dropped.
        let up = |received: &[Event]| received.iter().any(|e| matches!(e, Event::MemberUp { .. }));
        soon(async {
            while !up(&received) {
                let next = async { events.next().await };
                received.extend(next.or(async { None }).await);
                future::yield_now().await;
            }
        })
        .await;
        let cause = JoinCause::NoSeeds;
        assert_eq!(received.first(), Some(&Event::Joined { members: 0, cause }));
        assert_eq!(received.get(1), Some(&Event::MapSynced));
        assert_eq!(received.len(), 3, "{received:?}");
        drop(b);
    });
}

#[test]
fn a_shutdown_wakes_every_waiter() {
    block_on(async {
        let (a, mut events) = start("a", Vec::new()).await;
        let waits = future::zip(a.join(), future::zip(a.join(), events.find(|_| false)));
        let stop = async {
            future::yield_now().await;
            a.shutdown();
        };
        let ((one, (two, none)), ()) = soon(future::zip(waits, stop)).await;
        one.unwrap();
        two.unwrap();
        assert_eq!(none, None);
        assert_eq!(a.read(Node::id), a.id(), "a stopped node is still readable");
    });
}

#[test]
fn a_wait_for_agreement_ends_when_all_members_have_the_value() {
    block_on(async {
        let (a, mut a_events) = start("a", Vec::new()).await;
        let (b, _b_events) = start("b", vec![a.local_addr().to_string()]).await;
        until_up(&mut a_events, b.read(Node::id)).await;
        let schema = Key::new("schema").unwrap();
        let set = |node: &Handle| {
            let (key, value) = (schema.clone(), Value::new("v5").unwrap());
            node.command(Command::Set { key, value }).unwrap();
        };
        // More waits than `MAX_WATCHED`, so each must release its watch.
        for number in 0..=MAX_WATCHED {
            let key = Key::new(&format!("other {number}")).unwrap();
            let none = a.wait_agreement(&key, Duration::from_secs(1)).await;
            assert_eq!(none, Ok(None));
        }
        set(&a);
        let soon = Duration::from_millis(1);
        match a.wait_agreement(&schema, soon).await {
            Err(NoAgreement::Yet(agreement)) => {
                let apart: Vec<_> = agreement.differing().collect();
                assert_eq!(apart, [b.read(Node::id)]);
            }
            other => panic!("{other:?}"),
        }
        // The wait must end although nothing reads the events or calls the handle.
        let late = Duration::from_secs(30);
        let follow = async { set(&b) };
        let (reached, ()) = future::zip(a.wait_agreement(&schema, late), follow).await;
        assert_eq!(reached, Ok(Some(Value::new("v5").unwrap())));

        let key = schema.clone();
        a.command(Command::Unset { key }).unwrap();
        let stop = async { a.shutdown() };
        let (stopped, ()) = future::zip(a.wait_agreement(&schema, late), stop).await;
        assert_eq!(stopped, Err(CommandError::Stopped.into()));
    });
}

#[test]
fn the_event_loop_of_a_lone_node_keeps_running() {
    block_on(async {
        let (handle, _events) = start("alone", Vec::new()).await;
        let (mut turns, mut before) = (0, Duration::MAX);
        poll_while(|| {
            let last = handle.last_turn();
            turns += u32::from(last < before);
            before = last;
            turns < 3
        })
        .await;
    });
}

#[test]
fn a_blocked_event_loop_records_its_lag() {
    block_on(async {
        let (handle, _events) = start("late", Vec::new()).await;
        let limit = Duration::from_millis(100);
        let late = || {
            let lag = handle.lag();
            let within = lag.within().find(|(one, _)| *one == limit).unwrap().1;
            lag.count() - within
        };
        let before = late();
        // A reader holds the lock that the event loop needs.
        handle.read(|_| thread::sleep(8 * limit));
        poll_while(|| late() == before).await;
    });
}

#[test]
fn a_node_measures_its_convergence_time() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        let (_b, _) = start("b", vec![a.local_addr().to_string()]).await;
        poll_while(|| a.convergence().count() == 0).await;
    });
}

/// Auto traits follow from private fields, so a change of those can break callers unnoticed.
#[test]
fn handles_events_and_futures_can_cross_threads() {
    fn shareable<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Debug>(_: &T) {}
    fn spawnable<T: Send + Sync>(_: T) {}
    spawnable(spawn(config("a")));
    let node = block_on(spawn(config("a"))).unwrap();
    shareable(&node);
    spawnable(node.0.join());
    spawnable(
        node.0
            .wait_agreement(&Key::new("schema").unwrap(), Duration::MAX),
    );
    #[cfg(feature = "store")]
    spawnable(node.0.flush(Duration::MAX));
    assert!(format!("{:?}", node.0).starts_with("Handle {"));
}

#[test]
fn a_node_is_ready_once_it_has_reached_its_cluster() {
    block_on(async {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (a, _events) = start("a", Vec::new()).await;
        let (b, mut events) = start("b", vec![silent.local_addr().unwrap().to_string()]).await;
        poll_while(|| b.readiness() != Readiness::NoSeedAnswered).await;
        assert!(!b.read(Node::has_cluster_map));
        b.set_seeds(&[a.local_addr().to_string()]).unwrap();
        assert!(soon(events.any(|event| event == Event::MapSynced)).await);
        assert_eq!(b.readiness(), Readiness::Ready);
    });
}

#[test]
fn nodes_in_memory_detect_a_partition_and_converge_after_it() {
    block_on(async {
        let network = MemoryNetwork::new();
        let start = |config| {
            let endpoint = network.bind("10.0.0.1:0".parse().unwrap()).unwrap();
            Builder::new(config).transport(endpoint).spawn()
        };
        let (a, mut events) = start(config("a")).await.unwrap();
        let mut config = config("b");
        config.seeds = vec![a.local_addr().to_string()];
        let (b, _) = start(config).await.unwrap();
        until_up(&mut events, b.id()).await;
        assert_eq!(a.transport_stats().kind, None);

        network.partition(&[a.local_addr()], &[b.local_addr()]);
        b.map().put("key", "value").unwrap();
        assert!(soon(events.any(|event| matches!(event, Event::MemberSuspected { .. }))).await);
        assert_eq!(a.map().get("key"), None);
        network.heal();
        assert!(soon(events.any(|event| matches!(event, Event::MapChanged { .. }))).await);

        b.leave().unwrap();
        soon(b.join()).await.unwrap();
        assert!(network.bind(b.local_addr()).is_ok());
        assert!(soon(events.any(|event| matches!(event, Event::MemberLeft { .. }))).await);
    });
}

#[test]
fn a_node_runs_on_a_bound_socket_and_closes_it() {
    block_on(async {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let (b, _) = start("b", vec![address.to_string()]).await;
        let (a, mut events) = Builder::new(config("a"))
            .socket(socket)
            .spawn()
            .await
            .unwrap();
        assert_eq!(a.local_addr(), address);
        assert_eq!(a.transport_stats().kind, Some(TransportKind::Udp));
        until_up(&mut events, b.id()).await;
        a.shutdown();
        soon(a.join()).await.unwrap();
        assert!(UdpSocket::bind(address).is_ok());
    });
}

/// A transport whose every receive calls the function, which returns an error or panics.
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
        let (node, _) = block_on(Builder::new(config("a")).transport(transport).spawn()).unwrap();
        let error = block_on(soon(node.join())).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        let left = block_on(node.leave_and_wait());
        assert_eq!(left, Err(LeaveError::EventLoop(error)));
    }
}
