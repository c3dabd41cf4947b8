//! Query latency and missing members. Every simulated world checks that each member answers at most
//! once, and that each query completes once and in time.

use core::time::Duration;

use conformance::scenario::{Query, Scenario, Setup};
use conformance::sim::Answers;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, host, key, value};
use gossip_core::{Command, Event, NodeId, QueryId, Targets, Value};

use crate::{figure, play};

/// The outcome of a query: its duration, the number of answers, and the missing members.
#[derive(Debug, PartialEq, Eq)]
struct Done {
    took: Duration,
    answered: usize,
    missing: Vec<usize>,
}

fn ask(cluster: &mut Cluster, by: usize, targets: Targets, timeout: Duration) {
    let query = Command::Query {
        id: QueryId(1),
        targets,
        name: key("who"),
        payload: Value::default(),
        timeout,
    };
    cluster.take_events();
    cluster.command(by, query);
}

/// Runs until the query that has just started completes.
fn done(cluster: &mut Cluster, within: Duration) -> Done {
    let began = cluster.world.now();
    let is_done = |event: &Event| matches!(event, Event::QueryDone { .. });
    cluster.until(within, |cluster| cluster.count_events(is_done) > 0);
    let emitted = cluster.events().iter();
    let mut done = emitted.filter_map(|emitted| match &emitted.event {
        Event::QueryDone {
            answered, missing, ..
        } => Some(Done {
            took: emitted.at.since(began),
            answered: *answered,
            missing: missing.iter().map(|id| cluster.number(*id)).collect(),
        }),
        _ => None,
    });
    done.next_back().expect("it is done")
}

fn answers(after: Duration, length: usize) -> Option<Answers> {
    let payload = value(vec![b'a'; length]);
    Some(Answers { after, payload })
}

#[test]
#[ignore = "long"]
fn a_query_completes_in_one_round_trip_when_all_answer() {
    let mut cluster = Cluster::of(100).form();
    ask(&mut cluster, 7, Targets::All, 60 * SECOND);
    let outcome = done(&mut cluster, SECOND);
    assert_eq!((outcome.answered, outcome.missing.len()), (99, 0));
    assert!(
        outcome.took <= 25 * MILLI,
        "a round trip and 5 ms: {outcome:?}"
    );
    let queries = cluster.count_events(|event| matches!(event, Event::Query { .. }));
    assert_eq!(queries, 99);
    let sent = cluster.node(7).metrics().datagrams_out;
    cluster.pass(100 * MILLI);
    assert!(
        cluster.node(7).metrics().datagrams_out - sent < 20,
        "the query is not retransmitted"
    );
}

#[test]
#[ignore = "long"]
fn all_answer_within_two_seconds_despite_loss_duplication_or_reordering() {
    for (seed, effect) in [
        (1, Effect::Loss(0.1)),
        (2, Effect::Loss(0.1)),
        (3, Effect::Duplicate(0.5)),
        (
            4,
            Effect::Reorder {
                share: 0.5,
                by: Delay::uniform(MILLI, 300 * MILLI),
            },
        ),
    ] {
        let mut cluster = Cluster::of(100).seed(seed).form();
        cluster.disturb(Scope::Everywhere, effect);
        ask(&mut cluster, 0, Targets::All, 2 * SECOND);
        let outcome = done(&mut cluster, 3 * SECOND);
        assert_eq!(
            (outcome.answered, &outcome.missing[..]),
            (99, &[][..]),
            "seed {seed}"
        );
    }
}

/// Most members have never exchanged datagrams, so the querying node must validate its address
/// before it gets long answers.
#[test]
#[ignore = "long"]
fn long_answers_need_address_validation_and_short_ones_do_not() {
    let mut cluster = Cluster::of(60)
        .delay(Delay::uniform(10 * MILLI, 10 * MILLI))
        .form();
    let challenges = |cluster: &Cluster| -> u64 {
        let nodes = cluster.numbers().map(|number| cluster.node(number));
        nodes.map(|node| node.metrics().challenges).sum()
    };
    let before = challenges(&cluster);
    ask(&mut cluster, 30, Targets::All, 2 * SECOND);
    let outcome = done(&mut cluster, SECOND);
    assert_eq!((outcome.answered, outcome.took), (59, 22 * MILLI));
    assert_eq!(challenges(&cluster), before);
    cluster.world.set_answers(answers(Duration::ZERO, 1000));
    ask(&mut cluster, 30, Targets::All, 2 * SECOND);
    let outcome = done(&mut cluster, SECOND);
    assert_eq!((outcome.answered, outcome.took), (59, 42 * MILLI));
    assert!(challenges(&cluster) > before);
    let longest = |event: &Event| matches!(event, Event::Answer { payload, .. } if payload.as_bytes().len() == 1000);
    assert_eq!(cluster.count_events(longest), 59);
    // The address is now validated.
    ask(&mut cluster, 30, Targets::All, 2 * SECOND);
    assert_eq!(done(&mut cluster, SECOND).took, 22 * MILLI);
}

