//! Cases for the shared map: partitions, siblings, tombstones and conflict policies.
//!
//! The two sides of a partition are nodes that have not met: N1 and N2, and N3 to N5. It heals when
//! a node on one side is given the address of a node on the other.

use core::time::Duration;
use std::thread;
use std::time::SystemTime;

use gossip_core::{Command, Event, Node, Policy, UnixTime};

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::stage::{Check, Failure, Peer, Stage, ensure, fail, key, value};

/// The delay that orders two writes. Stamps have millisecond resolution, ties are broken by writer
/// id, and a thread can be preempted between two clock reads.
const STAMP_GAP: Duration = Duration::from_millis(50);

impl<A: Adapter> Peer<A> {
    fn puts(&self, name: &str, text: &str, policy: Policy) -> Check {
        self.commands(Command::Put {
            key: key(name)?,
            value: value(text)?,
            policy,
            lifetime: None,
        })
    }

    fn deletes(&self, name: &str) -> Check {
        self.commands(Command::Delete { key: key(name)? })
    }

    /// Waits until the counter `name` equals `sum`.
    fn wait_for_count(&self, stage: &Stage<A>, name: &str, sum: i64) -> Check {
        let what = format!("{} to count {sum} under {name:?}", self.name);
        let key = key(name)?;
        let count = || {
            let key = key.clone();
            self.handle.read(move |node| node.count(&key))
        };
        let awaited = stage.until(&what, || count() == sum);
        awaited.or_else(|Failure(why)| fail(format!("{why}; it counts {}", count())))
    }

    /// All siblings of a key, newest first.
    fn reads(&self, name: &str) -> Check<Vec<String>> {
        let key = key(name)?;
        Ok(self.handle.read(move |node| {
            let describe = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
            let siblings = node.siblings(&key);
            siblings
                .iter()
                .map(|reading| describe(reading.value))
                .collect()
        }))
    }

    /// Waits until the siblings of a key are `wanted`.
    fn wait_for_values(&self, stage: &Stage<A>, name: &str, wanted: &[&str]) -> Check {
        let what = format!("{} to read {wanted:?} under {name:?}", self.name);
        let awaited = stage.until(&what, || self.reads(name).is_ok_and(|read| read == wanted));
        awaited.or_else(|Failure(why)| fail(format!("{why}; it reads {:?}", self.reads(name)?)))
    }
}

/// Starts two clusters that do not know each other: N1 and N2, and N3 to N5.
fn partitioned<A: Adapter>(stage: &Stage<A>) -> Check<[Peer<A>; 5]> {
    let n1 = stage.start("N1", &[])?;
    let n2 = stage.start("N2", &[&n1])?;
    let n3 = stage.start("N3", &[])?;
    let n4 = stage.start("N4", &[&n3])?;
    let n5 = stage.start("N5", &[&n3])?;
    let mut nodes = [n1, n2, n3, n4, n5];
    let [one, two, three, four, five] = [0, 1, 2, 3, 4].map(|n| nodes.get(n).map(|n| n.id));
    for (n, node) in nodes.iter_mut().enumerate() {
        let side = if n < 2 {
            [one, two, None]
        } else {
            [three, four, five]
        };
        node.expect_up(&side.into_iter().flatten().collect::<Vec<_>>())?;
    }
    Ok(nodes)
}

fn heal<A: Adapter>([n1, _, n3, ..]: &[Peer<A>; 5]) -> Check {
    let seeds = vec![n3.address()];
    n1.commands(Command::SetSeeds { seeds })
}

fn wait_for_values_on_all<A: Adapter>(
    stage: &Stage<A>,
    nodes: &[Peer<A>],
    name: &str,
    wanted: &[&str],
) -> Check {
    nodes
        .iter()
        .try_for_each(|node| node.wait_for_values(stage, name, wanted))
}

/// Both sides of a partition write a key. After it heals, all nodes read the later write, and the
/// losing writer emits `Conflict`.
pub(super) fn last_write_wins<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut nodes = partitioned(stage)?;
    let [n1, n2, n3, _, n5] = &nodes;
    n1.puts("X", "10", Policy::LastWriteWins)?;
    n2.wait_for_values(stage, "X", &["10"])?;
    stage.adapter.pass(STAMP_GAP);
    n3.puts("X", "20", Policy::LastWriteWins)?;
    n5.wait_for_values(stage, "X", &["20"])?;
    heal(&nodes)?;
    wait_for_values_on_all(stage, &nodes, "X", &["20"])?;
    let [n1, ..] = &mut nodes;
    n1.expect_event("that 10 has lost to 20", |event| {
        let Event::Conflict { standing, lost, .. } = event else {
            return None;
        };
        let describe = |versions: &[gossip_core::replica::Version], text: &str| {
            versions
                .iter()
                .any(|version| version.value == value(text).ok())
        };
        (describe(standing, "20") && describe(lost, "10")).then_some(())
    })
}

