//! Checks that a settled cluster frees expired values, and keeps each key small.

use std::collections::BTreeSet;

use gossip_core::Command;
use gossip_core::replica::{Origin, Write};

use super::history::Effect;
use super::reads::content_of;
use super::run::Run;
use super::{Checked, fail};
use crate::map::Flaw;

/// The time within which an expired value is erased and collected, in milliseconds.
const MAX_RETENTION: u64 = 3_600_000;

/// The intervals that a node may take for that after a partition or a start.
const COLLECTION_INTERVALS: u64 = 150;

/// The milliseconds for which a node without peers must run before it trusts its clock (rule M4a).
const LONE_CLOCK_WAIT: u64 = 20 * 60_000;

/// The intervals within which counters are folded, including the wait for returning members.
const FOLD_INTERVALS: u64 = 800;

/// For each distinct expiry: seven subtotals that wait for a fold, the fold, and two anchors.
const WRITES_PER_EXPIRY: usize = 10;

/// A subtotal, a delete and a reminder.
const WRITES_PER_HOST: usize = 3;

const BYTES_PER_WRITE: usize = 96;

/// For the receipts of each process that has ever counted.
const BYTES_PER_PROCESS: usize = 64;

fn expiry_of(write: &Write<'_>) -> Option<u64> {
    let ttl = write.lifetime.filter(|_| !write.is_reset())?;
    write.stamp.time().as_millis().checked_add(ttl)
}

impl Run<'_> {
    pub(super) fn check_retention(&mut self) -> Checked {
        self.end_waits_for_lost_keys()?;
        let due = self.earliest_clock() - MAX_RETENTION;
        let is_alone = |at: &usize| self.cluster.node(*at).metrics().live == 1;
        let mut intervals = COLLECTION_INTERVALS;
        if self.running().iter().any(is_alone) {
            intervals += LONE_CLOCK_WAIT / self.script.interval;
        }
        self.eventually(intervals, |run| {
            run.running().into_iter().try_for_each(|at| {
                let mut held = run.cluster.node(at).map().held();
                let overdue = held.find(|(_, it)| expiry_of(it).is_some_and(|it| it <= due));
                let Some((_, write)) = overdue else {
                    return Ok(());
                };
                let name = write.key_text();
                let writes = run.describe_writes(at, name);
                let detail = format!("n{at} holds {name} over an hour after its expiry\n{writes}");
                fail(Flaw::Oversized, detail)
            })
        })
    }

    /// Does what an operator must if all holders of some key have lost it.
    fn end_waits_for_lost_keys(&mut self) -> Checked {
        for at in self.running() {
            self.await_sync(at)?;
            if !self.cluster.node(at).is_map_synced() {
                let _ = self.ask(at, Command::MarkSynced)?;
            }
        }
        Ok(())
    }

    pub(super) fn check_final_keys(&mut self) -> Checked {
        self.eventually(FOLD_INTERVALS, |run| {
            let running = run.running();
            for name in run.keys.keys() {
                (running.iter()).try_for_each(|at| run.check_size(*at, name))?;
                let text = |at: usize| content_of(run.cluster.node(at), name).text;
                if running.iter().any(|at| text(*at) != text(running[0])) {
                    return fail(Flaw::Diverged, format!("the nodes disagree on {name}"));
                }
            }
            Ok(())
        })
    }

    fn eventually(&mut self, intervals: u64, check: impl Fn(&Self) -> Checked) -> Checked {
        self.wait(intervals, 1, |run| check(run).is_ok())?;
        check(self)
    }

    fn check_size(&self, at: usize, name: &str) -> Checked {
        let clock = self.earliest_clock();
        let (view, history) = (self.view(at, name), &self.keys[name]);
        let processes = |set| -> BTreeSet<Origin> {
            let counts = history.select(set, |it| matches!(it.effect, Effect::Count { .. }));
            (history.iter(counts).map(|(_, it)| it.written.process)).collect()
        };
        // A process keeps its own write if a delete has cut its share, or an import has removed it.
        let kept = processes(view.readable_increments(clock));
        let mut unfolded = processes(history.removed_by(history.imports));
        unfolded.extend(processes(view.removed).intersection(&kept));
        let expiries: BTreeSet<_> = view.readable_shares(clock).map(|it| it.expiry).collect();
        let max_writes = WRITES_PER_EXPIRY * expiries.len()
            + WRITES_PER_HOST * self.script.hosts.len()
            + unfolded.len();
        let max_bytes =
            BYTES_PER_WRITE * max_writes + BYTES_PER_PROCESS * processes(history.all()).len();

        let sizes: Vec<usize> = (self.cluster.node(at).map().held())
            .filter(|(_, it)| it.key == name.as_bytes())
            .filter(|(_, it)| expiry_of(it).is_none_or(|expiry| expiry > clock))
            .map(|(_, it)| it.encode().len())
            .collect();
        let (writes, bytes) = (sizes.len(), sizes.iter().sum::<usize>());
        if writes <= max_writes && bytes <= max_bytes {
            return Ok(());
        }
        let detail = format!(
            "n{at} holds {writes} writes of {name} in {bytes} bytes, but the bounds are \
             {max_writes} and {max_bytes}\n{}",
            self.describe_writes(at, name),
        );
        fail(Flaw::Oversized, detail)
    }
}
