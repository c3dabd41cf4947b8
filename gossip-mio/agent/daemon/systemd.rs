//! Notifications for a service manager such as systemd: startup, status and the watchdog.
//!
//! `READY=1` means that the agent is running. It does not wait for the cluster, so that a missing
//! seed cannot fail the unit or block the boot. `STATUS=` carries the node's readiness.

use std::time::Duration;
use std::{env, thread};

use gossip_mio::Handle;
use sd_notify::NotifyState;

use crate::control::health::hangs;

/// The time between status checks.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(1);

/// Reports startup, then starts a thread for updates. Does nothing without `NOTIFY_SOCKET`.
pub(crate) fn spawn_notifier(handle: Handle, interval: Duration) {
    if env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    // systemd restarts the agent if no keepalive arrives within this time.
    let watchdog = sd_notify::watchdog_enabled();
    let pause = watchdog.map_or(NOTIFY_INTERVAL, |limit| NOTIFY_INTERVAL.min(limit / 3));
    let notify_loop = move || {
        let mut last_status = String::new();
        loop {
            let status = status(&handle);
            if status != last_status {
                let _ = sd_notify::notify(&[NotifyState::Status(&status)]);
                last_status = status;
            }
            if watchdog.is_some() && !hangs(handle.last_turn(), interval) {
                let _ = sd_notify::notify(&[NotifyState::Watchdog]);
            }
            thread::sleep(pause);
        }
    };
    // If spawning fails, the watchdog, if enabled, restarts the agent.
    let _ = thread::Builder::new()
        .name("notify".to_owned())
        .spawn(notify_loop);
}

/// A one-line summary of the cluster.
fn status(handle: &Handle) -> String {
    let (readiness, metrics) = handle.read(|node| (node.readiness(), node.metrics()));
    let prefix = if readiness.is_ready() {
        ""
    } else {
        "not ready: "
    };
    format!(
        "{prefix}{readiness}; members: {} live, {} down",
        metrics.live, metrics.down
    )
}
