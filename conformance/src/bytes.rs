//! A reader for fuzzer input. Bytes past the end read as zero, so every input is valid and
//! truncating an input simplifies it.

#[cfg(feature = "tools")]
use core::time::Duration;

/// The bytes not read yet.
#[derive(Debug)]
pub(crate) struct Bytes<'a>(pub(crate) &'a [u8]);

impl Bytes<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    /// Reads a number below `n`, which must be at least 1.
    pub(crate) fn below(&mut self, n: usize) -> usize {
        usize::from(self.byte()).checked_rem(n).unwrap_or(0)
    }

    /// Picks one element of a slice.
    pub(crate) fn pick<'t, T>(&mut self, things: &'t [T]) -> &'t T {
        let at = self.below(things.len());
        things.get(at).expect("the slice is not empty")
    }

    /// Reads a duration on a logarithmic scale, from zero to several hours. The byte holds a
    /// five-bit exponent and a three-bit mantissa.
    #[cfg(feature = "tools")]
    pub(crate) fn time(&mut self) -> Duration {
        let byte = u32::from(self.byte());
        let mantissa = u64::from(byte & 7);
        Duration::from_micros(((mantissa + 8) << (byte >> 3)).saturating_sub(8))
    }
}
