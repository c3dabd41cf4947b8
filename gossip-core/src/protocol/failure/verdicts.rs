//! Applies the verdicts: marks members down or up, and probes those in doubt.

use alloc::vec::Vec;
use core::cell::OnceCell;
use core::time::Duration;

use super::flaps;
use super::loss::probe_timeout;
use super::machine::{Failure, SETTLING_INTERVALS};
use super::observation::Observation;
use super::probes::{Inference, PROBE_TURN_PERIOD};
use super::verdict::{Evidence, Verdict};
use super::votes::Votes;
use crate::api::event::{DownReason, Event};
use crate::base::identity::NodeId;
use crate::base::rng::below;
use crate::base::time::{Instant, UnixTime, millis, part};
use crate::context::{Effects, Env, Members, Timer, count};
use crate::model::member_log::attribute::{VOTES, decode_votes};
use crate::model::membership::loss::{Census, Loss, Side};
use crate::model::membership::ring::Neighbours;
use crate::model::membership::{Contact, MemberState, Record};
use crate::protocol::member_events::emit_down;

/// The number of heartbeat intervals after a message for which its sender counts as recently heard.
const HEARD_INTERVALS: u32 = 3;

/// The number of heartbeat intervals within which a live member is expected to refute a vote
/// against it, by writing to its log.
const REFUTATION_INTERVALS: u32 = 2;

/// The heartbeat loss from which a node does not rely on receiving refutations in time (rule F22).
const DEGRADED_LOSS: f64 = 0.25;

