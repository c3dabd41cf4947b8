//! The host on a manual clock, with no socket.

mod reads;

mod coalescing;
mod failures;
mod pump;
mod queries;

use std::assert_matches;
use std::cell::Cell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, SystemTime};

use gossip_core::hosting::HostedEvents;
use gossip_core::{CloseError, Command, CommandError, Instant, Key, Node, Value};

use super::watches::prefix_watch::{MAX_KEYS_PER_STEP, PrefixSource};
use crate::host::owner::Owner;
use crate::host::platform::{Network, Storage};
use crate::host::start;
use crate::host::state::Host;
use crate::host::turn::driver::{Driver, Next};
use crate::host::waits::EventStream;
use crate::transport::Datagrams;
use crate::{Answers, Clock, Config, Faults, Handle, SpawnError};

trait PollWith: futures_core::Stream + Unpin {
    fn poll_with(&mut self, waker: &Waker) -> Poll<Option<Self::Item>> {
        std::pin::Pin::new(self).poll_next(&mut Context::from_waker(waker))
    }
}

impl<S: futures_core::Stream + Unpin> PollWith for S {}

thread_local! {
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

#[derive(Debug)]
struct ManualClock {
    monotonic: fn() -> std::time::Instant,
    wall: fn() -> SystemTime,
}

impl Clock for ManualClock {
    fn now(&self) -> std::time::Instant {
        (self.monotonic)()
    }
    fn wall(&self) -> SystemTime {
        (self.wall)()
    }
}

const CLOCK: ManualClock = ManualClock {
    monotonic: || {
        static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
        *ORIGIN + ELAPSED.get()
    },
    wall: || SystemTime::UNIX_EPOCH + Duration::from_hours(490896) + ELAPSED.get(),
};

#[derive(Debug)]
struct NoNames;

impl Network for NoNames {
    fn set_waker(&mut self, _: Waker) {}
    fn set_seeds(&mut self, _: &[String]) -> Result<(), SpawnError> {
        Ok(())
    }
    fn poll_seeds(&mut self, _: Instant, _: &mut Node, _: &mut Faults) -> Option<Instant> {
        None
    }
    fn outgoing(&self, to: SocketAddr) -> SocketAddr {
        to
    }
    fn incoming(&self, from: SocketAddr) -> SocketAddr {
        from
    }
}

/// A store whose commits fail. `on_close` runs while it is being closed.
#[derive(Debug, Default)]
struct FullDisk {
    on_close: Arc<Mutex<Option<Waker>>>,
    catch_ups: Arc<AtomicU32>,
}

impl Storage for FullDisk {
    fn take_records(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        Vec::new()
    }
    fn follow(&self, _: &mut Node) -> Option<Duration> {
        None
    }
    fn catch_up(&self, _: &mut Node) -> u64 {
        self.catch_ups.fetch_add(1, SeqCst);
        1
    }
    fn wait(&self, _: u64, _: Duration) -> Option<()> {
        None
    }
    fn poll_stored(&self, _: &Context<'_>, _: u64) -> Poll<Option<()>> {
        Poll::Pending
    }
    fn failure(&self) -> Option<String> {
        Some("disk full".into())
    }
    fn close(&self) -> Result<(), CloseError> {
        if let Some(waker) = self.on_close.lock().unwrap().take() {
            waker.wake();
        }
        Err(CloseError::Commit("disk full".into()))
    }
}

/// A node whose seed never answers. It stays in the joining state, in which it emits no events and
/// reports no agreement.
fn joining(store: Option<Box<dyn Storage>>) -> (Owner, EventStream, Driver) {
    let mut config = Config::new("a", "10.0.0.1:7946".parse().unwrap());
    config.node.seeds = vec!["10.0.0.2:7946".parse().unwrap()];
    config.node.interval = Duration::from_mins(1);
    start(
        &config,
        config.bind,
        [1; 32],
        Arc::new(CLOCK),
        Box::new(NoNames),
        store,
    )
    .unwrap()
}

fn handle(owner: &Owner) -> Handle {
    Handle {
        owner: owner.clone(),
        tls: None,
        calls: Arc::default(),
        _keeper: Arc::new(()),
    }
}

fn turn(driver: &mut Driver) -> Next {
    driver.begin_turn();
    driver.poll_transmit(&mut Datagrams::new());
    driver.end_turn()
}

/// A waker that counts its wake-ups, and panics if it is woken or dropped under the lock.
struct Probe(Host, Arc<AtomicU32>);

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        assert!(!self.0.is_locked(), "woken under the lock");
        self.1.fetch_add(1, SeqCst);
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        assert!(!self.0.is_locked(), "dropped under the lock");
    }
}

