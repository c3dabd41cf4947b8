//! Decides when to [probe](super::probes) which members, and sends the pings.

use alloc::vec::Vec;

use super::loss::{ProbeLoss, probe_timeout};
use super::machine::Failure;
use super::observation::{Observation, last_heard};
use super::probes::{Inference, PROBE_TURN_PERIOD, Probes};
use super::timing::{HEARD_INTERVALS, max_gap};
use super::votes::{Votes, has_votes};
use crate::base::identity::NodeId;
use crate::base::rng::below;
use crate::base::time::{Instant, millis};
use crate::context::{Effects, Env, Members, Timer};
use crate::model::member_log::attribute::{VOTES, decode_votes};
use crate::model::membership::{Contact, MemberState, Record, Reported};

/// The number of heartbeat intervals within which a live member is expected to refute a vote
/// against it, by writing to its log.
const REFUTATION_INTERVALS: u32 = 2;

/// The number of intervals after which the result of a probe is checked again (rule F31).
const PROBE_RENEWAL_INTERVALS: u32 = 12;

/// The number of intervals within which silences and votes belong to one failure (rules F33, F35).
const SAME_FAILURE_INTERVALS: u32 = 12;

/// The probes of a node, with their pace and their loss.
#[derive(Debug, Default)]
pub(super) struct Probing {
    pub(super) probes: Probes,
    answers: ProbeLoss,
    /// When the last batch of pings was sent.
    last_turn: Instant,
    /// The length of a full probe at that time.
    full_probe: u32,
}

impl Probing {
    /// Ends the probe of a member that has responded. Returns whether it was silent.
    pub(super) fn on_response(&mut self, env: &Env, id: NodeId) -> bool {
        let timeout = probe_timeout(env.config.interval);
        // A member that has outlasted a full probe was paused, which is not loss.
        if let Some(lost) = self.probes.unanswered(id, timeout)
            && !self.probes.has_sent_more(id, self.full_probe)
        {
            self.answers.record(lost);
        }
        self.probes.heard(id)
    }
}

impl Failure {
    /// Probes members that were not heard recently and whose failure might not be reported to this
    /// node:
    ///
    /// - all members of the local datacenter and all bridges, if so many neighbours have just
    ///   fallen silent that this node may be in a minority (rule F33);
    /// - members of datacenters whose bridges are silent;
    /// - members that have lost the observers that could vouch for them;
    /// - members that are down without a vote against them.
    pub(crate) fn sweep(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        self.review_remote(env, members, effects);
        self.review_void_votes(env, members, effects);
        if !self.has_silence_reports()
            && members.table.down_len() == 0
            && members.oversized().is_empty()
        {
            return self.maintain_probes(env, members, effects);
        }
        let mut in_doubt: Vec<NodeId> = Vec::new();
        if self.may_be_in_minority(env, members) {
            in_doubt.extend(members.table.local_ring(env.own_id).live());
            in_doubt.extend(members.table.datacenters().bridges().live());
        }
        let evidence = self.evidence(env, members);
        in_doubt.extend(evidence.members_to_probe_behind_silent_bridges());
        let mut out_of_reach = evidence.unreachable_members();
        out_of_reach.extend(evidence.silent_after_mass_failure());
        in_doubt.extend(evidence.unvoted_remote());
        let unobserved = evidence.members_that_lost_observers();
        // The verdict may have been a mistake, made while this node knew few members (rule F28).
        // Probe only one per round, because a partition can leave many.
        let unvoted = evidence.unvoted_local();
        in_doubt.extend(unvoted.get(below(&mut effects.rng, unvoted.len())));
        for id in in_doubt {
            self.probe_in_doubt(env, members, effects, id);
        }
        // A ping in every round stands in for their heartbeats, and so dates their silence.
        for id in unobserved {
            self.probe_unless_heard(env, members, effects, id, 0);
        }
        for id in out_of_reach {
            self.probing.probes.infer_silence(id, env.now);
        }
        self.maintain_probes(env, members, effects);
    }

