//! Invariants of member state, checked through a watch on every node.
//!
//! - A node reads a member's state as the process of that generation had it after one of its
//!   updates, and never goes back to an earlier one. Only values with a TTL may be missing.
//! - At quiescence, watches agree with reads, every live member's latest state is read, and nothing
//!   is held of a member that has left or restarted.

use std::collections::BTreeMap;

use gossip_core::member_state::{StateChange, StateSnapshot, StateWatcher};
use gossip_core::replica::Section;
use gossip_core::{AtomicBatch, BatchOperation, Generation, Key, Node, NodeId, Status, Value};

use super::MapViolation;

/// A member's keys, each with its value and whether that has a TTL.
type Revision = BTreeMap<Key, (Value, bool)>;

#[derive(Debug, Default)]
pub(crate) struct MemberStates {
    /// The revisions of each process, in order. Empty until some node has updated its state.
    revisions: Vec<Vec<Revision>>,
    /// The process that had each generation, as an index into `revisions`.
    generations: BTreeMap<(NodeId, Generation), usize>,
    running: BTreeMap<NodeId, Process>,
}

#[derive(Debug)]
struct Process {
    index: usize,
    watcher: StateWatcher,
    copy: BTreeMap<NodeId, StateSnapshot>,
    /// The latest revision that it has read of each process.
    seen: BTreeMap<usize, usize>,
}

impl MemberStates {
    /// Starts to track a process, if necessary, and returns its index.
    fn track(&mut self, node: &mut Node) -> usize {
        let process = self.running.entry(node.id()).or_insert_with(|| {
            self.revisions.push(vec![Revision::new()]);
            Process {
                index: self.revisions.len() - 1,
                watcher: node.begin_state_watch(""),
                copy: BTreeMap::new(),
                seen: BTreeMap::new(),
            }
        });
        (self.generations).insert((node.id(), node.generation()), process.index);
        process.index
    }

    /// Records an accepted update.
    pub(crate) fn wrote(&mut self, node: &mut Node, batch: &AtomicBatch) {
        let index = self.track(node);
        let revisions = self.revisions.get_mut(index).expect("a tracked process");
        let mut revision = revisions.last().cloned().unwrap_or_default();
        for operation in batch.iter() {
            let has_ttl = matches!(
                operation,
                BatchOperation::Put {
                    lifetime: Some(_),
                    ..
                }
            );
            match operation.value() {
                Some(value) => revision.insert(operation.key().clone(), (value.clone(), has_ttl)),
                None => revision.remove(operation.key()),
            };
        }
        revisions.push(revision);
    }

    /// Records the end of a process.
    pub(crate) fn end(&mut self, id: NodeId) {
        self.running.remove(&id);
    }

    /// Checks what a node's watch reports after a step.
    pub(crate) fn observe(&mut self, node: &mut Node) -> Option<MapViolation> {
        if self.revisions.is_empty() {
            return None;
        }
        self.track(node);
        let reader = self.running.get_mut(&node.id())?;
        while let Some(update) = node.poll_state_watch(&mut reader.watcher) {
            let (owner, has_ended) = (update.owner.clone(), update.change == StateChange::Ended);
            update.apply_to(&mut reader.copy);
            if has_ended {
                continue;
            }
            let writer = self.generations.get(&(owner.id, owner.generation));
            let writer = *writer.expect("only tracked processes have state");
            let (revisions, seen) = (
                self.revisions.get(writer)?,
                reader.seen.entry(writer).or_default(),
            );
            let differs = |revision| difference(owner.id, revision, reader.copy.get(&owner.id));
            match revisions
                .iter()
                .skip(*seen)
                .position(|it| differs(it).is_none())
            {
                Some(newer) => *seen += newer,
                None => return differs(revisions.last()?),
            }
        }
        None
    }

    /// Checks a live node at quiescence.
    pub(crate) fn check(
        &self,
        node: &Node,
        is_live: impl Fn(NodeId) -> bool,
    ) -> Option<MapViolation> {
        let copy = &self.running.get(&node.id())?.copy;
        for id in node.members().map(|it| it.id()).chain(copy.keys().copied()) {
            let read = node.member(id).map(|member| member.state_snapshot(""));
            let read = read.as_ref().filter(|it| !it.entries.is_empty());
            if read != copy.get(&id) {
                let status = |it: &StateSnapshot| it.owner.status.to_string().into_bytes();
                return Some(MapViolation::ToldWrong {
                    key: format!("the state of {id}"),
                    told: copy.get(&id).map(status),
                    shown: read.map(status),
                });
            }
            if let Some(owner) = self.running.get(&id).filter(|_| is_live(id))
                && let Some(wrong) = difference(id, self.revisions.get(owner.index)?.last()?, read)
            {
                return Some(wrong);
            }
        }
        unfreed(node)
    }
}

/// The first key that is read differently from a revision.
fn difference(
    owner: NodeId,
    revision: &Revision,
    read: Option<&StateSnapshot>,
) -> Option<MapViolation> {
    let permanent = revision.iter().filter(|(_, (_, has_ttl))| !has_ttl);
    let read_keys = read.into_iter().flat_map(|it| it.entries.keys());
    read_keys
        .chain(permanent.map(|(key, _)| key))
        .find_map(|key| {
            let written = revision.get(key).map(|(value, _)| value);
            let read = read.and_then(|it| it.entries.get(key));
            (written != read).then(|| MapViolation::NotTheLast {
                key: format!("{key} in the state of {owner}"),
                written: written.cloned().map(Value::into_bytes),
                read: read.cloned().map(Value::into_bytes),
            })
        })
}

/// A value that a node holds although its section has ended, or its owner has left or restarted.
fn unfreed(node: &Node) -> Option<MapViolation> {
    let open: BTreeMap<_, _> = node.map().sections().collect();
    node.map().held().find_map(|(_, write)| {
        let ((section, key), value) = (Section::split(write.key)?, write.value?);
        let has_ended = open.get(&section).is_none_or(|of| {
            let owner = node.member(section.owner);
            owner.is_some_and(|it| {
                it.generation() > *of || it.generation() == *of && it.status() == Status::Left
            })
        });
        has_ended.then(|| MapViolation::Resurrected {
            key: format!("{} in the state of {}", key.escape_ascii(), section.owner),
            value: value.to_vec(),
        })
    })
}
