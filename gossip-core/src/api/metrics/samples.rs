//! The metrics as a generic list of samples, for exporters.

use core::fmt;

use super::{Dropped, Metrics};

/// One sample of [`Metrics::samples`].
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// The metric name, following Prometheus conventions: snake case, a unit suffix, and `_total`
    /// for counters.
    pub name: &'static str,
    /// The help text, one sentence.
    pub help: &'static str,
    /// Counter or gauge.
    pub kind: SampleKind,
    /// The label name and value. Samples of one metric are adjacent and disjoint, so they can be
    /// summed.
    pub label: Option<(&'static str, &'static str)>,
    /// The value, in the unit of the metric name.
    pub value: f64,
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SampleKind {
    /// A value that only increases while the node runs.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

impl fmt::Display for SampleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
        })
    }
}

impl Sample {
    const fn counter(name: &'static str, help: &'static str, value: u64) -> Self {
        let value = float(value);
        Self {
            name,
            help,
            kind: SampleKind::Counter,
            label: None,
            value,
        }
    }

    const fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self {
            name,
            help,
            kind: SampleKind::Gauge,
            label: None,
            value,
        }
    }

    const fn of(mut self, label: &'static str, value: &'static str) -> Self {
        self.label = Some((label, value));
        self
    }
}

#[expect(
    clippy::as_conversions,
    reason = "a monitor holds floating-point numbers anyway"
)]
const fn float(number: u64) -> f64 {
    number as f64
}

