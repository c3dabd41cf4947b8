//! The members that have yet to be reported to the application as up.

use alloc::vec::Vec;

use crate::base::growth::grow;
use crate::base::identity::NodeId;
use crate::model::membership::member::Record;

/// The ids of the records for which [`Record::is_unreported`] holds. They are stored in descending
/// order, because the lowest are reported, and so removed, first.
#[derive(Debug)]
pub(super) struct Unreported(Vec<NodeId>);

impl Unreported {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds or removes a record that has changed.
    pub(super) fn update(&mut self, record: &Record) {
        let found = self.0.binary_search_by(|other| record.id().cmp(other));
        match (found, record.is_unreported()) {
            (Err(at), true) => {
                grow(&mut self.0);
                self.0.insert(at, record.id());
            }
            (Ok(at), false) => {
                self.0.remove(at);
            }
            _ => {}
        }
    }

    /// The ids in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().rev().copied()
    }

    /// Releases spare capacity.
    pub(super) fn trim(&mut self) {
        self.0.shrink_to_fit();
    }
}
