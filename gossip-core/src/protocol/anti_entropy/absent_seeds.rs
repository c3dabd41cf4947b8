//! Calls to the seeds that are not live members (rule E18c).
//!
//! Such a seed may have restarted without its data, and then starts a new cluster unless a member
//! calls it in time (rule N3c). The members take turns, so that a seed which is gone for good costs
//! a few calls per interval in a cluster of any size. The same turns serve for the lookups of names.
//! Where turns are rare, the members with the [duty](super::seed_duty) for a seed look for that
//! one in every round.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::seed_duty::SeedDuty;
use crate::api::seed::SeedList;
use crate::base::time::{Instant, nanos};
use crate::context::{Effects, Env, Members};

/// How many members of a datacenter look for the absent seeds in each round, on average.
const CALLERS: u64 = 3;

/// The largest datacenter in which every member has a turn while a seed waits (rule N3c).
const MAX_MEMBERS_WITHOUT_DUTY: u64 = 12;

/// The time from a change until a member reviews the duties out of turn, since it may be the only
/// one that lists a seed. If many members see that change, their turns have settled it by then.
const REVIEW_DELAY_INTERVALS: u32 = 3;

/// The time after its join in which a member may not have learned of a live seed.
const NEWCOMER_INTERVALS: u32 = 3;

/// The review of the duties that follows the join, new seeds, or the datacenter's growth.
#[derive(Clone, Copy, Debug, Default)]
enum ExtraReview {
    #[default]
    Unscheduled,
    At(Instant),
    Done,
}

/// The seeds that this node looks for in the current round.
#[derive(Debug, Default)]
pub(crate) struct AbsentSeeds {
    is_own_turn: bool,
    duty: SeedDuty,
    extra_review: ExtraReview,
    first_round: Option<Instant>,
    addresses: Vec<SocketAddr>,
}

impl AbsentSeeds {
    /// Selects the seeds of a new round. `running` estimates the members of this datacenter that
    /// can take turns. O(seeds × members) with the turn or a duty, and otherwise O(1).
    pub(crate) fn on_round(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        running: u64,
        is_own: impl Fn(SocketAddr) -> bool,
    ) {
        self.is_own_turn = has_turn(env, members, running);
        let first_round = *self.first_round.get_or_insert(env.now);
        let needs_duties = running > MAX_MEMBERS_WITHOUT_DUTY;
        if !needs_duties {
            self.extra_review = ExtraReview::Unscheduled;
        }
        let is_review_due = needs_duties && self.advance_extra_review(env);
        let may_take_duty = needs_duties && (self.is_own_turn || is_review_due);
        if may_take_duty || self.duty.is_held() {
            self.duty.review(env, members, effects, &is_own);
        }
        self.addresses.clear();
        if !self.is_own_turn && !self.duty.is_held() {
            return;
        }
        let is_newcomer = env.now - first_round < env.intervals(NEWCOMER_INTERVALS);
        for &seed in &env.config.seeds {
            let is_served = self.is_own_turn || self.duty.includes_address(seed);
            if !is_served || is_own(seed) || members.table.has_live_member_at(seed) {
                continue;
            }
            // A newcomer may not have learned of the seed yet, and a crowd of them would load it.
            let is_known = || members.table.iter().any(|it| it.address() == Some(seed));
            if !is_newcomer || is_known() {
                self.addresses.push(seed);
            }
        }
    }

    /// Records which seeds are names.
    pub(crate) fn on_seeds(&mut self, list: &SeedList) {
        self.duty.on_seeds(list);
    }

    /// Prompts a review of the duties.
    pub(crate) const fn on_seeds_set(&mut self) {
        if matches!(self.extra_review, ExtraReview::Done) {
            self.extra_review = ExtraReview::Unscheduled;
        }
    }

    /// Returns whether the extra review is due in this round.
    fn advance_extra_review(&mut self, env: &Env) -> bool {
        match self.extra_review {
            ExtraReview::Unscheduled => {
                self.extra_review = ExtraReview::At(env.in_intervals(REVIEW_DELAY_INTERVALS));
                false
            }
            ExtraReview::At(due) if due <= env.now => {
                self.extra_review = ExtraReview::Done;
                true
            }
            ExtraReview::At(_) | ExtraReview::Done => false,
        }
    }

    /// Whether this node has the turn, or the duty for this name.
    pub(crate) fn looks_up(&self, name: &str) -> bool {
        self.is_own_turn || self.duty.includes_name(name)
    }

    /// The absent seeds that this node calls in this round.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

fn has_turn(env: &Env, members: &Members, running: u64) -> bool {
    // No other member of its datacenter may have a route to a remote seed.
    if env.config.bridge && members.table.is_bridge(env.own_id) {
        return true;
    }
    // The members with the duty call too.
    let callers = CALLERS.saturating_sub(u64::from(running > MAX_MEMBERS_WITHOUT_DUTY));
    let round = env.now.as_nanos().checked_div(nanos(env.config.interval));
    let offset = round.unwrap_or(0).wrapping_mul(callers);
    let turn = env
        .own_id
        .as_u64()
        .wrapping_add(offset)
        .checked_rem(running);
    turn.is_none_or(|it| it < callers)
}
