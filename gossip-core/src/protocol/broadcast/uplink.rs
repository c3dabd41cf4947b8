//! What a sender does when its broadcasts do not get through (rule B18).
//!
//! A sender learns how far its stream has spread from the positions that members report. Half of
//! them decide, because a full uplink delays every member, and any other fault only a few. Silence
//! decides nothing: it may be a partition, which retention is there to bridge.
//!
//! # Invariants
//!
//! - `spread` never decreases.
//! - A review is scheduled while broadcasts are refused, so a refusal ends without further input.

use alloc::sync::Arc;
use core::time::Duration;

use smallvec::SmallVec;

use super::output::transmit;
use super::repair::any_bridge;
use super::sending::bytes_per_second;
use super::stream::{Stream, cost};
use crate::api::command::CommandError;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::rng::below;
use crate::base::time::{Instant, part};
use crate::context::{BroadcastItem, Effects, Env, Members, Receiver};
use crate::model::membership::peers::sample;
use crate::model::membership::{Audience, Record};
use crate::protocol::dissemination::timing::any_other;
use crate::wire::broadcast::BroadcastHead;

/// The time between two reviews of the backlog.
const REVIEW_PERIOD: Duration = Duration::from_millis(250);

/// The number of members whose position a review asks for.
const MEMBERS_PER_REVIEW: usize = 3;

/// The number of members whose latest report is kept.
const MAX_REPORTS: usize = 5;

/// How long a report counts.
const REPORT_TTL: Duration = Duration::from_secs(2);

/// The age at which a pushed broadcast is overdue.
const OVERDUE_AGE: Duration = Duration::from_secs(2);

/// The further age, in intervals, that periodic dissemination may take.
const PERIODIC_OVERDUE_INTERVALS: u32 = 8;

/// A backlog up to this size is not worth a request or a change of the push.
const MIN_BACKLOG_BYTES: usize = 16 << 10;

/// Broadcasts are refused while more than this is overdue.
const MAX_OVERDUE_BYTES: usize = 64 << 10;

/// Broadcasts are also refused while the backlog exceeds what the rate limit allows in this many
/// half seconds. A flood would otherwise be accepted for several seconds before any of it is overdue.
const MAX_BACKLOG_HALF_SECONDS: usize = 3;

/// How long the other members have to fetch repaired broadcasts from the first that got them.
const REPAIR_HOLD_TIME: Duration = Duration::from_secs(1);

/// A member's position in this node's stream.
#[derive(Debug)]
struct Report {
    member: NodeId,
    position: u64,
    at: Instant,
    /// Whether it lacked overdue broadcasts.
    is_behind: bool,
}

/// The latest response that carried broadcasts which no earlier one had.
#[derive(Clone, Copy, Debug)]
struct Repaired {
    member: NodeId,
    upto: u64,
    at: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Uplink {
    reports: Bounded<Report, MAX_REPORTS>,
    /// When a member last reported its position in this node's stream, or requested a part of it.
    last_feedback: Option<Instant>,
    /// The position that half of the reporting members have reached.
    spread: u64,
    next_review: Option<Instant>,
    is_overloaded: bool,
    /// Whether each push leaves this node once per tree.
    is_sparing: bool,
    repaired: Option<Repaired>,
}

/// Whether the broadcasts after `position` that are at least `min_age` old exceed `limit` bytes.
fn exceeds(env: &Env, own: &Stream, position: u64, min_age: Duration, limit: usize) -> bool {
    let latest_expiry = env.now + env.config.broadcast_ttl - min_age;
    let mut bytes = 0_usize;
    for (_, held) in own.after(position) {
        if bytes > limit || held.expires > latest_expiry {
            break;
        }
        bytes = bytes.saturating_add(cost(&held.content));
    }
    bytes > limit
}

fn overdue_age(env: &Env) -> Duration {
    let rounds = if env.is_eager() {
        Duration::ZERO
    } else {
        env.intervals(PERIODIC_OVERDUE_INTERVALS)
    };
    (OVERDUE_AGE.saturating_add(rounds)).min(part(env.config.broadcast_ttl, 2))
}

impl Uplink {
    /// Checks that another broadcast can be delivered.
    ///
    /// # Errors
    /// [`CommandError::BroadcastRateExceeded`], until the next review.
    pub(super) fn check(&self, env: &Env) -> Result<(), CommandError> {
        match self.next_review {
            Some(review) if self.is_overloaded => Err(CommandError::BroadcastRateExceeded {
                limit: bytes_per_second(env),
                retry_after: review.max(env.next_instant()) - env.now,
                is_congested: true,
            }),
            _ => Ok(()),
        }
    }

    /// Schedules a review. Call it before the new broadcast is added to `own`.
    pub(super) fn on_send(&mut self, env: &Env, own: Option<&Stream>) {
        if own.is_none_or(|own| own.bytes() == 0) {
            self.is_sparing = false;
        }
        self.next_review.get_or_insert(env.now + REVIEW_PERIOD);
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_review
    }

    /// Records a member's position in this node's stream.
    pub(super) fn on_report(&mut self, env: &Env, own: &Stream, member: NodeId, position: u64) {
        let is_behind = exceeds(env, own, position, overdue_age(env), MIN_BACKLOG_BYTES);
        self.is_sparing |= is_behind;
        self.last_feedback = Some(env.now);
        self.reports.retain(|report| report.member != member);
        self.reports.push(Report {
            member,
            position: position.min(own.position()),
            at: env.now,
            is_behind,
        });
    }

