//! This node's lifecycle: joining, leaving, refuting votes and raising its generation.

use core::time::Duration;

use rand_core::Rng;

use super::departure::{Departure, LeaveStage};
use super::machine::Local;
use super::readiness::{JOIN_IDLE_INTERVALS, awaits_members};
use super::standing::Standing;
use super::start_rule::stands_for_cluster;
use crate::api::event::{Event, JoinCause};
use crate::api::hand_over::HandOver;
use crate::base::identity::{Generation, NodeId};
use crate::base::logging::{log, log_limited};
use crate::base::origin::Origin;
use crate::base::time::{Instant, UnixTime, part};
use crate::context::{Effects, Env, Members, Timer, count};
use crate::model::member_log::attribute::{
    Declared, PublishedVote, STATUS, encode_draining, encode_up,
};
use crate::model::member_log::log::Log;
use crate::model::membership::{MemberState, Record};
use crate::protocol::clock_skew::ClockSkew;

/// Intervals after which a joining node declares itself up even if new information still arrives.
const MAX_JOIN_INTERVALS: u32 = 30;

/// The pause beyond `acceptable_pause`, in intervals, from which observers on a good link may have
/// voted. The next heartbeat was due at most one interval into the silence.
const DOWN_AFTER_INTERVALS: f64 = 1.0;

/// How many times `Left` is pushed. Three is reliable enough at 30 % loss.
const LEAVE_PUSHES: u8 = 3;

/// What the caller must do after a step of leaving the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveStep {
    /// Push the departure.
    Push,
    /// The departure has been pushed often enough. The node sends nothing more.
    Silent,
}

impl Local {
    /// Starts the join. Only a node that has `bootstrap` and no seeds comes up immediately.
    pub(crate) fn begin_joining(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        debug_assert_eq!(self.standing, Standing::Joining);
        if env.config.seeds.is_empty() && !env.config.seeds_to_come {
            self.joining.cause = JoinCause::NoSeeds;
        }
        self.restart_join_timeouts(env, effects);
        self.on_seeds_changed(env);
        if env.config.bootstrap {
            self.start_alone(env, members, clocks, effects);
        }
    }

    fn restart_join_timeouts(&mut self, env: &Env, effects: &mut Effects) {
        self.joining.latest = env.in_intervals(MAX_JOIN_INTERVALS);
        if !self.joining.retries_seed {
            let at = env.in_intervals(JOIN_IDLE_INTERVALS);
            effects.timers.set(Timer::Announce, Some(at));
        }
    }

    /// Lets the node start a cluster without waiting for a running one (rule N3c).
    pub(crate) const fn skip_start_wait(&mut self) {
        self.joining.search.exempt();
    }

    /// Lets the node come up without a peer, because the application has declared it synced.
    #[cfg(feature = "map")]
    pub(crate) fn force_join(&mut self, env: &Env, effects: &mut Effects) {
        self.joining.is_forced = true;
        self.skip_start_wait();
        if self.standing == Standing::Joining {
            effects.timers.advance(Timer::Announce, env.next_instant());
        }
    }

    /// Whether a joining node has a live peer, or needs none to come up.
    pub(super) fn has_company(&self, env: &Env, members: &Members) -> bool {
        let has_learned_cluster = self.joining.search.has_found_cluster() && self.has_peer_table();
        members.table.live_len() > 1
            || has_learned_cluster
            || self.joining.is_forced
            || self.may_start_cluster(env)
    }

    /// Begins or abandons the wait for a running cluster. Call it at the end of each input.
    pub(crate) fn review_join(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        if self.standing != Standing::Joining {
            return;
        }
        if !self.has_company(env, members) {
            self.joining.search.abandon();
        } else if self.joining.search.ends_at().is_none() {
            self.joining.search.begin(env);
            if effects.timers.get(Timer::Announce).is_none() {
                self.restart_join_timeouts(env, effects);
            }
        }
    }

