//! Timing and peer selection for requests that repair missed pushes (rule P8a).
//!
//! Missing data has usually just been reordered, so a node waits briefly before it requests it. It
//! retries at the measured RTT, each time with another peer. While this node or a peer is missing
//! data, pushes also carry summaries of other logs (rule P8b), so a node that missed a push
//! entirely finds out from the next one, whoever wrote it.

use core::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::identity::NodeId;
use crate::base::rtt::RttEstimator;
use crate::base::time::Instant;
#[cfg(feature = "map")]
use crate::base::time::part;
use crate::context::{Effects, Env, Members};
use crate::model::membership::peers::sample;
use crate::model::membership::{Audience, MemberState, Record};

/// How long data must be missing before it is requested, to allow for reordering.
pub(crate) const REPAIR_GRACE: Duration = Duration::from_millis(15);

/// The initial RTT estimate for repair requests.
const INITIAL_REPAIR_RTT: Duration = Duration::from_millis(20);
/// The lower bound of the RTT estimate for repair requests.
const MIN_REPAIR_RTT: Duration = Duration::from_millis(5);

/// The retry delay doubles after this many attempts.
pub(crate) const REPAIR_ATTEMPTS_PER_DOUBLING: u32 = 8;
const REPAIR_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: REPAIR_ATTEMPTS_PER_DOUBLING,
    max_doublings: u32::MAX,
};

/// The maximum retry delay, in intervals.
const MAX_REPAIR_BACKOFF_INTERVALS: u32 = 4;

/// The maximum number of requests sent at once.
pub(crate) const MAX_REPAIR_REQUESTS: usize = 8;

/// For how many gossip intervals after data was missed pushes also advertise the versions of other
/// logs.
const PIGGYBACK_INTERVALS: u32 = 3;

/// How many of the most recently changed logs a push advertises.
pub(crate) const ADVERTISED_NEWEST: usize = 2;
/// How many other recently changed logs a push advertises, in rotation.
pub(crate) const ADVERTISED_ROTATING: usize = 2;

/// The timing of repair requests. See the [module](self).
#[derive(Debug)]
pub(crate) struct RepairTiming {
    /// The receiver and time of the last request.
    last: Option<(NodeId, Instant)>,
    /// The smoothed RTT.
    rtt: RttEstimator,
    /// Until when pushes also advertise the versions of other logs.
    piggyback_until: Instant,
}

impl Default for RepairTiming {
    fn default() -> Self {
        Self {
            last: None,
            rtt: RttEstimator::new(INITIAL_REPAIR_RTT),
            piggyback_until: Instant::ORIGIN,
        }
    }
}

impl RepairTiming {
    /// Records a request to a peer.
    pub(crate) fn record_request(&mut self, env: &Env, to: NodeId) {
        self.last = Some((to, env.now));
        self.record_miss(env);
    }

    /// Records that this node or a peer is missing data.
    pub(crate) fn record_miss(&mut self, env: &Env) {
        self.piggyback_until = env.in_intervals(PIGGYBACK_INTERVALS);
    }

    /// Whether data was missed recently.
    pub(crate) fn has_recent_miss(&self, now: Instant) -> bool {
        now < self.piggyback_until
    }

    /// Updates the RTT estimate from a response. One that takes an interval or more is not a
    /// sample.
    pub(crate) fn on_answer(&mut self, env: &Env, from: NodeId) {
        let Some((_, at)) = self.last.take_if(|(to, _)| *to == from) else {
            return;
        };
        let rtt = env.now - at;
        if rtt < env.config.interval {
            self.rtt.update(rtt);
            self.rtt.raise_to(MIN_REPAIR_RTT);
        }
    }

    /// Raises the RTT estimate after a response that brought nothing new and was not awaited. Its
    /// request was repeated too early, which also made the last sample too low.
    #[cfg(feature = "map")]
    pub(crate) fn on_duplicate(&mut self, env: &Env) {
        let rtt = self.rtt.smoothed();
        (self.rtt).raise_to(rtt.saturating_add(part(rtt, 4)).min(env.config.interval));
    }

    /// Whether a response of this peer would answer the last request.
    #[cfg(feature = "map")]
    pub(crate) fn awaits(&self, from: NodeId) -> bool {
        self.last.is_some_and(|(to, _)| to == from)
    }

