//! How logs leave the version vector: closed, empty, pruned, and at last forgotten.
//!
//! [`pruned_origins`](super::pruned_origins) says why this needs prune markers.

use alloc::vec::Vec;
use core::time::Duration;

use super::budget::{Budget, LOOKUP, write_cost};
use super::logs::Origin;
use super::pruned_origins::is_crowded;
use super::write::{CausalContext, Write};
use super::{DotList, Map};
use crate::hlc::Stamp;
use crate::time::{UnixTime, millis};

/// After so many pruned logs, their dots are left out of all contexts.
const TRIM: usize = 64;

/// How much is remembered of closed logs that hold nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PruneLimits {
    /// For how long an empty log stays in the version vector.
    pub after: Duration,
    /// How many empty logs may stay there.
    pub empty_logs: usize,
    /// How many pruned origins are remembered.
    pub pruned_origins: usize,
    /// The prune stamp stays before this one.
    pub now: Stamp,
}

impl Map {
    /// Closes an origin's log: nobody writes it any more. From the moment when it holds nothing, it is an
    /// empty log.
    pub fn close(&mut self, origin: Origin) {
        if origin != self.own && !self.is_busy() {
            self.logs.close(origin, self.wall);
        }
    }

    /// Prunes the empty logs that have been empty for long enough, and the earliest of those beyond the
    /// limit, but none while the own log is outdated. Forgets the earliest pruned origins beyond their
    /// limit. Returns how many logs it has pruned.
    pub fn prune(&mut self, limits: PruneLimits) -> usize {
        if self.is_busy() {
            return 0;
        }
        let pruned = if self.is_outdated() {
            0
        } else {
            self.prune_empty_logs(limits)
        };
        if self.pruned_origins.limit(limits.pruned_origins, limits.now) {
            self.begin_epoch();
        }
        self.trim_contexts(&mut self.budget());
        pruned
    }

    fn prune_empty_logs(&mut self, limits: PruneLimits) -> usize {
        let due = self.wall.as_millis().checked_sub(millis(limits.after));
        let (empty, max) = (self.logs.empty(), limits.empty_logs);
        let beyond = if self.has_more_empty_logs_than(max) {
            empty.saturating_sub(max)
        } else {
            0
        };
        let mut logs: Vec<(Origin, UnixTime)> = self
            .logs
            .iter()
            .filter_map(|log| Some((log.origin, log.empty_since?)))
            .collect();
        debug_assert_eq!(logs.len(), empty, "every empty log is counted");
        logs.sort_unstable_by_key(|(origin, _)| (origin.generation, origin.id));
        let is_due = |since: UnixTime| due.is_some_and(|due| since.as_millis() <= due);
        let pruned: Vec<Origin> = logs
            .iter()
            .enumerate()
            .filter(|(n, (_, since))| *n < beyond || is_due(*since))
            .map(|(_, (origin, _))| *origin)
            .collect();
        let count = pruned.len();
        if count > 0 {
            for origin in pruned {
                self.prune_log(origin);
            }
            self.write_prune_marker();
        }
        count
    }

    /// Whether there are so many more empty logs than `max` that it is time to prune some.
    pub(crate) const fn has_more_empty_logs_than(&self, max: usize) -> bool {
        is_crowded(self.logs.empty(), max)
    }

    /// Whether there are so many more pruned origins than `max` that it is time to forget some.
    #[must_use]
    pub fn has_more_pruned_origins_than(&self, max: usize) -> bool {
        self.pruned_origins.has_more_than(max)
    }

    /// Takes a log that holds nothing out of the vector, and remembers its frontier.
    pub(super) fn prune_log(&mut self, origin: Origin) {
        self.pruned_origins.insert(origin, self.frontier(origin));
        self.remove_log(origin);
    }

    /// Writes a prune marker: a version of the own log that holds nothing and is below the floor. A
    /// replica that does not know it is told the live set. A replica that claims it has dropped what the
    /// live set does not list.
    pub(super) fn write_prune_marker(&mut self) {
        let version = self.known(self.own).saturating_add(1);
        let Some(log) = self.open(self.own) else {
            debug_assert!(false, "there is room for the own log");
            return;
        };
        self.raise(log, version);
        self.note_collected(log, version);
        // A pushed run across the marker would claim it without the live set.
        self.drop_unpushed();
        self.owes_marker = false;
    }

    /// Takes a log out of the vector, all of whose writes have been dropped.
    pub(super) fn remove_log(&mut self, origin: Origin) {
        let Some(log) = self.logs.remove(origin) else {
            debug_assert!(false, "a log is removed once");
            return;
        };
        if origin == self.own {
            // A merge frees these writes later, when they no longer count as the own log's.
            self.drop_unpushed();
        }
        self.apply_order.vacate(log.position);
        self.begin_epoch();
        self.pruned_since_trim = self.pruned_since_trim.saturating_add(1);
        if self.pruned_since_trim >= TRIM {
            self.pruned_since_trim = 0;
            self.trim_from = Some(0);
        }
    }

    /// Continues to remove the dots of refused origins from all contexts.
    pub(super) fn trim_contexts(&mut self, budget: &mut Budget) {
        while budget.is_left()
            && let Some(slot) = self.trim_from
        {
            budget.spend(LOOKUP);
            self.trim_from = slot.checked_add(1).filter(|next| *next < self.slab.end());
            let Some(held) = self.slab.get(slot) else {
                continue;
            };
            let write = held.write();
            let context = CausalContext(write.context);
            if !context.into_iter().any(|(origin, _)| self.refuses(origin)) {
                continue;
            }
            let dots: DotList = context
                .into_iter()
                .filter(|(origin, _)| !self.refuses(*origin))
                .collect();
            let context = CausalContext::encode(&dots);
            let bytes = Write {
                context: &context,
                ..write
            }
            .encode();
            budget.spend(write_cost(bytes.len()));
            self.rewrite(slot, bytes);
        }
    }
}
