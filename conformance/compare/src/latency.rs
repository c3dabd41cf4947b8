//! Measures how long small writes take to reach healthy members, during transfers and after them.

use std::ops::Range;

use crate::situation::Situation;
use crate::workload::Workload;

/// The seconds after a transfer in which small writes should be as fast as before it.
const AFTER_TRANSFER: Range<f64> = 2.0..5.0;
/// The time that the last of those writes has to arrive before the run ends.
const MIN_ARRIVAL_TIME: f64 = 1.0;

/// The p90 of the latency in milliseconds. `None` if there were no such writes.
#[derive(Default)]
pub struct Latencies {
    pub during: Option<f64>,
    pub after: Option<f64>,
}

/// When each node first showed each write.
pub struct Arrivals {
    /// The position of the small writes among the workload's streams.
    small_writes: usize,
    /// By node, stream and write.
    times: Vec<Vec<Vec<f64>>>,
}

impl Arrivals {
    /// `None` unless the situation has small writes.
    pub fn new(it: &Situation, workload: &Workload) -> Option<Self> {
        // The workload puts the stream of `writes_per_second` first.
        let first = workload.streams() - it.streams.len();
        Some(Self {
            small_writes: first + it.small_writes?,
            times: vec![vec![Vec::new(); workload.streams()]; it.nodes],
        })
    }

    /// Takes the number of writes of each stream that a node shows.
    pub fn handle_progress(&mut self, now: f64, node: usize, counts: &[usize]) {
        for (times, &count) in self.times[node].iter_mut().zip(counts) {
            if count > times.len() {
                times.resize(count, now);
            }
        }
    }

    /// A write that never arrives counts as arriving when the run ends.
    pub fn latencies(&self, it: &Situation, workload: &Workload) -> Latencies {
        let transfers: Vec<_> = (0..workload.streams())
            .filter(|stream| *stream != self.small_writes)
            .filter_map(|stream| self.transfer(it, workload, stream))
            .collect();
        let has_slow_downlink = |node| {
            let mut slow = it.slow.iter();
            slow.any(|it| it.node == node && it.downlink.is_some())
        };
        let (mut during, mut after) = (Vec::new(), Vec::new());
        for (write, at) in workload.times(self.small_writes).enumerate() {
            let follows = |transfer: &Range<f64>| AFTER_TRANSFER.contains(&(at - transfer.end));
            let samples = if transfers.iter().any(|it| it.contains(&at)) {
                &mut during
            } else if transfers.iter().any(follows) {
                &mut after
            } else {
                continue;
            };
            for node in (it.writers..it.nodes).filter(|node| !has_slow_downlink(*node)) {
                let arrival = self.times[node][self.small_writes].get(write);
                samples.push(1e3 * (arrival.unwrap_or(&it.judged.end) - at));
            }
        }
        Latencies {
            during: p90(during),
            after: p90(after),
        }
    }

    /// The time from the first write of a stream until every node has its last. A transfer that
    /// takes too long is cut short, so that the run still has writes after it.
    fn transfer(&self, it: &Situation, workload: &Workload, stream: usize) -> Option<Range<f64>> {
        let start = workload.time_of(stream, 0)?;
        let last = workload.times(stream).count().checked_sub(1)?;
        let arrivals = self.times.iter().map(|node| node[stream].get(last));
        let arrivals = arrivals.map(|at| at.copied().unwrap_or(f64::INFINITY));
        let latest_end = it.judged.end - AFTER_TRANSFER.end - MIN_ARRIVAL_TIME;
        Some(start..arrivals.fold(start, f64::max).min(latest_end))
    }
}

fn p90(mut samples: Vec<f64>) -> Option<f64> {
    samples.sort_by(f64::total_cmp);
    samples.get(samples.len() * 90 / 100).copied()
}
