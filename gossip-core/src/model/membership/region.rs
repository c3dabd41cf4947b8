//! Aligned ranges of the id space. An exchange splits them to narrow down a difference.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::base::identity::NodeId;

/// All ids whose upper `bits` bits are those of `prefix`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Region {
    #[serde(with = "postcard::fixint::le")]
    prefix: u64,
    bits: u8,
}

/// Log2 of the number of parts into which a region is split.
pub(crate) const SPLIT_BITS: u8 = 5;
/// How many parts a region is split into.
pub(crate) const REGION_PARTS: usize = 1 << SPLIT_BITS;

impl Region {
    /// The whole id space.
    pub(crate) const ALL: Self = Self { prefix: 0, bits: 0 };

    /// The range of all ids whose upper 32 bits are `prefix`.
    pub(crate) fn with_prefix(prefix: u32) -> Self {
        Self {
            prefix: u64::from(prefix).wrapping_shl(32),
            bits: 32,
        }
    }

    /// The range of all ids whose upper 16 bits are `prefix`.
    pub(crate) fn with_first_bytes(prefix: u16) -> Self {
        Self {
            prefix: u64::from(prefix).wrapping_shl(48),
            bits: 16,
        }
    }

    /// The smallest region that contains both ids and can be split.
    pub(crate) fn around(one: NodeId, other: NodeId) -> Self {
        let apart = one.as_u64() ^ other.as_u64();
        let max_bits = 64_u8.saturating_sub(SPLIT_BITS);
        let common_bits = u8::try_from(apart.leading_zeros()).unwrap_or(max_bits);
        let bits = common_bits.min(max_bits);
        let prefix = one.as_u64() & !low_bits(bits);
        Self { prefix, bits }
    }

    /// How many upper bits all ids of the region share.
    pub(crate) const fn bits(self) -> u8 {
        self.bits
    }

    /// The smallest id.
    pub(crate) const fn first(self) -> NodeId {
        NodeId::from_u64(self.prefix)
    }

    /// The greatest id.
    pub(crate) fn last(self) -> NodeId {
        NodeId::from_u64(self.prefix | low_bits(self.bits))
    }

    /// Validates a region from a peer: it has at most 64 bits, and no prefix bit is set beyond
    /// them.
    pub(crate) fn is_valid(self) -> bool {
        self.bits <= 64 && self.prefix & low_bits(self.bits) == 0
    }

    /// The regions that contain this one, from the whole id space down to itself.
    pub(crate) fn enclosing(self) -> impl Iterator<Item = Self> {
        (0..=self.bits).map(move |bits| Self {
            prefix: self.prefix & !low_bits(bits),
            bits,
        })
    }

    /// The quarters of the region, in id order. Empty if it is too small.
    pub(crate) fn quarters(self) -> impl Iterator<Item = Self> {
        self.split(2)
    }

    /// The `REGION_PARTS` equal parts of the region, in id order. Empty if it is too small.
    pub(crate) fn parts(self) -> impl Iterator<Item = Self> {
        self.split(SPLIT_BITS)
    }

    /// The subregions whose prefixes are `more` bits longer, in id order. Empty if the region is
    /// too small.
    pub(super) fn split(self, more: u8) -> impl Iterator<Item = Self> {
        debug_assert!(more < 64, "the count of regions fits 64 bits");
        let bits = self.bits.saturating_add(more);
        let shift = 64_u32.saturating_sub(u32::from(bits));
        let count = if bits <= 64 { 1_u64 << more } else { 0 };
        (0..count).map(move |part| Self {
            prefix: self.prefix | part.checked_shl(shift).unwrap_or(0),
            bits,
        })
    }
}

/// A mask of the bits below the upper `bits`.
fn low_bits(bits: u8) -> u64 {
    u64::MAX.checked_shr(u32::from(bits)).unwrap_or(0)
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.first(), self.last())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    #[test]
    fn subregions_cover_their_region_without_gaps_or_overlap() {
        let mut regions = std::vec![Region::ALL];
        for _ in 0..13 {
            let region = regions[regions.len() / 2];
            let parts: Vec<_> = region.parts().collect();
            if parts.is_empty() {
                break;
            }
            assert_eq!(parts.first().unwrap().first(), region.first());
            assert_eq!(parts.last().unwrap().last(), region.last());
            for pair in parts.windows(2) {
                assert_eq!(pair[0].last().as_u64() + 1, pair[1].first().as_u64());
            }
            assert!(parts.iter().all(|part| part.is_valid()));
            regions = parts;
        }
        assert!(regions[0].bits > 56, "down to regions that cannot be split");
    }

    #[test]
    fn a_region_around_two_ids_contains_both_and_can_be_split() {
        let ids = [0, 1, 31, 1 << 32, 5 << 50, (5 << 50) + 200, u64::MAX];
        for one in ids.map(NodeId::from_u64) {
            for other in ids.map(NodeId::from_u64) {
                let region = Region::around(one, other);
                let all = region.first()..=region.last();
                assert!(region.is_valid() && all.contains(&one) && all.contains(&other));
                let part = |id| region.parts().position(|part| part.last() >= id).unwrap();
                // The split separates two ids, unless they differ in the last five bits alone.
                let deep = u64::from(region.bits()) == 59;
                assert!(
                    one == other || deep || part(one) != part(other),
                    "{one} {other}"
                );
            }
        }
        let crowd = Region::around(NodeId::from_u64(5 << 50), NodeId::from_u64((5 << 50) + 200));
        assert_eq!(crowd.bits(), 56);
    }

    #[test]
    fn malformed_regions_are_invalid() {
        assert!(
            !Region {
                prefix: 0,
                bits: 65
            }
            .is_valid()
        );
        assert!(!Region { prefix: 1, bits: 8 }.is_valid());
        assert_eq!(
            Region {
                prefix: 0,
                bits: 255
            }
            .last(),
            NodeId::from_u64(0)
        );
        assert_eq!(
            Region {
                prefix: 0,
                bits: 255
            }
            .parts()
            .count(),
            0
        );
    }
}
