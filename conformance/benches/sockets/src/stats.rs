//! Percentiles, the format of numbers, and the search for the highest rate.

use std::ops::RangeInclusive;

/// The rates that the search considers, in writes per second.
const RATES: RangeInclusive<u32> = 1000..=8_000_000;

/// The search ends when a rate passes and one at most this many percent higher fails.
const RESOLUTION: u32 = 10;

/// The nearest-rank percentile.
pub fn percentile(samples: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied()
}

/// Three significant digits, or a whole number with thousands separators.
pub fn number(value: f64) -> String {
    if value.is_infinite() {
        return String::from("∞");
    }
    if value < 100.0 {
        let decimals = if value < 10.0 { 2 } else { 1 };
        return format!("{value:.decimals$}");
    }
    let mut digits = format!("{value:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// The latency of each write to its slowest replica, in milliseconds.
///
/// Each report lists one replica's latencies in microseconds. A write that a replica has not seen
/// is `-`, and its latency is infinite.
pub fn slowest_replica(reports: &[String]) -> Vec<f64> {
    let replicas = reports.iter().map(|report| {
        let micros = report
            .split(' ')
            .map(|word| word.parse().unwrap_or(f64::INFINITY));
        micros.map(|micros| micros / 1000.0).collect::<Vec<f64>>()
    });
    let slowest = replicas.reduce(|a, b| a.iter().zip(b).map(|(a, b)| a.max(b)).collect());
    slowest.unwrap_or_default()
}

/// Finds the highest rate that passes, or 0 if none does.
///
/// Steps away from `start` until the outcome changes, then bisects. The first step is
/// `step_percent`, and each further one doubles, up to a factor of two.
pub fn highest_rate<E>(
    start: u32,
    mut step_percent: u32,
    mut passes: impl FnMut(u32) -> Result<bool, E>,
) -> Result<u32, E> {
    let (mut passed, mut failed) = (None, None);
    let mut next = start;
    loop {
        let rate = next.clamp(*RATES.start(), *RATES.end());
        if passes(rate)? {
            passed = Some(rate);
        } else {
            failed = Some(rate);
        }
        next = match (passed, failed) {
            (Some(low), Some(high)) if high * 100 <= low * (100 + RESOLUTION) => return Ok(low),
            (Some(low), Some(high)) => low.midpoint(high),
            (Some(low), None) if low == *RATES.end() => return Ok(low),
            (Some(low), None) => low * (100 + step_percent) / 100,
            (None, _) if rate == *RATES.start() => return Ok(0),
            (None, _) => (rate * 100).div_ceil(100 + step_percent),
        };
        step_percent = (step_percent * 2).min(100);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result of a search in which rates up to `limit` pass, and the number of probes.
    fn search(start: u32, step: u32, limit: u32) -> (u32, u32) {
        let mut probes = 0;
        let found = highest_rate(start, step, |rate| {
            probes += 1;
            Ok::<_, ()>(rate <= limit)
        });
        (found.unwrap(), probes)
    }

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let samples: Vec<f64> = (1..=200).rev().map(f64::from).collect();
        let found = [0, 50, 99, 100].map(|percent| percentile(&samples, percent).unwrap());
        assert_eq!(found, [1.0, 100.0, 198.0, 200.0]);
        assert_eq!(percentile(&[5.0, 1.0, 4.0, 2.0, 3.0], 50), Some(3.0));
        assert_eq!(percentile(&[], 50), None);
    }

    #[test]
    fn a_write_is_as_late_as_its_slowest_replica() {
        let latencies = slowest_replica(&["1000 9000 -".into(), "2000 500 700".into()]);
        assert_eq!(latencies, [2.0, 9.0, f64::INFINITY]);
        assert_eq!(percentile(&latencies, 99), Some(f64::INFINITY));
    }

    #[test]
    fn the_search_ends_just_below_the_limit() {
        for limit in (1000..3_000_000).step_by(7919) {
            for (start, step) in [(20_000, 100), (20_000, 10), (0, 10), (u32::MAX, 10)] {
                let (found, probes) = search(start, step, limit);
                assert!(
                    found <= limit && limit * 10 <= found * 11,
                    "{found} for {limit}"
                );
                assert!(probes <= 20, "{probes} probes for {limit}");
            }
        }
    }

    #[test]
    fn the_search_needs_two_probes_if_it_starts_near_the_limit() {
        assert_eq!(search(50_000, 10, 52_000), (50_000, 2));
        assert_eq!(search(50_000, 10, 48_000), (45_455, 2));
    }

    #[test]
    fn the_search_stops_at_its_bounds_and_on_errors() {
        assert_eq!(search(20_000, 100, 0).0, 0);
        assert_eq!(search(20_000, 100, u32::MAX).0, *RATES.end());
        assert_eq!(highest_rate(20_000, 100, |_| Err("exited")), Err("exited"));
    }
}
