//! Each way in which a run fails, and what its report says.

use core::cell::Cell;
use core::future::pending;
use std::sync::{Arc, Mutex};

use super::*;
use crate::corpus;
use crate::report::capture;
use crate::testkit::{MILLI, SECOND};

/// Two nodes, and a client on the second with the byte 9.
pub(super) const ONE_CLIENT: [u8; 6] = [0, 1, 0, 0, 1, 9];

pub(super) async fn idle(_: Handle) {}

pub(super) fn pair() -> Options {
    Simulation::of(2).settle_timeout(3 * SECOND)
}

#[track_caller]
pub(super) fn assert_fails<T>(parts: &[&str], test: impl FnOnce() -> T) -> String {
    let failure = capture(None, || drop(test())).failure;
    let report = failure.expect("the test fails").to_string();
    for part in parts {
        assert!(report.contains(part), "no {part:?} in: {report}");
    }
    report
}

#[test]
fn a_hung_client_fails_the_run() {
    let test = || fuzz(&ONE_CLIENT, pair(), idle, |_, _| pending());
    assert_fails(&["client 1 on n1 hangs"], test);
}

#[test]
fn a_cluster_that_does_not_form_fails_the_run() {
    let options = pair().each(|_, config| config.expect = 3);
    let test = || fuzz(&[], options, idle, |_, _| async {});
    assert_fails(&["did not form within 3s: n0 is not ready"], test);
}

#[test]
fn an_endless_conflict_fails_the_run_unless_it_is_declared() {
    let service = |node: Handle| async move {
        while node.sleep(50 * MILLI).await.is_ok() {
            if node.map().get("go").is_some() {
                node.map().counter("ticks").increment(1).unwrap();
                node.map().put("leader", node.name().as_str()).unwrap();
            }
        }
    };
    let client = |node: Handle, _| async move { node.map().put("go", "").unwrap() };
    let test = |options| fuzz(&ONE_CLIENT, options, service, client);
    let parts = [
        "did not converge",
        "the key \"leader\"",
        "continuous_writes",
    ];
    assert_fails(&parts, || test(pair()));
    test(pair().continuous_writes());
}

#[test]
fn a_node_that_waits_for_lost_keys_does_not_fail_the_run() {
    // After some writes n0 restarts, and 20 ms later n1 does, from which n0 is syncing.
    let steps =
        corpus::parse("aa112be9926b0b6da131ca2296b31b39f2686b67ca4ef0be22f4422f3796").unwrap();
    let has_given_up = |seed: u8| {
        let input = [&[0, seed, 255], &steps[0].bytes[..]].concat();
        let client = |node: Handle, byte| async move {
            node.map().put("k", [byte]).unwrap();
            node.set("k", [byte]).unwrap();
        };
        let options = pair().settle_timeout(10 * SECOND);
        let run = capture(None, || drop(fuzz(&input, options, idle, client)));
        assert!(run.failure.is_none(), "{}", run.timeline);
        run.timeline.to_string().contains("MarkSynced")
    };
    assert!((20..=255).any(has_given_up));
}

#[test]
fn a_cluster_has_not_converged_while_attributes_differ() {
    let mut cluster = pair().start(idle);
    cluster.until(10 * SECOND, Simulation::is_converged);
    cluster.handle(0).set("role", "worker").unwrap();
    assert!(!cluster.is_converged());
    cluster.until(10 * SECOND, Simulation::is_converged);
}

#[test]
fn a_buffered_disk_loses_exactly_what_was_not_flushed() {
    for seed in 0..10 {
        let mut cluster = Simulation::of(1).seed(seed).buffered_disks().start(idle);
        let node = cluster.handle(0);
        node.map().put("flushed", "").unwrap();
        node.host().begin_flush().unwrap();
        for _ in 0..100 {
            node.map().counter("buffered").increment(1).unwrap();
            cluster.pass(100 * MILLI);
        }
        cluster.restart(0);
        cluster.handle(0).map().put("closed", "").unwrap();
        cluster.handle(0).shutdown();
        cluster.pass(SECOND);
        cluster.restart(0);
        let is_kept = |key| cluster.handle(0).map().get(key).is_some();
        assert_eq!(
            ["flushed", "buffered", "closed"].map(is_kept),
            [true, false, true]
        );
    }
}

