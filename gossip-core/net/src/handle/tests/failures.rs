//! How a node ends after a panic, and after its last owner is dropped.

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};

use gossip_core::{HandOver, Standing};

use super::*;

#[test]
fn a_panic_during_a_command_stops_the_node() {
    thread_local! {
        static IS_BROKEN: Cell<bool> = const { Cell::new(false) };
    }
    let wall = || {
        assert!(!IS_BROKEN.take(), "under the lock");
        (CLOCK.wall)()
    };
    let config = Config::new("a", "10.0.0.1:7946".parse().unwrap());
    let (clock, network) = (Arc::new(ManualClock { wall, ..CLOCK }), Box::new(NoNames));
    let (host, _, mut driver) = start(&config, config.bind, [1; 32], clock, network, None).unwrap();
    let wakeups = Arc::default();
    turn(&mut driver);
    assert!(driver.poll_work(&probe(&host, &wakeups)).is_pending());
    IS_BROKEN.set(true);
    assert!(catch_unwind(|| host.command(put())).is_err());
    assert_eq!(wakeups.load(SeqCst), 1);
    assert_eq!(host.command(put()), Err(CommandError::Stopped));
    assert_eq!(turn(&mut driver), Next::Exit);
    driver.finish(Ok(()));
    let joined = poll(pin!(handle(&host).join()), Waker::noop().clone());
    assert_matches!(joined, Poll::Ready(Err(_)));
}

#[test]
fn a_consumer_that_is_dropped_by_an_unrelated_panic_does_not_stop_the_node() {
    let (host, _events, _driver) = joining(None);
    let task = || {
        let _subscription = handle(&host).subscribe();
        panic!("in the application");
    };
    assert!(catch_unwind(task).is_err());
    assert!(host.is_running());
}

#[test]
fn a_consumer_that_is_dropped_inside_a_view_ends_after_it() {
    for panics in [false, true] {
        let (host, events, _driver) = joining(None);
        let node = handle(&host);
        let consumers = (
            events,
            node.serve("topic").unwrap(),
            node.messages("topic").unwrap(),
            node.subscribe(),
            node.watch_members(),
            node.map().watch_prefix(""),
        );
        let offers = || node.member(node.id()).unwrap().attributes.len();
        assert_eq!(offers(), 1);
        let view = move |_: &Node| {
            let _consumers = consumers;
            assert!(!panics, "in the application");
        };
        let outcome = catch_unwind(AssertUnwindSafe(|| node.read(view)));
        assert_eq!(outcome.is_err(), panics);
        assert!(host.is_running());
        assert_eq!(offers(), 0);
    }
}

#[test]
fn a_job_whose_seed_does_not_answer_reports_its_unsent_write() {
    for has_written in [false, true] {
        let (owner, events, mut driver) = joining(None);
        let host = Host::clone(&owner);
        if has_written {
            owner.command(put()).unwrap();
        }
        drop((owner, events));
        while let Next::Wait(timeout) = turn(&mut driver) {
            ELAPSED.set(ELAPSED.get() + timeout.unwrap());
        }
        let is_incomplete = matches!(host.read(Node::hand_over), Some(HandOver::Incomplete(_)));
        assert_eq!(is_incomplete, has_written);
    }
}

#[test]
fn a_leave_finishes_after_the_last_owner_is_dropped() {
    let (owner, events, mut driver) = joining(None);
    let host = Host::clone(&owner);
    owner.command(Command::Leave).unwrap();
    drop((owner, events));
    while let Next::Wait(timeout) = turn(&mut driver) {
        ELAPSED.set(ELAPSED.get() + timeout.unwrap());
    }
    assert_eq!(host.read(Node::standing), Standing::Left);
    assert!(driver.is_running(), "the last datagrams are still sent");
}

#[test]
fn a_node_with_bootstrap_waits_for_a_silent_seed_only_as_long_as_a_join() {
    let mut config = Config::new("a", "10.0.0.1:7946".parse().unwrap());
    config.node.seeds = vec!["10.0.0.2:7946".parse().unwrap()];
    config.node.bootstrap = true;
    let (clock, network) = (Arc::new(CLOCK), Box::new(NoNames));
    let (host, _, mut driver) = start(&config, config.bind, [1; 32], clock, network, None).unwrap();
    let began = ELAPSED.get();
    host.command(put()).unwrap();
    host.command(Command::Leave).unwrap();
    while host.read(Node::hand_over).is_none() {
        if let Next::Wait(timeout) = turn(&mut driver) {
            ELAPSED.set(ELAPSED.get() + timeout.unwrap());
        }
    }
    assert_eq!(host.read(Node::hand_over), Some(HandOver::NoPeer));
    assert_eq!((ELAPSED.get().saturating_sub(began)).as_secs(), 3);
}
