//! The read API for agreement on an attribute.

use super::machine::Node;
#[cfg(feature = "std")]
use crate::api::command::{CommandError, check_small};
use crate::base::key_value::Key;
#[cfg(feature = "std")]
use crate::protocol::local::Standing;
use crate::protocol::local::agreement::{Agreement, agreement};

/// # Agreement and member state
impl Node {
    /// The live members' values of an attribute. O(size of all live members' state).
    #[must_use]
    pub fn agreement(&self, key: &Key) -> Agreement {
        agreement(&self.env, &self.members, self.local.standing(), key)
    }

    /// Whether all live members publish the same value of an attribute, or none publishes any.
    /// False unless this node is up. O(1) if the attribute is watched
    /// ([`Command::Watch`](crate::Command::Watch)), otherwise as for [`Node::agreement`].
    #[must_use]
    pub fn has_agreement(&self, key: &Key) -> bool {
        let watched = self.local.is_agreed(key);
        watched.unwrap_or_else(|| self.agreement(key).is_reached())
    }

    /// Makes [`Node::has_agreement`] O(1) for this attribute until a matching call of
    /// [`Node::end_wait`]. The host calls it while a caller waits for agreement. It causes no
    /// events.
    ///
    /// # Errors
    /// [`CommandError::TooManyWatched`], since the attribute counts as watched, or
    /// [`CommandError::Left`].
    #[cfg(feature = "std")]
    pub(crate) fn begin_wait(&mut self, key: &Key) -> Result<(), CommandError> {
        if matches!(self.local.standing(), Standing::Leaving | Standing::Left) {
            return Err(CommandError::Left);
        }
        check_small(Some(key), None)?;
        self.local
            .watches
            .begin_wait(&self.env, &mut self.members, &mut self.effects, key)
    }

    /// Ends a wait that [`Node::begin_wait`] started.
    #[cfg(feature = "std")]
    pub(crate) fn end_wait(&mut self, key: &Key) {
        self.local.watches.end_wait(&mut self.members, key);
    }
}
