//! The page size, and conversions between sizes in memory and in the file.

pub(crate) const PAGE_SIZE: u64 = 4096;

pub(crate) fn to_u64(bytes: usize) -> u64 {
    bytes.try_into().unwrap_or(u64::MAX)
}

/// Converts a size that is known to be small.
#[expect(clippy::as_conversions, reason = "`try_from` is not const")]
pub(crate) const fn to_usize(bytes: u64) -> usize {
    bytes as usize
}
