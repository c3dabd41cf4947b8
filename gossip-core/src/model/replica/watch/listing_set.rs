//! The open [listings](super::listing) of a replica, and the keys that they have saved.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;

use super::key_copy::KeyCopy;
use crate::base::time::UnixTime;

/// The approximate memory of a saved key, besides its text and its copy.
const SAVED_KEY_OVERHEAD: usize = 64;

/// The progress of one listing.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) prefix: String,
    /// The last key that was read.
    pub(super) cursor: String,
    pub(super) began: UnixTime,
    /// What the changed keys were when the listing began. `None` for one that had no value.
    pub(super) saved: BTreeMap<Box<str>, Option<Box<KeyCopy>>>,
    pub(super) saved_bytes: usize,
}

/// The open listings of a replica, by the id that the reader chose.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listings {
    pub(super) by_id: BTreeMap<u64, Listing>,
    pub(super) max_saved_bytes: usize,
}

fn saved_size(key: &str, copy: Option<&KeyCopy>) -> usize {
    SAVED_KEY_OVERHEAD
        .saturating_add(key.len())
        .saturating_add(copy.map_or(0, KeyCopy::size))
}

impl Listing {
    pub(super) fn needs(&self, key: &str) -> bool {
        key.starts_with(&self.prefix) && key > self.cursor.as_str() && !self.saved.contains_key(key)
    }

    pub(super) fn save(&mut self, key: &str, copy: Option<KeyCopy>) {
        let size = saved_size(key, copy.as_ref());
        self.saved_bytes = self.saved_bytes.saturating_add(size);
        self.saved.insert(key.into(), copy.map(Box::new));
    }

    /// Takes the first saved key, unless the map's `next` key precedes it.
    pub(super) fn pop_saved(&mut self, next: Option<&str>) -> Option<(Box<str>, Option<KeyCopy>)> {
        let first = self.saved.first_entry()?;
        if next.is_some_and(|next| next < &**first.key()) {
            return None;
        }
        let (key, copy) = first.remove_entry();
        let size = saved_size(&key, copy.as_deref());
        self.saved_bytes = self.saved_bytes.saturating_sub(size);
        Some((key, copy.map(|copy| *copy)))
    }
}

impl Listings {
    /// Gives up the listings that have saved most, until the others fit.
    pub(super) fn enforce_limit(&mut self) {
        while self.saved_bytes() > self.max_saved_bytes
            && let Some((&id, _)) = self.by_id.iter().max_by_key(|(_, it)| it.saved_bytes)
        {
            self.by_id.remove(&id);
        }
    }

    fn saved_bytes(&self) -> usize {
        let sizes = self.by_id.values().map(|listing| listing.saved_bytes);
        sizes.fold(0, usize::saturating_add)
    }
}
