//! The layout of requests and chunks: a header, followed by items up to the last byte.

use serde::{Deserialize, Serialize};

use crate::base::codec;
use crate::base::memory_budget::MemoryBudget;

/// A sequence of encoded items. All have been validated, so iteration cannot fail.
#[derive(Clone, Debug)]
pub struct EncodedItems<'a, T> {
    bytes: &'a [u8],
    take: Take<'a, T>,
}

/// Decodes one canonically encoded item, and returns it with the remaining bytes.
type Take<'a, T> = fn(&'a [u8]) -> Option<(T, &'a [u8])>;

impl<'a, T: Deserialize<'a> + Serialize> EncodedItems<'a, T> {
    /// Validates `bytes` as a sequence of items. `None` if any item is malformed or invalid.
    pub(crate) fn read(bytes: &'a [u8], is_valid: impl Fn(&T) -> bool) -> Option<Self> {
        Self::read_with(bytes, codec::take, is_valid)
    }

    /// Like [`read`](Self::read), with a faster equivalent of [`codec::take`].
    pub(super) fn read_with(
        bytes: &'a [u8],
        take: Take<'a, T>,
        is_valid: impl Fn(&T) -> bool,
    ) -> Option<Self> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let item;
            (item, rest) = take(rest)?;
            if !is_valid(&item) {
                return None;
            }
        }
        Some(Self::validated(bytes, take))
    }

    /// The items of `bytes`, which [`read_with`](Self::read_with) has accepted.
    pub(super) const fn validated(bytes: &'a [u8], take: Take<'a, T>) -> Self {
        Self { bytes, take }
    }
}

impl<T> Iterator for EncodedItems<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        if self.bytes.is_empty() {
            return None;
        }
        let read = (self.take)(self.bytes);
        debug_assert!(read.is_some(), "`read` has read every item");
        let (item, rest) = read?;
        self.bytes = rest;
        Some(item)
    }
}

/// Encodes the parts of a chunk into a fixed-size buffer, within the memory that the receiver
/// allows for one datagram (rule M13).
#[derive(Debug)]
pub(crate) struct DeltaWriter<'b> {
    pub(crate) parts: codec::Writer<'b>,
    /// The receiver's memory overhead for the parts written so far.
    overhead_bytes: usize,
    /// The size up to which a piece is left to the next chunk rather than split.
    pub(super) max_unsplit_bytes: usize,
}

impl<'b> DeltaWriter<'b> {
    pub(crate) const fn new(buffer: &'b mut [u8]) -> Self {
        Self {
            parts: codec::Writer::new(buffer),
            overhead_bytes: 0,
            max_unsplit_bytes: 0,
        }
    }

    /// Appends a part that costs the receiver `overhead` bytes beyond its length. Returns `false`
    /// if it exceeds the buffer, or the receiver's budget for the bytes written so far.
    pub(super) fn put_with_overhead(&mut self, part: &impl Serialize, overhead: usize) -> bool {
        let before = self.parts.len();
        let overhead_bytes = self.overhead_bytes.saturating_add(overhead);
        if !self.parts.put(part) {
            return false;
        }
        if overhead_bytes > MemoryBudget::of(self.parts.len()).left() {
            self.parts.truncate(before);
            return false;
        }
        self.overhead_bytes = overhead_bytes;
        true
    }
}
