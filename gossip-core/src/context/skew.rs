//! Rate-limits clock skew reports per member.

use core::time::Duration;

use crate::base::identity::NodeId;
use crate::base::time::Instant;

/// The maximum number of members reported per quiet period. Forged ids could otherwise fill the
/// event queue.
const MAX_SKEW_REPORTS: usize = 32;

/// The members whose clocks were reported recently, and when.
///
/// Invariant: each appears once.
#[derive(Debug, Default)]
pub(super) struct SkewReports(heapless::Vec<(NodeId, Instant), MAX_SKEW_REPORTS>);

impl SkewReports {
    /// Returns whether to report a member's clock now, and records the report if so.
    ///
    /// Within `quiet`, each member is reported once, and at most [`MAX_SKEW_REPORTS`] members are.
    pub(super) fn take_due(&mut self, now: Instant, id: NodeId, quiet: Duration) -> bool {
        self.0.retain(|(_, at)| now - *at < quiet);
        if self.0.iter().any(|(of, _)| *of == id) {
            return false;
        }
        self.0.push((id, now)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_is_reported_again_only_after_the_quiet_period() {
        let mut reports = SkewReports::default();
        let at = |seconds: u64| Instant::from_nanos(seconds * 1_000_000_000);
        let quiet = Duration::from_mins(1);
        let [id, other] = [1, 2].map(NodeId::from_u64);
        assert!(reports.take_due(at(0), id, quiet));
        assert!(reports.take_due(at(1), other, quiet));
        assert!(
            !reports.take_due(at(59), id, quiet),
            "the other one does not count"
        );
        assert!(reports.take_due(at(60), id, quiet));
        assert!(!reports.take_due(at(60), other, quiet));
    }

    #[test]
    fn skew_reports_are_bounded() {
        let mut reports = SkewReports::default();
        let quiet = Duration::from_mins(1);
        let reported = (0..1000)
            .filter(|n| reports.take_due(Instant::ORIGIN, NodeId::from_u64(*n), quiet))
            .count();
        assert_eq!(reported, MAX_SKEW_REPORTS);
    }
}
