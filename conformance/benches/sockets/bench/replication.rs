//! The trials of the shared map.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use gossip_bench::Outcome;
use gossip_bench::process::{Process, cpu_time};
use gossip_bench::stats::{highest_rate, percentile, slowest_replica};

use crate::cluster::Cluster;
use crate::redis::{self, Redis};
use crate::trial::{Bench, Figures, Results, Side, Trial};
use crate::variant::Variant;

pub(crate) const CPU: Trial = Trial {
    name: "cpu",
    run: |bench, side, variant, _| match side {
        Side::Redis | Side::RedisTls => redis_cpu(bench, side, variant),
        _ => cpu(bench, side, variant),
    },
    is_concurrent: false,
};

pub(crate) const CATCH_UP: Trial = Trial {
    name: "catch-up",
    run: |bench, side, variant, _| catch_up(bench, side, variant),
    is_concurrent: false,
};

pub(crate) const MAX_RATE: Trial = Trial {
    name: "rate",
    run: |bench, side, _, earlier| max_rate(bench, side, earlier),
    is_concurrent: false,
};

pub(crate) const READS: Trial = Trial {
    name: "reads",
    run: |bench, side, _, _| reads(bench, side),
    is_concurrent: false,
};

pub(crate) const BUSY: Trial = Trial {
    name: "busy",
    run: |bench, side, _, _| busy(bench, side),
    is_concurrent: false,
};

const REPLICAS: usize = 2;
const CPU_SECONDS: u32 = 3;
const CATCH_UP_KEYS: u32 = 200_000;
const MAX_P99: Duration = Duration::from_millis(50);
const READ_KEYS: u32 = 10_000;
const READ_TIME: Duration = Duration::from_millis(500);

/// A latency measurement writes for `TOTAL_MILLIS`, and ignores the writes of the warm-up.
const TOTAL_MILLIS: u64 = 2000;
const WARM_UP_MILLIS: u64 = 500;

/// The keys that a latency measurement cycles through. Below two million writes per second, no
/// key is overwritten within `MAX_P99`.
const KEYS: u32 = 100_000;

/// The most writes whose latency is collected from one measurement.
const MAX_SAMPLES: u64 = 20_000;

/// Waits for the end of a workload command, and fails unless all its writes were accepted.
fn expect_accepted(writer: &Process, count: u32) -> Outcome<()> {
    match writer.answer()? {
        accepted if accepted == count.to_string() => Ok(()),
        accepted => Err(format!("only {accepted} of {count} writes were accepted").into()),
    }
}

fn fill(writer: &Process, variant: Variant, keys: u32) -> Outcome<()> {
    let (min, max) = variant.value_bytes();
    writer.send(&format!("fill {keys} {min} {max}"))?;
    expect_accepted(writer, keys)
}

/// Divides the rate of the `cpu` row among the writers, and returns the number of keys. Each
/// writer's last write creates a key, so the key count shows when the writes have arrived.
fn write_paced(bench: &Bench, variant: Variant, writers: &[&Process]) -> Outcome<u32> {
    let count = u32::try_from(writers.len())?;
    let (rate, writes) = (bench.rate.div_ceil(count), variant.writes_per_key());
    let keys = rate * CPU_SECONDS / writes;
    let (min, max) = variant.value_bytes();
    for (number, writer) in (0..).zip(writers) {
        let first = number * keys;
        writer.send(&format!("grow {rate} {first} {keys} {writes} {min} {max}"))?;
    }
    for writer in writers {
        expect_accepted(writer, keys * writes)?;
    }
    Ok(keys * count)
}

fn micros_per_write_and_node(time: Duration, writes: u32) -> f64 {
    time.as_secs_f64() * 1e6 / f64::from(writes) / 3.0
}

fn cpu(bench: &Bench, side: Side, variant: Variant) -> Outcome<Figures> {
    let cluster = Cluster::start(bench, side, variant, REPLICAS)?;
    if variant == Variant::Events {
        cluster.ask_replicas("observe")?;
    }
    let writers: Vec<_> = cluster.nodes().take(variant.writers().into()).collect();
    let before = cpu_time(cluster.nodes())?;
    let keys = write_paced(bench, variant, &writers)?;
    cluster.wait_for_keys(keys)?;
    let time = cpu_time(cluster.nodes())?.saturating_sub(before);
    cluster.verify()?;
    let writes = keys * variant.writes_per_key();
    Ok(vec![("cpu", micros_per_write_and_node(time, writes))])
}

fn redis_cpu(bench: &Bench, side: Side, variant: Variant) -> Outcome<Figures> {
    let setup = redis::Setup::new(side, variant)?;
    let start = || Redis::start(&setup);
    let mut servers = [start()?, start()?, start()?];
    let [primary, replicas @ ..] = &mut servers;
    // After a full sync, the primary holds writes back until the replica acknowledges.
    for replica in &mut *replicas {
        replica.replicate(primary)?;
    }
    primary.call("SET ready 1")?;
    for replica in replicas {
        replica.wait_for_keys(1)?;
    }
    let clients = (0..variant.writers())
        .map(|_| primary.client(bench))
        .collect::<Outcome<Vec<_>>>()?;

    let server_time = |servers: &[Redis]| cpu_time(servers.iter().map(|redis| &redis.process));
    let (before, client_before) = (server_time(&servers)?, cpu_time(&clients)?);
    let keys = write_paced(bench, variant, &Vec::from_iter(&clients))?;
    let writes = keys * variant.writes_per_key();
    for server in &mut servers {
        server.wait_for_keys(keys + 1)?;
    }
    let time = server_time(&servers)?.saturating_sub(before);
    let with_client = time + cpu_time(&clients)?.saturating_sub(client_before);
    Ok(vec![
        ("cpu", micros_per_write_and_node(time, writes)),
        (
            "cpu_with_client",
            micros_per_write_and_node(with_client, writes),
        ),
    ])
}

