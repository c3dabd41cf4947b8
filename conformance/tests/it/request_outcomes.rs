//! What the result of a request says about whether it was served.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use conformance::service::{Options, Simulation};
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{MILLI, SECOND, hosts};
use futures_lite::StreamExt;
use gossip_core::MAX_QUERIES;
use gossip_net::{Handle, RequestError, Targets, Value};

type Outcome = Result<Value, RequestError>;

/// A server on node 0, and a client on node 1. Each request has its number as the payload.
struct Pair {
    cluster: Simulation,
    /// The requests that any process of the server has read, in order.
    served: Rc<RefCell<Vec<usize>>>,
    results: Rc<RefCell<Vec<Option<Outcome>>>>,
}

impl Pair {
    /// `answer` gives the answer to a request, if it gets one.
    fn new(answer: fn(usize) -> Option<Vec<u8>>) -> Self {
        Self::among(Simulation::of(2), answer)
    }

    fn among(options: Options, answer: fn(usize) -> Option<Vec<u8>>) -> Self {
        let served = Rc::new(RefCell::new(Vec::new()));
        let log = Rc::clone(&served);
        let mut cluster = options.start(move |node: Handle| {
            let log = Rc::clone(&log);
            let requests = node.queries("work").unwrap();
            requests.for_each(move |request| {
                let number = request.payload.to_string().parse().unwrap();
                log.borrow_mut().push(number);
                if let Some(answer) = answer(number) {
                    node.answer(request.token, answer).unwrap();
                }
            })
        });
        cluster.until(60 * SECOND, Simulation::is_converged);
        cluster.pass(5 * SECOND);
        Self {
            cluster,
            served,
            results: Rc::default(),
        }
    }

    fn request(&mut self, timeout: Duration) {
        let (server, client) = (self.cluster.handle(0).id(), self.cluster.handle(1));
        let results = Rc::clone(&self.results);
        let number = results.borrow().len();
        results.borrow_mut().push(None);
        self.cluster.spawn(1, async move {
            let result = client.request(server, "work", number.to_string(), timeout);
            let result = result.await;
            results.borrow_mut()[number] = Some(result);
        });
        // Tasks that are ready together run in a random order.
        self.cluster.pass(Duration::from_micros(1));
    }

    fn error(&self, number: usize) -> RequestError {
        self.results.borrow()[number].clone().unwrap().unwrap_err()
    }

    fn served(&self) -> Vec<usize> {
        self.served.borrow().clone()
    }
}

fn padded(number: usize) -> Option<Vec<u8>> {
    Some(format!("{number:01000}").into())
}

#[test]
fn a_busy_server_repeats_every_lost_answer() {
    let mut pair = Pair::new(padded);
    pair.cluster.disturb(Scope::Everywhere, Effect::Loss(0.05));
    for _ in 0..600 {
        pair.request(5 * SECOND);
        pair.cluster.pass(MILLI / 2);
    }
    pair.cluster.pass(5 * SECOND);
    assert_eq!(pair.served().len(), 600);
    for (number, result) in pair.results.take().into_iter().enumerate() {
        assert_eq!(
            result.unwrap().map(|it| it.as_bytes().to_vec()).ok(),
            padded(number)
        );
    }
}

#[test]
fn a_restarted_server_does_not_serve_a_request_again() {
    let mut pair = Pair::new(|_| None);
    pair.request(60 * SECOND);
    pair.cluster.pass(100 * MILLI);
    pair.cluster.restart(0);
    pair.cluster.pass(10 * SECOND);
    assert_eq!(pair.served(), [0]);
    assert_eq!(pair.error(0), RequestError::MemberLost);
    assert!(!pair.error(0).is_retry_safe());
}

#[test]
fn a_restarted_server_does_not_serve_a_request_of_a_caller_that_has_missed_the_restart() {
    for (is_group, served) in [(false, 1), (true, 2)] {
        let mut pair = Pair::among(Simulation::of(3).seeds([2]), |_| None);
        let client = pair.cluster.handle(1);
        let _answers = is_group.then(|| client.query(Targets::All, "work", "0", 60 * SECOND));
        if !is_group {
            pair.request(60 * SECOND);
        }
        pair.cluster.pass(10 * MILLI);
        pair.cluster.disturb(Scope::To(hosts([1])), Effect::Cut);
        pair.cluster.restart(0);
        pair.cluster.pass(4 * SECOND);
        assert!(pair.cluster.handle(0).readiness().has_joined());
        assert_eq!(pair.served(), vec![0; served]);
    }
}

