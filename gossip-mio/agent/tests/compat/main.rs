//! Compatibility of the current agent with earlier releases.
//!
//! `releases/VERSION` holds what a release produced: its state directories and exports, and for the
//! last release the listings of its interface. `.ci/long` checks the current code against those
//! recordings. The tests that need the last release's own agent are ignored; `.ci/compat` builds
//! that agent and runs them.
#![cfg(unix)]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod agent;
mod api;
mod cluster;
mod counters;
#[cfg(target_os = "linux")]
mod crashes;
mod exports;
#[path = "../harness/mod.rs"]
mod harness;
mod journal;
mod keyed;
mod keys;
mod lost_members;
mod mixture;
mod options;
mod receipts;
mod refusal;
mod release;
mod replication;
mod schema;
mod state;
mod version;
