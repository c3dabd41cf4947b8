//! The cost and the lag of a cluster in which every node publishes its status.

use core::time::Duration;

use gossip_core::{AtomicBatch, Command, Compression, Node};
use rand_chacha::ChaCha8Rng;

use super::cluster::{Clock, Setup, Subject, Unplayable};
use super::report::Report;
use super::{Outcome, ThreadTime};
use crate::num::{position, real};
use crate::sim::{Action, HostId, Time, between, nanos};
use crate::stats::Sample;
use crate::testkit::{SECOND, key, value};

const KEY: &str = "status";
/// The IPv4 and UDP headers of a datagram.
const HEADER_BYTES: f64 = 28.0;
/// The number of nodes whose writes are timed at all others.
const TIMED_WRITERS: usize = 8;
/// The seconds of writes before the measurement.
const LEAD_SECONDS: u64 = 3;
/// The time for the last writes to arrive.
const GRACE: Duration = Duration::from_secs(5);

/// Every node rewrites one key of its member state once a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Publishing {
    /// How long the cluster runs to reach steady state.
    pub warm_up: Duration,
    /// How long the measurement lasts. It is rounded down to whole seconds, and is at least one.
    pub lasts: Duration,
    /// Whether the value is a JSON document of 300 bytes, and the nodes compress. Otherwise it has
    /// 100 bytes, which are sent as they are.
    pub documents: bool,
}

/// A status document with five random numbers. Its last field is the number of the write.
fn document(rng: &mut ChaCha8Rng, node: usize, number: u64) -> String {
    let [cpu, memory, connections, app, edge] =
        [4000, 8 << 30, 1000, 5000, 5000].map(|max| between(rng, 0, max));
    let zone = ["a", "b", "c"].get(node % 3).unwrap_or(&"a");
    let (subnet, host, first, second) = (node % 16, node % 251, 2 * node, 2 * node + 1);
    format!(
        r#"{{"service":"indexer","version":"2.14.3","zone":"eu-west-1{zone}","grpc":"10.4.{subnet}.{host}:7281","status":"serving","cpu_millis":{cpu},"memory_bytes":{memory},"open_connections":{connections},"shards":[{{"index":"logs-app","id":{first},"state":"open","rate":{app}}},{{"index":"logs-edge","id":{second},"state":"open","rate":{edge}}}],"n":{number}}}"#
    )
}

/// A write that a node does not read yet.
#[derive(Clone, Copy)]
struct Unread {
    writer: HostId,
    number: u64,
    at: Time,
}

struct Lags {
    /// By reader.
    unread: Vec<Vec<Unread>>,
    millis: Vec<f64>,
}

impl Lags {
    fn run_until(&mut self, cluster: &mut Subject, until: Time) {
        while let Some(step) = cluster.step(until) {
            let world = &cluster.world;
            let number_at = |reader: &Node, writer| -> Option<u64> {
                let state = reader.member(world.host(writer).node_id())?.state(KEY)?;
                let last_field = str::from_utf8(state.value).ok()?.rsplit(':').next()?;
                last_field.trim_end_matches('}').parse().ok()
            };
            if let Some(reader) = world.host(step.host).node()
                && let Some(unread) = self.unread.get_mut(step.host.position())
            {
                let read =
                    unread.extract_if(.., |it| number_at(reader, it.writer) >= Some(it.number));
                self.millis
                    .extend(read.map(|it| 1e3 * world.now().since(it.at).as_secs_f64()));
            }
        }
    }

    fn on_write(&mut self, write: Unread) {
        for (reader, unread) in self.unread.iter_mut().enumerate() {
            unread.extend((reader != write.writer.position()).then_some(write));
        }
    }
}

impl Publishing {
    /// A run with these durations.
    #[must_use]
    pub const fn new(warm_up: Duration, lasts: Duration) -> Self {
        Self {
            warm_up,
            lasts,
            documents: false,
        }
    }

    /// Runs the scenario.
    ///
    /// # Errors
    /// [`Unplayable`] if the setup is invalid or the cluster does not form.
    pub fn play(&self, setup: &Setup, clock: &Clock) -> Result<Outcome, Unplayable> {
        let mut cluster = match self.documents {
            true => setup.cluster_with(clock, |it| it.compression = Compression::On)?,
            false => setup.cluster(clock)?,
        };
        cluster.form(setup, self.warm_up)?;
        let phase = |host| {
            (
                between(&mut cluster.rng, 0, nanos(SECOND)),
                HostId::new(host),
            )
        };
        let mut phases: Vec<(u64, HostId)> = (0..setup.nodes).map(phase).collect();
        phases.sort_unstable();
        let mut lags = Lags {
            unread: vec![Vec::new(); position(setup.nodes)],
            millis: Vec::new(),
        };
        let seconds = self.lasts.as_secs().max(1);
        let (mut start, mut before, mut cpu) =
            (cluster.world.now(), cluster.traffic(), ThreadTime::now());
        for number in 0..LEAD_SECONDS + seconds {
            if number == LEAD_SECONDS {
                (before, cpu) = (cluster.traffic(), ThreadTime::now());
            }
            for &(phase, writer) in &phases {
                let at = start + Duration::from_nanos(phase);
                lags.run_until(&mut cluster, at);
                let status = match self.documents {
                    true => document(&mut cluster.rng, writer.position(), number),
                    false => format!("{number:0100}"),
                };
                let status = AtomicBatch::new().put(key(KEY), value(status));
                cluster.perform(Action::Command(writer, Command::update_state(status)));
                if number >= LEAD_SECONDS && writer.position() < TIMED_WRITERS {
                    lags.on_write(Unread { writer, number, at });
                }
            }
            start = start + SECOND;
            lags.run_until(&mut cluster, start);
        }
        let (traffic, cpu) = (cluster.traffic().since(before), cpu.elapsed());
        lags.run_until(&mut cluster, start + GRACE);

        let node_seconds = real(u64::from(setup.nodes) * seconds);
        let packets = real(traffic.datagrams_out) / node_seconds;
        let bytes = real(traffic.bytes_out) / node_seconds + HEADER_BYTES * packets;
        let lag: Sample = lags.millis.into_iter().collect();
        let report = Report::default()
            .with("packets_per_s", packets)
            .with("bytes_per_s", bytes)
            .with("cpu_us_per_s", 1e6 * cpu.as_secs_f64() / node_seconds)
            .with("lag_mean_ms", lag.mean())
            .with("lag_p99_ms", lag.percentile(99))
            .with("never", lags.unread.iter().map(Vec::len).sum::<usize>())
            .with("wrong_down", cluster.tally.wrong_downs().count());
        Ok(Outcome::new(cluster, report, Vec::new()))
    }
}
