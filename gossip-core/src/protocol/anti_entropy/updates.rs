//! Advertising recent changes.
//!
//! Recent changes explain most differences between two tables, so a SYN advertises them. If a SYN
//! does not explain the difference, the response contains the recent changes that it omitted (rule
//! E5).

use core::time::Duration;

use smallvec::SmallVec;

use super::machine::AntiEntropy;
use super::step::{ExchangeStep, FIRST_EXCHANGE_STEP};
use crate::api::config::Mode;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::recent_changes::MAX_RECENT_CHANGES;
use crate::context::{Env, Members, Planned};
use crate::model::membership::Record;
use crate::model::membership::Region;
use crate::protocol::path_mtu::PathMtu;
use crate::wire::message::MAX_DELTA_HEADER_BYTES;

/// The number of gossip intervals for which a member's log is listed as recently changed in this
/// node's SYNs after it has gained an entry. Push mode and differing tables extend this.
const ADVERTISE_INTERVALS: u32 = 4;

/// The maximum number of gossip intervals for which a member's log is listed as recently changed in
/// SYNs. It applies while this node's member table differs from those of its peers.
const MAX_ADVERTISE_INTERVALS: u32 = 60;

/// In push mode, changes to member logs are advertised long enough that only one change in this
/// many fails to reach some member. Comparing the hashes of id ranges finds those.
const CHANGES_PER_MISS: f64 = 1000.0;

/// The maximum number of unrequested deltas in a response, as far as they fit in one datagram. The
/// most recent changes are sent, since they best explain a difference. Large ones are only
/// summarised, because the peer may have them.
pub(super) const MAX_UNREQUESTED_DELTAS: usize = 12;

impl AntiEntropy {
    /// Handles table hashes that differ by more than the logs that the peer mentioned: plans to
    /// send the recent changes, or else to search the whole id space.
    pub(super) fn explain(
        &mut self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        step: &mut ExchangeStep,
        loss: f64,
    ) {
        self.differed = Some(env.now);
        if step.head.leg == FIRST_EXCHANGE_STEP
            && self.plan_recent_changes(env, members, path_mtu, step, loss)
        {
            return;
        }
        step.differing.push(Region::ALL);
    }

    /// Plans to send the recently changed logs that the peer did not mention. Returns whether they
    /// may account for the difference between the two member tables.
    fn plan_recent_changes(
        &self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        step: &mut ExchangeStep,
        loss: f64,
    ) -> bool {
        let period = self.advertising_period(env, members, env.now, loss);
        let recent = members.recent_changes.since(env.now, period);
        let unmentioned: SmallVec<NodeId, 16> =
            recent.filter(|id| !step.mentioned.contains(id)).collect();
        let fresh = members.changed_within(env, ADVERTISE_INTERVALS).count();
        // If every slot is recent, the list is probably incomplete.
        if unmentioned.is_empty() || fresh >= MAX_RECENT_CHANGES {
            return false;
        }
        let mut remaining = path_mtu.fill_to(env, step.from);
        for (n, origin) in unmentioned.into_iter().enumerate() {
            let (_, frontier) = members.known(origin);
            let after = frontier.saturating_sub(1);
            let rest = remaining.checked_sub(delta_size(members, origin, after));
            if let Some(rest) = rest.filter(|_| step.may_send && n < MAX_UNREQUESTED_DELTAS) {
                // The peer did not mention the change, so it probably lacks it. Sending it saves
                // two steps.
                step.send_delta(origin, after);
                remaining = rest;
            } else {
                step.plan.push(Planned::Summary(origin));
            }
        }
        true
    }

    /// Whether a member's log has changed recently, or a peer's member table has recently differed
    /// from this node's.
    pub(crate) fn has_updates(&self, env: &Env, members: &Members) -> bool {
        let lately = env.intervals_ago(ADVERTISE_INTERVALS);
        let mut changes = members.changed_within(env, ADVERTISE_INTERVALS);
        changes.next().is_some() || self.differed.is_some_and(|at| at >= lately)
    }

    /// Whether, in the last two intervals, a peer's table differed by more than the logs that it
    /// mentioned.
    pub(super) fn differs(&self, env: &Env, now: Instant) -> bool {
        self.differed >= Some(now - env.intervals(2))
    }

    /// Returns how long SYNs list a member's log as recently changed, given the current loss rate
    /// (rule E16).
    ///
    /// Each round reaches several peers, so within four rounds almost every node that missed the
    /// push has contacted one that did not. If tables still differ, loss is high and the period is
    /// extended.
    pub(crate) fn advertising_period(
        &self,
        env: &Env,
        members: &Members,
        now: Instant,
        loss: f64,
    ) -> Duration {
        match env.config.mode {
            _ if self.differs(env, now) => env.intervals(MAX_ADVERTISE_INTERVALS),
            Mode::Push => {
                let live = members.table.local_ring(env.own_id).live().len();
                let fresh = push_mode_rounds(live, env.config.fanout, loss);
                env.config.interval.mul_f64(fresh)
            }
            Mode::Pull | Mode::PushPull => env.intervals(ADVERTISE_INTERVALS),
        }
    }
}

