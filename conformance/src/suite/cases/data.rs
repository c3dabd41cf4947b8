//! Cases for application data.

use core::time::Duration;
use std::collections::BTreeMap;
use std::thread;

use gossip_core::{Command, CommandError, Event, NodeId, QueryId, Targets, Value};

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::stage::{
    Check, Failure, Peer, SLOW, Stage, ensure, fail, holds, key, set, value,
};

/// A node's initial attributes are readable as soon as a peer emits `MemberUp` for it.
pub(super) fn first_attributes<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut a = stage.start("a", &[])?;
    let mut spec = stage.spec("b", &[&a]);
    spec.config.attributes = vec![
        (key("role")?, value("db")?),
        (key("zone")?, value("north")?),
    ];
    let b = stage.start_as(spec)?;
    a.expect_up(&[b.id])?;
    // The `AttributeChanged` events may come later, but the values must already be readable.
    for (name, text) in [("role", "db"), ("zone", "north")] {
        ensure(a.holds(b.id, name, text), || {
            format!("b is up without its initial attribute {name}")
        })?;
        ensure(b.holds(b.id, name, text), || {
            format!("b itself has no {name}")
        })?;
    }
    let mut spec = stage.spec("c", &[]);
    spec.config.max_datagram = 512;
    spec.config.attributes = vec![(key("role")?, Value::new([0; 1000]).unwrap_or_default())];
    let error = stage.refused(spec, "an attribute does not fit its datagrams")?;
    ensure(error.to_string().contains("size of an attribute"), || {
        format!("the error does not name the attribute: {error}")
    })
}

/// Two attributes that are set by one command are never observed separately.
pub(super) fn atomic_attributes<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b] = stage.cluster()?;
    for round in 0..20 {
        let text = round.to_string();
        let changes = vec![
            (key("address")?, Some(value(&text)?)),
            (key("port")?, Some(value(&text)?)),
        ];
        a.commands(Command::SetMany { changes })?;
        b.expect_value(a.id, "address", Some(&text))?;
        ensure(b.holds(a.id, "port", &text), || {
            format!("b sees the address of round {round} without its port")
        })?;
    }
    let too_much = vec![
        (key("address")?, Some(value("new")?)),
        (
            key("port")?,
            Some(Value::new([0; 1024]).unwrap_or_default()),
        ),
        (
            key("more")?,
            Some(Value::new([0; 1024]).unwrap_or_default()),
        ),
    ];
    let mut small = stage.spec("small", &[]);
    small.config.max_state = 1500;
    let small = stage.start_as(small)?;
    let refused = small.handle.command(Command::SetMany { changes: too_much });
    ensure(
        matches!(refused, Err(CommandError::StateFull { .. })),
        || format!("2 KB of attributes did not exceed a max_state of 1500 bytes: {refused:?}"),
    )?;
    ensure(small.value(small.id, "address")?.is_none(), || {
        "a rejected change was partly applied".to_owned()
    })
}

/// Peers emit an event when an attribute is set, replaced or deleted, and their views match it.
pub(super) fn spread<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b, mut c] = stage.cluster()?;
    for wanted in ["db", "web", "a longer text than the others"] {
        a.sets("role", wanted)?;
        for peer in [&mut b, &mut c] {
            peer.expect_value(a.id, "role", Some(wanted))?;
            ensure(peer.holds(a.id, "role", wanted), || {
                format!(
                    "{} reported {wanted:?}, but a read does not return it",
                    peer.name
                )
            })?;
        }
    }
    a.commands(Command::Unset { key: key("role")? })?;
    for peer in [&mut b, &mut c] {
        peer.expect_value(a.id, "role", None)?;
        ensure(peer.value(a.id, "role")?.is_none(), || {
            format!("{} reported a deletion, but still has the value", peer.name)
        })?;
    }
    Ok(())
}

/// One of five nodes moves to a new schema and the others follow. Each then emits
/// `AgreementReached`.
pub(super) fn agreement<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut peers = stage.cluster::<5>()?;
    for peer in &peers {
        let key = key("schema")?;
        peer.commands(Command::Watch { key })?;
    }
    let [first, others @ ..] = &mut peers;
    first.sets("schema", "v5")?;
    for peer in others {
        peer.expect_value(first.id, "schema", Some("v5"))?;
        peer.sets("schema", "v5")?;
    }
    let v5 = Some(value("v5")?);
    for peer in &mut peers {
        peer.expect_event("that all are at v5", |event| match event {
            Event::AgreementReached { key, value } if key.as_str() == "schema" => {
                (*value == v5).then_some(())
            }
            _ => None,
        })?;
        let schema = key("schema")?;
        let agreement = peer.handle.read(move |node| node.agreement(&schema));
        let shown = agreement.shown.as_slice();
        ensure(
            agreement.agreeing() == 5 && matches!(shown, [all] if all.value == v5),
            || {
                format!(
                    "{} reported agreement, but a read returns {shown:?}",
                    peer.name
                )
            },
        )?;
    }
    Ok(())
}

