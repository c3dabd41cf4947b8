//! A reusable batch of datagrams.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::ops::Range;

const FULL_BATCH_DATAGRAMS: usize = 256;
const FULL_BATCH_BYTES: usize = 256 << 10;

/// A batch of datagrams, each with its destination or its source.
///
/// The payloads are contiguous, as segmentation offload needs them. The memory is reused.
#[derive(Clone, Debug, Default)]
pub struct Datagrams {
    bytes: Vec<u8>,
    entries: Vec<(SocketAddr, Range<usize>)>,
    /// The number of entries at the front that have been removed.
    removed: usize,
}

impl Datagrams {
    /// An empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of datagrams.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries().len()
    }

    /// Whether there are no datagrams.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries().is_empty()
    }

    /// Whether the batch has reached 256 datagrams or 256 KiB. [`push`](Self::push) still works.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.entries.len() >= FULL_BATCH_DATAGRAMS || self.bytes.len() >= FULL_BATCH_BYTES
    }

    /// Appends a copy of a datagram.
    pub fn push(&mut self, address: SocketAddr, payload: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(payload);
        self.entries.push((address, start..self.bytes.len()));
    }

    /// The address and the payload of one datagram.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<(SocketAddr, &[u8])> {
        self.entries().get(index).map(|entry| self.resolve(entry))
    }

    /// The address and the payload of each datagram, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (SocketAddr, &[u8])> {
        self.entries().iter().map(|entry| self.resolve(entry))
    }

    /// The concatenated payloads of a range of datagrams. `None` if it is empty or out of bounds.
    #[must_use]
    pub fn payloads(&self, range: Range<usize>) -> Option<&[u8]> {
        let entries = self.entries().get(range)?;
        let (first, last) = (entries.first()?, entries.last()?);
        self.bytes.get(first.1.start..last.1.end)
    }

    /// Removes the first `count` datagrams, or all if there are fewer.
    pub fn advance(&mut self, count: usize) {
        self.removed = self.removed.saturating_add(count);
        if self.is_empty() {
            self.clear();
        }
    }

    /// Removes all datagrams.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
        self.removed = 0;
    }

    /// Makes the datagrams of each address adjacent, and keeps their order.
    pub(crate) fn group_by_address(&mut self, scratch: &mut Self) {
        if self.len() <= 2 || self.entries().is_sorted_by_key(|entry| entry.0) {
            return;
        }
        if let Some(entries) = self.entries.get_mut(self.removed..) {
            entries.sort_by_key(|entry| entry.0);
        }
        scratch.clear();
        for (address, payload) in self.iter() {
            scratch.push(address, payload);
        }
        core::mem::swap(self, scratch);
    }

    fn entries(&self) -> &[(SocketAddr, Range<usize>)] {
        self.entries.get(self.removed..).unwrap_or_default()
    }

    fn resolve(&self, (address, range): &(SocketAddr, Range<usize>)) -> (SocketAddr, &[u8]) {
        (*address, self.bytes.get(range.clone()).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grouping_keeps_the_order_of_each_destination() {
        let mut batch = Datagrams::new();
        for (port, payload) in [(1, "x"), (2, "c"), (1, "bb"), (2, ""), (1, "a"), (2, "d")] {
            batch.push(([10, 0, 0, 1], port).into(), payload.as_bytes());
        }
        batch.advance(1);
        batch.group_by_address(&mut Datagrams::new());
        let ports: Vec<_> = batch.iter().map(|(to, _)| to.port()).collect();
        assert_eq!(ports, [1, 1, 2, 2, 2]);
        assert_eq!(batch.payloads(0..5), Some(&b"bbacd"[..]));
        assert_eq!(batch.payloads(1..6), None);
        batch.advance(usize::MAX);
        assert_eq!((batch.len(), batch.get(0)), (0, None));
    }
}
