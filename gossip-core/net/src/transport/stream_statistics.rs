//! The gauges and counters of the stream transports.

/// Statistics of the `tcp` and `auto` transports. Counters start at zero when the node starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default))]
#[non_exhaustive]
pub struct StreamStatistics {
    /// Current connections opened by this node, including those that are connecting or closing.
    pub outbound: u64,
    /// Current accepted connections.
    pub inbound: u64,
    /// Bytes currently queued for sending.
    pub queued_bytes: u64,
    /// Peers that are currently reached over TCP because UDP does not work.
    pub fallback_peers: u64,
    /// Connection attempts.
    pub dialed: u64,
    /// Accepted connections.
    pub accepted: u64,
    /// Connection attempts that ended before the handshake was complete.
    pub connect_failures: u64,
    /// Connections closed by the connect, handshake or stall timeout.
    pub timeouts: u64,
    /// Connections aborted because another needed the slot.
    pub displaced: u64,
    /// Connections closed because the peer violated the stream format.
    pub invalid: u64,
    /// Datagrams dropped because a queue was full, they expired, or the peer was unreachable.
    pub dropped_datagrams: u64,
    /// Switches of a peer from UDP to TCP.
    pub fallbacks: u64,
    /// Switches of a peer back to UDP after it recovered.
    pub recoveries: u64,
}
