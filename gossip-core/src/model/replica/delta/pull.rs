//! Delta requests, in which a replica advertises its version vector.
//!
//! The header holds the hash of all frontiers. The items that follow list either the frontiers that
//! the peer cannot guess, or all of them. A full version vector may span several requests.

use serde::{Deserialize, Serialize};

use super::chunk::Cursor;
use super::codec::EncodedItems;
use crate::base::identity::Generation;
use crate::base::origin::Origin;
use crate::base::{codec, fixed};

/// The header of a request for a delta. [`VectorItem`]s follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The number of the delta transfer to resume, or 0 for a new one.
    pub session: u32,
    /// The position from which the peer should continue sending the delta.
    pub cursor: Cursor,
    /// The hash of the sender's version vector.
    pub hash: [u8; 16],
    /// The generation up to which the sender rejects unknown writers, because it may have removed
    /// their logs and kept no record.
    #[serde(with = "fixed")]
    pub prune_stamp: Generation,
    /// What the sender asks for.
    pub ask: Ask,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// Nothing: the sender only advertises its version vector, so that the peer can send a request.
    Nothing,
    /// The writes that the sender lacks.
    News,
    /// The writes that the sender lacks, as a delta. The sender has not finished its initial sync,
    /// so the peer responds even if the delta is empty.
    Delta,
}

/// A part of a version vector on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VectorItem {
    /// The latest version that the sender knows of a writer's log, or 0 if it has no such log.
    Frontier(Origin, u64),
    /// The request lists all of the sender's writers in this range, which excludes the first bound
    /// and includes the second. `None` is unbounded.
    Complete(Option<Origin>, Option<Origin>),
}

impl VectorItem {
    /// The writer and its latest version, if this item gives one.
    pub(crate) const fn frontier(self) -> Option<(Origin, u64)> {
        match self {
            Self::Frontier(origin, upto) => Some((origin, upto)),
            Self::Complete(..) => None,
        }
    }

    /// Whether this item gives the latest version of the log of `origin`.
    #[must_use]
    pub(crate) fn is_about(&self, origin: Origin) -> bool {
        matches!(self, Self::Frontier(other, _) if *other == origin)
    }
}

/// The maximum size of a [`VectorItem::Frontier`]: its tag, an origin and a varint. A
/// [`VectorItem::Complete`] is at most twice as large.
pub(super) const MAX_FRONTIER_ITEM_BYTES: usize = 1 + 16 + 10;

/// Decodes a request's header and items. `None` unless all of `bytes` is valid.
#[must_use]
pub fn read_pull(bytes: &[u8]) -> Option<(Pull, EncodedItems<'_, VectorItem>)> {
    let (pull, rest) = codec::take(bytes)?;
    Some((pull, EncodedItems::read(rest, |_| true)?))
}

/// Encodes a request with as many of `items` as fit. Returns its length and the number of items
/// written. `None` if not even the header fits.
#[must_use]
pub fn write_pull(pull: &Pull, items: &[VectorItem], buffer: &mut [u8]) -> Option<(usize, usize)> {
    let mut writer = codec::Writer::new(buffer);
    if !writer.put(pull) {
        return None;
    }
    let written = items.iter().take_while(|item| writer.put(item)).count();
    Some((writer.len(), written))
}
