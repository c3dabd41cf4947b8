//! What the conformance suite does not ask: names among the seeds, and futures that are dropped.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use async_std::future::timeout;
use async_std::task::block_on;
use futures_lite::{FutureExt, StreamExt, future};
use gossip_async_std::gossip_core::{
    self, Command, CommandError, Event, JoinCause, Key, MAX_WATCHED, Node, NodeId, Readiness, Value,
};
use gossip_async_std::transport::{Datagrams, MemoryNetwork, Transport};
use gossip_async_std::{Builder, Config, Events, Handle, NoAgreement, SpawnError, spawn};

fn config(name: &str) -> Config {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still look for one that had this port.
    config.node.cluster = format!("{:?} of {}", thread::current().id(), std::process::id());
    config
}

/// Far more than what is waited for takes.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(30), future).await.unwrap()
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
fn who_deletes_a_key_learns_whether_its_node_knew_it() {
    block_on(async {
        let (handle, _events) = start("a", Vec::new()).await;
        let key = Key::new("key").unwrap();
        assert_eq!(handle.delete(key.clone()), Ok(false));
        handle.put(key.clone(), Value::default()).unwrap();
        assert_eq!(handle.delete(key), Ok(true));
    });
}

#[test]
fn a_seed_may_have_a_name() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        let seed = format!("localhost:{}", a.local_addr().port());
        let (_b, mut events) = start("b", vec![seed]).await;
        until_up(&mut events, a.read(Node::id)).await;
    });
}

#[test]
fn a_seed_that_cannot_be_looked_up_is_told_and_hinders_nothing() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        let missing = "missing.invalid:7946";
        let seeds = vec![missing.to_owned(), a.local_addr().to_string()];
        let (b, mut events) = start("b", seeds).await;
        until_up(&mut events, a.read(Node::id)).await;
        soon(async {
            while b.faults().unresolved.is_empty() {
                future::yield_now().await;
            }
        })
        .await;
        assert_eq!(b.faults().unresolved.first().unwrap().0, missing);
    });
}

#[test]
fn a_malformed_seed_is_refused() {
    let mut config = config("a");
    config.seeds = vec!["no where".to_owned()];
    let refused = block_on(spawn(config)).unwrap_err();
    assert!(matches!(refused, SpawnError::Seed(_)), "{refused}");
}

#[test]
fn the_unspecified_address_must_not_be_advertised() {
    let mut config = config("a");
    config.bind = "0.0.0.0:0".parse().unwrap();
    config.advertise = Some(config.bind);
    let refused = block_on(spawn(config.clone())).unwrap_err();
    assert!(refused.to_string().contains("advertise"), "{refused}");
    config.advertise = Some("127.0.0.1:0".parse().unwrap());
    let (node, _events) = block_on(spawn(config)).unwrap();
    let told = node.read(|node| node.member(node.id()).unwrap().address());
    assert_eq!(
        told.to_string(),
        format!("127.0.0.1:{}", node.local_addr().port())
    );
}

#[test]
fn a_dropped_wait_loses_no_event() {
    block_on(async {
        let (a, mut events) = start("a", Vec::new()).await;
        let seed = a.local_addr().to_string();
        let mut told = Vec::new();
        let (b, _) = start("b", vec![seed]).await;
        // Each wait is given up at once, many of them in the middle.
        let up = |told: &[Event]| told.iter().any(|e| matches!(e, Event::MemberUp { .. }));
        soon(async {
            while !up(&told) {
                let next = async { events.next().await };
                told.extend(next.or(async { None }).await);
                future::yield_now().await;
            }
        })
        .await;
        let cause = JoinCause::NoSeeds;
        assert_eq!(told.first(), Some(&Event::Joined { members: 0, cause }));
        assert_eq!(told.get(1), Some(&Event::MapSynced));
        assert_eq!(told.len(), 3, "{told:?}");
        drop(b);
    });
}

#[test]
fn everybody_who_waits_for_the_end_is_told() {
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
        assert_eq!(
            a.read(Node::id),
            a.read(Node::id),
            "it can still be looked at"
        );
    });
}

#[test]
fn a_wait_for_agreement_ends_when_all_show_the_same() {
    block_on(async {
        let (a, mut a_events) = start("a", Vec::new()).await;
        let (b, _b_events) = start("b", vec![a.local_addr().to_string()]).await;
        until_up(&mut a_events, b.read(Node::id)).await;
        let schema = Key::new("schema").unwrap();
        let set = |node: &Handle| {
            let (key, value) = (schema.clone(), Value::new("v5").unwrap());
            node.command(Command::Set { key, value }).unwrap();
        };
        // More waits than attributes can be watched at a time: none of them leaves anything behind.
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
        // What ends the wait: nobody takes events, and nobody calls a.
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
fn a_node_that_is_alone_turns_again_and_again() {
    block_on(async {
        let (handle, _events) = start("alone", Vec::new()).await;
        let (mut turns, mut before) = (0, Duration::MAX);
        let three = async {
            while turns < 3 {
                let last = handle.last_turn();
                turns += u32::from(last < before);
                before = last;
                future::yield_now().await;
            }
        };
        soon(three).await;
    });
}

#[test]
fn a_task_that_is_held_up_is_late() {
    block_on(async {
        let (handle, _events) = start("late", Vec::new()).await;
        let limit = Duration::from_millis(100);
        let late = || {
            let lag = handle.lag();
            let within = lag.within().find(|(one, _)| *one == limit).unwrap().1;
            lag.count() - within
        };
        let before = late();
        // The node waits for whoever looks at it.
        handle.read(|_| thread::sleep(8 * limit));
        soon(async {
            while late() == before {
                future::yield_now().await;
            }
        })
        .await;
    });
}

#[test]
fn a_node_tells_how_long_it_takes_until_another_knows_the_same() {
    block_on(async {
        let (a, _) = start("a", Vec::new()).await;
        let (_b, _) = start("b", vec![a.local_addr().to_string()]).await;
        soon(async {
            while a.convergence().count() == 0 {
                future::yield_now().await;
            }
        })
        .await;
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
    assert!(format!("{:?}", node.0).starts_with("Handle("));
}

#[test]
fn a_node_is_ready_once_it_has_reached_its_cluster() {
    block_on(async {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (a, _events) = start("a", Vec::new()).await;
        let (b, mut events) = start("b", vec![silent.local_addr().unwrap().to_string()]).await;
        assert!(events.any(|event| event == Event::MapSynced).await);
        assert_eq!(b.readiness(), Readiness::NoSeedAnswered);
        b.set_seeds(&[a.local_addr().to_string()]).unwrap();
        soon(async {
            while b.readiness() != Readiness::Ready {
                future::yield_now().await;
            }
        })
        .await;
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
        until_up(&mut events, b.id()).await;
        a.shutdown();
        soon(a.join()).await.unwrap();
        assert!(UdpSocket::bind(address).is_ok());
    });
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
        let (node, _) = block_on(Builder::new(config("a")).transport(transport).spawn()).unwrap();
        let error = block_on(soon(node.join())).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
