//! How many large answers of one topic a requester may have on their way (rule Q11).
//!
//! A handler is usually faster than the network. While a requester's backlog is full, its further
//! requests stay in the topic's queue, where they can still be refused.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::tally::Tally;
use crate::base::origin::Origin;
use crate::base::time::{Instant, part};

/// The size of a full backlog, unless the link has proved too slow for that.
const MAX_ANSWER_BACKLOG_BYTES: usize = 8 << 20;

/// Several requesters share the server's link, so each has at most an equal part of this.
#[cfg(feature = "unstable-hosting")]
const MAX_SHARED_BACKLOG_BYTES: usize = 16 << 20;

/// An answer in a backlog.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    requester: Origin,
    size: usize,
    /// The size of the requester's earlier answers that were still on their way.
    ahead: usize,
    began: Instant,
    /// The timeout of the request.
    timeout: Duration,
}

/// The lower limit of a requester whose answers have taken too long.
#[derive(Clone, Copy, Debug)]
struct SlowLink {
    max_bytes: usize,
    /// When the limit ends, unless the requester has a backlog then.
    until: Instant,
    /// Until then, it also applies to an empty backlog. One that holds a single answer is empty after
    /// each, and a loop that starts tasks would then take the whole queue.
    bridged_until: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Backlog {
    bytes: Tally<Origin>,
    slow_links: BTreeMap<Origin, SlowLink>,
    latest_size: usize,
}

impl Backlog {
    pub(super) fn bytes_of(&self, requester: Origin) -> usize {
        self.bytes.get(&requester)
    }

    pub(super) fn add(
        &mut self,
        now: Instant,
        requester: Origin,
        size: usize,
        timeout: Duration,
    ) -> Delivery {
        let ahead = self.bytes_of(requester);
        self.bytes.add(requester, size);
        self.latest_size = size;
        Delivery {
            requester,
            size,
            ahead,
            began: now,
            timeout,
        }
    }

    /// Removes an answer that has arrived or was given up, and adapts its requester's limit. `rtt` is
    /// that of the path without queues, or zero if it is unknown.
    pub(super) fn remove(&mut self, now: Instant, delivery: Delivery, rtt: Duration) {
        self.bytes.remove(&delivery.requester, delivery.size);
        let took = now - delivery.began;
        // No limit shortens the RTT.
        let target = part(delivery.timeout.saturating_sub(rtt), 2);
        let spare = target.saturating_add(rtt).checked_sub(took);
        let until = now + delivery.timeout;
        // A single slow answer is no overload, and must not hold back small requests.
        if spare.is_none() && delivery.ahead > 0 {
            let max_bytes = MAX_ANSWER_BACKLOG_BYTES;
            let link = SlowLink {
                max_bytes,
                until,
                bridged_until: now,
            };
            self.slow_links.entry(delivery.requester).or_insert(link);
        }
        let Some(link) = self.slow_links.get_mut(&delivery.requester) else {
            return;
        };
        link.until = until;
        link.bridged_until = now + part(delivery.timeout, 8);
        link.max_bytes = if let Some(spare) = spare {
            let rise = scaled(delivery.size, spare.min(target), target);
            link.max_bytes.saturating_add(rise)
        } else {
            let bytes = delivery.ahead.saturating_add(delivery.size);
            let carried = scaled(bytes, target.saturating_add(rtt), took);
            link.max_bytes.min(carried)
        };
    }

    /// Ends the limits that are no longer needed. Returns whether any state remains.
    pub(super) fn on_round(&mut self, now: Instant) -> bool {
        self.slow_links.retain(|requester, link| {
            let is_in_use = now < link.until || self.bytes.get(requester) > 0;
            is_in_use && link.max_bytes < MAX_ANSWER_BACKLOG_BYTES
        });
        !self.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.slow_links.is_empty()
    }

    /// Whether a requester's backlog is full, given the number of answers that handlers are about to
    /// add. Each is expected to be as large as the latest.
    ///
    /// An empty one is only briefly, because those handlers may be waiting for the next request.
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn is_full(&self, now: Instant, requester: Origin, coming: usize) -> bool {
        let bytes = self.bytes_of(requester);
        let expected = bytes.saturating_add(coming.saturating_mul(self.latest_size));
        let share = MAX_SHARED_BACKLOG_BYTES.div_ceil(self.bytes.len().max(1));
        let link = self.slow_links.get(&requester);
        let would_be_late =
            link.is_some_and(|it| expected.saturating_add(self.latest_size) > it.max_bytes);
        let is_bridged = coming > 0 && link.is_some_and(|it| now < it.bridged_until);
        (bytes > 0 || is_bridged)
            && (would_be_late || expected >= share.min(MAX_ANSWER_BACKLOG_BYTES))
    }
}

/// `bytes` times the ratio of two durations.
fn scaled(bytes: usize, time: Duration, whole: Duration) -> usize {
    let product = u128::try_from(bytes).map(|it| it.saturating_mul(time.as_nanos()));
    let result = product.ok().and_then(|it| it.checked_div(whole.as_nanos()));
    result.and_then(|it| it.try_into().ok()).unwrap_or(bytes)
}
