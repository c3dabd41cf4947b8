//! The answer that reports a failed query handler.
//!
//! The wire format has no status field, so the error is a payload with a reserved prefix:
//! `\0gossip/error:KIND:REASON`. It is valid UTF-8, which an embedded node can display as it is.

/// No text answer starts with NUL.
const ERROR_PREFIX: &str = "\0gossip/error:";

/// The ways in which a query handler fails.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ErrorKind {
    Failed,
    Timeout,
    TooLarge,
    Busy,
}

/// A failed query handler's result.
#[derive(Debug)]
pub(crate) struct AnswerError {
    /// The name of an `ErrorKind`, possibly of a newer version.
    pub(crate) kind: String,
    pub(crate) reason: String,
}

impl AnswerError {
    /// Creates an error. `problem` completes a sentence that starts with "the handler".
    pub(crate) fn new(kind: ErrorKind, problem: &str) -> Self {
        let kind = match kind {
            ErrorKind::Failed => "failed",
            ErrorKind::Timeout => "timeout",
            ErrorKind::TooLarge => "too_large",
            ErrorKind::Busy => "busy",
        };
        Self {
            kind: kind.to_owned(),
            reason: format!("the handler {problem}"),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        format!("{ERROR_PREFIX}{}:{}", self.kind, self.reason).into_bytes()
    }

    /// Parses an answer's payload. Returns `None` for a successful answer.
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(payload.strip_prefix(ERROR_PREFIX.as_bytes())?);
        let (kind, reason) = text.split_once(':').unwrap_or(("failed", &text));
        Some(Self {
            kind: kind.to_owned(),
            reason: reason.to_owned(),
        })
    }
}
