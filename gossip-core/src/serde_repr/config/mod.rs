//! Configuration through serde: the core's `Config`, the adapters' and the agent's `[protocol]`.
//!
//! The traits are implemented by hand, because defaults depend on `preset`, which may come last, and
//! because an error names its setting and a valid value in every format.

#[cfg(feature = "std")]
mod adapter;
mod form;
mod node;
mod raw;
mod table;
#[cfg(test)]
mod tests;
#[cfg(feature = "std")]
mod transport;
mod units;

pub use node::ProtocolTable;
#[cfg(feature = "std")]
pub use transport::deserialize_size;
pub use units::parse_duration;