    /// Handles a change to a member's log. The first member that is up ends the wait for a cluster.
    pub(crate) fn on_member_changed(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        id: NodeId,
    ) {
        if self.standing != Standing::Joining || self.joining.search.has_found_cluster() {
            return;
        }
        if !stands_for_cluster(env, members, id) {
            return;
        }
        if self.joining.search.is_needed(env) {
            self.restart_join_timeouts(env, effects);
            // The tables of other waiting nodes say nothing about that member's cluster.
            if self.forget_peer_table() {
                self.joining.cause = JoinCause::Incomplete;
                effects.begin_exchange_with(env, members, id);
            }
        }
        self.on_cluster_found();
    }

    /// Records that a cluster runs already.
    pub(crate) const fn on_cluster_found(&mut self) {
        self.joining.search.on_cluster_found();
    }

    /// Ends the join of a node that has no seeds, and that no peer has contacted.
    pub(crate) fn start_alone(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        if self.joining.cause == JoinCause::NoSeeds {
            self.skip_start_wait();
            self.announce(env, members, clocks, effects);
        }
    }

    /// Records that a node which started without seeds now has a seed or a peer.
    pub(crate) fn expect_answer(&mut self) {
        if self.standing == Standing::Joining && self.joining.cause == JoinCause::NoSeeds {
            self.joining.cause = JoinCause::NoAnswer;
        }
    }

    /// Records that another node of this cluster has responded.
    pub(crate) fn on_answer(&mut self) {
        self.expect_answer();
        if self.joining.cause == JoinCause::NoAnswer {
            self.joining.cause = JoinCause::Incomplete;
        }
    }

    /// Records the sender of a message, while this node waits for a running cluster.
    pub(crate) fn on_caller(&mut self, env: &Env, members: &Members, sender: Origin) {
        if self.standing == Standing::Joining {
            self.joining.search.callers.record(env, members, sender);
        }
    }

    /// Extends the join timeout because a response delivered new information.
    pub(crate) fn on_join_progress(&self, env: &Env, effects: &mut Effects) {
        if self.standing == Standing::Joining && !self.joining.retries_seed {
            log!(
                debug,
                effects.logger,
                "join",
                "still learning the member table"
            );
            let mut at = env
                .in_intervals(JOIN_IDLE_INTERVALS)
                .min(self.joining.latest);
            // Nodes that start one after another must not postpone the end of the wait.
            if self.joining.search.is_needed(env)
                && let Some(ends_at) = self.joining.search.ends_at()
                && ends_at > env.now
            {
                at = at.min(ends_at);
            }
            let at = at.max(env.now);
            effects.timers.set(Timer::Announce, Some(at));
        }
    }

    /// Completes the join because the table has been learned.
    pub(crate) fn on_learned(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        self.on_peer_table();
        if self.standing == Standing::Joining {
            self.joining.cause = JoinCause::Learned;
            self.announce(env, members, clocks, effects);
        }
    }

    /// Makes a joining node contact a seed again at `at`, because parts of a response may have been
    /// reordered or lost.
    pub(crate) fn retry_seed_at(&mut self, effects: &mut Effects, at: Instant) {
        if self.standing == Standing::Joining {
            self.joining.retries_seed = true;
            effects.timers.advance(Timer::Announce, at);
        }
    }

    /// Contacts all seeds, or one in rotation in a large cluster, where many nodes may join at
    /// once.
    pub(crate) fn contact_seeds(&mut self, env: &Env, members: &Members, effects: &mut Effects) {
        debug_assert_eq!(self.standing, Standing::Joining);
        log!(debug, effects.logger, "join", "contacting seeds", seeds = ?env.config.seeds);
        if members.table.is_large() {
            self.contact_next_seed(env, effects);
        } else {
            effects.contact_all_seeds(env);
        }
    }

    fn contact_next_seed(&mut self, env: &Env, effects: &mut Effects) {
        self.joining.turn = self.joining.turn.saturating_add(1);
        effects.contact_seed(env, self.joining.turn);
    }

