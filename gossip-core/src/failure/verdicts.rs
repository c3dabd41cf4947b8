//! Applies the verdicts: marks members down or up, and probes those in doubt.

use alloc::vec::Vec;
use core::cell::OnceCell;

use super::loss::probe_timeout;
use super::observation::{Damping, Observation};
use super::probes::{Inference, PROBE_TURN_PERIOD};
use super::verdict::{Evidence, Verdict};
use super::votes::Votes;
use super::{Failure, SETTLING_INTERVALS, STEADY_INTERVALS};
use crate::context::{Context, Timer, count};
use crate::event::{DownReason, Event};
use crate::identity::NodeId;
use crate::membership::ring::Neighbours;
use crate::membership::{Contact, MemberState, Record, Told};
use crate::rng::below;
use crate::state::attribute::{VOTES, decode_votes};
use crate::time::{Instant, millis, part};

/// Intervals for which a message makes its sender count as heard.
const HEARD_INTERVALS: u32 = 3;

/// Intervals within which a live subject is expected to refute a vote.
const REFUTATION_INTERVALS: u32 = 2;

/// The maximum number of evaluations per interval (F26). When half of a cluster fails, votes arrive
/// by the hundred.
pub(super) const MAX_EVALUATIONS_PER_INTERVAL: u32 = 50;
/// The number of contested members up to which `MAX_EVALUATIONS_PER_INTERVAL` applies. Beyond it the rate
/// drops proportionally, to ten per interval at 500, so that a mass failure does not saturate a
/// core.
const CONTESTED_PER_EVALUATION: usize = 100;

impl Failure {
    /// Probes members that were not heard recently and whose failure might not be reported to this
    /// node:
    ///
    /// - all members of the local datacenter and all bridges, if so many neighbours have just
    ///   fallen silent that this node may be in a minority (F33);
    /// - members of datacenters whose bridges are silent;
    /// - members that have lost the observers that could vouch for them;
    /// - members that are down without a vote against them.
    pub(crate) fn sweep(&mut self, context: &mut Context) {
        if !self.has_silence_reports() && context.table.down_len() == 0 {
            return self.tend_probes(context);
        }
        let mut in_doubt: Vec<NodeId> = Vec::new();
        if self.may_be_in_minority(context) {
            in_doubt.extend(context.table.home(context.own).live());
            in_doubt.extend(context.table.datacenters().bridges().live());
        }
        let evidence = self.evidence(context);
        in_doubt.extend(evidence.members_to_probe_behind_silent_bridges());
        let out_of_reach = evidence.unreachable_members();
        in_doubt.extend(evidence.unvoted_elsewhere());
        in_doubt.extend(evidence.members_that_lost_observers());
        // The verdict may have been a mistake, made while this node knew few members (F28). Probe
        // only one per round, because a partition can leave many.
        let unvoted: Vec<NodeId> = evidence.unvoted_here().collect();
        in_doubt.extend(unvoted.get(below(&mut context.rng, unvoted.len())));
        for id in in_doubt {
            self.probe_in_doubt(context, id);
        }
        for id in out_of_reach {
            self.probes.infer_silence(id, context.now);
        }
        self.tend_probes(context);
    }

    /// Whether an observed member has recently fallen silent.
    pub(crate) fn has_anybody_just_fallen_silent(&self, context: &Context) -> bool {
        let mut observations = self.observations.iter();
        observations.any(|o| has_just_fallen_silent(context, o))
    }

    /// Whether a quarter of the observed members of this datacenter have just fallen silent.
    fn may_be_in_minority(&self, context: &Context) -> bool {
        let fell_silent = |o: &&Observation| has_just_fallen_silent(context, o);
        let home = context.table.datacenter_of(context.own);
        let observations = self.observations.iter();
        let here = observations.filter(|o| context.table.datacenter_of(o.id) == home);
        let silent = here.clone().filter(fell_silent).count();
        silent > 0 && silent.saturating_mul(4) >= here.count()
    }

    /// Returns the number of unanswered pings that establishes silence, by the greater of heartbeat
    /// loss and probe loss.
    fn required_pings(&self, context: &Context) -> Option<u32> {
        let by_heartbeats = self.loss_now(context).pings()?;
        Some(by_heartbeats.max(self.answers.pings()?))
    }

