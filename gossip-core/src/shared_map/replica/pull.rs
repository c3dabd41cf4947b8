//! Requests: what a replica tells of its frontiers when it asks a peer for a delta.
//!
//! The head of a request holds a hash over all frontiers. The items after it tell those frontiers that the
//! peer cannot guess, or all of them. A table of all frontiers may take several requests.

use serde::{Deserialize, Serialize};

use super::Map;
use super::chunk::Cursor;
use super::delta_codec::EncodedItems;
use super::logs::Origin;
use crate::identity::Generation;
use crate::wire::{codec, fixed};

/// The head of a request. [`VectorItem`]s follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The stream to continue. 0 stands for a new one.
    pub session: u32,
    /// Where the stream continues.
    pub cursor: Cursor,
    /// The hash over all of the sender's frontiers.
    pub hash: [u8; 16],
    /// The sender's prune stamp.
    #[serde(with = "fixed")]
    pub prune_stamp: Generation,
    /// What the sender asks for.
    pub ask: Ask,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// Nothing: the sender tells its frontiers so that the peer can ask.
    Nothing,
    /// What the sender lacks.
    News,
    /// What the sender lacks, as a delta. The sender is not synced. So a peer that is answers with a delta even if
    /// nothing is lacking.
    Delta,
}

/// A part of a version vector, as one replica tells it to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VectorItem {
    /// How far the sender knows an origin. 0 stands for not at all.
    Frontier(Origin, u64),
    /// The sender knows no other origins than those it has told, after the first of these and up to the
    /// second. `None` stands for the beginning and the end.
    Complete(Option<Origin>, Option<Origin>),
}

impl VectorItem {
    /// Whether it says how far this origin is known.
    #[must_use]
    pub fn is_about(&self, origin: Origin) -> bool {
        matches!(self, Self::Frontier(other, _) if *other == origin)
    }
}

/// The most bytes of a [`VectorItem::Frontier`]: its tag, an origin and a varint. A
/// [`VectorItem::Complete`] takes at most twice as many.
const FRONTIER_ITEM: usize = 1 + 16 + 10;

/// Reads the head of a request and its items, up to the last byte.
#[must_use]
pub fn read_pull(bytes: &[u8]) -> Option<(Pull, EncodedItems<'_, VectorItem>)> {
    let (pull, rest) = codec::take(bytes)?;
    Some((pull, EncodedItems::read(rest, |_| true)?))
}

/// Writes a request that tells `items`, or the first of them where not all fit. Returns its length and
/// how many items it tells. `None` if the buffer does not even hold the head.
#[must_use]
pub fn write_pull(pull: &Pull, items: &[VectorItem], buffer: &mut [u8]) -> Option<(usize, usize)> {
    let mut writer = codec::Writer::new(buffer);
    if !writer.put(pull) {
        return None;
    }
    let written = items.iter().take_while(|item| writer.put(item)).count();
    Some((writer.len(), written))
}

impl Map {
    /// The head of a request for a new delta, or, without `ask`, of a request that only tells.
    #[must_use]
    pub fn pull(&self, ask: bool) -> Pull {
        let pull = self.summary().to_pull(ask);
        let ask = if ask && !self.is_synced {
            Ask::Delta
        } else {
            pull.ask
        };
        Pull { ask, ..pull }
    }

    /// Writes a request that tells all frontiers after an origin, or the first of them where not all fit.
    /// Returns its length and, if frontiers are left, the origin after which the next request begins.
    /// `None` if the buffer does not even hold one of them.
    #[must_use]
    pub fn write_vector(
        &self,
        pull: &Pull,
        after: Option<Origin>,
        buffer: &mut [u8],
    ) -> Option<(usize, Option<Origin>)> {
        let mut writer = codec::Writer::new(buffer);
        if !writer.put(pull) {
            return None;
        }
        let fitting = writer
            .room()
            .saturating_sub(2 * FRONTIER_ITEM)
            .div_euclid(FRONTIER_ITEM)
            .max(1);
        let mut rest = self.origins_after(after).skip(fitting.saturating_sub(1));
        let upto = rest.next().filter(|_| rest.next().is_some());
        let mut frontiers = self.frontiers_after(after).take(fitting);
        let is_written = writer.put(&VectorItem::Complete(after, upto))
            && frontiers.all(|item| writer.put(&item));
        is_written.then(|| (writer.len(), upto))
    }
}
