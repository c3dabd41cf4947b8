//! The short name by which folds and marks refer to a writer.

use crate::base::origin::Origin;

/// The bits of a word that hold a fingerprint.
pub(super) const FINGERPRINT_MASK: u64 = (1 << 56) - 8;

/// A 53-bit hash of an origin, whose lowest three bits are free.
pub(super) type Fingerprint = u64;

pub(super) const fn fingerprint(origin: Origin) -> Fingerprint {
    mix(mix(origin.id.as_u64()) ^ origin.generation.stamp().to_bits()) & FINGERPRINT_MASK
}

/// The output function of SplitMix64.
pub(crate) const fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Stamp;
    use crate::base::identity::{Generation, NodeId};

    #[test]
    fn the_fingerprint_of_an_origin_is_stable_across_releases() {
        let origin = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::new(Stamp::from_bits(2)),
        };
        assert_eq!(fingerprint(origin), 0x0030_b01c_2974_aee8);
    }
}