const BROADCASTS: u32 = 30;

/// Longer than a datagram takes to reach a node, even on a busy machine.
const BROADCAST_TRANSIT: Duration = Duration::from_secs(2);

/// Every peer delivers each broadcast once and in the sender's order. A peer that starts later
/// delivers only those that were sent since.
pub(super) fn broadcasts<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b, mut c] = stage.cluster()?;
    for number in 1..=BROADCASTS {
        let (name, payload) = (key("news")?, value(&number.to_string())?);
        a.commands(Command::Broadcast { name, payload })?;
    }
    let is_number = |event: &Event, wanted: u32| {
        matches!(event, Event::Broadcast { number, .. } if *number == u64::from(wanted))
            .then_some(())
    };
    b.expect_event("the last broadcast", |event| is_number(event, BROADCASTS))?;
    thread::sleep(BROADCAST_TRANSIT);
    let mut d = stage.start("d", &[&a])?;
    let last = BROADCASTS + 1;
    let (name, payload) = (key("news")?, value(&last.to_string())?);
    a.commands(Command::Broadcast { name, payload })?;
    for (peer, first) in [(&mut b, 1), (&mut c, 1), (&mut d, last)] {
        peer.expect_event("the last broadcast", |event| is_number(event, last))?;
        // Wait for a later write, so that any duplicate delivery has been emitted.
        let name = peer.name.clone();
        a.sets("marker", &name)?;
        peer.expect_value(a.id, "marker", Some(&name))?;
        let numbers = peer.history.iter().filter_map(|event| match event {
            Event::Broadcast {
                from,
                number,
                payload,
                ..
            } if *from == a.id => Some((*number, payload.as_bytes())),
            _ => None,
        });
        let right = (first..=last).map(|number| (u64::from(number), number.to_string()));
        let right: Vec<_> = right.collect();
        let right = right
            .iter()
            .map(|(number, text)| (*number, text.as_bytes()));
        ensure(numbers.clone().eq(right), || {
            let numbers: Vec<_> = numbers.map(|(number, _)| number).collect();
            format!("{} delivered the broadcasts {numbers:?}", peer.name)
        })?;
    }
    Ok(())
}

/// A query to all members, or to those with an attribute, completes as soon as they have answered.
pub(super) fn query<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, mut b, mut c] = stage.cluster()?;
    b.sets("role", "db")?;
    a.expect_value(b.id, "role", Some("db"))?;
    let ask = |a: &Peer<A>, id, targets| {
        a.commands(Command::Query {
            id: QueryId(id),
            targets,
            name: key("who")?,
            payload: value("are you?")?,
            // Longer than the case waits, so the query must complete without its timeout.
            timeout: Duration::from_mins(1),
        })
    };
    ask(&a, 1, Targets::All)?;
    answer(&mut b)?;
    answer(&mut c)?;
    let all = BTreeMap::from([(b.id, b"b".to_vec()), (c.id, b"c".to_vec())]);
    expect_answers(&mut a, 1, &all)?;
    let db = Targets::Showing {
        key: key("role")?,
        value: value("db")?,
    };
    ask(&a, 2, db)?;
    answer(&mut b)?;
    expect_answers(&mut a, 2, &BTreeMap::from([(b.id, b"b".to_vec())]))
}

/// Waits for the next query, and answers it with the node's name.
fn answer<A: Adapter>(peer: &mut Peer<A>) -> Check {
    let token = peer.expect_event("a query", |event| match event {
        Event::Query { token, name, .. } if name.as_str() == "who" => Some(*token),
        _ => None,
    })?;
    let payload = value(&peer.name)?;
    peer.commands(Command::Answer { token, payload })
}

/// Waits for a query to complete, and fails unless it yielded exactly the `expected` answers.
fn expect_answers<A: Adapter>(
    peer: &mut Peer<A>,
    id: u64,
    expected: &BTreeMap<NodeId, Vec<u8>>,
) -> Check {
    let mut answers = BTreeMap::new();
    let done = peer.expect_event("that all have answered", |event| match event {
        Event::Answer {
            query,
            from,
            payload,
        } if query.0 == id => {
            answers.insert(*from, payload.as_bytes().to_vec());
            None
        }
        Event::QueryDone {
            query,
            answered,
            missing,
        } if query.0 == id => Some((*answered, missing.len())),
        _ => None,
    })?;
    ensure(done == (expected.len(), 0) && answers == *expected, || {
        format!("query {id} had the answers {answers:?} and completed with {done:?}")
    })
}

