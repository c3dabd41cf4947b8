//! Calls from handlers, under overload, and while a server fills, drains or fails.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conformance::service::{Simulation, Spawner};
use conformance::sim::HostId;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{MILLI, SECOND};
use futures_lite::StreamExt;
use gossip_core::MAX_QUERIES;
use gossip_net::{Handle, Placement, RequestError, Value};

use crate::callers::{Callers, Ended, number_of, numbered, settle};

/// Serves `work` with a task per request. An odd number makes the handler call the same topic.
async fn serve_nested(node: Handle, spawner: Spawner) {
    let mut server = node.serve("work").unwrap();
    while let Some(request) = server.next().await {
        let node = node.clone();
        spawner.spawn(async move {
            let number = number_of(&request.payload);
            if number.is_multiple_of(2) {
                return request.reply("done");
            }
            node.sleep(20 * MILLI).await.unwrap();
            let inner = numbered(number - 1, request.payload.len());
            match node.call("work", &inner, inner.clone(), 5 * SECOND).await {
                Ok(answer) => request.reply(answer),
                Err(error) => request.fail(error),
            }
        });
    }
}

fn nested(nodes: usize) -> Simulation {
    settle(Simulation::of(nodes).start(|node| serve_nested(node, Spawner::current())))
}

fn start_outer_call(callers: &mut Callers, cluster: &mut Simulation, node: usize, size: usize) {
    callers.start(cluster, node, async move |node, number| {
        let payload = numbered(2 * number + 1, size);
        node.call("work", number.to_string(), payload, 5 * SECOND)
            .await
    });
}

