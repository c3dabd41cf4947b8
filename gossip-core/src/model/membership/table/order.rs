//! The id order of the table: finds the records in a range of ids.
//!
//! Every comparison in a binary search reads a record, which is usually a cache miss. Ids are
//! hashes, so a directory indexed by their upper bits narrows the search to a few records. Ids that
//! were chosen to share those bits cost a plain binary search.

use alloc::vec::Vec;
use core::ops::Range;

use super::index::{Slot, id_at, position};
use crate::base::growth::grow;
use crate::base::identity::NodeId;
use crate::model::membership::member::Record;
use crate::model::membership::region::Region;

/// The average number of members per directory cell at which the directory doubles.
const MAX_CELL_LOAD: usize = 4;

/// The slots of all records, in id order.
#[derive(Debug)]
pub(super) struct Order {
    slots: Vec<Slot>,
    /// For each of a power of two of equal id ranges, the number of records below it.
    directory: Vec<u32>,
}

impl Order {
    pub(super) const fn new() -> Self {
        Self {
            slots: Vec::new(),
            directory: Vec::new(),
        }
    }

    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// The position of an id, or the position that it would take.
    pub(super) fn find(&self, records: &[Record], id: NodeId) -> Result<usize, usize> {
        let cell = self.cell(id);
        let start_of = |cell| self.directory.get(cell).copied().map(position);
        let start = start_of(cell).unwrap_or(0);
        let end = start_of(cell.saturating_add(1)).unwrap_or(self.slots.len());
        let slots = self.slots.get(start..end).unwrap_or_default();
        let found = slots.binary_search_by_key(&Some(id), |slot| id_at(records, *slot));
        let offset = |at| start.saturating_add(at);
        found.map(offset).map_err(offset)
    }

    /// The positions of the records in an id range.
    pub(super) fn span(&self, records: &[Record], region: Region) -> Range<usize> {
        let after = region.last().as_u64().checked_add(1).map(NodeId::from_u64);
        let end = after.map_or(self.slots.len(), |id| self.count_below(records, id));
        self.count_below(records, region.first())..end
    }

    /// The number of records with a lower id. Reads none if `id` is the first of its cell.
    fn count_below(&self, records: &[Record], id: NodeId) -> usize {
        match self.directory.get(self.cell(id)) {
            Some(start) if id.as_u64().wrapping_shl(self.bits()) == 0 => position(*start),
            _ => self.find(records, id).unwrap_or_else(|at| at),
        }
    }

    /// Adds the slot of a record with a new id.
    pub(super) fn add(&mut self, records: &[Record], id: NodeId, slot: Slot) {
        let Err(at) = self.find(records, id) else {
            debug_assert!(false, "the index and the order name the same ids");
            return;
        };
        grow(&mut self.slots);
        self.slots.insert(at, slot);
        if self.slots.len() > self.directory.len().saturating_mul(MAX_CELL_LOAD) {
            return self.rebuild_directory(records);
        }
        let next = self.cell(id).saturating_add(1);
        for start in self.directory.get_mut(next..).unwrap_or_default() {
            *start = start.wrapping_add(1);
        }
    }

    /// Replaces the slots with those of `records`, in id order.
    pub(super) fn replace(&mut self, records: &[Record], slots: Vec<Slot>) {
        self.slots = slots;
        self.rebuild_directory(records);
    }

    /// Releases spare capacity.
    pub(super) fn trim(&mut self) {
        self.slots.shrink_to_fit();
    }

    fn rebuild_directory(&mut self, records: &[Record]) {
        debug_assert_eq!(self.slots.len(), records.len());
        let cells = records.len().div_ceil(MAX_CELL_LOAD).next_power_of_two();
        self.directory = alloc::vec![0; cells];
        for record in records {
            let cell = self.cell(record.id());
            if let Some(count) = self.directory.get_mut(cell) {
                *count = count.saturating_add(1);
            }
        }
        let mut below = 0_u32;
        for cell in &mut self.directory {
            below = below.saturating_add(core::mem::replace(cell, below));
        }
    }

    /// The number of upper id bits that select a cell.
    fn bits(&self) -> u32 {
        self.directory.len().checked_ilog2().unwrap_or(0)
    }

    fn cell(&self, id: NodeId) -> usize {
        let cell = id.as_u64().checked_shr(64_u32.saturating_sub(self.bits()));
        usize::try_from(cell.unwrap_or(0)).unwrap_or(usize::MAX)
    }
}
