//! Numeric conversions, named after their use.
//!
//! The workspace forbids `as`, which truncates silently. These functions saturate or are exact.

/// Converts a length or a count to `u64`.
pub(crate) fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

/// Converts a `u32` to a slice index.
pub(crate) fn position(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Converts a small slice index to `u32`.
pub(crate) fn narrow(position: usize) -> u32 {
    u32::try_from(position).unwrap_or(u32::MAX)
}

/// Converts an integer to `f64`. Exact below 2^53.
pub(crate) fn real(number: u64) -> f64 {
    let high = u32::try_from(number >> 32).unwrap_or(u32::MAX);
    let low = u32::try_from(number & u64::from(u32::MAX)).unwrap_or(u32::MAX);
    f64::from(high) * 4_294_967_296.0 + f64::from(low)
}

/// Converts a count to `f64`.
pub(crate) fn amount(length: usize) -> f64 {
    real(count(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_convert_to_floats_exactly() {
        let pairs = [
            (0, 0.0),
            (4_294_967_295, 4_294_967_295.0),
            (4_294_967_296, 4_294_967_296.0),
            ((1 << 53) - 1, 9_007_199_254_740_991.0),
        ];
        for (whole, expected) in pairs {
            assert_eq!(real(whole), expected);
        }
    }
}
