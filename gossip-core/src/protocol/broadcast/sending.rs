//! This node's own stream: its rate limit, the pacing of its pushes, and its marker.

use alloc::vec::Vec;
use core::time::Duration;

use super::output::item;
use super::stream::{Stream, cost};
use super::streams::buffer_bytes;
use crate::api::command::CommandError;
use crate::base::origin::Origin;
use crate::base::time::{Instant, millis};
use crate::context::{BroadcastItem, Effects, Env, Members};
use crate::model::member_log::attribute::CHANNEL_MARKER;
use crate::model::member_log::broadcast::ChannelMarker;

/// A sender may use this fraction of `broadcast_buffer` per second.
const BROADCAST_RATE_DIVISOR: usize = 16;

/// A sender that was idle may use the budget of this much time at once.
const BROADCAST_BURST: Duration = Duration::from_secs(1);

/// How long a broadcast waits for others to share its datagrams.
const BROADCAST_BATCH_DELAY: Duration = Duration::from_millis(2);

/// The minimum time between two pushes. At 1,000 small broadcasts a second, each fills a datagram.
const BROADCAST_PUSH_PERIOD: Duration = Duration::from_millis(10);

/// One push takes at most this fraction of a second's budget: twice the sustained rate.
const BROADCAST_PUSH_DIVISOR: usize = 50;

/// The time without a push after which the next one is not part of a series.
const BROADCAST_SERIES_GAP: Duration = Duration::from_millis(50);

/// The sending state. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Sending {
    /// The time up to which the rate limit's budget is spent.
    spent_until: Option<Instant>,
    /// The last number that needs no push.
    pushed: u64,
    last_push: Option<Instant>,
    next_push: Option<Instant>,
    /// The marker in this node's log. `None` until the channel is first used.
    published: Option<ChannelMarker>,
}

/// Broadcasts that are due to be pushed.
pub(super) struct DuePush {
    pub(super) items: Vec<BroadcastItem>,
    /// Whether another push preceded it closely. The pushes of a series reveal each other's loss.
    pub(super) is_in_series: bool,
}

/// The rate limit (rule B14).
pub(super) fn bytes_per_second(env: &Env) -> usize {
    buffer_bytes(env).div_euclid(BROADCAST_RATE_DIVISOR)
}

impl Sending {
    /// Charges a broadcast to the rate limit (rule B14).
    ///
    /// # Errors
    /// [`CommandError::BroadcastRateExceeded`]. Nothing is charged.
    pub(super) fn charge(&mut self, env: &Env, content: &[u8]) -> Result<(), CommandError> {
        let limit = bytes_per_second(env);
        let whole = |bytes| u32::try_from(bytes).unwrap_or(u32::MAX);
        let time = Duration::from_secs(1).saturating_mul(whole(cost(content)));
        let time = time.checked_div(whole(limit)).unwrap_or(Duration::MAX);
        let start = self.spent_until.map_or(env.now, |at| at.max(env.now));
        let end = start + time;
        let retry_after = end - (env.now + BROADCAST_BURST);
        if !retry_after.is_zero() {
            return Err(CommandError::BroadcastRateExceeded {
                limit,
                retry_after,
                is_congested: false,
            });
        }
        self.spent_until = Some(end);
        Ok(())
    }

    /// Schedules the push of a new broadcast.
    pub(super) fn schedule_push(&mut self, env: &Env, number: u64) {
        if self.next_push.is_none() {
            let soon = env.now + BROADCAST_BATCH_DELAY;
            let paced = (self.last_push).map(|at| at + BROADCAST_PUSH_PERIOD);
            self.next_push = Some(paced.map_or(soon, |paced| paced.max(soon)));
            self.pushed = number.saturating_sub(1);
        }
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_push
    }

    /// Takes the next broadcasts of this node's stream, if their push is due.
    pub(super) fn poll_push(&mut self, env: &Env, stream: &Stream) -> Option<DuePush> {
        self.next_push.take_if(|at| *at <= env.now)?;
        let origin = Origin {
            id: env.own_id,
            generation: stream.incarnation_start,
        };
        let per_push = bytes_per_second(env).div_euclid(BROADCAST_PUSH_DIVISOR);
        let mut left = env.lateness.scale(per_push, BROADCAST_PUSH_PERIOD);
        let mut items = Vec::new();
        for (number, held) in stream.after(self.pushed) {
            if left == 0 {
                self.next_push = Some(env.now + BROADCAST_PUSH_PERIOD);
                break;
            }
            left = left.saturating_sub(cost(&held.content));
            items.push(item(origin, number, held));
            self.pushed = number;
        }
        let previous = self.last_push.replace(env.now);
        let max_gap = BROADCAST_SERIES_GAP.saturating_add(env.lateness.get());
        let is_in_series = previous.is_some_and(|at| env.now - at < max_gap);
        Some(DuePush {
            items,
            is_in_series,
        })
    }

    pub(super) const fn has_marker(&self) -> bool {
        self.published.is_some()
    }

    /// Writes the marker of this node's stream to its log, if it has changed (rule B10). Returns
    /// whether it had.
    pub(super) fn publish_marker(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        stream: &Stream,
    ) -> bool {
        let last = stream.position();
        let oldest = stream.after(0).next();
        let marker = ChannelMarker {
            incarnation_start: stream.incarnation_start,
            dropped: oldest.map_or(last, |(number, _)| number.saturating_sub(1)),
            last,
            ttl_millis: u32::try_from(millis(env.config.broadcast_ttl)).unwrap_or(u32::MAX),
        };
        let has_changed = self.published.replace(marker) != Some(marker);
        if has_changed {
            effects.publish(env, members, CHANNEL_MARKER, Some(&marker.encode()));
        }
        has_changed
    }
}
