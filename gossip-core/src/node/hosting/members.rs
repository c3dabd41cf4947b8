//! What the watches of members and the waits for agreement need.

use alloc::vec::Vec;

use crate::api::command::{CommandError, check_small};
use crate::base::identity::NodeId;
use crate::base::key_value::Key;
use crate::node::machine::Node;
use crate::node::members_revision::MembersRevision;
use crate::node::state_watcher::StateWatcher;
use crate::protocol::local::Standing;

/// What the watches of members and the waits for agreement need.
pub trait HostedMembers {
    /// The number of live members.
    fn live_len(&self) -> usize;

    /// A value that changes with the members. O(ring neighbours).
    fn members_revision(&self) -> MembersRevision;

    /// The members that may have changed from an earlier revision to the current one, possibly with
    /// duplicates. `None` if there are too many to know.
    fn members_between(
        &self,
        earlier: &MembersRevision,
        current: &MembersRevision,
    ) -> Option<Vec<NodeId>>;

    /// If this changes, any watch may have an update.
    fn state_revision(&self) -> (MembersRevision, u64);

    /// Whether [`Self::pop_due_state_watch`] has a watch.
    fn has_due_state_watch(&self) -> bool;

    /// Takes the [id](state_watch_id) of a watch in which a key has changed.
    fn pop_due_state_watch(&mut self) -> Option<u64>;

    /// Makes [`Node::has_agreement`] O(1) for this attribute until a matching call of
    /// [`Self::end_wait`]. The host calls it while a caller waits for agreement. It causes no
    /// events.
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`], since the attribute counts as watched, or
    /// [`CommandError::Left`].
    fn begin_wait(&mut self, key: &Key) -> Result<(), CommandError>;

    /// Ends a wait that [`Self::begin_wait`] started.
    fn end_wait(&mut self, key: &Key);
}

impl HostedMembers for Node {
    fn live_len(&self) -> usize {
        self.members.table.live_len()
    }

    fn members_revision(&self) -> MembersRevision {
        Self::members_revision(self)
    }

    fn members_between(
        &self,
        earlier: &MembersRevision,
        current: &MembersRevision,
    ) -> Option<Vec<NodeId>> {
        Self::members_between(self, earlier, current)
    }

    fn state_revision(&self) -> (MembersRevision, u64) {
        Self::state_revision(self)
    }

    fn has_due_state_watch(&self) -> bool {
        self.shared_map.map().section_watches().has_due()
    }

    fn pop_due_state_watch(&mut self) -> Option<u64> {
        self.shared_map.section_watches().pop_due()
    }

    fn begin_wait(&mut self, key: &Key) -> Result<(), CommandError> {
        if matches!(self.local.standing(), Standing::Leaving | Standing::Left) {
            return Err(CommandError::Left);
        }
        check_small(Some(key), None)?;
        self.local
            .watches
            .begin_wait(&self.env, &mut self.members, &mut self.effects, key)
    }

    fn end_wait(&mut self, key: &Key) {
        self.local.watches.end_wait(&mut self.members, key);
    }
}

/// The id of a watcher within its node.
#[must_use]
pub const fn state_watch_id(watcher: &StateWatcher) -> u64 {
    watcher.id()
}