/// A new waker each time, so that the host holds the last reference to it.
fn probe(host: &Host, wakeups: &Arc<AtomicU32>) -> Waker {
    Arc::new(Probe(host.clone(), Arc::clone(wakeups))).into()
}

fn poll<F: Future>(future: std::pin::Pin<&mut F>, waker: Waker) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(&waker))
}

fn put() -> Command {
    Command::put(Key::new("key").unwrap(), Value::default())
}

#[test]
fn a_burst_of_commands_wakes_the_loop_once_and_none_is_missed() {
    let (host, _events, mut driver) = joining(None);
    let wakeups = Arc::default();
    turn(&mut driver);
    assert!(driver.poll_work(&probe(&host, &wakeups)).is_pending());
    for _ in 0..3 {
        host.command(put()).unwrap();
    }
    assert_eq!(wakeups.load(SeqCst), 1);

    // This command arrives after the loop has drained the node's datagrams.
    driver.begin_turn();
    host.command(put()).unwrap();
    driver.end_turn();
    assert!(driver.poll_work(&probe(&host, &wakeups)).is_ready());
}

#[test]
fn cancelled_waits_leave_no_waker_and_no_deadline() {
    let (host, mut events, mut driver) = joining(None);
    let (key, wakeups) = (Key::new("schema").unwrap(), Arc::default());
    let idle = turn(&mut driver);
    {
        let wait = host.begin_agreement(&key).unwrap();
        let mut agreed = pin!(host.timeout(Duration::from_nanos(1), wait.reached()));
        let handle = handle(&host);
        let mut joined = pin!(handle.join());
        for _ in 0..2 {
            assert!(poll(agreed.as_mut(), probe(&host, &wakeups)).is_pending());
            assert!(poll(joined.as_mut(), probe(&host, &wakeups)).is_pending());
            let waker = probe(&host, &wakeups);
            assert!(events.poll_next(&Context::from_waker(&waker)).is_pending());
        }
        assert_eq!(host.lock().waiters.len(), 4);
    }
    drop(events);
    assert_eq!(host.lock().waiters.len(), 0);
    assert_eq!((turn(&mut driver), wakeups.load(SeqCst)), (idle, 0));
}

#[test]
fn a_stalled_task_is_woken_once_for_its_deadline() {
    let (host, _events, mut driver) = joining(None);
    let (timeout, wakeups) = (Duration::from_millis(1), Arc::default());
    turn(&mut driver);
    let mut never = pin!(host.timeout(timeout, std::future::pending::<()>()));
    assert!(poll(never.as_mut(), probe(&host, &wakeups)).is_pending());
    assert!(driver.poll_work(Waker::noop()).is_ready());
    assert_eq!(turn(&mut driver), Next::Wait(Some(timeout)));
    assert_eq!(wakeups.load(SeqCst), 0);

    ELAPSED.set(ELAPSED.get() + timeout);
    for _ in 0..2 {
        assert_ne!(turn(&mut driver), Next::Wait(Some(Duration::ZERO)));
        assert_eq!(wakeups.load(SeqCst), 1);
    }
    assert_eq!(poll(never, probe(&host, &wakeups)), Poll::Ready(None));
}

#[test]
fn a_flush_that_can_never_succeed_ends_with_the_node() {
    let (host, _events, driver) = joining(Some(Box::new(FullDisk::default())));
    let (store, batch) = host.begin_flush().unwrap();
    let stored = std::future::poll_fn(|cx| store.poll_stored(cx, batch));
    let mut flush = pin!(host.timeout(Duration::from_secs(1), stored));
    let wakeups = Arc::default();
    assert!(poll(flush.as_mut(), probe(&host, &wakeups)).is_pending());
    driver.finish(Ok(()));
    assert_eq!(wakeups.load(SeqCst), 1);
    assert_eq!(poll(flush, probe(&host, &wakeups)), Poll::Ready(None));
    assert!(handle(&host).faults().store.unwrap().ends_with("disk full"));
}

