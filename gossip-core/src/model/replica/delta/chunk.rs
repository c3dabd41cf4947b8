//! The wire format of a delta: chunks, each of which carries one datagram's worth of pieces.
//!
//! A delta is a stream. It starts with the sender's live set, if the receiver needs it. Writes and
//! frontiers follow in the sender's apply order until the stream has caught up, interleaved with
//! the deaths since the live set was built. A [`Cursor`] is a position in that stream. Each chunk
//! carries its start and end cursors, so a lost chunk can be requested again and a duplicate is
//! harmless.

use postcard::take_from_bytes;
use serde::{Deserialize, Serialize};

use super::codec::EncodedItems;
use crate::base::fixed::Fixed;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::base::{codec, fixed};
use crate::model::replica::storage::logs::Frontier;

/// A position in the stream of chunks that carries a delta. It has a fixed-length encoding, so a
/// chunk's header can be written last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies the live set (the list of versions that the sender still holds) sent in this
    /// stream, or 0 for none. It increases with every rebuild.
    #[serde(with = "postcard::fixint::le")]
    pub live_set: u32,
    /// How many parts of the sender's list of live versions have been sent, including those that
    /// list versions dropped later.
    #[serde(with = "postcard::fixint::le")]
    pub segments: u32,
    /// How far the stream has got in the sender's writes, as a position in the order in which the
    /// sender applied them.
    #[serde(with = "postcard::fixint::le")]
    pub position: u64,
    /// The number of bytes of the next write that have been sent.
    #[serde(with = "postcard::fixint::le")]
    pub offset: u32,
}

impl Cursor {
    #[inline(always)]
    fn read(reader: &mut codec::Reader<'_>) -> Option<Self> {
        Some(Self {
            live_set: reader.fixed_u32()?,
            segments: reader.fixed_u32()?,
            position: reader.fixed()?,
            offset: reader.fixed_u32()?,
        })
    }

    /// Orders the positions of one stream.
    pub(crate) const fn sort_key(&self) -> (u32, u32, u64, u32) {
        (self.live_set, self.segments, self.position, self.offset)
    }

    /// The position in the sender's writes, whatever the state of the live set.
    pub(crate) const fn in_writes(&self) -> (u64, u32) {
        (self.position, self.offset)
    }

    /// Whether a chunk that begins at `next` continues the stream from here: exactly, or except
    /// that it begins a rebuilt live set.
    pub(crate) fn is_continued_at(&self, next: &Self) -> bool {
        self == next || self.in_writes() == next.in_writes() && self.is_rebuilt_at(next)
    }

    /// Whether a chunk that begins at `next` begins a rebuilt live set.
    pub(crate) const fn is_rebuilt_at(&self, next: &Self) -> bool {
        next.live_set > self.live_set && next.segments == 0
    }

    /// Whether nothing of the stream has been sent before this position.
    #[must_use]
    pub fn is_beginning(&self) -> bool {
        let live_set = self.live_set;
        *self
            == Self {
                live_set,
                ..Self::default()
            }
    }
}

/// What follows a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkEnd {
    /// Another chunk follows immediately.
    More,
    /// Another chunk follows when the receiver requests it.
    Pause,
    /// The stream has caught up with its sender, and the delta is complete.
    Complete,
    /// Like `Complete`, and the sender has finished its initial sync, so the receiver now has too.
    Synced,
    /// The delta is complete, but ends at an earlier state of its sender, which has more.
    Step,
}

impl ChunkEnd {
    /// Whether the delta is complete.
    #[must_use]
    pub const fn is_complete(self) -> bool {
        matches!(self, Self::Complete | Self::Synced | Self::Step)
    }
}

