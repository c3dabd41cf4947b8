//! Errors, argument parsers and file operations that every other group uses.

pub(crate) mod access;
pub(crate) mod answer;
pub(crate) mod arena;
pub(crate) mod bulk_json;
pub(crate) mod durable;
pub(crate) mod duration;
pub(crate) mod entry;
pub(crate) mod export_marks;
pub(crate) mod failure;
pub(crate) mod gaps;
pub(crate) mod invisible;
pub(crate) mod parse;
pub(crate) mod protocol;
pub(crate) mod query_timeout;
pub(crate) mod record_set;
pub(crate) mod records;
pub(crate) mod stream;
pub(crate) mod text;
pub(crate) mod variables;
mod variants;
pub(crate) mod version;
