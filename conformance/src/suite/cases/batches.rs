//! Atomic batches, large values, prefix deletion and TTL reads.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use gossip_core::{
    AtomicBatch, Command, CommandError, Key, MAX_BATCH_OPERATIONS, MAX_MAP_KEY, MAX_MAP_VALUE,
    Value,
};

use super::streams::{calls, equal, next, ok};
use crate::suite::stage::{Check, Peer, Stage, ensure, key, value};
use crate::suite::{Adapter, Handle};

fn keys(prefix: &str, count: usize) -> Check<Vec<Key>> {
    (0..count)
        .map(|n| key(&format!("{prefix}{n:04}")))
        .collect()
}

fn batch_of(keys: &[Key], text: &str) -> Check<AtomicBatch> {
    let value = value(text)?;
    let put = |batch: AtomicBatch, key: &Key| batch.put(key.clone(), value.clone());
    Ok(keys.iter().fold(AtomicBatch::new(), put))
}

/// Applies the first batch of a case, which has to wait until the capabilities are known.
fn apply_first<A: Adapter>(stage: &Stage<A>, peer: &Peer<A>, batch: &AtomicBatch) -> Check {
    let is_accepted = || peer.handle.command(Command::batch(batch.clone())).is_ok();
    stage.until("the batch to be accepted", is_accepted)
}

pub(super) fn never_partial<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let (writer, reader) = (calls(stage, &a)?, calls(stage, &b)?);
    // The first size is pushed. The second needs a delta, and several steps of a watch.
    for (prefix, count) in [("small/", 4), ("large/", 1500)] {
        let keys = keys(prefix, count)?;
        let (mut watch, mut copy) = (reader.watch_prefix(prefix), BTreeMap::new());
        apply_first(stage, &a, &batch_of(&keys, "0")?)?;
        for round in ["1", "2", "3"] {
            ok(writer.apply(batch_of(&keys, round)?))?;
            let wanted = value(round)?;
            while copy.values().next() != Some(&wanted) {
                next(stage, &mut watch)?.apply_to(&mut copy);
                let watched = keys.iter().map(|key| copy.get(key).cloned()).collect();
                for values in [watched, reader.get_many(&keys)] {
                    let seen: BTreeSet<_> = (values.iter())
                        .map(|value| value.as_ref().map(Value::as_bytes))
                        .collect();
                    ensure(seen.len() == 1, || format!("one read returned {seen:?}"))?;
                }
            }
        }
    }
    Ok(())
}

pub(super) fn rejected<A: Adapter>(stage: &Stage<A>) -> Check {
    let a = stage.start("a", &[])?;
    let handle = calls(stage, &a)?;
    let keys = keys("k", MAX_BATCH_OPERATIONS + 1)?;
    let result = handle.apply(batch_of(&keys, "v")?);
    let is_too_large = matches!(result, Err(CommandError::BatchTooLarge { .. }));
    ensure(is_too_large, || format!("the result is {result:?}"))?;
    equal(handle.get_many(&keys).into_iter().flatten().count(), 0)
}

pub(super) fn document<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let keys = [key(&"d".repeat(MAX_MAP_KEY))?, key("manifest")?];
    let bytes: Vec<u8> = (0..251).cycle().take(MAX_MAP_VALUE).collect();
    let values = [ok(Value::new(bytes))?, value("1 part")?];
    let batch = (keys.iter().cloned().zip(values.clone()))
        .fold(AtomicBatch::new(), |batch, (key, value)| {
            batch.put(key, value)
        });
    apply_first(stage, &a, &batch)?;
    let late = stage.start("late", &[&a])?;
    for peer in [&b, &late] {
        let (reader, mut read) = (calls(stage, peer)?, Vec::new());
        stage.until("the document to arrive", || {
            read = reader.get_many(&keys);
            read.iter().any(Option::is_some)
        })?;
        ensure(read == values.clone().map(Some), || {
            format!("{} read a partial batch or a torn value", peer.name)
        })?;
    }
    Ok(())
}

pub(super) fn delete_prefix<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, b] = stage.cluster()?;
    let (writer, reader) = (calls(stage, &a)?, calls(stage, &b)?);
    let mut keys = keys("old/", 1200)?;
    keys.extend([key("old")?, key("old0")?]);
    apply_first(stage, &a, &batch_of(&keys, "v")?)?;
    let held = || reader.get_many(&keys).into_iter().flatten().count();
    stage.until("the keys to arrive", || held() == 1202)?;
    equal(writer.delete_prefix("old/"), Ok(1200))?;
    equal(writer.delete_prefix("old/"), Ok(0))?;
    stage.until("only the keys outside the prefix to remain", || held() == 2)?;
    a.handle.shutdown();
    stage.until("a stopped node to refuse", || {
        writer.delete_prefix("old/") == Err(CommandError::Stopped)
    })
}

pub(super) fn ttl<A: Adapter>(stage: &Stage<A>) -> Check {
    let a = stage.start("a", &[])?;
    let (handle, hour) = (calls(stage, &a)?, Duration::from_hours(1));
    ok(handle.put_with_ttl("lease", "v", hour))?;
    a.commands(Command::put(key("plain")?, value("v")?))?;
    let left = handle.ttl(&key("lease")?);
    ensure(
        left.is_some_and(|left| left <= hour && left > hour / 2),
        || format!("{left:?} remains of one hour"),
    )?;
    equal(handle.ttl(&key("plain")?), None)?;
    equal(handle.ttl(&key("absent")?), None)
}
