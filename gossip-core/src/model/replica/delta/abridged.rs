//! Abridged version vectors, which list only the [active logs](super::super::storage::activity)
//! (rules M27 and M27a).

use super::pull::{MAX_FRONTIER_ITEM_BYTES, Pull, VectorItem};
use crate::base::codec;
use crate::base::hlc::Stamp;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::model::replica::map::Map;
use crate::model::replica::storage::activity::Activity;

/// How much of its version vector a node lists. Each is the response to the one before, if that
/// does not explain its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VectorScope {
    /// The active logs.
    Active,
    /// The active logs, which now include those in which the peer's list has differed.
    Reconciled,
    Whole,
}

/// The first item of each part of an abridged vector. It is encoded as the absence of a log that
/// never exists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AbridgedMark {
    is_reconciled: bool,
    /// The number of frontiers in all parts.
    pub(super) frontiers: usize,
}

/// The origin that carries a number in a mark.
const fn mark_origin(code: u64) -> Origin {
    Origin {
        id: NodeId::from_u64(0),
        generation: Generation::new(Stamp::from_bits(code)),
    }
}

impl AbridgedMark {
    /// The mark by which a request for a version vector accepts an abridged one.
    pub(crate) const REQUEST: VectorItem = VectorItem::Frontier(mark_origin(0), 0);

    /// Decodes the first item of a request.
    pub(crate) fn read(first: Option<VectorItem>) -> Option<Self> {
        let VectorItem::Frontier(origin, 0) = first? else {
            return None;
        };
        let code = u32::try_from(origin.generation.stamp().to_bits()).ok()?;
        (origin == mark_origin(code.into())).then_some(Self {
            is_reconciled: code & 1 == 1,
            frontiers: usize::try_from(code >> 1).ok()?,
        })
    }

    fn to_item(self) -> Option<VectorItem> {
        let code = u32::try_from(self.frontiers).ok()?.checked_mul(2)?;
        let code = code | u32::from(self.is_reconciled);
        Some(VectorItem::Frontier(mark_origin(code.into()), 0))
    }

    /// The response to this vector if it does not explain its hash.
    pub(crate) const fn next_scope(self) -> VectorScope {
        match self.is_reconciled {
            false => VectorScope::Reconciled,
            true => VectorScope::Whole,
        }
    }
}

impl Map {
    /// Ages the active logs. Call this once per round. O(logs) in a round in which some become
    /// idle.
    pub fn age_logs(&mut self) {
        self.logs.on_round();
    }

    fn sparse_activity(&self) -> Option<&Activity> {
        self.logs.activity().filter(|it| it.is_sparse())
    }

    /// The length of the abridged vector. `None` if the whole one takes its place.
    pub(crate) fn abridged_len(&self) -> Option<usize> {
        self.sparse_activity().map(Activity::len)
    }

    /// Whether a log is active. In a short vector, all are.
    pub(crate) fn is_active(&self, origin: Origin) -> bool {
        self.logs.activity().is_none_or(|it| it.contains(origin))
    }

    /// Adds a log in which a peer differs to the abridged vector.
    pub(crate) fn activate(&mut self, origin: Origin) {
        self.logs.activate(origin);
    }

    /// Like [`write_vector`](Self::write_vector), but abridged if `scope` allows it and few logs are
    /// active.
    pub(crate) fn write_scoped_vector(
        &self,
        pull: &Pull,
        scope: VectorScope,
        after: Option<Origin>,
        buffer: &mut [u8],
    ) -> Option<(usize, Option<Origin>)> {
        let activity = self.sparse_activity();
        let Some(activity) = activity.filter(|_| scope != VectorScope::Whole) else {
            return self.write_vector(pull, after, buffer);
        };
        let mark = AbridgedMark {
            is_reconciled: scope == VectorScope::Reconciled,
            frontiers: activity.len(),
        };
        let mut writer = codec::Writer::new(buffer);
        let mut fits = writer.put(pull) && writer.put(&mark.to_item()?);
        let mut last = None;
        for (origin, frontier) in activity.after(after) {
            if last.is_some() && writer.remaining() < 2 * MAX_FRONTIER_ITEM_BYTES {
                // Every part but the last ends with an empty range, which needs no response.
                fits &= writer.put(&VectorItem::Complete(None, Some(mark_origin(0))));
                return fits.then(|| (writer.len(), last));
            }
            fits &= writer.put(&VectorItem::Frontier(origin, frontier));
            last = Some(origin);
        }
        fits.then(|| (writer.len(), None))
    }
}
