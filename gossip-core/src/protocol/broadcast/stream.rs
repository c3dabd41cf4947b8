//! One sender's broadcasts: their order, their deduplication, and when a gap is given up.
//!
//! # Invariants
//!
//! - Every number up to `position` was delivered or skipped exactly once, in order.
//! - A number is skipped only if it predates this process, or is not held and is at or below
//!   `floor`.
//! - `bytes` is the [`cost`] of the held broadcasts.

#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use smallvec::SmallVec;

use super::start::{Start, Uptime};
use crate::base::identity::Generation;
use crate::base::time::Instant;
use crate::model::member_log::broadcast::ChannelMarker;
use crate::wire::broadcast::StreamEnd;

/// The memory that a held broadcast takes besides its content: a share of a tree node, the
/// reference counts and the allocator's header.
const HELD_OVERHEAD_BYTES: usize = 112;

/// The maximum number of gaps that one request names per stream.
const MAX_REQUESTED_GAPS: usize = 8;

/// The number of single broadcasts that a request samples from a gap, to find the start in it.
const PROBES_PER_GAP: u64 = 8;

/// A gap up to this length is fetched sooner than it is searched.
const MAX_UNPROBED_GAP: u64 = 64;

/// The maximum number of held broadcasts that are searched for gaps at once.
const MAX_GAP_SCAN: usize = 8192;

/// For how many intervals a live sender's marker may lag behind expired broadcasts before they
/// count as forged.
const FORGERY_INTERVALS: u32 = 30;

/// What a broadcast counts towards `Config::broadcast_buffer`.
pub(super) const fn cost(content: &[u8]) -> usize {
    content.len().saturating_add(HELD_OVERHEAD_BYTES)
}

/// A retained broadcast.
#[derive(Debug)]
pub(super) struct Held {
    /// The encoded topic and payload.
    pub(super) content: Arc<[u8]>,
    pub(super) expires: Instant,
    /// A bit mask of the push trees in which this node has forwarded it.
    forwarded: u8,
    /// Whether it came from a log and may predate the start, which `expires` does not show.
    is_undated: bool,
}

/// The next thing to report to the application.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Event { number: u64, content: Arc<[u8]> },
    Missed { first: u64, last: u64 },
}

/// The broadcasts of one process. See the [module](self).
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) incarnation_start: Generation,
    /// Whether the member's log now belongs to another process.
    pub(super) is_superseded: bool,
    /// For how many more rounds to advertise the stream's end, however old it is.
    pub(super) advertisements_due: u32,
    /// Which broadcasts were sent since this process started.
    pub(super) start: Start,
    /// The last number that was delivered or skipped.
    position: u64,
    /// Missing broadcasts up to this number are given up.
    floor: u64,
    /// The last number in the sender's marker or, if the sender is gone, in a peer's report.
    confirmed: u64,
    /// When the broadcast `confirmed` has expired at the latest.
    confirmed_expires: Instant,
    /// The highest number that a peer has advertised.
    advertised: u64,
    /// Skipping broadcasts up to this number is not reported: they predate this node's join, or it
    /// had passed them before it removed the sender.
    backlog: u64,
    /// The position before it was moved back (rule B15). The marker may only be late, so numbers
    /// up to this one are not reported again.
    rewound_from: u64,
    /// When everything up to `position` has expired.
    horizon: Instant,
    /// The highest number that this node has seen expire.
    expired: u64,
    /// When all known broadcasts have expired.
    last_expires: Instant,
    /// For how long the sender had been idle, and when. The start of that may predate this node's
    /// clock.
    idle: (Duration, Instant),
    /// Delivered broadcasts, kept for repair, and those that wait for earlier ones.
    held: BTreeMap<u64, Held>,
    bytes: usize,
}

