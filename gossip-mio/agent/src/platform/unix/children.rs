//! Starts and reaps child processes.
//!
//! As process 1 of a container, the agent inherits every orphan and must reap it. Waiting for any
//! child also takes the exit statuses of handlers, so those are kept for their supervisors.

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{self, Child, Command, ExitStatus};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, wait};

/// Polling avoids a SIGCHLD handler, which would interrupt the system calls of other threads.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// The agent's own children by process id, each with its exit status once it has been reaped.
type Statuses = BTreeMap<u32, Option<ExitStatus>>;

/// `None` unless the agent is process 1.
fn statuses() -> Option<MutexGuard<'static, Statuses>> {
    static STATUSES: Mutex<Statuses> = Mutex::new(BTreeMap::new());
    (process::id() == 1).then(|| STATUSES.lock().unwrap_or_else(PoisonError::into_inner))
}

fn reap(statuses: &mut Statuses) {
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if let Some(slot) = statuses.get_mut(&pid.as_raw_nonzero().get().unsigned_abs()) {
            slot.get_or_insert(ExitStatus::from_raw(status.as_raw()));
        }
    }
}

/// Starts the thread that reaps orphans, if the agent is process 1.
pub(crate) fn start_reaper() {
    let run = || {
        while let Some(mut statuses) = statuses() {
            reap(&mut statuses);
            drop(statuses);
            thread::sleep(REAP_INTERVAL);
        }
    };
    if statuses().is_some() {
        // Without the thread, orphans are still reaped whenever a handler runs.
        let _ = thread::Builder::new().name("reaper".to_owned()).spawn(run);
    }
}

/// Fails on a system where handlers cannot run.
pub(crate) fn check_support() -> io::Result<()> {
    Ok(())
}

pub(crate) fn set_nonblocking(pipe: impl AsFd) -> io::Result<()> {
    Ok(rustix::io::ioctl_fionbio(pipe, true)?)
}

/// As [`Command::spawn`], in a new process group, so that [`kill`] reaches its children too.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // Locked first, so that the child cannot be reaped before it is listed.
    let statuses = statuses();
    let child = command.process_group(0).spawn()?;
    if let Some(mut statuses) = statuses {
        statuses.insert(child.id(), None);
    }
    Ok(child)
}

/// As [`Child::try_wait`], but it returns the status only once.
pub(crate) fn try_wait(child: &mut Child) -> io::Result<Option<ExitStatus>> {
    let Some(mut statuses) = statuses() else {
        return child.try_wait();
    };
    reap(&mut statuses);
    Ok(match statuses.get(&child.id()) {
        Some(Some(_)) => statuses.remove(&child.id()).flatten(),
        _ => None,
    })
}

/// Kills a child that has not been seen to exit, with its process group, and waits for it.
pub(crate) fn kill(mut child: Child) {
    let mut statuses = statuses();
    // The id of a reaped child may have been reused.
    if let Some(Some(_)) = statuses.as_mut().and_then(|all| all.remove(&child.id())) {
        return;
    }
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    // It may have moved to another group.
    let _ = child.kill();
    drop(statuses);
    let _ = child.wait();
}