    /// The timeout for a response.
    #[cfg(feature = "map")]
    pub(crate) fn timeout(&self) -> Duration {
        self.rtt.smoothed().saturating_mul(3)
    }

    /// Returns when to retry after `tries` attempts. Requests sent together are retried together.
    pub(crate) fn next(&self, env: &Env, tries: u32) -> Instant {
        let pause = self.rtt.smoothed().saturating_mul(2);
        let pause = REPAIR_BACKOFF.delay(pause, tries);
        let pause = pause.min(env.intervals(MAX_REPAIR_BACKOFF_INTERVALS));
        env.now + pause
    }
}

/// The earliest time of the next requests, so that a burst of losses is repaired together.
pub(crate) fn earliest(now: Instant) -> Instant {
    now + MIN_REPAIR_RTT
}

/// Selects a random other live member of an audience in the local datacenter.
pub(crate) fn any_other(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    audience: Audience,
) -> Option<NodeId> {
    let live = members.table.overlay(audience).local(env.own_id);
    let drawn = sample(live, env.own_id, 1, &mut effects.rng);
    drawn.first().copied()
}

/// Selects the peer to ask for missing data: first `source`, which revealed that it is missing,
/// then `other`, and every third time the writer.
pub(crate) fn pick_peer(
    env: &Env,
    members: &Members,
    tries: u32,
    source: NodeId,
    writer: NodeId,
    other: Option<NodeId>,
) -> Option<NodeId> {
    let named = match tries {
        0 => Some(source),
        _ if tries.is_multiple_of(3) => Some(writer),
        _ => None,
    };
    let is_live =
        |record: &&Record| record.state() == MemberState::Live && record.id() != env.own_id;
    let is_reachable = |id: &NodeId| {
        let record = members.table.get(*id).filter(is_live);
        record.and_then(Record::address).is_some()
    };
    let named = named.filter(is_reachable);
    named.or_else(|| other.filter(is_reachable))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{at, context};

    const MEMBER: NodeId = NodeId::from_u64(2);
    const OTHER: NodeId = NodeId::from_u64(3);

    #[test]
    fn rtt_estimate_ignores_late_responses() {
        let mut context = context(|_| ());
        let mut timing = RepairTiming::default();
        timing.record_request(&context.env, MEMBER);
        context.env.now = at(5);
        timing.on_answer(&context.env, OTHER);
        assert_eq!(
            timing.rtt.smoothed(),
            INITIAL_REPAIR_RTT,
            "it was not asked"
        );
        timing.on_answer(&context.env, MEMBER);
        assert!(timing.rtt.smoothed() < INITIAL_REPAIR_RTT);
        let quick = timing.rtt.smoothed();
        timing.record_request(&context.env, MEMBER);
        context.env.now = context.env.in_intervals(1);
        timing.on_answer(&context.env, MEMBER);
        assert_eq!(timing.rtt.smoothed(), quick, "that is no answer");
    }

    #[test]
    fn backoff_doubles_every_eighth_attempt_up_to_a_bound() {
        let context = context(|_| ());
        let timing = RepairTiming::default();
        let pause = |tries| {
            let next = timing.next(&context.env, tries);
            next - context.env.now
        };
        for (tries, rtts) in [(0, 2), (7, 2), (8, 4), (23, 8), (24, 16)] {
            assert_eq!(pause(tries), INITIAL_REPAIR_RTT * rtts, "{tries}");
        }
        assert_eq!(
            pause(u32::MAX),
            context.env.intervals(MAX_REPAIR_BACKOFF_INTERVALS)
        );
    }

    #[test]
    fn repair_asks_the_sender_first_and_the_writer_every_third_time() {
        let mut context = context(|_| ());
        let (by, writer, other) = (context.learn(2), context.learn(3), context.learn(4));
        let requested = |tries| {
            pick_peer(
                &context.env,
                &context.members,
                tries,
                by,
                writer,
                Some(other),
            )
        };
        let expected = [by, other, other, writer, other, other, writer].map(Some);
        assert_eq!([0, 1, 2, 3, 4, 5, 6].map(requested), expected);
        let own = context.env.own_id;
        assert_eq!(
            pick_peer(&context.env, &context.members, 0, own, writer, Some(other)),
            Some(other)
        );
    }
}
