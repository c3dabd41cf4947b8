//! The state machine of a [stall](super::stalls): when it begins, ends and expires.
//!
//! It knows nothing about observations or the member table. The caller supplies those facts.

use alloc::vec::Vec;
use core::time::Duration;

use super::loss::probe_timeout;
use super::timing::STEADY_INTERVALS;
use crate::base::identity::NodeId;
use crate::base::time::{Instant, part};
use crate::context::Env;

/// The number of intervals for which a vote or a verdict is withheld, without flap damping.
const WITHHELD_INTERVALS: u32 = 6;

/// The number of members that a stalled node pings at a time. An answer shows that the network
/// works, and that only the neighbours have failed.
pub(super) const PINGS_PER_CHECK: usize = 20;

/// What a node knows about stalls of its network.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The last evidence that any member is alive, plus the pauses of this process since then.
    heard_at: Instant,
    /// The sender of the last message, which is the most likely member to answer.
    last_sender: Option<NodeId>,
    /// Deadlines up to this time have been handled.
    reviewed_at: Instant,
    /// The stall that is in progress, or that members may still be recovering from.
    latest: Option<Stall>,
    /// The members that would be down without it, and since when. Sorted by id.
    withheld: Vec<(NodeId, Instant)>,
    /// For how long the latest stall may withhold anything.
    max_withheld: Duration,
    /// How many recent stalls have outlasted that time, and when they are forgotten (rule F43).
    flaps: u8,
    damped_until: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    began: Instant,
    /// When the first member was heard again.
    ended: Option<Instant>,
    next_check: Instant,
    /// How many members along the ring have been pinged.
    pinged: usize,
    /// When everything is released. `None` until something is withheld or the stall ends.
    deadline: Option<Instant>,
}

/// The pings with which a stalled node checks its network.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    /// How many members along the ring to skip, because earlier checks have pinged them.
    pub(super) offset: usize,
    pub(super) last_sender: Option<NodeId>,
}

impl Stall {
    pub(super) const fn began(&self) -> Instant {
        self.began
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|at| at <= now)
    }

    fn expire_by(&mut self, at: Instant) {
        self.deadline = Some(self.deadline.map_or(at, |deadline| deadline.min(at)));
    }

    /// Whether the first pings went unanswered, so that more than a heartbeat was lost.
    pub(super) fn is_confirmed(&self, env: &Env) -> bool {
        self.ended.unwrap_or(env.now) - self.began > probe_timeout(env.config.interval)
    }
}

impl Stalls {
    /// Whether this node hears no member, and its pings to check that are unanswered.
    pub(super) fn is_stalled(&self, env: &Env) -> bool {
        self.ongoing().is_some_and(|it| it.is_confirmed(env))
    }

    fn ongoing(&self) -> Option<&Stall> {
        self.latest.as_ref().filter(|it| it.ended.is_none())
    }

    /// Whether a vote or a verdict may be withheld.
    pub(super) const fn is_recent(&self) -> bool {
        self.latest.is_some()
    }

    pub(super) const fn latest(&self) -> Option<&Stall> {
        self.latest.as_ref()
    }

    pub(super) const fn max_withheld(&self) -> Duration {
        self.max_withheld
    }

    /// The members whose verdicts are withheld, and since when.
    pub(super) fn withheld(&self) -> &[(NodeId, Instant)] {
        &self.withheld
    }

    pub(super) fn withheld_since(&self, id: NodeId) -> Option<Instant> {
        let (_, since) = self.withheld.get(self.position(id).ok()?)?;
        Some(*since)
    }

    fn position(&self, id: NodeId) -> Result<usize, usize> {
        self.withheld.binary_search_by_key(&id, |(id, _)| *id)
    }

    /// Withholds the verdict on a member. Returns false if it is withheld already.
    pub(super) fn withhold(&mut self, env: &Env, id: NodeId) -> bool {
        let Err(at) = self.position(id) else {
            return false;
        };
        self.withheld.insert(at, (id, env.now));
        self.start_countdown(env);
        true
    }

