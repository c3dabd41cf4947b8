//! This node's lifecycle: joining, leaving, refuting votes and raising its generation.

use core::time::Duration;

use super::{Local, Standing};
use crate::context::{Context, Timer, count};
use crate::event::{Event, JoinCause};
use crate::identity::Generation;
use crate::membership::MemberState;
use crate::state::attribute::{Declared, PublishedVote, STATUS, encode_up};
use crate::state::log::Log;
use crate::time::{Instant, part};

/// Intervals without new information after which a joining node declares itself up anyway, since it
/// may be the first (N3).
const JOIN_IDLE_INTERVALS: u32 = 3;

/// Intervals after which a joining node declares itself up even if new information still arrives.
const MAX_JOIN_INTERVALS: u32 = 30;

/// How many times `Left` is pushed. Three is reliable enough at 30 % loss.
const LEAVE_PUSHES: u8 = 3;

/// The state of a join.
#[derive(Debug)]
pub(super) struct Joining {
    /// The cause to report if the join completes now.
    cause: JoinCause,
    /// The deadline of the join.
    latest: Instant,
    /// Whether the node is waiting for reordered parts of a response, and will then contact a seed
    /// again.
    asks_again: bool,
    /// The position in the rotation of seeds.
    turn: usize,
    /// Whether the node is up but has not emitted `Joined` yet.
    is_joined_pending: bool,
}

impl Default for Joining {
    fn default() -> Self {
        Self {
            cause: JoinCause::NoAnswer,
            latest: Instant::ORIGIN,
            asks_again: false,
            turn: 0,
            is_joined_pending: false,
        }
    }
}

/// The action after a step of leaving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaveStep {
    /// Push the departure.
    Push,
    /// The departure has been pushed often enough. The node sends nothing more.
    Silent,
}

impl Local {
    /// Starts the join. A node without seeds, and with none to come, declares itself up
    /// immediately.
    pub(crate) fn begin_joining(&mut self, context: &mut Context) {
        debug_assert_eq!(self.standing, Standing::Joining);
        if context.config.seeds.is_empty() && !context.config.seeds_to_come {
            self.joining.cause = JoinCause::NoSeeds;
            self.announce(context);
        } else {
            let at = context.in_intervals(JOIN_IDLE_INTERVALS);
            context.timers.set(Timer::Announce, Some(at));
            self.joining.latest = context.in_intervals(MAX_JOIN_INTERVALS);
        }
    }

    /// Records that another node of this cluster has responded.
    pub(crate) fn on_answer(&mut self) {
        if self.joining.cause == JoinCause::NoAnswer {
            self.joining.cause = JoinCause::Incomplete;
        }
    }

    /// Extends the join timeout because a response delivered new information.
    pub(crate) fn on_news(&self, context: &mut Context) {
        if self.standing == Standing::Joining && !self.joining.asks_again {
            let at = context.in_intervals(JOIN_IDLE_INTERVALS);
            let at = at.min(self.joining.latest).max(context.now);
            context.timers.set(Timer::Announce, Some(at));
        }
    }

    /// Completes the join because the table has been learned.
    pub(crate) fn on_learned(&mut self, context: &mut Context) {
        if self.standing == Standing::Joining {
            self.joining.cause = JoinCause::Learned;
            self.announce(context);
        }
    }

    /// Makes a joining node contact a seed again at `at`, because parts of a response may have been
    /// reordered or lost.
    pub(crate) fn ask_again_at(&mut self, context: &mut Context, at: Instant) {
        if self.standing == Standing::Joining {
            self.joining.asks_again = true;
            context.timers.advance(Timer::Announce, at);
        }
    }

    /// Contacts all seeds, or one in rotation in a large cluster, where many nodes may join at
    /// once.
    pub(crate) fn ask_seeds(&mut self, context: &mut Context) {
        debug_assert_eq!(self.standing, Standing::Joining);
        if context.table.is_large() {
            self.ask_next_seed(context);
        } else {
            context.ask_all_seeds();
        }
    }

    fn ask_next_seed(&mut self, context: &mut Context) {
        self.joining.turn = self.joining.turn.saturating_add(1);
        context.ask_a_seed(self.joining.turn);
    }

    /// Handles the join timer: contacts a seed again or completes the join.
    pub(crate) fn on_announce_due(&mut self, context: &mut Context) {
        if core::mem::take(&mut self.joining.asks_again) && context.now < self.joining.latest {
            self.ask_next_seed(context);
            self.on_news(context);
        } else {
            self.announce(context);
        }
    }

    /// Declares a joining node up, once it knows `Config::expect` members. Does nothing in other
    /// states.
    pub(crate) fn announce(&mut self, context: &mut Context) {
        if self.standing != Standing::Joining {
            return;
        }
        if awaits_members(context) {
            let at = context.in_intervals(1);
            return context.timers.set(Timer::Announce, Some(at));
        }
        self.standing = Standing::Up;
        self.joining.is_joined_pending = true;
        self.up_since = context.common_time();
        context.timers.set(Timer::Announce, None);
        self.declare(context);
    }

