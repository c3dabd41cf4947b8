//! SIGHUP, which reloads the files, and SIGUSR1, which prints the status.

use std::sync::Arc;

use signal_hook::consts::{SIGHUP, SIGUSR1};
use signal_hook::iterator::Signals;

use super::threads::detach;
use crate::base::failure::Failure;
use crate::client::status;
use crate::control::Control;
use crate::output::report::{print_diagnostic, print_stderr};
use crate::services::reload::Reload;
use crate::settings::Flags;

/// Holds the signals that arrive during startup until the agent can act on them.
pub(super) struct ServiceSignals(Signals);

impl ServiceSignals {
    /// Without files to reload, SIGHUP keeps its inherited action: it ends the agent when its
    /// terminal closes, except under `nohup`.
    pub(super) fn listen(flags: &Flags) -> Result<Self, Failure> {
        let hangup = flags.has_files().then_some(SIGHUP);
        Signals::new(hangup.into_iter().chain([SIGUSR1]))
            .map(Self)
            .map_err(|e| Failure::Runtime(format!("cannot listen for signals: {e}")))
    }

    /// Starts a thread that acts on them. SIGUSR1 works even if the control socket is inaccessible.
    pub(super) fn serve(mut self, reload: Arc<Reload>, api: Arc<Control>) -> Result<(), Failure> {
        detach("service", move || {
            for signal in self.0.forever() {
                if signal == SIGUSR1 {
                    print_stderr(&status::lines(&api.status()));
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
