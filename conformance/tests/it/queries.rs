//! Queries: all answer, or are missing. That each member answers once and each query ends once and in time is checked in
//! every simulated world; here is when.

use core::time::Duration;

use conformance::scenario::{Query, Scenario, Setup};
use conformance::sim::Answers;
use conformance::sim::network::{Delay, Effect, Scope};
use conformance::testkit::{Cluster, MILLI, SECOND, key, value};
use gossip_core::{Command, Event, NodeId, QueryId, Targets, Value};

use crate::{figure, play};

/// What became of a query: how long it took, how many have answered, and who is missing.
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
    cluster.take_told();
    cluster.command(by, query);
}

/// Lets time pass until the query that began just now is done.
fn done(cluster: &mut Cluster, within: Duration) -> Done {
    let began = cluster.world.now();
    let is_done = |event: &Event| matches!(event, Event::QueryDone { .. });
    cluster.until(within, |cluster| cluster.count_told(is_done) > 0);
    let told = cluster.told().iter();
    let mut done = told.filter_map(|told| match &told.event {
        Event::QueryDone {
            answered, missing, ..
        } => Some(Done {
            took: told.at.since(began),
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
fn all_answer_a_query_at_once_and_it_is_over() {
    let mut cluster = Cluster::of(100).form();
    ask(&mut cluster, 7, Targets::All, 60 * SECOND);
    let over = done(&mut cluster, SECOND);
    assert_eq!((over.answered, over.missing.len()), (99, 0));
    assert!(over.took <= 25 * MILLI, "a round trip and 5 ms: {over:?}");
    let questions = cluster.count_told(|event| matches!(event, Event::Query { .. }));
    assert_eq!(questions, 99);
    let sent = cluster.node(7).metrics().datagrams_out;
    cluster.pass(100 * MILLI);
    assert!(
        cluster.node(7).metrics().datagrams_out - sent < 20,
        "nobody is asked again"
    );
}

#[test]
#[ignore = "long"]
fn all_answer_within_two_seconds_where_a_tenth_is_lost_or_comes_twice() {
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
        let over = done(&mut cluster, 3 * SECOND);
        assert_eq!(
            (over.answered, &over.missing[..]),
            (99, &[][..]),
            "seed {seed}"
        );
    }
}

/// Most members have never spoken to each other. So an asker has to prove its address before it gets long answers.
#[test]
#[ignore = "long"]
fn long_answers_come_after_a_proof_and_short_ones_without() {
    let mut cluster = Cluster::of(60)
        .delay(Delay::uniform(10 * MILLI, 10 * MILLI))
        .form();
    let challenges = |cluster: &Cluster| -> u64 {
        let nodes = cluster.numbers().map(|number| cluster.node(number));
        nodes.map(|node| node.metrics().challenges).sum()
    };
    let before = challenges(&cluster);
    ask(&mut cluster, 30, Targets::All, 2 * SECOND);
    let over = done(&mut cluster, SECOND);
    assert_eq!((over.answered, over.took), (59, 22 * MILLI));
    assert_eq!(challenges(&cluster), before);
    cluster.world.set_answers(answers(Duration::ZERO, 1000));
    ask(&mut cluster, 30, Targets::All, 2 * SECOND);
    let over = done(&mut cluster, SECOND);
    assert_eq!((over.answered, over.took), (59, 42 * MILLI));
    assert!(challenges(&cluster) > before);
    let longest = |event: &Event| matches!(event, Event::Answer { payload, .. } if payload.as_bytes().len() == 1000);
    assert_eq!(cluster.count_told(longest), 59);
    // From now on they know.
    ask(&mut cluster, 30, Targets::All, 2 * SECOND);
    assert_eq!(done(&mut cluster, SECOND).took, 22 * MILLI);
}

#[test]
fn who_shows_an_attribute_or_is_named_is_asked_and_nobody_else() {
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
        let told = cluster.told().iter();
        let asked = told.filter(|told| matches!(told.event, Event::Query { .. }));
        let mut asked: Vec<usize> = asked.map(|told| told.by).collect();
        asked.sort_unstable();
        asked
    };
    ask(&mut cluster, 0, db, 2 * SECOND);
    assert_eq!(done(&mut cluster, SECOND).answered, 2);
    assert_eq!(asked(&cluster), [2, 5], "the asker does not ask itself");
    let named: Vec<NodeId> = [1, 6].map(|number| cluster.id(number)).into();
    ask(&mut cluster, 0, Targets::Members(named), 2 * SECOND);
    assert_eq!(done(&mut cluster, SECOND).answered, 2);
    assert_eq!(asked(&cluster), [1, 6]);
}

#[test]
fn who_dies_or_leaves_meanwhile_is_missing_at_once() {
    let mut cluster = Cluster::of(8).form();
    cluster.crash(3);
    ask(&mut cluster, 0, Targets::All, 60 * SECOND);
    let over = done(&mut cluster, 20 * SECOND);
    assert_eq!((over.answered, &over.missing[..]), (6, &[3][..]));
    let told = cluster.told().iter();
    let mut down =
        told.filter(|told| told.by == 0 && matches!(told.event, Event::MemberDown { .. }));
    let down = down.next().expect("it is told");
    let told = cluster.told().iter();
    let mut end = told.filter(|told| matches!(told.event, Event::QueryDone { .. }));
    assert_eq!(end.next().map(|end| end.at), Some(down.at));
    // Of these, one leaves before it answers.
    cluster.world.set_answers(answers(SECOND, 0));
    ask(&mut cluster, 0, Targets::All, 60 * SECOND);
    cluster.pass(100 * MILLI);
    cluster.leave(5);
    let over = done(&mut cluster, 5 * SECOND);
    assert_eq!((over.answered, &over.missing[..]), (5, &[5][..]));
    assert!(over.took < SECOND, "{over:?}");
}

/// A node that was built without queries drops questions, as one does whose application is silent.
#[test]
fn who_never_answers_is_missing_when_the_time_is_over() {
    let mut cluster = Cluster::of(5).form();
    cluster.world.set_answers(None);
    ask(&mut cluster, 0, Targets::All, 3 * SECOND);
    let over = done(&mut cluster, 4 * SECOND);
    assert_eq!(
        (over.answered, over.missing.len(), over.took),
        (0, 4, 3 * SECOND)
    );
    let questions = cluster.count_told(|event| matches!(event, Event::Query { .. }));
    assert_eq!(questions, 4, "each application is asked once");
}

#[test]
fn a_target_that_starts_again_is_asked_again_and_an_asker_that_does_forgets() {
    let mut cluster = Cluster::of(6).form();
    cluster.world.set_answers(answers(SECOND, 0));
    ask(&mut cluster, 0, Targets::All, 10 * SECOND);
    cluster.pass(500 * MILLI);
    cluster.restart(4);
    let over = done(&mut cluster, 10 * SECOND);
    assert_eq!((over.answered, &over.missing[..]), (5, &[][..]));
    cluster.pass(10 * SECOND);
    ask(&mut cluster, 0, Targets::All, 10 * SECOND);
    cluster.pass(500 * MILLI);
    cluster.restart(0);
    cluster.pass(10 * SECOND);
    let ends = |event: &Event| matches!(event, Event::Answer { .. } | Event::QueryDone { .. });
    assert_eq!(cluster.count_told(ends), 0);
    ask(&mut cluster, 0, Targets::All, 10 * SECOND);
    assert_eq!(done(&mut cluster, 3 * SECOND).answered, 5);
}

/// Questions wait in the socket of a process that stands still.
#[test]
fn a_process_that_stood_still_is_told_each_question_once() {
    let mut cluster = Cluster::of(4).form();
    cluster.world.set_answers(None);
    ask(&mut cluster, 0, Targets::All, 2 * SECOND);
    cluster.pass(20 * MILLI);
    cluster.pause(2);
    cluster.pass(60 * SECOND);
    cluster.resume(2);
    cluster.pass(SECOND);
    let asked = cluster.told().iter();
    let asked = asked.filter(|told| told.by == 2 && matches!(told.event, Event::Query { .. }));
    assert_eq!(asked.count(), 1);
}

#[test]
fn a_node_that_leaves_ends_its_queries() {
    let mut cluster = Cluster::of(4).form();
    cluster.world.set_answers(None);
    ask(&mut cluster, 0, Targets::All, 60 * SECOND);
    cluster.leave(0);
    let over = done(&mut cluster, SECOND);
    assert_eq!(
        (over.answered, over.missing.len(), over.took),
        (0, 3, Duration::ZERO)
    );
}

#[cfg(feature = "encryption")]
#[test]
#[ignore = "long"]
fn queries_are_answered_under_a_key() {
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
fn an_answer_without_a_payload_costs_the_asker_sixty_bytes_at_most() {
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