impl Metrics {
    /// All counters and gauges with their names and help texts, for a metrics library. A handle's
    /// `metric_list` method returns these and more.
    pub fn samples(&self) -> impl Iterator<Item = Sample> + use<> {
        // Destructure without `..`, so that a new field is a compile error here.
        let Self {
            datagrams_in,
            datagrams_out,
            bytes_in,
            bytes_out,
            liveness_bytes_out,
            #[cfg(feature = "compression")]
            compression_saved_bytes,
            dropped,
            items_skipped,
            exchanges,
            exchanges_in_agreement,
            entries_applied,
            refused_state,
            refused_members,
            refused_skew,
            settings_differed,
            challenges,
            outlived,
            regions_crowded,
            index_collisions,
            map_runs_held_back,
            map_deltas_applied,
            map_pushes_skipped,
            map_repairs_asked,
            map_repairs_answered,
            map_logs_forgotten,
            #[cfg(feature = "map")]
            map_bytes,
            #[cfg(feature = "map")]
            map_keys,
            #[cfg(feature = "map")]
            map_dead_bytes,
            #[cfg(feature = "map")]
            map_loser_bytes,
            #[cfg(feature = "map")]
            map_writes,
            #[cfg(feature = "map")]
            map_member_state_bytes,
            #[cfg(feature = "map")]
            map_overflow_peers,
            #[cfg(feature = "map")]
            map_lag_ms,
            #[cfg(feature = "map")]
            map_transfer_bytes,
            #[cfg(feature = "map")]
            map_waiting_peers,
            #[cfg(feature = "map")]
            map_uplink_full,
            #[cfg(feature = "map")]
            map_push_overload,
            #[cfg(feature = "map")]
            map_pushes_thinned,
            #[cfg(feature = "map")]
            map_tombstones_collected,
            #[cfg(feature = "map")]
            map_conflicts,
            #[cfg(feature = "map")]
            map_values_dropped,
            #[cfg(feature = "queries")]
            questions_refused,
            #[cfg(feature = "messages")]
            messages_sent,
            #[cfg(feature = "messages")]
            messages_received,
            #[cfg(feature = "messages")]
            messages_retransmitted,
            #[cfg(feature = "messages")]
            messages_failed,
            #[cfg(feature = "messages")]
            messages_refused,
            #[cfg(feature = "broadcast-channel")]
            broadcasts_missed,
            #[cfg(feature = "broadcast-channel")]
            broadcasts_evicted,
            #[cfg(feature = "broadcast-channel")]
            broadcast_requests,
            #[cfg(feature = "broadcast-channel")]
            broadcast_bytes,
            staging_dropped,
            outbox_dropped,
            events_lost,
            suspicions,
            heartbeats_leapt,
            votes_cast,
            refutations,
            verdicts,
            flaps,
            pauses,
            members,
            live,
            down,
            state_bytes,
            clock_ahead_ms,
            narrow_paths,
        } = *self;
        let counter = Sample::counter;
        let gauge = |name, help, value| Sample::gauge(name, help, float(value));
        let sent = |plane, value| {
            let help = "Payload bytes sent, by plane: liveness (heartbeats, pings) or state.";
            counter("gossip_sent_bytes_total", help, value).of("plane", plane)
        };
        let refused = |reason, value| {
            let help = "Updates rejected, by reason: a size limit (state), member capacity or admission (members), or a future timestamp (skew).";
            counter("gossip_refused_total", help, value).of("reason", reason)
        };
        let held = |status, value| {
            let help =
                "Members by status, including this node. Gone members have left or were removed.";
            gauge("gossip_members", help, value).of("status", status)
        };
        let ahead = float(clock_ahead_ms.unsigned_abs()) / 1000.0;
        let ahead = if clock_ahead_ms < 0 { -ahead } else { ahead };
        #[rustfmt::skip]
        let samples = [
            counter("gossip_datagrams_received_total", "Datagrams received, including dropped ones.", datagrams_in),
            counter("gossip_datagrams_sent_total", "Datagrams sent.", datagrams_out),
            counter("gossip_received_bytes_total", "Payload bytes received.", bytes_in),
            sent("liveness", liveness_bytes_out),
            sent("state", bytes_out.saturating_sub(liveness_bytes_out)),
            #[cfg(feature = "compression")]
            counter("gossip_compression_saved_bytes_total", "Bytes by which compression has shortened outgoing write batches, before any padding.", compression_saved_bytes),
            counter("gossip_items_skipped_total", "Items of an unknown type that were skipped.", items_skipped),
            counter("gossip_exchanges_total", "Anti-entropy exchanges initiated.", exchanges),
            counter("gossip_exchanges_agreed_total", "Incoming exchanges that found both member tables equal.", exchanges_in_agreement),
            counter("gossip_entries_applied_total", "State entries applied from other members.", entries_applied),
            refused("state", refused_state),
            refused("members", refused_members),
            refused("skew", refused_skew),
            counter("gossip_settings_differed_total", "Members seen with a different settings digest.", settings_differed),
            counter("gossip_challenges_total", "Address validation challenges sent.", challenges),
            counter("gossip_outlived_total", "Times this node raised its generation or opened a new map log because peers held unknown state under its name, such as from before a restart.", outlived),
            counter("gossip_regions_crowded_total", "Times anti-entropy adjusted its search because member ids were unusually close together. Diagnostic only.", regions_crowded),
            counter("gossip_index_collisions_total", "Hash collisions in the member index.", index_collisions),
            counter("gossip_map_runs_held_back_total", "Map write batches buffered until their dependencies arrived.", map_runs_held_back),
            counter("gossip_map_deltas_applied_total", "Map deltas applied.", map_deltas_applied),
            counter("gossip_map_pushes_skipped_total", "Local map writes left to anti-entropy instead of being pushed.", map_pushes_skipped),
            counter("gossip_map_repairs_asked_total", "Ranges of missing map writes requested from peers.", map_repairs_asked),
            counter("gossip_map_repairs_answered_total", "Requests for missing map writes that this node answered.", map_repairs_answered),
            counter("gossip_map_logs_forgotten_total", "Empty logs of departed map writers that were pruned.", map_logs_forgotten),
            #[cfg(feature = "map")]
            gauge("gossip_map_bytes", "Bytes of live keys and values in the shared map.", map_bytes),
            #[cfg(feature = "map")]
            gauge("gossip_map_keys", "Keys in the shared map, including deleted keys that still have a tombstone.", map_keys),
            #[cfg(feature = "map")]
            gauge("gossip_map_dead_bytes", "Bytes of tombstones and expired values in the shared map.", map_dead_bytes),
            #[cfg(feature = "map")]
            gauge("gossip_map_loser_bytes", "Bytes of shared map values that lost to a concurrent write and are not freed yet.", map_loser_bytes),
            #[cfg(feature = "map")]
            gauge("gossip_map_writes", "Writes in the shared map: values, counter subtotals and tombstones.", map_writes),
            #[cfg(feature = "map")]
            gauge("gossip_map_member_state_bytes", "Bytes of the shared map that hold the state of all members, including tombstones.", map_member_state_bytes),
            #[cfg(feature = "map")]
            gauge("gossip_map_overflow_peers", "Peers whose writes are refused because the shared map would exceed four times max_map.", map_overflow_peers),
            #[cfg(feature = "map")]
            Sample::gauge("gossip_map_lag_seconds", "Time for which this node has known of map writes that it still lacks.", float(map_lag_ms) / 1000.0),
            #[cfg(feature = "map")]
            gauge("gossip_map_transfer_bytes", "Bytes received of the map deltas in progress.", map_transfer_bytes),
            #[cfg(feature = "map")]
            gauge("gossip_map_waiting_peers", "Peers that wait for their turn to fetch a long delta from this node.", map_waiting_peers),
            #[cfg(feature = "map")]
            gauge("gossip_map_uplink_full", "1 while the map deltas of this node fill its uplink.", map_uplink_full),
            #[cfg(feature = "map")]
            gauge("gossip_map_push_overload", "1 while pushes would overload the uplink, so that peers fetch the map writes of this node.", map_push_overload),
            #[cfg(feature = "map")]
            counter("gossip_map_pushes_thinned_total", "Map write batches not pushed to a peer because they had waited for a blocked socket.", map_pushes_thinned),
            #[cfg(feature = "map")]
            counter("gossip_map_tombstones_collected_total", "Map tombstones garbage collected.", map_tombstones_collected),
            #[cfg(feature = "map")]
            counter("gossip_map_conflicts_total", "Concurrent map writes detected.", map_conflicts),
            #[cfg(feature = "map")]
            counter("gossip_map_values_dropped_total", "Map values dropped because peers have pruned their writer.", map_values_dropped),
            #[cfg(feature = "queries")]
            counter("gossip_questions_refused_total", "Incoming queries dropped because too many were being tracked.", questions_refused),
            #[cfg(feature = "messages")]
            counter("gossip_messages_sent_total", "Direct messages accepted for sending.", messages_sent),
            #[cfg(feature = "messages")]
            counter("gossip_messages_received_total", "Direct messages delivered to the application.", messages_received),
            #[cfg(feature = "messages")]
            counter("gossip_messages_retransmitted_total", "Retransmissions of acknowledged messages.", messages_retransmitted),
            #[cfg(feature = "messages")]
            counter("gossip_messages_failed_total", "Direct messages that ended unconfirmed or unsent.", messages_failed),
            #[cfg(feature = "messages")]
            counter("gossip_messages_refused_total", "Incoming direct messages dropped because the inbox was full.", messages_refused),
            #[cfg(feature = "broadcast-channel")]
            counter("gossip_broadcasts_missed_total", "Broadcasts of other members that were reported as missed.", broadcasts_missed),
            #[cfg(feature = "broadcast-channel")]
            counter("gossip_broadcasts_evicted_total", "Broadcasts dropped early because broadcast_buffer was full.", broadcasts_evicted),
            #[cfg(feature = "broadcast-channel")]
            counter("gossip_broadcast_requests_total", "Requests for missing broadcasts sent to peers.", broadcast_requests),
            #[cfg(feature = "broadcast-channel")]
            gauge("gossip_broadcast_bytes", "Memory of the retained broadcasts, at most broadcast_buffer.", broadcast_bytes),
            counter("gossip_staging_dropped_total", "Partially received deltas that were dropped.", staging_dropped),
            counter("gossip_outbox_dropped_total", "Messages dropped because the outbox was full.", outbox_dropped),
            counter("gossip_events_lost_total", "Events dropped because the event queue overflowed.", events_lost),
            counter("gossip_suspicions_total", "Times this node began to suspect a neighbour.", suspicions),
            counter("gossip_heartbeats_leapt_total", "Heartbeats whose sequence number jumped by more than 64, after an outage or through forgery.", heartbeats_leapt),
            counter("gossip_votes_cast_total", "Votes that this node cast, or withheld during a stall.", votes_cast),
            counter("gossip_refutations_total", "Votes against this node that it refuted.", refutations),
            counter("gossip_verdicts_total", "Times this node marked a member down.", verdicts),
            counter("gossip_flaps_total", "Times a down member recovered without a restart.", flaps),
            counter("gossip_pauses_total", "Times this node was paused for more than an interval.", pauses),
            held("live", live),
            held("down", down),
            held("gone", members.saturating_sub(live).saturating_sub(down)),
            gauge("gossip_state_bytes", "Bytes of attributes held for all members.", state_bytes),
            Sample::gauge("gossip_clock_ahead_seconds", "Offset of this node's wall clock from its peers; positive if ahead.", ahead),
            gauge("gossip_narrow_paths", "Peer addresses with a low path MTU.", narrow_paths),
        ];
        samples.into_iter().chain(dropped.samples())
    }
}