#[test]
fn timers_expire_by_deadline_and_only_an_earlier_one_requests_a_turn() {
    let (host, _events, mut driver) = joining(None);
    let step = Duration::from_micros(1);
    turn(&mut driver);
    let timers = [(2, true), (3, false), (1, true)].map(|(steps, is_earliest)| {
        let mut timer = Box::pin(host.timeout(step * steps, std::future::pending::<()>()));
        let wakeups = Arc::default();
        assert!(poll(timer.as_mut(), probe(&host, &wakeups)).is_pending());
        assert_eq!(driver.poll_work(Waker::noop()).is_ready(), is_earliest);
        turn(&mut driver);
        (timer, wakeups)
    });
    for expected in [[0, 0, 1], [1, 0, 1], [1, 1, 1]] {
        assert_eq!(turn(&mut driver), Next::Wait(Some(step)));
        ELAPSED.set(ELAPSED.get() + step);
        turn(&mut driver);
        assert_eq!(timers.each_ref().map(|it| it.1.load(SeqCst)), expected);
    }
}

#[test]
fn a_replication_wait_is_woken_only_for_its_result() {
    let (host, _events, mut driver) = joining(None);
    let (wait, wakeups) = (host.begin_replication(1).unwrap(), Arc::default());
    let mut reached = pin!(wait.reached());
    assert!(poll(reached.as_mut(), probe(&host, &wakeups)).is_pending());
    turn(&mut driver);
    assert_eq!(wakeups.load(SeqCst), 0);
    handle(&host).shutdown();
    assert_eq!(wakeups.load(SeqCst), 1);
    assert!(poll(reached, probe(&host, &wakeups)).is_ready());
}

#[test]
fn no_write_is_accepted_after_the_last_batch() {
    struct Writer(Host, AtomicU64);
    impl Wake for Writer {
        fn wake(self: Arc<Self>) {
            assert_eq!(self.0.command(put()), Err(CommandError::Stopped));
            self.1.fetch_add(1, SeqCst);
        }
    }
    let store = FullDisk::default();
    let on_close = Arc::clone(&store.on_close);
    let (host, _events, driver) = joining(Some(Box::new(store)));
    let writer = Arc::new(Writer(Host::clone(&host), AtomicU64::new(0)));
    *on_close.lock().unwrap() = Some(Arc::clone(&writer).into());
    driver.finish(Err(ErrorKind::NotConnected.into()));
    assert_eq!(writer.1.load(SeqCst), 1);
}

#[test]
fn a_dropped_event_loop_hands_the_last_writes_to_the_store() {
    let store = FullDisk::default();
    let catch_ups = Arc::clone(&store.catch_ups);
    let (host, _events, driver) = joining(Some(Box::new(store)));
    host.command(put()).unwrap();
    let before = catch_ups.load(SeqCst);
    drop(driver);
    assert_eq!(catch_ups.load(SeqCst), before + 1);
}

#[test]
fn a_dropped_event_loop_ends_every_wait() {
    let (host, mut events, mut driver) = joining(None);
    let wakeups = Arc::default();
    let handle = handle(&host);
    let mut joined = pin!(handle.join());
    assert!(poll(joined.as_mut(), probe(&host, &wakeups)).is_pending());
    turn(&mut driver);
    assert_eq!(wakeups.load(SeqCst), 0);
    drop(driver);
    assert_eq!(wakeups.load(SeqCst), 1);
    assert_matches!(poll(joined, probe(&host, &wakeups)), Poll::Ready(Err(_)));
    assert_eq!(
        events.poll_next(&Context::from_waker(Waker::noop())),
        Poll::Ready(None)
    );
}

#[test]
fn a_node_without_peers_leaves_without_waiting_when_its_last_owner_is_dropped() {
    let (owner, events, mut driver) = joining(None);
    let host = Host::clone(&owner);
    drop(owner);
    assert_matches!(turn(&mut driver), Next::Wait(_));
    drop(events);
    // One turn for each push of the status.
    for _ in 0..3 {
        assert_eq!(turn(&mut driver), Next::Wait(Some(Duration::ZERO)));
    }
    assert_eq!(turn(&mut driver), Next::Exit);
    assert_eq!(host.read(Node::standing), gossip_core::Standing::Left);
}