/// The header of a chunk. [`DeltaPiece`]s follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkHead {
    /// The number that the sender gave to the transfer to which this chunk belongs.
    #[serde(with = "postcard::fixint::le")]
    pub session: u32,
    /// The node and generation for which the delta was built. A later generation of the same node
    /// must not apply it, because it knows less than the generation that sent the request.
    pub receiver: Origin,
    /// Where the chunk begins.
    pub after: Cursor,
    /// Where the chunk ends.
    pub upto: Cursor,
    /// The latest position of the sender's apply order when it built the chunk. A chunk omits the
    /// writes that were dead by then, so a chunk with an earlier `as_of` must not follow it: that
    /// chunk could complete the delta without the writes that replaced them.
    pub as_of: u64,
    /// The generation up to which the sender rejects unknown writers, because it may have removed
    /// their logs and kept no record.
    #[serde(with = "fixed")]
    pub prune_stamp: Generation,
    /// What follows the chunk.
    pub end: ChunkEnd,
}

impl ChunkHead {
    /// Like [`codec::take`], but without serde, since each header is read several times.
    pub(crate) fn take(bytes: &[u8]) -> Option<(Self, &[u8])> {
        use ChunkEnd::{Complete, More, Pause, Step, Synced};
        let mut reader = codec::Reader::new(bytes);
        let head = Self {
            session: reader.fixed_u32()?,
            receiver: Origin {
                id: Fixed::of_number(reader.fixed()?),
                generation: Fixed::of_number(reader.fixed()?),
            },
            after: Cursor::read(&mut reader)?,
            upto: Cursor::read(&mut reader)?,
            as_of: reader.varint()?,
            prune_stamp: Fixed::of_number(reader.fixed()?),
            end: *[More, Pause, Complete, Synced, Step].get(usize::from(reader.byte()?))?,
        };
        Some((head, reader.rest()))
    }

    /// Like [`read_chunk`], for a chunk that it has already accepted.
    #[cfg(feature = "map")]
    pub(crate) fn with_pieces(chunk: &[u8]) -> Option<(Self, EncodedItems<'_, DeltaPiece<'_>>)> {
        debug_assert!(read_chunk(chunk).is_some());
        let (head, rest) = Self::take(chunk)?;
        Some((head, EncodedItems::validated(rest, DeltaPiece::take)))
    }
}

/// A run-length encoded set of one writer's live or dead versions in `(after, upto]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveSegment<'a> {
    /// The writer whose versions are listed.
    pub origin: Origin,
    /// The exclusive lower bound.
    pub after: u64,
    /// The inclusive upper bound.
    pub upto: u64,
    /// Pairs of varints: the number of versions to skip, then the number to include. Versions after
    /// the last pair are not included.
    #[serde(serialize_with = "codec::bytes")]
    pub runs: &'a [u8],
}

impl LiveSegment<'_> {
    /// Whether all runs are well-formed and lie within the segment.
    fn is_valid(&self) -> bool {
        let (mut read, mut rest) = (self.after, self.runs);
        while !rest.is_empty() {
            let Some(((dead, live), after)) = codec::take::<(u64, u64)>(rest) else {
                return false;
            };
            match read.checked_add(dead).and_then(|at| at.checked_add(live)) {
                Some(end) if end <= self.upto => (read, rest) = (end, after),
                _ => return false,
            }
        }
        read <= self.upto
    }

    /// The first and last version of each included run, in order.
    pub(in crate::model::replica) fn runs(&self) -> impl Iterator<Item = (u64, u64)> {
        let (mut read, mut rest) = (self.after, self.runs);
        core::iter::from_fn(move || {
            let ((skipped, included), after) = take_from_bytes::<(u64, u64)>(rest).ok()?;
            let first = read.saturating_add(skipped).saturating_add(1);
            read = read.saturating_add(skipped).saturating_add(included);
            rest = after;
            Some((first, read))
        })
    }
}

