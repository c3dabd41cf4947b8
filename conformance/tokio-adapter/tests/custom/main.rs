//! Examples of custom transports and clocks, and checks of the adapter itself.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod adapter;
mod broken_reactors;
mod dropped;
mod late_seeds;
mod lost_name;
mod mistakes;
mod paused;
mod peer_ids;
mod runtimes;
#[cfg(target_os = "linux")]
mod stalled;
mod stress;
mod under_turmoil;