    /// Decides whether to answer a member's request for this node's broadcasts. `after` is the
    /// start of its first range.
    pub(super) fn admit_request(&mut self, env: &Env, member: NodeId, after: u64) -> bool {
        self.last_feedback = Some(env.now);
        // What was lost on the uplink is missing everywhere, and every member asks for it.
        let is_elsewhere = self.repaired.is_some_and(|it| {
            it.member != member && after < it.upto && env.now - it.at < REPAIR_HOLD_TIME
        });
        !(self.is_overloaded && is_elsewhere)
    }

    /// Records that a member was sent this node's broadcasts up to a number.
    pub(super) fn on_repaired(&mut self, env: &Env, member: NodeId, upto: u64) {
        let is_superseded = |it: Repaired| it.upto < upto || env.now - it.at >= REPAIR_HOLD_TIME;
        if self.repaired.is_none_or(is_superseded) {
            let at = env.now;
            self.repaired = Some(Repaired { member, upto, at });
        }
    }

    /// The member that forwards a push to all others, if this node spares its uplink.
    pub(super) fn delegate(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) -> Option<NodeId> {
        let local = members.table.overlay(Audience::Channel).local(env.own_id);
        if !self.is_sparing || local.len() <= 2 {
            return None;
        }
        let current = self.reports.iter().filter(|report| !report.is_behind);
        let current: SmallVec<NodeId, MAX_REPORTS> = (current.map(|report| report.member))
            .filter(|member| local.binary_search(member).is_ok())
            .collect();
        if current.is_empty() {
            return any_other(env, members, effects, Audience::Channel);
        }
        current.get(below(&mut effects.rng, current.len())).copied()
    }

    /// Judges the backlog and asks members for their positions, if that is due.
    pub(super) fn review(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        own: &Stream,
    ) {
        if self.next_review.take_if(|at| *at <= env.now).is_none() {
            return;
        }
        self.reports.retain(|it| env.now - it.at < REPORT_TTL);
        self.spread = self.spread.max(self.median_position());
        self.is_overloaded = false;
        if !exceeds(env, own, self.spread, Duration::ZERO, MIN_BACKLOG_BYTES) {
            return;
        }
        let peers = draw_peers(env, members, effects);
        if peers.is_empty() {
            // A member that joins or returns catches up by repair, and must not stop the sender.
            self.spread = own.position();
            return;
        }
        self.spread = self
            .spread
            .max(last_before_arrival(env, members, own, &peers));
        let max_backlog = (bytes_per_second(env).div_euclid(2))
            .saturating_mul(MAX_BACKLOG_HALF_SECONDS)
            .max(MAX_OVERDUE_BYTES);
        let is_late = exceeds(env, own, self.spread, overdue_age(env), MAX_OVERDUE_BYTES);
        let is_flood =
            env.is_eager() && exceeds(env, own, self.spread, Duration::ZERO, max_backlog);
        let has_feedback = (self.last_feedback).is_some_and(|at| env.now - at < overdue_age(env));
        self.is_overloaded = has_feedback && (is_late || is_flood);
        self.is_sparing |= self.is_overloaded;
        self.next_review = Some(env.now + REVIEW_PERIOD);

        // A member answers a request for the requester's own stream with its position (rule B16).
        let items: Arc<[_]> = Arc::new([BroadcastItem::Want {
            origin: Origin {
                id: env.own_id,
                generation: own.incarnation_start,
            },
            after: self.spread,
            upto: own.position(),
        }]);
        for peer in peers {
            let to = Receiver::Member(peer);
            transmit(effects, to, BroadcastHead::Request, Arc::clone(&items));
        }
    }

    /// The highest position that at least half of the reports have reached.
    fn median_position(&self) -> u64 {
        let mut positions: SmallVec<u64, MAX_REPORTS> =
            self.reports.iter().map(|report| report.position).collect();
        positions.sort_unstable();
        let middle = positions.len().div_euclid(2);
        positions.get(middle).copied().unwrap_or(0)
    }
}

/// The last broadcast that was sent before any of `peers` came up, or 0. Their lack of it says
/// nothing about the uplink.
fn last_before_arrival(env: &Env, members: &Members, own: &Stream, peers: &[NodeId]) -> u64 {
    let records = peers.iter().filter_map(|id| members.table.get(*id));
    let Some(arrival) = records.map(Record::since).min() else {
        return 0;
    };
    let expiry = arrival + env.config.broadcast_ttl;
    let earlier = own.after(0).take_while(|(_, held)| held.expires < expiry);
    earlier.last().map_or(0, |(number, _)| number)
}

/// Draws the members to ask: those of the local datacenter or, if there are none, a bridge.
fn draw_peers(env: &Env, members: &Members, effects: &mut Effects) -> SmallVec<NodeId, 16> {
    let local = members.table.overlay(Audience::Channel).local(env.own_id);
    let mut peers = sample(local, env.own_id, MEMBERS_PER_REVIEW, &mut effects.rng);
    if peers.is_empty() {
        peers.extend(any_bridge(env, members, effects));
    }
    peers
}
