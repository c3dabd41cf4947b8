//! A bounded piece of a [`StoreBatch`](super::StoreBatch).

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

/// An encoded key. The longest has a kind and three numbers.
pub(super) type KeyBytes = heapless::Vec<u8, 25, u8>;

/// Bytes that a batch shares with the map, through a thin pointer.
pub(crate) type SharedBytes = Arc<Box<[u8]>>;

/// The number of changes at which a segment is full.
const MAX_CHANGES: usize = 2048;
/// The limit of a segment's values, unless it has only one. Offsets then fit into 16 bits.
const MAX_BYTES: usize = 65_535;

/// What a change does to its record.
#[derive(Clone, Copy)]
pub(super) enum Update<'a> {
    Remove,
    Copy(&'a [u8]),
    Share(&'a SharedBytes),
}

impl<'a> Update<'a> {
    pub(super) fn value(self) -> Option<&'a [u8]> {
        match self {
            Self::Remove => None,
            Self::Copy(bytes) => Some(bytes),
            Self::Share(bytes) => Some(bytes),
        }
    }

    pub(super) fn bytes(self) -> usize {
        self.value().map_or(0, <[u8]>::len)
    }
}

/// Where the new value of a change is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Location {
    Removed,
    Copied {
        start: u16,
        end: u16,
    },
    Shared(u16),
    /// The change ends with the next [`Segment::sweep`].
    Discarded,
}

/// Consecutive changes of a batch. Each takes 32 bytes beside its value.
#[derive(Clone, Debug, Default)]
pub(super) struct Segment {
    changes: Vec<(KeyBytes, Location)>,
    /// The concatenated copies. An allocation per value would dominate the cost of a batch.
    copied: Vec<u8>,
    shared: Vec<SharedBytes>,
    bytes: usize,
}

impl Segment {
    pub(super) const fn len(&self) -> usize {
        self.changes.len()
    }

    /// The total size of the new values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn key(&self, index: usize) -> &[u8] {
        self.changes.get(index).map_or(&[], |(key, _)| key)
    }

    pub(super) fn get(&self, index: usize) -> Option<(&KeyBytes, Update<'_>)> {
        let (key, location) = self.changes.get(index)?;
        let update = match *location {
            Location::Removed => Update::Remove,
            Location::Copied { start, end } => {
                Update::Copy(self.copied.get(usize::from(start)..usize::from(end))?)
            }
            Location::Shared(at) => Update::Share(self.shared.get(usize::from(at))?),
            Location::Discarded => return None,
        };
        Some((key, update))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&KeyBytes, Update<'_>)> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    pub(super) fn fits(&self, update: Update<'_>) -> bool {
        self.len() < MAX_CHANGES && self.bytes.saturating_add(update.bytes()) <= MAX_BYTES
    }

    /// Appends a change that [fits](Self::fits), or the first one.
    pub(super) fn push(&mut self, key: KeyBytes, update: Update<'_>) {
        self.bytes = self.bytes.saturating_add(update.bytes());
        let location = match update {
            Update::Remove => Location::Removed,
            Update::Share(bytes) => self.share(Arc::clone(bytes)),
            Update::Copy(bytes) => {
                (self.copy(bytes)).unwrap_or_else(|| self.share(Arc::new(bytes.into())))
            }
        };
        self.changes.push((key, location));
    }

    /// `None` if the value is too long.
    fn copy(&mut self, bytes: &[u8]) -> Option<Location> {
        let len = self.copied.len();
        let start = u16::try_from(len).ok()?;
        let end = start.checked_add(u16::try_from(bytes.len()).ok()?)?;
        // Powers of two end at the limit, whereas doubling any other size overshoots it.
        let capacity = usize::from(end).next_power_of_two();
        self.copied.reserve_exact(capacity.saturating_sub(len));
        self.copied.extend_from_slice(bytes);
        Some(Location::Copied { start, end })
    }

    fn share(&mut self, bytes: SharedBytes) -> Location {
        debug_assert!(self.shared.len() < MAX_CHANGES, "the change fits");
        let at = u16::try_from(self.shared.len()).unwrap_or(u16::MAX);
        self.shared.push(bytes);
        Location::Shared(at)
    }

    /// Frees unused capacity.
    pub(super) fn shrink(&mut self) {
        self.changes.shrink_to_fit();
        self.copied.shrink_to_fit();
        self.shared.shrink_to_fit();
    }

    /// Marks a change for [`sweep`](Self::sweep).
    pub(super) fn discard(&mut self, index: usize) {
        if let Some((_, location)) = self.changes.get_mut(index) {
            *location = Location::Discarded;
        }
    }

    /// Frees the discarded changes. The others get new indices.
    pub(super) fn sweep(&mut self) {
        if self
            .changes
            .iter()
            .any(|(_, it)| *it == Location::Discarded)
        {
            let old = take(self);
            for (key, update) in old.iter() {
                self.push(key.clone(), update);
            }
            self.shrink();
        }
    }
}