/// With `KeepSiblings`, concurrent writes are kept until the application resolves them. A write
/// that causally follows another is not a conflict.
pub(super) fn siblings<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut nodes = partitioned(stage)?;
    let [n1, n2, n3, ..] = &nodes;
    n1.puts("X", "10", Policy::KeepSiblings)?;
    n2.wait_for_values(stage, "X", &["10"])?;
    stage.adapter.pass(STAMP_GAP);
    n3.puts("X", "20", Policy::KeepSiblings)?;
    heal(&nodes)?;
    wait_for_values_on_all(stage, &nodes, "X", &["20", "10"])?;
    let [_, _, _, n4, n5] = &nodes;
    n4.commands(Command::Resolve {
        key: key("X")?,
        value: Some(value("30")?),
    })?;
    wait_for_values_on_all(stage, &nodes, "X", &["30"])?;
    n5.puts("X", "40", Policy::KeepSiblings)?;
    wait_for_values_on_all(stage, &nodes, "X", &["40"])?;
    for node in &mut nodes {
        node.expect_event("that X is now 40", |event| match event {
            Event::MapChanged { key, new, .. } if key.as_str() == "X" => {
                (*new == value("40").ok()).then_some(())
            }
            _ => None,
        })?;
        let conflicts = node.history.iter().filter(
            |event| matches!(event, Event::Conflict { standing, .. } if standing.len() < 2),
        );
        if let Some(event) = conflicts.into_iter().next() {
            return fail(format!("{} unexpectedly emitted {event:?}", node.name));
        }
    }
    Ok(())
}

/// Both sides of a partition add to a counter. After it heals, all nodes read the sum, and none
/// emits `Conflict`.
pub(super) fn counter<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut nodes = partitioned(stage)?;
    for (node, by) in nodes.iter().zip([1, 10, 100, 1000, -20_000]) {
        let key = key("hits")?;
        node.commands(Command::Add { key, by })?;
    }
    heal(&nodes)?;
    for node in &mut nodes {
        node.wait_for_count(stage, "hits", -18_889)?;
        let is_conflict = |event: &&Event| matches!(event, Event::Conflict { .. });
        if let Some(event) = node.history.iter().find(is_conflict) {
            return fail(format!("{} unexpectedly emitted {event:?}", node.name));
        }
    }
    Ok(())
}

/// One side of a partition adds an element to a set, and the other side later adds and removes it.
/// The element stays until a node that has seen both additions removes it.
pub(super) fn set<A: Adapter>(stage: &Stage<A>) -> Check {
    let nodes = partitioned(stage)?;
    let [n1, n2, n3, n4, n5] = &nodes;
    n1.puts("set/a", "in", Policy::Merge)?;
    n2.wait_for_values(stage, "set/a", &["in"])?;
    stage.adapter.pass(STAMP_GAP);
    n3.puts("set/a", "in", Policy::Merge)?;
    n4.wait_for_values(stage, "set/a", &["in"])?;
    // Otherwise N5 could read this value after the heal, and pass for having that of N1.
    n5.wait_for_values(stage, "set/a", &["in"])?;
    n4.deletes("set/a")?;
    n5.wait_for_values(stage, "set/a", &[])?;
    heal(&nodes)?;
    wait_for_values_on_all(stage, &nodes, "set/a", &["in"])?;
    n5.deletes("set/a")?;
    wait_for_values_on_all(stage, &nodes, "set/a", &[])
}

/// A write is stamped with the current wall-clock time, even if the node was slow to start. The
/// stamp decides which write wins.
pub(super) fn time_of_day<A: Adapter>(stage: &Stage<A>) -> Check {
    let node = stage.start("a", &[])?;
    let clock = || UnixTime::from(SystemTime::now());
    let began = clock();
    node.puts("X", "10", Policy::LastWriteWins)?;
    let ended = clock();
    let name = key("X")?;
    let written = node.handle.read(move |node| {
        let reading = node.get(&name)?;
        Some(reading.stamp.time())
    });
    let is_right = |at: UnixTime| {
        at.saturating_add(STAMP_GAP) >= began && at <= ended.saturating_add(STAMP_GAP)
    };
    ensure(written.is_some_and(is_right), || {
        format!("X was written at {written:?}, expected between {began:?} and {ended:?}")
    })
}

