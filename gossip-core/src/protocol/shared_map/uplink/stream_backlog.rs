//! Detects pushes that wait in the send queues of a stream transport (rule M10k).
//!
//! Such a queue drops nothing for seconds, and pings overtake it (rule L13), so neither loss nor
//! the RTT shows it. A padded ping waits with the pushes. If a plain ping that follows it is
//! answered first, the connection carries less than this node sends. Any queue in the network
//! keeps the two in order.

use core::time::Duration;

use rand_core::Rng;

use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Outgoing};

/// The pairs of pings in a probe. All must show a backlog, so that neither one slow member nor
/// random loss does.
const PAIRS: usize = 4;
/// How far the padded pings must fall behind. Jitter and short bursts cause less.
const MIN_BACKLOG_DELAY: Duration = Duration::from_millis(100);

/// The tokens of two pings to one member.
#[derive(Clone, Copy, Debug)]
struct Pair {
    padded: u32,
    plain: u32,
    /// When the plain ping was answered.
    overtaken_at: Option<Instant>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct StreamBacklog {
    /// The latest receivers of pushes. Consecutive ones differ.
    receivers: Bounded<NodeId, PAIRS>,
    /// The current probe. It ends with the first pong to a padded ping.
    pairs: Bounded<Pair, PAIRS>,
    expires_at: Instant,
}

impl StreamBacklog {
    pub(super) fn on_pushed(&mut self, to: NodeId) {
        if self.receivers.last() != Some(&to) {
            self.receivers.push(to);
        }
    }

    /// Probes the latest receivers of pushes, at most once per interval.
    pub(super) fn probe(&mut self, env: &Env, effects: &mut Effects) {
        if env.now < self.expires_at || self.receivers.len() < PAIRS {
            return;
        }
        self.expires_at = env.now + env.link_intervals(1);
        for &to in core::mem::take(&mut self.receivers).iter() {
            let token = effects.rng.next_u32();
            effects.send(Outgoing::PaddedPing { to, token });
            self.pairs.push(Pair {
                padded: token,
                plain: effects.ping_with_token(to),
                overtaken_at: None,
            });
        }
    }

    pub(super) fn on_pong(&mut self, now: Instant, token: u32) {
        if self.pairs.iter().any(|it| it.padded == token) {
            self.pairs.clear();
        } else if let Some(pair) = self.pairs.iter_mut().find(|it| it.plain == token) {
            pair.overtaken_at.get_or_insert(now);
        }
    }

    /// Whether the current probe shows a backlog towards all of its members.
    pub(super) fn is_detected(&self, now: Instant) -> bool {
        let mut overtaken = self.pairs.iter().map(|it| it.overtaken_at);
        now < self.expires_at
            && self.pairs.len() == PAIRS
            && overtaken.all(|it| it.is_some_and(|at| now - at >= MIN_BACKLOG_DELAY))
    }
}