    /// Handles the join timer: contacts a seed again or completes the join.
    pub(crate) fn on_announce_due(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        if core::mem::take(&mut self.joining.retries_seed) && env.now < self.joining.latest {
            self.contact_next_seed(env, effects);
            self.on_join_progress(env, effects);
            return;
        }
        if !self.has_company(env, members) && !self.joining.has_timed_out_alone {
            self.joining.has_timed_out_alone = true;
            log!(warn, effects.logger, "join", "no seed answered; retrying" as reported,
                seeds = ?env.config.seeds);
        }
        self.announce(env, members, clocks, effects);
    }

    /// Declares a joining node up after a catch-up, if the cluster is large. During a mass join no
    /// two tables are equal, so waiting for that would delay the join.
    pub(crate) fn on_caught_up(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        if members.table.is_large() {
            self.on_peer_table();
            self.announce(env, members, clocks, effects);
        }
    }

    /// Declares a joining node up, once it knows `Config::expect` members, and has found a cluster
    /// or may start one. Does nothing in other states.
    pub(crate) fn announce(
        &mut self,
        env: &Env,
        members: &mut Members,
        clocks: &ClockSkew,
        effects: &mut Effects,
    ) {
        if self.standing != Standing::Joining {
            return;
        }
        if awaits_members(env, members) {
            log!(debug, effects.logger, "join", "waiting for the expected members",
                live = members.table.live_len(), expect = ?env.config.expect);
            let at = env.in_intervals(1);
            return effects.timers.set(Timer::Announce, Some(at));
        }
        if !self.has_company(env, members) {
            // `review_join` sets the timer again once that changes.
            return;
        }
        if !self.joining.search.is_over(env) {
            if let Some(at) = self.joining.search.ends_at() {
                effects.timers.advance(Timer::Announce, at);
            }
            return;
        }
        // On a slow link, the log of a member that has called in time may still be under way.
        let search = &self.joining.search;
        let awaits_caller = search.is_needed(env) && search.callers.is_pending(env, members);
        if awaits_caller && env.now < self.joining.latest {
            let at = env.now + part(env.config.interval, 4);
            return effects.timers.advance(Timer::Announce, at);
        }
        self.standing = Standing::Up;
        self.joining.is_joined_pending = true;
        self.up_since = time_of_coming_up(env, members, clocks);
        effects.timers.set(Timer::Announce, None);
        self.declare(env, members, effects);
    }

    /// Emits `Joined` if it is pending, and returns whether it did. Call it after the verdicts are
    /// evaluated and the members that are up have been reported.
    pub(crate) fn emit_joined(&mut self, members: &Members, effects: &mut Effects) -> bool {
        let is_due =
            self.standing == Standing::Up && core::mem::take(&mut self.joining.is_joined_pending);
        if is_due {
            debug_assert!(members.table.live_len() >= 1, "a node counts itself");
            let doubted = members.table.unreported().filter(|it| it.is_doubted());
            let others = members.table.live_len().saturating_sub(1);
            let members = others.saturating_sub(doubted.count());
            let cause = self.joining.cause;
            effects.emit(Event::Joined { members, cause });
        }
        is_due
    }

    /// Whether the node is up and has emitted [`Event::Joined`].
    pub(super) fn has_joined(&self) -> bool {
        self.standing == Standing::Up && !self.joining.is_joined_pending
    }

    /// Starts leaving, without announcing it yet. `knows_cluster` is whether this node has joined
    /// its cluster or may start one.
    pub(crate) fn leave(&mut self, env: &Env, effects: &mut Effects) {
        debug_assert!(matches!(self.standing, Standing::Joining | Standing::Up));
        self.standing = Standing::Leaving;
        log!(debug, effects.logger, "join", "leaving");
        self.departure = Some(Departure {
            stage: LeaveStage::Draining,
            began: env.now,
            knows_cluster: self.has_found_cluster(env),
            joins_until: effects.timers.get(Timer::Announce).unwrap_or(env.now),
            expects_seeds_until: self.expects_seeds_until(env),
            expects_call_until: self.expects_call_until(env),
            has_unsent_answers: false,
            had_work: false,
        });
        effects.timers.set(Timer::Announce, None);
        schedule_leave_step(env, effects);
    }

