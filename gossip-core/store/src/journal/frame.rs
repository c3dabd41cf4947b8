//! The bytes of the journal (rule K8).
//!
//! A *frame* holds one batch. A *seal* is a frame without changes, which only states how much of the
//! journal has been synced. Both begin at a sector boundary with this header, in little-endian order:
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | [`MAGIC`] |
//! | 8 | The epoch |
//! | 4 | The frame's own offset in the journal |
//! | 4 | The offset before which the journal was durable when the frame was written |
//! | 4 | The length of the changes |
//! | 4 | The CRC-32C of the fields above and of the changes |
//!
//! A change is the length of its key (1 byte), the key, the length of its value (4 bytes) and the
//! value. A removal has the length [`REMOVAL`].

use std::ops::Range;

use crate::database::Change;

pub(super) const SECTOR_BYTES: usize = 512;
pub(super) const HEADER_BYTES: usize = 25;

/// It is not zero, so that no torn write can make a seal look like a sector that was erased.
pub(super) const MAGIC: u8 = b'J';
const REMOVAL: u32 = u32::MAX;

/// The random number that the frames since the last checkpoint have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Epoch(pub(crate) [u8; 8]);

/// Acknowledged frames are missing or corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damaged;

/// Encodes changes. `None` if they take more than `max_bytes`, or a key is too long for a frame.
pub(super) fn encode_changes<'a>(
    changes: impl Iterator<Item = Change<'a>>,
    max_bytes: usize,
) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for (key, value) in changes {
        let content = value.unwrap_or_default();
        if bytes.len() + key.len() + content.len() + 1 + size_of::<u32>() > max_bytes {
            return None;
        }
        let len = value.map_or(Some(REMOVAL), |it| it.len().try_into().ok())?;
        bytes.push(key.len().try_into().ok()?);
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(&len.to_le_bytes());
        bytes.extend_from_slice(content);
    }
    Some(bytes)
}

/// Decodes the next change, and advances `bytes` past it.
fn take_change<'a>(bytes: &mut &'a [u8]) -> Option<Change<'a>> {
    let (key_len, rest) = bytes.split_first()?;
    let (key, rest) = rest.split_at_checked(usize::from(*key_len))?;
    let (len, rest) = rest.split_first_chunk()?;
    let len = Some(u32::from_le_bytes(*len)).filter(|len| *len != REMOVAL);
    let (value, rest) = rest.split_at_checked(len.unwrap_or(0).try_into().ok()?)?;
    *bytes = rest;
    Some((key, len.map(|_| value)))
}

/// The encoded changes, in order.
pub(super) fn decode_changes(mut bytes: &[u8]) -> impl Iterator<Item = Change<'_>> {
    std::iter::from_fn(move || take_change(&mut bytes))
}

fn is_well_formed(mut changes: &[u8]) -> bool {
    while take_change(&mut changes).is_some() {}
    changes.is_empty()
}

/// The space that a frame takes.
pub(super) const fn span(changes_len: usize) -> usize {
    (HEADER_BYTES + changes_len).next_multiple_of(SECTOR_BYTES)
}

/// Encodes a frame, or a seal if there are no changes.
pub(super) fn encode(epoch: Epoch, offset: usize, durable: usize, changes: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(HEADER_BYTES + changes.len());
    frame.push(MAGIC);
    frame.extend_from_slice(&epoch.0);
    for number in [offset, durable, changes.len()] {
        frame.extend_from_slice(&u32::try_from(number).unwrap_or(u32::MAX).to_le_bytes());
    }
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&frame), changes);
    frame.extend_from_slice(&checksum.to_le_bytes());
    frame.extend_from_slice(changes);
    frame
}

/// An intact frame or seal.
struct Frame<'a> {
    durable: usize,
    changes: &'a [u8],
}

fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    u32::from_le_bytes(*number).try_into().ok()
}

fn decode(area: &[u8], epoch: Epoch, offset: usize) -> Option<Frame<'_>> {
    let (header, body) = area.get(offset..)?.split_at_checked(HEADER_BYTES)?;
    let (covered, checksum) = header.split_last_chunk()?;
    let mut fields = covered.strip_prefix(&[MAGIC])?.strip_prefix(&epoch.0)?;
    if take_number(&mut fields)? != offset {
        return None;
    }
    let durable = take_number(&mut fields)?;
    let changes = body.get(..take_number(&mut fields)?)?;
    let computed = crc32c::crc32c_append(crc32c::crc32c(covered), changes);
    (computed == u32::from_le_bytes(*checksum)).then_some(Frame { durable, changes })
}

/// The intact frames of an epoch.
pub(super) struct Frames {
    /// Their encoded changes, oldest first.
    pub(super) changes: Vec<u8>,
    /// The position of the last one.
    pub(super) last: Range<usize>,
}

/// Reads an epoch's frames.
///
/// The first frame that is not intact ends the journal. A crash has torn it before it was
/// acknowledged, unless a later frame or seal states that it was durable.
pub(super) fn recover(area: &[u8], epoch: Epoch) -> Result<Frames, Damaged> {
    let mut changes = Vec::with_capacity(area.len());
    let (mut start, mut end) = (0, 0);
    while let Some(frame) = decode(area, epoch, end).filter(|it| !it.changes.is_empty()) {
        if !is_well_formed(frame.changes) {
            return Err(Damaged);
        }
        changes.extend_from_slice(frame.changes);
        start = end;
        end += span(frame.changes.len());
    }
    let sectors = (end..area.len()).step_by(SECTOR_BYTES);
    let mut later = sectors.filter_map(|offset| decode(area, epoch, offset));
    let last_sector = area.rchunks(SECTOR_BYTES).next();
    let is_erased = last_sector.and_then(<[u8]>::first) != Some(&MAGIC);
    if is_erased || later.any(|frame| frame.durable > end) {
        return Err(Damaged);
    }
    changes.shrink_to_fit();
    Ok(Frames {
        changes,
        last: start..end,
    })
}
