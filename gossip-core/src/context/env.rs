//! The environment: what a component may read about its node, but not change.

use core::net::SocketAddr;
use core::time::Duration;

use crate::api::config::{Config, Dissemination};
use crate::base::hlc::WallClock;
use crate::base::identity::{Generation, NodeId};
use crate::base::origin::Origin;
use crate::base::time::{Instant, MIN_SET_CLOCK};
use crate::model::membership::{MemberState, Record};
use crate::wire::frame::MAX_FRAME_OVERHEAD_BYTES;
use crate::wire::message::MAX_DELTA_HEADER_BYTES;

/// The maximum bytes of a single-entry datagram besides the entry's key and value.
const ENTRY_OVERHEAD_BYTES: usize =
    MAX_FRAME_OVERHEAD_BYTES + MAX_MESSAGE_HEADER_BYTES + MAX_DELTA_HEADER_BYTES + 40;

/// The bytes of a push besides its batches: the sender, the kind, the tree, the segment and two
/// advertised frontiers.
#[cfg(feature = "map")]
const PUSH_OVERHEAD_BYTES: usize = 16 + 1 + 1 + 16 + 2 * 22;

/// The maximum bytes of the sender and the message header.
pub(crate) const MAX_MESSAGE_HEADER_BYTES: usize = 16 + 40;

/// This node's configuration, identity and time.
#[derive(Debug)]
pub(crate) struct Env {
    /// The validated configuration.
    pub(crate) config: Config,
    pub(crate) own_id: NodeId,
    /// The generation of this node's log.
    pub(crate) generation: Generation,
    /// The generation with which this process started. Raising the generation does not change it.
    pub(crate) incarnation_start: Generation,
    /// The address in this node's log.
    pub(crate) address: SocketAddr,
    /// When this process started.
    pub(crate) started: Instant,
    /// The latest time of any input. It never runs backwards.
    pub(crate) now: Instant,
    #[cfg(any(
        feature = "map",
        feature = "queries",
        feature = "messages",
        feature = "broadcast-channel"
    ))]
    pub(crate) lateness: crate::base::lateness::Lateness,
    pub(crate) clock: WallClock,
}

impl Env {
    /// Whether the admission list allows this id. This node is always allowed.
    pub(crate) fn admits(&self, id: NodeId) -> bool {
        id == self.own_id || self.config.admit.admits_id(id)
    }

    /// Milliseconds since this node's generation began, by the wall clock.
    pub(crate) fn age(&self) -> u64 {
        self.age_of(self.generation)
    }

    /// Milliseconds since a generation began, by this node's wall clock; 0 if that runs behind.
    pub(crate) fn age_of(&self, generation: Generation) -> u64 {
        let started_at = generation.stamp().time().as_millis();
        self.clock
            .wall(self.now)
            .as_millis()
            .saturating_sub(started_at)
    }

    /// For how long this process has run, at most. The monotonic clock stops while the host sleeps,
    /// and only a step of the wall clock reveals that.
    pub(crate) fn uptime(&self) -> Duration {
        let awake = self.now - self.started;
        if self.incarnation_start.stamp().time() < MIN_SET_CLOCK {
            return awake;
        }
        // The wall clock shows whole milliseconds, so it may be one ahead.
        let by_wall_clock = self.age_of(self.incarnation_start).saturating_sub(1);
        awake.max(Duration::from_millis(by_wall_clock))
    }

    /// This node's identity in a datagram.
    pub(crate) const fn sender(&self) -> Origin {
        Origin {
            id: self.own_id,
            generation: self.generation,
        }
    }

    /// Whether changes are pushed at once.
    pub(crate) fn is_eager(&self) -> bool {
        self.config.dissemination == Dissemination::Eager
    }

    /// The duration of `n` gossip intervals.
    #[cfg_attr(target_os = "none", inline(never))]
    pub(crate) fn intervals(&self, n: u32) -> Duration {
        self.config.interval.saturating_mul(n)
    }

    /// The time `n` intervals from now.
    #[cfg_attr(target_os = "none", inline(never))]
    pub(crate) fn in_intervals(&self, n: u32) -> Instant {
        self.now + self.intervals(n)
    }

    /// The time `n` intervals ago.
    pub(crate) fn intervals_ago(&self, n: u32) -> Instant {
        self.now - self.intervals(n)
    }

    /// The first moment after now.
    pub(crate) fn next_instant(&self) -> Instant {
        self.now + Duration::from_nanos(1)
    }

    /// Whether a member has recovered from being down within the last gossip interval.
    pub(crate) fn has_just_come_up(&self, member: &Record) -> bool {
        member.flaps() > 0
            && member.state() == MemberState::Live
            && self.now - member.since() < self.config.interval
    }

    /// The largest datagram, in bytes.
    pub(crate) fn max_datagram(&self) -> usize {
        usize::from(self.config.max_datagram)
    }

    /// The length up to which several items are packed into one datagram. A single item may exceed
    /// it.
    pub(crate) fn fill_bytes(&self) -> usize {
        usize::from(self.config.safe_datagram).min(self.max_datagram())
    }

    /// The maximum combined size of an entry's key and value, so that it fits in a datagram.
    pub(crate) fn max_entry_bytes(&self) -> usize {
        debug_assert!(self.max_datagram() > ENTRY_OVERHEAD_BYTES);
        self.max_datagram().saturating_sub(ENTRY_OVERHEAD_BYTES)
    }

    /// Checks that a payload fits one datagram, with its topic if it has one.
    ///
    /// # Errors
    /// The error states the lower of the two limits.
    #[cfg(any(feature = "queries", feature = "messages"))]
    pub(crate) fn check_datagram_size(
        &self,
        topic: Option<&crate::base::key_value::Key>,
        payload: &crate::base::key_value::Value,
    ) -> Result<(), crate::api::command::CommandError> {
        let topic_bytes = topic.map_or(0, |it| it.as_str().len());
        let size = topic_bytes.saturating_add(payload.len());
        let limit = self.max_entry_bytes();
        let is_lower = limit.saturating_sub(topic_bytes) < crate::base::key_value::MAX_VALUE;
        if size > limit && is_lower {
            return Err(crate::api::command::CommandError::EntryTooLarge { size, limit });
        }
        crate::api::command::check_small(topic, Some(payload))
    }

    /// A number of intervals for a timeout that has to outlast the queues of a link, which do not
    /// shrink with the interval: each counts as at least a second.
    #[cfg(feature = "map")]
    pub(crate) fn link_intervals(&self, count: u32) -> Duration {
        self.intervals(count).max(Duration::from_secs(count.into()))
    }

    /// The space for the batches of a regular push.
    #[cfg(feature = "map")]
    pub(crate) fn push_bytes(&self) -> usize {
        let overhead = MAX_FRAME_OVERHEAD_BYTES + PUSH_OVERHEAD_BYTES;
        self.fill_bytes().saturating_sub(overhead)
    }

    /// The maximum combined size of entries that share a regular datagram.
    pub(crate) fn max_batch_bytes(&self) -> usize {
        debug_assert!(self.fill_bytes() > ENTRY_OVERHEAD_BYTES);
        self.fill_bytes().saturating_sub(ENTRY_OVERHEAD_BYTES)
    }
}
