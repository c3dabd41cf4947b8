//! The amount of work that one step of a long operation may do.
//!
//! Work is counted in abstract units, never in time, so that the core stays deterministic.

/// The default budget of a step: about 2,000 small writes, or a few milliseconds.
pub(super) const DEFAULT_STEP_BUDGET: usize = 32_768;

/// The cost of reading one entry of a sequential list.
pub(super) const SCAN_COST: usize = 1;

/// The cost of one operation on a search tree, or of freeing one allocation.
pub(super) const LOOKUP_COST: usize = 4;

/// The cost of inserting or removing a write of `bytes` bytes.
pub(super) const fn write_cost(bytes: usize) -> usize {
    bytes.div_euclid(64).saturating_add(16)
}

/// The cost of merging a write of any size if no store needs a copy of it.
pub(super) const UNCOPIED_WRITE_COST: usize = 8;

/// The cost of freeing an allocation of `bytes` bytes. A large one is unmapped.
pub(super) const fn free_cost(bytes: usize) -> usize {
    bytes.div_euclid(1024).saturating_add(LOOKUP_COST)
}

/// The units of work that one step of a long operation may still do. The last action may overdraw
/// them, so every step makes progress.
#[derive(Debug)]
pub(super) struct Budget(usize);

impl Budget {
    pub(super) const fn new(units: usize) -> Self {
        Self(units)
    }

    pub(super) const fn has_remaining(&self) -> bool {
        self.0 > 0
    }

    pub(super) const fn spend(&mut self, units: usize) {
        self.0 = self.0.saturating_sub(units);
    }

    /// Calls `free_one` until it returns `None` or the budget is spent. Returns whether everything
    /// is freed.
    pub(super) fn free<T>(&mut self, mut free_one: impl FnMut() -> Option<T>) -> bool {
        while self.has_remaining() {
            if free_one().is_none() {
                return true;
            }
            self.spend(LOOKUP_COST);
        }
        false
    }
}
