//! Map reads from several threads, and the wall clock on the write path.

use std::panic::catch_unwind;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::channel;
use std::thread;

use gossip_core::hosting::HostedLifecycle;
use gossip_core::{AtomicBatch, Policy};

use super::*;
use crate::api::reads::entries;
use crate::handle::views::map_view::MapView;

/// Turns a deadlock into a failure. A passing test never waits for it.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

fn key(text: &str) -> Key {
    Key::new(text).unwrap()
}

fn get(host: &Host, key: &str) -> Option<String> {
    Some(MapView::new(host).get(key)?.as_str()?.into())
}

fn bootstrapped(clock: ManualClock) -> (Owner, Driver) {
    let mut config = Config::new("a", "10.0.0.1:7946".parse().unwrap());
    config.node.bootstrap = true;
    let network = Box::new(NoNames);
    let (host, _, mut driver) = start(
        &config,
        config.bind,
        [1; 32],
        Arc::new(clock),
        network,
        None,
    )
    .unwrap();
    ELAPSED.set(Duration::from_secs(5));
    turn(&mut driver);
    (host, driver)
}

fn put_expiring(host: &Host, name: &str, ttl: Duration) {
    let put = Command::Put {
        key: key(name),
        value: Value::new("v").unwrap(),
        policy: Policy::LastWriteWins,
        lifetime: Some(ttl),
    };
    host.command(put).unwrap();
}

#[test]
fn a_map_read_completes_while_another_is_in_progress() {
    let (host, _driver) = bootstrapped(CLOCK);
    put_expiring(&host, "k", Duration::from_mins(1));
    let (sender, receiver) = channel();
    thread::scope(|scope| {
        host.read_map(|_| {
            scope.spawn(|| sender.send(get(&host, "k")));
            assert_eq!(receiver.recv_timeout(HANG_TIMEOUT), Ok(Some("v".into())));
        });
    });
}

#[test]
fn a_waiting_writer_goes_before_later_reads() {
    let (host, _driver) = bootstrapped(CLOCK);
    put_at(&host, "k", "old");
    let (host, (leased, has_lease), (resume, resumed)) = (&host, channel(), channel());
    thread::scope(|scope| {
        // The writer is held up at this thread's slot, so the other reader still has its lease.
        let reader = host.read_map(|_| {
            let reader = scope.spawn(move || {
                leased.send(get(host, "k")).unwrap();
                resumed.recv().unwrap();
                assert!(!host.has_lease());
                leased.send(None).unwrap();
                get(host, "k")
            });
            assert_eq!(has_lease.recv_timeout(HANG_TIMEOUT), Ok(Some("old".into())));
            scope.spawn(|| put_at(host, "k", "new"));
            let started = std::time::Instant::now();
            while !host.is_writer_waiting() && started.elapsed() < HANG_TIMEOUT {
                thread::yield_now();
            }
            resume.send(()).unwrap();
            has_lease.recv().unwrap();
            reader
        });
        assert_eq!(reader.join().unwrap().as_deref(), Some("new"));
    });
}

#[test]
fn threads_read_their_own_writes_and_only_whole_batches() {
    let (host, _driver) = bootstrapped(CLOCK);
    let (host, is_done) = (&host, &AtomicBool::new(false));
    let write = |name: &'static str| {
        for n in 0..200 {
            let text = std::format!("{name}{n}");
            let put = |batch: AtomicBatch, name| batch.put(key(name), Value::new(&*text).unwrap());
            let batch = ["pair/a", "pair/b", name]
                .into_iter()
                .fold(AtomicBatch::new(), put);
            host.command(batch.into()).unwrap();
            assert_eq!(get(host, name), Some(text));
        }
    };
    // Every thread has its own manual clock.
    let now = ELAPSED.get();
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_done.load(SeqCst) {
                    let pair = host.read_map(|node| entries(node, "pair/"));
                    assert!(pair.is_empty() || pair[0].1 == pair[1].1, "{pair:?}");
                }
            });
        }
        let writers = ["x", "y"].map(|name| {
            scope.spawn(move || {
                ELAPSED.set(now);
                write(name);
            })
        });
        let results = writers.map(|writer| writer.join());
        is_done.store(true, SeqCst);
        assert!(results.iter().all(Result::is_ok));
    });
}

#[test]
fn a_map_read_hides_an_expired_value_without_the_event_loop() {
    let (host, _driver) = bootstrapped(CLOCK);
    put_expiring(&host, "k", Duration::from_secs(10));
    let written = ELAPSED.get();
    for (seconds, expected) in [(0, Some("v")), (8, Some("v")), (12, None)] {
        ELAPSED.set(written + Duration::from_secs(seconds));
        assert_eq!(get(&host, "k").as_deref(), expected, "after {seconds} s");
    }
}