#[test]
fn a_query_reaches_only_the_named_members_or_those_with_the_attribute() {
    let mut cluster = Cluster::of(8).form();
    for number in [0, 2, 5] {
        cluster.set(number, "role", "db");
    }
    cluster.pass(SECOND);
    let db = Targets::Showing {
        key: key("role"),
        value: value("db"),
    };
    let asked = |cluster: &Cluster| -> Vec<usize> {
        let emitted = cluster.events().iter();
        let asked = emitted.filter(|emitted| matches!(emitted.event, Event::Query { .. }));
        let mut asked: Vec<usize> = asked.map(|emitted| emitted.by).collect();
        asked.sort_unstable();
        asked
    };
    ask(&mut cluster, 0, db, 2 * SECOND);
    assert_eq!(done(&mut cluster, SECOND).answered, 2);
    assert_eq!(asked(&cluster), [2, 5], "a node does not query itself");
    let named: Vec<NodeId> = [1, 6].map(|number| cluster.id(number)).into();
    ask(&mut cluster, 0, Targets::Members(named), 2 * SECOND);
    assert_eq!(done(&mut cluster, SECOND).answered, 2);
    assert_eq!(asked(&cluster), [1, 6]);
}

#[test]
fn a_query_stops_waiting_for_a_member_that_crashes_or_leaves() {
    // With time to hand over, the leaving member would answer first.
    let options = Cluster::of(8).config(|config| config.leave_timeout = Duration::ZERO);
    let mut cluster = options.form();
    cluster.crash(3);
    ask(&mut cluster, 0, Targets::All, 60 * SECOND);
    let outcome = done(&mut cluster, 20 * SECOND);
    assert_eq!((outcome.answered, &outcome.missing[..]), (6, &[3][..]));
    let emitted = cluster.events().iter();
    let mut down = emitted
        .filter(|emitted| emitted.by == 0 && matches!(emitted.event, Event::MemberDown { .. }));
    let down = down.next().expect("the crash is reported");
    let emitted = cluster.events().iter();
    let mut end = emitted.filter(|emitted| matches!(emitted.event, Event::QueryDone { .. }));
    assert_eq!(end.next().map(|end| end.at), Some(down.at));
    // One of the remaining members announces its leave and stops before it answers.
    cluster.world.set_answers(answers(SECOND, 0));
    ask(&mut cluster, 0, Targets::All, 60 * SECOND);
    cluster.pass(100 * MILLI);
    cluster.leave(5);
    cluster.pass(MILLI);
    cluster.crash(5);
    let outcome = done(&mut cluster, 5 * SECOND);
    assert_eq!((outcome.answered, &outcome.missing[..]), (5, &[5][..]));
    assert!(outcome.took < SECOND, "{outcome:?}");
}

/// A node built without queries drops them, which looks like an application that never answers.
#[test]
fn a_member_that_never_answers_is_missing_at_the_timeout() {
    let mut cluster = Cluster::of(5).form();
    cluster.world.set_answers(None);
    ask(&mut cluster, 0, Targets::All, 3 * SECOND);
    let outcome = done(&mut cluster, 4 * SECOND);
    assert_eq!(
        (outcome.answered, outcome.missing.len(), outcome.took),
        (0, 4, 3 * SECOND)
    );
    let queries = cluster.count_events(|event| matches!(event, Event::Query { .. }));
    assert_eq!(queries, 4, "each application is asked once");
}

#[test]
fn a_restarted_target_is_not_queried_again_and_a_restarted_sender_forgets_its_query() {
    let mut cluster = Cluster::of(6).form();
    cluster.world.set_answers(answers(SECOND, 0));
    ask(&mut cluster, 0, Targets::All, 10 * SECOND);
    cluster.pass(500 * MILLI);
    cluster.restart(4);
    let outcome = done(&mut cluster, 10 * SECOND);
    assert_eq!((outcome.answered, &outcome.missing[..]), (4, &[4][..]));
    cluster.pass(10 * SECOND);
    ask(&mut cluster, 0, Targets::All, 10 * SECOND);
    cluster.pass(500 * MILLI);
    cluster.restart(0);
    cluster.pass(10 * SECOND);
    let ends = |event: &Event| matches!(event, Event::Answer { .. } | Event::QueryDone { .. });
    assert_eq!(cluster.count_events(ends), 0);
    ask(&mut cluster, 0, Targets::All, 10 * SECOND);
    assert_eq!(done(&mut cluster, 3 * SECOND).answered, 5);
}