impl Stream {
    /// Creates a stream whose broadcasts up to `position` have been dealt with.
    pub(super) fn new(now: Instant, incarnation_start: Generation, position: u64) -> Self {
        Self {
            incarnation_start,
            is_superseded: false,
            advertisements_due: 0,
            start: Start::default(),
            position,
            floor: 0,
            confirmed: 0,
            confirmed_expires: now,
            advertised: 0,
            backlog: 0,
            rewound_from: 0,
            horizon: now,
            expired: 0,
            last_expires: now,
            idle: (Duration::ZERO, now),
            held: BTreeMap::new(),
            bytes: 0,
        }
    }

    pub(super) const fn position(&self) -> u64 {
        self.position
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The held broadcasts above a number, in order.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = (u64, &Held)> {
        let held = self.held.range((Excluded(number), Unbounded));
        held.map(|(number, held)| (*number, held))
    }

    fn last_held(&self) -> u64 {
        self.held.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// The highest number that is known or said to exist.
    fn end(&self) -> u64 {
        self.confirmed.max(self.advertised).max(self.last_held())
    }

    /// Whether broadcasts beyond the position exist.
    pub(super) fn is_behind(&self) -> bool {
        self.position < self.end()
    }

    /// Whether the passing of time cannot change the stream.
    pub(super) fn is_settled(&self) -> bool {
        self.held.is_empty()
            && (self.position == self.confirmed || self.is_superseded && !self.is_behind())
    }

    /// Applies the sender's marker, and returns whether it differs from the previous one. Its
    /// numbers can decrease, if that one was forged.
    pub(super) fn on_marker(&mut self, now: Instant, marker: &ChannelMarker) -> bool {
        let is_new = (self.confirmed, self.floor) != (marker.last, marker.dropped);
        if self.confirmed != marker.last {
            let ttl = Duration::from_millis(marker.ttl_millis.into());
            self.confirmed_expires = now + ttl;
            self.last_expires = self.last_expires.max(self.confirmed_expires);
            self.on_activity(now);
        }
        (self.confirmed, self.floor) = (marker.last, marker.dropped);
        is_new
    }

    /// Records that the sender has just sent, unless it is known to have ended.
    pub(super) const fn on_activity(&mut self, now: Instant) {
        if !self.is_superseded {
            self.idle = (Duration::ZERO, now);
        }
    }

    /// Records for how long a sender that has ended has been idle.
    pub(super) const fn set_idle(&mut self, now: Instant, idle: Duration) {
        self.idle = (idle, now);
    }

    pub(super) const fn last_expires(&self) -> Instant {
        self.last_expires
    }

    /// The last number that the sender is known to have used.
    fn last(&self) -> u64 {
        self.confirmed.max(self.position).max(self.last_held())
    }

    /// What this node knows about the stream's end.
    pub(super) fn known_end(&self, now: Instant) -> StreamEnd {
        let (last, (idle, at)) = (self.last(), self.idle);
        // A newcomer derives the TTL from the two times, so a late repair must not count as sending.
        let idle = match self.start.ttl() {
            Some(ttl) => (now + ttl) - self.last_expires,
            None => idle.saturating_add(now - at),
        };
        StreamEnd {
            expired: self.floor.max(self.expired).min(last),
            last,
            left: self.last_expires - now,
            idle,
        }
    }

    /// Applies a peer's report in place of the marker of a sender that is gone. Returns whether it
    /// reveals further broadcasts.
    pub(super) fn on_end(&mut self, now: Instant, end: &StreamEnd) -> bool {
        let is_new = end.last > self.last();
        if is_new {
            self.idle = (end.idle, now);
        }
        if end.last > self.confirmed {
            (self.confirmed, self.confirmed_expires) = (end.last, now + end.left);
            self.last_expires = self.last_expires.max(self.confirmed_expires);
        }
        self.floor = self.floor.max(end.expired);
        is_new
    }

    /// Whether missed broadcasts may still predate this node's join.
    pub(super) const fn has_backlog(&self) -> bool {
        self.backlog > 0
    }

    /// Records that the broadcasts up to a number need not be reported as missed.
    pub(super) fn mark_backlog(&mut self, upto: u64) {
        self.backlog = self.backlog.max(upto);
    }

    /// Records a peer's claim that a number exists. It causes requests, but never a skip.
    pub(super) fn on_advertised(&mut self, number: u64) {
        self.advertised = self.advertised.max(number);
    }

    pub(super) const fn forget_advertised(&mut self) {
        self.advertised = 0;
    }

    /// Holds a broadcast. Returns whether it is new.
    pub(super) fn insert(&mut self, number: u64, content: &[u8], expires: Instant) -> bool {
        number > self.position && self.hold(number, content, expires)
    }

    /// Holds a broadcast that the log path has released. That has judged its age by wall clocks, so
    /// if it may be old, its sender's copy decides (rule B19).
    pub(super) fn insert_logged(&mut self, uptime: Uptime, number: u64, content: &[u8]) {
        if !self.insert(number, content, uptime.now + uptime.usual_ttl) {
            return;
        }
        if !self.start.may_follow(uptime, number) {
            self.start.hear_from(number);
        } else if let Some(held) = self.held.get_mut(&number) {
            held.is_undated = true;
        }
    }

    /// Records that a held broadcast has come straight from its sender, with this expiry.
    pub(super) fn on_senders_copy(&mut self, uptime: Uptime, number: u64, expires: Instant) {
        if number <= self.position {
            return;
        }
        if let Some(held) = self.held.get_mut(&number)
            && held.is_undated
        {
            held.expires = expires;
            held.is_undated = false;
        }
        // An old broadcast says nothing about the relayed copies of later ones.
        if !self.start.follows(uptime, number, expires) {
            self.start.on_senders_copy(number);
        }
    }

    /// Records the expiry of another copy of a held broadcast. The copy that has spent the least
    /// time in transit shows the age best.
    pub(super) fn on_duplicate(&mut self, number: u64, expires: Instant) {
        if let Some(held) = self.held.get_mut(&number)
            && number > self.position
            && !self.start.hears(number)
        {
            held.expires = held.expires.min(expires);
        }
    }

    /// Holds a broadcast even if it was delivered. Returns whether it was not held before.
    pub(super) fn hold(&mut self, number: u64, content: &[u8], expires: Instant) -> bool {
        if self.held.contains_key(&number) {
            return false;
        }
        self.last_expires = self.last_expires.max(expires);
        self.bytes = self.bytes.saturating_add(cost(content));
        let held = Held {
            content: content.into(),
            expires,
            forwarded: 0,
            is_undated: false,
        };
        self.held.insert(number, held);
        true
    }

    /// Holds one of this node's own broadcasts, which is not delivered.
    pub(super) fn append(&mut self, number: u64, content: &[u8], expires: Instant) {
        self.insert(number, content, expires);
        (self.position, self.confirmed) = (number, number);
    }

    /// Returns a held broadcast unless it was already forwarded in this tree, and records that it
    /// was.
    pub(super) fn mark_forwarded(&mut self, number: u64, tree: u8) -> Option<&Held> {
        let bit = 1_u8.checked_shl(tree.into())?;
        let held = self.held.get_mut(&number)?;
        let is_first = held.forwarded & bit == 0;
        held.forwarded |= bit;
        is_first.then_some(held)
    }

    /// Advances the position by one broadcast or one gap, if it can (rule B12).
    pub(super) fn poll(&mut self, uptime: Uptime) -> Option<Delivery> {
        let now = uptime.now;
        loop {
            let first = self.position.checked_add(1)?;
            if let Some(held) = self.held.get(&first) {
                let (content, expires) = (Arc::clone(&held.content), held.expires);
                let is_undated = held.is_undated;
                let is_old = self.predates_start(uptime, first);
                let is_in_doubt = !is_old
                    && !self.start.hears(first)
                    && (is_undated || self.start.doubts(uptime, first, expires));
                if is_in_doubt && self.start.inquire(now) {
                    return None;
                }
                self.start.end_inquiry();
                self.position = first;
                self.horizon = self.horizon.max(expires).max(now);
                if is_old {
                    continue;
                }
                // Wall clocks that have let one broadcast through must not decide for later ones.
                if !is_undated {
                    self.start.hear_from(first);
                }
                (self.backlog, self.rewound_from) = (0, 0);
                return Some(Delivery::Event {
                    number: first,
                    content,
                });
            }
            if let Some((last, expires)) = self.last_before_new(uptime) {
                self.start.end_inquiry();
                self.position = last;
                self.horizon = self.horizon.max(expires).max(now);
                continue;
            }
            // Peers do not retain what they have delivered from the log before the stream began.
            let logged_before = if self.start.hears(first) {
                0
            } else {
                self.start.logged_before()
            };
            if first > self.floor && (first > logged_before || self.start.inquire(now)) {
                return None;
            }
            self.start.end_inquiry();
            let next_held = self.after(first).next();
            let gap_end = next_held.map_or(u64::MAX, |(number, _)| number.saturating_sub(1));
            let given_up = if first > self.floor {
                logged_before
            } else {
                self.floor
            };
            let last = gap_end.min(given_up);
            self.horizon = self.horizon.max(now);
            let unreported = if self.predates_start(uptime, first) {
                last
            } else {
                self.backlog.max(self.rewound_from).max(logged_before)
            };
            if first > unreported {
                self.position = last;
                return Some(Delivery::Missed { first, last });
            }
            self.position = last.min(unreported);
        }
    }

    /// Whether a broadcast was sent before this process started, as it or any later one shows.
    fn predates_start(&self, uptime: Uptime, number: u64) -> bool {
        let mut held = self.held.range(number..).take(MAX_GAP_SCAN);
        !self.start.hears(number) && held.any(|(number, held)| self.is_old(uptime, *number, held))
    }

    /// Whether a broadcast's own age shows that it was sent before this process started.
    fn is_old(&self, uptime: Uptime, number: u64, held: &Held) -> bool {
        !held.is_undated && self.start.follows(uptime, number, held.expires)
    }

    /// The number and expiry of the last waiting broadcast that predates the start, if a newer one
    /// waits behind it. Fetching the gaps before it would only delay that one.
    fn last_before_new(&self, uptime: Uptime) -> Option<(u64, Instant)> {
        let mut last = None;
        for (number, held) in self.after(self.position).take(MAX_GAP_SCAN) {
            if !self.is_old(uptime, number, held) {
                return last;
            }
            last = Some((number, held.expires));
        }
        None
    }

    /// The missing broadcasts whose ages would show where the start lies (rule B19).
    pub(super) fn probes(&self, uptime: Uptime) -> SmallVec<u64, MAX_REQUESTED_GAPS> {
        let mut probes = SmallVec::new();
        let next_held = self.after(self.position).next();
        let gap_end = next_held.map_or(self.end(), |(number, _)| number.saturating_sub(1));
        let length = gap_end.saturating_sub(self.position);
        if length <= MAX_UNPROBED_GAP || !self.start.may_follow(uptime, gap_end) {
            return probes;
        }
        let step = length.div_euclid(PROBES_PER_GAP);
        for index in 1..PROBES_PER_GAP {
            probes.push(self.position.saturating_add(step.saturating_mul(index)));
        }
        // With periodic dissemination, no push brings a new broadcast.
        if self.end() > self.last_held() {
            probes.push(self.end());
        }
        probes
    }

    /// The range `(after, upto]` that the sender is asked for, because it is in doubt (rule B19).
    pub(super) fn in_doubt(&self) -> Option<(u64, u64)> {
        let upto = self.last_held().max(self.start.logged_before());
        (self.start.is_inquiring() && self.position < upto).then_some((self.position, upto))
    }

    /// Gives up all gaps, because the stream is being dropped.
    pub(super) fn close(&mut self) {
        self.start.give_up_inquiry();
        // Delivering what is held would otherwise skip unexpired broadcasts without a report.
        if !self.held.is_empty() {
            self.backlog = self.backlog.min(self.floor);
        }
        self.floor = self.confirmed.max(self.last_held());
    }

    /// Drops all held broadcasts.
    pub(super) fn clear(&mut self) {
        // Unlike an emptied tree, a new one owns no node.
        (self.held, self.bytes) = (BTreeMap::new(), 0);
    }

    /// The first ranges `(after, upto]` of missing numbers.
    pub(super) fn gaps(&self) -> SmallVec<(u64, u64), MAX_REQUESTED_GAPS> {
        let mut gaps = SmallVec::new();
        let mut after = self.position;
        for (scanned, (number, _)) in self.after(self.position).enumerate() {
            let before = number.saturating_sub(1);
            if after < before {
                gaps.push((after, before));
            }
            if gaps.len() >= MAX_REQUESTED_GAPS || scanned >= MAX_GAP_SCAN {
                return gaps;
            }
            after = number;
        }
        if after < self.end() {
            gaps.push((after, self.end()));
        }
        gaps
    }

    /// Drops the delivered broadcasts that have expired, or that the sender has dropped.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some((&number, held)) = self.held.first_key_value()
            && number <= self.position
            && (held.expires <= now || number <= self.floor)
        {
            self.expired = self.expired.max(number);
            self.remove(number);
        }
    }

    /// Gives up the gaps that have expired, in place of a sender that is gone.
    pub(super) fn give_up_expired(&mut self, now: Instant, interval: Duration) {
        let is_over = |expires: Instant| expires + interval <= now;
        // Broadcasts expire in order, so the gaps before an expired one have expired too.
        let waiting = self.after(self.position);
        let expired = waiting.take_while(|(_, held)| is_over(held.expires)).last();
        self.floor = self.floor.max(expired.map_or(0, |(number, _)| number));
        if is_over(self.confirmed_expires) {
            self.floor = self.floor.max(self.confirmed);
        }
    }

    /// Forgets what a sender that has been live since `live_since` never confirmed, so that forged
    /// numbers do not mask its real ones for good (rule B15). Everything forgotten has long
    /// expired, so no copy is left that could be delivered twice.
    pub(super) fn forget_unconfirmed(
        &mut self,
        now: Instant,
        interval: Duration,
        live_since: Instant,
    ) {
        let patience = interval.saturating_mul(FORGERY_INTERVALS);
        let is_over = |at: Instant| at.max(live_since) + patience <= now;
        if self.position > self.confirmed && is_over(self.horizon) {
            self.rewound_from = self.rewound_from.max(self.position);
            self.position = self.confirmed;
            self.floor = self.floor.min(self.confirmed);
            self.expired = self.expired.min(self.confirmed);
        }
        let unconfirmed = self.after(self.confirmed.max(self.position));
        let stale = unconfirmed.filter(|(_, held)| is_over(held.expires));
        let stale: SmallVec<u64, 8> = stale.map(|(number, _)| number).collect();
        for number in stale {
            self.remove(number);
        }
    }

    /// Drops one broadcast to free memory: the oldest delivered one or, if there is none, the
    /// newest, which can be requested again. Returns whether there was any.
    pub(super) fn evict(&mut self) -> bool {
        let Some((&first, _)) = self.held.first_key_value() else {
            return false;
        };
        if first <= self.position {
            self.remove(first);
        } else {
            let newest = self.last_held();
            self.on_advertised(newest);
            self.remove(newest);
        }
        true
    }

    fn remove(&mut self, number: u64) {
        if let Some(held) = self.held.remove(&number) {
            self.bytes = self.bytes.saturating_sub(cost(&held.content));
        }
        if self.held.is_empty() {
            self.clear();
        }
    }
}
