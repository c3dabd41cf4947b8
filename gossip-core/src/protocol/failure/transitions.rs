//! Applies the verdicts: marks members down, and up again.

use alloc::vec::Vec;
use core::cell::OnceCell;
use core::time::Duration;

use super::flaps;
use super::machine::Failure;
use super::observation::Observation;
use super::probing::probe_at_once;
use super::settling::{Settling, has_settled_member, is_settled};
use super::timing::{FIRST_VOTE_INTERVALS, HEARD_INTERVALS, UNREFUTED_INTERVALS};
use super::verdict::{Evidence, Verdict};
use crate::api::event::{DownReason, Event};
use crate::base::identity::NodeId;
use crate::base::time::{Instant, UnixTime, part};
use crate::context::{Effects, Env, Members, count};
use crate::model::member_log::attribute::{VOTES, decode_votes};
use crate::model::membership::loss::{Census, MemberLoss, Side};
use crate::model::membership::ring::Neighbours;
use crate::model::membership::{MemberState, Record};
use crate::protocol::member_events::emit_down;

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
    /// Whether another member has published a vote against anyone, or this node finds any member
    /// silent.
    pub(crate) fn has_silence_reports(&self) -> bool {
        self.votes.subjects().next().is_some() || self.is_anybody_silent()
    }

    /// Whether this node finds any member silent.
    pub(super) fn is_anybody_silent(&self) -> bool {
        self.observations.iter().any(Observation::is_silent)
            || self.probing.probes.silent().next().is_some()
    }

    /// The ring neighbours that monitor a member's heartbeats.
    pub(crate) fn observers(&self, env: &Env, members: &Members, id: NodeId) -> Neighbours {
        self.evidence(env, members).observers(id)
    }

    /// Collects the evidence from which this node decides which members are down.
    pub(super) fn evidence<'a>(&'a self, env: &'a Env, members: &'a Members) -> Evidence<'a> {
        let settled_before = env.intervals_ago(FIRST_VOTE_INTERVALS);
        Evidence {
            own: env.own_id,
            table: &members.table,
            votes: &self.votes,
            observations: &self.observations,
            probes: &self.probing.probes,
            oversized: members.oversized(),
            is_degraded: self.is_congested() || self.loss.share() >= DEGRADED_LOSS,
            neighbours: usize::from(env.config.neighbours),
            now: env.now,
            late_until: env.in_intervals(1),
            settled_before,
            settling: Settling::by_wall_clock(env),
            unrefuted_before: env.intervals_ago(UNREFUTED_INTERVALS),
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
        self.discard_probes(env, members, effects);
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
        let withheld = self.stalls.withheld().len();
        for (id, verdict) in verdicts {
            match verdict {
                Verdict::Down if has_just_come_up(env, members, *id) => {}
                Verdict::Down if self.withhold_verdict(env, members, effects, *id) => {}
                // The observers that appear to vouch for it may be withholding their votes too.
                Verdict::Doubtful
                    if self.is_silent_since_stall(env, members, *id)
                        && self.withhold_verdict(env, members, effects, *id) => {}
                Verdict::Down => has_marked_down |= self.mark_down(env, members, effects, *id),
                // This node's evidence may be all that keeps the member up, so refresh it before it
                // expires.
                Verdict::Doubtful => self.probe_unless_heard(env, members, effects, *id, 1),
                Verdict::Cleared => {}
            }
        }
        // When adjacent members die, each verdict puts the next in doubt. Waiting a round for each
        // would take seconds.
        if has_marked_down || self.stalls.withheld().len() > withheld {
            for id in self.evidence(env, members).members_that_lost_observers() {
                self.probe_in_doubt(env, members, effects, id);
            }
        }
        // A member stays down until there is new evidence from it or a voter withdraws its vote.
        // The disappearance of voters does not revive it (rule F27).
        for id in revivable {
            let at = verdicts.binary_search_by_key(&id, |(subject, _)| *subject);
            let verdict = at.ok().and_then(|at| verdicts.get(at));
            if self.probing.probes.is_resumed(id) {
                // This node's own evidence is missing until the probe ends (rule F32).
                if !self.revivable.contains(&id) {
                    self.revivable.push(id);
                }
            } else if verdict != Some(&(id, Verdict::Down)) {
                self.revive(env, members, effects, id);
            }
        }
        self.review_withheld(env, members);
        self.review_isolation(env, members, effects);
    }

    /// Reports when this node loses its last peer to a failure, and when it has one again (rule
    /// F29).
    fn review_isolation(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        // A node that has declared `Left` no longer counts itself as live.
        if members.table.state(env.own_id) == Some(MemberState::Left) {
            return;
        }
        let table = &members.table;
        let others = || table.iter().filter(|it| it.id() != env.own_id);
        let is_lost = |it: &Record| {
            it.state() != MemberState::Live
                || self.is_verdict_withheld(it.id())
                || !table.reaches(env.own_id, it.id())
        };
        let is_cut_off = self.stalls.is_stalled(env)
            && (self.isolated || (!self.stalls.withheld().is_empty() && others().all(is_lost)));
        let is_alone = is_cut_off || table.live_len() <= 1;
        let side = || MemberLoss::latest(others, Duration::MAX).map(|it| it.census.side());
        if is_alone && !self.isolated && (is_cut_off || side() == Some(Side::Alone)) {
            self.isolated = true;
            effects.emit(Event::Isolated);
        } else if !is_alone && self.isolated {
            self.isolated = false;
            effects.emit(Event::Rejoined);
        }
    }

    /// Applies the verdicts that an isolated node withholds, so that the application can forget
    /// those members.
    pub(crate) fn release_verdicts(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        if self.isolated {
            let withheld = self.stalls.withheld().to_vec();
            for (id, _) in withheld {
                self.mark_down(env, members, effects, id);
            }
            self.review_withheld(env, members);
        }
    }

    /// Ends the isolation once the application has forgotten all down members. Their removal by
    /// timeout does not end it, because a partition can last longer.
    pub(crate) fn on_forgotten(&mut self, members: &Members, effects: &mut Effects) {
        let mut withheld = self.stalls.withheld().iter();
        let has_lost =
            members.table.down_len() > 0 || withheld.any(|(id, _)| members.table.is_live(*id));
        if !has_lost && core::mem::take(&mut self.isolated) {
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
        self.record_failure(env, record);
        members.table.set_state(id, env.now, MemberState::Down);
        count(&mut effects.metrics.verdicts);
        self.probing.probes.cancel_probe(id);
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
        // Members that have just returned from a power cut cannot vote yet. Without the second
        // case, they would hide that the rest of a datacenter behind gateways has reconnected.
        let is_deserted = members.table.local_ring(id).live().is_empty()
            || (!members.table.reaches(env.own_id, id)
                && is_settled(env, members, id)
                && !has_settled_member(env, members, id));
        let census = Census::new(members.table.live_len(), members.table.down_len());
        let was_cut_off = census.may_be_cut_off();
        members.table.set_state(id, env.now, MemberState::Live);
        effects.stale.neighbours = true;
        // When many members are probed for recovery, spend the pings on those with no other
        // evidence.
        self.probing.probes.cancel_probe(id);
        flaps::on_recovery(members, id);
        let damping = flaps::damping(env, members, id);
        if let Some(observation) = self.observation_mut(id) {
            observation.damp(damping);
        }
        count(&mut effects.metrics.flaps);
        self.record_unreported(members, id);
        // A node that had marked enough members down to be cut off, or a whole datacenter, was
        // probably partitioned and has now reconnected (rules F45, D11).
        if was_cut_off || is_deserted {
            let table = &members.table;
            let datacenter = table.datacenter_of(id);
            let others = table.down();
            let mut without_route = Vec::new();
            for down in
                others.filter(|down| was_cut_off || table.datacenter_of(*down) == datacenter)
            {
                if members.table.reaches(env.own_id, down) {
                    self.probing.probes.start_again(down, env.now);
                } else {
                    without_route.push(down);
                }
            }
            self.end_silences(env, members, effects, &without_route);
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

/// Whether a member has recovered within the last interval (rule F44).
///
/// While a cluster heals, refutations reach some nodes earlier than others. The next round
/// evaluates the member again.
fn has_just_come_up(env: &Env, members: &Members, id: NodeId) -> bool {
    let record = members.table.get(id);
    record.is_some_and(|record| env.has_just_come_up(record))
}
