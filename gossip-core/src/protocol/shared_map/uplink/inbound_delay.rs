//! The queueing delay on the way to this node, which its own pushes do not cause (rule M10k).
//!
//! A neighbour sends one heartbeat per interval. If they arrive further apart than their counters
//! say, a queue has grown by the difference.

use core::time::Duration;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, part};
use crate::context::Env;

/// The maximum number of neighbours that are measured.
const MAX_MEASURED_PEERS: usize = 8;
/// A delay of more intervals is a pause of either process, or a longer interval of the peer.
const MAX_DELAY_INTERVALS: u32 = 4;
/// The peer's timer may be late by one part in this many.
const TIMER_SLACK_DIVISOR: u32 = 100;

/// The latest heartbeat of a peer.
#[derive(Clone, Copy, Debug)]
struct Sample {
    peer: NodeId,
    counter: u64,
    arrived: Instant,
    delay: Duration,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct InboundDelay {
    /// Oldest first.
    samples: Bounded<Sample, MAX_MEASURED_PEERS>,
}

impl InboundDelay {
    pub(super) fn latest(&self) -> Duration {
        self.samples.last().map_or(Duration::ZERO, |it| it.delay)
    }

    pub(super) fn on_heartbeat(&mut self, env: &Env, peer: NodeId, counter: u64) {
        let last = self.samples.take_first(|it| it.peer == peer);
        let delay = last.and_then(|last| {
            let beats = u32::try_from(counter.checked_sub(last.counter)?).ok()?;
            let elapsed = env.now - last.arrived;
            let expected =
                (env.intervals(beats)).saturating_add(part(elapsed, TIMER_SLACK_DIVISOR));
            let delay = last.delay.saturating_add(elapsed).saturating_sub(expected);
            (delay <= env.link_intervals(MAX_DELAY_INTERVALS)).then_some(delay)
        });
        self.samples.push(Sample {
            peer,
            counter,
            arrived: env.now,
            delay: delay.unwrap_or_default(),
        });
    }
}
