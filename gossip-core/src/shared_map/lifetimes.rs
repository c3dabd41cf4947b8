//! The lifetimes of values whose stamps lie in the future.
//!
//! A lifetime counts from the stamp of its write. A clock that was a year ahead would leave values that live for a year
//! longer. So a node counts such a lifetime from the round in which it finds the value, by its monotonic clock.
//!
//! Invariant: no value ends here before its lifetime has passed, whichever wall clock is wrong.

use alloc::collections::BTreeMap;

use super::replica::{Map, Origin};
use crate::context::Context;
use crate::time::Instant;

/// When each value from the future ends, by its dot.
#[derive(Debug, Default)]
pub(super) struct Lifetimes(BTreeMap<(Origin, u64), Instant>);

impl Lifetimes {
    /// Ends the values from the future whose lifetimes have passed. O(1) if there are none.
    pub(super) fn count_down(&mut self, context: &Context, map: &mut Map) {
        let known = core::mem::take(&mut self.0);
        for value in map.mortal_after(context.clock.limit(context.now)) {
            let ends = known.get(&value.dot).copied();
            let ends = ends.unwrap_or(context.now.saturating_add(value.lifetime));
            if ends <= context.now {
                map.end(&value);
            } else {
                self.0.insert(value.dot, ends);
            }
        }
    }
}
