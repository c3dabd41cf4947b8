//! The file form of the configuration. The agent uses it too, and adds its own sections.
//!
//! Every table is a derived struct. `value` reads their fields, `whole` their integers, and `units`
//! parses durations and sizes.

mod node_tables;
mod root;
#[cfg_attr(not(feature = "encryption"), path = "file/no_secrets.rs")]
mod secrets;
mod sections;
#[cfg(test)]
mod tests;
mod units;
pub mod value;
mod whole;

pub use node_tables::{AdmitTable, ProtocolTable};
pub use root::{ConfigFile, Incomplete};
pub use sections::{Advertise, DEFAULT_PORT, EncryptionTable, TlsTable};
pub use units::parse_duration;
pub use whole::{may_group_thousands, parse_whole};
