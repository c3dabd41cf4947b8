//! The async API without a runtime and with a blocked one, and the tests that both adapters share.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../../../conformance/adapters/mod.rs"]
mod shared;

use std::assert_matches;
use std::fmt::Debug;
use std::net::UdpSocket;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::thread;
use std::time::{Duration, Instant};

use futures_lite::future::{self, block_on};
use futures_lite::{FutureExt, StreamExt};
use gossip_mio::gossip_core::{
    self, Command, CommandError, Event, Key, MAX_WATCHED, Node, NodeId, Status, Value,
};
use gossip_mio::nonblocking::{Config, Events, Handle, NoAgreement, spawn};

/// Only a failing test reaches this timeout.
const LIMIT: Duration = Duration::from_secs(30);

async fn start(name: &str, seeds: &[&Handle]) -> (Handle, Events) {
    let mut config = Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node = gossip_core::Config::local();
    // Nodes of other tests may still be sending to a reused port.
    config.node.cluster = format!("{:?} of {}", thread::current().id(), std::process::id());
    config.seeds = seeds
        .iter()
        .map(|seed| seed.local_addr().to_string())
        .collect();
    spawn(config).await.unwrap()
}

async fn until_up(events: &mut Events, wanted: NodeId) {
    let up = |event| matches!(event, Event::MemberUp { id, .. } if id == wanted);
    assert!(events.any(up).await);
}

fn set(node: &Handle, key: &Key, value: &str) {
    let (key, value) = (key.clone(), Value::new(value).unwrap());
    node.command(Command::Set { key, value }).unwrap();
}

/// Polls a future once, and drops it.
async fn give_up<T>(future: impl Future<Output = T>) -> Option<T> {
    async { Some(future.await) }.or(async { None }).await
}

#[test]
fn a_cancelled_wait_releases_its_watch() {
    block_on(async {
        let (a, mut a_events) = start("a", &[]).await;
        let (b, _b_events) = start("b", &[&a]).await;
        until_up(&mut a_events, b.read(Node::id)).await;
        // More waits than `MAX_WATCHED`, so each must release its watch.
        for number in 0..4 * MAX_WATCHED {
            let key = Key::new(&format!("key {}", number % (2 * MAX_WATCHED))).unwrap();
            set(&a, &key, &format!("{number}"));
            assert_eq!(give_up(a.wait_agreement(&key, LIMIT)).await, None);
            assert!(give_up(a.join()).await.is_none());
        }
        let key = Key::new("schema").unwrap();
        set(&a, &key, "v5");
        // The wait must end although nothing reads the events or calls the handle.
        let follow = async { set(&b, &key, "v5") };
        let (agreed, ()) = future::zip(a.wait_agreement(&key, LIMIT), follow).await;
        assert_eq!(agreed, Ok(Some(Value::new("v5").unwrap())));
    });
}

#[test]
fn a_wait_times_out_although_the_next_node_timer_is_later() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut config = Config::new("a", "127.0.0.1:0".parse().unwrap());
    config.node.interval = Duration::from_mins(1);
    config.seeds = vec![silent.local_addr().unwrap().to_string()];
    let (a, _events) = block_on(spawn(config)).unwrap();
    let (began, limit) = (Instant::now(), Duration::from_millis(30));
    // A node that is still joining has no agreement.
    let key = Key::new("schema").unwrap();
    let late = block_on(a.wait_agreement(&key, limit));
    assert_matches!(late, Err(NoAgreement::NotReady(_)), "{late:?}");
    // Without the wait, it would sleep for seven seconds.
    assert!((limit..Duration::from_secs(5)).contains(&began.elapsed()));
}

#[test]
fn a_wait_without_a_runtime_ends_on_timeout_and_on_shutdown() {
    block_on(async {
        let (a, mut events) = start("a", &[]).await;
        let (b, _b_events) = start("b", &[&a]).await;
        until_up(&mut events, b.read(Node::id)).await;
        let key = Key::new("schema").unwrap();
        set(&a, &key, "v5");
        let limit = Duration::from_millis(30);
        match a.wait_agreement(&key, limit).await {
            Err(NoAgreement::Yet(agreement)) => {
                let apart: Vec<_> = agreement.differing().collect();
                assert_eq!(apart, [b.read(Node::id)]);
            }
            other => panic!("{other:?}"),
        }

        let waits = future::zip(a.wait_agreement(&key, Duration::MAX), a.join());
        let stop = async { a.shutdown() };
        let ((stopped, joined), ()) = future::zip(waits, stop).await;
        assert_eq!(stopped, Err(CommandError::Stopped.into()));
        joined.unwrap();
        assert_eq!(events.find(|_| false).await, None, "the events end");
    });
}

/// The application blocks its executor's only thread for as long as it takes to detect a crash.
#[tokio::test(flavor = "current_thread")]
async fn a_node_whose_executor_is_blocked_is_not_marked_down() {
    let (a, mut events) = start("a", &[]).await;
    let (b, mut b_events) = start("b", &[&a]).await;
    let (c, _c_events) = start("c", &[&a]).await;
    let [a_id, b_id, c_id] = [&a, &b, &c].map(|node| node.read(Node::id));
    until_up(&mut events, b_id).await;
    until_up(&mut b_events, c_id).await;
    let waiting = tokio::spawn(async move { events.find(|event| is_down(event, c_id)).await });
    c.shutdown();

    let status = |of| b.read(|node| node.member(of).map(|member| member.status()));
    let began = Instant::now();
    while status(c_id) != Some(Status::Down) {
        assert!(
            began.elapsed() < LIMIT,
            "the crashed node c was not marked down"
        );
        thread::sleep(Duration::from_millis(2));
    }
    assert_eq!(status(a_id), Some(Status::Up));
    assert!(waiting.await.unwrap().is_some(), "a also detects the crash");
    b.shutdown();
    let received: Vec<_> = b_events.collect().await;
    assert!(
        !received.iter().any(|event| is_down(event, a_id)),
        "{received:?}"
    );
}

fn is_down(event: &Event, wanted: NodeId) -> bool {
    matches!(event, Event::MemberDown { id, .. } if *id == wanted)
}

#[test]
fn a_blocking_handle_can_cross_threads_and_become_async() {
    fn shareable<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Debug>(_: &T) {}
    let config = Config::new("a", "127.0.0.1:0".parse().unwrap());
    let blocking = gossip_mio::spawn(config).unwrap();
    shareable(&blocking);
    let id = blocking.0.id();
    let (handle, mut events) = (Handle::from(blocking.0), Events::from(blocking.1));
    assert_eq!(handle.id(), id);
    assert_matches!(block_on(events.next()), Some(Event::Joined { .. }));
}
