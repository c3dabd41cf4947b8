//! Serving and calling topics, current values, placements and typed payloads.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::{Context, Waker};

use conformance::service::Simulation;
use conformance::sim::Durability;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{MILLI, SECOND, hosts};
use futures_lite::StreamExt;
use gossip_net::{
    Handle, MemberFilter, Placement, RequestError, SendError, Targets, Value, WriteError,
};

use crate::callers::Callers;

/// Answers with its name, after a warm-up of three seconds.
async fn serve(node: Handle) {
    if node.sleep(3 * SECOND).await.is_err() {
        return;
    }
    let mut server = node.serve("name").unwrap();
    while let Some(request) = server.next().await {
        request.reply(node.name().as_str());
    }
}

fn idle(nodes: usize) -> Simulation {
    let mut cluster = Simulation::of(nodes).start(|_| async {});
    cluster.pass(10 * SECOND);
    cluster
}

fn call(cluster: &mut Simulation, topic: &str, payload: &str) -> Result<Value, RequestError> {
    let node = cluster.handle(0);
    cluster.block_on(2 * SECOND, node.call(topic, "key", payload, SECOND))
}

/// Makes a call every 10 ms, and counts the answers and errors.
fn load(cluster: &mut Simulation, calls: u32) -> BTreeMap<String, u32> {
    let outcomes = Rc::new(RefCell::new(BTreeMap::new()));
    for key in 0..calls {
        let (node, outcomes) = (cluster.handle(0), outcomes.clone());
        cluster.spawn(0, async move {
            let outcome = node.call("name", key.to_string(), "", SECOND).await;
            let outcome = outcome.map_or_else(|it| format!("{it:?}"), |it| it.to_string());
            *outcomes.borrow_mut().entry(outcome).or_default() += 1;
        });
        cluster.pass(10 * MILLI);
    }
    cluster.pass(2 * SECOND);
    outcomes.take()
}

#[test]
#[ignore = "long"]
fn a_restarted_server_is_in_no_ring_before_it_is_warm_although_it_has_a_store() {
    for is_graceful in [true, false] {
        let mut cluster = Simulation::of(3).disks(Durability::Synced).start(serve);
        cluster.pass(20 * SECOND);
        let ring = cluster.handle(0).watch_ring(Placement::serving("name"));
        let ring = ring.into_current();
        assert_eq!(ring.get().len(), 3);
        if is_graceful {
            let node = cluster.handle(2);
            cluster
                .block_on(30 * SECOND, node.leave_and_wait())
                .unwrap();
        }
        cluster.restart(2);
        cluster.pass(2 * SECOND);
        assert_eq!(ring.get().len(), 2);
        assert!(load(&mut cluster, 300).keys().eq(["n0", "n1", "n2"]));
    }
}

#[test]
fn no_call_fails_while_a_server_leaves() {
    let mut cluster = Simulation::of(3).start(serve);
    cluster.pass(20 * SECOND);
    let leaving = cluster.handle(2);
    cluster.spawn(2, async move {
        leaving.sleep(SECOND + MILLI / 2).await.unwrap();
        leaving.leave().unwrap();
    });
    assert!(load(&mut cluster, 300).keys().eq(["n0", "n1", "n2"]));
}

#[test]
fn no_call_of_a_distant_caller_fails_while_a_server_leaves() {
    // A server that has never been called must wait too.
    for earlier_calls in [100, 0] {
        let mut cluster = Simulation::of(3).start(serve);
        // The caller's estimate of the RTT is that of the near server.
        let delay = Effect::Delay(Delay::uniform(200 * MILLI, 200 * MILLI));
        cluster.disturb(Scope::Across(hosts([2])), delay);
        cluster.pass(30 * SECOND);
        // The server is idle when it leaves, and so does not drain.
        load(&mut cluster, earlier_calls);
        cluster.handle(2).leave().unwrap();
        cluster.pass(100 * MILLI);
        let outcomes = load(&mut cluster, 100);
        assert!(outcomes.keys().eq(["n0", "n1"]), "{outcomes:?}");
    }
}

