//! Detects congestion from the round-trip time of pings (rule F51).
//!
//! Once datagrams queue for longer than the timeouts, every probe fails, and the resulting pings
//! and votes keep the queues full. A late pong distinguishes this from a failure or a partition,
//! in which pings are answered promptly or never.

use alloc::vec::Vec;
use core::time::Duration;

use super::loss::MIN_PROBE_TIMEOUT;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env};

/// The RTT, in intervals, beyond which a pong is late. A vote cannot be refuted in time then.
const LATE_PONG_INTERVALS: u32 = 2;
/// The number of members whose pongs must be late in a row. Fewer may just have been paused.
const LATE_MEMBERS: usize = 3;
/// The maximum number of pings that are timed per interval.
const TIMED_PINGS_PER_INTERVAL: u32 = 2;
/// For how many intervals a pong is awaited. A starved node takes minutes to read a full socket
/// buffer.
const PING_MEMORY_INTERVALS: u32 = 256;
/// For how many intervals a late pong counts.
const PONG_MEMORY_INTERVALS: u32 = 64;
/// The cap on the RTT, in intervals, so that a congested node still detects failures.
const MAX_RTT_INTERVALS: u32 = 8;

#[derive(Clone, Copy, Debug)]
struct TimedPing {
    to: NodeId,
    token: u32,
    sent: Instant,
}

#[derive(Clone, Copy, Debug)]
struct LatePong {
    from: NodeId,
    rtt: Duration,
    received: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Congestion {
    /// Unanswered pings, oldest first.
    pings: Vec<TimedPing>,
    /// The latest pongs since the last prompt one, oldest first and one per member.
    late: Vec<LatePong>,
}

impl Congestion {
    /// The capped RTT, if the node is congested.
    pub(super) fn rtt(&self) -> Option<Duration> {
        let late = self.late.get(..LATE_MEMBERS)?;
        late.iter().map(|pong| pong.rtt).min()
    }

    /// Pings a member, and times the ping unless another was timed just before.
    pub(super) fn ping(&mut self, env: &Env, effects: &mut Effects, to: NodeId) {
        let (token, sent) = (effects.ping_with_token(to), env.now);
        let spacing = part(env.config.interval, TIMED_PINGS_PER_INTERVAL);
        let is_spaced = |last: &TimedPing| sent - last.sent >= spacing;
        if self.pings.last().is_none_or(is_spaced) {
            self.pings.push(TimedPing { to, token, sent });
        }
    }

    pub(super) fn on_pong(&mut self, env: &Env, from: NodeId, token: u32) {
        let is_answered = |ping: &TimedPing| ping.to == from && ping.token == token;
        let Some(at) = self.pings.iter().position(is_answered) else {
            return;
        };
        let received = env.now;
        let rtt = received - self.pings.remove(at).sent;
        if rtt <= env.intervals(LATE_PONG_INTERVALS).max(MIN_PROBE_TIMEOUT) {
            // Earlier pings can only show delays that have ended.
            self.pings.drain(..at);
            return self.late.clear();
        }
        self.late.retain(|pong| pong.from != from);
        if self.late.len() == LATE_MEMBERS {
            self.late.remove(0);
        }
        self.late.push(LatePong {
            from,
            rtt: rtt.min(env.intervals(MAX_RTT_INTERVALS)),
            received,
        });
    }

    /// Forgets old pings and pongs. Called once per interval.
    pub(super) fn expire(&mut self, env: &Env) {
        let oldest = env.intervals_ago(PING_MEMORY_INTERVALS);
        self.pings.retain(|ping| ping.sent >= oldest);
        let oldest = env.intervals_ago(PONG_MEMORY_INTERVALS);
        self.late.retain(|pong| pong.received >= oldest);
        if self.pings.is_empty() && self.late.is_empty() {
            *self = Self::default();
        }
    }
}
