//! The resource usage of this process, read from `/proc` and so available only on Linux.

use core::time::Duration;
use std::fs;

/// The helper thread of `async-io`. After each event it wakes up to ten times as it backs off, which
/// depends on scheduling and not on the adapter. It runs no task, so an adapter that polls still
/// wakes another thread.
const BACKOFF_THREAD: &str = "async-io";

/// The cumulative resource usage of this process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    /// CPU time.
    pub(super) cpu: Duration,
    /// Voluntary context switches, summed over all threads except [`BACKOFF_THREAD`].
    pub(super) wake_ups: u64,
}

impl Cost {
    /// The usage so far, or `None` if the system does not report it.
    pub(super) fn now() -> Option<Self> {
        let mut cost = Self {
            cpu: Duration::ZERO,
            wake_ups: 0,
        };
        for thread in fs::read_dir("/proc/self/task").ok()? {
            // Skip a thread that has just exited.
            let Some((cpu, wake_ups)) = thread.ok().and_then(|t| of_thread(&t.path())) else {
                continue;
            };
            cost.cpu = cost.cpu.saturating_add(cpu);
            cost.wake_ups = cost.wake_ups.saturating_add(wake_ups);
        }
        Some(cost)
    }

    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(earlier.cpu),
            wake_ups: self.wake_ups.saturating_sub(earlier.wake_ups),
        }
    }
}

fn of_thread(task: &std::path::Path) -> Option<(Duration, u64)> {
    let times = fs::read_to_string(task.join("schedstat")).ok()?;
    let nanos = times.split_whitespace().next()?.parse().ok()?;
    let status = fs::read_to_string(task.join("status")).ok()?;
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    let waits = match field("Name:")?.trim() {
        BACKOFF_THREAD => 0,
        _ => field("voluntary_ctxt_switches:")?.trim().parse().ok()?,
    };
    Some((Duration::from_nanos(nanos), waits))
}

/// The resident memory of this process in bytes, or `None` if the system does not report it.
pub(super) fn resident() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes.saturating_mul(1024))
}
