//! The measurements. Each returns labelled samples, in which infinity is a timeout.

use std::thread;
use std::time::{Duration, Instant};

use gossip_bench::Outcome;

use crate::Options;
use crate::cluster::Cluster;

pub(crate) type Figures = Vec<(&'static str, Vec<f64>)>;

/// The time for the traffic of the bootstrap to end.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(20);

/// The pause between samples. It is no multiple of a gossip interval, so their phases vary.
const SAMPLE_SPACING: Duration = Duration::from_millis(1370);

/// Shorter than an interval of the LAN presets, so that a node is slow rather than paused.
const STARVATION_PERIOD: Duration = Duration::from_millis(500);

/// How long all members must stay up to count as recovered.
const STABLE_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Phase {
    /// Start all nodes at once, until each sees all others. Always measured
    Bootstrap,
    /// CPU, traffic and memory without changes
    Idle,
    /// Change an attribute, until the last node has seen it
    Update,
    /// Stop a node, until the last node has marked it down
    Crash,
    /// Suspend the process most of the time, then wait until all members stay up
    Starve,
}

impl Phase {
    pub(crate) fn measure(self, cluster: &mut Cluster, options: &Options) -> Outcome<Figures> {
        let duration = Duration::from_secs(options.seconds.into());
        match self {
            Self::Bootstrap => bootstrap(cluster, options.nodes),
            Self::Idle => idle(cluster, duration),
            Self::Update => update(cluster, options.samples),
            Self::Crash => crash(cluster, options.samples),
            Self::Starve => starve(cluster, duration, options.duty),
        }
    }
}

fn bootstrap(cluster: &mut Cluster, nodes: u32) -> Outcome<Figures> {
    let [before, ..] = cluster.usage()?;
    let began = cluster.command("start", nodes)?;
    cluster.running = nodes;
    let time = cluster.time(began, |status| cluster.has_converged(status))?;
    let [cpu, packets, _] = cluster.usage()?;
    let pairs = f64::from(nodes).powi(2);
    Ok(vec![
        ("Bootstrap, s", vec![time]),
        (
            "Bootstrap CPU per node and member, µs",
            vec![(cpu - before) * 1e6 / pairs],
        ),
        (
            "Bootstrap packets per node and member",
            vec![packets / pairs],
        ),
    ])
}

/// [`Cluster::usage`] per node and second, while `step` is repeated for `duration`.
fn rates(
    cluster: &Cluster,
    duration: Duration,
    step: impl Fn() -> Outcome<()>,
) -> Outcome<[f64; 3]> {
    let (before, began) = (cluster.usage()?, Instant::now());
    while began.elapsed() < duration {
        step()?;
    }
    let node_seconds = began.elapsed().as_secs_f64() * f64::from(cluster.running);
    let mut rates = cluster.usage()?;
    for (rate, before) in rates.iter_mut().zip(before) {
        *rate = (*rate - before) / node_seconds;
    }
    Ok(rates)
}

fn idle(cluster: &Cluster, duration: Duration) -> Outcome<Figures> {
    let [cpu, packets, bytes] = rates(cluster, duration, || {
        thread::sleep(duration);
        Ok(())
    })?;
    let memory = cluster.process.resident_bytes()? / f64::from(cluster.running);
    Ok(vec![
        ("Idle CPU per node, µs/s", vec![cpu * 1e6]),
        ("Idle packets per node and second", vec![packets]),
        ("Idle bytes per node and second", vec![bytes]),
        ("Resident memory per node, kB", vec![memory / 1e3]),
    ])
}

fn update(cluster: &Cluster, samples: u32) -> Outcome<Figures> {
    let (mut times, mut expected) = (Vec::new(), cluster.status()?.updates);
    for node in 1..=samples {
        expected += u64::from(cluster.running - 1);
        let began = cluster.command("update", node)?;
        times.push(1e3 * cluster.time(began, |status| status.updates >= expected)?);
        if times.contains(&f64::INFINITY) {
            // Its late events would count towards the next update.
            break;
        }
        thread::sleep(SAMPLE_SPACING);
    }
    Ok(vec![("Update seen by all, ms", times)])
}

fn crash(cluster: &mut Cluster, samples: u32) -> Outcome<Figures> {
    let mut times = Vec::new();
    for node in 1..=samples {
        let began = cluster.command("crash", node)?;
        cluster.running -= 1;
        times.push(cluster.time(began, |status| cluster.has_converged(status))?);
        thread::sleep(SAMPLE_SPACING);
    }
    Ok(vec![("Crash detected by all, s", times)])
}

fn starve(cluster: &Cluster, duration: Duration, duty: u32) -> Outcome<Figures> {
    let before = cluster.status()?.downs;
    let awake = STARVATION_PERIOD * duty / 1000;
    let [cpu, ..] = rates(cluster, duration, || {
        thread::sleep(awake);
        cluster.suspend(STARVATION_PERIOD - awake)
    })?;
    let (released, mut recovery, mut downs) = (Instant::now(), Duration::ZERO, before);
    while released.elapsed() < recovery + STABLE_TIME && recovery < cluster.timeout {
        let status = cluster.status()?;
        if !cluster.has_converged(&status) || status.downs > downs {
            recovery = released.elapsed();
        }
        downs = status.downs;
        thread::sleep(STABLE_TIME / 100);
    }
    let recovery = (recovery < cluster.timeout).then_some(recovery.as_secs_f64());
    let downs = f64::from(u32::try_from(downs - before)?) / f64::from(cluster.running);
    Ok(vec![
        ("Starved: CPU received per node, µs/s", vec![cpu * 1e6]),
        ("Starved: false down events per node", vec![downs]),
        (
            "Starved: recovery, s",
            vec![recovery.unwrap_or(f64::INFINITY)],
        ),
    ])
}
