//! Schedules in which counters, TTLs, restores and collection meet on real nodes.
//!
//! Two to five nodes run in the simulator. A [`Script`] makes them count, delete, put, export and
//! import, while they restart, lose unsynced writes, are partitioned and collect tombstones early.
//! Their clocks differ by less than `max_clock_skew`.
//!
//! The [oracle] computes what a node must read from the operations that it has received, and from
//! its read clock. It is checked whenever a replica changes, and after each step.

mod account;
mod clock;
mod conflicts;
mod draw;
mod faults;
mod history;
mod oracle;
mod reads;
mod restore;
mod run;
mod script;
mod size;
mod writes;

pub use script::Script;

use super::Flaw;

/// A failed check.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) flaw: Flaw,
    pub(super) detail: String,
}

type Checked<T = ()> = Result<T, Failure>;

fn fail<T>(flaw: Flaw, detail: String) -> Checked<T> {
    Err(Failure { flaw, detail })
}

pub(super) use run::play;
