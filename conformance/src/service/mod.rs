//! Runs an async service on simulated nodes, in virtual time.
//!
//! A service is an async function of a [`Handle`], the same that it gets from an adapter. A
//! [`Simulation`] runs one instance per node on a single thread. Its seed determines the network,
//! the nodes' random bytes and the order in which tasks run, so a run repeats exactly. [`fuzz`]
//! reads the faults from an input, which [`explore`] draws at random or a fuzzer chooses.
//!
//! ```
//! use conformance::service::{Handle, Simulation};
//! use std::time::Duration;
//!
//! async fn count_seconds(node: Handle) {
//!     while node.sleep(Duration::from_secs(1)).await.is_ok() {
//!         node.map().counter("seconds").increment(1).unwrap();
//!     }
//! }
//!
//! let mut cluster = Simulation::of(3).seed(7).start(count_seconds);
//! cluster.cut_off([0]);
//! cluster.pass(Duration::from_millis(20_500));
//! assert_eq!(cluster.handle(0).map().counter("seconds").get(), 20);
//! assert_eq!(cluster.handle(1).map().counter("seconds").get(), 40);
//! ```
//!
//! A service with methods or shutdown code is started by a function that returns a [`Service`]. One
//! that spawns tasks uses a [`Spawner`].
//!
//! The service must take its time from the handle, and must not depend on threads, sockets, a
//! particular runtime or the iteration order of a `HashMap`. Tokio's channels, locks and `join!`
//! work in a plain `#[test]`, and so does `select!` with `biased;`.

#[cfg(test)]
mod busy_tests;
mod checkpoint;
mod context;
mod convergence;
mod executor;
mod exploring;
mod fuzzing;
mod instance;
#[cfg(test)]
mod kill_tests;
mod observer;
mod options;
mod platform;
#[cfg(test)]
mod process_tests;
mod schedule;
mod simulation;
mod spawner;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod verdict_tests;

pub use context::{note, virtual_time};
pub use exploring::{assert_repeats, explain, explore};
pub use fuzzing::fuzz;
pub use gossip_net::Handle;
pub use instance::{IntoService, Service};
pub use options::Options;
pub use schedule::mutate;
pub use simulation::Simulation;
pub use spawner::Spawner;