#[test]
#[ignore = "long"]
fn a_burst_of_calls_whose_handlers_call_their_own_topic_succeeds() {
    for (nodes, calls, size) in [(1, 2000, 4), (2, 2000, 4), (2, 1200, 1100)] {
        let mut cluster = nested(nodes);
        let mut callers = Callers::default();
        for call in 0..calls {
            start_outer_call(&mut callers, &mut cluster, call % nodes, size);
        }
        for call in callers.finish(&mut cluster) {
            assert!(call.result.is_ok() && call.took < 500 * MILLI, "{call:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn nested_calls_proceed_while_other_calls_of_their_topic_keep_finishing() {
    let mut cluster = nested(1);
    let mut callers = Callers::default();
    for _ in 0..2000 {
        start_outer_call(&mut callers, &mut cluster, 0, 4);
    }
    for _ in 0..100 {
        callers.start(&mut cluster, 0, async |node, _| {
            node.call("work", "", numbered(0, 4), 5 * SECOND).await
        });
        cluster.pass(5 * MILLI);
    }
    for call in callers.finish(&mut cluster) {
        assert!(call.result.is_ok() && call.took < 100 * MILLI, "{call:?}");
    }
}

#[test]
#[ignore = "long"]
fn nested_calls_are_normal_within_three_seconds_of_an_outage() {
    let mut cluster = nested(3);
    let mut callers = Callers::default();
    for step in 0..1000 {
        match step {
            100 => cluster.cut_off([1]),
            300 => cluster.heal(),
            _ => {}
        }
        for call in 0..60 {
            start_outer_call(&mut callers, &mut cluster, call % 3, 4);
        }
        cluster.pass(10 * MILLI);
    }
    for call in &callers.finish(&mut cluster)[600 * 60..] {
        assert!(call.result.is_ok() && call.took < 100 * MILLI, "{call:?}");
    }
}

/// Starts a call of `work` on node 1 in each period, and returns how those under steady load have ended.
fn offer_load(cluster: &mut Simulation, calls: usize, period: Duration) -> Vec<Ended> {
    let mut callers = Callers::default();
    for _ in 0..calls {
        callers.start(cluster, 1, async |node, number| {
            node.call("work", "", numbered(number, 4), SECOND).await
        });
        cluster.pass(period);
    }
    callers
        .finish(cluster)
        .drain(calls / 4..3 * calls / 4)
        .collect()
}

/// Checks that most served calls were answered in time, and that the others are safe to retry.
fn assert_useful(ended: &[Ended], served: &BTreeSet<u32>, min_answered: usize) {
    let (served, unserved): (Vec<_>, Vec<_>) =
        ended.iter().partition(|it| served.contains(&it.number));
    for call in unserved {
        assert!(call.result.clone().unwrap_err().is_retry_safe(), "{call:?}");
    }
    let answered = served.iter().filter(|it| it.result.is_ok()).count();
    let is_useful = answered >= min_answered && 10 * answered >= 8 * served.len();
    assert!(is_useful, "{answered} of {}", served.len());
}

#[test]
#[ignore = "long"]
fn a_plain_loop_with_twice_its_load_answers_in_time_and_refuses_the_rest() {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let served = Rc::new(RefCell::new(BTreeSet::new()));
    let (node, log) = (cluster.handle(0), Rc::clone(&served));
    cluster.spawn(0, async move {
        let mut server = node.serve("work").unwrap();
        while let Some(request) = server.next().await {
            log.borrow_mut().insert(number_of(&request.payload));
            node.sleep(20 * MILLI).await.unwrap();
            request.reply("done");
        }
    });
    let ended = offer_load(&mut cluster, 800, 10 * MILLI);
    assert_useful(&ended, &served.borrow(), 180);
}

#[test]
#[ignore = "long"]
fn overloaded_servers_choose_the_same_requests() {
    // Each serves 100 a second. At the higher rate, requests also wait for their slots.
    for period in [5 * MILLI, 2 * MILLI] {
        let mut cluster = settle(Simulation::of(4).start(|node| async move {
            let mut server = node.serve("shard").unwrap();
            while let Some(request) = server.next().await {
                node.sleep(10 * MILLI).await.unwrap();
                request.reply("done");
            }
        }));
        let mut shards = [1, 2, 3].map(|it| (cluster.handle(it).id(), Callers::default()));
        let per_second = usize::try_from(SECOND.as_millis() / period.as_millis()).unwrap();
        for _ in 0..10 * per_second {
            for (to, callers) in &mut shards {
                let to = *to;
                callers.start(&mut cluster, 0, async move |node, _| {
                    node.request(to, "shard", "", 2 * SECOND).await
                });
            }
            cluster.pass(period);
        }
        let shards = shards.map(|(_, callers)| callers.finish(&mut cluster));
        let complete = (3 * per_second..8 * per_second)
            .filter(|search| shards.iter().all(|it| it[*search].result.is_ok()))
            .count();
        assert!(complete >= 275, "{complete} of 500 at {period:?}");
    }
}

/// Node 0 serves 50 requests a second, and node 1 offers it twice as many. Node 2 polls it in each
/// `period`, ten times at different phases. Returns how many of each phase were answered.
fn answered_polls(
    load_timeout: Duration,
    poll_timeout: Duration,
    period: Duration,
    rounds: u32,
) -> Vec<usize> {
    let mut cluster = settle(Simulation::of(3).start(|node| async move {
        let mut server = node.serve("work").unwrap();
        while let Some(request) = server.next().await {
            node.sleep(20 * MILLI).await.unwrap();
            request.reply("done");
        }
    }));
    let (to, mut load) = (cluster.handle(0).id(), Callers::default());
    let mut phases: [Callers; 10] = Default::default();
    for _ in 0..rounds {
        for polls in &mut phases {
            polls.start(&mut cluster, 2, async move |node, _| {
                node.request(to, "work", "", poll_timeout).await
            });
            for _ in 0..period.as_millis() / 100 {
                load.start(&mut cluster, 1, async move |node, _| {
                    node.request(to, "work", "", load_timeout).await
                });
                cluster.pass(10 * MILLI);
            }
        }
    }
    let ended = phases.into_iter().map(|it| it.finish(&mut cluster));
    ended
        .map(|polls| polls.iter().filter(|it| it.result.is_ok()).count())
        .collect()
}

#[test]
#[ignore = "long"]
fn an_overloaded_server_starves_no_periodic_caller() {
    let answered = answered_polls(SECOND, SECOND, 8 * SECOND, 16);
    assert!(answered.iter().all(|it| *it >= 1), "{answered:?}");
}

#[test]
#[ignore = "long"]
fn a_short_timeout_does_not_expire_behind_long_ones() {
    let answered = answered_polls(40 * SECOND, SECOND, SECOND, 10);
    assert!(answered.iter().sum::<usize>() >= 90, "{answered:?}");
}

#[test]
#[ignore = "long"]
fn a_long_timeout_does_not_expire_behind_short_ones() {
    let answered = answered_polls(SECOND, 10 * SECOND, 5 * SECOND, 10);
    assert_eq!(answered, [10; 10]);
}

#[test]
#[ignore = "long"]
fn a_slow_handler_is_not_taken_for_a_queue() {
    let mut cluster = waiting_tasks(|_| 1200);
    cluster.disturb(
        Scope::Everywhere,
        Effect::Delay(Delay::constant(10 * MILLI)),
    );
    cluster.disturb(Scope::Everywhere, Effect::Loss(0.1));
    let mut callers = Callers::default();
    for _ in 0..6000 {
        callers.start(&mut cluster, 1, async |node, number| {
            node.call("work", "", numbered(number, 4), 3 * SECOND).await
        });
        cluster.pass(10 * MILLI);
    }
    let ended = callers.finish(&mut cluster);
    let failed = ended.iter().filter(|it| it.result.is_err()).count();
    assert!(failed <= 120, "{failed}");
}

/// Node 0 serves `work` with a task per request, which waits for the milliseconds of its number.
fn waiting_tasks(millis: fn(u32) -> u32) -> Simulation {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let node = cluster.handle(0);
    cluster.spawn(0, async move {
        let mut server = node.serve("work").unwrap();
        while let Some(request) = server.next().await {
            let node = node.clone();
            Spawner::current().spawn(async move {
                let wait = millis(number_of(&request.payload)) * MILLI;
                node.sleep(wait).await.unwrap();
                request.reply("done");
            });
        }
    });
    cluster
}

#[test]
#[ignore = "long"]
fn tasks_that_only_wait_are_not_limited() {
    let mut cluster = waiting_tasks(|number| 100 + number % 9 * 100);
    for call in offer_load(&mut cluster, 4000, MILLI) {
        assert!(call.result.is_ok(), "{call:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_few_stuck_tasks_delay_no_other_call() {
    let mut cluster = waiting_tasks(|number| if number.is_multiple_of(6) { 6000 } else { 1 });
    for call in offer_load(&mut cluster, 4000, 4 * MILLI) {
        assert!(
            call.result.is_ok() || call.number.is_multiple_of(6),
            "{call:?}"
        );
    }
}

#[test]
#[ignore = "long"]
fn cache_hits_do_not_hide_the_overload_of_a_pool() {
    let mut cluster = pooled_tasks(8, 40 * MILLI, false);
    let client = cluster.handle(1);
    cluster.spawn(1, async move {
        while client.sleep(12 * MILLI).await.is_ok() {
            let client = client.clone();
            Spawner::current().spawn(async move {
                let _ = client.call("work", "", "quick", SECOND).await;
            });
        }
    });
    let ended = offer_load(&mut cluster, 12_000, 40 * MILLI / 16);
    let answered = ended.iter().filter(|it| it.result.is_ok()).count();
    assert!(4 * answered >= ended.len(), "{answered} of {}", ended.len());
}

#[test]
#[ignore = "long"]
fn a_busy_pool_becomes_useful_again_after_a_stall() {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let node = cluster.handle(0);
    cluster.spawn(0, async move {
        let mut server = node.serve("work").unwrap();
        let mut free_at = node.now() + 3 * SECOND;
        while let Some(request) = server.next().await {
            free_at = free_at.max(node.now()) + 20 * MILLI;
            let (node, wait) = (node.clone(), free_at - node.now());
            Spawner::current().spawn(async move {
                node.sleep(wait).await.unwrap();
                request.reply("done");
            });
        }
    });
    let ended = offer_load(&mut cluster, 4000, 20 * MILLI);
    let answered = ended.iter().filter(|it| it.result.is_ok()).count();
    assert!(2 * answered >= ended.len(), "{answered} of {}", ended.len());
}

#[test]
#[ignore = "long"]
fn parked_requests_that_expire_do_not_keep_out_the_call_that_answers_them() {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let mut server = cluster.handle(0).serve("work").unwrap();
    cluster.spawn(0, async move {
        let mut parked = Vec::new();
        while let Some(request) = server.next().await {
            let is_publish = request.payload == "publish";
            parked.push(request);
            if is_publish {
                parked.drain(..).for_each(|it| it.reply("news"));
            }
        }
    });
    cluster.pass(SECOND);
    for _ in 0..20 {
        let client = cluster.handle(1);
        cluster.spawn(1, async move {
            while client.sleep(100 * MILLI).await.is_ok() {
                let _ = client.call("work", "", "wait", 5 * SECOND).await;
            }
        });
    }
    let client = cluster.handle(1);
    for _ in 0..10 {
        cluster.pass(20 * SECOND);
        let publish = client.call("work", "", "publish", SECOND);
        assert!(cluster.block_on(2 * SECOND, publish).is_ok());
    }
}

#[test]
fn a_leave_does_not_report_a_call_of_its_own_process() {
    let mut cluster = waiting_tasks(|_| 12_000);
    let (node, caller) = (cluster.handle(0), cluster.handle(0));
    cluster.spawn(0, async move {
        let _ = caller.call("work", "", numbered(0, 4), 30 * SECOND).await;
    });
    cluster.pass(100 * MILLI);
    assert!(cluster.block_on(30 * SECOND, node.leave_and_wait()).is_ok());
}

#[test]
fn a_leave_reports_a_call_that_its_handler_has_not_answered() {
    for (millis, is_caller_gone) in [
        (9000, false),
        (10_200, false),
        (12_000, false),
        (12_000, true),
    ] {
        let mut cluster = settle(Simulation::of(2).start(|_| async {}));
        let (node, client) = (cluster.handle(0), cluster.handle(1));
        let mut server = node.serve("work").unwrap();
        let (to, caller) = (node.id(), client);
        cluster.spawn(1, async move {
            let _ = caller.request(to, "work", "", 30 * SECOND).await;
        });
        let request = cluster.block_on(SECOND, server.next()).unwrap();
        // A service may stop accepting before it leaves.
        drop(server);
        let sleeper = node.clone();
        cluster.spawn(0, async move {
            let _ = sleeper.sleep(millis * MILLI).await;
            request.reply("done");
        });
        if is_caller_gone {
            cluster.crash(1);
        }
        let left = cluster.block_on(30 * SECOND, node.leave_and_wait());
        assert_eq!(left.is_ok(), millis < 11_000 || is_caller_gone, "{millis}");
    }
}

#[test]
#[ignore = "long"]
fn a_server_recovers_soon_after_its_tasks_were_late() {
    let slow_again = |number| match number {
        ..750 => 1000 + number % 9 * 400,
        _ => 140 + number % 7 * 50,
    };
    let some_never_end = |number: u32| match number {
        ..500 if number.is_multiple_of(2) => 1200,
        ..500 => 50_000,
        _ => 1,
    };
    let some_end_much_later = |number: u32| match number {
        ..500 if number.is_multiple_of(2) => 1200,
        ..500 => 5000 + number * 7919 % 30_000,
        _ => 1,
    };
    for millis in [slow_again, some_never_end, some_end_much_later] {
        // The result begins at least eight seconds after the last late task has started.
        for call in offer_load(&mut waiting_tasks(millis), 7000, 8 * MILLI) {
            assert!(call.result.is_ok(), "{call:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_limit_that_has_not_helped_is_lifted_after_the_lateness() {
    let mut cluster = waiting_tasks(|number| match number {
        ..500 => 1000 + number % 7 * 90,
        _ => 650 + number % 5 * 25,
    });
    for call in offer_load(&mut cluster, 3200, 25 * MILLI) {
        assert!(call.result.is_ok(), "{call:?}");
    }
}

#[test]
fn one_late_task_of_a_quiet_server_limits_no_later_call() {
    let mut cluster = waiting_tasks(|number| if number == u32::MAX { 1050 } else { 500 });
    let client = cluster.handle(1);
    let late = client.call("work", "", numbered(u32::MAX, 4), SECOND);
    assert_eq!(
        cluster.block_on(2 * SECOND, late),
        Err(RequestError::TimedOut)
    );
    cluster.pass(500 * MILLI);
    for call in offer_load(&mut cluster, 200, 20 * MILLI) {
        assert!(call.result.is_ok(), "{call:?}");
    }
}

#[test]
#[ignore = "long"]
fn quick_calls_with_a_long_timeout_leave_the_others_protected() {
    let mut cluster = pooled_tasks(4, 50 * MILLI, false);
    let client = cluster.handle(1);
    cluster.spawn(1, async move {
        while client.sleep(5 * SECOND).await.is_ok() {
            let _ = client.call("work", "", "quick", 60 * SECOND).await;
        }
    });
    let ended = offer_load(&mut cluster, 6400, 50 * MILLI / 8);
    let answered = ended.iter().filter(|it| it.result.is_ok()).count();
    assert!(4 * answered >= ended.len(), "{answered} of {}", ended.len());
}

#[test]
#[ignore = "long"]
fn tasks_that_share_a_slow_database_answer_in_time_and_refuse_the_rest() {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let served = Arc::new(Mutex::new(BTreeSet::new()));
    let (node, log) = (cluster.handle(0), Arc::clone(&served));
    cluster.spawn(0, async move {
        let mut server = node.serve("work").unwrap();
        // The database takes one request at a time, and 10 ms for each.
        let mut free_at = node.now();
        while let Some(request) = server.next().await {
            log.lock().unwrap().insert(number_of(&request.payload));
            free_at = free_at.max(node.now()) + 10 * MILLI;
            let (node, wait) = (node.clone(), free_at - node.now());
            Spawner::current().spawn(async move {
                node.sleep(wait).await.unwrap();
                request.reply("done");
            });
        }
    });
    let ended = offer_load(&mut cluster, 12_000, 5 * MILLI);
    // The database can answer 3,000 of these.
    assert_useful(&ended, &served.lock().unwrap(), 2400);
}

/// Node 0 serves `work` with a task per request, whose work takes one of `size` connections for
/// `duration`, unless it is quick. If `is_nested`, the task leaves that to a call of its own topic.
fn pooled_tasks(size: usize, duration: Duration, is_nested: bool) -> Simulation {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let node = cluster.handle(0);
    cluster.spawn(0, async move {
        let mut server = node.serve("work").unwrap();
        let mut free_at = VecDeque::from(vec![node.now(); size]);
        while let Some(request) = server.next().await {
            let node = node.clone();
            if request.payload == "quick" {
                request.reply("done");
                continue;
            }
            if is_nested && request.payload != "inner" {
                Spawner::current().spawn(async move {
                    match node.call("work", "", "inner", SECOND).await {
                        Ok(answer) => request.reply(answer),
                        Err(error) => request.fail(error),
                    }
                });
                continue;
            }
            let end = free_at.pop_front().unwrap().max(node.now()) + duration;
            free_at.push_back(end);
            Spawner::current().spawn(async move {
                node.sleep(end - node.now()).await.unwrap();
                request.reply("done");
            });
        }
    });
    cluster
}

#[test]
#[ignore = "long"]
fn tasks_that_share_a_pool_use_most_of_it_under_twice_its_load() {
    for (size, millis, is_nested) in [(50, 450, false), (4, 250, false), (8, 80, true)] {
        let duration = millis * MILLI;
        let mut cluster = pooled_tasks(size.try_into().unwrap(), duration, is_nested);
        let calls = 2 * size * 40_000 / millis;
        let ended = offer_load(&mut cluster, calls.try_into().unwrap(), duration / size / 2);
        let answered = ended.iter().filter(|it| it.result.is_ok()).count();
        let capacity = ended.len() / 2;
        assert!(
            10 * answered >= 6 * capacity,
            "{size}: {answered} of {capacity}"
        );
    }
}

#[test]
#[ignore = "long"]
fn tasks_that_stop_at_their_deadline_are_limited_too() {
    assert_stopping_tasks_are_limited(25 * MILLI, 6400, 25 * MILLI / 4);
    assert_stopping_tasks_are_limited(200 * MILLI, 1200, 60 * MILLI);
}

fn assert_stopping_tasks_are_limited(work: Duration, calls: usize, period: Duration) {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let node = cluster.handle(0);
    cluster.spawn(0, async move {
        let mut server = node.serve("work").unwrap();
        let mut free_at = node.now();
        while let Some(request) = server.next().await {
            // A task that stops gives up its place, or the rest of its turn.
            let end = free_at.max(node.now()) + work;
            free_at = end.min(request.deadline).max(free_at);
            let node = node.clone();
            Spawner::current().spawn(async move {
                node.sleep(end.min(request.deadline) - node.now())
                    .await
                    .unwrap();
                if end < request.deadline {
                    request.reply("done");
                }
            });
        }
    });
    let ended = offer_load(&mut cluster, calls, period);
    let answered = ended.iter().filter(|it| it.result.is_ok()).count();
    let is_refused = |it: &&Ended| it.result.as_ref().is_err_and(RequestError::is_retry_safe);
    let refused = ended.iter().filter(is_refused).count();
    let is_useful = 6 * answered >= ended.len() && 5 * refused >= 3 * ended.len();
    assert!(is_useful, "{answered} and {refused} of {}", ended.len());
}

#[test]
fn a_burst_of_small_calls_passes_a_link_with_a_short_queue() {
    let mut cluster = nested(2);
    let effect = Effect::Bandwidth {
        bytes_per_s: 1_250_000,
        buffer: 20 * MILLI,
    };
    cluster.disturb(Scope::Everywhere, effect);
    let (to, mut callers) = (cluster.handle(0).id(), Callers::default());
    for _ in 0..200 {
        callers.start(&mut cluster, 1, async move |node, _| {
            node.request(to, "work", numbered(0, 1000), 2 * SECOND)
                .await
        });
    }
    for call in callers.finish(&mut cluster) {
        assert!(call.result.is_ok(), "{call:?}");
    }
}

/// Requests of 1 kB take half of a link with a long queue, which has an outage of 2 s. From then on,
/// it loses a share of the answers. Returns the requests of 4 s that begin `recovery` after the outage.
fn requests_after_outage(answer_loss: f64, recovery: Duration) -> Vec<Ended> {
    let link = Simulation::of(2).delay(Delay::constant(10 * MILLI));
    let mut cluster = settle(link.start(|node| serve_nested(node, Spawner::current())));
    let effect = Effect::Bandwidth {
        bytes_per_s: 250_000,
        buffer: 2 * SECOND,
    };
    cluster.disturb(Scope::Everywhere, effect.clone());
    let to = cluster.handle(0).id();
    let call_for = |cluster: &mut Simulation, time: Duration| {
        let mut callers = Callers::default();
        for _ in 0..time.as_millis() / 8 {
            callers.start(cluster, 1, async move |node, _| {
                node.request(to, "work", numbered(0, 1000), 3 * SECOND)
                    .await
            });
            cluster.pass(8 * MILLI);
        }
        callers
    };
    call_for(&mut cluster, SECOND);
    cluster.cut_off([0]);
    call_for(&mut cluster, 2 * SECOND);
    cluster.heal();
    cluster.disturb(Scope::Everywhere, effect);
    let server = [HostId::new(0)].into_iter().collect();
    cluster.disturb(Scope::From(server), Effect::Loss(answer_loss));
    call_for(&mut cluster, recovery);
    call_for(&mut cluster, 4 * SECOND).finish(&mut cluster)
}

#[test]
#[ignore = "long"]
fn retransmissions_let_a_long_queue_drain_after_an_outage() {
    for call in requests_after_outage(0.0, 8 * SECOND) {
        assert!(call.result.is_ok() && call.took < 200 * MILLI, "{call:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_long_queue_drains_although_many_second_answers_are_lost() {
    let calls = requests_after_outage(0.3, 20 * SECOND);
    let failed = calls.iter().filter(|it| it.result.is_err()).count();
    assert!(25 * failed < calls.len(), "{failed} of {}", calls.len());
}

#[test]
fn a_topic_that_is_not_read_delays_no_other() {
    let mut cluster = nested(2);
    let server = cluster.handle(0);
    let _unread = server.queries("stuck").unwrap();
    let (to, mut stuck) = (server.id(), Callers::default());
    for _ in 0..2 * MAX_QUERIES {
        stuck.start(&mut cluster, 1, async move |node, _| {
            node.request(to, "stuck", "", 2 * SECOND).await
        });
    }
    cluster.pass(100 * MILLI);
    let client = cluster.handle(1);
    let request = client.request(to, "work", numbered(0, 4), SECOND);
    assert!(cluster.block_on(50 * MILLI, request).is_ok());
    for call in stuck.finish(&mut cluster) {
        assert!(call.result.clone().unwrap_err().is_retry_safe(), "{call:?}");
    }
}

#[test]
fn handlers_that_read_events_can_call_their_own_topic_too() {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let server = cluster.handle(0);
    let (to, mut events) = (server.id(), server.subscribe());
    // It answers nothing until it has all requests.
    cluster.spawn(0, async move {
        let mut tokens = Vec::new();
        while tokens.len() < 2 * MAX_QUERIES {
            if let Some(gossip_core::Event::Query { token, .. }) = events.next().await {
                tokens.push(token);
            }
        }
        for token in tokens {
            server.answer(token, "").unwrap();
        }
    });
    let mut callers = Callers::default();
    for _ in 0..2 * MAX_QUERIES {
        callers.start(&mut cluster, 1, async move |node, _| {
            node.request(to, "work", "", SECOND).await
        });
    }
    let ended = callers.finish(&mut cluster);
    assert!(ended.iter().all(|it| it.result.is_ok()));
}

/// Every node answers `name` with its own, or fails if that is the payload.
fn named(nodes: usize) -> Simulation {
    settle(Simulation::of(nodes).start(|node: Handle| {
        node.serve("name").unwrap().for_each(move |request| {
            if request.payload == node.name().as_str() {
                request.fail("no such document");
            } else {
                request.reply(node.name().as_str());
            }
        })
    }))
}

#[test]
fn a_repeatable_call_falls_back_to_the_next_owner() {
    let mut cluster = named(4);
    let client = cluster.handle(0);
    let ring = client.ring(Placement::serving("name"));
    let mut keys = (0..).map(|it: u32| it.to_string());
    let wanted = [1, 2].map(|it| cluster.handle(it).id());
    let key = keys.find(|key| ring.owners(key, 2) == wanted).unwrap();
    let [first, second] = [1, 2].map(|it| cluster.handle(it).name().to_string());
    let call = |cluster: &mut Simulation, payload: &str, within: Duration| {
        let call = client.call_any("name", &key, 2, payload, 2 * SECOND);
        cluster.block_on(within, call).map(|it| it.to_string())
    };
    assert_eq!(call(&mut cluster, "", 50 * MILLI), Ok(first.clone()));
    assert_eq!(call(&mut cluster, &first, 50 * MILLI), Ok(second.clone()));
    cluster.crash(1);
    assert_eq!(call(&mut cluster, "", 1100 * MILLI), Ok(second.clone()));
    let error = call(&mut cluster, &second, 2100 * MILLI).unwrap_err();
    assert_eq!(error, RequestError::Failed("no such document".into()));
}

/// Serves `work` with a task per request, and one resource that the tasks use in turn.
async fn serve_in_turn(node: Handle, work: Duration) {
    let mut server = node.serve("work").unwrap();
    let mut free_at = node.now();
    while let Some(request) = server.next().await {
        free_at = free_at.max(node.now()) + work;
        let node = node.clone();
        Spawner::current().spawn(async move {
            node.sleep(free_at - node.now()).await.unwrap();
            request.reply("done");
        });
    }
}

/// Returns how many calls with a fallback fail.
fn failed_fallbacks(cluster: &mut Simulation, owners: usize, rate: u32, seconds: u32) -> usize {
    let mut callers = Callers::default();
    for _ in 0..rate * seconds {
        callers.start(cluster, 3, async move |node, number| {
            node.call_any("work", number.to_string(), owners, "", SECOND)
                .await
        });
        cluster.pass(SECOND / rate);
    }
    let ended = callers.ended();
    ended.iter().filter(|it| it.result.is_err()).count()
}

#[test]
#[ignore = "long"]
fn fallbacks_do_not_keep_servers_overloaded_after_a_spike() {
    for owners in [2, 3] {
        let mut cluster = settle(Simulation::of(4).start(|_| async {}));
        for server in 0..3 {
            let node = cluster.handle(server);
            cluster.spawn(server, serve_in_turn(node, 60 * MILLI));
        }
        cluster.pass(SECOND);
        // The servers can answer 50 calls a second.
        assert!(failed_fallbacks(&mut cluster, owners, 100, 4) > 0);
        failed_fallbacks(&mut cluster, owners, 35, 20);
        assert_eq!(failed_fallbacks(&mut cluster, owners, 35, 5), 0);
        cluster.crash(0);
        assert_eq!(failed_fallbacks(&mut cluster, owners, 10, 3), 0);
    }
}

/// Serves `work` with tasks that take 400 ms, and counts them.
fn serve_slowly(cluster: &mut Simulation, server: usize, served: &Rc<RefCell<u32>>) {
    let (node, served) = (cluster.handle(server), Rc::clone(served));
    cluster.spawn(server, async move {
        let mut requests = node.serve("work").unwrap();
        while let Some(request) = requests.next().await {
            *served.borrow_mut() += 1;
            let node = node.clone();
            Spawner::current().spawn(async move {
                node.sleep(400 * MILLI).await.unwrap();
                request.reply("done");
            });
        }
    });
}

#[test]
fn a_slow_owner_is_passed_over_only_after_its_crash() {
    let mut cluster = settle(Simulation::of(4).start(|_| async {}));
    let served = Rc::default();
    // The caller is an owner too.
    (0..4).for_each(|server| serve_slowly(&mut cluster, server, &served));
    cluster.pass(SECOND);
    assert_eq!(failed_fallbacks(&mut cluster, 3, 20, 3), 0);
    cluster.pass(SECOND);
    assert_eq!(*served.borrow(), 60);
    cluster.crash(0);
    assert_eq!(failed_fallbacks(&mut cluster, 3, 20, 4), 0);
}

#[test]
#[ignore = "long"]
fn a_call_with_a_fallback_sends_its_payload_no_more_often_than_another() {
    let [plain, with_fallback] = [1, 3].map(|owners| {
        let distant = Simulation::of(4).delay(Delay::uniform(50 * MILLI, 51 * MILLI));
        let mut cluster = settle(distant.start(|_| async {}));
        for server in 0..3 {
            let node = cluster.handle(server);
            cluster.spawn(server, serve_in_turn(node, MILLI));
        }
        cluster.pass(SECOND);
        let mut callers = Callers::default();
        for _ in 0..600 {
            callers.start(&mut cluster, 3, async move |node, number| {
                node.call_any("work", number.to_string(), owners, [0; 900], SECOND)
                    .await
            });
            cluster.pass(5 * MILLI);
        }
        assert!(
            callers
                .finish(&mut cluster)
                .iter()
                .all(|it| it.result.is_ok())
        );
        cluster.handle(3).read(|node| node.metrics().bytes_out)
    });
    assert!(
        10 * with_fallback < 11 * plain,
        "{with_fallback} and {plain}"
    );
}

#[test]
fn an_owner_that_takes_no_request_is_passed_over_in_time() {
    let mut cluster = settle(Simulation::of(4).start(|_| async {}));
    let _stuck = cluster.handle(0).serve("work").unwrap();
    serve_slowly(&mut cluster, 1, &Rc::default());
    cluster.pass(SECOND);
    assert_eq!(failed_fallbacks(&mut cluster, 2, 10, 3), 0);
}

#[test]
fn a_weight_that_is_set_before_serving_keeps_calls_away_but_not_requests() {
    let mut cluster = settle(Simulation::of(2).start(|_| async {}));
    let (server, client) = (cluster.handle(0), cluster.handle(1));
    server.set_weight("doc", 0).unwrap();
    let requests = server.serve("doc").unwrap();
    cluster.spawn(0, requests.for_each(|request| request.reply("here")));
    let here = Ok(Value::new("here").unwrap());
    for (weight, expected) in [(0, Err(RequestError::NoServer)), (2, here.clone())] {
        if weight > 0 {
            server.set_weight("doc", weight).unwrap();
        }
        cluster.pass(SECOND);
        let call = client.call("doc", "key", "", SECOND);
        assert_eq!(cluster.block_on(2 * SECOND, call), expected);
        let request = client.request(server.id(), "doc", "", SECOND);
        assert_eq!(cluster.block_on(SECOND, request), here);
    }
}
