//! The agent's background threads.

use std::{io, thread};

use crate::base::failure::Failure;

/// Spawns a detached thread.
pub(super) fn detach(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let spawned = thread::Builder::new().name(name.to_owned()).spawn(run);
    spawned.map(drop).map_err(cannot_spawn)
}

pub(super) fn cannot_spawn(error: io::Error) -> Failure {
    Failure::Runtime(format!("cannot start a thread: {error}"))
}
