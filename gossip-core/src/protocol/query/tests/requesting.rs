//! Unit tests of the requesting side of queries.

use alloc::vec::Vec;
use core::time::Duration;
use std::string::String;

use siphasher::sip::SipHasher13;

use super::{key, value};
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::query_id::{MAX_QUERIES, QueryId, Targets, Ticket};
use crate::context::{Outgoing, QueryOutgoing, Timer};
use crate::model::member_log::attribute::Declared;
use crate::model::membership::MemberState;
use crate::protocol::query::requester::{NewQuery, NoAnswer, Report, Requester};
use crate::protocol::query::sizes::Path;
use crate::protocol::testing::{Context, at, context, generation, log_of};

const SECOND: Duration = Duration::from_secs(1);

fn requester() -> Requester {
    Requester::new(SipHasher13::new_with_keys(1, 2))
}

fn later_generation() -> Generation {
    Generation::new(Stamp::from_bits(generation().stamp().to_bits() + 1))
}

fn begin(
    requester: &mut Requester,
    context: &mut Context,
    id: u64,
    targets: &Targets,
) -> Result<(), CommandError> {
    let query = NewQuery {
        id: QueryId(id),
        report: Report::Events,
        targets,
        name: key("who"),
        payload: value(""),
        timeout: 2 * SECOND,
        path: Path::Wide,
    };
    requester.begin(&context.env, &context.members, &mut context.effects, query)
}

/// Drains the queued requests, as targets with their tickets.
fn sent_requests(context: &mut Context) -> Vec<(NodeId, Ticket)> {
    let sent_requests = context
        .effects
        .drain_messages()
        .map(|message| match message {
            Outgoing::Query(QueryOutgoing::Ask { to, ticket, .. }) => (to, ticket),
            other => panic!("{other:?}"),
        });
    sent_requests.collect()
}

/// Advances to the next deadline and returns the requests sent.
fn wake(requester: &mut Requester, context: &mut Context) -> Vec<(NodeId, Ticket)> {
    context.env.now = context.effects.timers.next().expect("something is due");
    assert!(
        context
            .effects
            .timers
            .take_due(Timer::Query, context.env.now)
    );
    requester.on_due(&context.env, &context.members, &mut context.effects);
    sent_requests(context)
}

/// Drains the emitted events, in an abbreviated form.
fn events(context: &mut Context) -> Vec<String> {
    let events = context.effects.drain_events().map(|event| match event {
        Event::Answer { query, from, .. } => std::format!("{} {}", query.0, from.as_u64()),
        Event::QueryRefused { query, from } => {
            std::format!("{} refused {}", query.0, from.as_u64())
        }
        Event::QueryDone {
            query,
            answered,
            missing,
        } => {
            let missing: Vec<u64> = missing.iter().map(|id| id.as_u64()).collect();
            std::format!("{} done {answered} {missing:?}", query.0)
        }
        other => panic!("{other:?}"),
    });
    events.collect()
}

#[test]
fn requests_are_paced_and_retransmitted() {
    let mut context = context(|_| ());
    for number in 1..=100 {
        context.learn(number);
    }
    let mut requester = requester();
    begin(&mut requester, &mut context, 1, &Targets::All).unwrap();
    let mut first = sent_requests(&mut context);
    assert_eq!((first.len(), context.env.now), (40, at(0)));
    first.extend(wake(&mut requester, &mut context));
    first.extend(wake(&mut requester, &mut context));
    assert_eq!((first.len(), context.env.now), (100, at(4)));
    for (id, ticket) in &first[1..] {
        requester.on_answer(&context.env, &mut context.effects, *id, *ticket, b"");
    }
    assert_eq!(events(&mut context).len(), 99);
    // All but one have answered within 4 ms, so the last one times out soon.
    let (silent, ticket) = first[0];
    context.effects.timers.set(Timer::Query, Some(at(4)));
    assert_eq!(wake(&mut requester, &mut context), []);
    let mut again = Vec::new();
    while context
        .effects
        .timers
        .next()
        .is_some_and(|next| next < at(2000))
    {
        assert_eq!(wake(&mut requester, &mut context), [(silent, ticket)]);
        again.push(context.env.now);
    }
    assert_eq!(again, [50, 150, 350, 750, 1550].map(at));
    assert_eq!(wake(&mut requester, &mut context), []);
    assert_eq!(events(&mut context), ["1 done 99 [1]"]);
    assert_eq!(
        (context.env.now, context.effects.timers.next()),
        (at(2000), None)
    );
}

