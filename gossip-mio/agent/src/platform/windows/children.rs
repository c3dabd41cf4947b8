//! Refuses to start handlers, whose limits rely on process groups and nonblocking pipes.

use std::io;
use std::process::{Child, Command, ExitStatus};

fn unsupported() -> io::Error {
    let sentence = "handlers are not available on Windows; read gossip events --json instead";
    io::Error::new(io::ErrorKind::Unsupported, sentence)
}

pub(crate) fn check_support() -> io::Result<()> {
    Err(unsupported())
}

pub(crate) fn spawn(_: &mut Command) -> io::Result<Child> {
    Err(unsupported())
}

pub(crate) fn set_nonblocking<P>(_: P) -> io::Result<()> {
    Err(unsupported())
}

/// Windows has no zombie processes.
pub(crate) fn start_reaper() {}

pub(crate) fn try_wait(child: &mut Child) -> io::Result<Option<ExitStatus>> {
    child.try_wait()
}

pub(crate) fn kill(mut child: Child) {
    // It may have exited.
    let _ = child.kill();
}
