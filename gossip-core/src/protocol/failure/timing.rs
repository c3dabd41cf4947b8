//! The times that several parts of the detector share.

use core::time::Duration;

use crate::base::time::part;

/// The time within which a new observer votes against a dead member. Until then, the absence of its
/// vote means nothing, and the observer that it replaces still counts (rule F23).
pub(super) const FIRST_VOTE_INTERVALS: u32 = 12;

/// The age from which an unrefuted vote shows that no observer hears its subject (rule F22).
pub(super) const UNREFUTED_INTERVALS: u32 = 12;

/// The time for which a vote is void before its author renews it (rule F16). By then it is late
/// (rule F20).
pub(super) const RENEWAL_INTERVALS: u32 = 3;

/// The time after a message for which its sender counts as recently heard.
pub(super) const HEARD_INTERVALS: u32 = 3;

/// The time without a flap, actual or prevented, after which flap damping ends (rule F43).
pub(super) const STEADY_INTERVALS: u32 = 300;

/// An upper bound on the time between two heartbeats or rounds, whose timers have jitter.
pub(super) fn max_gap(interval: Duration) -> Duration {
    interval.saturating_add(part(interval, 2))
}
