//! Failure detection: what this node hears of other members, what it votes, and which members it
//! holds down.
//!
//! [`Failure`] is the machine. It owns all that this node knows of silent and live members:
//!
//! - An [observation](observation) of each ring neighbour turns heartbeats into suspicion, with the
//!   arithmetic of the [detector].
//! - A node that finds a neighbour silent publishes a vote against it: its [own votes](own_votes).
//!   The [votes] are those that other members have published.
//! - [Probes](probes) ask a member directly where a doubt remains.
//! - The [verdict] is a pure function of these facts and of the ring. [Verdicts](verdicts) acts on
//!   it.
//!
//! # Invariants
//!
//! - Observations are sorted by id, and there is at most one for each member.
//! - A member goes down by a verdict alone. It comes back by news of its own, or because a voter
//!   has changed its mind. A voter that disappears revives nobody.
//! - A node sends heartbeats to its neighbours, and for a while to former neighbours. No member is
//!   both.

mod detector;
mod doubts;
mod heartbeats;
pub(crate) mod introductions;
mod loss;
mod observation;
pub(crate) mod own_votes;
mod phi;
mod probes;
mod verdict;
mod verdicts;
pub(crate) mod votes;
mod window;

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use crate::config::Config;
use crate::context::Context;
use crate::identity::NodeId;
use crate::state::attribute::MAX_VOTES;
use crate::time::Instant;
use detector::Detector;
use introductions::Introductions;
use loss::{Answers, Loss};
pub use observation::Heartbeats;
use observation::{Observation, find, position, silent};
use probes::Probes;
use votes::Votes;

/// Intervals after which the replacements of a fallen observer count in its stead: by then they
/// have had the time to find the subject silent themselves.
const SETTLING_INTERVALS: u32 = 12;

/// Intervals after which a member that came up again counts as steady.
const STEADY_INTERVALS: u32 = 300;

/// The most members that a node observes, members that are down included. Neighbours are observed
/// in any case. A node may need one place in its list of votes for each.
const MAX_OBSERVED: usize = MAX_VOTES;

/// The failure detector of a node. See the [module](self).
#[derive(Debug)]
pub(crate) struct Failure {
    detector: Detector,
    /// The ring neighbours, sorted by id. This node sends them heartbeats.
    neighbours: Vec<NodeId>,
    /// Members that were neighbours a moment ago, each with the time until which it gets
    /// heartbeats.
    former_neighbours: Vec<(NodeId, Instant)>,
    /// When the neighbours were last others than before.
    neighbours_since: Instant,
    /// Sorted by id.
    observations: Vec<Observation>,
    /// How many heartbeats this node has sent to each neighbour.
    beats: u64,
    loss: Loss,
    answers: Answers,
    votes: Votes,
    probes: Probes,
    /// Until when the own list waits for further votes to come or go.
    waits_until: Option<Instant>,
    /// Members that may come back, if they are down: there has been news of them since the last
    /// verdicts.
    revivable: SmallVec<[NodeId; 8]>,
    /// The verdicts are not drawn again before this moment.
    next_verdicts: Instant,
    /// Whether all other members are down.
    isolated: bool,
    introductions: Introductions,
}

/// What a message says of whether its sender hears this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// It hears this node.
    Hearing,
    /// It answers a ping, so it hears this node. It may not know yet that it is heard.
    Answer,
    /// It pings because this node has sent something.
    PingInTurn,
    /// It asks whether this node lives, and gets an answer.
    Question,
    /// It sends, and that is all.
    Sending,
}

impl Failure {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            detector: Detector::new(
                config.phi_model,
                config.window,
                config.phi_suspect,
                config.phi_convict,
                config.interval,
                config.min_deviation,
                config.acceptable_pause,
            ),
            neighbours: Vec::new(),
            former_neighbours: Vec::new(),
            neighbours_since: Instant::ORIGIN,
            observations: Vec::new(),
            beats: 0,
            loss: Loss::default(),
            answers: Answers::default(),
            votes: Votes::default(),
            probes: Probes::default(),
            waits_until: None,
            revivable: SmallVec::new(),
            next_verdicts: Instant::ORIGIN,
            isolated: false,
            introductions: Introductions::default(),
        }
    }

    /// How many heartbeats this node has sent to each neighbour.
    pub(crate) const fn beats(&self) -> u64 {
        self.beats
    }

    /// The votes that this node and others have published.
    pub(crate) const fn votes(&self) -> &Votes {
        &self.votes
    }

    /// Passes over the votes that count by now. Returns when the next one begins to count.
    pub(crate) fn pass_counting_votes(&mut self, now: Instant) -> Option<Instant> {
        self.votes.pass_counting(now)
    }

    /// What this node observes of a member.
    pub(crate) fn observation(&self, id: NodeId) -> Option<&Observation> {
        find(&self.observations, id)
    }

    fn observation_mut(&mut self, id: NodeId) -> Option<&mut Observation> {
        let at = position(&self.observations, id).ok()?;
        self.observations.get_mut(at)
    }

    /// The phi of a member now, if this node observes it.
    pub(crate) fn phi(&self, now: Instant, id: NodeId) -> Option<f64> {
        Some(self.observation(id)?.phi(&self.detector, now))
    }

    /// What is measured of the heartbeats of a member, if this node observes it.
    pub(crate) fn heartbeats(&self, now: Instant, id: NodeId) -> Option<Heartbeats> {
        Some(self.observation(id)?.heartbeats(&self.detector, now))
    }

    /// Whether this node observes a member and finds it silent.
    pub(crate) fn observes_silence(&self, id: NodeId) -> bool {
        self.observation(id).is_some_and(Observation::is_silent)
    }

    /// The live members that this node observes and finds silent.
    pub(crate) fn silent_but_live(&self, context: &Context) -> Vec<NodeId> {
        let is_live = |id: &NodeId| context.table.is_live(*id);
        silent(&self.observations).filter(is_live).collect()
    }

    /// Whether all other members are down in this node's view.
    pub(crate) const fn is_isolated(&self) -> bool {
        self.isolated
    }

    /// How many valid votes stand against a member, this node's own included.
    fn count_votes(&self, context: &Context, id: NodeId) -> usize {
        let others = self.votes.valid_against(context.table.get(id), context.now);
        let own = usize::from(self.observes_silence(id));
        others.count().saturating_add(own)
    }

    /// Gives back the room to grow. A split leaves room for thousands of votes.
    pub(crate) fn trim(&mut self) {
        self.former_neighbours.shrink_to_fit();
        self.observations.shrink_to_fit();
        self.votes.trim();
        self.probes.trim();
    }

    /// How many heartbeats this node sends in an interval.
    pub(crate) const fn neighbours(&self) -> usize {
        self.neighbours.len()
    }

    /// This process has stood still for `gap`, which was not the silence of its neighbours.
    pub(crate) fn on_pause(&mut self, context: &mut Context, gap: Duration) {
        context.stale.deadlines = true;
        self.distrust_what_waited(context, gap);
        for observation in &mut self.observations {
            let interval = context.config.interval;
            observation.skip_sample(context.now, interval);
            // Nobody is taken down too early who is down already. Its silence goes on, so that a node that stands still
            // again and again comes to vote, too.
            if !context.table.is_down(observation.id) {
                observation.begin_silence_anew(context.now, gap, interval);
            }
            if !observation.is_silent() && observation.end_suspicion() {
                context.tell_cleared(observation.id);
            }
        }
    }
}

#[cfg(test)]
mod tests;
