//! A replica's changes since the last store batch.
//!
//! A change is first recorded by slot, which is cheap and coalesces repeated writes. Every few
//! thousand changes are encoded as records, which bounds the work per call. The records of a delta
//! are staged separately until it commits, so a batch never contains a partial delta.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;

use super::slab::WriteSlot;
use crate::base::origin::Origin;
use records::Records;

/// The writes to add to or remove from the store. Without a store, nothing is recorded.
#[derive(Clone, Debug, Default)]
pub(super) struct Unstored {
    is_tracking: bool,
    /// The changes that are already encoded as store records.
    pub(super) encoded: Records,
    /// The writes dropped since the last encoding that may be in the store or in `encoded`.
    pub(super) gone: Vec<(Origin, u64)>,
    /// The slots changed since the last encoding. May contain duplicates and free slots.
    pub(super) slots: Vec<WriteSlot>,
    /// The size of the large writes that were put into those slots.
    pub(super) large_bytes: usize,
    /// The store records of the delta that is being merged, held back until it commits.
    pub(super) staged: Records,
    /// The latest version of each log according to the store, which has no write beyond it.
    pub(super) frontiers: BTreeMap<Origin, u64>,
    /// The values of `PrunedOrigins::revision` and `Map::owes_marker` when they were last stored.
    pub(super) pruned: (u64, bool),
}

impl Unstored {
    /// Starts tracking changes against an up-to-date store.
    pub(super) fn begin(frontiers: BTreeMap<Origin, u64>, pruned: (u64, bool)) -> Self {
        Self {
            is_tracking: true,
            frontiers,
            pruned,
            ..Self::default()
        }
    }

    /// Whether changes are recorded. Always `false` without the `store` feature, so that tracking
    /// is compiled out.
    pub(super) const fn is_tracking(&self) -> bool {
        cfg!(feature = "store") && self.is_tracking
    }

    /// Takes the encoded changes.
    #[cfg(feature = "store")]
    pub(super) fn take_encoded(&mut self) -> crate::api::store::StoreBatch {
        take(&mut self.encoded).0
    }
}

#[cfg(feature = "store")]
mod records {
    use crate::api::store::{RecordKey, StoreBatch};
    use crate::base::origin::Origin;

    /// An ordered list of writes to put into or remove from the store.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct Records(pub(super) StoreBatch);

    impl Records {
        pub(crate) fn len(&self) -> usize {
            self.0.len()
        }

        pub(crate) const fn bytes(&self) -> usize {
            self.0.bytes()
        }

        pub(crate) fn set(&mut self, origin: Origin, version: u64, write: Option<&[u8]>) {
            let key = RecordKey::Write(origin, version);
            match write {
                Some(write) => self.0.put(key, write),
                None => self.0.remove(key),
            }
        }

        pub(crate) fn chain(&mut self, later: Self) {
            self.0.chain(later.0);
        }

        pub(crate) fn drop_segment(&mut self) -> bool {
            self.0.drop_segment()
        }

        /// Keeps only the last change of each write, and drops removals of writes that are absent
        /// from the store.
        pub(crate) fn compact(&mut self, is_absent: impl Fn(Origin, u64) -> bool) {
            self.0.settle_without(|key| match RecordKey::decode(key) {
                Some(RecordKey::Write(origin, version)) => is_absent(origin, version),
                _ => false,
            });
        }
    }
}

/// A stub for builds without the `store` feature.
#[cfg(not(feature = "store"))]
mod records {
    use crate::base::origin::Origin;

    #[derive(Clone, Debug, Default)]
    pub(crate) struct Records;

    impl Records {
        pub(crate) const fn len(&self) -> usize {
            0
        }

        pub(crate) const fn bytes(&self) -> usize {
            0
        }

        pub(crate) const fn set(&mut self, _: Origin, _: u64, _: Option<&[u8]>) {}

        pub(crate) const fn chain(&mut self, _: Self) {}

        pub(crate) const fn drop_segment(&mut self) -> bool {
            false
        }

        pub(crate) fn compact(&mut self, _: impl Fn(Origin, u64) -> bool) {}
    }
}
