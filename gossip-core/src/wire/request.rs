//! The headers of requests, and of the parts of large requests and answers (rules Q4b and Q11).

use serde::{Deserialize, Serialize};

use crate::base::codec;
use crate::base::key_value::{Key, MAX_MAP_VALUE};
use crate::base::query_id::Ticket;

/// A hash of the generation that a request is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GenerationTag(pub(crate) [u8; 3]);

#[cfg(feature = "queries")]
impl GenerationTag {
    /// The largest prime below 2²⁴. Unlike the lower bits, a remainder of it also separates two
    /// processes that have the same random bytes, and start a round number of seconds apart.
    const MODULUS: u64 = 16_777_213;

    pub(crate) const fn of(generation: crate::base::identity::Generation) -> Self {
        let remainder = generation.stamp().to_bits().rem_euclid(Self::MODULUS);
        let [a, b, c, ..] = remainder.to_le_bytes();
        Self([a, b, c])
    }
}

/// What every datagram of a request states. Its size is fixed, so that a part fits its datagram again
/// when it is retransmitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestHead {
    pub(crate) ticket: Ticket,
    /// The milliseconds that are left for the answer.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) left: u16,
    pub(crate) target: GenerationTag,
}

/// The responses that a requester accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::enum_variant_names,
    reason = "the specification has these names"
)]
pub(crate) enum Wanted {
    /// An answer that fits one datagram.
    SmallAnswer,
    /// An answer of any size.
    AnyAnswer,
    /// [`Progress::Taken`], and then an answer of any size.
    ReceiptAndAnswer,
    /// The same, in a request that has left as soon as it began.
    EarlyReceiptAndAnswer,
}

#[cfg(feature = "queries")]
impl Wanted {
    pub(crate) const fn has_receipt(self) -> bool {
        matches!(self, Self::ReceiptAndAnswer | Self::EarlyReceiptAndAnswer)
    }
}

/// The state of a request that has no answer yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// Parts of its payload are missing.
    Incomplete,
    /// The application has taken it.
    Taken,
    /// Its requester no longer waits. Only this state is sent to the target.
    Cancelled,
}

/// Where a part belongs in its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// The size of the whole payload.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) size: u32,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) offset: u32,
}

impl Span {
    /// The size of the payload and the position of a part of `len` bytes. `None` unless the part lies
    /// within a payload of a valid size.
    pub(crate) fn locate(self, len: usize) -> Option<(usize, core::ops::Range<usize>)> {
        let size = usize::try_from(self.size).ok()?;
        let start = usize::try_from(self.offset).ok()?;
        let end = start.checked_add(len)?;
        let is_valid = (1..=MAX_MAP_VALUE).contains(&size) && end <= size;
        is_valid.then_some((size, start..end))
    }
}

/// Decodes the topic and the bytes of a request's part.
pub(crate) fn read_part(span: Span, body: &[u8]) -> Option<(Key, &[u8])> {
    let (topic, bytes): (&str, &[u8]) = codec::take(body)?;
    span.locate(bytes.len())?;
    Some((Key::short(topic)?, bytes))
}
