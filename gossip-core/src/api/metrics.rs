//! Counters and gauges of one node.

mod samples;

pub use samples::{Sample, SampleKind};

/// A node's counters and gauges. Fields are monotonic counters unless marked as gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default)
)]
#[non_exhaustive]
pub struct Metrics {
    /// Datagrams received, the dropped ones included.
    pub datagrams_in: u64,
    /// Datagrams sent.
    pub datagrams_out: u64,
    /// Payload bytes received.
    pub bytes_in: u64,
    /// Payload bytes sent.
    pub bytes_out: u64,
    /// Payload bytes sent in heartbeats, pings and pongs. The remaining bytes are exchanges and
    /// pushes, which carry state and votes.
    pub liveness_bytes_out: u64,
    /// Bytes by which compression has shortened outgoing write batches, before any padding.
    #[cfg(feature = "compression")]
    pub compression_saved_bytes: u64,
    /// Datagrams dropped on arrival, by reason.
    pub dropped: Dropped,
    /// Items of an unknown type that were skipped. The rest of the datagram was processed.
    pub items_skipped: u64,
    /// Anti-entropy exchanges initiated (SYNs sent).
    pub exchanges: u64,
    /// SYNs received whose table hash matched this node's, so no response was needed. The
    /// cluster-wide sum divided by the sum of `exchanges` is the share of exchanges that found no
    /// difference.
    pub exchanges_in_agreement: u64,
    /// Entries of other members that were applied.
    pub entries_applied: u64,
    /// State rejected because:
    ///
    /// - a member's log would exceed `max_state`;
    /// - the shared map would exceed `max_map`; or
    /// - a datagram carried more map writes than its length allows.
    pub refused_state: u64,
    /// Deltas rejected because:
    ///
    /// - the member table holds `max_members` live or down members, or as many departed ones;
    /// - a datagram carried more unknown members or votes than its length allows (the node requests
    ///   them again); or
    /// - `admit` excludes the member or its address.
    pub refused_members: u64,
    /// Generations and timestamps rejected for being too far in the future. A map write with such a
    /// timestamp is still applied but does not advance the clock; it is counted if it was pushed.
    pub refused_skew: u64,
    /// Members whose settings digest differed from this node's.
    pub settings_differed: u64,
    /// Address validation challenges sent.
    pub challenges: u64,
    /// Times this node raised its generation or opened a new map log because peers held state under
    /// its name that it did not write. The cause is an earlier process, a log pruned while this
    /// node was away, or forgery.
    pub outlived: u64,
    /// Regions of the id space that an exchange split unevenly because all their ids share a
    /// prefix. Rare with ids that are hashes of names.
    pub regions_crowded: u64,
    /// Collisions in the member index, expected for one new member in ten. A much higher rate means
    /// that the index's secret key is known to an attacker.
    pub index_collisions: u64,
    /// Map write batches that were buffered until their causal dependencies arrived.
    pub map_runs_held_back: u64,
    /// Map deltas applied. A connected node receives writes by push, so a high rate means that it
    /// was away or cannot keep up.
    pub map_deltas_applied: u64,
    /// Local map writes that were not pushed because 4096 were already queued or the write exceeded
    /// a datagram. Anti-entropy delivers them a few rounds later.
    pub map_pushes_skipped: u64,
    /// Ranges of missing map writes requested from peers.
    pub map_repairs_asked: u64,
    /// Requests for missing writes of the shared map that this node has answered.
    pub map_repairs_answered: u64,
    /// Logs of departed map writers with no live writes that were pruned from the version vector.
    pub map_logs_forgotten: u64,
    /// Gauge: bytes of live map keys and values. Writes are rejected above `max_map`.
    #[cfg(feature = "map")]
    pub map_bytes: u64,
    /// Gauge: keys of the shared map. A deleted one counts until its tombstone is collected.
    #[cfg(feature = "map")]
    pub map_keys: u64,
    /// Gauge: bytes of the shared map's tombstones and expired values, collected after `gc_grace`.
    #[cfg(feature = "map")]
    pub map_dead_bytes: u64,
    /// Gauge: the part of `map_bytes` in values that have lost to a concurrent write. They are
    /// freed within a few rounds once they exceed a sixteenth of `max_map`, or the map is full.
    #[cfg(feature = "map")]
    pub map_loser_bytes: u64,
    /// Gauge: writes in the map: values, counter subtotals and tombstones.
    #[cfg(feature = "map")]
    pub map_writes: u64,
    /// Gauge: the part of `map_bytes` and `map_dead_bytes` that holds the state of all members.
    #[cfg(feature = "map")]
    pub map_member_state_bytes: u64,
    /// Gauge: peers whose writes do not fit into this node's map, up to 16. See
    /// [`Event::MapOverflow`](crate::Event::MapOverflow).
    #[cfg(feature = "map")]
    pub map_overflow_peers: u64,
    /// Gauge: [`Node::map_lag`](crate::Node::map_lag) in milliseconds.
    #[cfg(feature = "map")]
    pub map_lag_ms: u64,
    /// Gauge: bytes received of the map deltas in progress.
    #[cfg(feature = "map")]
    pub map_transfer_bytes: u64,
    /// Gauge: peers that wait for their turn to fetch a long delta from this node, up to 64.
    #[cfg(feature = "map")]
    pub map_waiting_peers: u64,
    /// Gauge: 1 while this node's deltas fill its uplink.
    #[cfg(feature = "map")]
    pub map_uplink_full: u64,
    /// Gauge: 1 while pushes would overload this node's uplink, so that peers fetch its writes.
    #[cfg(feature = "map")]
    pub map_push_overload: u64,
    /// Map write batches that were not pushed to a peer, because they had waited for a blocked socket.
    #[cfg(feature = "map")]
    pub map_pushes_thinned: u64,
    /// Tombstones of the shared map that were collected.
    #[cfg(feature = "map")]
    pub map_tombstones_collected: u64,
    /// Concurrent map writes reported to the application.
    #[cfg(feature = "map")]
    pub map_conflicts: u64,
    /// Map values dropped because peers have pruned their writer. See
    /// [`Event::MapDropped`](crate::Event::MapDropped).
    #[cfg(feature = "map")]
    pub map_values_dropped: u64,
    /// Incoming queries refused because the node tracks too many, or their topic has no consumer.
    #[cfg(feature = "queries")]
    pub questions_refused: u64,
    /// Direct messages accepted for sending.
    #[cfg(feature = "messages")]
    pub messages_sent: u64,
    /// Direct messages delivered to the application.
    #[cfg(feature = "messages")]
    pub messages_received: u64,
    /// Retransmissions of acknowledged messages.
    #[cfg(feature = "messages")]
    pub messages_retransmitted: u64,
    /// Direct messages that ended unconfirmed or unsent.
    #[cfg(feature = "messages")]
    pub messages_failed: u64,
    /// Incoming direct messages refused because their topic's queue was full or had no consumer,
    /// or discarded after their receiver was dropped.
    #[cfg(feature = "messages")]
    pub messages_refused: u64,
    /// Broadcasts of other members that were reported as missed.
    #[cfg(feature = "broadcast-channel")]
    pub broadcasts_missed: u64,
    /// Broadcasts dropped early because `broadcast_buffer` was full.
    #[cfg(feature = "broadcast-channel")]
    pub broadcasts_evicted: u64,
    /// Requests for missing broadcasts sent to peers.
    #[cfg(feature = "broadcast-channel")]
    pub broadcast_requests: u64,
    /// Gauge: memory of the retained broadcasts, at most `broadcast_buffer`.
    #[cfg(feature = "broadcast-channel")]
    pub broadcast_bytes: u64,
    /// Partially received deltas dropped because too many were pending.
    pub staging_dropped: u64,
    /// Messages that were dropped because the outbox was full, or the buffer passed to
    /// [`Node::poll_transmit`](crate::Node::poll_transmit) was too small.
    pub outbox_dropped: u64,
    /// Events that were lost because the queue was full.
    pub events_lost: u64,
    /// Times this node began to suspect a neighbour.
    pub suspicions: u64,
    /// Heartbeats whose counter jumped by more than 64, after an outage or through forgery.
    pub heartbeats_leapt: u64,
    /// Votes that this node cast.
    pub votes_cast: u64,
    /// Votes against itself that this node refuted.
    pub refutations: u64,
    /// Times a member went down in this node's view.
    pub verdicts: u64,
    /// Times a down member came up again under the same generation. Either the verdict was wrong,
    /// or the member was partitioned or paused.
    pub flaps: u64,
    /// Process pauses, detected as a deadline missed by more than one interval.
    pub pauses: u64,
    /// Gauge: members in the table in any state, this node and tombstones included.
    pub members: u64,
    /// Gauge: members that are joining, up, suspected or leaving, including this node.
    pub live: u64,
    /// Gauge: members that are down.
    pub down: u64,
    /// Gauge: bytes of the state of all members.
    pub state_bytes: u64,
    /// Gauge: milliseconds by which this node's wall clock is ahead of its peers; negative if
    /// behind. Network delay can add up to two seconds. 0 until a peer has reported its clock.
    pub clock_ahead_ms: i64,
    /// Gauge: addresses with a low path MTU.
    pub narrow_paths: u64,
}

