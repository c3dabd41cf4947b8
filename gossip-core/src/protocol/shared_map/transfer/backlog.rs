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
use crate::model::replica::{DeltaSender, Map, StepLimit};
use crate::protocol::flow::{FlowDelta, MAX_FLOWS};

/// The size of a peer's first step, which is about one initial window.
const MIN_STEP_BYTES: usize = 16 * 1024;
/// The bytes that snapshots may keep, however low `max_map` is.
const MIN_SNAPSHOT_BUDGET: usize = 16 << 20;
/// The time that a step should take.
const STEP_TIME: Duration = Duration::from_secs(4);
/// The same in RTTs, if that is longer. The link is idle for one RTT between two steps.
const STEP_RTTS: u32 = 8;
/// The intervals without a sign of lag after which no peer is taken to be behind.
const LAG_TIMEOUT: u32 = 30;

/// The weight of earlier deltas in a peer's load. Bursts of writes span several steps.
const LOAD_DECAY: f64 = 0.75;

/// What the deltas to one peer have shown.
#[derive(Clone, Copy, Debug)]
struct Follower {
    peer: Origin,
    step_bytes: usize,
    /// Until when its next delta continues them. The link may change later.
    until: Instant,
    /// The positions of this node and of the peer in the apply order, after the last delta.
    positions: [u64; 2],
    /// How far each has advanced during the recent deltas.
    advances: [f64; 2],
}

impl Follower {
    fn load(&self) -> f64 {
        let [own, peer] = self.advances;
        own / peer.max(1.0)
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    followers: Bounded<Follower, MAX_FLOWS>,
    /// The map's latest position, and until when writes count as continuing.
    latest: (u64, Instant),
    lagging_until: Instant,
}

impl Backlog {
    /// Keeps more checkpoints, because a peer is falling behind.
    pub(crate) fn on_lag(&mut self, env: &Env) {
        self.lagging_until = env.now + env.link_intervals(LAG_TIMEOUT);
    }

    /// Whether writes continue.
    pub(crate) fn is_growing(&self, now: Instant) -> bool {
        now < self.latest.1
    }

    /// The size of the next delta to a peer. `None` once writes have paused: the current state then
    /// takes fewer bytes than the steps that lead to it.
    pub(crate) fn step_limit(&self, now: Instant, peer: Origin) -> Option<StepLimit> {
        let known = (self.followers.iter()).find(|it| it.peer == peer && now < it.until);
        self.is_growing(now).then(|| StepLimit {
            max_bytes: known.map_or(MIN_STEP_BYTES, |it| it.step_bytes),
            load: known.map_or(0.0, Follower::load),
        })
    }

    /// Sizes a peer's next step by the speed of the delta that it has just received, which ends at
    /// the position `as_of`. Returns whether the peer's lag grows.
    pub(crate) fn on_delivered(
        &mut self,
        now: Instant,
        peer: Origin,
        delta: FlowDelta,
        as_of: u64,
    ) -> bool {
        let known = self.followers.take_first(|it| it.peer == peer);
        let positions = [self.latest.0, as_of];
        let mut advances = [0.0; 2];
        if let Some(known) = known.filter(|it| delta.began < it.until) {
            let changes = positions.into_iter().zip(known.positions);
            for ((sum, earlier), (to, from)) in advances.iter_mut().zip(known.advances).zip(changes)
            {
                let advance = u32::try_from(to.saturating_sub(from)).unwrap_or(u32::MAX);
                *sum = earlier * LOAD_DECAY + f64::from(advance);
            }
        }
        let before = match known {
            Some(known) if delta.is_step => known.step_bytes,
            _ => 0,
        };
        // A short delta may have passed in the burst allowance of a much slower link.
        let max = delta.bytes.max(before).saturating_mul(4);
        let took = (now - delta.began).as_micros().max(1);
        let bytes = u128::try_from(delta.bytes).unwrap_or(u128::MAX);
        let time = STEP_TIME.max(delta.rtt.saturating_mul(STEP_RTTS));
        let carried = bytes.saturating_mul(time.as_micros()).div_euclid(took);
        let next = usize::try_from(carried).map_or(max, |it| it.min(max));
        let follower = Follower {
            peer,
            step_bytes: next.max(MIN_STEP_BYTES),
            until: now + STEP_TIME,
            positions,
            advances,
        };
        self.followers.push(follower);
        follower.load() > 1.0
    }

    /// Takes and drops checkpoints. Call this at the end of each input.
    pub(crate) fn checkpoint(&mut self, env: &Env, sessions: &mut DeltaSender, map: &mut Map) {
        if self.latest.0 != map.latest_position() {
            self.latest = (map.latest_position(), env.now + STEP_TIME);
        }
        let max_map = usize::try_from(env.config.max_map).unwrap_or(usize::MAX);
        let max_bytes = if map.bytes() <= MIN_STEP_BYTES {
            0
        } else if env.now < self.lagging_until {
            max_map.div_euclid(4)
        } else if self.is_growing(env.now) {
            // These bridge the time until a peer's lag shows.
            max_map.div_euclid(64)
        } else {
            0
        };
        if max_bytes == 0 {
            self.followers = Bounded::default();
        }
        sessions.checkpoint(map, MIN_STEP_BYTES.div_euclid(2), max_bytes);
        // A delta may have to keep a copy of the whole map.
        sessions.limit_snapshots(map, max_map.max(MIN_SNAPSHOT_BUDGET));
    }
}
