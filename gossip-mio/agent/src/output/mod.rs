//! Text and JSON output.

pub(crate) mod json;
pub(crate) mod log;
pub(crate) mod map;
pub(crate) mod printable;
pub(crate) mod report;
pub(crate) mod schema;
pub(crate) mod table;