/// Three servers. Node 0 has so long an interval that it does not count a few seconds as a pause.
fn with_patient_caller(seed: u64) -> Simulation {
    let options = Simulation::of(3).seed(seed).each(|number, config| {
        if number == 0 {
            config.interval = 4 * SECOND;
        }
    });
    let mut cluster = options.start(serve);
    cluster.pass(30 * SECOND);
    cluster
}

#[test]
fn a_caller_that_keeps_pausing_for_longer_than_it_runs_still_calls() {
    let delay = Delay::uniform(40 * MILLI, 40 * MILLI);
    let mut cluster = Simulation::of(2).delay(delay).start(serve);
    cluster.pass(20 * SECOND);
    let (to, mut callers) = (cluster.handle(1).id(), Callers::default());
    for cycle in 0..10 {
        cluster.pause(0);
        cluster.pass(2500 * MILLI);
        cluster.resume(0);
        if cycle < 4 {
            callers.start(&mut cluster, 0, async move |node, _| {
                node.request(to, "name", "", 10 * SECOND).await
            });
        }
        cluster.pass(50 * MILLI);
    }
    for call in callers.finish(&mut cluster) {
        assert!(call.result.is_ok(), "{call:?}");
    }
}

#[test]
#[ignore = "long"]
fn no_call_fails_if_its_caller_was_paused_while_a_server_left() {
    for seed in 1..=8 {
        let mut cluster = with_patient_caller(seed);
        assert!(call(&mut cluster, "name", "").is_ok());
        let mut callers = Callers::default();
        cluster.pause(0);
        for _ in 0..200 {
            callers.start(&mut cluster, 0, async |node, number| {
                node.call("name", number.to_string(), "", SECOND).await
            });
        }
        // Other datagrams precede the announcement.
        cluster.pass(SECOND);
        cluster.handle(2).leave().unwrap();
        cluster.pass(2 * SECOND);
        cluster.resume(0);
        for call in callers.finish(&mut cluster) {
            assert!(call.result.is_ok(), "{call:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn no_call_fails_if_its_busy_caller_was_paused_before_it_could_send() {
    for seed in 1..=4 {
        let mut cluster = with_patient_caller(seed);
        assert!(call(&mut cluster, "name", "").is_ok());
        let node = cluster.handle(0);
        let calls = (0..20).map(|key| Box::pin(node.call("name", key.to_string(), "", 9 * SECOND)));
        let mut calls: Vec<_> = calls.collect();
        let mut context = Context::from_waker(Waker::noop());
        cluster.pause(0);
        for call in &mut calls {
            assert!(call.as_mut().poll(&mut context).is_pending());
        }
        // More than one turn's datagrams precede the announcement.
        for _ in 0..100 {
            let (peer, to) = (cluster.handle(1), node.id());
            cluster.spawn(1, async move {
                let _ = peer.request(to, "name", "", 100 * MILLI).await;
            });
            cluster.pass(10 * MILLI);
        }
        cluster.handle(2).leave().unwrap();
        cluster.pass(2 * SECOND);
        cluster.resume(0);
        for call in calls {
            assert_matches!(cluster.block_on(9 * SECOND, call), Ok(_));
        }
    }
}

#[test]
fn no_call_fails_if_its_paused_caller_learns_of_a_leave_only_later() {
    let mut cluster = Simulation::of(3).start(serve);
    cluster.pass(20 * SECOND);
    assert!(call(&mut cluster, "name", "").is_ok());
    cluster.pause(0);
    cluster.disturb(Scope::To(hosts([0])), Effect::Cut);
    cluster.handle(2).leave().unwrap();
    cluster.pass(3 * SECOND);
    cluster.heal();
    let delay = Effect::Delay(Delay::uniform(300 * MILLI, 300 * MILLI));
    cluster.disturb(Scope::To(hosts([0])), delay);
    cluster.resume(0);
    let mut callers = Callers::default();
    for _ in 0..20 {
        callers.start(&mut cluster, 0, async |node, number| {
            node.call("name", number.to_string(), "", 5 * SECOND).await
        });
    }
    for call in callers.finish(&mut cluster) {
        assert!(call.result.is_ok() && call.took < 1500 * MILLI, "{call:?}");
    }
}

#[test]
fn a_leaving_server_repeats_the_lost_answer_of_a_slow_handler() {
    let mut cluster = idle(2);
    let (node, client) = (cluster.handle(1), cluster.handle(0));
    let mut server = node.serve("slow").unwrap();
    cluster.spawn(1, async move {
        let request = server.next().await.unwrap();
        node.sleep(3 * SECOND).await.unwrap();
        node.leave().unwrap();
        node.sleep(SECOND).await.unwrap();
        request.reply("done");
    });
    let (to, mut callers) = (cluster.handle(1).id(), Callers::default());
    callers.start(&mut cluster, 0, async move |_, _| {
        client.request(to, "slow", "", 30 * SECOND).await
    });
    cluster.pass(3950 * MILLI);
    cluster.disturb(Scope::To(hosts([0])), Effect::Cut);
    cluster.pass(100 * MILLI);
    cluster.heal();
    let call = callers.finish(&mut cluster).remove(0);
    assert!(call.result.is_ok(), "{call:?}");
}

#[test]
fn a_server_owns_no_key_until_its_node_is_ready() {
    let mut cluster = Simulation::of(2).start(|_| async {});
    cluster.cut_off([1]);
    let node = cluster.handle(1);
    let _server = node.serve("name").unwrap();
    cluster.pass(10 * SECOND);
    assert!(node.ring(Placement::serving("name")).is_empty());
    cluster.heal();
    cluster.pass(30 * SECOND);
    let ring = cluster.handle(0).ring(Placement::serving("name"));
    assert!(ring.members().eq([node.id()]));
}

#[test]
fn a_dropped_server_passes_its_unread_and_later_calls_to_the_next_owner() {
    let mut cluster = idle(3);
    let (client, old, next) = (cluster.handle(0), cluster.handle(1), cluster.handle(2));
    // Without the withdrawal, a subscription would make the node accept any topic.
    cluster.spawn(1, old.subscribe().for_each(drop));
    let server = old.serve("name").unwrap();
    cluster.pass(SECOND);
    let waiting = old.clone();
    cluster.spawn(1, async move {
        waiting.sleep(100 * MILLI).await.unwrap();
        drop(server);
    });
    cluster.spawn(2, async move {
        next.sleep(300 * MILLI).await.unwrap();
        let server = next.serve("name").unwrap();
        server.for_each(|request| request.reply("next")).await;
    });
    assert_eq!(call(&mut cluster, "name", "").unwrap(), "next");
    let late = cluster.block_on(2 * SECOND, client.request(old.id(), "name", "", SECOND));
    assert_eq!(late, Err(RequestError::Refused));
}

#[test]
fn a_call_that_may_have_been_served_is_not_repeated() {
    let mut cluster = idle(3);
    let served = Rc::new(RefCell::new(Vec::new()));
    for number in [1, 2] {
        let (node, served) = (cluster.handle(number), served.clone());
        let server = node.serve("slow").unwrap();
        cluster.spawn(
            number,
            server.for_each(move |it| served.borrow_mut().push((number, it))),
        );
    }
    cluster.pass(SECOND);
    let (node, outcome) = (cluster.handle(0), Rc::new(RefCell::new(None)));
    let result = outcome.clone();
    cluster.spawn(0, async move {
        let called = node.call("slow", "key", "", 30 * SECOND).await;
        *result.borrow_mut() = Some(called);
    });
    cluster.pass(SECOND);
    let owner = served.borrow()[0].0;
    cluster.crash(owner);
    cluster.pass(20 * SECOND);
    assert_eq!(outcome.take(), Some(Err(RequestError::MemberLost)));
    assert_eq!(served.borrow().len(), 1);
}

#[test]
fn the_errors_of_a_handler_reach_its_caller() {
    for server in [0, 1] {
        let mut cluster = idle(2);
        assert_eq!(call(&mut cluster, "half", "2"), Err(RequestError::NoServer));
        let requests = cluster.handle(server).serve_json::<u32>("half").unwrap();
        let serving = requests.for_each(|request| match request.payload {
            0 => {}
            1 => request.reply(vec![0; gossip_core::MAX_MAP_VALUE + 1]),
            number if number % 2 == 1 => request.fail(format_args!("{number} is odd")),
            number => request.reply_json(&(number / 2)),
        });
        cluster.spawn(server, serving);
        let node = cluster.handle(0);
        let half = cluster.block_on(SECOND, node.call_json("half", "key", &8, SECOND));
        assert_eq!(half, Ok(4));
        let text = cluster.block_on(SECOND, node.call_json::<String>("half", "", &8, SECOND));
        assert_matches!(text, Err(RequestError::InvalidAnswer(_)));
        let odd = Err(RequestError::Failed("3 is odd".into()));
        let to = cluster.handle(server).id();
        assert_eq!(
            cluster.block_on(SECOND, node.request_json::<u32>(to, "half", &3, SECOND)),
            odd
        );
        assert_eq!(
            call(&mut cluster, "half", "1"),
            Err(RequestError::AnswerTooLarge)
        );
        for (payload, reason) in [("0", "dropped"), ("x", "cannot decode")] {
            let error = call(&mut cluster, "half", payload).unwrap_err();
            assert!(error.to_string().contains(reason) && !error.is_retry_safe());
        }
        let plain = cluster.block_on(SECOND, node.request(to, "half", "3", SECOND));
        assert_eq!(plain, Err(RequestError::Failed("3 is odd".into())));
        let other = cluster.handle(1 - server);
        let mut answers = other.query(Targets::All, "half", "3", SECOND).unwrap();
        assert_eq!(cluster.block_on(2 * SECOND, answers.next()), None);
        let outcome = answers.outcome().unwrap();
        assert_eq!((outcome.answered, outcome.failed.len()), (0, 1));
        for counted in [
            r#""no_server"} 1"#,
            r#""failed"} 4"#,
            r#""invalid_answer"} 1"#,
        ] {
            assert!(node.prometheus().contains(counted), "{counted}");
        }
    }
}

#[test]
fn invalid_topics_and_documents_are_refused_at_once() {
    let mut cluster = idle(1);
    let node = cluster.handle(0);
    let long = node.serve("t".repeat(120)).unwrap_err();
    assert_matches!(long, WriteError::TopicTooLong { .. });
    assert!(node.set("gossip/serves/name", "1").is_err());
    let _server = node.serve("name").unwrap();
    assert!(node.unset("gossip/serves/name").is_err());
    assert_matches!(call(&mut cluster, "", ""), Err(RequestError::Send(_)));
    let sent = node.send_json(node.id(), "numbers", &f64::NAN);
    assert_matches!(sent, Err(SendError::Encode(_)));
    node.shutdown();
    assert!(node.serve("name").is_err());
    assert_matches!(call(&mut cluster, "any", ""), Err(RequestError::Send(_)));
}

#[test]
#[ignore = "long"]
fn a_current_value_follows_peers_and_shows_own_writes_at_once() {
    let mut cluster = idle(3);
    let (node, peer) = (cluster.handle(0), cluster.handle(2));
    let limit = node.map().watch_json::<u32>("config/limit").into_current();
    let settings = node.map().watch_prefix("config/").into_current();
    let databases = MemberFilter::up().attribute("role", "db");
    let databases = node.watch_members_where(databases).into_current();
    let sessions = node.member_state().watch_members(MemberFilter::up(), "s/");
    let sessions = sessions.into_current();
    let count = || {
        sessions
            .get()
            .iter()
            .map(|it| it.entries.len())
            .sum::<usize>()
    };
    let before = settings.get();
    for number in 1..200 {
        node.map().put_json("config/limit", &number).unwrap();
        assert_eq!(*limit.get(), Some(number));
    }
    node.set("role", "db").unwrap();
    assert_eq!((databases.get().len(), settings.get().len()), (1, 1));
    assert!(before.is_empty());

    peer.map().put("config/limit", "not a number").unwrap();
    peer.map()
        .put_json_with_ttl("config/lease", &[1], 5 * SECOND)
        .unwrap();
    peer.set("role", "db").unwrap();
    peer.member_state().put_json("s/ada", &true).unwrap();
    cluster.pass(SECOND);
    peer.map().put("config/limit", "not a number").unwrap();
    cluster.pass(SECOND);
    assert_eq!(*limit.get(), Some(199));
    assert_eq!(settings.get().get("config/lease").unwrap(), "[1]");
    assert_eq!((databases.get().len(), count()), (2, 1));
    assert_eq!(
        node.member_state().get_json(peer.id(), "s/ada").unwrap(),
        Some(true)
    );

    cluster.crash(2);
    node.map().delete("config/limit").unwrap();
    cluster.pass(15 * SECOND);
    assert_eq!((*limit.get(), settings.get().len()), (None, 0));
    assert_eq!((databases.get().len(), count()), (1, 0));
    let state = node.member_state();
    assert_eq!(state.entries("s/").len(), 1);
    assert_eq!(state.entries_where(MemberFilter::up(), "s/"), []);

    // More changes than a watch tracks, and more keys than it reads in one step.
    for number in 0..5000 {
        node.map().put(format!("config/{number}"), "").unwrap();
    }
    assert_eq!(settings.get().len(), 5000);
}

#[test]
fn the_lists_of_a_member_watch_share_the_members_that_have_not_changed() {
    let mut cluster = idle(3);
    let mut lists = cluster.handle(0).watch_members();
    let before = cluster.block_on(SECOND, lists.next()).unwrap();
    cluster.handle(1).set("role", "db").unwrap();
    let after = cluster.block_on(SECOND, lists.next()).unwrap();
    assert_eq!(after.len(), 3);
    for (old, new) in before.iter().zip(&after) {
        let has_changed = new.id == cluster.handle(1).id();
        assert_eq!(new.attribute_str("role").is_some(), has_changed);
        assert_eq!(std::sync::Arc::ptr_eq(old, new), !has_changed);
    }
}

#[test]
fn a_ring_takes_zones_and_weights_from_attributes_and_keeps_the_previous_one() {
    let mut cluster = idle(6);
    let nodes = cluster.handles();
    for (number, node) in nodes.iter().enumerate() {
        node.set("zone", ["a", "b", "c"][number % 3]).unwrap();
    }
    nodes[5].set("disks", "none").unwrap();
    cluster.pass(SECOND);
    let placement = Placement::from(MemberFilter::up());
    let mut rings = nodes[0].watch_ring(placement.zone_from("zone").weight_from("disks"));
    let first = cluster.block_on(SECOND, rings.next()).unwrap();
    assert_eq!((first.len(), rings.previous().len()), (6, 0));
    let number_of = |id| nodes.iter().position(|it| it.id() == id).unwrap();
    for key in 0..100_u8 {
        let owners = first.owners(&[key], 3).into_iter();
        let zones: BTreeSet<_> = owners.map(|id| number_of(id) % 3).collect();
        assert_eq!(zones.len(), 3);
    }

    nodes[1].set("disks", "0").unwrap();
    nodes[2].set("disks", "12").unwrap();
    cluster.pass(SECOND);
    let second = cluster.block_on(SECOND, rings.next()).unwrap();
    assert_eq!(rings.previous().digest(), first.digest());
    assert!(!second.contains(nodes[1].id()));
    let owned = (0..1000).filter(|key| second.owner_of(key.to_string()) == Some(nodes[2].id()));
    assert!((680..820).contains(&owned.count()));

    let server = nodes[3].serve("name").unwrap();
    server.set_weight(0).unwrap();
    assert!(nodes[3].ring(Placement::serving("name")).is_empty());
}

#[test]
fn a_ring_watch_that_was_not_polled_during_a_restart_reports_the_new_process() {
    let mut cluster = Simulation::of(3).start(serve);
    cluster.pass(20 * SECOND);
    let mut rings = cluster.handle(0).watch_ring(Placement::serving("name"));
    let before = cluster.block_on(SECOND, rings.next()).unwrap();
    assert_eq!(before.len(), 3);

    cluster.restart(2);
    cluster.pass(20 * SECOND);
    let after = cluster.block_on(SECOND, rings.next()).unwrap();
    assert_eq!(after.digest(), before.digest());
    let restarted = cluster.handle(2).id();
    for key in 0..100_u8 {
        let mut owners = after.owners(&[key], 2);
        assert_eq!(owners, before.owners(&[key], 2));
        owners.retain(|id| *id == restarted);
        assert_eq!(rings.previous().moved(&after, &[key], 2), owners);
    }
}
