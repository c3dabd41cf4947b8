//! The checks that start processes.
//!
//! A new process holds copies of its parent's sockets until it executes its program. A test that
//! expects a port to be closed must therefore not share a process with these.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod exits;
mod late;
