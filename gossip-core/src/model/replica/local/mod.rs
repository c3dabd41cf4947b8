//! This node's own writes, and the log that holds them.

pub(super) mod forks;
pub(super) mod history;
pub(super) mod own_log;
pub(super) mod put;
mod reopen;
#[cfg(feature = "map")]
mod siblings;
