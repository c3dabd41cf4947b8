//! SIGHUP, which reloads the files, and SIGUSR1, which prints the status.

use std::sync::Arc;

use super::threads::detach;
use crate::base::failure::Failure;
use crate::client::status;
use crate::control::Control;
use crate::output::report::{print_diagnostic, print_stderr};
use crate::platform::{Signal, signals::Signals, system};
use crate::services::reload::Reload;
use crate::settings::Flags;

/// Holds the signals that arrive during startup until the agent can act on them.
pub(super) struct ServiceSignals {
    status: Signals,
    hangups: Option<Signals>,
}

impl ServiceSignals {
    /// On a terminal and without files to reload, SIGHUP keeps its inherited action: it ends the
    /// agent when that terminal closes, except under `nohup`.
    pub(super) fn listen(flags: &Flags) -> Result<Self, Failure> {
        let listen = |signal| {
            Signals::new(&[signal])
                .map_err(|e| Failure::Runtime(format!("cannot listen for signals: {e}")))
        };
        let means_reload = flags.has_files() || !system::has_controlling_terminal();
        Ok(Self {
            status: listen(Signal::Status)?,
            hangups: means_reload.then(|| listen(Signal::Hangup)).transpose()?,
        })
    }

    /// Starts a thread for each. SIGUSR1 works even if the control socket is inaccessible, or a
    /// reload waits for the disk.
    pub(super) fn serve(mut self, reload: Arc<Reload>, api: Arc<Control>) -> Result<(), Failure> {
        detach("status", move || {
            for _ in self.status.forever() {
                print_stderr(&status::lines(&api.status().fields));
            }
        })?;
        let Some(mut hangups) = self.hangups else {
            return Ok(());
        };
        detach("reload", move || {
            for _ in hangups.forever() {
                match reload.reload() {
                    Ok(changed) if changed.is_empty() => print_diagnostic("reloaded", "no changes"),
                    Ok(changed) => print_diagnostic("reloaded", &changed.join(", ")),
                    Err(failure) => print_diagnostic("warning", &failure.to_string()),
                }
            }
        })
    }
}
