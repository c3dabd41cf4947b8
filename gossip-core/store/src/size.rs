//! The layout of the file, and conversions between sizes in memory and in the file.

pub(crate) const PAGE_SIZE: u64 = 4096;

/// The pages that follow the file header in stores that release 0.2.0 creates. Current redb accepts
/// any number and writes 0, but release 0.2.0 (redb 2.6) panics when it grows such a file. redb does
/// not use the pages, so they hold the journal.
pub(crate) const REGION_HEADER_PAGES: u64 = 130;

pub(crate) fn to_u64(bytes: usize) -> u64 {
    bytes.try_into().unwrap_or(u64::MAX)
}

/// Converts a size that is known to be small.
#[expect(clippy::as_conversions, reason = "`try_from` is not const")]
pub(crate) const fn to_usize(bytes: u64) -> usize {
    bytes as usize
}
