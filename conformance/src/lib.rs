#![doc = include_str!("../README.md")]
//! # Modules
//!
//! - `service`: runs and fuzzes an async service that uses a handle. Start here.
//! - [`testkit`]: ready-made clusters for code that uses a bare node.
//! - [`sim`]: a deterministic simulator that drives real nodes through their public API in virtual
//!   time, with network, clock and host faults.
//! - [`invariant`]: the protocol's invariants, as checks over plain data.
//! - [`suite`]: the test suite that every adapter must pass, over real sockets.
//! - [`scenario`]: experiments on a simulated cluster that report measurements.
//! - [`swarm`]: random clusters, faults and commands, checked against every invariant.
//! - [`volume`]: millions of operations on three nodes, with every result checked.
//! - [`map`]: random schedules over shared map replicas, optionally with one rule disabled.
//! - [`attack`]: the effects of replayed and spoofed datagrams.
//! - [`fuzz`]: the logic of the fuzz targets.

pub mod attack;
pub mod forge;
pub mod fuzz;
pub mod invariant;
pub mod map;
mod num;
#[doc(hidden)]
pub mod pipe;
mod report;
pub mod scenario;
#[cfg(feature = "service")]
pub mod service;
pub mod sim;
pub mod stats;
pub mod suite;
pub mod swarm;
pub mod testkit;
pub mod volume;
