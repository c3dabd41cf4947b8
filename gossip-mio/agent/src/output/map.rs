//! Text for shared map events and reads.

use std::time::Duration;

use gossip_mio::Handle;
use gossip_mio::gossip_core::map::{Reading, Version};
use gossip_mio::gossip_core::{Key, Node, NodeId, Readiness, Value};
use serde_json::json;

use crate::output::printable::readable;
use crate::output::report::{Line, Names, Tone};

/// The lag above which an agent counts as behind. Ordinary repair takes a few round trips.
pub(crate) const MAX_MAP_LAG: Duration = Duration::from_secs(5);

/// Describes a change to a key's value.
pub(crate) fn describe_change(key: &Key, old: Option<&Value>, new: Option<&Value>) -> String {
    // This runs for every write, and `concat` allocates once.
    let key = key.as_str();
    match (old.map(readable), new.map(readable)) {
        (None, Some(new)) => [key, " = ", &new].concat(),
        (Some(old), Some(new)) => [key, " = ", &new, " (was ", &old, ")"].concat(),
        (Some(old), None) => [key, " deleted (was ", &old, ")"].concat(),
        (None, None) => [key, " deleted"].concat(),
    }
}

/// Describes a conflict between concurrent writes.
pub(crate) fn describe_conflict(
    key: &Key,
    standing: &[Version],
    lost: &[Version],
    names: &Names,
) -> String {
    let words = |versions: &[Version]| {
        let words = versions.iter().map(|v| {
            format!(
                "{} by {}",
                display_value(v.value.as_ref()),
                names.of(v.writer)
            )
        });
        words.collect::<Vec<_>>().join(", ")
    };
    let fate = match lost {
        [] => "all are kept until resolved".to_owned(),
        lost => format!("lost: {}", words(lost)),
    };
    format!("{key}: {}; {fate}", words(standing))
}

/// Describes a value that was dropped without having been replaced.
pub(crate) fn describe_drop(key: &Key, dropped: &Version) -> String {
    let value = display_value(dropped.value.as_ref());
    format!("{key} = {value} was dropped: peers have pruned its writer")
}

/// The maximum number of missing holders that are named.
const MAX_NAMED_HOLDERS: usize = 16;

/// The names of the unavailable members that the sync waits for, or their ids once they are removed.
pub(crate) fn missing_holders(node: &Node) -> Vec<String> {
    let name = |id: &NodeId| match node.member(*id) {
        Some(member) => member.name().to_string(),
        None => id.to_string(),
    };
    let ids = node.missing_map_holders().iter();
    ids.take(MAX_NAMED_HOLDERS).map(name).collect()
}

/// Explains a sync that waits for these unavailable members. `None` if there are none.
pub(crate) fn describe_stall(holders: &[String]) -> Option<String> {
    let (is, it) = match holders {
        [] => return None,
        [_] => ("is", "it"),
        _ => ("are", "them"),
    };
    Some(format!(
        "{} may hold keys that this agent lacks, and {is} unavailable or restarted without them: \
         bring {it} back, or give those keys up with gossip mark-synced on any one agent",
        holders.join(", ")
    ))
}

/// Why a node that is not synced gives no answer, and the remedy.
pub(crate) fn unsynced_reason(node: &Node) -> (String, String) {
    let readiness = node.readiness();
    let error = format!("this agent is not ready ({readiness}), so it has not synced the map");
    let remedy = match readiness {
        Readiness::NoSeedAnswered | Readiness::SeedsUnresolved => {
            "check the seeds with gossip status, or start the first node of a new cluster with --bootstrap"
        }
        Readiness::AwaitingCluster => {
            "retry after gossip wait --synced, or start the first node of a new cluster with --bootstrap"
        }
        Readiness::AwaitingMembers => "start the other members, or lower --expect",
        Readiness::Leaving | Readiness::Left => "use another agent",
        _ => "retry after gossip wait --synced",
    };
    let stall = describe_stall(&missing_holders(node));
    (error, stall.unwrap_or_else(|| remedy.to_owned()))
}

/// The error for deleting a key that the node does not know, with its remedy.
pub(crate) fn unknown_key(node: &Node) -> &'static str {
    if node.is_map_synced() {
        "this agent has no such key, so nothing was deleted: list the keys with gossip ls"
    } else {
        "this agent has no such key and has not synced the map yet, so nothing was deleted: retry after gossip wait --synced"
    }
}

/// Explains why a key has no value.
pub(crate) fn nothing_under(node: &Node, key: &Key) -> String {
    match node.is_deleted(key) {
        true => format!("{key} was deleted or has expired"),
        false => format!("key {key} not found"),
    }
}

/// The values to show for a key: a counter's total, or else all concurrent values, newest first.
pub(crate) fn visible_values<'a>(node: &'a Node, key: &Key) -> Vec<Reading<'a>> {
    match node.get(key) {
        Some(counter) if counter.total.is_some() => vec![counter],
        _ => node.siblings(key),
    }
}

impl Line {
    /// The output of `get`: one line for each concurrently written value, with its writer.
    pub(crate) fn values(handle: &Handle, key: &Key) -> Vec<Self> {
        let line = || Self::new("value", "value", Tone::Plain);
        // Formatting a large value takes too long to do it under the node's lock.
        let copies = handle.read(|node| {
            let copy = |reading: &Reading<'_>| {
                let writer = reading.writer.id;
                let line = line().about(writer, name_of(node, writer));
                (line, reading.to_value(), reading.stamp)
            };
            let copies: Vec<_> = visible_values(node, key).iter().map(copy).collect();
            match copies.is_empty() {
                true => Err((node.is_deleted(key), nothing_under(node, key))),
                false => Ok(copies),
            }
        });
        let copies = match copies {
            Ok(copies) => copies,
            Err((is_deleted, details)) => {
                let line = line().with("key", key.as_str()).with("value", json!(null));
                let line = line.with("siblings", 0).with("deleted", is_deleted);
                return vec![line.with_details(details)];
            }
        };
        let siblings = copies.len();
        let lines = copies.into_iter().map(|(line, value, stamp)| {
            line.with("key", key.as_str())
                .with("value", json!(value))
                .with("stamp", stamp.to_string())
                .with("siblings", siblings)
                .with_details(format!("{key} = {}", readable(&value)))
        });
        lines.collect()
    }
}

fn display_value(value: Option<&Value>) -> String {
    value.map_or_else(|| "a delete".to_owned(), readable)
}

pub(crate) fn name_of(node: &Node, id: NodeId) -> String {
    node.member(id)
        .map_or_else(|| id.to_string(), |member| member.name().to_string())
}
