//! How much of its backlog a lagging peer is sent at once, and the checkpoints that this needs (rule
//! M6e).
//!
//! A delta shows nothing until it is complete. While writes continue, each one therefore ends at a
//! checkpoint that the peer's link reaches within a few seconds.

use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::Env;
use crate::model::replica::{DeltaSender, Map};
use crate::protocol::flow::{FlowDelta, MAX_FLOWS};

/// The size of a peer's first step, which is about one initial window.
const MIN_STEP_BYTES: usize = 16 * 1024;
/// The time that a step should take.
const STEP_TIME: Duration = Duration::from_secs(4);
/// The same in RTTs, if that is longer. The link is idle for one RTT between two steps.
const STEP_RTTS: u32 = 8;
/// The intervals without a sign of lag after which no peer is taken to be behind.
const LAG_TIMEOUT: u32 = 30;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The size of each peer's next step, and until when it may begin. The link may change later.
    steps: Bounded<(Origin, usize, Instant), MAX_FLOWS>,
    /// The map's latest position, and until when writes count as continuing.
    latest: (u64, Instant),
    lagging_until: Instant,
}

impl Backlog {
    /// Keeps more checkpoints, because a peer is falling behind.
    pub(crate) fn on_lag(&mut self, env: &Env) {
        self.lagging_until = env.now.saturating_add(env.link_intervals(LAG_TIMEOUT));
    }

    /// The size of the next delta to a peer. `None` once writes have paused: the current state then
    /// takes fewer bytes than the steps that lead to it.
    pub(crate) fn step_bytes(&self, now: Instant, peer: Origin) -> Option<usize> {
        let known = self
            .steps
            .iter()
            .find(|(other, _, until)| *other == peer && now < *until);
        (now < self.latest.1).then(|| known.map_or(MIN_STEP_BYTES, |(_, bytes, _)| *bytes))
    }

    /// Sizes a peer's next step by the speed of the delta that it has just received.
    pub(crate) fn on_delivered(&mut self, now: Instant, peer: Origin, delta: FlowDelta) {
        let before = self.steps.take_first(|(other, ..)| *other == peer);
        let before = before.filter(|_| delta.is_step).map_or(0, |(_, it, _)| it);
        // A short delta may have passed in the burst allowance of a much slower link.
        let max = delta.bytes.max(before).saturating_mul(4);
        let took = now.saturating_since(delta.began).as_micros().max(1);
        let bytes = u128::try_from(delta.bytes).unwrap_or(u128::MAX);
        let time = STEP_TIME.max(delta.rtt.saturating_mul(STEP_RTTS));
        let carried = bytes.saturating_mul(time.as_micros()).div_euclid(took);
        let next = usize::try_from(carried).map_or(max, |it| it.min(max));
        self.steps.push((
            peer,
            next.max(MIN_STEP_BYTES),
            now.saturating_add(STEP_TIME),
        ));
    }

    /// Takes and drops checkpoints. Call this at the end of each input.
    pub(crate) fn checkpoint(&mut self, env: &Env, sessions: &mut DeltaSender, map: &mut Map) {
        if self.latest.0 != map.latest_position() {
            self.latest = (map.latest_position(), env.now.saturating_add(STEP_TIME));
        }
        let max_map = usize::try_from(env.config.max_map).unwrap_or(usize::MAX);
        let max_bytes = if map.bytes() <= MIN_STEP_BYTES {
            0
        } else if env.now < self.lagging_until {
            max_map.div_euclid(4)
        } else if env.now < self.latest.1 {
            // These bridge the time until a peer's lag shows.
            max_map.div_euclid(64)
        } else {
            0
        };
        if max_bytes == 0 {
            self.steps = Bounded::default();
        }
        sessions.checkpoint(map, MIN_STEP_BYTES.div_euclid(2), max_bytes);
    }
}
