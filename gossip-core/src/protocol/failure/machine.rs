//! The failure detector's state and its views. The sibling modules implement its inputs.

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use super::congestion::Congestion;
use super::detector::Detector;
use super::loss::Loss;
use super::observation::statistics::Heartbeats;
use super::observation::{Observation, find, position, silent};
use super::probing::Probing;
use super::stall_state::Stalls;
use super::timing::max_gap;
use super::up_checks::UpReports;
use super::votes::{Renewal, Votes};
use crate::api::config::Config;
use crate::base::compact;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members};
use crate::model::member_log::attribute::MAX_VOTES;
use crate::model::membership::{MemberState, Record};
use crate::protocol::member_events::ReportedGenerations;

/// The number of intervals without suspicion after which a neighbour has stayed in contact (rule
/// F19a).
const CONTACT_INTERVALS: u32 = 12;

/// The maximum number of observed members, including down ones, since each may need a slot in the
/// vote list. Neighbours are observed regardless.
pub(super) const MAX_OBSERVED: usize = MAX_VOTES;

/// The failure detector of a node. See the [module](super).
#[derive(Debug)]
pub(crate) struct Failure {
    pub(super) detector: Detector,
    /// The ring neighbours, sorted by id. This node sends them heartbeats.
    pub(super) neighbours: Vec<NodeId>,
    /// Recent former neighbours, each with the time until which it gets heartbeats.
    pub(super) former_neighbours: Vec<(NodeId, Instant)>,
    /// When the set of neighbours last changed.
    pub(super) neighbours_since: Instant,
    /// The heartbeat state of each member that this node monitors, sorted by id.
    pub(super) observations: Vec<Observation>,
    /// The sequence number in this node's heartbeats, which rises once per interval.
    pub(super) beats: u64,
    pub(super) loss: Loss,
    pub(super) votes: Votes,
    pub(super) probing: Probing,
    pub(super) congestion: Congestion,
    pub(super) stalls: Stalls,
    /// When this node's changed votes must be published, if they are being delayed for batching
    /// (rule F18a).
    pub(super) waits_until: Option<Instant>,
    /// The members that have shown a sign of life since this node last decided which are down.
    /// Those that are down may come back up.
    pub(super) revivable: SmallVec<NodeId, 8>,
    /// Down members that this node cannot probe and that come back up unless a vote arrives, each
    /// with the start of that wait (rule D11).
    pub(super) awaiting_votes: compact::Map<NodeId, Instant>,
    /// The void votes of this node that await renewal or have been renewed, by subject (rule F16).
    pub(super) renewals: compact::Map<NodeId, Renewal>,
    /// Whether this node was allowed to contact other datacenters in its last round.
    pub(super) has_crossed: bool,
    /// The earliest time at which this node next decides which members are down.
    pub(super) next_verdicts: Instant,
    /// Whether all other members are down, or would be without a stall.
    pub(super) isolated: bool,
    /// When a member last proved that it hears this node.
    pub(super) answered_at: Option<Instant>,
    pub(super) up_reports: UpReports,
    /// The generations under which restarted members were reported as up. Held here because marking
    /// a member down emits `MemberDown` at once.
    pub(super) reported_generations: ReportedGenerations,
}

