//! Requests and answers that exceed a datagram.

use std::assert_matches;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use conformance::service::{Options, Simulation, Spawner};
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{MILLI, SECOND, hosts};
use futures_lite::StreamExt;
use gossip_core::{CommandError, MAX_MAP_VALUE, Status};
use gossip_net::{Handle, RequestError, SendError, Targets};

use crate::callers::{Callers, number_of, numbered, settle};

/// Every node echoes the topic `echo`, and answers `get` with `answer_size` bytes.
struct Servers {
    cluster: Simulation,
    /// The numbers of the requests that any process has read.
    served: Rc<RefCell<Vec<u32>>>,
}

impl Servers {
    fn start(options: Options, answer_size: usize) -> Self {
        let served = Rc::new(RefCell::new(Vec::new()));
        let log = Rc::clone(&served);
        let cluster = options.start(move |node: Handle| {
            let log = Rc::clone(&log);
            let echoes = node.serve("echo").unwrap().map(|it| (it, true));
            let gets = node.serve("get").unwrap().map(|it| (it, false));
            echoes.or(gets).for_each(move |(request, is_echo)| {
                let number = number_of(&request.payload);
                log.borrow_mut().push(number);
                if is_echo {
                    request.reply(request.payload.clone());
                } else {
                    request.reply(numbered(number, answer_size));
                }
            })
        });
        let cluster = settle(cluster);
        Self { cluster, served }
    }

