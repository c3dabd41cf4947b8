//! After a process pause, a call waits until its target has answered a ping (rule Q11).
//!
//! The target may have left meanwhile, and its status may be lost or still in transit. A call that
//! is sent to it has an unknown outcome, whereas an unsent one moves to the next owner.

use alloc::collections::BTreeMap;
use core::time::Duration;

use rand_core::Rng;

use super::{Report, Requester, TargetState};
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, Outgoing};
use crate::protocol::query::schedule::Attempt;

/// The intervals after which the rounds have brought the member table up to date.
const TARGET_DOUBT_INTERVALS: u32 = 2;
/// The same for a short interval, which does not speed up new connections.
const MIN_TARGET_DOUBT_TIME: Duration = Duration::from_secs(2);

/// The minimum time between two pings to one target.
const TARGET_PING_SPACING: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    Pinged(Instant),
    Answered,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Doubt {
    until: Instant,
    token: u32,
    targets: BTreeMap<NodeId, Check>,
}

impl Doubt {
    pub(super) fn covers(&self, now: Instant, target: NodeId) -> bool {
        now < self.until && self.targets.get(&target) != Some(&Check::Answered)
    }

    /// Pings the target of an unsent call, if it is in doubt.
    pub(super) fn check(&mut self, env: &Env, effects: &mut Effects, to: NodeId) {
        if !self.covers(env.now, to) {
            return;
        }
        if let Some(Check::Pinged(at)) = self.targets.get(&to)
            && env.now - *at < TARGET_PING_SPACING
        {
            return;
        }
        if self.targets.is_empty() {
            // Even, as in `Effects::ping`.
            self.token = effects.rng.next_u32() & !1;
        }
        self.targets.insert(to, Check::Pinged(env.now));
        let token = self.token;
        effects.send(Outgoing::Ping { to, token });
    }
}

impl Requester {
    /// Begins to doubt all targets after a pause of `gap`.
    pub(crate) fn on_pause(&mut self, env: &Env, gap: Duration) {
        // A process that keeps pausing before its pongs arrive must still get to send.
        let mut checks = self.doubt.targets.values();
        let was_waiting =
            env.now - gap < self.doubt.until && checks.any(|it| *it != Check::Answered);
        if self.doubt.until <= env.now && !was_waiting {
            self.doubt = Doubt {
                until: env.now
                    + env
                        .intervals(TARGET_DOUBT_INTERVALS)
                        .max(MIN_TARGET_DOUBT_TIME),
                ..Doubt::default()
            };
        }
    }

    /// Handles a pong. If it ends the doubt about a target, the calls that have waited are sent.
    pub(crate) fn on_pong(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        (from, token): (NodeId, u32),
    ) {
        if token != self.doubt.token || !self.doubt.targets.contains_key(&from) {
            return;
        }
        if self.doubt.targets.insert(from, Check::Answered) == Some(Check::Answered) {
            return;
        }
        for query in self.open.queries.values_mut() {
            if query.report != Report::Events
                && !query.is_sent
                && let Some(target) = query.targets.first_mut().filter(|it| it.id == from)
                && let TargetState::Awaited(attempt) = &mut target.state
            {
                self.schedule.remove(attempt);
                *attempt = Attempt {
                    times: 0,
                    at: env.now,
                    ..*attempt
                };
                self.schedule.insert(*attempt);
            }
        }
        self.on_due(env, members, effects);
    }
}
