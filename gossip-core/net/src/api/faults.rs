//! The failures that a running node survives.

use std::net::IpAddr;

/// Non-fatal failures of a node's socket, resolver and store. The node keeps running and retries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Faults {
    /// Failed sends, for example because there is no route or the datagram is too large.
    pub send: u64,
    /// Failed receives, for example an ICMP error because a peer's port is closed.
    pub receive: u64,
    /// The seed names whose latest lookup failed, each with the error.
    pub unresolved: Vec<(String, String)>,
    /// The error of the store's latest commit, if it failed. Once the node has stopped, this is the
    /// text of the [`CloseError`](gossip_core::CloseError) that `leave_and_wait` returns, if any.
    pub store: Option<String>,
    /// Datagrams that the node did not send, because its host had lost the advertised address and
    /// they would have crossed another network.
    #[cfg_attr(feature = "serde", serde(default))]
    pub withheld: u64,
    /// The address of a network that the host has lost, while the node cannot use another one.
    /// Restore that network. To use another one, correct the advertised address if it is
    /// configured, and restart the node.
    #[cfg_attr(feature = "serde", serde(default))]
    pub lost_address: Option<IpAddr>,
}
