//! Atomic batches of map writes.

use alloc::vec::Vec;
use core::time::Duration;

use crate::base::key_value::{Key, Policy, Value};
#[cfg(feature = "serde")]
use crate::base::optional_seconds;

/// The maximum number of operations in an [`AtomicBatch`].
pub const MAX_BATCH_OPERATIONS: usize = 2048;

/// The maximum total size of the keys and values in an [`AtomicBatch`], in bytes.
pub const MAX_BATCH_BYTES: usize = 4 << 20;

/// Puts and deletes of map keys that every reader and every store sees together or not at all.
///
/// Apply it with [`Command::batch`](crate::Command::batch), or with `apply` on an adapter's handle.
/// If any operation is rejected, nothing is written. If a key is repeated, its last operation wins
/// and the earlier ones are ignored. The limits are [`MAX_BATCH_OPERATIONS`] and
/// [`MAX_BATCH_BYTES`].
///
/// A batch is not a transaction. It has no conditions (compare-and-set) and no isolation: a
/// concurrent or later write can replace some of its keys and leave the others. All its writes have
/// the same stamp, so of two concurrent last-write-wins batches, the same one wins on every key
/// that they share.
///
/// ```
/// use gossip_core::{AtomicBatch, Command, Key, Value};
///
/// let batch = AtomicBatch::new()
///     .put(Key::new("tls/cert")?, Value::new("certificate")?)
///     .put(Key::new("tls/chain")?, Value::new("chain")?)
///     .delete(Key::new("tls/pending")?);
/// assert_eq!(batch.len(), 3);
/// let command = Command::batch(batch);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(transparent)
)]
#[doc(alias = "WriteBatch", alias = "transaction", alias = "put_many")]
#[must_use = "a batch has no effect until it is applied"]
pub struct AtomicBatch {
    operations: Vec<BatchOperation>,
}

/// One operation of an [`AtomicBatch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(tag = "operation", rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum BatchOperation {
    /// Writes a key, like [`Command::Put`](crate::Command::Put).
    Put {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
        /// How to resolve a concurrent write by another node.
        #[cfg_attr(feature = "serde", serde(default))]
        policy: Policy,
        /// The TTL, or `None` for no expiry.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "lifetime_s", default, with = "optional_seconds")
        )]
        lifetime: Option<Duration>,
    },
    /// Deletes a key. Unlike [`Command::Delete`](crate::Command::Delete), it writes a tombstone
    /// even if this node has no value, so that it wins over an older concurrent batch.
    Delete {
        /// The key.
        key: Key,
    },
}

impl BatchOperation {
    /// The key that the operation writes.
    #[must_use]
    pub const fn key(&self) -> &Key {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }

    /// The new value, or `None` for a delete.
    #[must_use]
    pub const fn value(&self) -> Option<&Value> {
        match self {
            Self::Put { value, .. } => Some(value),
            Self::Delete { .. } => None,
        }
    }
}

impl AtomicBatch {
    /// Creates an empty batch.
    pub const fn new() -> Self {
        Self {
            operations: Vec::new(),
        }
    }

    /// Adds a put with last-write-wins and no TTL.
    pub fn put(self, key: Key, value: Value) -> Self {
        self.put_with(key, value, Policy::LastWriteWins, None)
    }

    /// Adds a put with last-write-wins and a TTL. Values of one batch with equal TTLs expire
    /// together.
    pub fn put_with_ttl(self, key: Key, value: Value, ttl: Duration) -> Self {
        self.put_with(key, value, Policy::LastWriteWins, Some(ttl))
    }

    /// Adds a put with a conflict policy and an optional TTL.
    pub fn put_with(
        mut self,
        key: Key,
        value: Value,
        policy: Policy,
        ttl: Option<Duration>,
    ) -> Self {
        self.push(BatchOperation::Put {
            key,
            value,
            policy,
            lifetime: ttl,
        });
        self
    }

    /// Adds a delete.
    pub fn delete(mut self, key: Key) -> Self {
        self.push(BatchOperation::Delete { key });
        self
    }

    /// Adds an operation in place.
    pub fn push(&mut self, operation: BatchOperation) {
        self.operations.push(operation);
    }

    /// The number of operations, including those with a repeated key.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.operations.len()
    }

    /// Whether the batch has no operations. Applying such a batch does nothing.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// The total size of the keys and values, which counts towards [`MAX_BATCH_BYTES`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        let size = |operation: &BatchOperation| {
            let value = operation.value().map_or(0, |value| value.as_bytes().len());
            operation.key().as_str().len().saturating_add(value)
        };
        self.iter().map(size).fold(0, usize::saturating_add)
    }

    /// The operations, in the order in which they were added.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &BatchOperation> {
        self.operations.iter()
    }
}

impl FromIterator<BatchOperation> for AtomicBatch {
    fn from_iter<I: IntoIterator<Item = BatchOperation>>(operations: I) -> Self {
        let operations = operations.into_iter().collect();
        Self { operations }
    }
}

impl Extend<BatchOperation> for AtomicBatch {
    fn extend<I: IntoIterator<Item = BatchOperation>>(&mut self, operations: I) {
        self.operations.extend(operations);
    }
}
