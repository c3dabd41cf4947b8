//! Whether a replica has the complete map (rule M12a).

/// The state of the initial sync, as far as deltas and their requests depend on it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncState {
    has_basis: bool,
    /// Whether the node is running its initial sync.
    is_syncing: bool,
}

impl SyncState {
    pub(crate) const fn has_basis(self) -> bool {
        self.has_basis
    }

    pub(crate) const fn set_basis(&mut self, has_basis: bool) {
        self.has_basis = has_basis;
    }

    pub(crate) const fn set_syncing(&mut self, is_syncing: bool) {
        self.is_syncing = is_syncing;
    }

    /// Whether the replica asks for complete deltas, even empty ones.
    pub(super) const fn needs_complete_delta(self) -> bool {
        self.is_syncing || !self.has_basis
    }

    /// Whether the replica answers such a request even with an empty delta.
    pub(crate) const fn serves_complete_delta(self) -> bool {
        self.has_basis || self.is_syncing
    }
}
