//! An add-wins set of strings in the shared map.

use gossip_core::{Command, Key, Policy, Value};

use crate::api::write_error::WriteError;
use crate::host::state::Host;

/// Ends the name of a set within a key. Names cannot contain it, so every key belongs to at most
/// one set.
const SET_SEPARATOR: char = '#';

/// A replicated set of strings, returned by `map().shared_set`.
///
/// Any node can insert and remove elements, even during a partition. If an insertion and a removal
/// of one element are concurrent, the insertion wins.
///
/// Each element is the map key `name#element`, with an empty value and [`Policy::Merge`]. The whole
/// key must be a valid [`Key`]. Elements may contain `#`; names may not. If the name is invalid,
/// the set is empty and writes report the error.
#[derive(Clone, Debug)]
#[doc(alias = "OrSet")]
pub struct SharedSet<'a> {
    host: &'a Host,
    prefix: String,
    is_name_valid: bool,
}

impl<'a> SharedSet<'a> {
    pub(crate) fn new(host: &'a Host, name: &str) -> Self {
        Self {
            host,
            prefix: format!("{name}{SET_SEPARATOR}"),
            is_name_valid: !name.is_empty() && !name.contains(SET_SEPARATOR),
        }
    }

    /// Inserts an element. This writes even if the element is present, so that it survives a
    /// concurrent removal.
    ///
    /// # Errors
    /// [`WriteError`] if the name and the element do not form a valid key, or the node rejects the
    /// write.
    pub fn insert(&self, element: impl AsRef<str>) -> Result<(), WriteError> {
        Ok(self.host.command(Command::Put {
            key: self.key(element.as_ref())?,
            value: Value::default(),
            policy: Policy::Merge,
            lifetime: None,
        })?)
    }

    /// Removes an element, and returns whether this node held it. An insertion that this node has
    /// not received yet is unaffected.
    ///
    /// # Errors
    /// As [`SharedSet::insert`].
    pub fn remove(&self, element: impl AsRef<str>) -> Result<bool, WriteError> {
        Ok(self.host.delete(self.key(element.as_ref())?)?)
    }

    /// Whether the set contains an element, in this node's view.
    #[must_use]
    pub fn contains(&self, element: impl AsRef<str>) -> bool {
        let key = self.key(element.as_ref());
        key.is_ok_and(|key| self.host.read_map(|node| node.get(&key).is_some()))
    }

    /// The elements in order, at one instant. See [`MapView::entries`](super::map_view::MapView::entries).
    #[must_use]
    pub fn list(&self) -> Vec<String> {
        let entries = self.host.list(&self.prefix);
        let elements = entries.iter().filter_map(|(key, _)| self.element_of(key));
        elements.map(String::from).collect()
    }

    /// The prefix of this set's map keys, for watching them.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The element that a map key stands for, or `None` if the key is not part of this set.
    #[must_use]
    pub fn element_of<'k>(&self, key: &'k Key) -> Option<&'k str> {
        self.strip(key.as_str())
    }

    fn strip<'k>(&self, key: &'k str) -> Option<&'k str> {
        key.strip_prefix(&self.prefix)
            .filter(|_| self.is_name_valid)
    }

    fn key(&self, element: &str) -> Result<Key, WriteError> {
        if !self.is_name_valid {
            return Err(WriteError::SetName);
        }
        Ok(Key::new(&format!("{}{element}", self.prefix))?)
    }
}
