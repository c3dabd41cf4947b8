//! What a transport reports about itself.

use std::fmt::Debug;
use std::net::SocketAddr;

use super::settings::TransportKind;
use super::stream_statistics::StreamStatistics;

/// The state and the counters of a node's transport.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default))]
#[non_exhaustive]
pub struct TransportStats {
    /// The built-in transport in use, or `None` for a custom one.
    pub kind: Option<TransportKind>,
    /// The size of the UDP receive buffer in bytes, as the system reports it. Linux grants twice
    /// the smaller of `Config::receive_buffer` and `net.core.rmem_max`.
    pub receive_buffer: Option<u64>,
    /// The UDP packets that the kernel has dropped, usually because the receive buffer was full. A
    /// packet may hold several coalesced datagrams. Linux only.
    pub kernel_drops: Option<u64>,
    /// Whether UDP segmentation offload (GSO) is in use.
    pub send_offload: bool,
    /// Whether UDP receive offload (GRO) is in use.
    pub receive_offload: bool,
    /// The connections of the `tcp` and `auto` transports.
    pub streams: Option<StreamStatistics>,
    /// The peers that `auto` reaches over TCP because UDP fails, in ascending order.
    pub fallback_peers: Vec<SocketAddr>,
    /// The last 256 peers that returned to UDP and have not fallen back again, oldest first.
    pub recovered_peers: Vec<SocketAddr>,
}

/// Reads a transport's statistics from outside the event loop.
pub trait Monitor: Debug + Send + Sync {
    /// Fills in the fields that apply to the transport. It runs on the thread that asks for them,
    /// without the node's lock.
    fn report(&self, stats: &mut TransportStats);
}
