//! SIGHUP, which reloads the files or ends an agent with its terminal, and SIGUSR1, which prints
//! the status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use gossip_mio::Handle;

use super::threads::detach;
use crate::base::failure::Failure;
use crate::client::status;
use crate::control::Control;
use crate::output::report::{print_diagnostic, print_stderr};
use crate::platform::signals::{Signals, is_hangup_ignored};
use crate::platform::{Signal, system};
use crate::services::reload::Reload;
use crate::settings::Flags;

/// How often an agent that ends with its terminal checks that it still has one.
const TERMINAL_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long after the loss of the terminal a SIGHUP is attributed to it. The terminal is already
/// gone when the shell passes the signal on.
const HANGUP_GRACE: Duration = Duration::from_millis(500);

/// Holds the signals that arrive during startup until the agent can act on them.
pub(super) struct ServiceSignals {
    status: Signals,
    hangups: Option<Signals>,
    ends_with_terminal: bool,
}

impl ServiceSignals {
    /// On a terminal and without files to reload, SIGHUP makes the agent leave, except under
    /// `nohup`.
    pub(super) fn listen(flags: &Flags) -> Result<Self, Failure> {
        let listen = |signal| {
            Signals::new(&[signal])
                .map_err(|e| Failure::Runtime(format!("cannot listen for signals: {e}")))
        };
        let ends_with_terminal = !flags.has_files() && system::has_controlling_terminal();
        // A handler would undo `nohup`, so the inherited action also stays if it is unknown.
        let is_caught = !ends_with_terminal || is_hangup_ignored() == Some(false);
        Ok(Self {
            status: listen(Signal::Status)?,
            hangups: is_caught.then(|| listen(Signal::Hangup)).transpose()?,
            ends_with_terminal,
        })
    }

    /// Starts a thread for each. SIGUSR1 works even if the control socket is inaccessible, or a
    /// reload waits for the disk.
    pub(super) fn serve(
        mut self,
        node: Handle,
        reload: Arc<Reload>,
        api: Arc<Control>,
    ) -> Result<(), Failure> {
        detach("status", move || {
            for _ in self.status.forever() {
                print_stderr(&status::lines(&api.status().fields));
            }
        })?;
        let Some(mut hangups) = self.hangups else {
            return Ok(());
        };
        let means_leave = Arc::new(AtomicBool::new(self.ends_with_terminal));
        if self.ends_with_terminal {
            let means_leave = Arc::clone(&means_leave);
            detach("terminal", move || outlive_terminal(&means_leave))?;
        }
        detach("reload", move || {
            for _ in hangups.forever() {
                if means_leave.load(Ordering::Relaxed) {
                    // This fails if the node is already leaving.
                    let _ = node.leave();
                    continue;
                }
                match reload.reload() {
                    Ok(changed) if changed.is_empty() => print_diagnostic("reloaded", "no changes"),
                    Ok(changed) => print_diagnostic("reloaded", &changed.join(", ")),
                    Err(failure) => print_diagnostic("warning", &failure.to_string()),
                }
            }
        })
    }
}

/// Makes SIGHUP a reload once the terminal has gone, as it does for a background job at a logout.
fn outlive_terminal(means_leave: &AtomicBool) {
    while system::has_controlling_terminal() {
        thread::sleep(TERMINAL_POLL_INTERVAL);
    }
    thread::sleep(HANGUP_GRACE);
    means_leave.store(false, Ordering::Relaxed);
    print_diagnostic("detached", "the terminal has closed");
}
