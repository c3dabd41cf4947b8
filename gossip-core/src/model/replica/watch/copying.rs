//! Making a [`KeyCopy`], and reading it.

use alloc::vec::Vec;

use super::key_copy::{KeyCopy, OwnedReading};
use crate::base::key_value::{Key, Policy};
use crate::model::replica::map::Map;
use crate::model::replica::read::Reading;

impl OwnedReading {
    fn new(reading: Reading<'_>) -> Self {
        Self {
            value: reading.value.into(),
            writer: reading.writer,
            stamp: reading.stamp,
            policy: reading.policy,
            total: reading.total,
            expires_at: reading.expires_at,
        }
    }

    fn get(&self) -> Reading<'_> {
        Reading {
            value: &self.value,
            writer: self.writer,
            stamp: self.stamp,
            policy: self.policy,
            total: self.total,
            expires_at: self.expires_at,
        }
    }
}

impl KeyCopy {
    /// As [`Node::get`](crate::Node::get).
    #[must_use]
    pub fn newest(&self) -> Reading<'_> {
        self.newest.get()
    }

    /// As [`Node::siblings`](crate::Node::siblings), but empty if the key has only one value.
    pub fn siblings(&self) -> impl ExactSizeIterator<Item = Reading<'_>> {
        self.siblings.iter().map(OwnedReading::get)
    }
}

impl Map {
    /// Copies a key. `None` if it has no value.
    pub(crate) fn copy_key(&self, key: &str) -> Option<KeyCopy> {
        let first = self.first_of(key.as_bytes())?;
        let newest = self.latest_of(first)?;
        let key = Key::new(key).ok()?;
        let mut siblings = self.read(first);
        if siblings.len() == 1 {
            siblings.clear();
        }
        let receipts = match newest.policy {
            Policy::Merge => self.export_receipts(&key),
            Policy::LastWriteWins | Policy::KeepSiblings => Vec::new(),
        };
        Some(KeyCopy {
            key,
            newest: OwnedReading::new(newest),
            siblings: siblings.into_iter().map(OwnedReading::new).collect(),
            receipts,
        })
    }
}
