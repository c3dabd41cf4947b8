//! Writing a value beside those that its key already has, as an import does (rule M2d).

use super::own_log::OwnLog;
use super::put::Put;
use crate::base::hlc::Stamp;
use crate::base::identity::Generation;
use crate::base::key_value::Key;
use crate::model::replica::map::Map;
use crate::model::replica::write::{DotList, Replaces};

impl Map {
    /// Opens a new own log, from `earliest` on, if a write to the current one would replace a write
    /// of this key.
    pub(crate) fn open_log_for_sibling(&mut self, key: &Key, earliest: Generation) {
        let key = key.as_str().as_bytes();
        self.move_retiring_key(key);
        let has_own_write = self.first_of(key).is_some_and(|first| {
            self.writes_of(first)
                .any(|(origin, write)| origin == self.own && !write.is_reset())
        });
        if has_own_write {
            let next = Generation::new(self.own.generation.stamp().next());
            self.reopen(earliest.max(next), OwnLog::Sound);
        }
    }

    /// Writes a value that replaces no other. Call [`Map::open_log_for_sibling`] first.
    pub(crate) fn put_sibling(&mut self, stamp: Stamp, key: &Key, put: Put<'_>) {
        let key = key.as_str().as_bytes();
        let place = (key, self.writes.find(key));
        let context = DotList::new();
        self.append(stamp, place, put.plain(), Replaces::Own, &context, None);
    }
}
