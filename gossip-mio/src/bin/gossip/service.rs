//! systemd notifications: readiness, cluster status and the watchdog.

use std::env;
use std::thread;
use std::time::Duration;

use gossip_mio::Handle;
use sd_notify::NotifyState;
use serde_json::json;

use crate::control::health::hangs;

/// The interval between status updates.
const AGAIN: Duration = Duration::from_secs(5);

/// Reports readiness, then starts a thread for updates. Does nothing without `NOTIFY_SOCKET`.
pub(crate) fn tell(handle: Handle, interval: Duration) {
    if env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    // systemd restarts the agent if no keepalive arrives within this time.
    let watchdog = sd_notify::watchdog_enabled();
    let pause = watchdog.map_or(AGAIN, |limit| AGAIN.min(limit / 3));
    let tells = move || {
        let mut told = String::new();
        loop {
            let status = status(&handle);
            if status != told {
                let _ = sd_notify::notify(&[NotifyState::Status(&status)]);
                told = status;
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
        .spawn(tells);
}

/// A one-line summary of the cluster.
fn status(handle: &Handle) -> String {
    let (standing, metrics) = handle.read(|node| (node.standing(), node.metrics()));
    let standing = json!(standing);
    let standing = standing.as_str().unwrap_or_default();
    format!(
        "{standing}; members: {} live, {} down",
        metrics.live, metrics.down
    )
}