#[test]
fn an_answer_counts_once_and_only_from_its_target() {
    let mut context = context(|_| ());
    let (one, other) = (context.learn(1), context.learn(2));
    let mut requester = requester();
    begin(&mut requester, &mut context, 7, &Targets::All).unwrap();
    let [(_, first), (_, second)] = sent_requests(&mut context)[..] else {
        panic!("two are asked");
    };
    let Ticket([a, b, .., f]) = first;
    let forged = Ticket([a, b, 0, 0, 0, !f]);
    let beyond = Ticket([!a, first.0[1], first.0[2], first.0[3], first.0[4], f]);
    for (from, ticket) in [(one, forged), (one, beyond), (other, first), (one, second)] {
        requester.on_answer(&context.env, &mut context.effects, from, ticket, b"");
    }
    assert!(events(&mut context).is_empty());
    let sender = requester.recognise(second).unwrap();
    assert_eq!((sender.id, sender.generation), (other, generation()));
    assert_eq!(requester.recognise(forged), None);
    assert_eq!(requester.recognise(beyond), None);
    for _ in 0..2 {
        requester.on_answer(&context.env, &mut context.effects, one, first, b"");
    }
    requester.on_answer(&context.env, &mut context.effects, other, second, b"");
    requester.on_answer(&context.env, &mut context.effects, other, second, b"");
    assert_eq!(events(&mut context), ["7 1", "7 2", "7 done 2 []"]);
    assert_eq!(requester.recognise(second), None);
}

#[test]
fn a_departed_or_restarted_target_is_not_asked_again() {
    let mut context = context(|_| ());
    let [down, leaving, _restarted, _silent] = [1, 2, 3, 4].map(|number| context.learn(number));
    let mut requester = requester();
    begin(&mut requester, &mut context, 1, &Targets::All).unwrap();
    let tickets = sent_requests(&mut context);
    let table = &mut context.members.table;
    table.set_state(down, context.env.now, MemberState::Down);
    for (number, generation, declared) in [
        (2, generation(), Declared::Leaving),
        (3, later_generation(), Declared::Up),
    ] {
        let log = log_of(generation, number, declared);
        table.change_log(NodeId::from_u64(number.into()), |held| *held = log);
    }
    let encoded = tickets.iter().map(|(_, ticket)| {
        let request = requester.request(at(0), &context.env, table, *ticket);
        request.is_some()
    });
    assert_eq!(encoded.collect::<Vec<_>>(), [false, true, false, true]);
    requester.review(&context.env, &context.members, &mut context.effects, None);
    assert_eq!(wake(&mut requester, &mut context), [tickets[3]]);
    // An answer that was already in flight still counts.
    for (from, ticket) in [tickets[0], tickets[3]] {
        requester.on_answer(&context.env, &mut context.effects, from, ticket, b"");
    }
    assert_eq!(events(&mut context), ["1 1", "1 4", "1 done 2 [2, 3]"]);
    assert_eq!(
        (tickets[1].0, context.effects.timers.next()),
        (leaving, None)
    );
}

#[test]
fn a_request_is_not_repeated_under_a_raised_generation() {
    let mut context = context(|_| ());
    context.learn(1);
    let mut requester = requester();
    begin(&mut requester, &mut context, 1, &Targets::All).unwrap();
    let (_, ticket) = sent_requests(&mut context)[0];
    context.env.generation = later_generation();
    let request = requester.request(at(0), &context.env, &context.members.table, ticket);
    assert!(request.is_none());
    assert_eq!(wake(&mut requester, &mut context), []);
    assert_eq!(events(&mut context), ["1 done 0 [1]"]);
}

#[test]
fn requests_to_one_member_are_not_paced_and_a_small_query_is_not_delayed() {
    let mut context = context(|_| ());
    let [one, _] = [1, 2].map(|number| context.learn(number));
    let mut requester = requester();
    for id in 0..21 {
        begin(&mut requester, &mut context, id, &Targets::All).unwrap();
        let expected = if id < 20 { 2 } else { 0 };
        assert_eq!(sent_requests(&mut context).len(), expected, "query {id}");
    }
    let to = Targets::Members([one].into());
    for id in (100..).take(MAX_QUERIES) {
        begin(&mut requester, &mut context, id, &to).unwrap();
        assert_eq!(sent_requests(&mut context).len(), 1);
    }
}

