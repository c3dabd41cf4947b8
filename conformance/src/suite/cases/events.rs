//! Cases for event delivery, including to slow consumers.

use core::time::Duration;
use std::thread;

use gossip_core::{Command, Event};

use crate::suite::adapter::{Adapter, Events, Handle};
use crate::suite::order;
use crate::suite::stage::{Check, Peer, Stage, ensure, fail, set};

const ROUNDS: u32 = 20;

/// A member's events are ordered: up, attribute changes, down or left, and up again.
pub(super) fn in_order<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, b] = stage.cluster()?;
    let mut c = stage.start("c", &[&a])?;
    // Set before the node has joined, as applications do.
    c.sets("life", "first")?;
    a.expect_up(&[c.id])?;
    for writer in [&b, &c] {
        for round in 1..=ROUNDS {
            let text = round.to_string();
            writer.sets("round", &text)?;
            // Wait for each change, so that changes are not coalesced into one event.
            stage.until(&format!("a to have value {round}"), || {
                a.holds(writer.id, "round", &text)
            })?;
        }
    }
    c.handle.shutdown();
    a.expect_event("that c is down", |event| match event {
        Event::MemberDown { id, .. } if *id == c.id => Some(()),
        _ => None,
    })?;
    c.drain_events()?;
    let c = stage.start("c", &[&a])?;
    c.sets("life", "second")?;
    a.expect_value(c.id, "life", Some("second"))?;
    b.commands(Command::Leave)?;
    a.expect_event("that b has left", |event| match event {
        Event::MemberLeft { id, .. } if *id == b.id => Some(()),
        _ => None,
    })?;
    if let Some(wrong) = order::broken(&a.history) {
        return fail(format!("a emitted events out of order: {wrong}"));
    }
    for of in [b.id, c.id] {
        rising(&a, of)?;
    }
    Ok(())
}

/// Checks that the reported values of a counter never decrease. Coalesced values may be missing.
fn rising<A: Adapter>(peer: &Peer<A>, of: gossip_core::NodeId) -> Check {
    let values = peer.history.iter().filter_map(|event| match event {
        Event::AttributeChanged { id, key, value } if *id == of && key.as_str() == "round" => {
            let text = core::str::from_utf8(value.as_ref()?.as_bytes()).ok()?;
            text.parse::<u32>().ok()
        }
        _ => None,
    });
    let values: Vec<u32> = values.collect();
    ensure(values.is_sorted() && values.last() == Some(&ROUNDS), || {
        format!("the values of a counter were reported as {values:?}")
    })
}

/// A blocked consumer is woken by an event, and by the end of the event stream.
pub(super) fn wakes<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, b] = stage.cluster()?;
    let soon = stage.timeout / 2;
    let adapter = &stage.adapter;
    b.sets("x", "first")?;
    a.expect_value(b.id, "x", Some("first"))?;
    // Another thread causes the event while this one is blocked.
    let woken = thread::scope(|scope| {
        let writer = b.handle.clone();
        scope.spawn(move || {
            adapter.pass(Duration::from_millis(300));
            set(&writer, "x", "second")
        });
        let start = adapter.now();
        a.expect_value(b.id, "x", Some("second"))?;
        Ok(adapter.now().saturating_sub(start))
    })?;
    ensure(woken < soon, || format!("the event came {woken:?} late"))?;
    let Peer {
        handle, mut events, ..
    } = a;
    let (ended, took) = thread::scope(|scope| {
        scope.spawn(move || {
            adapter.pass(Duration::from_millis(300));
            handle.shutdown();
        });
        let start = adapter.now();
        let mut next = Ok(Event::Lagged);
        while next.is_ok() {
            next = events.next(stage.timeout);
        }
        (next, adapter.now().saturating_sub(start))
    });
    ensure(took < soon, || {
        format!("the event stream ended {took:?} late: {ended:?}")
    })
}

/// An event queue size that overflows quickly.
const QUEUE: u16 = 16;
/// More changes than an adapter could reasonably buffer itself.
const CHANGES: u32 = 200;

/// A node whose events are not consumed keeps running, and its views stay current.
pub(super) fn stalled<A: Adapter>(stage: &Stage<A>) -> Check {
    let (a, mut b) = overwhelmed(stage)?;
    a.sets("still", "here")?;
    b.expect_value(a.id, "still", Some("here"))?;
    b.check_no_failure_reported()
}

/// A consumer that resumes after an overflow receives `Lagged`, and then new events.
pub(super) fn lagged<A: Adapter>(stage: &Stage<A>) -> Check {
    let (mut a, b) = overwhelmed(stage)?;
    let waiting = a.handle.read(|node| node.metrics().events_lost);
    ensure(waiting > 0, || {
        format!(
            "{CHANGES} unread events did not overflow a queue of {QUEUE}: the adapter buffers events"
        )
    })?;
    a.expect_event("that it has lagged", |event| {
        (*event == Event::Lagged).then_some(())
    })?;
    b.sets("news", "after the gap")?;
    a.expect_value(b.id, "news", Some("after the gap"))?;
    let lags = a.history.iter().filter(|event| **event == Event::Lagged);
    ensure(lags.count() == 1, || {
        "one gap was reported twice".to_owned()
    })
}

/// Starts two nodes, and overflows the event queue of the first.
fn overwhelmed<A: Adapter>(stage: &Stage<A>) -> Check<(Peer<A>, Peer<A>)> {
    let mut spec = stage.spec("a", &[]);
    spec.config.event_queue = QUEUE;
    let a = stage.start_as(spec)?;
    let mut b = stage.start("b", &[&a])?;
    b.expect_up(&[a.id])?;
    for change in 0..CHANGES {
        let text = change.to_string();
        b.sets("change", &text)?;
        // Wait for each change, so that changes are not coalesced into one event.
        stage.until(&format!("a to apply change {change}"), || {
            a.holds(b.id, "change", &text)
        })?;
    }
    Ok((a, b))
}
