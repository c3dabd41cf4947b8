//! Deltas that end at an earlier state of their sender (rule M6e), and what it knew in that state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use gossip_core::replica::{ChunkEnd, ChunkHead, ChunkOutcome, Origin, read_chunk};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Datagram, Replica};
use crate::map::truth::Knowledge;
use crate::map::{Flaw, Missing, Replicas, Schedule};

/// How often schedules with checkpoints have reached each case.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CheckpointCoverage {
    /// Merged deltas that ended at a checkpoint.
    pub steps: u64,
    /// Those of them that had a live set.
    pub steps_with_live_sets: u64,
    /// Steps that were sent while the journal held writes that compaction had moved.
    pub steps_after_compaction: u64,
    /// How often checkpoints were evicted.
    pub evictions: u64,
    /// Deltas that began at an earlier state and continued from a later one.
    pub fallbacks: u64,
}

impl CheckpointCoverage {
    /// Runs a schedule and adds its counts. Returns the failure, if any.
    pub fn play(&mut self, schedule: &Schedule) -> Option<Flaw> {
        let mut world = Replicas::new(schedule, Missing::Nothing);
        let coverage = world.checkpoints.clone().unwrap_or_default();
        coverage.replace(*self);
        let flaw = world.play();
        *self = coverage.take();
        flaw
    }
}

/// What a replica knew at earlier positions of its apply order.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlierStates {
    at_checkpoints: BTreeMap<u64, Rc<Knowledge>>,
    /// Any chunk may start a snapshot.
    at_chunks: BTreeMap<u64, Rc<Knowledge>>,
    /// The position that each session's last chunk reflected, unless that was the current one.
    sessions: BTreeMap<(Origin, u32), u64>,
    policy: Option<Box<StepPolicy>>,
}

#[derive(Clone, Debug)]
struct StepPolicy {
    rng: ChaCha8Rng,
    spacing: usize,
    coverage: Rc<RefCell<CheckpointCoverage>>,
}

impl Datagram {
    pub(super) fn ends_step(&self) -> bool {
        matches!(self, Self::Chunk(bytes, _)
            if read_chunk(bytes).is_some_and(|(head, _)| head.end == ChunkEnd::Step))
    }
}

impl Replica {
    pub(in crate::map) fn enable_checkpoints(
        &mut self,
        seed: u64,
        coverage: &Rc<RefCell<CheckpointCoverage>>,
    ) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // The initial sync accepts no steps.
        self.map.set_basis();
        self.map.limit_gaps(rng.random_range(0..3));
        self.earlier.policy = Some(Box::new(StepPolicy {
            spacing: rng.random_range(1..40),
            coverage: Rc::clone(coverage),
            rng,
        }));
    }

    /// Takes a checkpoint, and sometimes evicts old ones. Call this between two operations.
    pub(super) fn checkpoint(&mut self) {
        let Some(policy) = &mut self.earlier.policy else {
            return;
        };
        let before = self.map.journal_usage().checkpoints;
        (self.serving).checkpoint(&mut self.map, policy.spacing, usize::MAX);
        let usage = self.map.journal_usage();
        if usage.checkpoints > before {
            (self.earlier.at_checkpoints)
                .insert(self.map.latest_position(), Rc::clone(&self.known));
        }
        if policy.rng.random_bool(0.05) {
            let max_bytes = policy.rng.random_range(0..=usage.bytes);
            (self.serving).checkpoint(&mut self.map, policy.spacing, max_bytes);
            let has_evicted = self.map.journal_usage().checkpoints < usage.checkpoints;
            policy.coverage.borrow_mut().evictions += u64::from(has_evicted);
        }
        if policy.rng.random_bool(0.1) {
            // Idle sessions lose their snapshots.
            (0..policy.rng.random_range(0..64)).for_each(|_| self.serving.on_round());
        }
    }

    /// Usually allows a session a small step. Returns whether it has.
    pub(super) fn draw_step(&mut self, session: (Origin, u32)) -> bool {
        let Some(policy) = &mut self.earlier.policy else {
            return false;
        };
        let is_allowed = policy.rng.random_bool(0.8);
        if is_allowed {
            (self.serving).allow_step(session, 1 << policy.rng.random_range(0..10));
        }
        is_allowed
    }

    /// What the replica knew in the state that its latest chunk reflects.
    pub(super) fn knowledge_of(&mut self, chunk: &[u8]) -> Rc<Knowledge> {
        let Some((head, _)) = read_chunk(chunk) else {
            return Rc::default();
        };
        let (earlier, session) = (&mut self.earlier, (head.receiver, head.session));
        let previous = if head.as_of == self.map.latest_position() {
            earlier.at_chunks.insert(head.as_of, Rc::clone(&self.known));
            earlier.sessions.remove(&session)
        } else {
            earlier.sessions.insert(session, head.as_of)
        };
        if let Some(policy) = &earlier.policy {
            let mut coverage = policy.coverage.borrow_mut();
            let is_later = previous.is_some_and(|it| it < head.as_of);
            coverage.fallbacks += u64::from(is_later && !head.after.is_beginning());
            let has_moved = self.map.journal_usage().moved_writes > 0;
            coverage.steps_after_compaction += u64::from(has_moved && head.end == ChunkEnd::Step);
        }
        let (at_chunk, at_checkpoint) = (
            earlier.at_chunks.get(&head.as_of),
            earlier.at_checkpoints.get(&head.as_of),
        );
        let known = match head.end {
            ChunkEnd::Step => at_checkpoint,
            ChunkEnd::Complete | ChunkEnd::Synced => at_chunk,
            ChunkEnd::More | ChunkEnd::Pause => at_chunk.or(at_checkpoint),
        };
        assert!(known.is_some(), "a chunk reflects a state of its sender");
        known.cloned().unwrap_or_default()
    }

    pub(super) fn count_step(&self, head: &ChunkHead, outcome: ChunkOutcome) {
        if let Some(policy) = &self.earlier.policy
            && head.end == ChunkEnd::Step
            && matches!(
                outcome,
                ChunkOutcome::Applied { .. } | ChunkOutcome::Merging
            )
        {
            let mut coverage = policy.coverage.borrow_mut();
            coverage.steps += 1;
            coverage.steps_with_live_sets += u64::from(head.upto.live_set > 0);
        }
    }
}
