//! Which broadcasts of a stream were sent since this process started (rule B19).
//!
//! A broadcast's age is its sender's TTL less the remaining one. That leaves out the time that it
//! has spent in transit, so it can only seem younger than it is. One that seems older than this
//! process is therefore certainly old. One that seems slightly younger is *in doubt*: the previous
//! process may have delivered it. Its sender's own copy decides, because that takes a single hop,
//! and no delivery to the previous process took less.
//!
//! # Invariant
//!
//! Once a broadcast is heard, so are all later ones. A log entry that only wall clocks have dated
//! is delivered without counting as heard.

use core::time::Duration;

use crate::base::time::{Instant, part};
use crate::context::Env;

/// A broadcast that seems to have been sent within this time after the start is in doubt.
const DOUBT_WINDOW: Duration = Duration::from_secs(5);

/// How long a broadcast in doubt waits for its sender's copy.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(3);

/// How much older one hop can make a broadcast seem: the remaining TTL is in whole milliseconds.
const HOP_ROUNDING: Duration = Duration::from_millis(1);

/// The rounding of this many hops is allowed for in a relayed copy.
const MAX_ROUNDED_HOPS: u32 = 8;

/// Monotonic clocks may differ in rate by one part in this many.
const CLOCK_RATE_DIVISOR: u32 = 1000;

/// The current time, and for how long this process has run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Uptime {
    pub(super) now: Instant,
    pub(super) elapsed: Duration,
    /// This node's `broadcast_ttl`, which senders usually share.
    pub(super) usual_ttl: Duration,
}

impl Uptime {
    pub(super) fn of(env: &Env) -> Self {
        Self {
            now: env.now,
            elapsed: env.uptime(),
            usual_ttl: env.config.broadcast_ttl,
        }
    }
}

/// Whether a stream waits for its sender's copy of a broadcast.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Inquiry {
    #[default]
    NotNeeded,
    Until(Instant),
    GivenUp,
}

/// Where this process's start lies in one stream. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Start {
    /// The `broadcast_ttl` in the sender's marker.
    pub(super) stated_ttl: Option<Duration>,
    /// The best lower bound of that TTL in the ends that peers have advertised.
    estimated_ttl: Option<Duration>,
    /// The first number that is heard.
    heard_from: Option<u64>,
    /// The lowest number whose copy from the sender did not predate the start.
    vouched_from: Option<u64>,
    /// The last broadcast in the sender's log that predates the start by the wall clocks.
    logged_before: u64,
    inquiry: Inquiry,
}

impl Start {
    /// The sender's `broadcast_ttl`, as far as it is known.
    pub(super) fn ttl(&self) -> Option<Duration> {
        self.stated_ttl.or(self.estimated_ttl)
    }

    /// Records a lower bound of the TTL. A peer that knows little reports one that is far too low.
    pub(super) fn on_estimated_ttl(&mut self, ttl: Duration) {
        self.estimated_ttl = Some(self.estimated_ttl.unwrap_or_default().max(ttl));
    }

    /// Whether all broadcasts from this number on are heard.
    pub(super) fn hears(&self, number: u64) -> bool {
        self.heard_from.is_some_and(|first| first <= number)
    }

    /// Records that a broadcast was sent since the start.
    pub(super) fn hear_from(&mut self, number: u64) {
        self.heard_from = Some(self.heard_from.unwrap_or(number).min(number));
    }

    /// Records a copy that came straight from the sender.
    pub(super) fn on_senders_copy(&mut self, number: u64) {
        self.vouched_from = Some(self.vouched_from.unwrap_or(number).min(number));
    }

    fn is_vouched(&self, number: u64) -> bool {
        self.vouched_from.is_some_and(|first| first <= number)
    }

    /// Records the last broadcast that the log path has skipped.
    pub(super) fn on_logged_before(&mut self, number: u64) {
        self.logged_before = self.logged_before.max(number);
    }

    pub(super) const fn logged_before(&self) -> u64 {
        self.logged_before
    }

    /// The minimum age of a broadcast. Zero if its sender's TTL is unknown.
    fn age(&self, now: Instant, expires: Instant) -> Duration {
        (self.ttl()).map_or(Duration::ZERO, |ttl| (now + ttl) - expires)
    }

    /// Whether a broadcast was certainly sent before the start.
    pub(super) fn follows(&self, uptime: Uptime, number: u64, expires: Instant) -> bool {
        let hops = if self.is_vouched(number) {
            1
        } else {
            MAX_ROUNDED_HOPS
        };
        let drift = part(uptime.elapsed, CLOCK_RATE_DIVISOR);
        let margin = HOP_ROUNDING.saturating_mul(hops).saturating_add(drift);
        !self.hears(number) && self.age(uptime.now, expires) > uptime.elapsed.saturating_add(margin)
    }

    /// Whether a retained broadcast of this number may have been sent before the start.
    pub(super) fn may_follow(&self, uptime: Uptime, number: u64) -> bool {
        !self.hears(number) && self.ttl().is_some_and(|ttl| uptime.elapsed < ttl)
    }

    /// Whether only its sender can tell if a broadcast was sent since the start.
    pub(super) fn doubts(&self, uptime: Uptime, number: u64, expires: Instant) -> bool {
        // A late copy can overtake the marker that shows its sender's TTL.
        if self.ttl().is_none() && (uptime.now + uptime.usual_ttl) - expires > uptime.elapsed {
            return true;
        }
        let age = self.age(uptime.now, expires);
        !self.is_vouched(number) && uptime.elapsed.saturating_sub(age) < DOUBT_WINDOW
    }

    /// Begins to wait for the sender's copies, unless it has before. Returns whether the wait lasts.
    pub(super) fn inquire(&mut self, now: Instant) -> bool {
        self.inquiry = match self.inquiry {
            Inquiry::NotNeeded => Inquiry::Until(now + DOUBT_TIMEOUT),
            Inquiry::Until(end) if now < end => Inquiry::Until(end),
            Inquiry::Until(_) | Inquiry::GivenUp => Inquiry::GivenUp,
        };
        self.is_inquiring()
    }

    pub(super) const fn is_inquiring(&self) -> bool {
        matches!(self.inquiry, Inquiry::Until(_))
    }

    /// Ends the wait, because nothing is in doubt any more.
    pub(super) const fn end_inquiry(&mut self) {
        if self.is_inquiring() {
            self.inquiry = Inquiry::NotNeeded;
        }
    }

    /// Ends the wait for good, because the sender cannot be asked.
    pub(super) const fn give_up_inquiry(&mut self) {
        self.inquiry = Inquiry::GivenUp;
    }
}
