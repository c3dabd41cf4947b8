//! A rate limit for events.

use core::time::Duration;

use crate::base::time::Instant;

/// Admits the first event, and then at most one per period.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Throttle {
    /// When an event was last admitted.
    last: Option<Instant>,
}

impl Throttle {
    /// Returns whether an event may be emitted now, and if so starts a new period. The period is an
    /// argument because it depends on settings that can be reloaded.
    pub(crate) fn admit(&mut self, now: Instant, period: Duration) -> bool {
        let is_due = self.last.is_none_or(|last| now - last >= period);
        if is_due {
            self.last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_events_do_not_extend_the_period() {
        let mut throttle = Throttle::default();
        let admit = |at| throttle.admit(Instant::from_nanos(at), Duration::from_nanos(10));
        let admitted = [0, 0, 9, 10, 19, 25].map(admit);
        assert_eq!(admitted, [true, false, false, true, false, true]);
    }
}