/// The output caused by a command or a datagram is sent without waiting for the next timer.
pub(super) fn sent_immediately<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut a = stage.start_as(stage.slow_spec("a", &[]))?;
    let mut b = stage.start_as(stage.slow_spec("b", &[&a]))?;
    // Join one at a time. Nodes that join together discover each other only in the next round,
    // which is too late for this case.
    a.expect_up(&[b.id])?;
    // The first round contacts all seeds, so two unreachable seeds must not delay the join.
    let mut spec = stage.slow_spec("c", &[&a]);
    for _ in 0..2 {
        spec.config.seeds.insert(0, stage.closed_address()?);
    }
    let mut c = stage.start_as(spec)?;
    let everybody = [a.id, b.id, c.id];
    for peer in [&mut a, &mut b, &mut c] {
        peer.expect_up(&everybody)?;
    }
    let soon = stage.timeout.min(SLOW / 4);
    // Wait until the node is idle: a late datagram would wake an adapter that commands fail to
    // wake.
    let until_quiet = |peer: &Peer<A>| {
        let (mut before, mut quiet_polls) = (None, 0);
        stage.until("a gap in incoming datagrams", || {
            let arrived = peer.handle.read(|node| node.metrics().datagrams_in);
            let is_quiet = before.replace(arrived) == Some(arrived);
            quiet_polls = if is_quiet { quiet_polls + 1 } else { 0 };
            quiet_polls > 10
        })
    };
    for round in 1..=20 {
        let round = &*round.to_string();
        until_quiet(&a)?;
        a.sets("round", round)?;
        b.expect_value_within(soon, a.id, "round", Some(round))?;
        c.expect_value_within(soon, a.id, "round", Some(round))?;
        until_quiet(&b)?;
        b.sets("round", round)?;
        a.expect_value_within(soon, b.id, "round", Some(round))?;
        c.expect_value_within(soon, b.id, "round", Some(round))?;
    }
    Ok(())
}

/// A rejected command returns the reason to its caller and changes nothing.
pub(super) fn refused<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut spec = stage.spec("a", &[]);
    spec.config.max_state = 256;
    let a = stage.start_as(spec)?;
    let large = Value::new([b'x'; 1000]).map_err(|error| Failure(error.to_string()))?;
    let command = Command::Set {
        key: key("large")?,
        value: large,
    };
    match a.handle.command(command) {
        Err(CommandError::StateFull { limit: 256, .. }) => {}
        other => return fail(format!("a write beyond max_state returned {other:?}")),
    }
    ensure(a.value(a.id, "large")?.is_none(), || {
        "a rejected write is visible".to_owned()
    })?;
    match a.handle.command(Command::Forget { id: a.id }) {
        Err(CommandError::MemberAlive(id)) if id == a.id => Ok(()),
        other => fail(format!("forgetting a live member returned {other:?}")),
    }
}

const THREADS: usize = 8;
const WRITES: usize = 100;

/// Concurrent commands from many threads are all applied, in each thread's order.
pub(super) fn many_threads<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let names: Vec<String> = (0..THREADS).map(|n| format!("thread-{n}")).collect();
    let checks: Vec<Check> = thread::scope(|scope| {
        let write = |name: &'_ String| {
            let (handle, id, name) = (a.handle.clone(), a.id, name.clone());
            scope.spawn(move || {
                for round in 1..=WRITES {
                    let text = round.to_string();
                    set(&handle, &name, &text)?;
                    ensure(holds(&handle, id, &name, &text), || {
                        format!("{name} wrote {round}, but a read does not return it")
                    })?;
                }
                Ok(())
            })
        };
        let threads: Vec<_> = names.iter().map(write).collect();
        let join = |thread: thread::ScopedJoinHandle<'_, Check>| {
            let joined = thread.join();
            joined.unwrap_or_else(|_| fail("a command thread panicked"))
        };
        threads.into_iter().map(join).collect()
    });
    checks.into_iter().collect::<Check>()?;
    let last = WRITES.to_string();
    for name in &names {
        stage.until(&format!("b to have the last value of {name}"), || {
            b.holds(a.id, name, &last)
        })?;
    }
    Ok(())
}
