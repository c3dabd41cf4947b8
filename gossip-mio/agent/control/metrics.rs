//! The metrics of the node and the agent, in the Prometheus text format and as JSON.
//!
//! No label holds a member name, because the number of series would grow quadratically with the
//! cluster.

use std::fmt::Write;
use std::sync::atomic::Ordering;

use gossip_mio::gossip_core::{Node, NodeId, Sample, SampleKind, Standing, Status};
use gossip_mio::{Durations, Tls, TlsCause, TlsStatus, TransportStats};
use serde_json::{Map, Value, json};

use super::Control;
use super::views::SNAPSHOT_PAGE_MEMBERS;
use crate::output::json::timed;
use crate::output::log;

/// One sample with its metadata.
#[derive(Debug)]
pub(super) struct Metric {
    name: &'static str,
    /// The suffix of a histogram series, such as `_bucket`. Empty for other kinds.
    series: &'static str,
    help: &'static str,
    kind: &'static str,
    labels: Vec<(&'static str, String)>,
    value: f64,
}

impl Metric {
    const fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            name,
            series: "",
            help,
            kind: "gauge",
            labels: Vec::new(),
            value,
        }
    }

    fn counter(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            kind: "counter",
            ..Self::gauge(name, help, value)
        }
    }

    /// The bucket, sum and count series of a latency histogram.
    fn histogram(name: &'static str, help: &'static str, times: Durations) -> Vec<Self> {
        let series = |series, value| Self {
            series,
            kind: "histogram",
            ..Self::gauge(name, help, value)
        };
        let bucket = |limit: String, count| series("_bucket", float(count)).of("le", limit);
        let within = times.within();
        let mut all: Vec<_> = within
            .map(|(limit, count)| bucket(limit.as_secs_f64().to_string(), count))
            .collect();
        all.extend([
            bucket("+Inf".to_owned(), times.count()),
            series("_sum", times.sum().as_secs_f64()),
            series("_count", float(times.count())),
        ]);
        all
    }

    fn of(mut self, label: &'static str, value: impl Into<String>) -> Self {
        self.labels.push((label, value.into()));
        self
    }
}

impl From<Sample> for Metric {
    fn from(sample: Sample) -> Self {
        let label = sample.label.map(|(label, value)| (label, value.to_owned()));
        Self {
            name: sample.name,
            series: "",
            help: sample.help,
            kind: match sample.kind {
                SampleKind::Counter => "counter",
                SampleKind::Gauge => "gauge",
            },
            labels: label.into_iter().collect(),
            value: sample.value,
        }
    }
}

/// Aggregates over the member table that the node does not maintain itself.
#[derive(Default)]
struct MemberAggregates {
    unreachable: usize,
    neighbours: usize,
    phi_max: f64,
    state_max: usize,
}

impl MemberAggregates {
    /// Adds a page of the members after `last`, and returns the last of them.
    fn add_page(&mut self, node: &Node, last: Option<NodeId>) -> Option<NodeId> {
        let rest = node.members().filter(|member| Some(member.id()) > last);
        let mut last = None;
        for member in rest.take(SNAPSHOT_PAGE_MEMBERS) {
            let status = member.status();
            if matches!(status, Status::Down | Status::Suspect) {
                self.unreachable += 1;
            }
            if let Some(phi) = node.phi(member.id()) {
                self.neighbours += 1;
                // The phi of a down member grows without bound.
                if status != Status::Down {
                    self.phi_max = self.phi_max.max(phi);
                }
            }
            self.state_max = self.state_max.max(member.state_bytes());
            last = Some(member.id());
        }
        last
    }
}

