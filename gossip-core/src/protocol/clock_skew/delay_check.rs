//! Tells a slow link from peers whose clocks are behind (rule M4).
//!
//! Both give samples that are before the local clock. Only a slow link also delays a pong.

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
    /// When a ping was last answered within [`MAX_NETWORK_DELAY`].
    answered: Option<Instant>,
}

impl DelayCheck {
    /// Whether the network's delay is known to be within [`MAX_NETWORK_DELAY`].
    pub(super) fn has_passed(&self, env: &Env) -> bool {
        self.is_answered_within(env, VALID_INTERVALS)
    }

    fn is_answered_within(&self, env: &Env, intervals: u32) -> bool {
        self.answered
            .is_some_and(|at| env.now - at <= env.intervals(intervals))
    }

    fn awaited(&self, env: &Env) -> Option<Ping> {
        self.ping
            .filter(|it| env.now - it.sent <= MAX_NETWORK_DELAY)
    }

    /// Pings a peer, unless a pong is awaited or recent.
    pub(super) fn start(&mut self, env: &Env, effects: &mut Effects, to: NodeId) {
        let is_fresh = self.is_answered_within(env, VALID_INTERVALS.div_euclid(2));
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
        let is_answer = |it: Ping| it.to == from && it.token == token;
        let was_awaited = self.awaited(env).is_some_and(is_answer);
        if was_awaited {
            self.ping = None;
            self.answered = Some(env.now);
        }
        was_awaited
    }
}