/// Why datagrams were dropped on arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default)
)]
#[non_exhaustive]
pub struct Dropped {
    /// [`Config::admit`](crate::Config::admit) excludes the source address or node.
    pub stranger: u64,
    /// The datagram is shorter than the smallest frame, or longer than both `max_datagram` and any
    /// large datagram that the node accepts.
    pub length: u64,
    /// It has another protocol version.
    pub version: u64,
    /// It has flags that this version does not know.
    pub flags: u64,
    /// It belongs to another cluster.
    pub cluster: u64,
    /// It is damaged: the checksum does not match.
    pub checksum: u64,
    /// Its checksum matches, but it cannot be decoded.
    pub malformed: u64,
    /// It is a message of a kind that this version does not know.
    pub unknown: u64,
    /// It is a heartbeat from an unknown node or incarnation, or an answer to a finished query.
    pub unrecognised: u64,
    /// No installed key decrypts it: it uses another key or is forged.
    pub key: u64,
    /// It is not encrypted, and this node requires encryption.
    pub plaintext: u64,
    /// It is encrypted, and it was received before or is very old.
    pub replayed: u64,
    /// It is encrypted for another node, or for an earlier incarnation of this one.
    pub misdirected: u64,
    /// It was sent under this node's name, by this node or by another that claims the name.
    pub own: u64,
}

impl Dropped {
    /// The sum over all reasons.
    #[must_use]
    pub fn total(&self) -> u64 {
        let counts = self.by_reason().into_iter().map(|(_, count)| count);
        counts.fold(0, u64::saturating_add)
    }
}