#[test]
fn a_node_that_is_dropped_with_writes_waits_briefly_for_its_seeds() {
    let (owner, events, mut driver) = joining(None);
    owner.command(put()).unwrap();
    drop((owner, events));
    let mut turns = std::iter::repeat_with(|| turn(&mut driver));
    let next = turns.find(|it| *it != Next::Wait(Some(Duration::ZERO)));
    let limit = Duration::from_millis(500);
    assert_matches!(next, Some(Next::Wait(Some(wait))) if wait <= limit);
}

/// A watch that does not wait for the map, which a joining node lacks.
fn watch_unsynced(host: &Host, prefix: &str) -> PrefixSource {
    let mut watch = host.watch_prefix(prefix);
    watch.has_begun = true;
    watch
}

fn put_at(host: &Host, key: &str, value: &str) {
    let put = Command::put(Key::new(key).unwrap(), Value::new(value).unwrap());
    host.command(put).unwrap();
}

#[test]
fn a_snapshot_is_read_in_steps_and_includes_the_writes_between_them() {
    let (host, _events, _driver) = joining(None);
    for n in 0..=MAX_KEYS_PER_STEP {
        put_at(&host, &std::format!("k{n:04}"), "old");
    }
    let (mut watch, wakeups) = (watch_unsynced(&host, "k"), Arc::default());
    assert!(watch.poll_next(&probe(&host, &wakeups)).is_pending());
    assert_eq!(wakeups.load(SeqCst), 1, "the next step is scheduled");
    put_at(&host, "k0000", "new");
    put_at(&host, "k", "new");
    handle(&host).delete(Key::new("k0001").unwrap()).unwrap();
    let entries = host.read(|node| crate::api::reads::entries(node, "k"));
    let snapshot = crate::api::items::MapUpdate::Snapshot(entries.into_iter().collect());
    assert_eq!(watch.poll_next(Waker::noop()), Poll::Ready(Some(snapshot)));
    assert!(watch.poll_next(Waker::noop()).is_pending());
}

#[test]
fn prefix_deletion_waits_for_the_event_loop_and_overtakes_a_faster_writer() {
    let (host, _events, mut driver) = joining(None);
    let mut written = 0;
    let mut write = |count| {
        (written..written + count).for_each(|n| put_at(&host, &std::format!("k{n:06}"), "v"));
        written += count;
    };
    write(600);
    let (mut deletion, wakeups) = (pin!(host.delete_held_prefix("k")), Arc::default());
    let deleted = (1..10).find_map(|pages| {
        if let Poll::Ready(deleted) = poll(deletion.as_mut(), probe(&host, &wakeups)) {
            return Some(deleted);
        }
        assert_eq!(wakeups.load(SeqCst), pages - 1);
        turn(&mut driver);
        assert_eq!(wakeups.load(SeqCst), pages);
        write(600);
        None
    });
    assert_eq!(deleted, Some(Ok(written)));
    assert_eq!(host.read(|node| node.entries("k").count()), 0);
}

#[test]
fn watches_are_woken_only_by_changes_of_their_view() {
    let (host, _events, mut driver) = joining(None);
    let set = |key, value| {
        let (key, value) = (Key::new(key).unwrap(), Value::new(value).unwrap());
        host.command(Command::Set { key, value }).unwrap();
    };
    let filter = crate::api::items::MemberFilter::all().attribute("role", "db");
    let (mut members, mut keys) = (
        handle(&host).watch_members_where(filter),
        watch_unsynced(&host, "w/"),
    );
    let wakeups = Arc::default();
    for is_first in [true, false] {
        assert_eq!(
            members.poll_with(&probe(&host, &wakeups)).is_ready(),
            is_first
        );
        assert_eq!(keys.poll_next(&probe(&host, &wakeups)).is_ready(), is_first);
    }
    set("role", "web");
    put_at(&host, "x/1", "v");
    turn(&mut driver);
    assert_eq!(wakeups.load(SeqCst), 0);
    set("role", "db");
    put_at(&host, "w/1", "v");
    turn(&mut driver);
    assert_eq!(wakeups.load(SeqCst), 2);
}

