//! Reassembles a large request or answer from its parts (rule Q11).

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::base::key_value::Value;
use crate::wire::request::Span;

/// The maximum number of separate ranges. A flow leaves fewer gaps, so only a faulty sender's parts
/// are dropped.
const MAX_RANGES: usize = 1024;

/// A payload of which parts are missing.
#[derive(Debug)]
pub(super) struct Assembly {
    size: usize,
    /// Empty once the payload is complete.
    bytes: Vec<u8>,
    /// Ascending, and separated by gaps.
    received: Vec<Range<usize>>,
}

impl Assembly {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            bytes: vec![0; size],
            received: Vec::new(),
        }
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Adds a part, which may overlap earlier ones. Returns the payload if that completes it.
    pub(super) fn add(&mut self, span: Span, part: &[u8]) -> Option<Value> {
        let (size, mut range) = span.locate(part.len())?;
        if size != self.bytes.len() || part.is_empty() {
            return None;
        }
        let first = self.received.partition_point(|it| it.end < range.start);
        let end = self.received.partition_point(|it| it.start <= range.end);
        if first == end && self.received.len() >= MAX_RANGES {
            return None;
        }
        self.bytes.get_mut(range.clone())?.copy_from_slice(part);
        for touched in self.received.drain(first..end) {
            range = range.start.min(touched.start)..range.end.max(touched.end);
        }
        if range.len() < size {
            self.received.insert(first, range);
            return None;
        }
        Value::new(core::mem::take(&mut self.bytes)).ok()
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn overlapping_parts_in_any_order_complete_the_payload_with_its_last_byte() {
        let payload: Vec<u8> = (1..=200).collect();
        for seed in 0..200 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut assembly = Assembly::new(payload.len());
            let mut is_covered = [false; 200];
            while is_covered.contains(&false) {
                let offset = (rng.next_u32() % 210).saturating_sub(10);
                let start = usize::try_from(offset).unwrap();
                let end = (start + usize::try_from(rng.next_u32() % 30).unwrap()).min(200);
                is_covered[start..end].fill(true);
                let whole = assembly.add(Span { size: 200, offset }, &payload[start..end]);
                let expected = (!is_covered.contains(&false)).then(|| payload.clone());
                assert_eq!(whole.map(Value::into_bytes), expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn scattered_parts_take_bounded_memory() {
        let mut assembly = Assembly::new(10_000);
        for offset in (0..10_000).step_by(2) {
            let span = Span {
                size: 10_000,
                offset,
            };
            assert_eq!(assembly.add(span, &[1]), None);
        }
        assert_eq!(assembly.received.len(), MAX_RANGES);
    }
}
