//! The headers of direct messages.

use serde::{Deserialize, Serialize};

/// A random value that the receiver issues to one sender, and that identifies its deduplication
/// window. Only that sender learns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct SessionId(pub(crate) [u8; 8]);

/// A step of the direct message protocol. No response is larger than its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DirectHead {
    /// A request for a session. The padding makes it as long as the response.
    Open { nonce: [u8; 4], padding: [u8; 8] },
    /// The response to `Open`.
    Accept { nonce: [u8; 4], session: SessionId },
    /// A message. The topic and payload follow.
    Data {
        session: SessionId,
        number: u64,
        wants_receipt: bool,
    },
    /// The confirmation that a message was delivered.
    Receipt { session: SessionId, number: u64 },
    /// The response to `Data` of a session that the receiver does not have.
    Reset { session: SessionId },
    /// The response to `Data` for which there is no capacity. This number is never delivered.
    Busy { session: SessionId, number: u64 },
}
