//! An event as the rules match and queue it.

use std::time::SystemTime;

use serde_json::{Value, json};

use crate::output::report::{Line, string_bytes};

/// An event as a JSON object, with its sequence number in the journal.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) seq: u64,
    pub(crate) object: Value,
    /// The size of the strings in `object`.
    pub(crate) bytes: usize,
}

impl Entry {
    pub(crate) fn new(seq: u64, time: SystemTime, line: &Line) -> Self {
        let object = json!(line.numbered(seq, time));
        Self {
            seq,
            bytes: string_bytes(&object),
            object,
        }
    }
}