    /// Follows the seeds during a leave. A name may turn out to be this node's own.
    pub(crate) fn review_departure(&mut self, env: &Env) {
        if let Some(departure) = self.departure {
            self.departure = Some(Departure {
                knows_cluster: departure.knows_cluster || self.needs_no_seed(env),
                expects_seeds_until: self.expects_seeds_until(env),
                expects_call_until: self.expects_call_until(env),
                ..departure
            });
        }
    }

    /// Declares `Leaving`. The caller pushes the latest entry.
    pub(crate) fn declare_leaving(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        self.enter(LeaveStage::HandingOver);
        self.declare(env, members, effects);
    }

    /// Records the outcome of the hand-over, and reports an incomplete one.
    pub(crate) fn end_hand_over(&mut self, effects: &mut Effects, outcome: HandOver) {
        self.enter(LeaveStage::Ended(outcome));
        log!(debug, effects.logger, "join", "ended the hand-over", outcome = ?outcome);
        if let HandOver::Incomplete(unconfirmed) = outcome {
            effects.emit(Event::HandOverIncomplete { unconfirmed });
        }
    }

    const fn enter(&mut self, stage: LeaveStage) {
        if let Some(departure) = &mut self.departure {
            departure.stage = stage;
        }
    }

    /// Takes the next step of leaving: declares `Left`, repeats it, and then stops (rule N5).
    ///
    /// The caller pushes the departure in every mode. Rounds alone would be too slow, and the node
    /// cannot repair a loss once it has stopped.
    pub(crate) fn on_leave_due(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) -> LeaveStep {
        debug_assert_eq!(self.standing, Standing::Leaving);
        debug_assert!(self.leave_pushes <= LEAVE_PUSHES);
        if self.leave_pushes == LEAVE_PUSHES {
            self.stop(effects);
            effects.emit(Event::LeaveCompleted);
            return LeaveStep::Silent;
        }
        if self.leave_pushes == 0 {
            effects.publish(env, members, STATUS, Some(Declared::Left.encode()));
            let (own, now) = (env.own_id, env.now);
            members.table.set_state(own, now, MemberState::Left);
        }
        self.leave_pushes = self.leave_pushes.saturating_add(1);
        schedule_leave_step(env, effects);
        LeaveStep::Push
    }

    /// Stops the node permanently.
    pub(super) fn stop(&mut self, effects: &mut Effects) {
        debug_assert!(!self.has_left());
        self.standing = Standing::Left;
        effects.timers.clear();
    }

    /// Refutes a vote against this node by writing one more entry (rule F19). Returns whether the
    /// vote is newer than the last `ReportedDown`.
    pub(crate) fn refute(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        vote: &PublishedVote,
    ) -> bool {
        debug_assert_eq!(vote.subject, env.own_id);
        let (generation, frontier) = members.known(env.own_id);
        let stands = vote.generation == generation && vote.frontier >= frontier;
        if !stands {
            // A node that resumes often writes before it learns of the votes, which voids them.
            let is_new = |(_, reported)| (generation, vote.frontier) >= reported;
            return vote.generation == generation && self.reported_down.is_none_or(is_new);
        }
        if vote.frontier > frontier {
            // No peer can know more of this log than its writer. The vote is forged, with a
            // frontier that writes might never reach, or refers to an earlier process with the same
            // generation.
            request_new_generation(env, members, effects, vote.generation);
            return false;
        }
        log!(
            debug,
            effects.logger,
            "member",
            "refuted a vote against this node"
        );
        count(&mut effects.metrics.refutations);
        self.declare(env, members, effects);
        true
    }

    /// Refutes this node's removal by writing an entry with a higher version than the tombstone
    /// that records it (rule N11).
    pub(super) fn refute_removal(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
    ) {
        count(&mut effects.metrics.refutations);
        log_limited!(
            info,
            effects.logger,
            env.now,
            "member",
            "refuted the removal of this node"
        );
        members
            .table
            .change_log(env.own_id, Log::skip_tombstone_version);
        self.declare(env, members, effects);
        self.emit_reported_down(env, members, effects);
    }

