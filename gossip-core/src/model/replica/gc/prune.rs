//! The end of a log's lifecycle: closed, empty, pruned and finally forgotten.
//!
//! [`pruned_origins`](super::pruned_origins) explains why this needs prune markers.

use alloc::vec::Vec;
use core::time::Duration;

use super::pruned_origins::exceeds_with_slack;
use crate::base::hlc::Stamp;
use crate::base::origin::Origin;
use crate::base::time::{UnixTime, millis};
use crate::model::replica::budget::{Budget, LOOKUP_COST, write_cost};
use crate::model::replica::map::Map;
use crate::model::replica::write::{CausalContext, DotList, Write};

/// Retention limits for the logs of departed writers, and for the records that remain once those
/// logs are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PruneLimits {
    /// How long an empty log stays in the version vector. It may stay a sixteenth longer.
    pub after: Duration,
    /// The maximum number of empty logs.
    pub empty_logs: usize,
    /// The maximum number of removed logs that are remembered.
    pub pruned_origins: usize,
    /// The current time. The generation up to which unknown writers are rejected always stays
    /// before it.
    pub now: Stamp,
}

impl Map {
    /// Records that a writer has stopped writing. If its log holds no writes, the retention period
    /// before the log's removal starts.
    pub fn close(&mut self, origin: Origin) {
        // A log without versions is being fetched again (rule M28d).
        if origin != self.own && !self.is_busy() && self.frontier(origin) > 0 {
            self.logs.close(origin, self.wall);
        }
    }

    /// The writers after `after` that have logs, each with whether [closing](Self::close) its log
    /// would have an effect.
    pub(crate) fn closable_after(
        &self,
        after: Option<Origin>,
    ) -> impl Iterator<Item = (Origin, bool)> {
        let logs = self.logs.after(after);
        logs.map(|log| (log.origin, log.held == 0 && log.empty_since().is_none()))
    }

    /// Removes the empty logs that are due and the oldest of those beyond the limit, unless peers
    /// would reject this replica's own log. Forgets the oldest records of removed logs beyond their
    /// limit. Returns the number of logs removed.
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
            self.invalidate_earlier_states();
        }
        self.trim_contexts(&mut self.budget());
        pruned
    }

    fn prune_empty_logs(&mut self, limits: PruneLimits) -> usize {
        let due = self.wall.as_millis().checked_sub(millis(limits.after));
        let (empty, max) = (self.logs.empty(), limits.empty_logs);
        let excess = if self.has_more_empty_logs_than(max) {
            empty.saturating_sub(max)
        } else {
            0
        };
        let mut logs: Vec<(Origin, UnixTime)> = self
            .logs
            .iter()
            .filter_map(|log| Some((log.origin, log.empty_since()?)))
            .collect();
        debug_assert_eq!(logs.len(), empty, "every empty log is counted");
        // Every prune sends a live set to each member, so wait until a batch is due.
        let slack = millis(limits.after).div_euclid(16);
        let overdue = due.and_then(|due| due.checked_sub(slack));
        if excess == 0 && (logs.iter()).all(|(_, since)| Some(since.as_millis()) > overdue) {
            return 0;
        }
        logs.sort_unstable_by_key(|(origin, _)| (origin.generation, origin.id));
        let is_due = |since: UnixTime| due.is_some_and(|due| since.as_millis() <= due);
        let pruned: Vec<Origin> = logs
            .iter()
            .enumerate()
            .filter(|(n, (_, since))| *n < excess || is_due(*since))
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

    /// Whether the empty logs exceed `max` by enough to prune some.
    pub(crate) const fn has_more_empty_logs_than(&self, max: usize) -> bool {
        exceeds_with_slack(self.logs.empty(), max)
    }

    /// Whether the records of removed logs exceed `max` by enough to forget some.
    #[must_use]
    pub(crate) fn has_more_pruned_origins_than(&self, max: usize) -> bool {
        self.pruned_origins.has_more_than(max)
    }

    /// Removes a log without writes, and remembers only its last version.
    pub(in crate::model::replica) fn prune_log(&mut self, origin: Origin) {
        self.pruned_origins.insert(origin, self.frontier(origin));
        self.remove_log(origin);
    }

    /// Writes a prune marker: an empty version of this replica's own log, which raises that log's
    /// GC watermark. A replica that lacks the marker is sent the list of live versions, so one that
    /// has it has dropped every unlisted write.
    pub(in crate::model::replica) fn write_prune_marker(&mut self) {
        let version = self.known(self.own).saturating_add(1);
        let Some(log) = self.open(self.own) else {
            debug_assert!(false, "there is room for the own log");
            return;
        };
        self.raise(log, version);
        self.record_collected(log, version);
        // A pushed batch that spans the marker would deliver it without the live set.
        self.drop_unpushed();
        self.pruned_origins.set_owes_marker(false);
    }

    /// Removes a log whose writes have all been dropped.
    pub(in crate::model::replica) fn remove_log(&mut self, origin: Origin) {
        let Some(log) = self.logs.remove(origin) else {
            debug_assert!(false, "a log is removed once");
            return;
        };
        if origin == self.own {
            // A merge frees these writes later, when they no longer count as the own log's.
            self.drop_unpushed();
        }
        self.on_log_removed(origin);
        self.apply_order.vacate(log.position);
        self.invalidate_earlier_states();
        self.trim.on_log_removed();
    }

    /// Continues the pass that strips forgotten writers from the causal contexts of all writes.
    pub(in crate::model::replica) fn trim_contexts(&mut self, budget: &mut Budget) {
        while budget.has_remaining()
            && let Some(slot) = self.trim.next_slot(self.writes.end())
        {
            budget.spend(LOOKUP_COST);
            let Some(held) = self.writes.get(slot) else {
                continue;
            };
            let write = held.write();
            let context = CausalContext(write.context);
            if !context
                .into_iter()
                .any(|(origin, _)| self.rejects_origin(origin))
            {
                continue;
            }
            let dots: DotList = context
                .into_iter()
                .filter(|(origin, _)| !self.rejects_origin(*origin))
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