/// Megabytes of values per second, from the start of a new process until it has them all.
fn catch_up(bench: &Bench, side: Side, variant: Variant) -> Outcome<Figures> {
    let time = if matches!(side, Side::Redis | Side::RedisTls) {
        let setup = redis::Setup::new(side, variant)?;
        let primary = Redis::start(&setup)?;
        fill(&primary.client(bench)?, variant, CATCH_UP_KEYS)?;
        let began = Instant::now();
        let mut replica = Redis::start(&setup)?;
        replica.replicate(&primary)?;
        replica.wait_for_keys(CATCH_UP_KEYS)?;
        began.elapsed()
    } else {
        let mut cluster = Cluster::start(bench, side, variant, 0)?;
        fill(&cluster.writer, variant, CATCH_UP_KEYS)?;
        cluster.wait_for_keys(CATCH_UP_KEYS)?;
        let began = Instant::now();
        cluster.add_replica()?;
        cluster.wait_for_keys(CATCH_UP_KEYS)?;
        let time = began.elapsed();
        cluster.verify()?;
        time
    };
    let (min, max) = variant.value_bytes();
    let megabytes = f64::from(CATCH_UP_KEYS * min.midpoint(max)) / 1e6;
    Ok(vec![("catch_up", megabytes / time.as_secs_f64())])
}

fn reads(bench: &Bench, side: Side) -> Outcome<Figures> {
    let node = Cluster::start(bench, side, Variant::Plain, 0)?.writer;
    fill(&node, Variant::Plain, READ_KEYS)?;
    let millions_per_second = |threads: u32| -> Outcome<f64> {
        let reads = node.ask(&format!("read {threads} {}", READ_TIME.as_millis()))?;
        Ok(reads.parse::<f64>()? / 1e6 / READ_TIME.as_secs_f64())
    };
    Ok(vec![
        ("reads_1", millions_per_second(1)?),
        ("reads_2", millions_per_second(2)?),
    ])
}

struct Latency {
    /// In milliseconds, to the slowest replica. Infinite if over 1 % of the writes are unseen.
    p99: f64,
    /// Writes per second that all replicas had seen when the schedule ended.
    delivered: f64,
}

/// Writes to a new cluster at a fixed rate, and waits up to `grace` for the last writes.
fn latency(bench: &Bench, side: Side, rate: u32, grace: Duration) -> Outcome<Latency> {
    let cluster = Cluster::start(bench, side, Variant::Plain, REPLICAS)?;
    cluster.ask_replicas("observe")?;
    let [first, count] = [WARM_UP_MILLIS, TOTAL_MILLIS].map(|time| u64::from(rate) * time / 1000);
    let limit = u128::from(TOTAL_MILLIS) + grace.as_millis();
    // A write that is refused or never made is never seen, so it counts as late.
    cluster
        .writer
        .ask(&format!("write {rate} {count} {KEYS} {limit}"))?;

    // An odd step does not fall into rhythm with batches whose size is a power of two.
    let step = (count - first).div_ceil(MAX_SAMPLES) | 1;
    let deadline = Instant::now() + grace;
    let latencies = loop {
        thread::sleep(MAX_P99);
        let reports = cluster.ask_replicas(&format!("latencies {first} {count} {step}"))?;
        if Instant::now() >= deadline || !reports.iter().any(|report| report.contains('-')) {
            break slowest_replica(&reports);
        }
    };

    let window = Duration::from_millis(TOTAL_MILLIS - WARM_UP_MILLIS).as_secs_f64() * 1e3;
    let samples = f64::from(u32::try_from(latencies.len())?);
    let in_time = (0_u32..)
        .zip(&latencies)
        .filter(|(index, latency)| f64::from(*index) / samples * window + **latency <= window);
    Ok(Latency {
        p99: percentile(&latencies, 99).ok_or("no latencies")?,
        delivered: f64::from(rate) * f64::from(u32::try_from(in_time.count())?) / samples,
    })
}

fn max_rate(bench: &Bench, side: Side, earlier: &Results) -> Outcome<Figures> {
    // Starting at the earlier result saves most of the probes.
    let (start, step_percent) = match percentile(earlier.samples("max_rate", side), 50) {
        Some(rate) => (format!("{rate:.0}").parse()?, 10),
        None => (40_000, 100),
    };
    let rate = highest_rate(start, step_percent, |rate| -> Outcome<bool> {
        let p99 = latency(bench, side, rate, MAX_P99)?.p99;
        eprintln!("  {side:?} at {rate} writes/s: p99 {p99:.1} ms");
        Ok(p99 <= MAX_P99.as_secs_f64() * 1e3)
    })?;
    Ok(vec![("max_rate", f64::from(rate))])
}

fn busy(bench: &Bench, side: Side) -> Outcome<Figures> {
    let _spinners = (0..thread::available_parallelism()?.get())
        .map(|_| Process::start(Command::new(&bench.current.node).arg("spin")))
        .collect::<Outcome<Vec<_>>>()?;
    let grace = Duration::from_secs(3);
    let low = latency(bench, side, 10_000, grace)?;
    let high = latency(bench, side, 30_000, grace)?;
    Ok(vec![
        ("p99_10k", low.p99),
        ("delivered_10k", low.delivered),
        ("p99_30k", high.p99),
        ("delivered_30k", high.delivered),
    ])
}