/// Returns the number of rounds for which a change is advertised in push mode, which gives no
/// feedback on who missed it.
///
/// Once most members have a change, each receives it `fanout * (1 - loss)` times per round, and
/// misses it for `h` rounds with probability `exp(-h * fanout * (1 - loss))`. The result reaches
/// every member for all but one in [`CHANGES_PER_MISS`] changes.
fn push_mode_rounds(members: usize, fanout: u8, loss: f64) -> f64 {
    let members = f64::from(u32::try_from(members).unwrap_or(u32::MAX).max(1));
    let reached = f64::from(fanout) * (1.0 - loss);
    let rounds = libm::log(members * CHANGES_PER_MISS) / reached.max(0.1);
    rounds.clamp(
        f64::from(ADVERTISE_INTERVALS),
        f64::from(MAX_ADVERTISE_INTERVALS),
    )
}

/// Returns the start version of a delta, lowered past overwritten or deleted versions that the peer
/// may have missed (rule P8d). Zero, the whole log, if tombstones above `after` were
/// garbage-collected since the delta was planned.
pub(crate) fn lowest_equivalent_start(members: &Members, origin: NodeId, after: u64) -> u64 {
    let record = members.table.get(origin);
    record.map_or(0, |record| record.log().lowest_equivalent_start(after))
}

/// An upper bound on the encoded size of a delta with a member's log entries above version `after`.
pub(super) fn delta_size(members: &Members, origin: NodeId, after: u64) -> usize {
    let after = lowest_equivalent_start(members, origin, after);
    let log = members.table.get(origin).map(Record::log);
    let entries = log.map_or(0, |log| log.after(after).rest().len());
    entries.saturating_add(MAX_DELTA_HEADER_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::anti_entropy::step::testing::step;
    use crate::protocol::testing::{Context, at, context};
    use crate::wire::message::ModeTag;
    use std::vec::Vec;

    const MODE: ModeTag = ModeTag::PushPull;

    /// The plan in response to a SYN that does not explain the difference.
    fn explained(context: &Context) -> (Vec<Planned>, usize) {
        let mut sync = AntiEntropy::default();
        let mut step = step(context, 1, MODE, 5);
        sync.explain(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut step,
            0.0,
        );
        (step.plan, step.differing.len())
    }

    #[test]
    fn newest_changes_are_sent_and_older_ones_summarised() {
        let mut context = context(|_| ());
        for member in 1..=15 {
            let id = context.learn(member);
            context.members.recent_changes.record(id, context.env.now);
        }
        let (plan, differing) = explained(&context);
        assert_eq!((plan.len(), differing), (15, 0));
        let is_delta = |planned: &Planned| matches!(planned, Planned::Delta { after: 1, .. });
        assert!(plan[..MAX_UNREQUESTED_DELTAS].iter().all(is_delta));
        let mentioned = [3, 2, 1].map(|n| Planned::Summary(NodeId::from_u64(n)));
        assert_eq!(plan[MAX_UNREQUESTED_DELTAS..], mentioned);
    }

    #[test]
    fn changes_beyond_one_datagram_are_summarised() {
        let mut context = context(|_| ());
        for member in 1..=4 {
            let id = context.learn(member);
            context.members.recent_changes.record(id, context.env.now);
            context.members.table.change_log(id, |log| {
                log.write(0, b"large", Some(&[b'v'; 500]));
            });
        }
        let (plan, _) = explained(&context);
        let is_delta = |planned: &&Planned| matches!(planned, Planned::Delta { .. });
        assert_eq!(plan.iter().filter(is_delta).count(), 2);
        assert_eq!(plan.len(), 4);
    }

    #[test]
    fn hash_regions_are_compared_if_there_are_no_or_too_many_recent_changes() {
        let mut context = context(|_| ());
        assert_eq!(explained(&context), (Vec::new(), 1));
        for member in 0..u16::try_from(MAX_RECENT_CHANGES).unwrap() {
            let id = context.learn(member);
            context.members.recent_changes.record(id, context.env.now);
        }
        assert_eq!(explained(&context), (Vec::new(), 1));
    }

    #[test]
    fn changes_are_advertised_longer_while_tables_differ() {
        let mut context = context(|_| ());
        let mut sync = AntiEntropy::default();
        let interval = context.env.config.interval;
        assert_eq!(
            sync.advertising_period(&context.env, &context.members, context.env.now, 0.0),
            interval * ADVERTISE_INTERVALS
        );
        context.env.now = at(60_000);
        sync.explain(
            &context.env,
            &context.members,
            &context.path_mtu,
            &mut step(&context, 2, MODE, 5),
            0.0,
        );
        let lasts = |after| {
            sync.advertising_period(
                &context.env,
                &context.members,
                context.env.in_intervals(after),
                0.0,
            )
        };
        assert_eq!(lasts(2), interval * MAX_ADVERTISE_INTERVALS);
        assert_eq!(lasts(3), interval * ADVERTISE_INTERVALS);
    }

    #[test]
    fn push_mode_advertises_longer_under_loss() {
        let rounds = |members, loss| push_mode_rounds(members, 3, loss);
        assert!(rounds(1_000, 0.0) < rounds(1_000, 0.3));
        assert!(rounds(10, 0.0) < rounds(10_000, 0.0));
        assert_eq!(rounds(0, 0.0), f64::from(ADVERTISE_INTERVALS));
        assert_eq!(rounds(10_000, 1.0), f64::from(MAX_ADVERTISE_INTERVALS));
    }
}
