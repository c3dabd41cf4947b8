//! Layer 4: the wire format, which consists of frames, messages and items.
//!
//! A datagram is one [frame] around one body. A body is a [`Message`](message::Message), optionally
//! followed by a list of [`Item`](message::Item)s.
//!
//! - [message] defines the kinds of messages and items.
//! - [datagram] encodes and decodes bodies.
//! - [frame] is the plaintext frame and [encryption] the encrypted one. [framing] selects one.
//! - [padding] equalises the lengths of datagrams.
//! - `compression` packs write batches into an LZ4 block.
//! - `base::codec` encodes single values, and `base::fixed` encodes ids, generations and stamps.
//! - [dissect] renders a datagram as text.
//!
//! # Invariants
//!
//! - Encoding appends an item only if all of it fits, so no datagram exceeds its limit.
//! - Decoding borrows from the datagram and does not allocate, except to decompress.
//! - The encoding is canonical: whatever decodes re-encodes to the same bytes.

pub(crate) mod broadcast;
#[cfg(feature = "map")]
pub(crate) mod check;
#[cfg(feature = "encryption")]
mod cipher;
#[cfg(feature = "compression")]
pub(crate) mod compression;
pub(crate) mod datagram;
pub(crate) mod direct;
pub(crate) mod dissect;
#[cfg(feature = "encryption")]
pub(crate) mod encryption;
pub(crate) mod flow;
pub(crate) mod frame;
pub(crate) mod framing;
pub(crate) mod message;
pub(crate) mod padding;
pub(crate) mod request;