/// A piece of a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeltaPiece<'a> {
    /// A part of the live set: the list of versions that the sender still holds.
    #[serde(borrow)]
    Live(LiveSegment<'a>),
    /// A write, or a fragment of a write that is too large for one datagram.
    Write {
        /// The writer of the write.
        origin: Origin,
        /// The total length of the write.
        total: u32,
        /// The offset of `bytes` within the write.
        offset: u32,
        /// The bytes of this fragment.
        #[serde(serialize_with = "codec::bytes")]
        bytes: &'a [u8],
    },
    /// The latest version that the sender knows of one writer's log, and that log's GC watermark.
    Frontier(Frontier),
    /// A writer whose empty log the sender has removed, so its versions up to `upto` are all dead.
    /// Part of the live set.
    Pruned {
        /// The writer whose log was removed.
        origin: Origin,
        /// The last version of the removed log.
        upto: u64,
    },
    /// Versions that the sender has dropped since it listed its live versions. Says nothing about
    /// the other versions in the segment's range.
    Died(LiveSegment<'a>),
}

/// The first byte of an encoded [`DeltaPiece::Write`].
const WRITE_PIECE_TAG: u8 = 1;

impl<'a> DeltaPiece<'a> {
    /// Like [`codec::take`], but reads writes without serde, since nearly all pieces are writes.
    fn take(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut reader = codec::Reader::new(bytes);
        if reader.byte()? != WRITE_PIECE_TAG {
            return codec::take(bytes);
        }
        let piece = Self::Write {
            origin: Origin {
                id: Fixed::of_number(reader.fixed()?),
                generation: Fixed::of_number(reader.fixed()?),
            },
            total: reader.varint()?.try_into().ok()?,
            offset: reader.varint()?.try_into().ok()?,
            bytes: reader.bytes()?,
        };
        Some((piece, reader.rest()))
    }

    /// Whether the piece's fields are consistent. The receiver validates the content of a write
    /// once it has all fragments.
    fn is_valid(&self) -> bool {
        match self {
            Self::Live(segment) | Self::Died(segment) => segment.is_valid(),
            Self::Write {
                total,
                offset,
                bytes,
                ..
            } => u32::try_from(bytes.len())
                .ok()
                .and_then(|len| offset.checked_add(len))
                .is_some_and(|end| *offset < end && end <= *total),
            Self::Frontier(Frontier {
                frontier, floor, ..
            }) => floor <= frontier,
            Self::Pruned { .. } => true,
        }
    }
}

/// Decodes a chunk's header and pieces. `None` unless all of `bytes` is valid.
#[must_use]
pub fn read_chunk(bytes: &[u8]) -> Option<(ChunkHead, EncodedItems<'_, DeltaPiece<'_>>)> {
    let (head, rest) = ChunkHead::take(bytes)?;
    let pieces = EncodedItems::read_with(rest, DeltaPiece::take, DeltaPiece::is_valid)?;
    Some((head, pieces))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn reading_a_piece_agrees_with_the_derived_deserialiser() {
        for (total, offset) in [(3, 0), (300, 128), (u32::MAX, u32::MAX - 3)] {
            let piece = DeltaPiece::Write {
                origin: Origin {
                    id: Fixed::of_number(0x0102_0304_0506_0708),
                    generation: Fixed::of_number(0x1112_1314_1516_1718),
                },
                total,
                offset,
                bytes: b"abc",
            };
            let mut bytes = Vec::new();
            codec::append(&mut bytes, &(piece, [7_u8; 2]));
            assert_eq!(bytes[0], WRITE_PIECE_TAG);
            assert_eq!(DeltaPiece::take(&bytes), Some((piece, &[7, 7][..])));
            for at in 0..bytes.len() {
                assert_eq!(DeltaPiece::take(&bytes[..at]), codec::take(&bytes[..at]));
                for byte in 0..=u8::MAX {
                    let mut changed = bytes.clone();
                    changed[at] = byte;
                    assert_eq!(DeltaPiece::take(&changed), codec::take(&changed));
                }
            }
        }
    }

    #[test]
    fn a_header_is_read_exactly_as_serde_reads_it() {
        let valid: Vec<u8> = (1..=69).chain([4, 0]).collect();
        assert_eq!(ChunkHead::take(&valid).unwrap().0.end, ChunkEnd::Step);
        for at in 0..valid.len() {
            assert_eq!(ChunkHead::take(&valid[..at]), codec::take(&valid[..at]));
            let mut bytes = valid.clone();
            for byte in 0..=u8::MAX {
                bytes[at] = byte;
                assert_eq!(ChunkHead::take(&bytes), codec::take(&bytes));
            }
        }
    }
}