    /// Whether an observed member has recently fallen silent.
    pub(crate) fn has_anybody_just_fallen_silent(&self, env: &Env) -> bool {
        let mut observations = self.observations.iter();
        observations.any(|o| has_just_fallen_silent(env, o))
    }

    /// Whether a quarter of the observed members of this datacenter have just fallen silent.
    fn may_be_in_minority(&self, env: &Env, members: &Members) -> bool {
        let fell_silent = |o: &&Observation| has_just_fallen_silent(env, o);
        let datacenter = members.table.datacenter_of(env.own_id);
        let observations = self.observations.iter();
        let here = observations.filter(|o| members.table.datacenter_of(o.id) == datacenter);
        let silent = here.clone().filter(fell_silent).count();
        silent > 0 && silent.saturating_mul(4) >= here.count()
    }

    /// Returns the number of unanswered pings after which a member counts as silent, by the greater
    /// of heartbeat loss and probe loss. `None` if the loss is too high for any number.
    fn required_pings(&self, env: &Env) -> Option<u32> {
        let by_heartbeats = self.loss_now(env).pings()?;
        Some(by_heartbeats.max(self.probing.answers.pings()?))
    }

    /// Schedules the withdrawal of votes against members that have restarted or are no longer
    /// observed. Also rechecks members that have long been silent, and resumes probes that were too
    /// short for the current loss rate.
    fn maintain_probes(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        effects.stale.own_votes |= self.votes.own.iter().any(|vote| {
            let observation = self.observation(vote.subject);
            observation.is_none_or(|o| o.generation > vote.generation)
        });
        let max_age = env.intervals(PROBE_RENEWAL_INTERVALS);
        let required_pings = self.required_pings(env);
        let is_gone = |id| !members.table.is_living(id);
        let has_vote = |id| self.votes.has_valid_against(members.table.get(id), env.now);
        for id in self
            .probing
            .probes
            .renew(env.now, max_age, is_gone, has_vote)
        {
            effects.ping(id);
        }
        self.probing.probes.reopen_doubtful(required_pings);
        self.probing.answers.decay();
        if self.probing.probes.is_probing() {
            probe_at_once(env, effects);
        }
    }

    /// Starts pinging a member unless it has recently proved that it hears this node. For a member
    /// that this node monitors, any recent sign of life suffices.
    pub(crate) fn probe_in_doubt(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        id: NodeId,
    ) {
        self.probe_unless_heard(env, members, effects, id, HEARD_INTERVALS);
    }

    /// Probes a member unless it is left to its observation, or has proved within `intervals` that
    /// it hears this node.
    pub(super) fn probe_unless_heard(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        id: NodeId,
        intervals: u32,
    ) {
        let lately = Some(env.intervals_ago(intervals));
        let has_shown =
            |record: &Record| record.contact() == Contact::Hears && record.heard() > lately;
        let is_clear = match self.observation(id) {
            Some(it) => {
                self.keeps_own_deadline(env, members, it) || self.evidence(env, members).hears(id)
            }
            None => members.table.get(id).is_some_and(has_shown),
        };
        if id == env.own_id
            || is_clear
            || self.is_verdict_withheld(id)
            || !self.evidence(env, members).may_probe(id)
        {
            return;
        }
        self.probing.probes.start(id, env.now);
        probe_at_once(env, effects);
    }

    /// Whether only its observation may find a member silent, because nothing else points to its
    /// failure: there is no vote against it, and no silent member vanished together with it.
    fn keeps_own_deadline(&self, env: &Env, members: &Members, observation: &Observation) -> bool {
        let has_vanished_too = |other: &Observation| {
            other.is_silent() && other.shares_silence_of(observation, env.config.interval)
        };
        members.table.is_live(observation.id)
            && observation.heard().is_some()
            && self.count_votes(env, members, observation.id) == 0
            && !self.observations.iter().any(has_vanished_too)
    }