#[test]
fn a_prefix_watch_overtakes_a_writer_of_large_values() {
    let mut config = Config::new("a", "10.0.0.1:7946".parse().unwrap());
    config.node.bootstrap = true;
    let network = Box::new(NoNames);
    let (host, _events, mut driver) = start(
        &config,
        config.bind,
        [1; 32],
        Arc::new(CLOCK),
        network,
        None,
    )
    .unwrap();
    ELAPSED.set(Duration::from_secs(5));
    turn(&mut driver);
    let (mut watch, wakeups) = (host.watch_prefix("k"), Arc::default());
    assert!(watch.poll_next(Waker::noop()).is_ready());
    let is_delivered = (0..8).any(|round| {
        for key in ["k1", "k2", "k3"] {
            let value = Value::new(vec![round; gossip_core::MAX_MAP_VALUE]).unwrap();
            host.command(Command::put(Key::new(key).unwrap(), value))
                .unwrap();
        }
        watch.poll_next(&probe(&host, &wakeups)).is_ready()
    });
    assert!(is_delivered);
}

#[test]
fn events_are_diverted_only_while_a_consumer_exists() {
    let (host, mut events, _driver) = joining(None);
    let (mut subscription, wakeups) = (handle(&host).subscribe(), Arc::default());
    assert!(subscription.poll_with(&probe(&host, &wakeups)).is_pending());
    host.command(put()).unwrap();
    assert_eq!(wakeups.load(SeqCst), 1);
    let event = events.poll_next(&Context::from_waker(Waker::noop()));
    assert!(event.is_ready());
    assert_eq!(subscription.poll_with(Waker::noop()), event);
    drop(subscription);
    assert!(!host.read(Node::is_diverting));
}

/// Polls the events once, which makes them a consumer.
fn once_read(mut events: EventStream) -> EventStream {
    let _ = events.poll_next(&Context::from_waker(Waker::noop()));
    events
}

fn send_to_self(host: &Owner, topic: &str) -> bool {
    handle(host)
        .send(host.read(Node::id), topic, Vec::new())
        .is_ok()
}

#[test]
fn the_unread_messages_of_dropped_receivers_are_bounded() {
    for keeps_events in [true, false] {
        let (host, events, _driver) = joining(None);
        let _events = keeps_events.then_some(once_read(events));
        let topics = ["reply/0", "reply/1", "reply/2", "reply/3"];
        for topic in topics {
            let _receiver = handle(&host).messages(topic).unwrap();
            assert!((0..1000).all(|_| send_to_self(&host, topic)));
        }
        let unread = topics.map(|topic| {
            let mut receiver = handle(&host).messages(topic).unwrap();
            (0..)
                .take_while(|_| receiver.poll_with(Waker::noop()).is_ready())
                .count()
        });
        let expected = match keeps_events {
            true => [1000, 1000, 48, 0],
            false => [0, 48, 1000, 1000],
        };
        assert_eq!(unread, expected);
        assert_eq!(host.read(|node| node.metrics().messages_refused), 1952);
    }
}

#[test]
fn without_events_only_topics_with_a_receiver_are_accepted() {
    let (host, events, _driver) = joining(None);
    assert!(!send_to_self(&host, "job"));
    let events = once_read(events);
    assert!(send_to_self(&host, "job"));
    drop(events);
    assert!(!send_to_self(&host, "job"));
    let mut receiver = handle(&host).messages("job").unwrap();
    assert!(receiver.poll_with(Waker::noop()).is_ready());
    assert!(send_to_self(&host, "job"));
}

#[test]
fn without_events_outcomes_do_not_accumulate() {
    let (host, events, _driver) = joining(None);
    drop(events);
    let _receiver = handle(&host).messages("job").unwrap();
    let (id, topic) = (gossip_core::MessageId(1), Key::new("job").unwrap());
    let to = host.read(Node::id);
    let send = Command::send_acked(id, to, topic, Value::default(), Duration::from_mins(1));
    host.command(send).unwrap();
    while let Some(event) = host.lock().node.poll_event() {
        assert!(!matches!(
            event,
            gossip_core::Event::MessageDelivered { .. }
        ));
    }
}
