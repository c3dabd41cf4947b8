//! The longer timeouts of a member that keeps going down and coming back up (rule F43).

use core::time::Duration;

use super::Observation;
use crate::base::time::Instant;

/// The maximum number of times that a member's timeouts are doubled because it keeps going down and
/// coming back up (rule F43). The first recovery has no effect, because a partition causes one for
/// every member.
pub(super) const MAX_FLAP_DOUBLINGS: u32 = 2;

/// How many members stopped responding together, which selects the flap damping.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::protocol::failure) enum Extent {
    #[default]
    Lone,
    Shared,
    Stall,
}

/// The extension of the timeouts for a member that has repeatedly gone down and come back up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::protocol::failure) struct Damping {
    /// How many times the timeouts are doubled.
    pub(in crate::protocol::failure) doublings: u8,
    /// The same, if other members fall silent together with this one.
    pub(in crate::protocol::failure) shared_doublings: u8,
    /// Silences that begin at or after this time are not affected.
    pub(in crate::protocol::failure) until: Instant,
    /// No timeout is extended beyond this.
    pub(in crate::protocol::failure) max_timeout: Duration,
}

impl Observation {
    /// Sets how much the timeouts are extended for a member that keeps going down and coming back
    /// up.
    pub(in crate::protocol::failure) const fn damp(&mut self, damping: Damping) {
        self.damping = damping;
    }

    /// Whether the flap history still applies to the current silence.
    pub(in crate::protocol::failure) fn is_damped(&self) -> bool {
        self.silent_from < self.damping.until
    }

    /// Whether only flap damping has kept the member from being suspected or found silent by now.
    pub(in crate::protocol::failure) fn relies_on_damping(&self, now: Instant) -> bool {
        self.is_overdue()
            && self.doublings() > 0
            && now >= self.silent_from + self.thresholds.suspect + self.loss_tolerance
    }

    pub(in crate::protocol::failure) const fn prolong_damping(&mut self, until: Instant) {
        self.damping.until = until;
    }

    pub(in crate::protocol::failure) const fn set_extent(&mut self, extent: Extent) {
        self.silence.extent = extent;
    }

    /// How many times flap damping doubles the timeouts of the current silence.
    fn doublings(&self) -> u8 {
        match self.silence.extent {
            _ if !self.is_damped() || self.is_refused() => 0,
            Extent::Lone => self.damping.doublings,
            Extent::Shared => self.damping.shared_doublings,
            // Damping would delay `Isolated` beyond the verdict of the other side.
            Extent::Stall => 0,
        }
    }

    /// When the current silence reaches a threshold, including loss tolerance and flap damping.
    ///
    /// The detector bounds only the threshold. The loss tolerance is added to it, and damping
    /// doubles the sum up to [`MAX_FLAP_DOUBLINGS`] times.
    pub(super) fn crosses(&self, threshold: Duration) -> Instant {
        let silence = threshold.saturating_add(self.loss_tolerance);
        self.silent_from + damped(silence, self.doublings(), self.damping.max_timeout)
    }

    /// The time by which this many doublings would delay the vote, without a limit.
    pub(in crate::protocol::failure) fn damping_delay(&self, doublings: u8) -> Duration {
        let timeout = self.thresholds.convict;
        damped(timeout, doublings, Duration::MAX).saturating_sub(timeout)
    }
}

/// A timeout after some doublings. The limit never shortens it.
fn damped(timeout: Duration, doublings: u8, max: Duration) -> Duration {
    let factor = 1_u32.checked_shl(u32::from(doublings).min(MAX_FLAP_DOUBLINGS));
    let doubled = timeout.saturating_mul(factor.unwrap_or(1));
    doubled.min(max).max(timeout)
}
