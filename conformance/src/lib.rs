#![doc = include_str!("../README.md")]
//! # Modules
//!
//! - `service`: runs and fuzzes an async service that uses a handle. Start here.
//! - [`testkit`]: ready-made clusters for code that uses a bare node.
//! - [`sim`]: a deterministic simulator that drives real nodes through their public API in virtual
//!   time, with network, clock and host faults.
//! - [`invariant`]: the protocol's invariants, as checks over plain data.
//! - [`suite`]: the test suite that every adapter must pass, over real sockets.
//! - [`forge`]: builds datagrams, valid or not.
//!
//! The `tools` feature adds the tests of the protocol itself, which the programs `simulate`, `map`
//! and `attack` run. Their modules are hidden, and may change in any release.

#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod attack;
#[cfg(any(feature = "service", feature = "tools"))]
mod bytes;
#[cfg(any(feature = "service", feature = "tools"))]
#[doc(hidden)]
pub mod corpus;
pub mod forge;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod invariant;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod map;
mod num;
#[doc(hidden)]
pub mod pipe;
#[cfg(any(feature = "service", feature = "tools"))]
mod report;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod scenario;
#[cfg(feature = "service")]
pub mod service;
pub mod sim;
#[doc(hidden)]
pub mod stats;
#[cfg(not(target_family = "wasm"))]
pub mod suite;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod swarm;
pub mod testkit;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod volume;