    /// Schedules the withdrawal of void or lapsed votes, and reviews old silences.
    fn tend_probes(&mut self, context: &mut Context) {
        context.stale.own_votes |= self.votes.own.iter().any(|vote| {
            let observation = self.observation(vote.subject);
            observation.is_none_or(|o| o.generation > vote.generation)
        });
        let lasting = context.intervals(SETTLING_INTERVALS);
        let enough = self.required_pings(context);
        let is_gone = |id| !context.table.is_living(id);
        let has_vote = |id| {
            self.votes
                .has_valid_against(context.table.get(id), context.now)
        };
        for id in self.probes.renew(context.now, lasting, is_gone, has_vote) {
            context.ping(id);
        }
        self.probes.reopen_doubtful(enough);
        self.answers.decay();
        if self.probes.is_asking() {
            probe_at_once(context);
        }
    }

    /// Probes a member unless it has recently proved that it hears this node. For an observed
    /// member, its observation decides.
    pub(crate) fn probe_in_doubt(&mut self, context: &mut Context, id: NodeId) {
        self.probe_unless_heard(context, id, HEARD_INTERVALS);
    }

    /// Probes a member unless it is observed and heard, or has proved within `intervals` that it
    /// hears this node.
    fn probe_unless_heard(&mut self, context: &mut Context, id: NodeId, intervals: u32) {
        let lately = Some(context.intervals_ago(intervals));
        let has_shown =
            |record: &Record| record.contact == Contact::Hears && record.heard() > lately;
        let is_clear = match self.observation(id) {
            Some(_) => self.evidence(context).hears(id),
            None => context.table.get(id).is_some_and(has_shown),
        };
        if id == context.own || is_clear || !context.table.reaches(context.own, id) {
            return;
        }
        self.probes.ask(id, context.now);
        probe_at_once(context);
    }

    /// Sends the next pings to members in doubt.
    pub(crate) fn on_probe_due(&mut self, context: &mut Context) {
        let enough = self.required_pings(context);
        let answer = probe_timeout(context.config.interval);
        let infer = |id| inference(context, &self.votes, id);
        let turn = self
            .probes
            .turn(context.now, context.own, enough, answer, infer);
        for id in turn.ping {
            context.ping(id);
        }
        context.stale.verdicts |= turn.found_silent;
        if self.probes.is_asking() {
            let next = context.now.saturating_add(PROBE_TURN_PERIOD);
            context.timers.set(Timer::Probe, Some(next));
        }
    }

    /// Whether there is any vote, or any member that this node finds silent.
    pub(crate) fn has_silence_reports(&self) -> bool {
        self.votes.subjects().next().is_some() || self.is_anybody_silent()
    }

    /// Whether this node finds any member silent.
    pub(super) fn is_anybody_silent(&self) -> bool {
        self.observations.iter().any(Observation::is_silent)
            || self.probes.silent().next().is_some()
    }

    /// The observers of a member.
    pub(crate) fn observers(&self, context: &Context, id: NodeId) -> Neighbours {
        self.evidence(context).observers(id)
    }

    /// Collects the inputs of the verdicts.
    pub(super) fn evidence<'a>(&'a self, context: &'a Context) -> Evidence<'a> {
        Evidence {
            own: context.own,
            table: &context.table,
            votes: &self.votes,
            observations: &self.observations,
            probes: &self.probes,
            neighbours: usize::from(context.config.neighbours),
            now: context.now,
            settled_before: context.intervals_ago(SETTLING_INTERVALS),
            recently_down: OnceCell::new(),
            heard_after: context.intervals_ago(HEARD_INTERVALS),
        }
    }

    /// Re-evaluates the verdicts. If rate-limited, returns the time until which that is deferred.
    pub(crate) fn evaluate_verdicts(&mut self, context: &mut Context) -> Option<Instant> {
        if context.now < self.next_verdicts {
            return Some(self.next_verdicts);
        }
        let verdicts = self.evidence(context).verdicts();
        debug_assert!(
            verdicts.is_sorted_by(|(one, _), (next, _)| one < next),
            "verdicts are sorted and about distinct members"
        );
        self.act_on(context, &verdicts);
        let draws = verdicts.len().div_ceil(CONTESTED_PER_EVALUATION).max(1);
        let pause = part(context.config.interval, MAX_EVALUATIONS_PER_INTERVAL);
        let pause = pause.saturating_mul(u32::try_from(draws).unwrap_or(u32::MAX));
        self.next_verdicts = context.now.saturating_add(pause);
        None
    }

