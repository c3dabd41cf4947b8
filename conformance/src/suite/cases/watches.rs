//! Subscriptions, membership watches and prefix watches.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use gossip_core::{Command, Event, Key, MemberSnapshot, NodeId, Policy, Status, Value};
use gossip_net::{MapUpdate, MemberFilter};

use super::streams::{calls, equal, find, is_idle, next, rest};
use crate::suite::stage::{Check, Peer, Stage, ensure, fail, key, value};
use crate::suite::{Adapter, Handle};

fn put<A: Adapter>(peer: &Peer<A>, name: &str, text: &str) -> Check {
    peer.commands(Command::put(key(name)?, value(text)?))
}

fn changes(name: &str, text: Option<&str>) -> Check<MapUpdate> {
    let change = (key(name)?, text.map(value).transpose()?);
    Ok(MapUpdate::Changes([change].into()))
}

fn ids(members: &[Arc<MemberSnapshot>]) -> Vec<NodeId> {
    members.iter().map(|member| member.id).collect()
}

pub(super) fn slow_subscriber<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut spec = stage.spec("a", &[]);
    spec.config.event_queue = 16;
    let mut a = stage.start_as(spec)?;
    let handle = calls(stage, &a)?;
    let (mut fast, mut slow) = (handle.subscribe(), handle.subscribe());
    drop(handle.subscribe());
    for n in 0..100 {
        let name = format!("k{n}");
        put(&a, &name, "v")?;
        let event = find(stage, &mut fast, |event| {
            !matches!(event, Event::Joined { .. } | Event::MapSynced)
        })?;
        let is_next = matches!(&event, Event::MapChanged { key, .. } if key.as_str() == name);
        ensure(is_next, || format!("expected {name}, but got {event:?}"))?;
    }
    find(stage, &mut slow, |event| *event == Event::MapLagged)?;
    // The node's own queue overflows as it does without subscriptions.
    a.expect_event("MapLagged", |event| {
        (*event == Event::MapLagged).then_some(())
    })?;
    let lost = a.handle.read(|node| node.metrics().events_lost);
    ensure((90..120).contains(&lost), || {
        format!("{lost} events count as lost")
    })
}

pub(super) fn members<A: Adapter>(stage: &Stage<A>) -> Check {
    let a = stage.start("a", &[])?;
    let mut watch = calls(stage, &a)?.watch_members();
    equal(ids(&next(stage, &mut watch)?), vec![a.id])?;
    let mut until = |id, wanted: &dyn Fn(&MemberSnapshot) -> bool| {
        let is_wanted = |member: &MemberSnapshot| member.id == id && wanted(member);
        find(stage, &mut watch, |members| {
            members.iter().any(|it| is_wanted(it))
        })
    };
    let b = stage.start("b", &[&a])?;
    until(b.id, &|member| member.status == Status::Up)?;
    a.sets("own", "1")?;
    until(a.id, &|member| !member.attributes.is_empty())?;
    b.sets("role", "db")?;
    until(b.id, &|member| !member.attributes.is_empty())?;
    b.handle.shutdown();
    until(b.id, &|member| member.status == Status::Down)?;
    let address = stage.closed_address()?;
    a.commands(Command::SetAddress { address })?;
    until(a.id, &|member| member.address == address)?;
    a.commands(Command::Forget { id: b.id })?;
    find(stage, &mut watch, |members| ids(members) == [a.id]).map(drop)
}

pub(super) fn filtered_members<A: Adapter>(stage: &Stage<A>) -> Check {
    let [mut a, b] = stage.cluster()?;
    let filter = MemberFilter::up().attribute("role", "db");
    let mut watch = calls(stage, &a)?.watch_members_where(filter);
    equal(ids(&next(stage, &mut watch)?), vec![])?;
    a.sets("role", "web")?;
    b.sets("role", "cache")?;
    a.expect_value(b.id, "role", Some("cache"))?;
    is_idle(&mut watch)?;
    b.sets("role", "db")?;
    equal(ids(&next(stage, &mut watch)?), vec![b.id])?;
    b.commands(Command::Leave)?;
    find(stage, &mut watch, Vec::is_empty).map(drop)
}

pub(super) fn prefix<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let prefixes = vec![key("other/")?];
    a.commands(Command::WatchMap { prefixes })?;
    put(&a, "app/old", "1")?;
    put(&a, "other/old", "1")?;
    let mut watch = calls(stage, &a)?.watch_prefix("app/");
    let snapshot = MapUpdate::Snapshot([(key("app/old")?, value("1")?)].into());
    equal(next(stage, &mut watch)?, snapshot)?;
    put(&a, "other/new", "1")?;
    put(&a, "app/old", "1")?;
    is_idle(&mut watch)?;
    put(&b, "app/new", "2")?;
    equal(next(stage, &mut watch)?, changes("app/new", Some("2"))?)?;
    a.commands(Command::Delete {
        key: key("app/old")?,
    })?;
    equal(next(stage, &mut watch)?, changes("app/old", None)?)?;
    a.commands(Command::Put {
        key: key("app/new")?,
        value: value("3")?,
        policy: Policy::LastWriteWins,
        lifetime: Some(Duration::from_millis(200)),
    })?;
    let expired = changes("app/new", None)?;
    find(stage, &mut watch, |update| *update == expired)?;
    let sum = key("app/sum")?;
    for peer in [&a, &b] {
        peer.commands(Command::Add {
            key: sum.clone(),
            by: 5,
        })?;
    }
    let mut entries = BTreeMap::<Key, Value>::new();
    while entries.get(&sum).and_then(Value::as_counter) != Some(10) {
        next(stage, &mut watch)?.apply_to(&mut entries);
    }
    Ok(())
}

pub(super) fn prefix_overflow<A: Adapter>(stage: &Stage<A>) -> Check {
    const KEYS: usize = 4200;
    let a = stage.start("a", &[])?;
    let handle = calls(stage, &a)?;
    let (mut busy, mut quiet) = (handle.watch_prefix("busy/"), handle.watch_prefix("quiet/"));
    next(stage, &mut busy)?;
    next(stage, &mut quiet)?;
    put(&a, "quiet/1", "v")?;
    for n in 0..KEYS {
        put(&a, &format!("busy/{n}"), "v")?;
    }
    equal(next(stage, &mut quiet)?, changes("quiet/1", Some("v"))?)?;
    match next(stage, &mut busy)? {
        MapUpdate::Snapshot(entries) => equal(entries.len(), KEYS)?,
        _ => return fail("a watch that overflowed did not yield a snapshot"),
    }
    put(&a, "busy/0", "w")?;
    equal(next(stage, &mut busy)?, changes("busy/0", Some("w"))?)
}

pub(super) fn shutdown<A: Adapter>(stage: &Stage<A>) -> Check {
    let a = stage.start("a", &[])?;
    let handle = calls(stage, &a)?;
    let (mut events, mut members) = (handle.subscribe(), handle.watch_members());
    let mut watch = handle.watch_prefix("");
    next(stage, &mut watch)?;
    put(&a, "last", "v")?;
    let updates = std::thread::scope(|scope| {
        let events = scope.spawn(|| rest(stage, &mut events).map(drop));
        let members = scope.spawn(|| rest(stage, &mut members).map(drop));
        // The consumers do not keep the node running.
        scope.spawn(|| drop(a));
        let updates = rest(stage, &mut watch);
        for waiting in [events, members] {
            waiting
                .join()
                .unwrap_or_else(|_| fail("a consumer panicked"))?;
        }
        updates
    })?;
    equal(updates, vec![changes("last", Some("v"))?])
}
