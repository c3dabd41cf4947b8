//! The library's API, over real sockets. These tests share one binary, to save build time.

#[cfg(target_os = "linux")]
mod addresses;
mod methods;
#[expect(clippy::unwrap_used, reason = "a test may panic")]
#[path = "../../../conformance/adapters/mod.rs"]
mod shared;

use gossip_async_std as adapter;
