//! Replication lag: the time since this node first knew of a version that it still lacks.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::Env;
use crate::model::replica::{RECENT_BATCH_ROUNDS, Wanted};

/// The maximum number of gaps that a round keeps, and that it adds.
const MAX_GAPS: usize = 64;

/// The number of rounds for which a gap is kept while its version is not reported missing and
/// no transfer may bring it. Its only holder may have failed, or it may never have existed.
const MAX_UNCONFIRMED_ROUNDS: u8 = 5;

/// A version that this node lacks.
#[derive(Debug)]
struct Gap {
    origin: Origin,
    version: u64,
    since: Instant,
    /// Whether its log had no other gap at that time.
    was_first_of_log: bool,
    unconfirmed_rounds: u8,
}

/// Measures the lag once per round.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Oldest first. With only one, the lag of a node that stays behind would restart from zero
    /// whenever that one is reached.
    gaps: Vec<Gap>,
    pub(super) current: Duration,
}

impl Lag {
    /// The writers of the missing versions that peers no longer keep as batches.
    pub(super) fn beyond_repair(&self, env: &Env) -> impl Iterator<Item = Origin> {
        let is_old = |it: &&Gap| env.now - it.since >= env.intervals(RECENT_BATCH_ROUNDS);
        self.gaps.iter().take_while(is_old).map(|it| it.origin)
    }

    /// `missing` is sorted by origin and version. `transfer` is the start of the oldest delta in
    /// progress, and `known` returns the latest applied version of a log.
    pub(super) fn on_round(
        &mut self,
        now: Instant,
        missing: &[Wanted],
        transfer: Option<Instant>,
        known: impl Fn(Origin) -> u64,
        is_live: impl Fn(Origin) -> bool,
    ) {
        self.gaps.retain_mut(|gap| {
            let confirms = |it: &Wanted| it.origin == gap.origin && it.upto >= gap.version;
            // In a busy cluster some transfer always runs, but none brings what died with a writer.
            let may_arrive = transfer.is_some() && is_live(gap.origin);
            gap.unconfirmed_rounds = match may_arrive || missing.iter().any(confirms) {
                true => 0,
                false => gap.unconfirmed_rounds.saturating_add(1),
            };
            known(gap.origin) < gap.version && gap.unconfirmed_rounds <= MAX_UNCONFIRMED_ROUNDS
        });
        let capacity = self.gaps.len().saturating_add(MAX_GAPS);
        let logs = missing.chunk_by(|one, other| one.origin == other.origin);
        for latest in logs.filter_map(<[Wanted]>::last) {
            let covers = |it: &Gap| it.origin == latest.origin && it.version >= latest.upto;
            if self.gaps.len() < capacity && !self.gaps.iter().any(covers) {
                self.gaps.push(Gap {
                    origin: latest.origin,
                    version: latest.upto,
                    since: now,
                    was_first_of_log: self.gaps.iter().all(|it| it.origin != latest.origin),
                    unconfirmed_rounds: 0,
                });
            }
        }
        self.thin_out();
        let oldest = self.gaps.first().map(|gap| gap.since);
        let since = oldest.into_iter().chain(transfer).min();
        self.current = since.map_or(Duration::ZERO, |since| now - since);
    }