/// Retransmissions queue up in the socket of a paused process.
#[test]
fn a_paused_node_emits_each_query_once() {
    let mut cluster = Cluster::of(4).form();
    cluster.world.set_answers(None);
    ask(&mut cluster, 0, Targets::All, 2 * SECOND);
    cluster.pass(20 * MILLI);
    cluster.pause(2);
    cluster.pass(60 * SECOND);
    cluster.resume(2);
    cluster.pass(SECOND);
    let asked = cluster.events().iter();
    let asked =
        asked.filter(|emitted| emitted.by == 2 && matches!(emitted.event, Event::Query { .. }));
    assert_eq!(asked.count(), 1);
}

#[test]
fn a_node_that_leaves_ends_its_queries() {
    let mut cluster = Cluster::of(4).form();
    cluster.world.set_answers(None);
    ask(&mut cluster, 0, Targets::All, 60 * SECOND);
    cluster.leave(0);
    let outcome = done(&mut cluster, 11 * SECOND);
    assert_eq!((outcome.answered, outcome.missing.len()), (0, 3));
    assert!(outcome.took >= 10 * SECOND, "it drains first: {outcome:?}");
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn queries_are_answered_with_encryption() {
    let mut cluster = Cluster::of(30)
        .config(|config| config.keys = vec![gossip_core::SecretKey::new([7; 32])])
        .form();
    for length in [0, 1000] {
        cluster.world.set_answers(answers(Duration::ZERO, length));
        ask(&mut cluster, 3, Targets::All, 2 * SECOND);
        assert_eq!(done(&mut cluster, SECOND).answered, 29);
    }
}

#[test]
#[ignore = "long"]
fn an_empty_answer_costs_the_querying_node_at_most_sixty_bytes() {
    let query = Scenario::Query(Query {
        warm_up: 20 * SECOND,
        queries: 3,
        answer: 0,
        timeout: 2 * SECOND,
    });
    let setup = Setup {
        nodes: 100,
        ..Setup::default()
    };
    let outcome = play(query, &setup);
    assert!(figure(&outcome, "answered") >= 1.0);
    let bytes = ["received_per_answer", "sent_per_answer"].map(|key| figure(&outcome, key));
    assert!(bytes.iter().sum::<f64>() <= 60.0, "{bytes:?}");
}

#[test]
fn a_backward_clock_step_does_not_hide_the_sleep_of_a_requester() {
    for steps_before_sleep in [true, false] {
        let mut cluster = Cluster::of(2).form();
        cluster.world.set_answers(None);
        cluster.world.set_sleeps(host(0), true);
        ask(&mut cluster, 0, Targets::All, 20 * SECOND);
        cluster.pass(20 * MILLI);
        if steps_before_sleep {
            cluster.set_clock(0, -50_000);
        }
        cluster.pass(20 * MILLI);
        cluster.pause(0);
        cluster.pass(40 * SECOND);
        cluster.resume(0);
        cluster.pass(SECOND);
        cluster.set_clock(0, -50_000);
        cluster.pass(21 * SECOND);
        let asked = cluster.count_events(|it| matches!(it, Event::Query { .. }));
        assert_eq!(asked, 1, "steps before sleep: {steps_before_sleep}");
    }
}

#[test]
fn a_requester_whose_host_has_slept_does_not_repeat_a_forgotten_query() {
    for seconds in [10, 25, 60] {
        let mut cluster = Cluster::of(2).form();
        cluster.world.set_answers(None);
        cluster.world.set_sleeps(host(0), true);
        ask(&mut cluster, 0, Targets::All, 20 * SECOND);
        cluster.pass(20 * MILLI);
        cluster.pause(0);
        cluster.pass(seconds * SECOND);
        cluster.resume(0);
        cluster.pass(21 * SECOND);
        let asked = (cluster.events().iter()).filter(|it| matches!(it.event, Event::Query { .. }));
        assert_eq!(asked.count(), 1, "after {seconds} s");
        assert!(cluster.has_emitted(0, |it| matches!(it, Event::QueryDone { .. })));
    }
}
