//! The search among more stored members than a node calls at once (rule K5).
//!
//! Most of them may have left for good. A newcomer that calls first does not end the search, because
//! it knows nothing of the cluster either.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::base::identity::NodeId;
use crate::context::{Env, Members};
use crate::protocol::removed_addresses::{MAX_REMOVED_ADDRESSES, RemovedAddresses};

/// The rounds for which the search calls at its full rate. The first member that answers does not
/// end that, because it may have restarted too.
const SEARCH_ROUNDS: usize = 120;

/// The stored members of a node that is still searching.
#[derive(Debug, Default)]
pub(super) struct StoredSearch {
    /// Empty once the search has ended.
    members: Vec<(NodeId, SocketAddr)>,
    rounds: usize,
}

impl StoredSearch {
    pub(super) fn new(mut members: Vec<(NodeId, SocketAddr)>) -> Self {
        if members.len() <= MAX_REMOVED_ADDRESSES {
            members.clear();
        }
        Self { members, rounds: 0 }
    }

    pub(super) const fn is_active(&self) -> bool {
        !self.members.is_empty()
    }

    /// Puts the next members into `called`. Returns whether to call all of them. O(stored members).
    pub(super) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        called: &mut RemovedAddresses,
    ) -> bool {
        if !self.is_active() {
            return false;
        }
        let table = &members.table;
        let mut seeds = env.config.seeds.iter().filter(|it| **it != env.address);
        let has_found = self.members.iter().any(|(id, _)| table.is_live(*id))
            || seeds.any(|it| table.has_live_member_at(*it));
        let is_overdue = self.rounds >= SEARCH_ROUNDS;
        if has_found && is_overdue {
            *self = Self::default();
            return false;
        }
        self.rounds = self.rounds.saturating_add(1);
        for (id, address) in self.members.iter().take(MAX_REMOVED_ADDRESSES) {
            if table.get(*id).is_none() && env.config.admit.admits(*id, *address) {
                called.record(*id, *address);
            }
        }
        self.members.rotate_left(MAX_REMOVED_ADDRESSES);
        !is_overdue
    }
}
