//! The interface between a node and the network, and an in-memory implementation for tests.
//!
//! The adapters have UDP and TCP built in. Implement [`Transport`] to carry a node's datagrams in
//! another way, and pass it to the adapter's `Builder`. One implementation works in all adapters.

pub(crate) mod arrivals;
pub(crate) mod auto;
pub(crate) mod builtin;
#[doc(hidden)]
pub mod connection_pool;
mod datagrams;
pub(crate) mod detached;
mod interface;
mod memory;
pub(crate) mod refusals;
mod settings;
pub(crate) mod socket;
mod stats;
pub(crate) mod stream_statistics;
pub(crate) mod tcp;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
mod timestamps;
pub(crate) mod tls;
pub(crate) mod udp;

pub use datagrams::Datagrams;
pub use interface::Transport;
pub use memory::{MemoryNetwork, MemoryTransport};
pub use settings::{TransportKind, UnknownTransport};
pub use stats::{Monitor, TransportStats};