    /// Drops the entry at this index of [`Stalls::withheld`].
    pub(super) fn release(&mut self, index: usize) {
        self.withheld.remove(index);
        if self.withheld.is_empty() {
            // Stalls are rare, so free the memory.
            self.withheld = Vec::new();
        }
    }

    /// When a stall may begin unless a member is heard first. `None` during a stall.
    pub(super) fn earliest_begin(&self, env: &Env) -> Option<Instant> {
        self.ongoing()
            .is_none()
            .then(|| self.heard_at + env.config.interval)
    }

    /// Begins a stall. `damping_delay` gives the delay of flap damping for a number of doublings.
    pub(super) fn begin(&mut self, env: &Env, damping_delay: impl FnOnce(u8) -> Duration) {
        if env.now >= self.damped_until {
            self.flaps = 0;
        }
        let damping = damping_delay(self.flaps.saturating_sub(1));
        self.max_withheld = damping.max(env.intervals(WITHHELD_INTERVALS));
        self.latest = Some(Stall {
            began: env.now,
            ended: None,
            next_check: env.now,
            pinged: 0,
            deadline: None,
        });
    }

    /// Forgets a stall that has ended and expired, or returns the check that is due in one that
    /// lasts. `congested_rtt` replaces the backoff between checks.
    pub(super) fn review(&mut self, env: &Env, congested_rtt: Option<Duration>) -> Option<Check> {
        self.reviewed_at = env.now;
        let stall = self.latest.as_mut()?;
        match (stall.ended, stall.has_expired(env.now)) {
            (Some(_), true) => {
                self.latest = None;
                None
            }
            (None, false) if stall.next_check <= env.now => {
                let interval = env.config.interval;
                let backoff = (env.now - stall.began)
                    .max(part(interval, 10))
                    .min(interval);
                stall.next_check = env.now + congested_rtt.unwrap_or(backoff);
                let offset = stall.pinged;
                stall.pinged = offset.saturating_add(PINGS_PER_CHECK);
                Some(Check {
                    offset,
                    last_sender: self.last_sender,
                })
            }
            _ => None,
        }
    }

    /// When the next review is due. `begins_at` is when a stall would begin, and `silences` are the
    /// times at which observed members were found silent.
    pub(super) fn next_review(
        &self,
        begins_at: Option<Instant>,
        silences: impl Iterator<Item = Instant>,
    ) -> Option<Instant> {
        let mut next: Option<Instant> = None;
        let mut consider = |at: Option<Instant>| {
            if let Some(at) = at
                && at > self.reviewed_at
                && next.is_none_or(|next| at < next)
            {
                next = Some(at);
            }
        };
        consider(begins_at);
        if let Some(stall) = &self.latest {
            consider(stall.deadline);
            consider(stall.ended.is_none().then_some(stall.next_check));
            for since in silences.chain(self.withheld.iter().map(|(_, since)| *since)) {
                consider(Some(since + self.max_withheld));
            }
        }
        next
    }

    pub(super) const fn record_sender(&mut self, id: NodeId) {
        self.last_sender = Some(id);
    }

    /// Records evidence that some member is alive. Returns whether that ends a stall.
    pub(super) fn on_heard(&mut self, env: &Env) -> bool {
        self.heard_at = env.now;
        let Some(stall) = self.latest.as_mut().filter(|it| it.ended.is_none()) else {
            return false;
        };
        stall.ended = Some(env.now);
        if stall.has_expired(env.now) {
            self.flaps = self.flaps.saturating_add(1);
        }
        if env.now - stall.began > env.intervals(WITHHELD_INTERVALS) {
            self.damped_until = env.in_intervals(STEADY_INTERVALS);
        }
        // Links return one by one, and transports back off in proportion to the outage.
        stall.expire_by(env.now + (env.now - stall.began).saturating_mul(2));
        self.start_countdown(env);
        true
    }

    /// Starts the time for which the current stall may withhold anything.
    pub(super) fn start_countdown(&mut self, env: &Env) {
        if let Some(stall) = &mut self.latest {
            stall.expire_by(env.now + self.max_withheld);
        }
    }

    pub(super) fn discount_pause(&mut self, now: Instant, gap: Duration) {
        self.heard_at = (self.heard_at + gap).min(now);
    }
}
