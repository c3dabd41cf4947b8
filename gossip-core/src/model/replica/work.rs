//! Long operations, which run in steps of bounded work.
//!
//! The call that starts an operation runs its first step, which completes it unless the map or the
//! delta is large. The caller then calls [`Map::work`] while [`Map::has_work`] is true.

use super::budget::{Budget, write_cost};
use super::delta::receiver::ChunkOutcome;
use super::map::Map;

impl Map {
    /// Whether a delta is being merged, or the writes of this node's earlier log are being moved.
    ///
    /// Local reads and writes work as usual on a busy replica. It neither serves nor accepts
    /// chunks, buffers pushed batches, and postpones collection and pruning.
    #[must_use]
    pub const fn is_busy(&self) -> bool {
        self.merge.is_some() || self.retiring.is_some()
    }

    /// Whether [`work`](Self::work) has something to do.
    #[must_use]
    pub const fn has_work(&self) -> bool {
        self.is_busy() || self.trim.is_running()
    }

    /// Does one bounded step of the long operations in progress. Returns [`ChunkOutcome::Applied`]
    /// if a delta took effect in it, and [`ChunkOutcome::TooLarge`] if one turned out not to fit.
    pub fn work(&mut self) -> Option<ChunkOutcome> {
        let mut budget = self.budget();
        let outcome = self.continue_merge(&mut budget);
        if self.merge.is_none() {
            self.continue_retiring(&mut budget);
        }
        if !self.is_busy() {
            self.trim_contexts(&mut budget);
        }
        outcome
    }

    /// Sets the budget of a step, in units of about a sixteenth of a write. Any value is safe;
    /// tests use small ones to interrupt operations on small maps.
    pub fn limit_steps(&mut self, units: usize) {
        self.step = units.max(1);
    }

    /// How many writes one step of expiry or garbage collection handles: 512 by default, and none
    /// while the replica is busy. A step may consist of several such passes.
    pub(super) fn writes_per_step(&self) -> usize {
        let writes = self.step.div_euclid(write_cost(0).saturating_mul(4));
        if self.is_busy() { 0 } else { writes.max(16) }
    }

    pub(super) const fn budget(&self) -> Budget {
        Budget::new(self.step)
    }
}
