//! The answer that reports a failed or missing query handler.
//!
//! The wire format has no status field, so the error is a payload with a reserved prefix (rule Q10).

use gossip_net::internal::{Reply, encode_agent_error};

/// The ways in which a query handler fails.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ErrorKind {
    Failed,
    Timeout,
    TooLarge,
    Busy,
    Unhandled,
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
            ErrorKind::Unhandled => "unhandled",
        };
        Self {
            kind: kind.to_owned(),
            reason: format!("the handler {problem}"),
        }
    }

    /// The error for a topic that nothing answers.
    pub(crate) fn unhandled() -> Self {
        Self::new(ErrorKind::Unhandled, "for this topic is missing")
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode_agent_error(&self.kind, &self.reason)
    }

    /// Parses an answer's payload. Returns `None` for a successful answer.
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        match Reply::parse(payload) {
            Reply::Value(_) => None,
            Reply::Error { kind, reason } => Some(Self { kind, reason }),
        }
    }
}
