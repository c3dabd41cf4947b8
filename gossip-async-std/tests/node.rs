//! The tests that both adapters share.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../../conformance/adapters/mod.rs"]
mod shared;

use gossip_async_std as adapter;
