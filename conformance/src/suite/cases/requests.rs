//! Waiting for readiness, and queries through a handle.

use core::time::Duration;

use gossip_core::{Command, CommandError, Event, MAX_QUERIES, QueryId, Targets, Value};
use gossip_net::{NotReady, SendError};

use super::streams::{FOREVER, MAX_TIMEOUT, calls, equal, is_idle, next, ok, rest};
use crate::suite::stage::{Check, Stage, ensure, fail, key, value};
use crate::suite::{Adapter, Handle};

/// The number of unread queries of one member and topic at which a node refuses more.
const MAX_UNREAD_REQUESTS: usize = 1024;

/// A number of queries that fits any socket buffer.
const QUERIES_PER_BATCH: usize = 16;

pub(super) fn ready<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut spec = stage.spec("a", &[]);
    spec.config.expect = 2;
    let a = stage.start_as(spec)?;
    let handle = calls(stage, &a)?;
    handle.abandon_wait_ready();
    let early = handle.wait_ready(Duration::from_millis(20));
    ensure(matches!(early, Err(NotReady::Yet(_))), || {
        format!("a node without the expected members returned {early:?}")
    })?;
    let b = stage.start("b", &[&a])?;
    equal(handle.wait_ready(FOREVER), Ok(()))?;
    equal(calls(stage, &b)?.wait_ready(FOREVER), Ok(()))?;
    a.commands(Command::Leave)?;
    equal(handle.wait_ready(FOREVER), Err(NotReady::Stopped))
}

pub(super) fn ready_at_shutdown<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut spec = stage.spec("a", &[]);
    spec.config.expect = 2;
    let a = stage.start_as(spec)?;
    let (handle, owner) = (calls(stage, &a)?, a.handle.clone());
    std::thread::scope(|scope| {
        scope.spawn(|| owner.shutdown());
        equal(handle.wait_ready(FOREVER), Err(NotReady::Stopped))
    })
}

pub(super) fn query<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, b, mut c] = stage.cluster()?;
    let (asker, server) = (calls(stage, &a)?, calls(stage, &b)?);
    ok(server.wait_ready(FOREVER))?;
    let (mut load, mut other) = (ok(server.queries("load"))?, ok(server.queries("other"))?);
    let mut answers = ok(asker.query(Targets::All, "load", "cpu", MAX_TIMEOUT))?;
    let request = next(stage, &mut load)?;
    equal((request.from, request.payload), (a.id, value("cpu")?))?;
    is_idle(&mut other)?;
    is_idle(&mut answers)?;
    ok(server.answer(request.token, "0.7"))?;
    let answer = next(stage, &mut answers)?;
    equal((answer.from, answer.payload), (b.id, value("0.7")?))?;
    equal(answers.outcome(), None)?;
    // A topic without a receiver reaches the events.
    c.expect_event("a query", |event| {
        matches!(event, Event::Query { .. }).then_some(())
    })?;
    c.commands(Command::Leave)?;
    equal(rest(stage, &mut answers)?, vec![])?;
    let outcome = answers
        .outcome()
        .map(|it| (it.answered, it.missing, it.overloaded));
    equal(outcome, Some((1, vec![c.id], vec![])))?;
    a.handle.shutdown();
    let is_of_query =
        |event: &Event| matches!(event, Event::Answer { .. } | Event::QueryDone { .. });
    equal(a.drain_events()?.into_iter().find(is_of_query), None)
}

pub(super) fn query_expired<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let (asker, server) = (calls(stage, &a)?, calls(stage, &b)?);
    let (mut work, mut later) = (ok(server.queries("work"))?, ok(server.queries("later"))?);
    let timeout = Duration::from_millis(100);
    let mut expired = ok(asker.query(Targets::All, "work", "", timeout))?;
    equal(rest(stage, &mut expired)?, vec![])?;
    // The server counts the timeout from the arrival, which precedes that of a later query.
    let _open = ok(asker.query(Targets::All, "later", "", MAX_TIMEOUT))?;
    next(stage, &mut later)?;
    let arrived = std::time::Instant::now();
    stage.until("the deadline", || arrived.elapsed() > timeout)?;
    is_idle(&mut work)
}