    /// Starts a request from a node to node 0.
    fn request(
        &mut self,
        callers: &mut Callers,
        (from, topic): (usize, &'static str),
        size: usize,
        timeout: Duration,
    ) {
        let to = self.cluster.handle(0).id();
        callers.start(&mut self.cluster, from, async move |node, number| {
            node.request(to, topic, numbered(number, size), timeout)
                .await
        });
    }

    fn limit_bandwidth(&mut self, bytes_per_s: u64) {
        let buffer = 100 * MILLI;
        let effect = Effect::Bandwidth {
            bytes_per_s,
            buffer,
        };
        self.cluster.disturb(Scope::Everywhere, effect);
    }

    fn served(&self) -> Vec<u32> {
        let mut served = self.served.borrow().clone();
        served.sort_unstable();
        served
    }
}

#[test]
#[ignore = "long"]
fn every_size_is_served_once_and_intact_despite_loss_copies_and_reordering() {
    let sizes = [4, 1024, 1025, 1300, 1400, 2000, 64_000, MAX_MAP_VALUE];
    let mut servers = Servers::start(Simulation::of(2), 0);
    let by = Delay::uniform(MILLI, 20 * MILLI);
    for effect in [
        Effect::Loss(0.03),
        Effect::Duplicate(0.05),
        Effect::Reorder { share: 0.05, by },
    ] {
        servers.cluster.disturb(Scope::Everywhere, effect);
    }
    let mut callers = Callers::default();
    for from in [0, 1] {
        for size in sizes {
            servers.request(&mut callers, (from, "echo"), size, 60 * SECOND);
        }
    }
    let ended = callers.finish(&mut servers.cluster);
    for (call, size) in ended.into_iter().zip(sizes.repeat(2)) {
        let answer = call.result.unwrap().into_bytes();
        assert!(answer == numbered(call.number, size), "{size} bytes");
    }
    assert_eq!(servers.served(), Vec::from_iter(0..16));
}

#[test]
fn each_error_states_the_limit_that_applies() {
    let options = Simulation::of(2).each(|_, config| config.max_value = 10_000);
    let mut servers = Servers::start(options, 10_001);
    let mut callers = Callers::default();
    servers.request(&mut callers, (1, "echo"), 10_000, SECOND);
    servers.request(&mut callers, (1, "echo"), 10_001, SECOND);
    servers.request(&mut callers, (1, "get"), 4, SECOND);
    servers.request(&mut callers, (1, "echo"), 4, 61 * SECOND);
    let ended = callers.finish(&mut servers.cluster);
    let [fits, too_large, answer, too_long] = [0, 1, 2, 3].map(|it| ended[it].result.clone());
    assert!(fits.is_ok());
    assert!(too_large.unwrap_err().to_string().contains("of 10000"));
    assert_eq!(answer, Err(RequestError::AnswerTooLarge));
    assert_matches!(
        too_long,
        Err(RequestError::Send(SendError::Refused(
            CommandError::TimeoutTooLong { .. }
        )))
    );
    assert_eq!(servers.served(), [0, 2]);

    let (node, to) = (servers.cluster.handle(1), servers.cluster.handle(0).id());
    let payload = numbered(0, 2000);
    let query = node.query(Targets::All, "echo", payload.clone(), SECOND);
    let message = node.send(to, "echo", payload.clone());
    for error in [query.unwrap_err(), message.unwrap_err()] {
        assert!(error.to_string().contains("at most 1024"), "{error}");
    }
    let error = node.broadcast("echo", payload).unwrap_err();
    assert!(error.to_string().contains("the limit is 1007"), "{error}");
}

#[test]
#[ignore = "long"]
fn large_calls_on_a_slow_link_delay_neither_heartbeats_nor_smaller_calls() {
    let mut servers = Servers::start(Simulation::of(2), 0);
    servers.limit_bandwidth(500_000);
    let (mut large, mut small) = (Callers::default(), Callers::default());
    for _ in 0..6 {
        servers.request(&mut large, (1, "echo"), MAX_MAP_VALUE, 60 * SECOND);
    }
    for size in [100, 5000].repeat(20) {
        servers.cluster.pass(250 * MILLI);
        servers.request(&mut small, (1, "echo"), size, 60 * SECOND);
        let members = servers.cluster.handle(0).members();
        assert!(members.iter().all(|it| it.status == Status::Up));
    }
    // The link's queue holds 0.1 s each way, and drops the rest. One large payload takes 2 s.
    let ended = small.finish(&mut servers.cluster);
    assert!(ended.iter().all(|it| it.result.is_ok()));
    let mut times: Vec<_> = ended.iter().map(|it| it.took).collect();
    times.sort_unstable();
    assert!(times[29] < 250 * MILLI && times[39] < SECOND, "{times:?}");
    let ended = large.finish(&mut servers.cluster);
    assert!(ended.iter().all(|it| it.result.is_ok()));
}

#[test]
#[ignore = "long"]
fn a_link_that_is_too_slow_completes_some_calls_and_fails_the_rest_as_safe_to_retry() {
    let mut servers = Servers::start(Simulation::of(2), 4);
    servers.limit_bandwidth(200_000);
    let mut callers = Callers::default();
    // This is twice what the link carries.
    for _ in 0..60 {
        servers.request(&mut callers, (1, "get"), 100_000, 2 * SECOND);
        servers.cluster.pass(250 * MILLI);
    }
    let ended = callers.finish(&mut servers.cluster);
    let served = servers.served();
    for call in &ended {
        let is_retry_safe = call.result.as_ref().is_err_and(RequestError::is_retry_safe);
        assert_eq!(is_retry_safe, !served.contains(&call.number), "{call:?}");
    }
    assert!(served.len() >= 12, "{}", served.len());
}

#[test]
fn an_upload_that_a_crash_interrupts_is_safe_to_retry() {
    let mut servers = Servers::start(Simulation::of(2), 0);
    servers.limit_bandwidth(500_000);
    let mut callers = Callers::default();
    servers.request(&mut callers, (1, "echo"), MAX_MAP_VALUE, 60 * SECOND);
    servers.cluster.pass(SECOND);
    servers.cluster.restart(0);
    let ended = callers.finish(&mut servers.cluster);
    assert_eq!(ended[0].result, Err(RequestError::NotUp));
    assert_eq!(servers.served(), [0_u32; 0]);
}

#[test]
fn a_large_request_that_may_have_been_served_is_not_safe_to_retry() {
    let mut cluster = settle(Simulation::of(2).start(|node: Handle| {
        // It takes each request, and answers none.
        node.queries("work").unwrap().for_each(drop)
    }));
    let (to, mut callers) = (cluster.handle(0).id(), Callers::default());
    for timeout in [SECOND, 60 * SECOND] {
        callers.start(&mut cluster, 1, async move |node, number| {
            node.request(to, "work", numbered(number, 5000), timeout)
                .await
        });
    }
    cluster.pass(2 * SECOND);
    cluster.crash(0);
    let ended = callers.finish(&mut cluster);
    assert_eq!(ended[0].result, Err(RequestError::TimedOut));
    assert_eq!(ended[1].result, Err(RequestError::MemberLost));
}

#[test]
#[ignore = "long"]
fn a_call_resumes_after_a_pause_has_ended_its_flow() {
    for (topic, size, paused, after) in [
        ("echo", 300_000, 1, 100),
        ("echo", 300_000, 1, 300),
        ("get", 4, 0, 300),
    ] {
        let mut servers = Servers::start(Simulation::of(2), 300_000);
        servers.limit_bandwidth(500_000);
        let mut callers = Callers::default();
        servers.request(&mut callers, (1, topic), size, 20 * SECOND);
        servers.cluster.pass(after * MILLI);
        servers.cluster.pause(paused);
        servers.cluster.pass(3 * SECOND);
        servers.cluster.resume(paused);
        let ended = callers.finish(&mut servers.cluster);
        assert!(ended[0].result.clone().unwrap().into_bytes() == numbered(0, 300_000));
        assert_eq!(servers.served(), [0]);
    }
}

#[test]
#[ignore = "long"]
fn a_handler_does_not_run_ahead_of_the_delivery_of_its_answers() {
    let mut servers = Servers::start(Simulation::of(3), MAX_MAP_VALUE);
    servers.cluster.disturb(Scope::To(hosts([1])), Effect::Cut);
    let (mut cut_off, mut other) = (Callers::default(), Callers::default());
    for _ in 0..10 {
        servers.request(&mut cut_off, (1, "get"), 4, 30 * SECOND);
    }
    servers.cluster.pass(500 * MILLI);
    assert_eq!(servers.served().len(), 8);
    servers.request(&mut other, (2, "get"), 4, SECOND);
    assert!(other.finish(&mut servers.cluster)[0].result.is_ok());
    servers.cluster.heal();
    let ended = cut_off.finish(&mut servers.cluster);
    assert!(ended.iter().all(|it| it.result.is_ok()));
}

#[test]
#[ignore = "long"]
fn large_answers_stay_in_time_on_a_long_path() {
    for (rtt, timeout) in [(300, 1000), (150, 500), (60, 250)] {
        let delay = Delay::uniform(rtt * MILLI / 2, rtt * MILLI / 2);
        let mut servers = Servers::start(Simulation::of(2).delay(delay), 4000);
        let mut callers = Callers::default();
        // A flow measures its base RTT again after 30 s.
        for call in 0..2000 {
            match call {
                200 => servers.cluster.pause(1),
                215 => servers.cluster.resume(1),
                _ => {}
            }
            servers.request(&mut callers, (1, "get"), 4, timeout * MILLI);
            servers.cluster.pass(20 * MILLI);
        }
        let ended = callers.finish(&mut servers.cluster);
        let failed = ended[600..].iter().filter(|it| it.result.is_err());
        assert_eq!(failed.count(), 0, "at an RTT of {rtt} ms");
    }
}

#[test]
#[ignore = "long"]
fn large_answers_stay_in_time_once_they_have_adapted_to_a_longer_route() {
    let delay = |millis| Delay::uniform(millis * MILLI, millis * MILLI);
    let mut servers = Servers::start(Simulation::of(2).delay(delay(10)), 4000);
    let mut callers = Callers::default();
    for call in 0..2000 {
        if call == 250 {
            let longer = Effect::Delay(delay(65));
            servers.cluster.disturb(Scope::Everywhere, longer);
        }
        servers.request(&mut callers, (1, "get"), 4, SECOND);
        servers.cluster.pass(20 * MILLI);
    }
    let ended = callers.finish(&mut servers.cluster);
    let failed = ended[1000..].iter().filter(|it| it.result.is_err());
    assert_eq!(failed.count(), 0);
}

/// Node 0 serves `load` with a task per request, at 100 Mbit/s. A request of five bytes has the
/// largest answer, and any other a small one.
fn serving_sizes_with_tasks(nodes: usize) -> Servers {
    let mut servers = Servers::start(Simulation::of(nodes), 0);
    let node = servers.cluster.handle(0);
    let mut server = node.serve("load").unwrap();
    servers.cluster.spawn(0, async move {
        while let Some(request) = server.next().await {
            let node = node.clone();
            Spawner::current().spawn(async move {
                node.sleep(20 * MILLI).await.unwrap();
                let is_large = request.payload.len() == 5;
                request.reply(numbered(0, if is_large { MAX_MAP_VALUE } else { 4 }));
            });
        }
    });
    servers.limit_bandwidth(12_500_000);
    servers
}

#[test]
#[ignore = "long"]
fn tasks_do_not_serve_more_large_answers_than_the_link_carries() {
    // The link carries about half of the answers.
    for members in [1, 12] {
        let mut servers = serving_sizes_with_tasks(members + 1);
        let mut callers = Callers::default();
        for call in 0..300 {
            let from = 1 + call % members;
            servers.request(&mut callers, (from, "load"), 5, 5 * SECOND);
            servers.cluster.pass(42 * MILLI);
        }
        let ended = callers.finish(&mut servers.cluster);
        let errors: Vec<_> = ended.into_iter().filter_map(|it| it.result.err()).collect();
        let unknown = errors.iter().filter(|it| !it.is_retry_safe()).count();
        assert!(errors.len() <= 150 && unknown <= 30, "{errors:?}");
    }
}

#[test]
#[ignore = "long"]
fn tasks_give_small_answers_between_large_ones() {
    let mut servers = serving_sizes_with_tasks(2);
    let mut callers = Callers::default();
    for (calls, size, gap) in [(60, 5, 20), (30, 4, 100)] {
        for _ in 0..calls {
            servers.request(&mut callers, (1, "load"), size, 30 * SECOND);
            servers.cluster.pass(gap * MILLI);
        }
    }
    for call in &callers.finish(&mut servers.cluster)[60..] {
        assert!(call.result.is_ok() && call.took < SECOND, "{:?}", call.took);
    }
}

#[test]
#[ignore = "long"]
fn fifty_members_send_and_receive_large_payloads_at_once() {
    let delay = Delay::uniform(20 * MILLI, 22 * MILLI);
    let mut servers = Servers::start(Simulation::of(50).delay(delay), 0);
    let mut callers = Callers::default();
    for size in [vec![100_000], vec![5000; 20]].concat() {
        for from in 1..50 {
            servers.request(&mut callers, (from, "echo"), size, 5 * SECOND);
        }
        servers.cluster.pass(30 * MILLI);
    }
    for call in callers.finish(&mut servers.cluster) {
        assert!(call.result.is_ok() && call.took < SECOND, "{:?}", call.took);
    }
}

#[test]
fn a_leave_waits_for_a_large_answer() {
    let mut servers = Servers::start(Simulation::of(2), MAX_MAP_VALUE);
    servers.limit_bandwidth(500_000);
    let mut callers = Callers::default();
    servers.request(&mut callers, (1, "get"), 4, 20 * SECOND);
    servers.cluster.pass(100 * MILLI);
    servers.cluster.terminate(0);
    assert!(callers.finish(&mut servers.cluster)[0].result.is_ok());
}

#[test]
#[ignore = "long"]
fn a_small_answer_does_not_wait_for_all_large_ones_of_its_topic() {
    let mut cluster = settle(Simulation::of(2).start(|node: Handle| {
        node.queries("get").unwrap().for_each(move |request| {
            let size = usize::try_from(number_of(&request.payload)).unwrap();
            node.answer(request.token, numbered(0, size)).unwrap();
        })
    }));
    let effect = Effect::Bandwidth {
        bytes_per_s: 12_500_000,
        buffer: 100 * MILLI,
    };
    cluster.disturb(Scope::Everywhere, effect);
    let (to, mut callers) = (cluster.handle(0).id(), Callers::default());
    for size in [[1 << 20; 30], [4; 30]].concat() {
        // A small request must not overtake a large one, which would then be newer.
        cluster.pass(if size == 4 { 50 * MILLI } else { MILLI });
        callers.start(&mut cluster, 1, async move |node, _| {
            node.request(to, "get", numbered(size, 4), 30 * SECOND)
                .await
        });
    }
    for call in &callers.finish(&mut cluster)[30..] {
        assert!(call.result.is_ok() && call.took < 500 * MILLI, "{call:?}");
    }
}

#[test]
#[ignore = "long"]
fn cancelled_calls_hold_nothing_on_their_server() {
    for (topic, size) in [("echo", MAX_MAP_VALUE), ("get", 4)] {
        let mut servers = Servers::start(Simulation::of(2), MAX_MAP_VALUE);
        servers.limit_bandwidth(200_000);
        let (client, to) = (servers.cluster.handle(1), servers.cluster.handle(0).id());
        for number in 0..25 {
            let request = client.request(to, topic, numbered(number, size), 30 * SECOND);
            let cancelled = client.timeout(100 * MILLI, request);
            assert_eq!(servers.cluster.block_on(SECOND, cancelled), None);
        }
        servers.cluster.heal();
        let request = client.request(to, topic, numbered(25, size), 30 * SECOND);
        assert!(servers.cluster.block_on(SECOND, request).is_ok());
        let expected = if topic == "get" { 26 } else { 1 };
        assert_eq!(servers.served().len(), expected);
    }
}

#[test]
fn a_payload_above_a_low_path_mtu_travels_in_parts() {
    let mut servers = Servers::start(Simulation::of(2), 0);
    servers
        .cluster
        .disturb(Scope::Everywhere, Effect::Longer(600));
    // The nodes find the MTU from the datagrams that they have to repeat.
    for from in [0, 1] {
        let (client, to) = (
            servers.cluster.handle(from),
            servers.cluster.handle(1 - from).id(),
        );
        let request = client.request(to, "echo", numbered(0, 2000), 60 * SECOND);
        assert!(servers.cluster.block_on(61 * SECOND, request).is_ok());
    }
    let mut callers = Callers::default();
    servers.request(&mut callers, (1, "echo"), 900, SECOND);
    assert!(callers.finish(&mut servers.cluster)[0].result.is_ok());
}
