//! Detects that pushes overload this node's own link (rule M10k).
//!
//! That takes two signs at once: the pongs of several members wait in a standing queue, and peers ask
//! for much of what was pushed. A queue alone may belong to another program, and loss alone may be
//! random. Only a queue of more than an interval suffices alone, as does a
//! [backlog in a stream transport](super::stream_backlog).

use core::time::Duration;

use super::uploads::SIZE_RATIO;
use crate::base::backoff::Backoff;
use crate::base::identity::NodeId;
use crate::base::rtt::RttEstimator;
use crate::base::time::Instant;
use crate::context::Env;

/// The delay beyond the usual range from which a pong is late.
const MIN_QUEUE_DELAY: Duration = Duration::from_millis(20);
/// The number of samples that may raise the usual RTT. Later ones could be a queue that grows slowly.
const LEARNING_SAMPLES: u32 = 8;
/// Pushes count as lost if peers request at least their bytes divided by this.
const WANTED_SHARE_DIVISOR: usize = 4;

/// The intervals for which an overload lasts, and their backoff if pushes cause the next one.
const OVERLOAD_INTERVALS: u32 = 8;
const OVERLOAD_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 3,
};
/// The intervals for which an overload outlasts the last long delta.
pub(super) const PROLONGED_INTERVALS: u32 = 2;
/// The intervals without an overload after which that backoff starts again.
const RELAPSE_INTERVALS: u32 = 64;

/// The late pongs since the last prompt one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LatePongs {
    #[default]
    None,
    /// The queue may be this member's.
    From(NodeId),
    FromSeveral,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Overload {
    /// The RTT without a queue.
    usual: Option<RttEstimator>,
    samples: u32,
    latest_rtt: Duration,
    late: LatePongs,
    last_sample: Instant,
    /// The bytes that were pushed, and that peers have requested. Both halve in every round.
    pushed: usize,
    wanted: usize,
    /// The bytes of local writes in the last round and in this one.
    written: [usize; 2],
    /// Those of all rounds, halved in each, and their value when the overload began.
    written_lately: usize,
    cause: usize,
    until: Instant,
    relapses: u32,
}

impl Overload {
    pub(super) fn is_active(&self, now: Instant) -> bool {
        now < self.until
    }

    /// Whether the latest pong was late, although no overload is active.
    pub(super) fn is_suspected(&self, now: Instant) -> bool {
        self.late != LatePongs::None && !self.is_active(now)
    }

    pub(super) const fn needs_unloaded_rtt(&self) -> bool {
        self.usual.is_none()
    }

    /// Handles the RTT of a ping that preceded the pushes.
    pub(super) fn on_unloaded_rtt(&mut self, rtt: Duration) {
        self.usual.get_or_insert(RttEstimator::from_sample(rtt));
    }

    /// Handles the RTT of a ping among pushes.
    pub(super) fn on_rtt(&mut self, now: Instant, from: NodeId, rtt: Duration) {
        let Some(usual) = &mut self.usual else { return };
        self.last_sample = now;
        self.latest_rtt = rtt;
        if rtt > usual.timeout().saturating_add(MIN_QUEUE_DELAY) {
            self.late = match self.late {
                LatePongs::None => LatePongs::From(from),
                LatePongs::From(earlier) if earlier == from => self.late,
                LatePongs::From(_) | LatePongs::FromSeveral => LatePongs::FromSeveral,
            };
            return;
        }
        self.late = LatePongs::None;
        let is_far_lower = rtt.saturating_add(MIN_QUEUE_DELAY) < usual.smoothed();
        if self.samples < LEARNING_SAMPLES || is_far_lower {
            self.samples = self.samples.saturating_add(1);
            usual.update(rtt);
        }
    }

    pub(super) const fn on_pushed(&mut self, bytes: usize) {
        self.pushed = self.pushed.saturating_add(bytes);
    }

    pub(super) const fn on_written(&mut self, bytes: usize) {
        let [_, current] = &mut self.written;
        *current = current.saturating_add(bytes);
        self.written_lately = self.written_lately.saturating_add(bytes);
    }

