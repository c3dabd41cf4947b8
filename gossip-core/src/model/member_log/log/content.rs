//! A log's entries and GC watermark in a single allocation.
//!
//! Every node holds a log per member, and most watermarks are 0. The watermark therefore follows
//! the entries in as few little-endian bytes as it needs, and the last byte holds their count.

use alloc::boxed::Box;
use alloc::vec::Vec;

/// Encoded entries and a GC watermark. Logs change rarely, so there is no spare capacity.
#[derive(Clone, Debug, Default)]
pub(super) struct Content(Box<[u8]>);

impl Content {
    pub(super) fn new(mut entries: Vec<u8>, floor: u64) -> Self {
        let len = (0..8_u8).find(|len| floor >> (len << 3) == 0).unwrap_or(8);
        entries.reserve_exact(usize::from(len).saturating_add(1));
        entries.extend(floor.to_le_bytes().iter().take(len.into()));
        entries.push(len);
        Self(entries.into_boxed_slice())
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        let (len, rest) = self.0.split_last().unwrap_or((&0, &[]));
        rest.split_at(rest.len().saturating_sub(usize::from(*len)))
    }

    pub(super) fn entries(&self) -> &[u8] {
        self.parts().0
    }

    pub(super) fn floor(&self) -> u64 {
        let bytes = self.parts().1.iter();
        bytes.rfold(0, |floor, byte| floor << 8 | u64::from(*byte))
    }

    /// Takes the entries and the GC watermark, leaving it empty.
    pub(super) fn take(&mut self) -> (Vec<u8>, u64) {
        let (len, floor) = (self.entries().len(), self.floor());
        let mut entries = core::mem::take(&mut self.0).into_vec();
        entries.truncate(len);
        (entries, floor)
    }

    pub(super) fn raise_gc_watermark(&mut self, floor: u64) {
        if floor > self.floor() {
            *self = Self::new(self.take().0, floor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn entries_and_floor_are_read_back(entries: Vec<u8>, bits: u64, shift in 0..64_u32) {
            let floor = bits >> shift;
            proptest::prop_assert_eq!(Content::new(entries.clone(), floor).take(), (entries, floor));
        }
    }
}