impl Control {
    /// All samples. Those with the same name are adjacent.
    pub(super) fn metrics(&self) -> Vec<Metric> {
        let gauge = Metric::gauge;
        let truth = |name, help, holds: bool| gauge(name, help, f64::from(u8::from(holds)));
        let settings = &self.config.node;
        let faults = self.handle.faults();
        let (mut survey, mut last) = (MemberAggregates::default(), None);
        while let Some(end) = self.handle.read(|node| survey.add_page(node, last)) {
            last = Some(end);
        }
        let (own, samples) = self.handle.read(|node| {
            let standing = [
                (Standing::Joining, "joining"),
                (Standing::Up, "up"),
                (Standing::Leaving, "leaving"),
                (Standing::Left, "left"),
            ]
            .map(|(standing, name)| {
                let help = "1 for this node's current lifecycle state, 0 for the others.";
                truth("gossip_standing", help, node.standing() == standing).of("standing", name)
            });
            #[rustfmt::skip]
            let own = [
                truth("gossip_isolated", "1 if all other members are down, which usually means that this node is partitioned.", node.is_isolated()),
                truth("gossip_map_synced", "1 once this node has completed its initial sync of the shared map.", crate::output::map::is_synced(node)),
                truth("gossip_ready", "1 while this node is ready: it has joined or started a cluster and has the shared map.", node.readiness().is_ready()),
                gauge("gossip_table_hash", "48-bit hash of the member table; equal on converged nodes.", first_48_bits(node.table_hash())),
                gauge("gossip_map_hash", "48-bit hash of the shared map; equal on converged nodes.", first_48_bits(node.map_hash())),
                gauge("gossip_unreachable_nodes", "Members that are down or suspected.", count(survey.unreachable)),
                gauge("gossip_neighbours", "Members whose heartbeats this node monitors.", count(survey.neighbours)),
                gauge("gossip_phi_max", "Highest phi among neighbours that are not down.", survey.phi_max),
                gauge("gossip_member_state_max_bytes", "Size of the largest member state.", count(survey.state_max)),
            ];
            let samples = node.metrics().samples();
            (standing.into_iter().chain(own), samples)
        });
        #[rustfmt::skip]
        let agent = [
            gauge("gossip_build_info", "Always 1, labelled with the agent version.", 1.0)
                .of("version", env!("CARGO_PKG_VERSION")),
            gauge("gossip_node_info", "Always 1, labelled with this node's cluster and datacenter.", 1.0)
                .of("cluster", settings.cluster.as_str())
                .of("datacenter", settings.datacenter.as_ref().map_or("", |name| name.as_str())),
            gauge("gossip_interval_seconds", "Configured time between gossip rounds (interval).", settings.interval.as_secs_f64()),
            gauge("gossip_uptime_seconds", "Time since the agent started.", self.started.elapsed().as_secs_f64()),
            gauge("gossip_members_expected", "Members required before this node completes its join (expect).", settings.expect.into()),
            gauge("gossip_map_limit_bytes", "Size limit of the shared map (max_map).", settings.max_map.into()),
            gauge("gossip_member_state_limit_bytes", "Size limit of one member's state (max_state).", settings.max_state.into()),
            gauge("gossip_seeds_unresolved", "Seeds whose host names do not resolve.", count(faults.unresolved.len())),
            gauge("gossip_members_missing", "Members known from the previous run (with --state) that have not been seen since startup.", count(self.missing().len())),
            gauge("gossip_unsettled_seconds", "Time for which this node's member table has matched no peer's; 0 while it matches or the node is alone.", self.unsettled().as_secs_f64()),
            truth("gossip_store_failing", "1 while the store cannot be written to disk.", faults.store.is_some()),
            Metric::counter("gossip_send_errors_total", "Datagrams that the operating system refused to send.", float(faults.send)),
            Metric::counter("gossip_receive_errors_total", "Socket receive errors, such as a peer's port being unreachable.", float(faults.receive)),
        ];
        let samples = samples.map(Metric::from);
        let handlers = self.reload.iter().flat_map(|reload| {
            let counts = &reload.handlers().counts;
            [
                ("done", &counts.done),
                ("failed", &counts.failed),
                ("killed", &counts.killed),
                ("skipped", &counts.skipped),
            ]
            .map(|(result, count)| {
                let help =
                    "Handler runs, by result. Skipped runs were superseded or exceeded a limit.";
                let count = float(count.load(Ordering::Relaxed));
                Metric::counter("gossip_handlers_total", help, count).of("result", result)
            })
        });
        #[rustfmt::skip]
        let histograms = [
            Metric::histogram("gossip_loop_lag_seconds", "Delay between a timer's deadline and its handling by the event loop.", self.handle.lag()),
            Metric::histogram("gossip_convergence_seconds", "Time from a change of the member table until an exchange finds a peer with the same table.", self.handle.convergence()),
        ];
        let delays = self.journal.propagation().map(|(kind, times)| {
            let help = "Time from a remote write until this agent received it, by both wall clocks. Excludes writes from before the join and keys outside --watch-map.";
            let metrics = Metric::histogram("gossip_propagation_delay_seconds", help, times);
            metrics.into_iter().map(|metric| metric.of("kind", kind)).collect()
        });
        let histograms = histograms.into_iter().chain(delays).flatten();
        let all = agent
            .into_iter()
            .chain(own)
            .chain(transport(&self.handle.transport_stats()))
            .chain(tls(&self.handle.tls().map(Tls::status).unwrap_or_default()))
            .chain(handlers)
            .chain(dropped_log_lines())
            .chain(histograms);
        all.chain(samples).collect()
    }
}

