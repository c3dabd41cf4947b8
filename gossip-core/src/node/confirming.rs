//! Asks members which of this node's data they hold, during a leave or a replication wait.

use core::time::Duration;

use super::machine::Node;
#[cfg(feature = "map")]
use crate::api::command::CommandError;
use crate::base::backoff::Backoff;
#[cfg(feature = "map")]
use crate::base::time::Instant;
use crate::base::time::part;
use crate::context::Timer;
use crate::protocol::local::Standing;
#[cfg(feature = "map")]
use crate::protocol::shared_map::ReplicationWait;

/// The delay of the first requests, which lets the push of the latest writes go ahead of them.
const FIRST_REQUEST_DELAY: Duration = Duration::from_millis(3);

/// The delay of the second requests. It doubles, up to a quarter of an interval.
const RETRY_DELAY: Duration = Duration::from_millis(20);
const RETRY_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 1,
    max_doublings: 10,
};

/// # Waiting for replicas
#[cfg(feature = "map")]
impl Node {
    /// Starts to wait until `peers` other members hold every map write that this node has made so
    /// far, including those restored from its store. The node asks members until enough have
    /// confirmed. Read [`Node::replicas`] after each input, and call
    /// [`Node::end_replication_wait`] when done. It causes no events.
    ///
    /// A member confirms what it holds in memory, not what it has stored. Members of any release
    /// confirm, but only a bridge can ask those of other datacenters.
    ///
    /// ```
    /// # use gossip_core::{Command, Config, Identity, Instant, Key, Node, UnixTime, Value};
    /// # let identity = Identity::new("a", "10.0.0.1:7946".parse()?)?;
    /// # let (now, wall) = (Instant::ORIGIN, UnixTime::from_millis(1_767_225_600_000));
    /// # let mut node = Node::new(Config::lan(), identity, [1; 32], now, wall)?;
    /// node.handle_command(now, Command::put(Key::new("color")?, Value::new("blue")?))?;
    /// let wait = node.begin_replication_wait(now, 2)?;
    /// assert_eq!(node.replicas(&wait), 0, "the node is alone");
    /// node.end_replication_wait(wait);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`CommandError::TooManyWaits`] or [`CommandError::Left`].
    #[doc(alias = "wait_for_replicas")]
    pub fn begin_replication_wait(
        &mut self,
        now: Instant,
        peers: usize,
    ) -> Result<ReplicationWait, CommandError> {
        self.advance(now);
        let wait = match self.local.accepts_commands() {
            true => self.shared_map.begin_replication_wait(peers),
            false => Err(CommandError::Left),
        };
        if wait.is_ok() {
            self.begin_confirming();
        }
        self.settle();
        self.apply_effects();
        wait
    }

    /// The number of other members that have confirmed the writes of a wait. A member stops
    /// counting when it is down, leaves or restarts. O(members that have responded).
    #[must_use]
    pub fn replicas(&self, wait: &ReplicationWait) -> usize {
        self.shared_map.replicas(&self.env, &self.members, wait)
    }

    /// Ends a wait that [`Node::begin_replication_wait`] started.
    pub fn end_replication_wait(&mut self, wait: ReplicationWait) {
        self.shared_map.end_replication_wait(wait);
    }
}

impl Node {
    /// Schedules the first requests for confirmation.
    pub(super) fn begin_confirming(&mut self) {
        self.confirm_attempts = 0;
        if self.effects.timers.get(Timer::Collect).is_some() {
            // The writes to confirm must not wait at a collector (rule M10l).
            self.effects.flush_soon(&self.env);
        }
        let at = self.env.now + FIRST_REQUEST_DELAY;
        self.effects.timers.advance(Timer::Confirm, at);
    }

    /// Sends the requests that are due, and keeps the timer running while a leave or a wait lasts.
    pub(super) fn on_confirm_due(&mut self) {
        let is_needed = self.local.standing() == Standing::Leaving && self.hand_over().is_none();
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        #[cfg(feature = "broadcast-channel")]
        if is_needed {
            self.channel.request_confirmations(env, members, effects);
        }
        #[cfg(feature = "map")]
        let is_needed = is_needed || self.shared_map.has_replication_waits();
        if !is_needed {
            return;
        }
        #[cfg(feature = "map")]
        (self.shared_map).request_vectors(env, members, effects, &self.flows);
        let delay = RETRY_BACKOFF.delay(RETRY_DELAY, self.confirm_attempts);
        let delay = delay.min(part(env.config.interval, 4));
        self.confirm_attempts = self.confirm_attempts.saturating_add(1);
        (effects.timers).set(Timer::Confirm, Some(env.now + delay));
    }

    /// Sends the next requests as soon as a response that makes progress has ended.
    #[cfg(feature = "broadcast-channel")]
    pub(super) fn continue_confirming(&mut self) {
        let at = self.env.now + RETRY_DELAY;
        self.effects.timers.set(Timer::Confirm, Some(at));
    }
}
