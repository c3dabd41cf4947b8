//! What an attacker achieves: one that records and replays without a key, and one that forges where there are no keys.
//!
//! - [`replay`] plays the same cluster twice, once with an attacker and once without, and compares what the nodes show.
//! - [`sockets`] does the same to real nodes on loopback, and compares with what has been written.
//! - [`reflection`] forges datagrams from the addresses of victims, and counts what nodes send there.
//! - [`figures`] tabulates it for `docs/operations/security.md`.
//!
//! All are drawn from a seed. The program `attack` plays many of them.

pub mod figures;
pub mod reflection;
#[cfg(feature = "encryption")]
pub mod replay;
#[cfg(feature = "encryption")]
pub mod sockets;
