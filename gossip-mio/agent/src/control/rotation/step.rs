//! The steps of a cluster-wide key change, and the condition under which each is safe.

/// A change to every member's keys. `K` identifies a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step<K> {
    /// Also accept the key.
    Add(K),
    /// Encrypt with the key.
    Use(K),
    /// Stop accepting the key.
    Remove(K),
    /// Stop accepting all other keys.
    Retain(K),
}

impl<K: PartialEq> Step<K> {
    /// Whether a member with these keys, primary key first, permits the step. If all members do,
    /// any subset of them can take it and still communicate with the rest.
    pub(super) fn is_safe_for(&self, keys: &[K]) -> bool {
        match self {
            Self::Add(_) => true,
            Self::Use(key) => keys.contains(key),
            Self::Remove(key) => keys.first() != Some(key),
            Self::Retain(key) => keys.first() == Some(key),
        }
    }
}
