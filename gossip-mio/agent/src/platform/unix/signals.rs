//! Signal handlers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::{fs, io};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use signal_hook::{flag, iterator};

use crate::platform::types::Signal;

/// A queue of received signals. A process may listen for [`Signal::Stop`] only once.
pub(crate) struct Signals(iterator::Signals);

impl Signals {
    pub(crate) fn new(signals: &[Signal]) -> io::Result<Self> {
        let numbers = signals.iter().flat_map(|signal| match signal {
            Signal::Stop => [SIGINT, SIGTERM].as_slice(),
            Signal::Hangup => &[SIGHUP],
            Signal::Status => &[SIGUSR1],
        });
        iterator::Signals::new(numbers).map(Self)
    }

    /// Waits for each signal. It ends only if the system has none of them.
    pub(crate) fn forever(&mut self) -> impl Iterator<Item = ()> {
        self.0.forever().map(drop)
    }
}

/// Whether the process ignores SIGHUP, as it does under `nohup`. `None` without the `/proc` of
/// Linux, because `sigaction` needs `unsafe` code.
pub(crate) fn is_hangup_ignored() -> Option<bool> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(mask & (1 << (SIGHUP - 1)) != 0)
}

/// A flag that the first [`Signal::Stop`] sets. The second exits immediately.
pub(crate) fn interrupt_flag() -> io::Result<Arc<AtomicBool>> {
    let is_set = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(signal, 130, Arc::clone(&is_set))?;
        flag::register(signal, Arc::clone(&is_set))?;
    }
    Ok(is_set)
}
