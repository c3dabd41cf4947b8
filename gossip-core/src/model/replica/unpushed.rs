//! The queue of local writes that wait to be [pushed](super::push).

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::slab::WriteSlot;

/// Local writes that have not been pushed yet, with consecutive versions.
///
/// A write is pushed even if it has died since. A batch that omitted it could be applied only
/// together with its replacement, which may come from another writer.
#[derive(Clone, Debug, Default)]
pub(super) struct Unpushed {
    pub(super) writes: VecDeque<(u64, UnpushedWrite)>,
    /// The number of writes that were never pushed, and that peers must get through anti-entropy.
    pub(super) skipped: u64,
}

/// A queued write: its slot in the map, or a copy if the map has dropped it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UnpushedWrite {
    Held(WriteSlot),
    /// The encoding of a write that the map has dropped since it was queued.
    Dead(Box<[u8]>),
}

/// The maximum number of unpushed writes. On overflow, all of them are left to anti-entropy.
const MAX_UNPUSHED_WRITES: usize = 4096;

impl Unpushed {
    /// Queues the local write with the next version for pushing.
    pub(super) fn add(&mut self, version: u64, slot: WriteSlot) {
        debug_assert!(
            (self.writes.back()).is_none_or(|(last, _)| last.checked_add(1) == Some(version)),
            "versions are consecutive"
        );
        if self.writes.len() >= MAX_UNPUSHED_WRITES {
            self.skip();
        }
        self.writes.push_back((version, UnpushedWrite::Held(slot)));
    }

    /// Empties the queue without pushing. Peers get those writes through anti-entropy.
    pub(super) fn skip(&mut self) {
        let skipped = u64::try_from(self.writes.len()).unwrap_or(u64::MAX);
        self.skipped = self.skipped.saturating_add(skipped);
        self.writes.clear();
    }

    /// Copies a write that is about to be dropped, if it is queued.
    pub(super) fn keep(&mut self, version: u64, bytes: &[u8]) {
        let first = self.writes.front().map_or(u64::MAX, |(first, _)| *first);
        let index = version.checked_sub(first);
        let index = index.and_then(|index| usize::try_from(index).ok());
        if let Some((_, write)) = index.and_then(|index| self.writes.get_mut(index)) {
            debug_assert!(matches!(write, UnpushedWrite::Held(_)), "a write dies once");
            *write = UnpushedWrite::Dead(bytes.into());
        }
    }
}
