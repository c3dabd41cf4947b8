//! Requests through a handle while a member fails, leaves or is overloaded.

#[path = "../../benches/overload/load.rs"]
mod load;

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use conformance::service::Simulation;
use conformance::testkit::{MILLI, SECOND};
use futures_lite::StreamExt;
use futures_lite::future::{block_on, poll_once, zip};
use gossip_net::{CommandError, Handle, NodeId, RequestError};

async fn serve(node: Handle) {
    let requests = node.queries("echo").unwrap();
    let requests = requests.filter(|it| it.payload != "stall");
    requests
        .for_each(|it| node.answer(it.token, "ok").unwrap())
        .await;
}

#[test]
#[ignore = "long"]
fn a_crashed_or_stalled_member_fails_no_request_to_the_others() {
    for is_crashed in [true, false] {
        let mut cluster = Simulation::of(3).start(serve);
        cluster.pass(10 * SECOND);
        let ids = [0, 1, 2].map(|node| cluster.handle(node).id());
        if is_crashed {
            cluster.crash(2);
        }
        let (answered, failed) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        for (to, payload) in ids.into_iter().zip(["", "", "stall"]).cycle().take(1200) {
            let node = cluster.handle(0);
            let (answered, failed) = (Rc::clone(&answered), Rc::clone(&failed));
            cluster.spawn(0, async move {
                match node.request(to, "echo", payload, 5 * SECOND).await {
                    Ok(_) => answered.set(answered.get() + 1),
                    Err(_) => failed.set(failed.get() + 1),
                }
            });
            cluster.pass(MILLI);
        }
        cluster.pass(200 * MILLI);
        assert_eq!((answered.get(), failed.get()), (800, 0));
        cluster.pass(5 * SECOND);
        assert_eq!(failed.get(), 400);
    }
}

fn second_poll<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    assert!(
        block_on(poll_once(&mut future)).is_none(),
        "it did not yield"
    );
    block_on(poll_once(future)).unwrap()
}

#[test]
fn a_refused_request_or_message_yields_once() {
    let mut cluster = Simulation::of(1).start(serve);
    let (node, stranger) = (cluster.handle(0), NodeId::from(1));
    cluster.until(30 * SECOND, |_| node.readiness().is_ready());
    for (to, error) in [
        (stranger, RequestError::NotUp),
        (node.id(), RequestError::Refused),
    ] {
        assert_eq!(
            second_poll(node.request(to, "unserved", "", SECOND)),
            Err(error)
        );
    }
    assert!(second_poll(node.send_acked(stranger, "unserved", "", SECOND)).is_err());
}

#[test]
#[ignore = "long"]
fn an_overloaded_handler_keeps_answering() {
    let answered = load::goodput(2 * load::CAPACITY, 2, 2);
    assert!(answered >= 0.8 * f64::from(load::CAPACITY), "{answered}");
}

#[test]
#[ignore = "long"]
fn a_stalled_handler_recovers_although_clients_retry() {
    let stall = 5 * SECOND;
    let calls = load::Load {
        rate: 90,
        seconds: 15,
        attempts: 2,
        stall,
    }
    .run();
    let (last_failure, _) = calls.iter().rfind(|(_, is_answered)| !is_answered).unwrap();
    // A handler that works on expired requests never catches up, so calls fail until the end.
    assert!(*last_failure <= stall + 5 * SECOND, "{last_failure:?}");
}

#[test]
fn a_request_that_outlasts_draining_fails_with_a_local_error() {
    let mut cluster = Simulation::of(2).start(serve);
    cluster.until(60 * SECOND, Simulation::is_converged);
    let (server, node) = (cluster.handle(0).id(), cluster.handle(1));
    let [short, long] = [1, 60].map(|it| node.request(server, "echo", "stall", it * SECOND));
    let ((short, long), left) =
        cluster.block_on(20 * SECOND, zip(zip(short, long), node.leave_and_wait()));
    assert_eq!(short, Err(RequestError::TimedOut));
    assert_eq!(long, Err(RequestError::Interrupted(CommandError::Left)));
    left.unwrap();
}

#[test]
fn a_stream_yields_in_virtual_time_but_a_blocking_watch_does_not() {
    let mut cluster = Simulation::of(1).start(serve);
    cluster.until(60 * SECOND, Simulation::is_converged);
    let node = cluster.handle(0);
    let mut stream = node.map().watch_prefix("");
    let mut blocking = node.map().watch_prefix("").into_iter();
    let mut drained = node.map().watch_prefix("");
    let mut timed = node.map().watch_prefix("");
    let mut no_op = Context::from_waker(Waker::noop());
    let yields = (0..300).filter(|step| {
        node.map().put("step", format!("{step}")).unwrap();
        blocking.next_timeout(std::time::Duration::ZERO).unwrap();
        assert!(drained.poll_next(&mut no_op).is_ready());
        assert!(block_on(node.timeout(std::time::Duration::ZERO, timed.next())).is_some());
        block_on(poll_once(stream.next())).is_none()
    });
    assert_eq!(yields.collect::<Vec<_>>(), [128, 257]);
}
