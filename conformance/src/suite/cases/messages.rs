//! Direct messages through a handle.

use core::time::Duration;

use gossip_core::{CommandError, Event, NodeId, SendFailure};
use gossip_net::SendError;

use super::streams::{MAX_TIMEOUT, calls, equal, is_idle, next, ok, rest};
use crate::suite::stage::{Check, Stage, value};
use crate::suite::{Adapter, Handle};

/// The capacity of a queue of incoming messages.
const INBOX: usize = 1024;

pub(super) fn by_topic<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    let (sender, receiver) = (calls(stage, &a)?, calls(stage, &b)?);
    ok(sender.send_acked(b.id, "jobs", "early", MAX_TIMEOUT))?;
    let (mut jobs, mut other) = (
        ok(receiver.messages("jobs"))?,
        ok(receiver.messages("other"))?,
    );
    let early = next(stage, &mut jobs)?;
    equal((early.from, early.payload), (a.id, value("early")?))?;
    is_idle(&mut jobs)?;
    ok(sender.send(b.id, "jobs", "best effort"))?;
    equal(next(stage, &mut jobs)?.payload, value("best effort")?)?;
    sender.abandon_send_acked(b.id, "jobs", "abandoned");
    equal(next(stage, &mut jobs)?.payload, value("abandoned")?)?;
    is_idle(&mut other)?;
    let stranger = NodeId::from_u64(7);
    let refused = sender.send_acked(stranger, "jobs", "", MAX_TIMEOUT);
    equal(refused, Err(CommandError::UnknownMember(stranger).into()))?;
    // A confirmed message outlives its receiver.
    ok(sender.send_acked(b.id, "jobs", "unread", MAX_TIMEOUT))?;
    drop(jobs);
    let unread = b.expect_event("a message", |event| match event {
        Event::Message { payload, .. } => Some(payload.clone()),
        _ => None,
    })?;
    equal(unread, value("unread")?)?;
    b.handle.shutdown();
    equal(rest(stage, &mut other)?, vec![])?;
    let mut a = a;
    a.handle.shutdown();
    let is_outcome = |event: &Event| {
        matches!(
            event,
            Event::MessageDelivered { .. } | Event::MessageFailed { .. }
        )
    };
    equal(a.drain_events()?.into_iter().find(is_outcome), None)
}

pub(super) fn overflow<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    let (sender, receiver) = (calls(stage, &a)?, calls(stage, &b)?);
    let (mut slow, mut fast) = (
        ok(receiver.messages("slow"))?,
        ok(receiver.messages("fast"))?,
    );
    for topic in ["slow", "without a receiver"] {
        for _ in 0..INBOX {
            ok(receiver.send_acked(b.id, topic, "", MAX_TIMEOUT))?;
        }
        let refused = sender.send_acked(b.id, topic, "", Duration::from_millis(100));
        // It times out instead if an attempt is in flight at the deadline.
        if refused != Err(SendError::Failed(SendFailure::TimedOut)) {
            equal(refused, Err(SendError::Failed(SendFailure::Overloaded)))?;
        }
    }
    ok(sender.send_acked(b.id, "fast", "1", MAX_TIMEOUT))?;
    equal(next(stage, &mut fast)?.payload, value("1")?)?;
    let owner = a.handle.clone();
    let stopped = std::thread::scope(|scope| {
        let wait = scope.spawn(|| sender.send_acked(b.id, "slow", "", MAX_TIMEOUT));
        let is_sent = || owner.read(|node| node.metrics().messages_sent) == 4;
        let sent = stage.until("the last message to be sent", is_sent);
        owner.shutdown();
        sent.map(|()| wait.join().ok())
    })?;
    equal(stopped, Some(Err(CommandError::Stopped.into())))?;
    b.handle.shutdown();
    // Until the node has ended, a slot that is freed may take the message still in flight.
    b.drain_events()?;
    equal(rest(stage, &mut slow)?.len(), INBOX)
}