/// What a message proves about whether its sender hears this node (rule F4a).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// The sender hears this node.
    ProofOfHearing,
    /// A response to a ping. The sender hears this node, but may not know that it is heard.
    Pong,
    /// A ping that the sender sent in reaction to a message from this node.
    ReciprocalPing,
    /// An ordinary ping, which gets a response.
    Ping,
    /// Data that the sender addresses only to members that are live in its view. Its heartbeats may
    /// be queued behind it.
    Data,
    /// Any other message. It proves only that the sender can send.
    Unsolicited,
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
            votes: Votes::default(),
            probing: Probing::default(),
            congestion: Congestion::default(),
            stalls: Stalls::default(),
            waits_until: None,
            revivable: SmallVec::new(),
            awaiting_votes: compact::Map::default(),
            renewals: compact::Map::default(),
            has_crossed: false,
            next_verdicts: Instant::ORIGIN,
            isolated: false,
            answered_at: None,
            up_reports: UpReports::default(),
            reported_generations: ReportedGenerations::default(),
        }
    }

    /// The sequence number in this node's heartbeats, which rises once per interval.
    pub(crate) const fn beats(&self) -> u64 {
        self.beats
    }

    /// The votes against silent members that this node and others have published.
    pub(crate) const fn votes(&self) -> &Votes {
        &self.votes
    }

    /// Returns when the next delayed vote takes effect, skipping those that already have.
    pub(crate) fn next_effective_vote(&mut self, now: Instant) -> Option<Instant> {
        self.votes.next_effective(now)
    }

    /// Returns a member's heartbeat state, if this node monitors it.
    pub(crate) fn observation(&self, id: NodeId) -> Option<&Observation> {
        find(&self.observations, id)
    }

    pub(super) fn observation_mut(&mut self, id: NodeId) -> Option<&mut Observation> {
        let at = position(&self.observations, id).ok()?;
        self.observations.get_mut(at)
    }

    /// Returns a member's current phi, if this node observes it.
    pub(crate) fn phi(&self, now: Instant, id: NodeId) -> Option<f64> {
        Some(self.observation(id)?.phi(&self.detector, now))
    }

    /// Returns a member's heartbeat statistics, if this node observes it.
    pub(crate) fn heartbeats(&self, now: Instant, id: NodeId) -> Option<Heartbeats> {
        Some(self.observation(id)?.heartbeats(&self.detector, now))
    }

    /// Whether this node observes a member and finds it silent.
    pub(crate) fn observes_silence(&self, id: NodeId) -> bool {
        self.observation(id).is_some_and(Observation::is_silent)
    }

    /// Whether this node votes against a member.
    pub(crate) fn votes_against(&self, env: &Env, members: &Members, id: NodeId) -> bool {
        self.observes_silence(id) && !self.is_vote_withheld(env, members, id)
    }

    /// The neighbours that are suspected or silent.
    #[cfg(feature = "map")]
    pub(crate) fn suspects(&self) -> impl Iterator<Item = NodeId> {
        (self.observations.iter())
            .filter(|seen| seen.is_suspect() || seen.is_silent())
            .map(|seen| seen.id)
    }

    /// The live members that this node observes and finds silent.
    pub(crate) fn silent_but_live(&self, members: &Members) -> Vec<NodeId> {
        let is_live = |id: &NodeId| members.table.is_live(*id);
        silent(&self.observations).filter(is_live).collect()
    }

    /// Whether datagrams queue for so long that more traffic would only add delay (rule F51).
    pub(crate) fn is_congested(&self) -> bool {
        self.congestion.rtt().is_some()
    }

    /// Lets the next verdicts bring a member back up, because there is a sign that it is alive.
    pub(super) fn reconsider(&mut self, effects: &mut Effects, id: NodeId) {
        self.revivable.push(id);
        effects.stale.verdicts = true;
    }

    /// Measures the RTT of the ping that a pong answers.
    pub(crate) fn on_pong(&mut self, env: &Env, from: NodeId, token: u32) {
        self.congestion.on_pong(env, from, token);
    }

    /// Counts the members that went down when no member had answered for a while, if none has
    /// answered since. Withheld verdicts count too.
    pub(crate) fn unwitnessed_losses(&self, env: &Env, members: &Members) -> usize {
        let overdue = self.answered_at.map(|at| at + max_gap(env.config.interval));
        let withheld = self.stalls.withheld().iter();
        let withheld = withheld.filter(|(_, since)| Some(*since) > overdue).count();
        if members.table.down_len() == 0 {
            return withheld;
        }
        let is_lost = |it: &&Record| it.state() == MemberState::Down && Some(it.since()) > overdue;
        withheld.saturating_add(members.table.iter().filter(is_lost).count())
    }

    /// Whether all other members are down, or would be without a stall.
    pub(crate) const fn is_isolated(&self) -> bool {
        self.isolated
    }

    /// Counts the valid votes against a member, including this node's own.
    pub(super) fn count_votes(&self, env: &Env, members: &Members, id: NodeId) -> usize {
        let others = self.votes.valid_against(members.table.get(id), env.now);
        let own = usize::from(self.observes_silence(id));
        others.count().saturating_add(own)
    }

    /// Whether a member's vote against this node points to a fault of that member or its link: no
    /// other live member votes too, and one has stayed in contact (rule F19a).
    pub(crate) fn is_lone_voter(&self, env: &Env, members: &Members, voter: NodeId) -> bool {
        let table = &members.table;
        let mut votes = self.votes.against(env.own_id).iter();
        let own = table.get(env.own_id).map(Record::log);
        let has_second = votes.any(|it| {
            it.observer != voter
                && table.is_live(it.observer)
                && own.is_some_and(|log| it.is_against_generation_of(log))
        });
        // A member that was out of contact may already have withdrawn its vote.
        let since = env.intervals_ago(CONTACT_INTERVALS);
        let has_stayed = |it: &Observation| {
            it.id != voter && it.heard().is_some() && it.has_been_heard_since(since)
        };
        !has_second && self.observations.iter().any(has_stayed)
    }

    /// Releases spare capacity. A partition leaves capacity for thousands of votes.
    pub(crate) fn trim(&mut self) {
        self.former_neighbours.shrink_to_fit();
        self.observations.shrink_to_fit();
        self.votes.trim();
        self.probing.probes.trim();
    }

    /// The number of neighbours, and so of heartbeats per interval.
    pub(crate) const fn neighbours(&self) -> usize {
        self.neighbours.len()
    }

    /// Handles a process pause of `gap`, which must not count as silence of the neighbours (rule
    /// F48).
    pub(crate) fn on_pause(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        gap: Duration,
    ) {
        effects.stale.deadlines = true;
        self.discount_pause(env, members, gap);
        self.stalls.discount_pause(env.now, gap);
        for observation in &mut self.observations {
            let interval = env.config.interval;
            // The silence of a down member keeps running, since it cannot be marked down too early.
            // A node that pauses repeatedly would otherwise never vote against it.
            if !members.table.is_down(observation.id) {
                observation.discount_pause(env.now, gap, interval);
            }
            observation.skip_sample(env.now, interval);
        }
    }
}
