//! Tells a slow link from peers whose clocks are behind (rule M4).
//!
//! Both give samples that are before the local clock. Only a slow link also delays a pong.

use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::time::{Instant, MAX_NETWORK_DELAY};
use crate::context::{Effects, Env};

/// How long a prompt pong counts. It is renewed after half of that.
const VALID_INTERVALS: u32 = 20;

#[derive(Clone, Copy, Debug)]
struct Ping {
    to: NodeId,
    token: u32,
    sent: Instant,
}

/// Pings peers whose clocks seem to be behind.
#[derive(Debug, Default)]
pub(super) struct DelayCheck {
    ping: Option<Ping>,
    /// When a ping was last answered within [`MAX_NETWORK_DELAY`], and its RTT.
    answered: Option<(Instant, Duration)>,
}

impl DelayCheck {
    /// Whether the network's delay is known to be less than `lag`.
    pub(super) fn is_less_than(&self, env: &Env, lag: Duration) -> bool {
        self.rtt_within(env, VALID_INTERVALS)
            .is_some_and(|rtt| rtt < lag)
    }

    fn rtt_within(&self, env: &Env, intervals: u32) -> Option<Duration> {
        let (at, rtt) = self.answered?;
        (env.now - at <= env.intervals(intervals)).then_some(rtt)
    }

    fn awaited(&self, env: &Env) -> Option<Ping> {
        self.ping
            .filter(|it| env.now - it.sent <= MAX_NETWORK_DELAY)
    }

    /// Pings a peer, unless a pong is awaited or recent.
    pub(super) fn start(&mut self, env: &Env, effects: &mut Effects, to: NodeId) {
        let is_fresh = self
            .rtt_within(env, VALID_INTERVALS.div_euclid(2))
            .is_some();
        if !is_fresh && self.awaited(env).is_none() {
            self.ping = Some(Ping {
                to,
                token: effects.ping_with_token(to),
                sent: env.now,
            });
        }
    }

    /// Returns whether the pong was awaited.
    pub(super) fn on_pong(&mut self, env: &Env, from: NodeId, token: u32) -> bool {
        let is_answered = |it: &Ping| it.to == from && it.token == token;
        let Some(ping) = self.awaited(env).filter(is_answered) else {
            return false;
        };
        self.ping = None;
        self.answered = Some((env.now, env.now - ping.sent));
        true
    }
}
