//! A simulated disk, which holds the store that an adapter would keep.

use std::collections::BTreeMap;

use gossip_core::{Node, StoreBatch};
use rand_chacha::ChaCha8Rng;

use super::{chance, pick};

/// What happens in a crash to the latest batches written to a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub enum Durability {
    /// Each batch is durable before anything else happens.
    Synced,
    /// A random number of the latest batches is lost, as if they were in flight or the disk was
    /// full. Sometimes everything is lost, as with a replaced disk.
    Unsynced,
}

/// A store that applies each batch atomically.
#[derive(Clone, Debug)]
pub struct Disk {
    durability: Durability,
    records: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The unsynced batches, which a crash may lose.
    unsynced: Vec<StoreBatch>,
}

/// The maximum number of unsynced batches.
const MAX_UNSYNCED: usize = 64;

impl Disk {
    /// Creates an empty disk.
    #[must_use]
    pub const fn new(durability: Durability) -> Self {
        Self {
            durability,
            records: BTreeMap::new(),
            unsynced: Vec::new(),
        }
    }

    /// What happens to its latest batches in a crash.
    #[must_use]
    pub(crate) const fn durability(&self) -> Durability {
        self.durability
    }

    /// The records from which a node is restored.
    pub(crate) fn records(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.records.iter().map(|(key, value)| (&**key, &**value))
    }

    /// Writes the node's pending batches.
    pub(crate) fn persist(&mut self, node: &mut Node) {
        while let Some(batch) = node.poll_store() {
            self.unsynced.push(batch);
        }
        let kept = match self.durability {
            Durability::Synced => 0,
            Durability::Unsynced => MAX_UNSYNCED,
        };
        self.write(self.unsynced.len().saturating_sub(kept));
    }

    /// Makes all batches durable.
    #[cfg(feature = "service")]
    pub(crate) fn sync(&mut self) {
        self.write(self.unsynced.len());
    }

    fn write(&mut self, batches: usize) {
        for batch in self.unsynced.drain(..batches) {
            for (key, value) in batch.iter() {
                match value {
                    Some(value) => self.records.insert(key.to_vec(), value.to_vec()),
                    None => self.records.remove(key),
                };
            }
        }
    }

    /// Applies a crash, which may lose unsynced batches or the whole disk.
    pub(crate) fn crash(&mut self, rng: &mut ChaCha8Rng) {
        if self.durability == Durability::Unsynced {
            self.write(pick(rng, self.unsynced.len().saturating_add(1)));
            self.unsynced.clear();
            if chance(rng, 0.1) {
                self.records.clear();
            }
        }
    }
}