fn dropped_log_lines() -> [Metric; 2] {
    let help = "Log lines dropped because their stream was blocked or a write failed.";
    log::dropped().map(|(stream, lines)| {
        Metric::counter("gossip_log_lines_dropped_total", help, float(lines)).of("stream", stream)
    })
}

/// The samples of the transport. Those that do not apply to it are 0.
#[rustfmt::skip]
fn transport(stats: &TransportStats) -> Vec<Metric> {
    let gauge = |name, help, value| Metric::gauge(name, help, float(value));
    let counter = |name, help, value| Metric::counter(name, help, float(value));
    let streams = stats.streams.unwrap_or_default();
    let open = |direction, value| {
        gauge("gossip_connections", "Open TCP connections to and from peers.", value).of("direction", direction)
    };
    let opened = |direction, value| {
        counter("gossip_connections_opened_total", "TCP connections that were attempted or accepted.", value).of("direction", direction)
    };
    let rejected = |reason, value| {
        counter("gossip_connections_rejected_total", "TCP connections closed by this node because of invalid data, the connection limit or a timeout.", value).of("reason", reason)
    };
    vec![
        open("outbound", streams.outbound),
        open("inbound", streams.inbound),
        opened("outbound", streams.dialed),
        opened("inbound", streams.accepted),
        rejected("invalid", streams.invalid),
        rejected("limit", streams.displaced),
        rejected("timeout", streams.timeouts),
        counter("gossip_connect_failures_total", "Outbound TCP connections that ended before the handshake was complete.", streams.connect_failures),
        gauge("gossip_stream_queued_bytes", "Bytes waiting to be sent over TCP.", streams.queued_bytes),
        counter("gossip_stream_dropped_total", "Datagrams not sent over TCP because a queue was full, they expired or the peer was unreachable.", streams.dropped_datagrams),
        gauge("gossip_fallback_peers", "Peers reached over TCP because UDP fails (transport auto).", streams.fallback_peers),
        counter("gossip_fallbacks_total", "Switches of a peer from UDP to TCP.", streams.fallbacks),
        counter("gossip_fallback_recoveries_total", "Switches of a peer from TCP back to UDP.", streams.recoveries),
        gauge("gossip_receive_buffer_bytes", "Size of the UDP receive buffer that the operating system granted.", stats.receive_buffer.unwrap_or(0)),
        counter("gossip_kernel_receive_drops_total", "UDP datagrams that the kernel dropped, usually because the receive buffer was full. Linux only.", stats.kernel_drops.unwrap_or(0)),
    ]
}