    /// Emits `Joined` if it is pending, and returns whether it did. Call it after the verdicts are
    /// evaluated and the members that are up have been reported.
    pub(crate) fn emit_joined(&mut self, context: &mut Context) -> bool {
        let tells =
            self.standing == Standing::Up && core::mem::take(&mut self.joining.is_joined_pending);
        if tells {
            debug_assert!(context.table.live_len() >= 1, "a node counts itself");
            let members = context.table.live_len().saturating_sub(1);
            let cause = self.joining.cause;
            context.tell(Event::Joined { members, cause });
        }
        tells
    }

    /// Whether the node is up and has emitted [`Event::Joined`].
    pub(super) fn has_joined(&self) -> bool {
        self.standing == Standing::Up && !self.joining.is_joined_pending
    }

    /// Starts leaving. The caller pushes the latest entry.
    pub(crate) fn leave(&mut self, context: &mut Context) {
        debug_assert!(matches!(self.standing, Standing::Joining | Standing::Up));
        self.standing = Standing::Leaving;
        context.timers.set(Timer::Announce, None);
        self.declare(context);
        schedule_leave_step(context);
    }

    /// Takes the next step of leaving: declares `Left`, repeats it, and then stops (N5).
    ///
    /// The caller pushes the departure in every mode. Rounds alone would be too slow, and the node
    /// cannot repair a loss once it has stopped.
    pub(crate) fn on_leave_due(&mut self, context: &mut Context) -> LeaveStep {
        debug_assert_eq!(self.standing, Standing::Leaving);
        debug_assert!(self.farewells <= LEAVE_PUSHES);
        if self.farewells == LEAVE_PUSHES {
            self.fall_silent(context);
            context.tell(Event::LeaveCompleted);
            return LeaveStep::Silent;
        }
        if self.farewells == 0 {
            context.write(STATUS, Some(Declared::Left.encode()));
            let (own, now) = (context.own, context.now);
            context.table.set_state(own, now, MemberState::Left);
        }
        self.farewells = self.farewells.saturating_add(1);
        schedule_leave_step(context);
        LeaveStep::Push
    }

    /// Stops the node permanently.
    pub(super) fn fall_silent(&mut self, context: &mut Context) {
        debug_assert!(!self.has_left());
        self.standing = Standing::Left;
        context.timers.clear();
    }

    /// Refutes a vote against this node by writing one more entry (F19).
    pub(crate) fn refute(&self, context: &mut Context, vote: &PublishedVote) {
        debug_assert_eq!(vote.subject, context.own);
        let (generation, frontier) = context.known(context.own);
        let stands = vote.generation == generation && vote.frontier >= frontier;
        if !stands {
            return;
        }
        if vote.frontier > frontier {
            // No peer can know more of this log than its writer. The vote is forged, with a
            // frontier that writes might never reach, or refers to an earlier process with the same
            // generation.
            return request_new_generation(context, vote.generation);
        }
        count(&mut context.metrics.refutations);
        self.declare(context);
    }

    /// Refutes this node's removal by writing an entry above its member tombstone (N11).
    pub(super) fn refute_removal(&self, context: &mut Context) {
        count(&mut context.metrics.refutations);
        context
            .table
            .change_log(context.own, Log::skip_tombstone_version);
        self.declare(context);
    }

    /// Writes this node's status, even if unchanged, since any new entry refutes a vote.
    fn declare(&self, context: &mut Context) {
        match self.declared() {
            Declared::Up => context.write(STATUS, Some(&encode_up(self.up_since))),
            other => context.write(STATUS, Some(other.encode())),
        }
    }
}

/// Whether the node knows fewer members than `Config::expect`.
pub(super) fn awaits_members(context: &Context) -> bool {
    let known = context.table.living_len();
    known < usize::from(context.config.expect)
}

/// Schedules the next step of leaving, late enough for the update to cross the cluster while this
/// node still responds.
fn schedule_leave_step(context: &mut Context) {
    let step: Duration = part(context.config.interval, 4);
    let at = context.now.saturating_add(step);
    context.timers.set(Timer::Leave, Some(at));
}

/// Requests a generation above `generation`, because peers hold state under this node's id that
/// this process did not write, such as that of an earlier process whose clock was ahead.
///
/// The generation is raised once at the end of the input, however many requests there are (N8). A
/// generation too far in the future is rejected.
pub(crate) fn request_new_generation(context: &mut Context, generation: Generation) {
    debug_assert!(generation >= context.generation, "it is outlived already");
    match context.clock.observe(context.now, generation.stamp()) {
        Ok(()) => context.stale.generation = true,
        Err(refused) => {
            context.refuse_skew(context.own, Some(context.address), refused.ahead);
        }
    }
}

/// Takes a new generation from the clock and rewrites this node's log under it. It is above every
/// stamp that the clock has seen, unless the clock [was reset](crate::hlc::Clock::begin_anew).
pub(crate) fn raise_generation(context: &mut Context) {
    count(&mut context.metrics.outlived);
    let generation = Generation::new(context.clock.tick(context.now));
    debug_assert_ne!(generation, context.generation);
    context.generation = generation;
    context
        .table
        .replace_log(context.own, |log| log.reissue(generation, 0));
    context.stale.own_votes = true;
    context.recent_changes.note(context.own, context.now);
    context.flush_soon();
}
