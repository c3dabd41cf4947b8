//! Cases for stopping a node, and its behaviour afterwards.

use std::thread;

use gossip_core::{Command, Event, Generation, NodeId, Status, UpCause};

use super::streams::{calls, equal, next, ok};
use crate::suite::adapter::{Adapter, Events, Handle, NoEvent};
use crate::suite::stage::{Check, Peer, Stage, check_stopped, ensure, fail, key, value};

/// A node that stops without leaving is marked down by its peers, and no other node is.
pub(super) fn crash<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, mut b, mut c] = stage.cluster()?;
    let generation = c.generation();
    c.handle.shutdown();
    for peer in [&mut a, &mut b] {
        let down = peer.expect_event("that c is down", |event| match event {
            Event::MemberDown { id, generation, .. } => Some((*id, *generation)),
            _ => None,
        })?;
        ensure(down == (c.id, generation), || {
            format!("{} reported the wrong member down: {down:?}", peer.name)
        })?;
        ensure(peer.status(c.id) == Some(Status::Down), || {
            format!(
                "{} emitted MemberDown, but does not list c as down",
                peer.name
            )
        })?;
    }
    c.drain_events()?;
    for (peer, other) in [(&a, &b), (&b, &a)] {
        stage.until("the survivors to see each other as up", || {
            peer.status(other.id) == Some(Status::Up)
        })?;
    }
    Ok(())
}

/// A node that restarts under the same name keeps its id and has a higher generation.
pub(super) fn restart<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, mut b, mut c] = stage.cluster()?;
    c.sets("incarnation", "first")?;
    for peer in [&mut a, &mut b] {
        peer.expect_value(c.id, "incarnation", Some("first"))?;
    }
    // Restart once before the crash is detected, and once after.
    for noticed in [false, true] {
        let before = c.generation();
        c.handle.shutdown();
        c.drain_events()?;
        if noticed {
            a.expect_event("that c is down", |event| match event {
                Event::MemberDown { id, .. } if *id == c.id => Some(()),
                _ => None,
            })?;
        }
        c = stage.start("c", &[&a])?;
        for peer in [&mut a, &mut b] {
            let (cause, generation, address) = peer.expect_up_again(&c)?;
            ensure(cause == UpCause::Restarted, || {
                format!("{} reported c up with cause {cause:?}", peer.name)
            })?;
            ensure(generation > before, || {
                format!("c was {before:?} and is now {generation:?}")
            })?;
            ensure(address == c.address(), || {
                format!("c is at {}, not at {address}", c.address())
            })?;
            ensure(peer.value(c.id, "incarnation")?.is_none(), || {
                format!(
                    "{} still has an attribute of c's previous incarnation",
                    peer.name
                )
            })?;
        }
    }
    Ok(())
}

impl<A: Adapter> Peer<A> {
    /// Consumes events until this node reports `other` as up in its current generation.
    pub(super) fn expect_up_again(
        &mut self,
        other: &Self,
    ) -> Check<(UpCause, Generation, core::net::SocketAddr)> {
        let current = other.generation();
        let what = format!("that {} is up with a new generation", other.name);
        self.expect_event(&what, |event| match event {
            Event::MemberUp {
                id,
                cause,
                generation,
                address,
                ..
            } if *id == other.id && *generation >= current => Some((*cause, *generation, *address)),
            _ => None,
        })
    }
}

/// A node that leaves is reported as left, not as down, and stops by itself.
pub(super) fn leave<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, mut b, mut c] = stage.cluster()?;
    c.commands(Command::Leave)?;
    for peer in [&mut a, &mut b] {
        peer.expect_event("that c has left", |event| match event {
            Event::MemberLeft { id, .. } if *id == c.id => Some(()),
            _ => None,
        })?;
        peer.check_no_failure_reported()?;
        ensure(peer.status(c.id) == Some(Status::Left), || {
            format!(
                "{} emitted MemberLeft, but does not list c as left",
                peer.name
            )
        })?;
    }
    let rest = c.drain_events()?;
    ensure(rest.last() == Some(&Event::LeaveCompleted), || {
        format!("the last events of a leaving node were {rest:?}")
    })?;
    check_stopped(c.handle.command(Command::Unset { key: key("x")? }))?;
    stage.until("the socket of a node that has left to be closed", || {
        !stage.adapter.is_taken(c.address())
    })
}

/// A node that has left can rejoin as the same member, from the same process.
pub(super) fn join_again<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, _b, mut c] = stage.cluster()?;
    for _ in 0..2 {
        c.commands(Command::Leave)?;
        c.drain_events()?;
        c = stage.start("c", &[&a])?;
        a.expect_up_again(&c)?;
    }
    a.check_no_failure_reported()
}

