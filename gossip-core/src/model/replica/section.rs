//! The reserved keys under which the map holds member state (rule O1).

use alloc::vec::Vec;

use crate::base::identity::NodeId;

/// The first byte of a reserved key. No UTF-8 text contains it, so applications cannot name such a
/// key, and it sorts after all of theirs.
const RESERVED: u8 = 0xff;

/// One publication of a member's state: a range of reserved keys that ends as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Section {
    /// The member that writes it.
    pub owner: NodeId,
    /// Distinguishes it from the owner's other sections.
    pub nonce: u64,
}

impl Section {
    /// Splits a reserved key into its section and the application's key, which is empty for the
    /// section's anchor. `None` for any other key.
    #[must_use]
    pub fn split(key: &[u8]) -> Option<(Self, &[u8])> {
        let (owner, rest) = key.strip_prefix(&[RESERVED])?.split_first_chunk()?;
        let (nonce, name) = rest.split_first_chunk()?;
        let section = Self {
            owner: NodeId::from_u64(u64::from_be_bytes(*owner)),
            nonce: u64::from_be_bytes(*nonce),
        };
        Some((section, name))
    }

    /// The reserved key of an application's key.
    #[must_use]
    pub(crate) fn key(self, name: &str) -> Vec<u8> {
        let (owner, nonce) = (self.owner.as_u64().to_be_bytes(), self.nonce.to_be_bytes());
        [&[RESERVED][..], &owner, &nonce, name.as_bytes()].concat()
    }

    /// The key of the anchor, which is also the prefix of all other keys.
    pub(super) fn anchor_key(self) -> Vec<u8> {
        self.key("")
    }
}

/// Whether a valid key belongs to a section.
pub(super) const fn is_reserved(key: &[u8]) -> bool {
    matches!(key, [RESERVED, ..])
}
