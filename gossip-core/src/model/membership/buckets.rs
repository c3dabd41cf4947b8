//! Incrementally maintained hashes over parts of the table.
//!
//! The id space is divided into equal buckets of about eight members or more. The hash of a region
//! is the sum of its buckets. Without them, narrowing would hash the whole table at each exchange
//! step.
//!
//! Like the number of regions, the number of buckets is a power of
//! [`REGION_PARTS`](super::region::REGION_PARTS), so a region is either smaller than a bucket or
//! consists of whole buckets. The number only grows.

use alloc::vec::Vec;

use super::region::{Region, SPLIT_BITS};
use crate::base::identity::NodeId;

/// Log2 of the average number of members per bucket just after a split.
const BUCKET_LOAD_BITS: u8 = 3;

/// Log2 of the maximum number of buckets, 32,768.
const MAX_BUCKET_BITS: u8 = 15;

/// The sum of the hash contributions in each bucket. A small table has no buckets, since summing
/// its members is just as fast.
#[derive(Debug)]
pub(crate) struct Buckets {
    /// Log2 of the number of buckets, if there are any.
    bits: u8,
    sums: Vec<u128>,
}

impl Buckets {
    pub(crate) const fn new() -> Self {
        Self {
            bits: 0,
            sums: Vec::new(),
        }
    }

    /// Splits the buckets if the table has grown enough. Returns whether it did; the new buckets
    /// are empty.
    pub(crate) fn grow(&mut self, members: usize) -> bool {
        let next = self.bits.saturating_add(SPLIT_BITS);
        let crowded = 1_usize.checked_shl(u32::from(next.saturating_add(BUCKET_LOAD_BITS)));
        if next > MAX_BUCKET_BITS || crowded.is_none_or(|crowded| members < crowded) {
            return false;
        }
        self.bits = next;
        self.sums = alloc::vec![0; 1 << next];
        true
    }

    /// The range of node ids that each bucket covers.
    pub(crate) fn regions(&self) -> impl Iterator<Item = Region> + use<> {
        Region::ALL.split(self.bits)
    }

    /// Adds `change` to the hash sum of the bucket that contains `id`.
    pub(crate) fn add(&mut self, id: NodeId, change: u128) {
        let at = self.position(id);
        debug_assert!(self.sums.is_empty() || at < self.sums.len());
        if let Some(sum) = self.sums.get_mut(at) {
            *sum = sum.wrapping_add(change);
        }
    }

    /// The hash sums of the buckets in an id range, or `None` if there are no buckets or the range
    /// is smaller than one.
    pub(crate) fn of(&self, region: Region) -> Option<&[u128]> {
        if self.sums.is_empty() || region.bits() > self.bits {
            return None;
        }
        self.sums
            .get(self.position(region.first())..=self.position(region.last()))
    }

    fn position(&self, id: NodeId) -> usize {
        let shift = 64_u32.saturating_sub(u32::from(self.bits));
        usize::try_from(id.as_u64().checked_shr(shift).unwrap_or(0)).unwrap_or(usize::MAX)
    }
}
