//! Atomicity: no node reads a torn value or part of a batch.
//!
//! A *document* is a set of keys under [`DOCUMENT_PREFIX`] that are only ever written together: by
//! last-write-wins batches that put the first key and put or delete each of the others, or by plain
//! puts if there is one key. A node must read no revision of a document, or exactly one.

use std::collections::BTreeMap;

use gossip_core::replica::Origin;
use gossip_core::{Command, Key, Node, Value};

use super::{MapViolation, Violation};

/// The prefix of the keys that [`Documents`] checks.
pub(crate) const DOCUMENT_PREFIX: &str = "document/";

/// The keys that one command writes, with their values. The first value is unique.
type Revision = Vec<(Key, Option<Value>)>;

/// The accepted revisions of each document, by its first key.
#[derive(Debug, Default)]
pub(crate) struct Documents(BTreeMap<Key, Vec<Revision>>);

impl Documents {
    /// Records an accepted command, if it writes a document.
    pub(crate) fn wrote(&mut self, command: &Command) {
        let revision: Revision = match command {
            Command::Put { key, value, .. } => vec![(key.clone(), Some(value.clone()))],
            Command::Batch { operations, .. } => (operations.iter())
                .map(|operation| (operation.key().clone(), operation.value().cloned()))
                .collect(),
            Command::Delete { key } | Command::Resolve { key, .. } => {
                // The swarm empties an overfull map key by key, which ends the document.
                let has_key = |revision: &Revision| revision.iter().any(|(own, _)| own == key);
                return self.0.retain(|_, revisions| !revisions.iter().any(has_key));
            }
            _ => return,
        };
        if let Some((first, _)) = revision.first()
            && first.as_str().starts_with(DOCUMENT_PREFIX)
        {
            self.0.entry(first.clone()).or_default().push(revision);
        }
    }

    /// Checks what a node reads of every document.
    pub(crate) fn check(&self, node: &Node) -> Option<Violation> {
        let read = |key: &Key| node.get(key).map(|it| (it.value, it.writer));
        self.check_reads(read).map(Violation::Map)
    }

    fn check_reads<'a>(
        &self,
        read: impl Fn(&Key) -> Option<(&'a [u8], Origin)>,
    ) -> Option<MapViolation> {
        let mut documents = self.0.iter();
        documents.find_map(|(first, revisions)| check_document(first, revisions, &read))
    }
}

fn check_document<'a>(
    first: &Key,
    revisions: &[Revision],
    read: impl Fn(&Key) -> Option<(&'a [u8], Origin)>,
) -> Option<MapViolation> {
    let revision_with = |key: &Key, bytes: &[u8]| {
        let has_it = |(written, value): &(Key, Option<Value>)| {
            written == key && value.as_ref().is_some_and(|value| value == bytes)
        };
        revisions
            .iter()
            .rfind(|revision| revision.iter().any(has_it))
    };
    let head = read(first);
    let current = head.and_then(|(bytes, _)| revision_with(first, bytes));
    // Every revision has the same keys.
    for (key, value) in current.or(revisions.first())? {
        let written = current.and(value.as_ref()).map(Value::as_bytes);
        let found = read(key);
        if found.map(|(bytes, _)| bytes) == written {
            continue;
        }
        if let Some((bytes, writer)) = found {
            if revision_with(key, bytes).is_none() {
                let (key, value) = (key.to_string(), bytes.to_vec());
                return Some(MapViolation::NeverWritten { key, value });
            }
            // A concurrent write that lost to a delete is readable once the tombstone is collected.
            if written.is_none() && head.is_some_and(|(_, author)| author != writer) {
                continue;
            }
        }
        return Some(MapViolation::NotTheLast {
            key: key.to_string(),
            written: written.map(<[u8]>::to_vec),
            read: found.map(|(bytes, _)| bytes.to_vec()),
        });
    }
    None
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use gossip_core::{AtomicBatch, NodeId};

    use super::*;
    use crate::invariant::forge::generation;

    /// Checks forged reads of a document whose second revision deletes its last key.
    fn check(reads: [Option<&'static str>; 3]) -> Option<MapViolation> {
        let keys = ["document/0", "document/1", "document/2"].map(|key| Key::new(key).unwrap());
        let mut documents = Documents::default();
        for values in [
            [Some("a0"), Some("a1"), Some("a2")],
            [Some("b0"), Some("b1"), None],
        ] {
            let mut batch = AtomicBatch::new();
            for (key, value) in keys.iter().cloned().zip(values) {
                batch = match value {
                    Some(value) => batch.put(key, Value::new(value).unwrap()),
                    None => batch.delete(key),
                };
            }
            documents.wrote(&Command::batch(batch));
        }
        let writer = Origin {
            id: NodeId::from_u64(1),
            generation: generation(1),
        };
        documents.check_reads(|key| {
            let (_, read) = keys.iter().zip(reads).find(|(known, _)| *known == key)?;
            Some((read?.as_bytes(), writer))
        })
    }

    #[test]
    fn an_absent_or_complete_document_passes_the_check() {
        assert_eq!(check([None; 3]), None);
        assert_eq!(check([Some("a0"), Some("a1"), Some("a2")]), None);
        assert_eq!(check([Some("b0"), Some("b1"), None]), None);
    }

    #[test]
    fn a_partial_batch_is_found() {
        for reads in [
            [Some("a0"), None, None],
            [None, None, Some("a2")],
            [Some("b0"), Some("a1"), None],
            [Some("b0"), Some("b1"), Some("a2")],
            [Some("a0"), Some("a1"), None],
        ] {
            let found = check(reads);
            assert_matches!(found, Some(MapViolation::NotTheLast { .. }), "{reads:?}");
        }
    }

    #[test]
    fn a_torn_value_is_found() {
        for reads in [
            [Some("a"), Some("a1"), Some("a2")],
            [Some("b0"), Some("b2"), None],
        ] {
            let found = check(reads);
            assert_matches!(found, Some(MapViolation::NeverWritten { .. }), "{reads:?}");
        }
    }
}
