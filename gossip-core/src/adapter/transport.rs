//! The interface between a node and the network, and an in-memory implementation for tests.
//!
//! The adapters have UDP and TCP built in. Implement [`Transport`] to carry a node's datagrams in
//! another way, and pass it to the adapter's `Builder`. One implementation works in all adapters.

mod datagrams;
mod interface;
mod memory;
mod settings;
mod stats;

pub use datagrams::Datagrams;
pub use interface::Transport;
pub use memory::{MemoryNetwork, MemoryTransport};
pub use settings::{TransportKind, UnknownTransport};
pub use stats::{Monitor, TransportStats};