    /// Applies the verdicts, which are sorted by id.
    fn act_on(&mut self, context: &mut Context, verdicts: &[(NodeId, Verdict)]) {
        let revivable = core::mem::take(&mut self.revivable);
        let mut has_fallen = false;
        for (id, verdict) in verdicts {
            match verdict {
                Verdict::Down if has_just_come_up(context, *id) => {}
                Verdict::Down => has_fallen |= self.mark_down(context, *id),
                // This node's evidence may be all that keeps the member up, so refresh it before it
                // expires.
                Verdict::Doubtful => self.probe_unless_heard(context, *id, 1),
                Verdict::Cleared => {}
            }
        }
        // When adjacent members die, each verdict puts the next in doubt. Waiting a round for each
        // would take seconds.
        if has_fallen {
            for id in self.evidence(context).members_that_lost_observers() {
                self.probe_in_doubt(context, id);
            }
        }
        // A member stays down until there is new evidence from it or a voter withdraws its vote.
        // The disappearance of voters does not revive it (F27).
        for id in revivable {
            let at = verdicts.binary_search_by_key(&id, |(subject, _)| *subject);
            let verdict = at.ok().and_then(|at| verdicts.get(at));
            if verdict != Some(&(id, Verdict::Down)) {
                self.revive(context, id);
            }
        }
        let is_alone = context.table.live_len() <= 1;
        if is_alone && context.table.down_len() > 0 && !self.isolated {
            self.isolated = true;
            context.tell(Event::Isolated);
        } else if !is_alone && self.isolated {
            self.isolated = false;
            context.tell(Event::Rejoined);
        }
    }

    /// Marks a member down. Returns false if it was not live.
    fn mark_down(&mut self, context: &mut Context, id: NodeId) -> bool {
        debug_assert_ne!(id, context.own, "a node never takes itself down");
        let steady = context.intervals(STEADY_INTERVALS);
        let Some(record) = context.table.get_mut(id) else {
            debug_assert!(false, "a verdict about a member that is unknown");
            return false;
        };
        if record.condition != MemberState::Live {
            return false;
        }
        if context.now.saturating_since(record.since) > steady {
            record.recent_flaps = 0;
        }
        context.table.set_state(id, context.now, MemberState::Down);
        count(&mut context.metrics.verdicts);
        self.probes.cancel_probe(id);
        context.stale.neighbours = true;
        if let Some(observation) = self.observation_mut(id) {
            observation.end_suspicion();
            observation.hasten(context.now);
        }
        self.emit_down(context, id);
        true
    }

    /// Emits `MemberDown` if the member was reported as up.
    fn emit_down(&self, context: &mut Context, id: NodeId) {
        let record = context.table.get_mut(id);
        let Some(record) = record.filter(|record| record.told == Told::Up) else {
            return;
        };
        record.told = Told::Ended;
        let Some(record) = context.table.get(id) else {
            return;
        };
        let has_votes = self.votes.has_valid_against(Some(record), context.now);
        let event = Event::MemberDown {
            id,
            name: record.display_name(),
            generation: self.reported_generation(record),
            phi: self.phi(context.now, id),
            votes: self.count_votes(context, id),
            reason: match has_votes {
                true => DownReason::Votes,
                false => DownReason::Silence,
            },
        };
        context.tell(event);
    }

