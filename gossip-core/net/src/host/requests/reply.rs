//! How the answer of a handle carries a value or an error.
//!
//! A value travels as it is, so that any requester can read it. An error follows a marker that
//! starts no UTF-8 text. A value that happens to start with a marker is escaped by another.

use gossip_core::Value;

use crate::api::items::{RequestError, SendError};

const ERROR_MARKER: &[u8] = b"\xfferror: ";
const VALUE_MARKER: &[u8] = b"\xffvalue: ";

/// An error of this length fits the smallest datagram.
const MAX_ERROR_BYTES: usize = 256;

pub(crate) fn encode_value(value: Vec<u8>) -> Vec<u8> {
    if value.starts_with(ERROR_MARKER) || value.starts_with(VALUE_MARKER) {
        return [VALUE_MARKER, &value].concat();
    }
    value
}

pub(crate) fn encode_error(message: &str) -> Vec<u8> {
    let (start, _) = message.split_at(message.floor_char_boundary(MAX_ERROR_BYTES));
    [ERROR_MARKER, start.as_bytes()].concat()
}

pub(crate) fn decode(answer: Value) -> Result<Value, RequestError> {
    if let Some(message) = answer.as_bytes().strip_prefix(ERROR_MARKER) {
        let message = String::from_utf8_lossy(message).into_owned();
        return Err(RequestError::Failed(message));
    }
    match answer.as_bytes().strip_prefix(VALUE_MARKER) {
        Some(value) => Ok(Value::new(value).map_err(SendError::from)?),
        None => Ok(answer),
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
        ] {
            let answer = Value::new(encode_value(value.to_vec())).unwrap();
            assert_eq!(decode(answer).unwrap().as_bytes(), value);
        }
    }

    #[test]
    fn a_long_error_is_cut_between_characters() {
        let answer = Value::new(encode_error(&"€".repeat(1000))).unwrap();
        assert_eq!(decode(answer), Err(RequestError::Failed("€".repeat(85))));
    }
}