/// The samples of TLS. Without it, they are 0.
#[rustfmt::skip]
fn tls(status: &TlsStatus) -> Vec<Metric> {
    let mut all = vec![
        Metric::gauge("gossip_tls_certificate_expiry_timestamp_seconds", "Unix time at which this node's certificate chain expires; 0 without TLS.", float(status.expires.as_millis() / 1000)),
        Metric::counter("gossip_tls_reloads_total", "Times that changed TLS files were loaded.", float(status.reloads)),
        Metric::gauge("gossip_tls_reload_failing", "1 while the TLS files are unusable and the previous ones stay in use.", f64::from(u8::from(status.reload_error.is_some()))),
    ];
    all.extend(TlsCause::ALL.iter().map(|cause| {
        let count = status.failures.iter().find(|(of, _)| of == cause).map_or(0, |(_, count)| *count);
        Metric::counter("gossip_tls_failures_total", "Failed TLS connections, by cause.", float(count)).of("cause", cause.as_str())
    }));
    all
}

#[expect(
    clippy::as_conversions,
    reason = "a monitor holds floating-point numbers anyway"
)]
const fn float(number: u64) -> f64 {
    number as f64
}

fn count(number: usize) -> f64 {
    float(u64::try_from(number).unwrap_or(u64::MAX))
}

/// The top 48 bits of a hash, which an `f64` represents exactly.
fn first_48_bits(hash: u128) -> f64 {
    float(u64::try_from(hash >> 80).unwrap_or(u64::MAX))
}

/// Renders the Prometheus text format, version 0.0.4.
pub(super) fn exposition(metrics: &[Metric]) -> String {
    let (mut text, mut described) = (String::new(), "");
    for metric in metrics {
        let Metric {
            name,
            series,
            help,
            kind,
            labels,
            value,
        } = metric;
        if *name != described {
            text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
            described = name;
        }
        let labels: Vec<_> = labels
            .iter()
            .map(|(label, value)| format!("{label}=\"{}\"", quoted(value)))
            .collect();
        let labels = match labels.as_slice() {
            [] => String::new(),
            some => format!("{{{}}}", some.join(",")),
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}{series}{labels} {value}");
    }
    text
}

fn quoted(value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('"', "\\\"");
    value.replace('\n', "\\n")
}

/// Renders the samples as a JSON array.
pub(super) fn list(metrics: &[Metric]) -> Value {
    let object = |metric: &Metric| {
        let labels = metric.labels.iter();
        let labels = labels.map(|(label, value)| ((*label).to_owned(), json!(value)));
        timed(json!({
            "name": format!("{}{}", metric.name, metric.series),
            "labels": labels.collect::<Map<_, _>>(),
            "value": metric.value,
            "kind": metric.kind,
            "help": metric.help,
        }))
    };
    metrics.iter().map(object).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::report::rounded;

    #[test]
    fn a_metric_is_described_once_and_its_labels_are_quoted() {
        let metrics = [
            Metric::gauge("a", "Some.", 1.5).of("of", "x\"y\\z\n"),
            Metric::gauge("a", "Some.", 2.0).of("of", "b").of("in", "c"),
            Metric::counter("b_total", "More.", 3.0),
        ];
        let expected = r#"# HELP a Some.
# TYPE a gauge
a{of="x\"y\\z\n"} 1.5
a{of="b",in="c"} 2
# HELP b_total More.
# TYPE b_total counter
b_total 3
"#;
        assert_eq!(exposition(&metrics), expected);
    }

    #[test]
    fn the_hash_metric_is_exact_as_a_floating_point_number() {
        let hash = u128::MAX - (1 << 80);
        assert_eq!(first_48_bits(hash), 281_474_976_710_654.0);
        for whole in [79_592_191_037_385.0, 281_474_976_710_654.0] {
            assert_eq!(rounded(whole), whole, "as a table shows it");
        }
        assert_eq!(rounded(1.234_56), 1.235);
    }
}