#[test]
fn a_report_has_the_shrunk_timeline_and_an_input_that_replays_it() {
    let test = |input: &[u8]| {
        let client = |node: Handle, _| async move {
            note(format!("put: {:?}", node.map().put("key", "1")));
        };
        let cluster = fuzz(input, Simulation::of(2), idle, client);
        assert!(cluster.handle(0).map().get("key").is_none(), "planted");
    };
    let input = [&ONE_CLIENT[..], &[3, 2, 7, 0, 2]].concat();
    let parts = [
        "from 3 steps to 1",
        "n0  sees n1 up",
        "> n1  put: Ok(())",
        "n0  map: key = \"1\"",
    ];
    let report = assert_fails(&parts, || explain(&input, test));
    let digits = report.split_once("REPLAY=").unwrap().1.split(' ').next();
    assert_eq!(corpus::parse(digits.unwrap()).unwrap()[0].bytes, ONE_CLIENT);
}

#[test]
fn a_run_that_sends_other_datagrams_when_repeated_fails() {
    let runs = Cell::new(0);
    let test = |_: &[u8]| {
        let mut cluster = pair().start(idle);
        cluster.pass(2 * SECOND);
        cluster.handle(1).set("run", [runs.replace(1)]).unwrap();
        cluster.pass(SECOND);
    };
    assert_fails(&["n1 sends a different datagram at 2."], || {
        explore(1, test)
    });
}

#[test]
fn select_repeats_only_if_it_is_biased() {
    let unbiased = |_| async {
        for _ in 0..64 {
            note(tokio::select! { () = async {} => 1, () = async {} => 2 });
        }
    };
    let biased = |_| async {
        note(tokio::select! { biased; () = async {} => 1, () = async {} => 2 });
    };
    assert_repeats(|| Simulation::of(1).start(biased).pass(MILLI));
    let test = || assert_repeats(|| Simulation::of(1).start(unbiased).pass(MILLI));
    assert_fails(&["differs when it is repeated", "`biased;`"], test);
}

#[tokio::test]
async fn a_surrounding_tokio_runtime_is_refused_when_exploring() {
    assert_fails(&["replace #[tokio::test] with #[test]"], || {
        explore(1, |_| drop(pair().start(idle)));
    });
}

#[tokio::test]
async fn channels_work_inside_a_tokio_runtime() {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    pair().start(idle).block_on(SECOND, async move {
        for number in 0..600 {
            sender.send(number).await.unwrap();
            assert_eq!(receiver.recv().await, Some(number));
        }
    });
}

#[test]
fn tokio_timers_and_tasks_fail_with_their_replacements() {
    let sleep = |_| async { tokio::time::sleep(SECOND).await };
    assert_fails(&["Handle::sleep"], || pair().start(sleep).pass(SECOND));
    let spawn = async { tokio::spawn(async {}).await };
    assert_fails(&["tokio::join!"], || {
        pair().start(idle).block_on(SECOND, spawn)
    });
}

#[test]
fn log_records_have_the_node_and_the_virtual_time_and_a_crash_logs_no_error() {
    struct Log(Arc<Mutex<Vec<u8>>>);
    impl std::io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let bytes = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&bytes);
    let logger = tracing_subscriber::fmt().with_ansi(false);
    let logger = logger.with_writer(move || Log(Arc::clone(&shared)));
    let simulate = || {
        let mut cluster = pair().start(|node| async move {
            node.sleep(1500 * MILLI).await.unwrap();
            tracing::info!(target: "app", "awake");
        });
        cluster.pass(2 * SECOND);
        cluster
    };
    tracing::subscriber::with_default(logger.finish(), || {
        // A parallel test without a subscriber reaches the call sites first.
        let parallel = std::thread::spawn(move || std::mem::forget(simulate()));
        parallel.join().unwrap();
        simulate().crash(0);
    });
    let log = String::from_utf8(bytes.lock().unwrap().clone()).unwrap();
    assert!(
        log.contains("sim{node=n1 time=1.500000}: app: awake"),
        "{log}"
    );
    assert!(!log.contains("ERROR"), "{log}");
}

#[test]
fn the_mutator_varies_an_input_within_its_size_limit() {
    let (mut data, mut size, mut seen) = ([0; 200], 0, std::collections::BTreeSet::new());
    for (seed, max_size) in (0..).zip((0..200).rev()) {
        size = mutate(&mut data, size, max_size, seed);
        assert!(size <= max_size);
        seen.insert(data[..size].to_vec());
    }
    assert!(seen.len() > 150);
}
