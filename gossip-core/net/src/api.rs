//! The plain types that handles take and return.

pub(crate) mod clock;
pub(crate) mod durations;
pub(crate) mod entries;
pub(crate) mod faults;
pub(crate) mod items;
pub(crate) mod placement;
pub(crate) mod reads;
pub(crate) mod write_error;
