//! The node's time, settings, readiness and short leave.

use core::time::Duration;

use crate::api::config::Config;
use crate::base::logging::Logger;
use crate::base::time::{Instant, UnixTime};
use crate::node::leaving_at_once::Patience;
use crate::node::machine::Node;
use crate::protocol::local::readiness::Readiness;

/// The node's time, settings, readiness and short leave.
pub trait HostedLifecycle {
    /// Moves the time that views see forward. It runs no timer, and leaves the detection of a pause
    /// to the next input.
    fn set_time(&mut self, now: Instant);

    /// What the node takes the wall clock to read at `now`.
    fn wall_at(&self, now: Instant) -> UnixTime;

    /// The node's settings.
    fn config(&self) -> &Config;

    /// One counter of [`Node::metrics`], which computes too many gauges to be called in every turn.
    fn exchanges_in_agreement(&self) -> u64;

    /// The current gossip interval.
    fn interval(&self) -> Duration;

    /// The node's logger, for the records of its host.
    fn logger(&mut self) -> &mut Logger;

    /// Sets whether the transport sends datagrams of equal length together.
    fn set_segmentation_offload(&mut self, is_available: bool);

    /// The readiness that this node would have if it had started with its current seeds. `None`
    /// once it has synced with a member, or was declared synced.
    fn lone_readiness(&self) -> Option<Readiness>;

    /// Records that the application has set seeds, so that a leave waits for them. Their names may
    /// still be looked up.
    fn on_late_seeds(&mut self, now: Instant, is_looking_up: bool);

    /// Whether an exchange has shown that this node knows all members that a peer knows.
    fn has_peer_table(&self) -> bool;

    /// Sends the pending writes and declares `Leaving`, without draining.
    fn leave_at_once(&mut self, now: Instant);

    /// Takes the next step of a leave now, if the hand-over allows it. Returns whether it did. The
    /// caller sends the node's datagrams before it calls this again.
    fn hurry_leave(&mut self, now: Instant, patience: Patience) -> bool;

    /// Whether another member is live and not leaving.
    fn has_staying_peer(&self) -> bool;
}

impl HostedLifecycle for Node {
    fn set_time(&mut self, now: Instant) {
        self.env.now = self.env.now.max(now);
    }

    fn wall_at(&self, now: Instant) -> UnixTime {
        self.env.clock.wall(now)
    }

    fn config(&self) -> &Config {
        &self.env.config
    }

    fn exchanges_in_agreement(&self) -> u64 {
        self.effects.metrics.exchanges_in_agreement
    }

    fn interval(&self) -> Duration {
        self.env.intervals(1)
    }

    fn logger(&mut self) -> &mut Logger {
        &mut self.effects.logger
    }

    fn set_segmentation_offload(&mut self, is_available: bool) {
        self.has_segmentation_offload = is_available;
    }

    fn on_late_seeds(&mut self, now: Instant, is_looking_up: bool) {
        self.set_time(now);
        self.local.on_late_seeds(&self.env, is_looking_up);
    }

    fn lone_readiness(&self) -> Option<Readiness> {
        let is_lone = self.shared_map.has_synced_alone();
        is_lone.then(|| self.local.lone_readiness(&self.env))
    }

    fn has_peer_table(&self) -> bool {
        self.local.has_peer_table()
    }

    fn leave_at_once(&mut self, now: Instant) {
        Self::leave_at_once(self, now)
    }

    fn hurry_leave(&mut self, now: Instant, patience: Patience) -> bool {
        Self::hurry_leave(self, now, patience)
    }

    fn has_staying_peer(&self) -> bool {
        Self::has_staying_peer(self)
    }
}
