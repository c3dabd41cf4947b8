//! An owned copy of everything that a key reads as.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::base::hlc::Stamp;
use crate::base::key_value::{Key, Policy};
use crate::base::origin::Origin;
use crate::base::time::UnixTime;

/// A `Reading` that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnedReading {
    pub(super) value: Box<[u8]>,
    pub(super) writer: Origin,
    pub(super) stamp: Stamp,
    pub(super) policy: Policy,
    pub(super) total: Option<i64>,
    pub(super) expires_at: Option<UnixTime>,
}

/// A key that has a value, with all that an export needs of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyCopy {
    pub(super) key: Key,
    pub(super) newest: OwnedReading,
    pub(super) siblings: Vec<OwnedReading>,
    pub(super) receipts: Vec<u8>,
}

impl KeyCopy {
    /// The key.
    #[must_use]
    pub const fn key(&self) -> &Key {
        &self.key
    }

    /// The receipts of a counter or of its start value.
    #[must_use]
    pub fn receipts(&self) -> &[u8] {
        &self.receipts
    }

    /// The approximate memory of the copy, in bytes.
    pub(super) fn size(&self) -> usize {
        let values = self.siblings.iter().chain([&self.newest]);
        values
            .map(|reading| reading.value.len())
            .chain([
                size_of::<Self>(),
                size_of_val(self.siblings.as_slice()),
                self.key.as_str().len(),
                self.receipts.len(),
            ])
            .fold(0, usize::saturating_add)
    }
}
