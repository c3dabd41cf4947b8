//! The metrics of a hosted node, which the handles and the agent export under the same names.
//!
//! No label holds a member name, because the number of series would grow quadratically with the
//! cluster.

mod list;
mod text;

use std::time::Duration;

use gossip_core::hosting::{HostedLifecycle, HostedMap};
use gossip_core::{Node, NodeId, Standing, Status};
pub use list::{Metric, MetricKind, MetricSample, count, float, merged};
pub use text::exposition;

use crate::config::tls::{TlsCause, TlsStatus};
use crate::handle::Handle;
use crate::host::requests::counts::RequestCounts;
use crate::transport::TransportStats;

/// The number of members that are visited while the node is locked once.
const MEMBERS_PER_LOCK: usize = 256;

/// For how many gossip intervals it is normal that no peer's member table matches this node's.
const UNSETTLED_GRACE_INTERVALS: u32 = 5;

/// The time for which the member table has matched no peer's, or zero while that is normal.
#[must_use]
pub fn beyond_grace(unsettled: Duration, interval: Duration) -> Duration {
    match unsettled < interval.saturating_mul(UNSETTLED_GRACE_INTERVALS) {
        true => Duration::ZERO,
        false => unsettled,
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
        for member in rest.take(MEMBERS_PER_LOCK) {
            let status = member.status();
            if matches!(status, Status::Down | Status::Suspect) {
                self.unreachable = self.unreachable.saturating_add(1);
            }
            if let Some(phi) = node.phi(member.id()) {
                self.neighbours = self.neighbours.saturating_add(1);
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

impl Handle {
    /// All metrics, each with a name of its own.
    pub(crate) fn collect_metrics(&self) -> Vec<Metric> {
        let tls_status = &self.tls().map(|tls| tls.status()).unwrap_or_default();
        let gauge = Metric::gauge;
        let truth = |name, help, holds: bool| gauge(name, help, f64::from(u8::from(holds)));
        let faults = self.faults();
        // A node that has stopped keeps its last readiness.
        let is_running = self.is_running();
        let (mut survey, mut last) = (MemberAggregates::default(), None);
        while let Some(end) = self.read(|node| survey.add_page(node, last)) {
            last = Some(end);
        }
        let (own, samples) = self.read(|node| {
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
                truth("gossip_isolated", "1 if all other members are unreachable, which usually means that this node is partitioned.", node.is_isolated()),
                truth("gossip_map_synced", "1 once this node has completed its initial sync of the shared map.", node.is_map_synced()),
                truth("gossip_ready", "1 while this node is ready: it has joined or started a cluster and has the shared map.", is_running && node.readiness().is_ready()),
                gauge("gossip_table_hash", "48-bit hash of the member table; equal on converged nodes.", first_48_bits(node.table_hash())),
                gauge("gossip_map_hash", "48-bit hash of the shared map and all member state; equal on converged nodes.", first_48_bits(node.map_hash())),
                gauge("gossip_shared_keys_hash", "48-bit hash of the shared map without member state; equal on converged nodes.", first_48_bits(u128::from(node.shared_keys_hash()) << 64)),
                gauge("gossip_unreachable_nodes", "Members that are down or suspected.", count(survey.unreachable)),
                gauge("gossip_neighbours", "Members whose heartbeats this node monitors.", count(survey.neighbours)),
                gauge("gossip_phi_max", "Highest phi among neighbours that are not down.", survey.phi_max),
                gauge("gossip_attributes_max_bytes", "Size of the largest set of attributes of one member.", count(survey.state_max)),
            ];
            let samples = node.metrics().samples();
            (standing.into_iter().chain(own), samples)
        });
        let settings = self.owner.read_map(|node| node.config().clone());
        let unsettled = beyond_grace(self.unsettled(), settings.interval);
        #[rustfmt::skip]
        let host = [
            gauge("gossip_node_info", "Always 1, labelled with this node's cluster and datacenter.", 1.0)
                .of("cluster", settings.cluster.as_str())
                .of("datacenter", settings.datacenter.as_ref().map_or("", |name| name.as_str())),
            gauge("gossip_interval_seconds", "Configured time between gossip rounds (interval).", settings.interval.as_secs_f64()),
            gauge("gossip_members_expected", "Members required before this node completes its join (expect).", settings.expect.into()),
            gauge("gossip_map_limit_bytes", "Size limit of the shared map (max_map).", settings.max_map.into()),
            gauge("gossip_attributes_limit_bytes", "Size limit of one member's attributes (max_state).", settings.max_state.into()),
            gauge("gossip_seeds_unresolved", "Seeds whose host names do not resolve.", count(faults.unresolved.len())),
            gauge("gossip_unsettled_seconds", "Time for which this node's member table has matched no peer's; 0 while it matches or the node is alone.", unsettled.as_secs_f64()),
            truth("gossip_store_failing", "1 while the store cannot be written to disk.", faults.store.is_some()),
            Metric::counter("gossip_send_errors_total", "Datagrams that the operating system refused to send.", float(faults.send)),
            Metric::counter("gossip_receive_errors_total", "Socket receive errors, such as a peer's port being unreachable.", float(faults.receive)),
        ];
        #[rustfmt::skip]
        let histograms = [
            Metric::histogram("gossip_loop_lag_seconds", "Delay between a timer's deadline and its handling by the event loop.", self.lag()),
            Metric::histogram("gossip_convergence_seconds", "Time from a change of the member table until an exchange finds a peer with the same table.", self.convergence()),
        ];
        let parts = host
            .into_iter()
            .chain(own)
            .chain(transport(&self.transport_stats()))
            .chain(tls(tls_status))
            .chain(requests(&self.owner.request_counts))
            .chain(histograms)
            .chain(samples.map(Metric::from_sample));
        merged(parts)
    }
}

/// The samples of requests.
#[rustfmt::skip]
fn requests(counts: &RequestCounts) -> Vec<Metric> {
    let mut all = vec![
        Metric::counter("gossip_requests_served_total", "Requests and queries that the application or agent on this node has answered.", float(counts.served())),
    ];
    all.extend(counts.outcomes().map(|(outcome, count)| {
        Metric::counter("gossip_requests_total", "Requests of the application on this node that have ended, by outcome. An agent makes none.", float(count)).of("outcome", outcome)
    }));
    all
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

/// The top 48 bits of a hash, which an `f64` represents exactly.
fn first_48_bits(hash: u128) -> f64 {
    float(u64::try_from(hash >> 80).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_metric_is_exact_as_a_floating_point_number() {
        let hash = u128::MAX - (1 << 80);
        assert_eq!(first_48_bits(hash), 281_474_976_710_654.0);
    }
}
