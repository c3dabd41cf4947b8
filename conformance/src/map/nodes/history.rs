//! The accepted operations on one key, and which of them a replica has received.

use gossip_core::Stamp;
use gossip_core::replica::{Map, Origin};

/// A set of operations on one key: bit *n* stands for the *n*th.
pub(super) type Set = u128;

/// A time in Unix milliseconds, or `None` for never.
pub(super) type Expiry = Option<u64>;

/// What an operation leaves under its key.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    /// It is a delete.
    Nothing,
    /// It is an increment or a start value.
    Count {
        amount: i64,
        /// The increments of its process that survive with it, itself included.
        share: Set,
        is_start_value: bool,
    },
    Text(String),
}

/// What a replica's write reveals about the operation that has made it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) process: Origin,
    pub(super) version: u64,
    pub(super) stamp: Stamp,
    pub(super) is_last_write_wins: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) written: Written,
    pub(super) effect: Effect,
    pub(super) expiry: Expiry,
    /// A time that its node's read clock had reached.
    pub(super) clock: u64,
    /// The operations that its node had received.
    pub(super) saw: Set,
    pub(super) removes: Set,
    /// The expiries of the values that it removes, and the ended ones that it inherits.
    pub(super) ends: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    pub(super) operations: Vec<Operation>,
    /// The number of powers of two that have been used.
    amounts: u32,
    /// The operations that every host has received.
    pub(super) spread: Set,
    /// The operations that may reach a replica after it has collected a later tombstone, as rules
    /// M14a and M14b allow.
    pub(super) late: Set,
    /// The operations by which imports remove what their exports had seen.
    pub(super) imports: Set,
}

/// Keeps totals below the size from which an import overwrites a counter.
const MAX_AMOUNTS: u32 = 56;

/// The most operations that one step makes on a key, which is that of an import.
const MAX_PER_STEP: usize = 3;

pub(super) const fn only(index: usize) -> Set {
    1 << index
}

impl History {
    /// Whether another step on this key fits.
    pub(super) fn has_capacity(&self) -> bool {
        self.amounts < MAX_AMOUNTS
            && self.operations.len() + MAX_PER_STEP < crate::num::position(Set::BITS)
    }

    pub(super) const fn next_amount(&mut self) -> i64 {
        self.amounts += 1;
        1 << (self.amounts - 1)
    }

    /// The set of the next operation.
    pub(super) const fn next(&self) -> Set {
        only(self.operations.len())
    }

    pub(super) const fn all(&self) -> Set {
        self.next() - 1
    }

    /// The operations of a set, oldest first.
    pub(super) fn iter(&self, set: Set) -> impl DoubleEndedIterator<Item = (Set, &Operation)> {
        let all = self.operations.iter().enumerate();
        all.map(|(index, it)| (only(index), it))
            .filter(move |(one, _)| set & one != 0)
    }

    pub(super) fn removed_by(&self, set: Set) -> Set {
        self.iter(set).fold(0, |all, (_, it)| all | it.removes)
    }

    pub(super) fn select(&self, set: Set, wanted: impl Fn(&Operation) -> bool) -> Set {
        let selected = self.iter(set).filter(|(_, it)| wanted(it));
        selected.fold(0, |set, (one, _)| set | one)
    }

    /// The operations within a replica's frontiers.
    pub(super) fn known_to(&self, map: &Map) -> Set {
        self.select(self.all(), |it| {
            let Written {
                process, version, ..
            } = it.written;
            let mut pruned = map.pruned_origins();
            map.frontier(process) >= version
                || pruned.any(|(origin, upto)| origin == process && upto >= version)
        })
    }

    /// The operations whose writes a replica still holds.
    pub(super) fn held_by(&self, map: &Map, among: Set) -> Set {
        self.select(among, |it| {
            let dot = (it.written.process, it.written.version);
            map.held()
                .any(|(origin, write)| (origin, write.version) == dot)
        })
    }

    pub(super) fn amounts(&self, set: Set) -> impl Iterator<Item = i64> {
        self.iter(set).filter_map(|(_, it)| match it.effect {
            Effect::Count { amount, .. } => Some(amount),
            Effect::Nothing | Effect::Text(_) => None,
        })
    }
}