pub(super) fn query_drained<A: Adapter>(stage: &Stage<A>) -> Check {
    let b = stage.start("b", &[])?;
    let mut spec = stage.spec("a", &[&b]);
    spec.config.leave_timeout = 4 * stage.timeout;
    let mut a = stage.start_as(spec)?;
    a.expect_event("the server", |event| {
        matches!(event, Event::MemberUp { .. }).then_some(())
    })?;
    let (asker, server) = (calls(stage, &a)?, calls(stage, &b)?);
    let mut work = ok(server.queries("work"))?;
    let mut answers = ok(asker.query(Targets::All, "work", "", MAX_TIMEOUT))?;
    let request = next(stage, &mut work)?;
    a.commands(Command::Leave)?;
    ok(server.answer(request.token, "done"))?;
    equal(next(stage, &mut answers)?.payload, value("done")?)
}

pub(super) fn query_cancelled<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, _b] = stage.cluster()?;
    let asker = calls(stage, &a)?;
    let ask = || asker.query(Targets::All, "unanswered", "", MAX_TIMEOUT);
    let mut open = ok((0..MAX_QUERIES)
        .map(|_| ask())
        .collect::<Result<Vec<_>, _>>())?;
    equal(ask().err(), Some(CommandError::TooManyQueries.into()))?;
    open.pop();
    // The slot is free, and the ids that applications choose are still available.
    for id in [0, 1, 2, u64::MAX].map(QueryId) {
        a.commands(Command::Query {
            id,
            targets: Targets::Members(vec![]),
            name: key("own")?,
            payload: Value::default(),
            timeout: MAX_TIMEOUT,
        })?;
        let done = a.expect_event("the end of a query", |event| match event {
            Event::QueryDone { query, .. } => Some(*query),
            _ => None,
        })?;
        equal(done, id)?;
    }
    Ok(())
}

pub(super) fn query_overload<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let (asker, server) = (calls(stage, &a)?, calls(stage, &b)?);
    ok(server.wait_ready(FOREVER))?;
    let (_unread, mut markers) = (ok(server.queries("q"))?, ok(server.queries("marker"))?);
    let refused = || b.handle.read(|node| node.metrics().questions_refused);
    // The server keeps each request, because it does not learn that the query was dropped.
    let mut sent = 0;
    while refused() == 0 {
        ensure(sent < 2 * MAX_UNREAD_REQUESTS, || {
            format!("none of {sent} unread queries was refused")
        })?;
        let batch = (0..QUERIES_PER_BATCH).map(|_| asker.query(Targets::All, "q", "", MAX_TIMEOUT));
        let _open = ok(batch.collect::<Result<Vec<_>, _>>())?;
        let _marker = ok(asker.query(Targets::All, "marker", "", MAX_TIMEOUT))?;
        next(stage, &mut markers)?;
        sent += QUERIES_PER_BATCH;
    }
    ensure(sent > MAX_UNREAD_REQUESTS, || {
        format!("one of only {sent} unread queries was refused")
    })?;
    let mut answers = ok(asker.query(Targets::All, "q", "", MAX_TIMEOUT))?;
    equal(rest(stage, &mut answers)?, vec![])?;
    let outcome = answers.outcome().map(|it| (it.missing, it.overloaded));
    equal(outcome, Some((vec![], vec![b.id])))
}

pub(super) fn query_ends<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let asker = calls(stage, &a)?;
    let ask = |topic, timeout| asker.query(Targets::All, topic, "", timeout);
    if !matches!(ask("", MAX_TIMEOUT), Err(SendError::Topic(_))) || asker.queries("").is_ok() {
        return fail("an empty topic was accepted");
    }
    let too_long = ask("unanswered", FOREVER).err();
    ensure(
        matches!(
            too_long,
            Some(SendError::Refused(CommandError::TimeoutTooLong { .. }))
        ),
        || format!("a timeout of an hour returned {too_long:?}"),
    )?;
    let mut late = ok(ask("unanswered", Duration::from_millis(20)))?;
    equal(rest(stage, &mut late)?, vec![])?;
    equal(late.outcome().map(|it| it.missing), Some(vec![b.id]))?;
    let (mut answers, mut queries) = (ok(ask("unanswered", MAX_TIMEOUT))?, ok(asker.queries("q"))?);
    is_idle(&mut answers)?;
    a.handle.shutdown();
    equal(rest(stage, &mut answers)?, vec![])?;
    equal(rest(stage, &mut queries)?, vec![])?;
    equal(answers.outcome(), None)?;
    equal(
        ask("q", MAX_TIMEOUT).err(),
        Some(CommandError::Stopped.into()),
    )
}
