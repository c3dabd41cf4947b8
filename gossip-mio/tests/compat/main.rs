//! Compatibility of the current agent with earlier releases.
//!
//! `releases/VERSION` holds what a release produced: its state directories and a listing of its
//! interface. `.ci/long` checks the current code against those recordings. The tests
//! that need the release's own agent are ignored; `.ci/compat` builds that agent and runs them.
#![cfg(unix)]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod agent;
mod api;
mod capabilities;
mod cluster;
mod folds;
#[path = "../harness/mod.rs"]
mod harness;
mod keys;
mod mixture;
mod options;
mod release;
mod schema;
mod since_0_10;
mod since_0_3;
mod since_0_4;
mod since_0_5;
mod since_0_6;
mod since_0_7;
mod since_0_8;
#[cfg(target_os = "linux")]
mod since_0_9;
mod state;
mod transfer;
mod version;
