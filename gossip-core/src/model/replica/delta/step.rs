//! Choosing the checkpoint at which a delta of limited size ends (rule M6e).
//!
//! Every checkpoint is a state that the sender has had, so any choice is safe.

use alloc::vec;

use super::snapshot::StreamEntry;
use super::version_vector::VersionVector;
use crate::model::replica::budget::DEFAULT_STEP_BUDGET;
use crate::model::replica::map::Map;
use crate::model::replica::storage::journal::{Checkpoint, Former};

/// How many times sooner the current state must let a peer catch up, to be worth a long transfer
/// during which it shows nothing new.
const MIN_SPEEDUP: f64 = 2.5;

/// What a peer's link has carried, which limits its next delta.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepLimit {
    pub(crate) max_bytes: usize,
    /// How far the sender has advanced per unit that the peer has. Above 1, the peer's lag grows.
    /// It is 0 until it has been measured.
    pub(crate) load: f64,
}

impl StepLimit {
    /// Whether a peer should skip to the current state, if this share of its next step is still
    /// live. The rest are replaced values, which only steps replay.
    ///
    /// Steps catch up in a time proportional to `1 / (1 - load)`, and never at a load of 1. The
    /// current state scales both the backlog and the load by the live share. If even that load
    /// exceeds the link, only steps show any progress.
    fn should_skip(self, live_share: f64) -> bool {
        // Whatever the load, a step that is mostly replaced is not worth its bytes.
        let load = self.load.min(MIN_SPEEDUP);
        let spare_with_steps = (1.0 - load).max(0.0);
        1.0 - live_share * load > MIN_SPEEDUP * live_share * spare_with_steps
    }
}

/// The part of the apply order that a delta covers.
pub(super) struct Step {
    /// The peer knows all entries up to this position.
    pub(super) start: u64,
    pub(super) end: Checkpoint,
}

/// About the size of a write in a chunk, in which it follows its writer and three numbers.
const fn encoded_size(bytes: usize) -> usize {
    bytes.saturating_add(20)
}

impl Map {
    /// A position in the apply order before the first entry that a peer does not know.
    pub(super) fn start_for(&self, peer: &VersionVector) -> u64 {
        let starts = (self.ahead_of(peer)).map(|(log, known)| log.applied_after(known));
        starts.min().unwrap_or_else(|| self.apply_order.latest())
    }

    /// The longest step of at most `step.max_bytes` that ends after the position `after`, or else the
    /// shortest. `None` if the current state is at most twice as far, if it is the
    /// [better end](StepLimit::should_skip), or if there is no checkpoint.
    /// O(checkpoints + the journal since the peer fell behind).
    pub(super) fn next_step(
        &self,
        peer: &VersionVector,
        after: u64,
        step: StepLimit,
    ) -> Option<Step> {
        let checkpoints = self.journal.checkpoints();
        let index_at = |position| checkpoints.partition_point(|it| it.position < position);
        let start = self.start_for(peer);
        // What was recorded before a checkpoint concerns only positions up to it.
        let recorded = checkpoints.get(index_at(start).saturating_sub(1))?.recorded;
        let journal = self.journal.after(recorded)?;

        let unknown_frontiers = journal.clone().filter_map(|(position, former)| {
            matches!(former, Former::Frontier(it) if it.frontier > peer.frontier(it.origin))
                .then_some(*position)
        });
        let current = self.ahead_of(peer).map(|(log, _)| log.position);
        let first_unknown = index_at(unknown_frontiers.chain(current).min()?);
        let last_known = (first_unknown.checked_sub(1)).and_then(|at| checkpoints.get(at));
        let start = start.max(last_known.map_or(0, |it| it.position));

        // The bytes that enter and leave the delta at each checkpoint. The last stands for now.
        let mut changes = vec![(0_usize, 0_usize); checkpoints.len().saturating_add(1)];
        // The checkpoints that contain each replaced write, and its size.
        let mut replaced = vec![];
        for ((position, former), count) in journal.zip(recorded..=u64::MAX) {
            let (origin, version, bytes) = match former {
                Former::Dropped(origin, version, bytes) => (origin, version, bytes.len()),
                // The slot may hold another write by now, which serves as an estimate.
                Former::Moved(origin, version, slot) => (
                    origin,
                    version,
                    self.writes.get(*slot).map_or(0, |it| it.bytes.len()),
                ),
                Former::Frontier(_) => continue,
            };
            if *position > start && *version > peer.frontier(*origin) {
                let (entering, _) = changes.get_mut(index_at(*position))?;
                *entering = entering.saturating_add(encoded_size(bytes));
                let gone_at = checkpoints.partition_point(|it| it.recorded <= count);
                let (_, leaving) = changes.get_mut(gone_at)?;
                *leaving = leaving.saturating_add(encoded_size(bytes));
                if matches!(former, Former::Dropped(..)) {
                    replaced.push((index_at(*position)..gone_at, encoded_size(bytes)));
                }
            }
        }
        let (mut scanned, mut writes) = (start, 0_usize);
        // Gaps cost far less to pass than writes.
        let order = self.apply_order.after(start).take(8 * DEFAULT_STEP_BUDGET);
        for (position, applied) in order {
            writes = writes.saturating_add(applied.is_some().into());
            if writes > DEFAULT_STEP_BUDGET {
                break;
            }
            scanned = position;
            let entry = applied.and_then(|it| StreamEntry::of(self, peer, it));
            if let Some(StreamEntry::Write(_, bytes)) = entry {
                let (entering, _) = changes.get_mut(index_at(position))?;
                *entering = entering.saturating_add(encoded_size(bytes.len()));
            }
        }

        let (mut size, mut limit, mut end) = (0_usize, step.max_bytes, None);
        for (at, (entering, leaving)) in changes.into_iter().enumerate() {
            size = size.saturating_add(entering).saturating_sub(leaving);
            let is_usable = |it: &&Checkpoint| after < it.position && it.position <= scanned;
            let checkpoint = checkpoints.get(at).filter(is_usable);
            if at >= first_unknown && checkpoint.is_some() && (end.is_none() || size <= limit) {
                (limit, end) = (limit.max(size), checkpoint.map(|it| (*it, at, size)));
            }
        }
        let is_near = scanned >= self.apply_order.latest() && size <= limit.saturating_mul(2);
        let (end, at, step_bytes) = end.filter(|_| !is_near)?;
        let replaced = replaced
            .iter()
            .filter(|(checkpoints, _)| checkpoints.contains(&at));
        let replaced: usize = replaced.map(|(_, bytes)| bytes).sum();
        let [replaced, all] = [replaced, step_bytes.max(1)]
            .map(|bytes| f64::from(u32::try_from(bytes).unwrap_or(u32::MAX)));
        (!step.should_skip(1.0 - replaced / all)).then_some(Step { start, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_skipped_if_only_that_bounds_the_lag_or_it_saves_most_of_the_time() {
        for (load, live_share, skips) in [
            (0.0, 0.3, true),
            (0.0, 0.5, false),
            (0.9, 1.0, false),
            (1.05, 0.9, true),
            (1.6, 0.44, true),
            (3.0, 0.44, false),
            (1.5, 1.0, false),
            (100.0, 0.3, true),
        ] {
            let limit = StepLimit { max_bytes: 0, load };
            assert_eq!(limit.should_skip(live_share), skips, "{load}, {live_share}");
        }
    }
}
