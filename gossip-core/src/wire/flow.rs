//! The header and the acknowledgement of datagrams that travel in a flow (rules J1 to J3).

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// The bytes that a flow adds to a body: the message kind and a [`FlowHead`].
#[cfg(feature = "map")]
pub(crate) const FLOW_HEADER_BYTES: usize = 7;

/// The header of a numbered datagram. The message that it carries follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlowHead {
    /// Rises by one with each datagram, retransmissions included, and wraps around.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) number: u32,
    /// Whether the sender asks for an acknowledgement.
    pub(crate) wants_ack: bool,
    /// Whether more of the same response is waiting to be sent.
    pub(crate) has_more: bool,
}

/// The numbered datagrams that a node has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlowAck {
    /// An accepted number, usually the highest.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) number: u32,
    /// Bit *n* is set if `number` − *n* − 1 was accepted too.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) earlier: u64,
}

#[cfg(feature = "map")]
impl FlowAck {
    /// Whether it acknowledges this number.
    pub(crate) fn covers(self, number: u32) -> bool {
        match self.number.wrapping_sub(number).checked_sub(1) {
            None => true,
            Some(bit) => self.earlier.checked_shr(bit).unwrap_or(0) & 1 == 1,
        }
    }
}

/// Encodes the lateness that follows a [`FlowAck`], in whole milliseconds. `None` if that is zero.
#[cfg(feature = "map")]
pub(crate) fn write_lateness(lateness: Duration) -> Option<u8> {
    Some(u8::try_from(lateness.as_millis()).unwrap_or(u8::MAX)).filter(|millis| *millis > 0)
}

/// Decodes the bytes after a [`FlowAck`]. `None` if they are malformed.
pub(crate) fn read_lateness(bytes: &[u8]) -> Option<Duration> {
    match *bytes {
        [] => Some(Duration::ZERO),
        [millis] => Some(Duration::from_millis(millis.into())),
        _ => None,
    }
}
