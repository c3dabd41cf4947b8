//! The read API for agreement on an attribute.

use super::machine::Node;
use crate::base::key_value::Key;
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
}
