//! Asks the voters for their clocks after a start or a clock step, if a sample differs (rule M4).
//!
//! The rounds alone take several seconds to bring the samples of a majority.

use super::samples::MAX_CLOCK_SAMPLES;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::Env;

/// How long an inquiry lasts at most. Voters may be dead, or agree and therefore not respond.
const INQUIRY_INTERVALS: u32 = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// No sample has differed from the local clock.
    #[default]
    Unneeded,
    /// A sample has differed, but no voter is needed at the moment.
    Open,
    Waiting,
    Over,
}

/// The one inquiry of a process, or since its clock last stepped.
#[derive(Debug, Default)]
pub(super) struct Inquiry {
    phase: Phase,
    /// `None` until the first voter is asked.
    deadline: Option<Instant>,
    /// The voters that are not asked again before `repeat_at`.
    asked: heapless::Vec<NodeId, MAX_CLOCK_SAMPLES>,
    repeat_at: Instant,
}

impl Inquiry {
    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting)
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Waiting)
    }

    pub(super) fn is_overdue(&self, env: &Env) -> bool {
        self.deadline.is_some_and(|at| at <= env.now)
    }

    pub(super) const fn on_differing_sample(&mut self) {
        if matches!(self.phase, Phase::Unneeded) {
            self.phase = Phase::Open;
        }
    }

    pub(super) fn on_step(&mut self) {
        *self = Self {
            phase: Phase::Open,
            ..Self::default()
        };
    }

    pub(super) const fn end(&mut self) {
        self.phase = Phase::Over;
    }

    /// Stops waiting until a voter is asked again.
    pub(super) const fn suspend(&mut self) {
        self.phase = Phase::Open;
    }

    /// Begins or continues to wait. Returns whether to ask this voter now.
    pub(super) fn asks(&mut self, env: &Env, voter: NodeId) -> bool {
        self.phase = Phase::Waiting;
        self.deadline
            .get_or_insert_with(|| env.in_intervals(INQUIRY_INTERVALS));
        if self.repeat_at <= env.now {
            self.repeat_at = env.in_intervals(1);
            self.asked.clear();
        }
        !self.asked.contains(&voter) && self.asked.push(voter).is_ok()
    }
}
