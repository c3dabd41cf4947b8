//! Measures what an attacker achieves by replaying encrypted traffic, or by spoofing datagrams in a
//! cluster without keys.
//!
//! - [`replay`] runs the same cluster with and without an attacker, and compares the nodes' views.
//! - [`sockets`] attacks real nodes on loopback, and compares their views with what was written.
//! - [`reflection`] spoofs a victim's address, and counts the traffic that nodes send there.
//! - [`figures`] tabulates those results for `SECURITY-ANALYSIS.md`.
//!
//! Every attack is determined by a seed. The `attack` binary runs many of them.

pub mod figures;
pub mod reflection;
#[cfg(feature = "encryption")]
pub mod replay;
#[cfg(feature = "encryption")]
pub mod sockets;
