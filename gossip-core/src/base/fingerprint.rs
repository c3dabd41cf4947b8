//! A fast 32-bit hash that distinguishes two histories of a log. It is not cryptographic.
//!
//! Inputs that differ in only two bytes can collide in all 64 bits of the state, so it must not
//! identify a key.

/// Whether this build compares logs with their writers (rule M28). Targets without `std` do not run
/// in virtual machines, and save the code.
pub(crate) const CHECKS_LOGS: bool = cfg!(all(feature = "std", feature = "map"));

const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The state of the hash.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fingerprint(pub(crate) u64);

impl Fingerprint {
    pub(crate) const fn number(self, number: u64) -> Self {
        Self((self.0 ^ number).wrapping_mul(MULTIPLIER).rotate_left(32))
    }

    /// Adds the length, each whole little-endian word, and each remaining byte.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let mut state = self.number(u64::try_from(bytes.len()).unwrap_or(u64::MAX));
        let (words, rest) = bytes.as_chunks();
        for word in words {
            state = state.number(u64::from_le_bytes(*word));
        }
        for byte in rest {
            state = state.number((*byte).into());
        }
        state
    }

    /// The result. It is never 0, which stands for an unknown fingerprint.
    pub(crate) const fn finish(self) -> u32 {
        let [a, b, c, d, ..] = self.number(0).0.to_le_bytes();
        u32::from_le_bytes([a, b, c, d]) | 1
    }
}