    pub(super) const fn on_wanted(&mut self, bytes: usize) {
        self.wanted = self.wanted.saturating_add(bytes);
    }

    pub(super) fn on_round(&mut self, env: &Env) {
        if env.now - self.last_sample > env.link_intervals(1) {
            self.late = LatePongs::None;
        }
        self.pushed = self.pushed.div_euclid(2);
        self.wanted = self.wanted.div_euclid(2);
        self.written_lately = self.written_lately.div_euclid(2);
        let [_, last] = self.written;
        self.written = [last, 0];
    }

    /// Begins an overload if both signs are present.
    pub(super) fn review(&mut self, env: &Env, uploaded: usize) {
        let has_queue = self.late == LatePongs::FromSeveral;
        let has_loss = self.wanted >= self.pushed.div_euclid(WANTED_SHARE_DIVISOR);
        // A stream transport delays pushes for seconds before it drops any.
        let is_useless = has_loss || self.latest_rtt > env.link_intervals(1);
        if has_queue && is_useless {
            self.begin(env, uploaded);
        }
    }

    /// Begins an overload. Pushes do not cause it if the uploads, which send `uploaded` bytes per
    /// interval, take more of the link.
    pub(super) fn begin(&mut self, env: &Env, uploaded: usize) {
        if self.pushed <= uploaded || self.is_active(env.now) {
            return;
        }
        if env.now - self.until > env.link_intervals(RELAPSE_INTERVALS) {
            self.relapses = 0;
        }
        let time = OVERLOAD_BACKOFF.delay(env.link_intervals(OVERLOAD_INTERVALS), self.relapses);
        self.until = env.now + time;
        self.cause = self.written_lately;
        self.relapses = self.relapses.saturating_add(1);
        self.late = LatePongs::None;
    }

    /// Lets an overload last while deltas need the link.
    pub(super) fn prolong(&mut self, env: &Env) {
        if self.is_active(env.now) {
            self.until = self
                .until
                .max(env.now + env.link_intervals(PROLONGED_INTERVALS));
        }
    }

    /// Ends an overload if the recent writes are a small share of those that caused it.
    pub(super) fn end_without_cause(&mut self, now: Instant) {
        let recent: usize = self.written.iter().sum();
        if recent.saturating_mul(SIZE_RATIO) <= self.cause {
            self.until = self.until.min(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::protocol::testing::context;

    /// Whether pushes of 10 kB overload a link with an RTT of 4 ms, given pongs and requested bytes.
    fn is_overloaded(pongs: &[(u64, u64)], wanted: usize, uploaded: usize) -> bool {
        let env = context(|_| ()).env;
        let mut overload = Overload::default();
        overload.on_unloaded_rtt(Duration::from_millis(4));
        overload.on_pushed(10_000);
        overload.on_wanted(wanted);
        for &(from, millis) in pongs {
            let rtt = Duration::from_millis(millis);
            overload.on_rtt(env.now, NodeId::from_u64(from), rtt);
        }
        overload.review(&env, uploaded);
        overload.is_active(env.now)
    }

    #[test]
    fn an_overload_needs_a_queue_towards_several_members_and_lost_pushes() {
        let late = [(2, 200), (3, 200)];
        assert!(is_overloaded(&late, 5000, 0));
        assert!(is_overloaded(&[(2, 3000), (3, 3000)], 0, 0), "a stream");
        assert!(!is_overloaded(&late, 500, 0), "another program's queue");
        assert!(!is_overloaded(&late, 5000, 50_000), "the uploads' queue");
        assert!(!is_overloaded(&[(2, 4), (3, 5)], 5000, 0), "random loss");
        let one_slow_member = [(2, 200), (2, 200), (3, 4), (2, 200)];
        assert!(!is_overloaded(&one_slow_member, 5000, 0));
    }

    #[test]
    fn a_queue_that_grows_slowly_does_not_become_the_usual_rtt() {
        let ramp = Vec::from_iter((0..100).map(|it| (2 + it % 2, 4 + 2 * it)));
        assert!(is_overloaded(&ramp, 5000, 0));
    }
}
