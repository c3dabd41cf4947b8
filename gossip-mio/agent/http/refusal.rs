//! Error responses.

use serde_json::{Value, json};

use crate::output::json::timed;

/// An error response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    /// The message, in the form `problem: remedy`. The remedy is optional.
    sentence: String,
}

impl Refusal {
    pub(crate) fn new(status: u16, sentence: impl Into<String>) -> Self {
        let sentence = sentence.into();
        Self { status, sentence }
    }

    /// Names the line of an import that caused the error.
    pub(crate) fn at_line(self, line: usize) -> Self {
        Self::new(self.status, format!("line {line}, {}", self.sentence))
    }

    /// Says what had happened before the error.
    pub(crate) fn after(self, context: &str) -> Self {
        Self::new(self.status, format!("{context}; {}", self.sentence))
    }

    pub(crate) fn value(&self) -> Value {
        // A single word before a colon, such as a file name, is not a message by itself.
        let splits = self
            .sentence
            .match_indices(' ')
            .map(|(at, _)| self.sentence.split_at(at));
        let split = splits.skip(1).find_map(|(error, remedy)| {
            Some((error.strip_suffix(':')?, remedy.strip_prefix(' ')?))
        });
        let (error, remedy) = match split {
            Some((error, remedy)) => (error, Some(remedy)),
            None => (self.sentence.as_str(), None),
        };
        timed(json!({ "error": error, "remedy": remedy }))
    }
}

/// A 400 Bad Request error.
pub(crate) fn wrong(sentence: impl ToString) -> Refusal {
    Refusal::new(400, sentence.to_string())
}