impl Dropped {
    /// Each count with the name of its reason.
    pub(crate) const fn by_reason(self) -> [(&'static str, u64); 14] {
        let Self {
            stranger,
            length,
            version,
            flags,
            cluster,
            checksum,
            malformed,
            unknown,
            unrecognised,
            key,
            plaintext,
            replayed,
            misdirected,
            own,
        } = self;
        [
            ("stranger", stranger),
            ("length", length),
            ("version", version),
            ("flags", flags),
            ("cluster", cluster),
            ("checksum", checksum),
            ("malformed", malformed),
            ("unknown", unknown),
            ("unrecognised", unrecognised),
            ("key", key),
            ("plaintext", plaintext),
            ("replayed", replayed),
            ("misdirected", misdirected),
            ("own", own),
        ]
    }

    fn samples(self) -> impl Iterator<Item = Sample> {
        self.by_reason().into_iter().map(|(reason, count)| {
            let help = "Datagrams dropped on arrival, by reason.";
            let sample = Sample::counter("gossip_datagrams_dropped_total", help, count);
            sample.of("reason", reason)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::vec::Vec;

    #[test]
    fn sample_names_are_unique_and_follow_prometheus_conventions() {
        let samples: Vec<_> = Metrics::default().samples().collect();
        let mut series = BTreeSet::new();
        for sample in &samples {
            let name = sample.name;
            assert!(name.starts_with("gossip_"), "{name}");
            let is_total = name.ends_with("_total");
            assert_eq!(is_total, sample.kind == SampleKind::Counter, "{name}");
            assert!(sample.help.ends_with('.') && !sample.help.contains('\n'));
            assert!(series.insert((name, sample.label)), "{sample:?} twice");
        }
        // The samples of one metric are adjacent.
        let mut names: Vec<_> = samples.iter().map(|sample| sample.name).collect();
        names.dedup();
        assert_eq!(names.len(), names.iter().collect::<BTreeSet<_>>().len());
    }

    #[test]
    fn labelled_samples_sum_to_their_total() {
        let metrics = Metrics {
            bytes_out: 10,
            liveness_bytes_out: 3,
            members: 7,
            live: 4,
            down: 1,
            clock_ahead_ms: -1500,
            dropped: Dropped {
                length: 2,
                own: 3,
                ..Dropped::default()
            },
            ..Metrics::default()
        };
        let sum = |name: &str| -> f64 {
            let of = metrics.samples().filter(|sample| sample.name == name);
            of.map(|sample| sample.value).sum()
        };
        assert_eq!(sum("gossip_sent_bytes_total"), 10.0);
        assert_eq!(sum("gossip_members"), 7.0);
        assert_eq!(sum("gossip_datagrams_dropped_total"), 5.0);
        assert_eq!(sum("gossip_clock_ahead_seconds"), -1.5);
    }
}
