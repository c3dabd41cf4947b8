//! The state that [stalls](super::stalls) are judged by.

use alloc::vec::Vec;
use core::time::Duration;

use super::loss::probe_timeout;
use crate::base::identity::NodeId;
use crate::base::time::Instant;
use crate::context::Env;

/// What a node knows about stalls of its network.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The last evidence that any member is alive, plus the pauses of this process since then.
    pub(super) heard_at: Instant,
    /// The sender of the last message, which is the most likely member to answer.
    pub(super) last_sender: Option<NodeId>,
    /// Deadlines up to this time have been handled.
    pub(super) reviewed_at: Instant,
    /// The stall that is in progress, or that members may still be recovering from.
    pub(super) latest: Option<Stall>,
    /// The members that would be down without it, and since when. Sorted by id.
    pub(super) withheld: Vec<(NodeId, Instant)>,
    /// For how long the latest stall may withhold anything.
    pub(super) max_withheld: Duration,
    /// How many recent stalls have outlasted that time, and when they are forgotten (rule F43).
    pub(super) flaps: u8,
    pub(super) damped_until: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    pub(super) began: Instant,
    /// When the first member was heard again.
    pub(super) ended: Option<Instant>,
    pub(super) next_check: Instant,
    /// How many members along the ring have been pinged.
    pub(super) pinged: usize,
    /// When everything is released. `None` until something is withheld or the stall ends.
    pub(super) deadline: Option<Instant>,
}

impl Stall {
    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|at| at <= now)
    }

    pub(super) fn expire_by(&mut self, at: Instant) {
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

    pub(super) fn ongoing(&self) -> Option<&Stall> {
        self.latest.as_ref().filter(|it| it.ended.is_none())
    }

    /// Whether a vote or a verdict may be withheld.
    pub(super) const fn is_recent(&self) -> bool {
        self.latest.is_some()
    }

    pub(super) fn position(&self, id: NodeId) -> Result<usize, usize> {
        self.withheld.binary_search_by_key(&id, |(id, _)| *id)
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