    /// Drops the excess gaps that are closest in time to their predecessor. If the newest were
    /// dropped instead, the lag would restart from zero once the others are reached.
    fn thin_out(&mut self) {
        while self.gaps.len() > MAX_GAPS {
            let pairs = self.gaps.iter().zip(self.gaps.iter().enumerate().skip(1));
            let closest = pairs.min_by_key(|(previous, (at, it))| {
                // A log that has stalled may have no other gap.
                (it.since - previous.since, it.was_first_of_log, Reverse(*at))
            });
            let Some((_, (at, _))) = closest else { return };
            self.gaps.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{Generation, NodeId};
    use crate::protocol::testing::at;

    fn wanted(writer: u64, after: u64, upto: u64) -> Wanted {
        let origin = Origin {
            id: NodeId::from_u64(writer),
            generation: Generation::ZERO,
        };
        Wanted {
            origin,
            after,
            upto,
        }
    }

    /// Runs the round at `second`, and returns the lag in seconds.
    fn round(lag: &mut Lag, second: u64, missing: &[Wanted], known: u64) -> u64 {
        lag.on_round(at(1000 * second), missing, None, |_| known, |_| true);
        lag.current.as_secs()
    }

    #[test]
    fn a_node_that_stays_behind_reports_a_steady_lag() {
        for behind in [1, 10] {
            let mut lag = Lag::default();
            for second in 1..200_u64 {
                let known = second.saturating_sub(behind);
                let measured = round(&mut lag, second, &[wanted(1, known, second)], known);
                assert_eq!(measured, second.min(behind) - 1);
            }
            assert_eq!(round(&mut lag, 200, &[], 200), 0);
        }
    }

    /// The replica applies one version of each log per two that are written, in steps.
    #[test]
    fn a_node_that_falls_ever_further_behind_reports_a_growing_lag() {
        for (writers, step) in [(1, 1), (1, 20), (16, 1), (16, 20), (100, 1), (100, 20)] {
            let mut lag = Lag::default();
            for second in 1..300_u64 {
                let known = (second - second % step).div_euclid(2);
                let missing: Vec<_> = (0..writers).map(|n| wanted(n, known, second)).collect();
                let measured = round(&mut lag, second, &missing, known);
                let actual = second - known - 1;
                assert!(
                    measured <= actual && 10 * measured >= 9 * actual,
                    "{writers} writers, steps of {step} s: {measured} s instead of {actual} s"
                );
            }
        }
    }

    #[test]
    fn a_stalled_log_is_not_hidden_by_logs_that_advance() {
        let mut lag = Lag::default();
        let stalled = wanted(20, 0, u64::MAX);
        for second in 10..200 {
            let advancing = (0..20).map(|n| wanted(n, second - 10, second));
            let missing: Vec<_> = advancing.chain((second >= 50).then_some(stalled)).collect();
            assert!(round(&mut lag, second, &missing, second - 10) + 50 >= second);
        }
    }

    #[test]
    fn a_version_that_nobody_has_is_forgotten_while_others_are_missing() {
        let mut lag = Lag::default();
        round(&mut lag, 0, &[wanted(1, 0, u64::MAX)], 0);
        let lags = (1..8).map(|n| round(&mut lag, n, &[wanted(1, n, n + 1)], n));
        assert_eq!(lags.collect::<Vec<_>>(), [1, 2, 3, 4, 5, 0, 0]);
    }

    #[test]
    fn the_lag_continues_across_restarted_transfers() {
        let mut lag = Lag::default();
        round(&mut lag, 0, &[wanted(1, 0, 9)], 0);
        for second in 1..=30 {
            let now = at(1000 * second);
            lag.on_round(now, &[], (second % 3 > 0).then_some(now), |_| 0, |_| true);
        }
        assert_eq!(lag.current.as_secs(), 30);
    }

    #[test]
    fn other_transfers_do_not_prolong_the_lag_behind_a_dead_writer() {
        let mut lag = Lag::default();
        round(&mut lag, 0, &[wanted(1, 0, 9)], 0);
        for now in (1..=6).map(|second| at(1000 * second)) {
            lag.on_round(now, &[], Some(now), |_| 0, |_| false);
        }
        assert_eq!(lag.current, Duration::ZERO);
    }

    #[test]
    fn lag_tracking_is_bounded_and_keeps_the_oldest_missing_version() {
        let mut lag = Lag::default();
        for second in 0..100 {
            let missing: Vec<_> = (0..10).map(|n| wanted(n, 0, second + 1)).collect();
            assert_eq!(round(&mut lag, second, &missing, 0), second);
        }
        assert_eq!(lag.gaps.len(), MAX_GAPS);
    }
}
