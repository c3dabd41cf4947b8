//! How an answer carries a value or an error (rule Q10).
//!
//! A value travels as it is, so that any requester can read it. An error follows a marker that
//! starts no text: that of a handle, or that of an agent, which also names a kind. A value that
//! happens to start with a marker is escaped by another.

use gossip_core::Value;

use crate::api::items::{RequestError, SendError};

const ERROR_MARKER: &[u8] = b"\xfferror: ";
const AGENT_ERROR_MARKER: &[u8] = b"\0gossip/error:";
const VALUE_MARKER: &[u8] = b"\xffvalue: ";

/// The kind of an error that names none.
const DEFAULT_KIND: &str = "failed";

/// An error of this length fits the smallest datagram.
const MAX_ERROR_BYTES: usize = 256;

/// What the payload of an answer stands for.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply<'a> {
    /// The handler's result.
    Value(&'a [u8]),
    /// Why there is no result.
    Error {
        /// A word for programs, such as `timeout`.
        kind: String,
        /// A sentence for people.
        reason: String,
    },
}

impl<'a> Reply<'a> {
    /// Reads the payload of an answer, whether a handle or an agent has sent it.
    #[must_use]
    pub fn parse(payload: &'a [u8]) -> Self {
        if let Some(reason) = payload.strip_prefix(ERROR_MARKER) {
            return Self::Error {
                kind: DEFAULT_KIND.into(),
                reason: String::from_utf8_lossy(reason).into_owned(),
            };
        }
        if let Some(error) = payload.strip_prefix(AGENT_ERROR_MARKER) {
            let text = String::from_utf8_lossy(error);
            let (kind, reason) = text.split_once(':').unwrap_or((DEFAULT_KIND, &text));
            return Self::Error {
                kind: kind.into(),
                reason: reason.into(),
            };
        }
        Self::Value(payload.strip_prefix(VALUE_MARKER).unwrap_or(payload))
    }
}

/// The payload of an answer with this value.
#[must_use]
pub fn encode_value(value: Vec<u8>) -> Vec<u8> {
    let markers = [ERROR_MARKER, AGENT_ERROR_MARKER, VALUE_MARKER];
    if markers.iter().any(|marker| value.starts_with(marker)) {
        return [VALUE_MARKER, &value].concat();
    }
    value
}

/// The payload of an agent's error. `kind` has no colon.
#[must_use]
pub fn encode_agent_error(kind: &str, reason: &str) -> Vec<u8> {
    [AGENT_ERROR_MARKER, kind.as_bytes(), b":", reason.as_bytes()].concat()
}

pub(crate) fn encode_error(message: &str) -> Vec<u8> {
    let (start, _) = message.split_at(message.floor_char_boundary(MAX_ERROR_BYTES));
    [ERROR_MARKER, start.as_bytes()].concat()
}

pub(crate) fn decode(answer: Value) -> Result<Value, RequestError> {
    match Reply::parse(answer.as_bytes()) {
        Reply::Error { reason, .. } => Err(RequestError::Failed(reason)),
        Reply::Value(value) if value.len() == answer.len() => Ok(answer),
        Reply::Value(value) => Ok(Value::new(value).map_err(SendError::from)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_reads_as_an_error() {
        for value in [
            &b""[..],
            b"plain",
            b"\xff",
            ERROR_MARKER,
            VALUE_MARKER,
            b"\xfferror: no",
            b"\0gossip/error:failed:no",
        ] {
            let answer = Value::new(encode_value(value.to_vec())).unwrap();
            assert_eq!(decode(answer).unwrap().as_bytes(), value);
        }
    }

    #[test]
    fn the_error_of_an_agent_is_no_value() {
        let answer = Value::new(b"\0gossip/error:timeout:too slow: 4 s".as_slice()).unwrap();
        assert_eq!(
            answer.as_bytes(),
            encode_agent_error("timeout", "too slow: 4 s")
        );
        let error = RequestError::Failed("too slow: 4 s".into());
        assert_eq!(decode(answer), Err(error));
    }

    #[test]
    fn a_long_error_is_cut_between_characters() {
        let answer = Value::new(encode_error(&"€".repeat(1000))).unwrap();
        assert_eq!(decode(answer), Err(RequestError::Failed("€".repeat(85))));
    }
}