#[test]
fn a_refusal_counts_only_if_the_target_cannot_have_served_the_request() {
    for (generation, retransmissions, expected) in [
        (generation(), 0, true),
        (generation(), 1, true),
        (later_generation(), 0, false),
    ] {
        let mut context = context(|_| ());
        let id = context.learn(1);
        let mut requester = requester();
        begin(&mut requester, &mut context, 1, &Targets::All).unwrap();
        let (_, ticket) = sent_requests(&mut context)[0];
        for _ in 0..retransmissions {
            wake(&mut requester, &mut context);
        }
        let from = Origin { id, generation };
        let effects = &mut context.effects;
        requester.on_no_answer(effects, from, ticket, NoAnswer::Refused);
        let events = events(&mut context);
        assert_eq!(events.last().unwrap(), "1 done 0 [1]");
        assert_eq!(events[0] == "1 refused 1", expected, "{events:?}");
    }
}

#[test]
fn targets_that_are_not_up_are_missing_immediately() {
    let mut context = context(|_| ());
    let [one, other, down] = [1, 2, 3].map(|number| context.learn(number));
    let now = context.env.now;
    context
        .members
        .table
        .set_state(down, now, MemberState::Down);
    let shows = |log: &mut crate::model::member_log::log::Log| log.write(0, b"role", Some(b"db"));
    context.members.table.change_log(other, shows);
    context.members.table.change_log(down, shows);
    let mut requester = requester();
    let own = context.env.own_id;
    let list = [other, own, down, NodeId::from_u64(9), other].to_vec();
    begin(&mut requester, &mut context, 1, &Targets::Members(list)).unwrap();
    let [(to, ticket)] = sent_requests(&mut context)[..] else {
        panic!("one is asked");
    };
    assert_eq!(to, other);
    requester.on_answer(&context.env, &mut context.effects, other, ticket, b"");
    assert_eq!(events(&mut context), ["1 2", "1 done 1 [3, 9, 60000]"]);
    let showing = |text| Targets::Showing {
        key: key("role"),
        value: value(text),
    };
    begin(&mut requester, &mut context, 2, &showing("db")).unwrap();
    let only = Targets::Members([one, down].to_vec());
    begin(&mut requester, &mut context, 3, &only).unwrap();
    begin(&mut requester, &mut context, 4, &showing("web")).unwrap();
    assert_eq!(events(&mut context), ["4 done 0 []"], "no request is sent");
    let sent_requests: Vec<NodeId> = sent_requests(&mut context)
        .iter()
        .map(|(to, _)| *to)
        .collect();
    assert_eq!(sent_requests, [other, one]);
    requester.end(&mut context.effects);
    assert_eq!(
        events(&mut context),
        ["2 done 0 [2]", "3 done 0 [1, 3]"],
        "a node that leaves ends its queries"
    );
}

#[test]
fn queries_are_bounded_and_each_has_its_own_id() {
    let mut context = context(|_| ());
    context.learn(1);
    let mut requester = requester();
    for id in (0..).take(MAX_QUERIES) {
        begin(&mut requester, &mut context, id, &Targets::All).unwrap();
    }
    let again = begin(&mut requester, &mut context, 3, &Targets::All);
    assert_eq!(again, Err(CommandError::QueryOpen(QueryId(3))));
    let further = begin(&mut requester, &mut context, u64::MAX, &Targets::All);
    assert_eq!(further, Err(CommandError::TooManyQueries));
}

#[test]
fn each_member_has_its_own_query_budget_which_shrinks_under_pressure() {
    let mut context = context(|_| ());
    let (mut requester, mut ids) = (requester(), 0..);
    for number in 1..=10 {
        context.learn(number);
        let to = Targets::Members([NodeId::from_u64(number.into())].into());
        let accepted = (ids.by_ref().take(2 * MAX_QUERIES))
            .take_while(|id| begin(&mut requester, &mut context, *id, &to).is_ok());
        assert_eq!(accepted.count(), if number <= 8 { MAX_QUERIES } else { 32 });
    }
    begin(&mut requester, &mut context, u64::MAX, &Targets::All).unwrap();
}

#[test]
fn a_long_outage_delays_the_next_retransmission_by_two_seconds_at_most() {
    let mut context = context(|_| ());
    context.learn(1);
    let mut requester = requester();
    let query = NewQuery {
        id: QueryId(1),
        report: Report::Events,
        targets: &Targets::All,
        name: key("who"),
        payload: value(""),
        timeout: 60 * SECOND,
        path: Path::Wide,
    };
    let (env, members) = (&context.env, &context.members);
    requester
        .begin(env, members, &mut context.effects, query)
        .unwrap();
    while requester.is_waiting() {
        let before = context.env.now;
        wake(&mut requester, &mut context);
        assert!(context.env.now - before <= 2 * SECOND);
    }
}
