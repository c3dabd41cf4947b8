//! Values that hold JSON documents, behind the `json` feature.

mod finite;

use serde::{Deserialize, Serialize};

use crate::api::command::CommandError;
use crate::base::key_value::{KeyError, Value, ValueError};

/// Why a JSON document could not be written or read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JsonError {
    /// The document has no JSON form, such as a map whose keys are tuples, or a number is NaN or
    /// infinite.
    #[error("cannot encode the value as JSON ({0}): use a type that JSON can represent")]
    Encode(serde_json::Error),
    /// The value is not JSON, or does not match the requested type.
    #[error("cannot decode the value as JSON ({0}): check that its writer uses the same type")]
    Decode(serde_json::Error),
    /// The key is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The encoded document is too long.
    #[error(transparent)]
    Value(#[from] ValueError),
    /// The node rejected the write.
    #[error(transparent)]
    Command(#[from] CommandError),
}

impl Value {
    /// Encodes a document as compact JSON.
    ///
    /// ```
    /// use gossip_core::Value;
    ///
    /// let value = Value::from_json(&[80, 443])?;
    /// assert_eq!(value, "[80,443]");
    /// assert_eq!(value.parse_json::<Vec<u16>>()?, [80, 443]);
    /// # Ok::<(), gossip_core::JsonError>(())
    /// ```
    ///
    /// # Errors
    /// [`JsonError::Encode`], or [`JsonError::Value`] if the result is too long.
    pub fn from_json<T: Serialize + ?Sized>(document: &T) -> Result<Self, JsonError> {
        let bytes = serde_json::to_vec(document).map_err(JsonError::Encode)?;
        if bytes.windows(4).any(|text| text == b"null") {
            (document.serialize(finite::Finite)).map_err(JsonError::Encode)?;
        }
        Ok(Self::new(bytes)?)
    }

    /// Decodes the value as JSON.
    ///
    /// # Errors
    /// [`JsonError::Decode`] if it is not JSON, or does not match `T`.
    pub fn parse_json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, JsonError> {
        serde_json::from_slice(self.as_bytes()).map_err(JsonError::Decode)
    }
}