/// How often per interval, at most, this node decides which members are down (rule F26). When half
/// of a cluster fails, votes arrive by the hundred.
pub(super) const MAX_EVALUATIONS_PER_INTERVAL: u32 = 50;
/// `MAX_EVALUATIONS_PER_INTERVAL` applies while at most this many members are found silent by some
/// node. Beyond that the rate drops proportionally, to ten per interval at 500, so that a mass
/// failure does not saturate a core.
const CONTESTED_PER_EVALUATION: usize = 100;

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
        let out_of_reach = evidence.unreachable_members();
        in_doubt.extend(evidence.unvoted_remote());
        in_doubt.extend(evidence.members_that_lost_observers());
        // The verdict may have been a mistake, made while this node knew few members (rule F28).
        // Probe only one per round, because a partition can leave many.
        let unvoted: Vec<NodeId> = evidence.unvoted_local().collect();
        in_doubt.extend(unvoted.get(below(&mut effects.rng, unvoted.len())));
        for id in in_doubt {
            self.probe_in_doubt(env, members, effects, id);
        }
        for id in out_of_reach {
            self.probes.infer_silence(id, env.now);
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
        Some(by_heartbeats.max(self.answers.pings()?))
    }

    /// Schedules the withdrawal of votes against members that have restarted or are no longer
    /// observed. Also rechecks members that have long been silent, and resumes probes that were too
    /// short for the current loss rate.
    fn maintain_probes(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        effects.stale.own_votes |= self.votes.own.iter().any(|vote| {
            let observation = self.observation(vote.subject);
            observation.is_none_or(|o| o.generation > vote.generation)
        });
        let max_age = env.intervals(SETTLING_INTERVALS);
        let required_pings = self.required_pings(env);
        let is_gone = |id| !members.table.is_living(id);
        let has_vote = |id| self.votes.has_valid_against(members.table.get(id), env.now);
        for id in self.probes.renew(env.now, max_age, is_gone, has_vote) {
            effects.ping(id);
        }
        self.probes.reopen_doubtful(required_pings);
        self.answers.decay();
        if self.probes.is_probing() {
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

    /// Probes a member unless it is observed and heard, or has proved within `intervals` that it
    /// hears this node.
    fn probe_unless_heard(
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
            Some(_) => self.evidence(env, members).hears(id),
            None => members.table.get(id).is_some_and(has_shown),
        };
        if id == env.own_id || is_clear || !members.table.reaches(env.own_id, id) {
            return;
        }
        self.probes.start(id, env.now);
        probe_at_once(env, effects);
    }

    /// Handles a pong that may be a replay, and so proves nothing. The member's probe gets one more
    /// round trip. It needs a ping too, because one later datagram can overtake all pongs.
    #[cfg(feature = "encryption")]
    pub(crate) fn on_unproven_pong(&mut self, env: &Env, effects: &mut Effects, id: NodeId) {
        if let Some(required_pings) = self.required_pings(env)
            && self.probes.extend(id, env.now, required_pings)
        {
            effects.ping(id);
        }
    }

    /// Sends the next pings to members in doubt.
    pub(crate) fn on_probe_due(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        // A congested node awaits the responses to its last turn. The next round resumes probing.
        let waited = env.now - self.last_probe_turn;
        if self.congestion.rtt().is_some_and(|rtt| waited < rtt) {
            return;
        }
        self.last_probe_turn = env.now;
        let required_pings = self.required_pings(env);
        let timeout = probe_timeout(env.config.interval);
        let infer = |id| inference(env, members, &self.votes, id);
        let turn = self
            .probes
            .turn(env.now, env.own_id, required_pings, timeout, infer);
        for id in turn.ping {
            self.congestion.ping(env, effects, id);
        }
        effects.stale.verdicts |= turn.found_silent;
        if self.probes.is_probing() {
            let next = env.now + PROBE_TURN_PERIOD;
            effects.timers.set(Timer::Probe, Some(next));
        }
    }

    /// Whether another member has published a vote against anyone, or this node finds any member
    /// silent.
    pub(crate) fn has_silence_reports(&self) -> bool {
        self.votes.subjects().next().is_some() || self.is_anybody_silent()
    }

    /// Whether this node finds any member silent.
    pub(super) fn is_anybody_silent(&self) -> bool {
        self.observations.iter().any(Observation::is_silent)
            || self.probes.silent().next().is_some()
    }

    /// The ring neighbours that monitor a member's heartbeats.
    pub(crate) fn observers(&self, env: &Env, members: &Members, id: NodeId) -> Neighbours {
        self.evidence(env, members).observers(id)
    }

    /// Collects the evidence from which this node decides which members are down.
    pub(super) fn evidence<'a>(&'a self, env: &'a Env, members: &'a Members) -> Evidence<'a> {
        Evidence {
            own: env.own_id,
            table: &members.table,
            votes: &self.votes,
            observations: &self.observations,
            probes: &self.probes,
            oversized: members.oversized(),
            is_degraded: self.is_congested() || self.loss.share() >= DEGRADED_LOSS,
            neighbours: usize::from(env.config.neighbours),
            now: env.now,
            settled_before: env.intervals_ago(SETTLING_INTERVALS),
            recently_down: OnceCell::new(),
            heard_after: env.intervals_ago(HEARD_INTERVALS),
        }
    }

    /// Decides anew which members are down, and applies the result. If rate-limited, returns the
    /// time until which that is deferred.
    pub(crate) fn evaluate_verdicts(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) -> Option<Instant> {
        if env.now < self.next_verdicts {
            return Some(self.next_verdicts);
        }
        let verdicts = self.evidence(env, members).verdicts();
        debug_assert!(
            verdicts.is_sorted_by(|(one, _), (next, _)| one < next),
            "verdicts are sorted and about distinct members"
        );
        self.act_on(env, members, effects, &verdicts);
        let draws = verdicts.len().div_ceil(CONTESTED_PER_EVALUATION).max(1);
        let pause = part(env.config.interval, MAX_EVALUATIONS_PER_INTERVAL);
        let pause = pause.saturating_mul(u32::try_from(draws).unwrap_or(u32::MAX));
        self.next_verdicts = env.now + pause;
        None
    }

    /// Marks members down, probes them or revives them according to `verdicts`, which are sorted by
    /// id.
    fn act_on(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        verdicts: &[(NodeId, Verdict)],
    ) {
        let revivable = core::mem::take(&mut self.revivable);
        let mut has_marked_down = false;
        for (id, verdict) in verdicts {
            match verdict {
                Verdict::Down if has_just_come_up(env, members, *id) => {}
                Verdict::Down => has_marked_down |= self.mark_down(env, members, effects, *id),
                // This node's evidence may be all that keeps the member up, so refresh it before it
                // expires.
                Verdict::Doubtful => self.probe_unless_heard(env, members, effects, *id, 1),
                Verdict::Cleared => {}
            }
        }
        // When adjacent members die, each verdict puts the next in doubt. Waiting a round for each
        // would take seconds.
        if has_marked_down {
            for id in self.evidence(env, members).members_that_lost_observers() {
                self.probe_in_doubt(env, members, effects, id);
            }
        }
        // A member stays down until there is new evidence from it or a voter withdraws its vote.
        // The disappearance of voters does not revive it (rule F27).
        for id in revivable {
            let at = verdicts.binary_search_by_key(&id, |(subject, _)| *subject);
            let verdict = at.ok().and_then(|at| verdicts.get(at));
            if verdict != Some(&(id, Verdict::Down)) {
                self.revive(env, members, effects, id);
            }
        }
        self.review_isolation(env, members, effects);
    }

    /// Reports when this node loses its last peer to a failure, and when it has one again (rule
    /// F29).
    fn review_isolation(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        // A node that has declared `Left` no longer counts itself as live.
        if members.table.state(env.own_id) == Some(MemberState::Left) {
            return;
        }
        let is_alone = members.table.live_len() <= 1;
        let others = || members.table.iter().filter(|it| it.id() != env.own_id);
        let side = || Loss::latest(others, Duration::MAX).map(|it| it.census.side());
        if is_alone && !self.isolated && side() == Some(Side::Alone) {
            self.isolated = true;
            effects.emit(Event::Isolated);
        } else if !is_alone && self.isolated {
            self.isolated = false;
            effects.emit(Event::Rejoined);
        }
    }

    /// Ends the isolation once the application has forgotten all down members. Their removal by
    /// timeout does not end it, because a partition can last longer.
    pub(crate) fn on_forgotten(&mut self, members: &Members, effects: &mut Effects) {
        if members.table.down_len() == 0 && core::mem::take(&mut self.isolated) {
            effects.emit(Event::Rejoined);
        }
    }

    /// Marks a member down. Returns false if it was not live.
    fn mark_down(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) -> bool {
        debug_assert_ne!(id, env.own_id, "a node never takes itself down");
        let Some(record) = members.table.get_mut(id) else {
            debug_assert!(false, "a verdict about a member that is unknown");
            return false;
        };
        if record.state() != MemberState::Live {
            return false;
        }
        flaps::on_down(env, record);
        members.table.set_state(id, env.now, MemberState::Down);
        count(&mut effects.metrics.verdicts);
        self.probes.cancel_probe(id);
        effects.stale.neighbours = true;
        if let Some(observation) = self.observation_mut(id) {
            observation.end_suspicion();
            observation.expedite(env.now);
        }
        let reason = match self.votes.has_valid_against(members.table.get(id), env.now) {
            true => DownReason::Votes,
            false => DownReason::Silence,
        };
        let suspicion = self.suspicion(env, members, id);
        emit_down(
            members,
            effects,
            &self.reported_generations,
            id,
            suspicion,
            reason,
        );
        true
    }

    /// Reports a member as down that is about to be removed because the admission list excludes it.
    pub(crate) fn report_excluded(
        &self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) {
        let (generations, reason) = (&self.reported_generations, DownReason::Excluded);
        let suspicion = self.suspicion(env, members, id);
        emit_down(members, effects, generations, id, suspicion, reason);
    }

    /// Marks a down member up again.
    fn revive(&mut self, env: &Env, members: &mut Members, effects: &mut Effects, id: NodeId) {
        if !members.table.is_down(id) {
            return;
        }
        let is_deserted = members.table.local_ring(id).live().is_empty();
        let census = Census::new(members.table.live_len(), members.table.down_len());
        let was_cut_off = census.may_be_cut_off();
        members.table.set_state(id, env.now, MemberState::Live);
        effects.stale.neighbours = true;
        // When many members are probed for recovery, spend the pings on those with no other
        // evidence.
        self.probes.cancel_probe(id);
        flaps::on_recovery(members, id);
        let damping = flaps::damping(env, members, id);
        if let Some(observation) = self.observation_mut(id) {
            observation.damp(damping);
        }
        count(&mut effects.metrics.flaps);
        self.record_unreported(members, id);
        // A node that had marked so many members down, or a whole datacenter, was probably
        // partitioned and has now reconnected (rules F45, D11).
        if was_cut_off || is_deserted {
            let table = &members.table;
            let datacenter = table.datacenter_of(id);
            let others = table.down();
            for down in
                others.filter(|down| was_cut_off || table.datacenter_of(*down) == datacenter)
            {
                if members.table.reaches(env.own_id, down) {
                    self.probes.start_again(down, env.now);
                } else {
                    // It was marked down on the bridges' votes, which no longer show its datacenter
                    // as unreachable.
                    self.probes.refuted(down);
                    self.revivable.push(down);
                    effects.stale.verdicts = true;
                }
            }
            probe_at_once(env, effects);
        }
    }

    /// Whether a down member is due for removal: it has been down long enough, and its failure is
    /// certain enough.
    pub(crate) fn is_removable(&self, env: &Env, members: &Members, down: &Record) -> bool {
        debug_assert_eq!(down.state(), MemberState::Down);
        env.now - down.since() >= self.removal_delay(env, members, down)
            && self.evidence(env, members).may_be_removed(down.id())
    }

    /// When the second valid vote against a down member was cast, by its author's clock. `None` if
    /// the failure is not certain enough for a removal.
    pub(crate) fn voted_down_at(
        &self,
        env: &Env,
        members: &Members,
        down: &Record,
    ) -> Option<UnixTime> {
        let votes = self.votes.against(down.id()).iter();
        let valid = votes.filter(|vote| vote.is_valid(down.log(), env.now));
        let times = valid.filter_map(|held| {
            let log = members.table.get(held.observer)?.log();
            let vote = decode_votes(log.get(VOTES)?).find(|vote| vote.subject == down.id())?;
            let start = log.generation().stamp().time().as_millis();
            Some(UnixTime::from_millis(start.saturating_add(vote.age)))
        });
        // Later observers vote again, so the earliest votes matter. One of them may have a late clock.
        let earliest = times.clone().min();
        let second = times.filter(|time| Some(*time) > earliest).min();
        second
            .or(earliest)
            .filter(|_| self.evidence(env, members).may_be_removed(down.id()))
    }

    /// Whether this node accepts another node's removal of a member (rule N11). For a live member
    /// it does so only if it finds the member silent or does not communicate with it, and then
    /// marks it down. Otherwise it probes the member.
    pub(crate) fn accepts_removal(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        id: NodeId,
    ) -> bool {
        if !members.table.is_live(id) {
            return true;
        }
        if !members.table.reaches(env.own_id, id) || self.evidence(env, members).finds_silent(id) {
            return self.mark_down(env, members, effects, id);
        }
        self.probe_in_doubt(env, members, effects, id);
        false
    }
}

/// Schedules the next batch of probe pings immediately.
fn probe_at_once(env: &Env, effects: &mut Effects) {
    let soon = env.next_instant();
    effects.timers.advance(Timer::Probe, soon);
}

/// Whether an observed member has recently fallen silent.
fn has_just_fallen_silent(env: &Env, observation: &Observation) -> bool {
    let since = observation.silent_since();
    since.is_some_and(|since| since > env.intervals_ago(SETTLING_INTERVALS))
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
    let lately = millis(env.intervals(SETTLING_INTERVALS));
    let mut votes = decode_votes(record.log().get(VOTES).unwrap_or_default());
    votes.any(|vote| age.saturating_sub(vote.age) < lately)
}

/// Whether a member has recovered within the last interval (rule F44).
///
/// While a cluster heals, refutations reach some nodes earlier than others. The next round
/// evaluates the member again.
fn has_just_come_up(env: &Env, members: &Members, id: NodeId) -> bool {
    let record = members.table.get(id);
    record.is_some_and(|record| env.has_just_come_up(record))
}
