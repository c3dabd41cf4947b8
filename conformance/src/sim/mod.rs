//! A deterministic world in virtual time, which drives real nodes through their public interface.
//!
//! A [`World`] holds hosts, a [`Network`] and a queue of what happens next. Each
//! [`step`](World::step) takes the next event (a datagram arrives, a timer rings, a scripted
//! [`Action`] is due), gives it to a node, takes all outputs of that node, and reads its next
//! deadline: exactly what an adapter does. The world is pulled, never called back: whoever runs it
//! looks at [`events`](World::events) and at the nodes between steps.
//!
//! One number decides everything. Each purpose (every node, the network, every fault, the plan)
//! draws from a stream of its own, and [`trace_hash`](World::trace_hash) tells whether two runs
//! were the same.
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
//! assert!(!world.check_quiescence().is_empty(), "nobody has noticed yet");
//! world.run_until(Time::from_secs(30));
//! assert!(world.check_quiescence().is_empty(), "everybody has");
//! ```

mod action;
mod arena;
mod disk;
mod drive;
mod host;
mod hosts;
mod inspector;
mod lie;
mod meter;
pub mod network;
mod parcels;
mod queue;
mod seeds;
mod time;
mod trace;
mod untold;
mod world;

pub use action::Action;
pub use disk::{Disk, Durability};
pub use drive::Sent;
pub use host::{Host, Traffic, WallClock};
pub use hosts::{HostId, HostSet};
pub use inspector::{Finding, Scrutiny, Word};
pub use lie::{Claimed, Lie, Number, Said};
pub use meter::{Meter, Metering};
pub use network::Network;
pub use seeds::{Seeds, Stream};
pub(crate) use seeds::{TrialStream, between, chance, pick, unit};
pub use time::Time;
pub(crate) use time::nanos;
pub use trace::{Fingerprint, TraceHash};
pub use untold::Untold;
pub use world::{Answers, SetupError, Step, World};
