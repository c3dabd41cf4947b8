//! The layout of the file, and conversions between sizes in memory and in the file.

pub(crate) const PAGE_SIZE: u64 = 4096;

/// The pages that follow the file header and hold the journal. redb accepts any number of them, and
/// does not use them. The number is part of the file format, so it cannot change.
pub(crate) const REGION_HEADER_PAGES: u64 = 130;

pub(crate) fn to_u64(bytes: usize) -> u64 {
    bytes.try_into().unwrap_or(u64::MAX)
}

/// Converts a size that is known to be small.
#[expect(clippy::as_conversions, reason = "`try_from` is not const")]
pub(crate) const fn to_usize(bytes: u64) -> usize {
    bytes as usize
}