/// A delete wins over an earlier write and loses to a later one.
pub(super) fn delete_order<A: Adapter>(stage: &Stage<A>) -> Check {
    let nodes = partitioned(stage)?;
    let [n1, _, n3, n4, _] = &nodes;
    for name in ["at 50", "at 150"] {
        n3.puts(name, "first", Policy::LastWriteWins)?;
        n4.wait_for_values(stage, name, &["first"])?;
    }
    n1.puts("at 50", "data", Policy::LastWriteWins)?;
    stage.adapter.pass(STAMP_GAP);
    for name in ["at 50", "at 150"] {
        n4.deletes(name)?;
        n3.wait_for_values(stage, name, &[])?;
    }
    stage.adapter.pass(STAMP_GAP);
    n1.puts("at 150", "data", Policy::LastWriteWins)?;
    heal(&nodes)?;
    wait_for_values_on_all(stage, &nodes, "at 150", &["data"])?;
    wait_for_values_on_all(stage, &nodes, "at 50", &[])
}

/// A node that watches some prefixes emits no events for other keys.
pub(super) fn watched<A: Adapter>(stage: &Stage<A>) -> Check {
    let [a, mut b, c] = stage.cluster()?;
    b.commands(Command::WatchMap {
        prefixes: vec![key("user/")?, key("end")?],
    })?;
    for (name, text) in [
        ("user/1", "x"),
        ("other/1", "x"),
        ("user/1", "y"),
        ("end", "x"),
    ] {
        a.puts(name, text, Policy::LastWriteWins)?;
        c.wait_for_values(stage, name, &[text])?;
    }
    b.expect_event("the final write", |event| match event {
        Event::MapChanged { key, .. } if key.as_str() == "end" => Some(()),
        _ => None,
    })?;
    let describe = |text: &Option<gossip_core::Value>| {
        let bytes = text.as_ref().map(gossip_core::Value::as_bytes);
        bytes.map_or("nothing".into(), |bytes| {
            String::from_utf8_lossy(bytes).into_owned()
        })
    };
    let changes: Vec<String> = b
        .history
        .iter()
        .filter_map(|event| match event {
            Event::MapChanged {
                key,
                old,
                new,
                writer,
                ..
            } if *writer == a.id => Some(format!(
                "{}: {} to {}",
                key.as_str(),
                describe(old),
                describe(new)
            )),
            _ => None,
        })
        .collect();
    let right = [
        "user/1: nothing to x",
        "user/1: x to y",
        "end: nothing to x",
    ];
    ensure(changes == right, || {
        format!("b reported {changes:?}, not {right:?}")
    })
}

/// A node that was paused while a key was deleted does not resurrect it.
pub(super) fn delete_stays<A: Adapter>(stage: &Stage<A>) -> Check {
    let nodes = stage.cluster::<5>()?;
    let [_, n2, _, n4, _] = &nodes;
    n2.puts("user 123", "old", Policy::LastWriteWins)?;
    wait_for_values_on_all(stage, &nodes, "user 123", &["old"])?;
    let (adapter, handle) = (&stage.adapter, &n4.handle);
    thread::scope(|scope| {
        scope.spawn(move || adapter.hold_up(handle, Duration::from_millis(1500)));
        n2.deletes("user 123")
    })?;
    wait_for_values_on_all(stage, &nodes, "user 123", &[])?;
    // Its next write takes the same paths as a resurrected value would, so wait for that write.
    n4.puts("after", "v", Policy::LastWriteWins)?;
    wait_for_values_on_all(stage, &nodes, "after", &["v"])?;
    for node in &nodes {
        ensure(node.reads("user 123")?.is_empty(), || {
            format!("{} reads a deleted value", node.name)
        })?;
        let (deleted, unknown) = (key("user 123")?, key("user 124")?);
        let knows = move |node: &Node| node.is_deleted(&deleted) && !node.is_deleted(&unknown);
        ensure(node.handle.read(knows), || {
            let name = &node.name;
            format!("{name} does not distinguish a deleted key from one that never existed")
        })?;
    }
    Ok(())
}
