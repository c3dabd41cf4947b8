//! The logs whose collected writes had the latest stamps (rule M2c).
//!
//! A new write normally has a later stamp than any tombstone that its replica has collected. After
//! a clock was ahead it may not, and would lose to that tombstone on a peer that still holds it.

use crate::base::hlc::Stamp;
use crate::base::origin::Origin;

/// The maximum number of logs. Each can add a dot to a write, which should still fit in a datagram.
const MAX_LOGS: usize = 8;

/// For each of those logs, the latest stamp that is known to lie below its GC watermark.
#[derive(Clone, Debug)]
pub(crate) struct CollectedStamps(heapless::Vec<(Stamp, Origin), MAX_LOGS>);

impl CollectedStamps {
    pub(super) const fn new() -> Self {
        Self(heapless::Vec::new())
    }

    /// Records that a collected write of a log had this stamp or a later one.
    pub(crate) fn record(&mut self, origin: Origin, stamp: Stamp) {
        if let Some((latest, _)) = self.0.iter_mut().find(|(_, other)| *other == origin) {
            *latest = stamp.max(*latest);
        } else if let Err(entry) = self.0.push((stamp, origin))
            && let Some(earliest) = self.0.iter_mut().min()
        {
            *earliest = entry.max(*earliest);
        }
    }

    /// Frees the entry of a log that is removed.
    pub(super) fn remove(&mut self, origin: Origin) {
        self.0.retain(|(_, other)| *other != origin);
    }

    /// The logs with a collected write that could win over one with this stamp.
    pub(crate) fn since(&self, stamp: Stamp) -> impl Iterator<Item = Origin> {
        let later = self.0.iter().filter(move |(latest, _)| *latest >= stamp);
        later.map(|(_, origin)| *origin)
    }
}
