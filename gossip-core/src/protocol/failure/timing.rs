//! The times that several parts of the detector share, in heartbeat intervals.

/// The time within which a new observer votes against a dead member. Until then, the absence of its
/// vote means nothing, and the observer that it replaces still counts (rule F23).
pub(super) const FIRST_VOTE_INTERVALS: u32 = 12;

/// The age from which an unrefuted vote shows that no observer hears its subject (rule F22).
pub(super) const UNREFUTED_INTERVALS: u32 = 12;

/// The time after a message for which its sender counts as recently heard.
pub(super) const HEARD_INTERVALS: u32 = 3;