    /// Handles a time in which this process did not run. Its observers withdraw their votes as soon
    /// as they hear from it, so it may never see them (rule F19a).
    pub(crate) fn on_pause(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        gap: Duration,
    ) {
        self.joining.search.on_pause(gap);
        let intervals = gap.div_duration_f64(env.config.interval);
        let is_long = intervals >= env.config.acceptable_pause + DOWN_AFTER_INTERVALS;
        if is_long && self.has_joined() && members.table.live_len() > 1 {
            self.emit_reported_down(env, members, effects);
        }
    }

    /// Emits `ReportedDown`, at most once per interval (rule F19a).
    pub(crate) fn emit_reported_down(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        let is_due = |(at, _)| env.now - at >= env.config.interval;
        if self.reported_down.is_none_or(is_due) {
            self.reported_down = Some((env.now, members.known(env.own_id)));
            effects.emit(Event::ReportedDown);
        }
    }

    /// Writes this node's status, even if unchanged, since any new entry refutes a vote.
    pub(crate) fn declare(&self, env: &Env, members: &mut Members, effects: &mut Effects) {
        match self.declared() {
            Declared::Up => effects.publish(env, members, STATUS, Some(&encode_up(self.up_since))),
            Declared::Leaving if self.is_draining() => {
                effects.publish(env, members, STATUS, Some(&encode_draining(self.up_since)));
            }
            other => effects.publish(env, members, STATUS, Some(other.encode())),
        }
    }
}

/// Schedules the next step of leaving, late enough for the update to cross the cluster while this
/// node still responds.
pub(crate) fn schedule_leave_step(env: &Env, effects: &mut Effects) {
    let step: Duration = part(env.config.interval, 4);
    let at = env.now + step;
    effects.timers.set(Timer::Leave, Some(at));
}

/// Requests a generation above `generation`, because peers hold state under this node's id that
/// this process did not write, such as that of an earlier process whose clock was ahead.
///
/// The generation is raised once at the end of the input, however many requests there are (rule
/// N8). A generation too far in the future is rejected.
pub(crate) fn request_new_generation(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    generation: Generation,
) {
    debug_assert!(generation >= env.generation, "it is outlived already");
    match effects.hlc.observe(&env.clock, env.now, generation.stamp()) {
        Ok(()) => effects.stale.generation = true,
        Err(refused) => {
            effects.reject_stamp(env, members, env.own_id, Some(env.address), refused.ahead);
        }
    }
}

/// Takes a new generation from the clock and rewrites this node's log under it. It is above every
/// stamp that the clock has seen, unless the clock [was
/// reset](crate::base::hlc::HybridClock::reset).
pub(crate) fn raise_generation(env: &mut Env, members: &mut Members, effects: &mut Effects) {
    count(&mut effects.metrics.outlived);
    // Heartbeats name their sender mostly by the generation, and a whole fleet may correct its
    // clocks in the same millisecond (rule N17a).
    let [a, b, ..] = effects.rng.next_u32().to_le_bytes();
    let skipped = u16::from_le_bytes([a, b]);
    let generation = Generation::new(effects.hlc.tick_after(&env.clock, env.now, skipped));
    debug_assert_ne!(generation, env.generation);
    env.generation = generation;
    log_limited!(info, effects.logger, env.now, "repair",
        "raised the generation to supersede state that peers hold", generation = %generation);
    members
        .table
        .replace_log(env.own_id, |log| log.reissue(generation, 0));
    effects.stale.own_votes = true;
    members.recent_changes.record(env.own_id, env.now);
    effects.flush_soon(env);
}

/// The time that a node publishes when it comes up (rule N1a). It follows those of the live members,
/// because a node with a late clock may have too few samples yet to correct it.
fn time_of_coming_up(env: &Env, members: &Members, clocks: &ClockSkew) -> UnixTime {
    let now = clocks.cluster_time(env, members);
    // Otherwise one time from the far future would pass to every later member.
    let limit = now.saturating_add(env.config.max_clock_skew);
    let live = (members.table.iter()).filter(|it| it.state() == MemberState::Live);
    live.filter_map(Record::up_since)
        .map(|since| since.saturating_add(Duration::from_millis(1)))
        .filter(|after| *after <= limit)
        .fold(now, UnixTime::max)
}
