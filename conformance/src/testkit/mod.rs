//! Clusters for tests, in virtual time and without sockets, threads or sleeps.
//!
//! A [`Cluster`] runs bare nodes on a network with delay, loss, partitions and corruption. Its
//! processes can crash, pause, step their clocks and change their addresses.
//!
//! Nodes are numbered from 0. One seed determines the whole run, so failures are reproducible.
//!
//! # A test in four steps
//!
//! 1. Describe the cluster with [`Cluster::of`] and the methods of [`Options`], and call
//!    [`form`](Options::form). The nodes start, join and converge.
//! 2. Act on it: [`crash`](Cluster::crash), [`cut_off`](Cluster::cut_off), [`set`](Cluster::set),
//!    [`put`](Cluster::put), or any other [`Action`](crate::sim::Action) with
//!    [`act`](Cluster::act).
//! 3. Let time [`pass`](Cluster::pass), or wait [`until`](Cluster::until) a condition holds.
//! 4. Inspect the nodes' views ([`node`](Cluster::node), [`status`](Cluster::status),
//!    [`attribute`](Cluster::attribute)) and the events that they emitted
//!    ([`events`](Cluster::events)).
//!
//! ```
//! use conformance::testkit::{Cluster, SECOND};
//! use gossip_core::Status;
//!
//! let mut cluster = Cluster::of(5).config(|config| config.max_members = 100).loss(0.05).form();
//! cluster.crash(4);
//! let took = cluster.until(15 * SECOND, |cluster| {
//!     (0..4).all(|viewer| cluster.status(viewer, 4) == Some(Status::Down))
//! });
//! assert!(took > SECOND, "one missed heartbeat does not mark a member down");
//!
//! cluster.set(0, "role", "leader");
//! cluster.pass(5 * SECOND);
//! assert_eq!(cluster.attribute(3, 0, "role").as_deref(), Some("leader"));
//! ```
//!
//! After every step, a `Cluster` checks that the nodes keep the core's contract, and panics
//! otherwise. [`assert_converged`](Cluster::assert_converged) also checks that all views agree with
//! each other and with the ground truth. Call it after all faults have ended and updates have had
//! time to spread.

mod cluster;
mod loopback;
mod namespace;
mod options;

use core::time::Duration;

use gossip_core::{Key, Value};

pub use cluster::{Cluster, RecordedEvent, host, hosts};
#[doc(hidden)]
pub use loopback::{
    FORGER, FORGER_ADDRESS, Loopback, RecordedDatagram, WALL, address, echo, forger, stamp,
};
#[doc(hidden)]
pub use namespace::in_namespace;
pub use options::Options;
#[cfg(feature = "service")]
pub(crate) use options::datacenter;

/// A millisecond.
pub const MILLI: Duration = Duration::from_millis(1);
/// A second.
pub const SECOND: Duration = Duration::from_secs(1);
/// A minute.
pub const MINUTE: Duration = Duration::from_mins(1);

/// Creates a key.
///
/// # Panics
/// If the text is not a valid key.
#[track_caller]
#[must_use]
pub fn key(text: &str) -> Key {
    Key::new(text).expect("a valid key")
}

/// Creates a value.
///
/// # Panics
/// If it is too long.
#[track_caller]
#[must_use]
pub fn value(bytes: impl AsRef<[u8]>) -> Value {
    Value::new(bytes.as_ref()).expect("a valid value")
}

#[cfg(test)]
mod tests;
