//! A sorted map whose versions share what they have in common.

use gossip_core::{Key, Value};
use rpds::RedBlackTreeMapSync;

/// Keys and their values at one instant, in key order.
///
/// Cloning takes O(1), and a later change copies only O(log n) of it. So keeping one does not slow
/// down the watch that it came from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries(RedBlackTreeMapSync<Key, Value>);

impl Entries {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<&Value> {
        self.0.get(&Key::new(key.as_ref()).ok()?)
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.size()
    }

    /// Whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Value)> {
        self.0.iter()
    }

    /// The keys.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.0.keys()
    }

    /// The values.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        self.0.values()
    }

    /// Sets each key to its value, or removes it.
    pub(crate) fn apply(&mut self, changes: impl IntoIterator<Item = (Key, Option<Value>)>) {
        for (key, value) in changes {
            if let Some(value) = value {
                self.0.insert_mut(key, value);
            } else {
                self.0.remove_mut(&key);
            }
        }
    }
}

impl FromIterator<(Key, Value)> for Entries {
    fn from_iter<I: IntoIterator<Item = (Key, Value)>>(entries: I) -> Self {
        Self(entries.into_iter().collect())
    }
}