const THREADS: usize = 4;

/// A node that is shut down under load stops, and unblocks its writers and its event consumer.
pub(super) fn busy<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    let (address, id) = (a.address(), a.id);
    let Peer { handle, events, .. } = a;
    let consumer = thread::spawn({
        let timeout = stage.timeout;
        move || consume_all(events, timeout)
    });
    let writers: Vec<_> = (0..THREADS)
        .map(|_| {
            let handle = handle.clone();
            thread::spawn(move || write_until_refused(&handle))
        })
        .collect();
    b.expect_event("that a is busy", |event| match event {
        Event::AttributeChanged { id: of, .. } if *of == id => Some(()),
        _ => None,
    })?;
    handle.shutdown();
    for writer in writers {
        let joined = writer.join();
        joined.unwrap_or_else(|_| fail("a command thread panicked"))?;
    }
    let joined = consumer.join();
    joined.unwrap_or_else(|_| fail("the event consumer thread panicked"))?;
    stage.until(
        "the socket of a node that was shut down to be closed",
        || !stage.adapter.is_taken(address),
    )?;
    // A second shutdown is harmless.
    handle.shutdown();
    b.expect_event("that a is down", |event| match event {
        Event::MemberDown { id: down, .. } if *down == id => Some(()),
        _ => None,
    })
}

fn consume_all<E: Events>(mut events: E, timeout: core::time::Duration) -> Check {
    loop {
        match events.next(timeout) {
            Ok(_) => {}
            Err(NoEvent::Ended) => return Ok(()),
            Err(NoEvent::Yet) => return fail("the events of a node that was shut down do not end"),
        }
    }
}

fn write_until_refused<H: Handle>(handle: &H) -> Check {
    for round in 0_u64.. {
        let (key, value) = (key("round")?, value(&round.to_string())?);
        if let Err(refused) = handle.command(Command::Set { key, value }) {
            return check_stopped(Err(refused));
        }
    }
    Ok(())
}

/// A node runs until its last handle and its event stream have been dropped.
pub(super) fn held<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    let (address, id) = (a.address(), a.id);
    let Peer { handle, events, .. } = a;
    let clone = handle.clone();
    drop(events);
    drop(handle);
    let set = Command::Set {
        key: key("still")?,
        value: value("here")?,
    };
    let accepted = clone.command(set);
    ensure(accepted.is_ok(), || {
        format!("a node stopped although it was still referenced: {accepted:?}")
    })?;
    b.expect_value(id, "still", Some("here"))?;
    drop(clone);
    stage.until("an unreferenced node to stop", || {
        !stage.adapter.is_taken(address)
    })
}

/// A node that is dropped with nothing pending is reported as left, long before its next round.
pub(super) fn dropped<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut a = stage.start_as(stage.slow_spec("a", &[]))?;
    let mut b = stage.start_as(stage.slow_spec("b", &[&a]))?;
    a.expect_up(&[b.id])?;
    b.expect_up(&[a.id])?;
    let id = b.id;
    // The status follows this entry in the node's log, so it is of no use without it.
    b.sets("last", "words")?;
    drop(b);
    expect_left(&mut a, id)?;
    ensure(a.holds(id, "last", "words"), || {
        "the last attribute of a dropped node has not arrived".into()
    })
}

/// The writes and broadcasts of a node that is dropped right after them reach its peers.
pub(super) fn dropped_with_data<A: Adapter>(stage: &Stage<A>) -> Check {
    const KEYS: usize = 1000;
    let [mut a, mut b, c] = stage.cluster()?;
    let id = c.id;
    let mut news = ok(calls(stage, &a)?.broadcasts("news"))?;
    for number in 0..KEYS {
        c.commands(Command::put(key(&format!("k{number}"))?, value("v")?))?;
    }
    ok(calls(stage, &c)?.broadcast("news", "bye"))?;
    drop(c);
    for peer in [&mut a, &mut b] {
        expect_left(peer, id)?;
        let last = key(&format!("k{}", KEYS - 1))?;
        stage.until("the writes of a dropped node to arrive", || {
            let last = last.clone();
            peer.handle.read(move |node| node.get(&last).is_some())
        })?;
    }
    match next(stage, &mut news)? {
        Event::Broadcast { payload, .. } => equal(payload, value("bye")?),
        other => fail(format!("expected the last broadcast, but got {other}")),
    }
}

fn expect_left<A: Adapter>(peer: &mut Peer<A>, id: NodeId) -> Check {
    peer.expect_event("that the dropped node has left", |event| match event {
        Event::MemberLeft { id: left, .. } if *left == id => Some(()),
        _ => None,
    })?;
    peer.check_no_failure_reported()
}
