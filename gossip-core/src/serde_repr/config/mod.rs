//! The file form of the configuration. The agent uses it too, and adds its own sections.
//!
//! Every table is a derived struct. `value` reads their fields, and `units` parses durations and
//! sizes.

#[cfg(feature = "std")]
mod file;
mod node;
#[cfg_attr(not(feature = "encryption"), path = "no_secrets.rs")]
mod secrets;
#[cfg(feature = "std")]
mod sections;
#[cfg(test)]
mod tests;
mod units;
pub mod value;

#[cfg(feature = "std")]
pub use file::{ConfigFile, Incomplete};
pub use node::{AdmitTable, ProtocolTable};
#[cfg(feature = "std")]
pub use sections::{Advertise, DEFAULT_PORT, EncryptionTable, TlsTable};
pub use units::parse_duration;
