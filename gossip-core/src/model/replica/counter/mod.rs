//! Counters: increments, deletes (rule M29), and the folding of the subtotals of departed writers
//! (rules M26 to M26e).
//!
//! A **fold** is one write that stands for many subtotals. It has a **summand** for each recent
//! one, so that two folds of the same subtotal count it once, and a later subtotal of the same
//! writer counts instead of it. Old summands are absorbed: only their sum remains.
//!
//! A fold leaves one subtotal in place, its **anchor**, which a concurrent delete removes. Only what
//! that delete has not seen then counts, so folding never undoes a delete.
//!
//! - `add` writes subtotals.
//! - `resets` deletes them, and `marks` is the encoding of what that needs.
//! - `fold` is the encoding of a fold. Both name a process by its `writer` fingerprint.
//! - `tally` is what the folds of a key add up to.
//! - `pass` writes folds.

pub(super) mod add;
pub(super) mod fold;
pub(super) mod marks;
pub(super) mod pass;
pub(super) mod reminders;
pub(super) mod resets;
mod tally;
pub(super) mod writer;
