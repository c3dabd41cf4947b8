//! The changes that a store has yet to receive, and the records that it holds.

#[cfg(feature = "store")]
pub(super) mod stored;
pub(super) mod unstored;
