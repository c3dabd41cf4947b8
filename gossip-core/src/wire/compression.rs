//! The payload of [`Item::Compressed`]: write batches in one LZ4 block (rule W12).
//!
//! It is `decoded length | block | filler`. The block refers to nothing outside itself, so each
//! datagram decodes on its own.

use alloc::vec::Vec;

use lz4_flex::block::{
    CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size,
};

use super::message::Item;
use crate::base::codec::{self, Bytes};

/// The most bytes that any payload decodes to.
const MAX_DECODED_BYTES: usize = 64_000;

/// The most bytes that one byte of a payload decodes to. LZ4 alone would allow 255, and with that
/// as much more memory, work and forwarded traffic per byte received.
const MAX_EXPANSION: usize = 8;

/// The most bytes that a payload of this length may decode to.
pub(crate) fn decoded_limit(payload: usize) -> usize {
    payload.saturating_mul(MAX_EXPANSION).min(MAX_DECODED_BYTES)
}

/// The compressor's working memory, which is allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct Lz4 {
    table: Option<CompressTable>,
    block: Vec<u8>,
}

impl Lz4 {
    /// Replaces `payload` with the compressed form of encoded items.
    pub(crate) fn compress(&mut self, items: &[u8], payload: &mut Vec<u8>) -> Option<()> {
        self.block.resize(get_maximum_output_size(items.len()), 0);
        let table = self.table.get_or_insert_default();
        let len = compress_into_with_table(items, &mut self.block, table).ok()?;
        payload.clear();
        codec::append(
            payload,
            &(
                u16::try_from(items.len()).ok()?,
                Bytes(self.block.get(..len)?),
            ),
        );
        payload.resize(payload.len().max(items.len().div_ceil(MAX_EXPANSION)), 0);
        Some(())
    }
}

/// Replaces `items` with the content of an untrusted payload. `None` unless that is within the
/// limit, has the declared length, and consists of valid batches.
pub(crate) fn decompress(payload: &[u8], items: &mut Vec<u8>) -> Option<()> {
    let ((len, block), _filler): ((u16, &[u8]), _) = codec::take(payload)?;
    let len = usize::from(len);
    if len > decoded_limit(payload.len()) {
        return None;
    }
    items.clear();
    items.resize(len, 0);
    decompress_into(block, items).ok().filter(|it| *it == len)?;
    let mut rest = items.as_slice();
    while !rest.is_empty() {
        rest = match codec::take(rest)? {
            (Item::MapRun(batch), rest) if batch.is_valid() => rest,
            _ => return None,
        };
    }
    Some(())
}