    /// Handles a pong that may be a replay, and so proves nothing. The member's probe gets one more
    /// round trip. It needs a ping too, because one later datagram can overtake all pongs.
    #[cfg(feature = "encryption")]
    pub(crate) fn on_unproven_pong(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        if let Some(required_pings) = self.required_pings(env)
            && self.probing.probes.extend(id, env.now, required_pings)
        {
            effects.ping(id);
        }
    }

    /// Sends the next pings to members in doubt.
    pub(crate) fn on_probe_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        // A congested node awaits the responses to its last turn. The next round resumes probing.
        let waited = env.now - self.probing.last_turn;
        if self.congestion.rtt().is_some_and(|rtt| waited < rtt) {
            return;
        }
        self.probing.last_turn = env.now;
        let required_pings = self.required_pings(env);
        self.probing.full_probe = required_pings.unwrap_or(u32::MAX);
        let timeout = probe_timeout(env.config.interval);
        // The last ping must follow a pause that began just before the next contact was due.
        let tolerance = (max_gap(env.config.interval).saturating_add(timeout))
            .saturating_add(self.detector.acceptable_pause());
        let may_be_paused = |record: &Record| {
            let heard = last_heard(&self.observations, record);
            let seen_at = match record.reported() {
                Reported::Up if heard.is_some() => heard,
                // It may be a survivor, and hold writes that a new node has to wait for.
                Reported::Up | Reported::Never if has_votes(record) => Some(record.since()),
                _ => None,
            };
            seen_at.is_some_and(|at| env.now - at < tolerance)
                && !self.votes.has_valid_against(Some(record), env.now)
        };
        let infer = |id| match members.table.get(id) {
            Some(record) if may_be_paused(record) => Inference::Tolerated,
            _ => inference(env, members, &self.votes, id),
        };
        let turn = self
            .probing
            .probes
            .turn(env.now, env.own_id, required_pings, timeout, infer);
        for id in turn.ping {
            self.congestion.ping(env, effects, id);
        }
        effects.stale.verdicts |= turn.found_silent;
        self.infer_earlier_deaths(env, members, effects);
        if self.probing.probes.is_probing() {
            let next = env.now + PROBE_TURN_PERIOD;
            effects.timers.set(Timer::Probe, Some(next));
        }
    }
}

/// Schedules the next batch of probe pings immediately.
pub(super) fn probe_at_once(env: &Env, effects: &mut Effects) {
    let soon = env.next_instant();
    effects.timers.advance(Timer::Probe, soon);
}

/// Whether an observed member has recently fallen silent.
fn has_just_fallen_silent(env: &Env, observation: &Observation) -> bool {
    let since = observation.silent_since();
    since.is_some_and(|since| since > env.intervals_ago(SAME_FAILURE_INTERVALS))
}

/// Returns what can be inferred about a probed member without its response.
pub(super) fn inference(env: &Env, members: &Members, votes: &Votes, id: NodeId) -> Inference {
    let Some(record) = members.table.get(id) else {
        return Inference::None;
    };
    if record.datacenter_id() != members.table.datacenter_of(env.own_id) {
        return Inference::Remote;
    }
    let long_ago = env.intervals_ago(REFUTATION_INTERVALS);
    if record.state() == MemberState::Down || has_just_voted(env, record) {
        Inference::Independent
    } else if votes.has_valid_against(Some(record), long_ago) {
        Inference::Unrefuted
    } else {
        Inference::None
    }
}

/// Whether a member has recently voted against another, according to the voter's clock.
fn has_just_voted(env: &Env, record: &Record) -> bool {
    let age = env.age_of(record.log().generation());
    let lately = millis(env.intervals(SAME_FAILURE_INTERVALS));
    let mut votes = decode_votes(record.log().get(VOTES).unwrap_or_default());
    votes.any(|vote| age.saturating_sub(vote.age) < lately)
}
