//! Error responses.

use crate::api::{ErrorBody, Timed};

/// An error response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    error: String,
    remedy: Option<String>,
    pub(crate) is_unsynced: bool,
}

impl Refusal {
    /// An error from a message in the form `problem: remedy`, whose remedy is optional. If the
    /// problem quotes a key, a name or other input, use [`Self::with_remedy`].
    pub(crate) fn new(status: u16, sentence: impl Into<String>) -> Self {
        let sentence: String = sentence.into();
        // A single word before a colon, such as a file name, is not a message by itself.
        let splits = sentence
            .match_indices(' ')
            .map(|(at, _)| sentence.split_at(at));
        let split = splits.skip(1).find_map(|(error, remedy)| {
            Some((error.strip_suffix(':')?, remedy.strip_prefix(' ')?))
        });
        match split {
            Some((error, remedy)) => Self::with_remedy(status, error, remedy),
            None => Self::from_parts(status, sentence, None),
        }
    }

    /// An error whose text is used as it is.
    pub(crate) fn from_parts(status: u16, error: String, remedy: Option<String>) -> Self {
        Self {
            status,
            error,
            remedy,
            is_unsynced: false,
        }
    }

    /// An error that a client can wait out: the request may succeed once the agent has synced.
    pub(crate) fn unsynced(error: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            is_unsynced: true,
            ..Self::with_remedy(503, error, remedy)
        }
    }

    pub(crate) fn with_remedy(
        status: u16,
        error: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::from_parts(status, error.into(), Some(remedy.into()))
    }

    /// Names the line of an import that caused the error.
    pub(crate) fn at_line(self, line: usize) -> Self {
        let error = format!("line {line}, {}", self.error);
        Self { error, ..self }
    }

    /// Names the key that caused the error.
    pub(crate) fn at_key(self, key: &str) -> Self {
        let error = format!("key {key:?}, {}", self.error);
        Self { error, ..self }
    }

    /// Says what had happened before the error.
    pub(crate) fn after(self, context: &str) -> Self {
        let error = format!("{context}; {}", self.error);
        Self { error, ..self }
    }

    pub(crate) fn body(&self) -> Timed<ErrorBody> {
        Timed::now(ErrorBody {
            error: self.error.clone(),
            remedy: self.remedy.clone(),
            unsynced: self.is_unsynced,
        })
    }

    #[cfg(test)]
    pub(crate) fn value(&self) -> serde_json::Value {
        serde_json::json!(self.body())
    }
}

/// A 400 Bad Request error.
pub(crate) fn wrong(sentence: impl ToString) -> Refusal {
    Refusal::new(400, sentence.to_string())
}