    /// Marks a down member up again.
    fn revive(&mut self, context: &mut Context, id: NodeId) {
        if !context.table.is_down(id) {
            return;
        }
        let is_deserted = context.table.home(id).live().is_empty();
        let are_many_down = context.table.down_len() >= context.table.live_len();
        context.table.set_state(id, context.now, MemberState::Live);
        context.stale.neighbours = true;
        // When many members are probed for recovery, spend the pings on those with no other
        // evidence.
        self.probes.cancel_probe(id);
        if let Some(record) = context.table.get_mut(id) {
            record.flaps = record.flaps.saturating_add(1);
            record.recent_flaps = record.recent_flaps.saturating_add(1);
        }
        let damping = damping(context, id);
        if let Some(observation) = self.observation_mut(id) {
            observation.damp(damping);
        }
        count(&mut context.metrics.flaps);
        self.record_unreported(context, id);
        // A node that had marked so many members down, or a whole datacenter, was probably
        // partitioned and has now reconnected (F45, D11).
        if are_many_down || is_deserted {
            let table = &context.table;
            let datacenter = table.datacenter_of(id);
            let others = table.down();
            for down in
                others.filter(|down| are_many_down || table.datacenter_of(*down) == datacenter)
            {
                if context.table.reaches(context.own, down) {
                    self.probes.ask_again(down, context.now);
                } else {
                    // It was marked down on the bridges' votes, which no longer show its datacenter
                    // as unreachable.
                    self.probes.refuted(down);
                    self.revivable.push(down);
                    context.stale.verdicts = true;
                }
            }
            probe_at_once(context);
        }
    }

    /// Whether a down member is due for removal: it has been down long enough, and its failure is
    /// certain enough.
    pub(crate) fn is_removable(&self, context: &Context, down: &Record) -> bool {
        debug_assert_eq!(down.condition, MemberState::Down);
        context.now.saturating_since(down.since) >= self.kept_for(context, down)
            && self.evidence(context).may_be_removed(down.id)
    }

    /// Whether this node accepts another node's removal of a member (N11). For a live member it
    /// does so only if it finds the member silent or does not communicate with it, and then marks
    /// it down. Otherwise it probes the member.
    pub(crate) fn accepts_removal(&mut self, context: &mut Context, id: NodeId) -> bool {
        if !context.table.is_live(id) {
            return true;
        }
        if !context.table.reaches(context.own, id) || self.evidence(context).finds_silent(id) {
            return self.mark_down(context, id);
        }
        self.probe_in_doubt(context, id);
        false
    }
}

/// Schedules the next probe turn immediately.
fn probe_at_once(context: &mut Context) {
    let soon = context.at_once();
    context.timers.advance(Timer::Probe, soon);
}

/// Whether an observed member has recently fallen silent.
fn has_just_fallen_silent(context: &Context, observation: &Observation) -> bool {
    let since = observation.silent_since();
    since.is_some_and(|since| since > context.intervals_ago(SETTLING_INTERVALS))
}

/// Returns what can be inferred about a probed member without its response.
pub(super) fn inference(context: &Context, votes: &Votes, id: NodeId) -> Inference {
    let Some(record) = context.table.get(id) else {
        return Inference::None;
    };
    if record.datacenter_id != context.table.datacenter_of(context.own) {
        return Inference::Elsewhere;
    }
    let long_ago = context.intervals_ago(REFUTATION_INTERVALS);
    if record.condition == MemberState::Down || has_just_voted(context, record) {
        Inference::Independent
    } else if votes.has_valid_against(Some(record), long_ago) {
        Inference::Unrefuted
    } else {
        Inference::None
    }
}

/// Whether a member has voted recently, by its own clock.
fn has_just_voted(context: &Context, record: &Record) -> bool {
    let age = context.age_of(record.log.generation());
    let lately = millis(context.intervals(SETTLING_INTERVALS));
    let mut votes = decode_votes(record.log.get(VOTES).unwrap_or_default());
    votes.any(|vote| age.saturating_sub(vote.age) < lately)
}

/// Whether a member has recovered within the last interval (F44).
///
/// While a cluster heals, refutations reach some nodes earlier than others. The next round
/// evaluates the member again.
fn has_just_come_up(context: &Context, id: NodeId) -> bool {
    let record = context.table.get(id);
    record.is_some_and(|record| context.has_just_come_up(record))
}

/// Returns the flap damping for a member (F43).
pub(super) fn damping(context: &Context, id: NodeId) -> Damping {
    context
        .table
        .get(id)
        .map_or(Damping::default(), |record| Damping {
            doublings: u32::from(record.recent_flaps.saturating_sub(1)),
            until: record
                .since
                .saturating_add(context.intervals(STEADY_INTERVALS)),
        })
}
