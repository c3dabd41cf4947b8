//! Runs consecutive seeds on several threads, until a count, a deadline or a signal.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use signal_hook::consts::{SIGINT, SIGTERM};

use super::args::Swarm;

const SIGNAL_POLL_PERIOD: Duration = Duration::from_millis(50);

/// The seeds to run.
#[derive(Clone, Copy)]
pub(crate) struct Sweep {
    pub(crate) first: u64,
    max_seeds: u64,
    time: Option<Duration>,
    jobs: usize,
}

impl Sweep {
    pub(crate) fn new(swarm: &Swarm) -> Self {
        let cores = || thread::available_parallelism().map_or(1, NonZero::get);
        let (first, max_seeds, jobs) = match swarm.sweep {
            Some(_) => (fresh_seed(), u64::MAX, cores()),
            None => (1, swarm.seeds, 1),
        };
        Self {
            first: swarm.seed.unwrap_or(first),
            max_seeds,
            time: swarm.sweep,
            jobs: swarm.jobs.unwrap_or(jobs).max(1),
        }
    }

    /// Passes the results to `report` in the order of their seeds, without gaps.
    ///
    /// At the deadline, the running seeds finish. A signal abandons them, so that even a seed that
    /// hangs cannot withhold the summary.
    pub(crate) fn run<T: Send + 'static>(
        self,
        run: impl Fn(u64) -> T + Clone + Send + 'static,
        mut report: impl FnMut(T),
    ) {
        let is_stopped = Arc::new(AtomicBool::new(false));
        if self.time.is_some() {
            for signal in [SIGINT, SIGTERM] {
                let handler = signal_hook::flag::register(signal, Arc::clone(&is_stopped));
                handler.expect("both signals can be caught");
            }
            eprintln!("sweeping from seed {} on {} threads", self.first, self.jobs);
        }
        let (started, next) = (Instant::now(), Arc::new(AtomicU64::new(0)));
        let (sender, receiver) = mpsc::channel();
        let work = move || {
            while self.time.is_none_or(|time| started.elapsed() < time) {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let seed = self.first.wrapping_add(number);
                if number >= self.max_seeds || sender.send((number, run(seed))).is_err() {
                    return;
                }
            }
        };
        let workers = std::iter::repeat_n(work, self.jobs).map(thread::spawn);
        let workers: Vec<_> = workers.collect();

        let (mut early, mut reported) = (BTreeMap::new(), 0);
        loop {
            if is_stopped.load(Ordering::Relaxed) {
                return eprintln!("stopped during seed {}", self.first.wrapping_add(reported));
            }
            match receiver.recv_timeout(SIGNAL_POLL_PERIOD) {
                Ok((number, result)) => early.insert(number, result),
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            while let Some(result) = early.remove(&reported) {
                report(result);
                reported += 1;
            }
        }
        for worker in workers {
            worker.join().unwrap_or_else(|panic| resume_unwind(panic));
        }
    }
}

/// The Unix time in microseconds. No sweep runs a million seeds per second, so it lies beyond the
/// ranges of all earlier sweeps.
pub(crate) fn fresh_seed() -> u64 {
    let time = UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