#[test]
fn the_remaining_ttl_falls_between_the_inputs_of_the_node() {
    let (host, _driver) = bootstrapped(CLOCK);
    put_expiring(&host, "k", Duration::from_secs(10));
    ELAPSED.set(ELAPSED.get() + Duration::from_millis(3));
    assert_eq!(host.ttl(&key("k")), Some(Duration::from_millis(9997)));
}

#[test]
fn a_panic_in_a_read_affects_only_its_caller() {
    let (host, _driver) = bootstrapped(CLOCK);
    put_at(&host, "k", "old");
    assert!(catch_unwind(|| host.read_map(|_| panic!("in a map read"))).is_err());
    assert!(catch_unwind(|| host.read(|_| panic!("in a read"))).is_err());
    assert_eq!(get(&host, "k").as_deref(), Some("old"));
    put_at(&host, "k", "new");
    assert_eq!(get(&host, "k").as_deref(), Some("new"));
}

#[test]
fn text_that_is_not_a_key_has_no_value() {
    let (host, _driver) = bootstrapped(CLOCK);
    put_at(&host, "k", "v");
    for text in ["", "k\0", "k\n", &"k".repeat(100_000)] {
        assert_eq!(get(&host, text), None);
    }
}

#[test]
fn a_write_follows_a_clock_step_within_the_same_millisecond() {
    thread_local! {
        static STEP: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
    let wall = || (CLOCK.wall)() + STEP.get();
    let (host, _driver) = bootstrapped(ManualClock { wall, ..CLOCK });
    for step in [0, 0, 3600] {
        STEP.set(Duration::from_secs(step));
        put_at(&host, "k", "v");
        let stamp = host.read_map(|node| node.get(&key("k")).unwrap().stamp);
        assert_eq!(stamp.time(), wall().into());
    }
}

#[test]
fn calls_that_change_nothing_keep_the_leases() {
    let (host, _driver) = bootstrapped(CLOCK);
    let _subscription = handle(&host).subscribe();
    get(&host, "k");
    assert!(host.is_running() && host.check_ready().is_ok());
    let _ = (
        handle(&host).faults(),
        handle(&host).lag(),
        handle(&host).last_turn(),
    );
    assert!(host.has_lease());
}

#[test]
fn a_read_sees_the_current_time_and_leaves_the_timers_to_the_event_loop() {
    let (host, _driver) = bootstrapped(CLOCK);
    let due = host.read(Node::poll_timeout).unwrap();
    ELAPSED.set(ELAPSED.get() + (due - host.now()));
    assert_eq!(host.read(Node::poll_timeout), Some(due));
    host.read(|node| assert_eq!(node.expiry_time(), node.wall_at(due)));
}

#[test]
fn a_waiting_event_loop_goes_before_later_calls() {
    let (host, mut driver) = bootstrapped(CLOCK);
    for _ in 0..10 {
        let mut state = host.lock();
        state.request_turn();
        thread::scope(|scope| {
            scope.spawn(|| driver.begin_turn());
            let started = std::time::Instant::now();
            while !host.is_event_loop_waiting() && started.elapsed() < HANG_TIMEOUT {
                thread::yield_now();
            }
            drop(state);
            assert!(!host.lock().needs_turn);
        });
    }
}

#[test]
fn a_large_listing_shows_one_instant_although_a_writer_runs_between_its_steps() {
    let (owner, _events, _driver) = joining(None);
    let map = MapView::new(&owner);
    for number in 0..6000 {
        map.put(std::format!("k/{number:04}"), "0").unwrap();
    }
    let is_done = AtomicU32::new(0);
    thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..).take_while(|_| is_done.load(SeqCst) == 0) {
                let value = Value::new(std::format!("{round}")).unwrap();
                let batch = AtomicBatch::new()
                    .put(Key::new("k/0000").unwrap(), value.clone())
                    .put(Key::new("k/5999").unwrap(), value)
                    .delete(Key::new(&std::format!("k/0000-{}", round - 1)).unwrap())
                    .put(
                        Key::new(&std::format!("k/0000-{round}")).unwrap(),
                        Value::default(),
                    );
                owner.command(batch.into()).unwrap();
            }
        });
        while map.get("k/0000").unwrap() == "0" {
            thread::yield_now();
        }
        let listings: Vec<_> = (0..3).map(|_| map.entries("k/")).collect();
        is_done.store(1, SeqCst);
        for listing in listings {
            assert_eq!(listing.len(), 6001);
            assert_eq!(listing[0].1, listing[6000].1);
            assert!(listing.is_sorted_by(|a, b| a.0 < b.0));
        }
    });
}
