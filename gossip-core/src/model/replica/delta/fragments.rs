//! Splitting a write over the chunks of a delta, and reassembling it (rule M6d).

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::chunk::{Cursor, DeltaPiece};
use super::codec::DeltaWriter;
use crate::base::origin::Origin;
use crate::model::replica::overhead;
use crate::model::replica::write::Write;

/// The maximum encoded size of a write: the largest value, and as much again for its key and causal
/// context.
pub(crate) const MAX_WRITE_BYTES: u32 = 2 << 20;

/// The size up to which a block of a partly received write grows.
const FRAGMENT_BLOCK_BYTES: usize = 4096;

/// The minimum size, in bytes, of a fragment of a write that is split across chunks, except for the
/// last one.
const MIN_FRAGMENT_BYTES: usize = 64;

/// The maximum encoding overhead of a write's piece, in bytes.
const MAX_PIECE_HEADER_BYTES: usize = 1 + 16 + 5 + 5 + 3;

/// Encodes as much of a write as the chunk holds. Returns whether the write is complete.
pub(super) fn write_fragment(
    origin: Origin,
    bytes: &[u8],
    cursor: &mut Cursor,
    writer: &mut DeltaWriter<'_>,
) -> bool {
    let total = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    if cursor.offset >= total {
        // The value was erased between two fragments, so send the shorter write from its start.
        cursor.offset = 0;
    }
    let sent = usize::try_from(cursor.offset).unwrap_or(usize::MAX);
    let rest = bytes.get(sent..).unwrap_or_default();
    let remaining = writer
        .parts
        .remaining()
        .saturating_sub(MAX_PIECE_HEADER_BYTES);
    let may_split = bytes.len().saturating_add(MAX_PIECE_HEADER_BYTES) > writer.max_unsplit_bytes;
    let part = match rest.get(..remaining) {
        Some(part) if rest.len() > remaining => {
            if !may_split || remaining < MIN_FRAGMENT_BYTES {
                return false;
            }
            part
        }
        _ => rest,
    };
    let piece = DeltaPiece::Write {
        origin,
        total,
        offset: cursor.offset,
        bytes: part,
    };
    let whole = (part.len() == bytes.len()).then(|| Write::parse(bytes));
    let overhead = overhead::of_write(whole.flatten().as_ref());
    if !writer.put_with_overhead(&piece, overhead) {
        return false;
    }
    let written = u32::try_from(part.len()).unwrap_or(u32::MAX);
    cursor.offset = cursor.offset.saturating_add(written);
    cursor.offset >= total
}

/// Reassembles one write at a time. It allocates only for the bytes that have arrived, never for
/// the length that the sender declares.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reassembly {
    /// The writer and the total length of the write.
    write: Option<(Origin, u32)>,
    /// The bytes so far. A single buffer would be overallocated, or moved for each fragment.
    blocks: Vec<Vec<u8>>,
    len: usize,
}

/// The result of adding a fragment to a write that is being reassembled.
pub(crate) enum Assembled {
    Whole(Box<[u8]>),
    Part,
    /// The fragment belongs to a different write, the write has changed since it was started, or
    /// it is longer than any valid write.
    WrongWrite,
}

impl Reassembly {
    /// The number of bytes received of the unfinished write.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The writer and the first bytes of the unfinished write.
    pub(super) fn start(&self) -> Option<(Origin, &[u8])> {
        Some((self.write?.0, self.blocks.first()?))
    }

    /// Adds a fragment. One at offset 0 discards an unfinished write, which the sender dropped.
    pub(crate) fn add(
        &mut self,
        origin: Origin,
        total: u32,
        offset: u32,
        bytes: &[u8],
    ) -> Assembled {
        let total_bytes = usize::try_from(total).unwrap_or(usize::MAX);
        if offset == 0 {
            *self = Self::default();
            if bytes.len() >= total_bytes {
                return Assembled::Whole(bytes.into());
            }
            self.write = Some((origin, total));
        }
        let continues =
            self.write == Some((origin, total)) && u32::try_from(self.len) == Ok(offset);
        if !continues || total > MAX_WRITE_BYTES {
            return Assembled::WrongWrite;
        }
        match self.blocks.last_mut() {
            Some(block) if block.len() < FRAGMENT_BLOCK_BYTES => {
                block.reserve_exact(bytes.len());
                block.extend_from_slice(bytes);
            }
            _ => self.blocks.push(bytes.to_vec()),
        }
        self.len = self.len.saturating_add(bytes.len());
        if self.len < total_bytes {
            return Assembled::Part;
        }
        let whole = match <[_; 1]>::try_from(core::mem::take(self).blocks) {
            Ok([only]) => only,
            Err(blocks) => blocks.concat(),
        };
        Assembled::Whole(whole.into_boxed_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{Generation, NodeId};

    #[test]
    fn an_unfinished_write_costs_little_more_than_its_received_bytes() {
        let origin = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::ZERO,
        };
        for size in [1, 64, 1300] {
            let (mut write, fragment) = (Reassembly::default(), alloc::vec![7; size]);
            for _ in 0..1500 {
                let offset = u32::try_from(write.len()).unwrap();
                let added = write.add(origin, MAX_WRITE_BYTES, offset, &fragment);
                assert!(matches!(added, Assembled::Part));
                let held = write.blocks.iter().map(Vec::capacity).sum::<usize>()
                    + write.blocks.capacity() * size_of::<Vec<u8>>();
                assert!(held <= write.len() + write.len() / 64 + 128, "{held}");
            }
        }
    }
}
