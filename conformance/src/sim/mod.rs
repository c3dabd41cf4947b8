//! A deterministic simulator that drives real nodes through their public API in virtual time.
//!
//! A [`World`] holds hosts, a [`Network`] and an event queue. Each [`step`](World::step) does what
//! an adapter does: it takes the next event (a datagram, a timer or a scripted [`Action`]), passes
//! it to a node, drains the node's outputs and reads its next deadline. There are no callbacks: the
//! caller inspects [`events`](World::events) and the nodes between steps.
//!
//! One seed determines the whole run. Every node, the network, every fault and the plan have
//! separate random streams, and [`trace_hash`](World::trace_hash) shows whether two runs were
//! identical. A [`seed_offset()`] repeats the same plan with other draws.
//!
//! ```
//! use core::time::Duration;
//! use conformance::sim::{network::Delay, Action, HostId, Time, World};
//!
//! let milli = Duration::from_millis(1);
//! let mut world = World::new(42, Delay::uniform(milli, 10 * milli));
//! let mut config = gossip_core::Config::lan();
//! config.seeds = vec!["10.0.0.1:7946".parse().unwrap()]; // the address of host 0
//! for name in ["a", "b", "c"] {
//!     let host = world.add(name, config.clone()).unwrap();
//!     world.perform(Action::Start(host));
//! }
//! world.run_until(Time::from_secs(10));
//! assert!(world.check_quiescence().is_empty());
//!
//! world.perform(Action::Crash(HostId::new(2)));
//! assert!(!world.check_quiescence().is_empty(), "the crash is not detected yet");
//! world.run_until(Time::from_secs(30));
//! assert!(world.check_quiescence().is_empty(), "all nodes have detected it");
//! ```

mod action;
mod arena;
mod disk;
mod drive;
mod forged_message;
mod host;
mod hosts;
mod inspector;
mod meter;
pub mod network;
mod parcels;
#[cfg(feature = "tools")]
mod pending_detection;
mod queue;
pub(crate) mod seed_offset;
mod seeds;
mod time;
mod trace;
mod world;

pub use action::Action;
pub use disk::{Disk, Durability};
pub use drive::Sent;
pub use forged_message::{Claimed, ForgedMessage, MessageKind, Number};
#[cfg(feature = "service")]
pub(crate) use host::REFUSAL_BYTES;
pub use host::{Host, Refusals, Traffic, WallClock};
pub use hosts::{HostId, HostSet};
pub use inspector::{Doubt, Finding, Scrutiny};
pub use meter::{Meter, Metering};
pub use network::Network;
#[cfg(feature = "tools")]
pub(crate) use pending_detection::PendingDetection;
pub use seed_offset::{seed_offset, with_seed_offset};
pub use seeds::{Seeds, Stream};
#[cfg(feature = "tools")]
pub(crate) use seeds::{TrialStream, between, unit};
pub(crate) use seeds::{chance, pick};
pub use time::Time;
#[cfg(feature = "tools")]
pub(crate) use time::nanos;
pub use trace::{Fingerprint, TraceHash};
pub use world::{Answers, SetupError, Step, World};
