//! One measurement: its inputs, and how it is timed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use gossip_bench::Outcome;
use gossip_bench::stats::percentile;
use tokio::runtime::{Builder, Runtime};

use crate::shape::Shape;
use crate::world::World;

/// The limit for every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

const SERIES: usize = 5;
const MIN_SERIES_TIME: Duration = Duration::from_millis(4);

/// No further series starts after this time.
const MAX_TIME: Duration = Duration::from_millis(250);

const PROBE_PAUSE: Duration = Duration::from_micros(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interface {
    Node,
    Async,
    Blocking,
    Http,
    Cli,
    /// A `BTreeMap`, as a baseline.
    Std,
}

impl fmt::Display for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "Node",
            Self::Async => "async",
            Self::Blocking => "blocking",
            Self::Http => "HTTP",
            Self::Cli => "CLI",
            Self::Std => "BTreeMap",
        })
    }
}

/// What all cases of a run share.
pub(crate) struct Setup {
    pub(crate) shape: Shape,
    pub(crate) agent: PathBuf,
    pub(crate) runtime: Runtime,
    /// Clusters by their number of peers. Forming one takes longer than measuring in it.
    pub(crate) worlds: RefCell<BTreeMap<usize, World>>,
}

impl Setup {
    pub(crate) fn new(seed: u64, agent: PathBuf) -> Outcome<Self> {
        Ok(Self {
            shape: Shape::new(seed),
            agent,
            runtime: Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()?,
            worlds: RefCell::default(),
        })
    }
}

pub(crate) struct Figure {
    /// The time per unit of work.
    pub(crate) micros: f64,
    /// The longest hold of the node's lock.
    pub(crate) hold: Option<Duration>,
}

impl Figure {
    pub(crate) fn new(time: Duration, units: usize, hold: Option<Duration>) -> Outcome<Self> {
        let micros = time.as_secs_f64() * 1e6 / f64::from(u32::try_from(units)?);
        Ok(Self { micros, hold })
    }

    /// Divides the cost of a step among the units of work in it.
    pub(crate) fn per(self, units: usize) -> Outcome<Self> {
        let micros = self.micros / f64::from(u32::try_from(units)?);
        Ok(Self { micros, ..self })
    }
}

/// A call that takes the node's lock for writing, and changes nothing.
pub(crate) type Probe = Box<dyn FnMut() -> Outcome<()> + Send>;

#[derive(Clone, Copy)]
pub(crate) struct Case<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) shape: &'a Shape,
    pub(crate) interface: Interface,
    pub(crate) size: usize,
    is_probed: bool,
}

impl<'a> Case<'a> {
    pub(crate) const fn new(setup: &'a Setup, interface: Interface, size: usize) -> Self {
        Self {
            setup,
            shape: &setup.shape,
            interface,
            size,
            is_probed: false,
        }
    }

    pub(crate) const fn with_probe(self) -> Self {
        Self {
            is_probed: true,
            ..self
        }
    }

    /// The median time of a repeatable step, which gets a new number each time.
    pub(crate) fn time(
        &self,
        probe: Option<Probe>,
        mut step: impl FnMut(usize) -> Outcome<()>,
    ) -> Outcome<Figure> {
        let began = Instant::now();
        let mut numbers = 0..;
        let mut steps = 1;
        let mut samples = Vec::new();
        while samples.is_empty() || (samples.len() < SERIES && began.elapsed() < MAX_TIME) {
            let start = Instant::now();
            numbers.by_ref().take(steps).try_for_each(&mut step)?;
            let time = start.elapsed();
            if time < MIN_SERIES_TIME {
                // A longer series replaces this one, and any that passed only by being preempted.
                samples.clear();
                steps *= 2;
            } else {
                samples.push(Figure::new(time, steps, None)?.micros);
            }
        }
        let micros = percentile(&samples, 50).ok_or("no sample")?;
        // The probe competes for the lock, so it gets a series of its own.
        let hold = match probe.filter(|_| self.is_probed) {
            Some(probe) => Some(longest_wait(probe, || {
                numbers.take(steps).try_for_each(step)
            })?),
            None => None,
        };
        Ok(Figure { micros, hold })
    }

    /// The time of work that cannot be repeated, divided by the size. The probe runs beside it at
    /// every size, so that the sizes compare.
    pub(crate) fn time_once(
        &self,
        probe: Option<Probe>,
        work: impl FnOnce() -> Outcome<()>,
    ) -> Outcome<Figure> {
        let mut time = Duration::ZERO;
        let hold = {
            let timed = || {
                let began = Instant::now();
                work()?;
                time = began.elapsed();
                Ok(())
            };
            match probe {
                Some(probe) => Some(longest_wait(probe, timed)?),
                None => timed().map(|()| None)?,
            }
        };
        Figure::new(time, self.size, hold)
    }
}

/// The longest call of a probe that another thread repeats during the work.
fn longest_wait(mut probe: Probe, work: impl FnOnce() -> Outcome<()>) -> Outcome<Duration> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let prober = scope.spawn(|| -> Outcome<Duration> {
            let mut longest = Duration::ZERO;
            loop {
                let began = Instant::now();
                probe()?;
                longest = longest.max(began.elapsed());
                if is_done.load(Ordering::Relaxed) {
                    return Ok(longest);
                }
                thread::sleep(PROBE_PAUSE);
            }
        });
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        let longest = prober.join().map_err(|_| "the probe panicked")?;
        outcome.and(longest)
    })
}

/// Fails the line unless an operation had the expected result.
pub(crate) fn check<T: PartialEq + fmt::Debug>(found: &T, expected: &T) -> Outcome<()> {
    if found == expected {
        Ok(())
    } else {
        Err(format!("expected {expected:?}, found {found:?}").into())
    }
}