#[test]
fn a_restarted_server_does_not_serve_a_query_that_was_meant_for_its_earlier_process() {
    let mut pair = Pair::among(Simulation::of(3).seeds([2]), |_| None);
    let late = Effect::Delay(Delay::uniform(3 * SECOND, 3 * SECOND));
    pair.cluster
        .disturb(Scope::Between(hosts([1]), hosts([0])), late);
    let client = pair.cluster.handle(1);
    let _answers = client.query(Targets::All, "work", "0", 60 * SECOND);
    pair.cluster.pass(10 * MILLI);
    pair.cluster.restart(0);
    pair.cluster.pass(5 * SECOND);
    assert_eq!(pair.served(), [0], "only node 2 serves it");
}

#[test]
fn a_crash_leaves_only_the_sent_requests_in_doubt() {
    let mut pair = Pair::new(|_| None);
    // Without receipts, the last request finds no slot.
    pair.cluster.disturb(Scope::To(hosts([1])), Effect::Cut);
    for _ in 0..=MAX_QUERIES {
        pair.request(60 * SECOND);
    }
    pair.cluster.pass(100 * MILLI);
    pair.cluster.crash(0);
    pair.cluster.pass(30 * SECOND);
    let served = pair.served();
    for number in 0..=MAX_QUERIES {
        let error = pair.error(number);
        assert_eq!(error.is_retry_safe(), !served.contains(&number), "{error}");
    }
    assert_eq!(pair.error(MAX_QUERIES), RequestError::NotUp);
}

#[test]
#[ignore = "long"]
fn a_request_waits_for_a_slot_in_order_and_until_its_timeout() {
    let mut pair = Pair::new(|number| (number >= MAX_QUERIES).then(Vec::new));
    // Without receipts, only a timeout frees a slot.
    pair.cluster.disturb(Scope::To(hosts([1])), Effect::Cut);
    pair.request(2 * SECOND);
    for _ in 1..MAX_QUERIES {
        pair.request(60 * SECOND);
    }
    pair.request(SECOND);
    for _ in 0..3 {
        pair.request(10 * SECOND);
    }
    pair.cluster.pass(SECOND + 10 * MILLI);
    assert_eq!(pair.error(MAX_QUERIES), RequestError::Busy);
    assert_eq!(pair.served().len(), MAX_QUERIES);
    pair.cluster.pass(1100 * MILLI);
    let later = [1, 2, 3].map(|it| MAX_QUERIES + it);
    assert_eq!(pair.served()[MAX_QUERIES..], later[..1]);
    pair.cluster.heal();
    pair.cluster.pass(2 * SECOND);
    let mut served = pair.served().split_off(MAX_QUERIES);
    served.sort_unstable();
    assert_eq!(served, later);
    let results = pair.results.take();
    assert!(later.iter().all(|it| matches!(results[*it], Some(Ok(_)))));
}

/// A round trip of 200 ms lets the slots carry 1,280 requests a second, and 2,000 are offered.
#[test]
#[ignore = "long"]
fn more_requests_than_the_slots_carry_fail_unsent_and_the_rest_succeed() {
    let mut pair = Pair::new(|_| Some(Vec::new()));
    let delay = Delay::uniform(100 * MILLI, 100 * MILLI);
    pair.cluster
        .disturb(Scope::Everywhere, Effect::Delay(delay));
    for _ in 0..4000 {
        pair.request(500 * MILLI);
        pair.cluster.pass(MILLI / 2);
    }
    let results = pair.results.take();
    let steady = &results[2000..3000];
    let answered = steady.iter().filter(|it| matches!(it, Some(Ok(_))));
    let busy = steady
        .iter()
        .filter(|it| **it == Some(Err(RequestError::Busy)));
    let counts = (answered.count(), busy.count());
    assert!(counts.0 >= 500 && counts.1 >= 200, "{counts:?}");
}

#[test]
fn a_server_that_resumes_serves_only_the_requests_that_are_still_awaited() {
    let mut pair = Pair::new(padded);
    pair.cluster.pause(0);
    pair.request(10 * SECOND);
    for _ in 0..20 {
        pair.request(300 * MILLI);
        pair.cluster.pass(50 * MILLI);
    }
    pair.cluster.pass(1200 * MILLI);
    pair.cluster.resume(0);
    pair.cluster.pass(SECOND);
    assert_eq!(pair.served(), [0]);
    assert_eq!(pair.error(20), RequestError::TimedOut);
}

#[test]
fn a_stall_that_misses_no_timer_serves_no_request_that_was_abandoned() {
    let mut pair = Pair::new(padded);
    for round in 0..20 {
        pair.request(SECOND);
        pair.cluster.pass(50 * MILLI);
        pair.cluster.pause(0);
        pair.request(120 * MILLI);
        pair.cluster.pass(300 * MILLI);
        pair.cluster.resume(0);
        pair.cluster.pass(770 * MILLI);
        assert_eq!(pair.served().last(), Some(&(2 * round)));
    }
}
