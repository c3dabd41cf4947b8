//! The resolution of seed names.

pub(crate) mod lookup;
pub(crate) mod resolver;
#[cfg(feature = "srv")]
pub(crate) mod srv;
