//! Listings: a prefix as it was at one instant, read a page at a time while the map changes.
//!
//! A listing is copy-on-write. It reads the keys in order, and saves a key that it has yet to reach
//! just before that key first changes. It decides expiry by the time at which it began.
//!
//! # Invariants
//!
//! - Whatever adds, drops or erases a write first calls [`Map::preserve`]. A delta does so when it
//!   stages the change, so no listing begins while a delta has staged changes.
//! - A listing has saved only keys after its cursor.
//! - The saved keys of all listings together take at most `max_saved_bytes`.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem::{replace, take};

use super::key_copy::KeyCopy;
use super::listing_set::Listing;
use crate::base::time::UnixTime;
use crate::model::replica::delta::merge::MergePhase;
use crate::model::replica::map::Map;
use crate::model::replica::storage::slab::WriteSlot;

/// The next keys of a listing.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ListingPage {
    /// The keys, in order. Even a page that is not the last may have none.
    pub keys: Vec<KeyCopy>,
    /// Whether the listing is complete.
    pub is_last: bool,
}

impl Listing {
    fn read(&mut self, map: &Map, max_keys: usize, max_bytes: usize) -> ListingPage {
        let prefix = self.prefix.clone();
        let after = self.cursor.clone();
        let current = map.scan_after(prefix.as_bytes(), after.as_bytes());
        let mut current = current.map(|(key, _)| key).peekable();
        let mut page = ListingPage::default();
        let mut bytes = 0_usize;
        for _ in 0..max_keys {
            let copy = if let Some((key, copy)) = self.pop_saved(current.peek().copied()) {
                current.next_if(|next| *next == &*key);
                self.cursor = key.into();
                copy
            } else if let Some(key) = current.next() {
                self.cursor.replace_range(.., key);
                map.copy_key(key)
            } else {
                page.is_last = true;
                break;
            };
            bytes = bytes.saturating_add(copy.as_ref().map_or(0, KeyCopy::size));
            page.keys.extend(copy);
            if bytes >= max_bytes {
                break;
            }
        }
        page
    }
}

impl Map {
    /// Begins a listing with an unused id. Returns `false` while a delta has yet to commit.
    pub(crate) fn begin_listing(&mut self, id: u64, prefix: &str, max_saved_bytes: usize) -> bool {
        if let Some(merge) = &self.merge
            && merge.phase != MergePhase::Sweep
        {
            return false;
        }
        let listing = Listing {
            prefix: prefix.into(),
            cursor: String::new(),
            began: self.wall,
            saved: BTreeMap::new(),
            saved_bytes: 0,
        };
        self.listings.by_id.insert(id, listing);
        self.listings.max_saved_bytes = max_saved_bytes;
        true
    }

    /// Reads up to `max_keys` keys, with or without a value, and stops at the one that takes the
    /// page to `max_bytes`. `None` if the listing was given up.
    pub(crate) fn read_listing(
        &mut self,
        id: u64,
        max_keys: usize,
        max_bytes: usize,
    ) -> Option<ListingPage> {
        let mut listing = self.listings.by_id.remove(&id)?;
        let page = self.read_at(listing.began, |map| listing.read(map, max_keys, max_bytes));
        self.listings.by_id.insert(id, listing);
        Some(page)
    }

    pub(crate) fn end_listing(&mut self, id: u64) {
        self.listings.by_id.remove(&id);
    }

    /// Saves a key that is about to change, for the listings that have yet to read it.
    pub(in crate::model::replica) fn preserve(&mut self, key: &[u8]) {
        if self.listings.by_id.is_empty() {
            return;
        }
        // The keys of member state are not UTF-8, and are never listed.
        let Ok(key) = str::from_utf8(key) else {
            return;
        };
        let mut listings = take(&mut self.listings);
        for listing in listings.by_id.values_mut() {
            if listing.needs(key) {
                listing.save(key, self.read_at(listing.began, |map| map.copy_key(key)));
            }
        }
        listings.enforce_limit();
        self.listings = listings;
    }

    /// As [`Map::preserve`], for the key of a held write.
    pub(in crate::model::replica) fn preserve_key_of(&mut self, slot: WriteSlot) {
        if !self.listings.by_id.is_empty()
            && let Some(held) = self.writes.get(slot)
        {
            let key = held.key().to_vec();
            self.preserve(&key);
        }
    }

    /// Calls `read` with the map, in which the values are visible that had not expired at `wall`.
    fn read_at<T>(&mut self, wall: UnixTime, read: impl FnOnce(&Self) -> T) -> T {
        let now = replace(&mut self.wall, wall);
        let result = read(self);
        self.wall = now;
        result
    }
}
