//! Notifications for a service manager such as systemd: startup, status and the watchdog.
//!
//! `READY=1` means that the agent is running. It does not wait for the cluster, so that a missing
//! seed cannot fail the unit or block the boot. `STATUS=` carries the node's readiness.

use std::ffi::OsString;
use std::time::Duration;
use std::{env, process, thread};

use gossip_mio::Handle;

use crate::control::health::hangs;
use crate::output::report::print_diagnostic;
use crate::platform::system::notify;

/// The time between status checks.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(1);

/// How long opening the store may take, as in the startup probe of the Kubernetes manifest.
const STORE_OPEN_TIMEOUT: Duration = Duration::from_mins(10);

fn notify_socket() -> Option<OsString> {
    env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
}

/// Asks for the time to open a store. By default systemd kills a service that has not started
/// within 90 s, and every restart would then be killed too.
pub(crate) fn extend_start_timeout() {
    if let Some(socket) = notify_socket() {
        let state = format!("EXTEND_TIMEOUT_USEC={}", STORE_OPEN_TIMEOUT.as_micros());
        // `spawn_notifier` reports a socket that does not work.
        let _ = notify(&socket, &state);
    }
}

/// Reports startup, then starts a thread for updates. Does nothing without `NOTIFY_SOCKET`.
pub(crate) fn spawn_notifier(handle: Handle, interval: Duration) {
    let Some(socket) = notify_socket() else {
        return;
    };
    if let Err(error) = notify(&socket, "READY=1") {
        let socket = socket.display();
        let warning = format!("cannot notify the service manager at {socket}: {error}");
        print_diagnostic("warning", &format!("{warning}; check NOTIFY_SOCKET"));
    }
    let watchdog = watchdog_timeout();
    let pause = watchdog.map_or(NOTIFY_INTERVAL, |limit| NOTIFY_INTERVAL.min(limit / 3));
    let notify_loop = move || {
        let mut last_status = String::new();
        loop {
            let status = status(&handle);
            if status != last_status {
                let _ = notify(&socket, &format!("STATUS={status}"));
                last_status = status;
            }
            if watchdog.is_some() && !hangs(handle.last_turn(), interval) {
                let _ = notify(&socket, "WATCHDOG=1");
            }
            thread::sleep(pause);
        }
    };
    // If spawning fails, the watchdog, if enabled, restarts the agent.
    let _ = thread::Builder::new()
        .name("notify".to_owned())
        .spawn(notify_loop);
}

/// The time without a keepalive after which systemd restarts this process.
fn watchdog_timeout() -> Option<Duration> {
    let number = |name| env::var(name).ok()?.parse::<u64>().ok();
    let is_watched = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(process::id()));
    let micros = number("WATCHDOG_USEC").filter(|&micros| is_watched && micros > 0);
    micros.map(Duration::from_micros)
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
