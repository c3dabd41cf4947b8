//! Console events. Ctrl-C and Ctrl-Break count as [`Signal::Stop`].
//!
//! Closing the console leaves no time for a hand-over: the handler of `ctrlc` returns at once, and
//! Windows then ends the process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::{io, process};

use crate::platform::types::Signal;

pub(crate) struct Signals(mpsc::Receiver<()>);

impl Signals {
    pub(crate) fn new(signals: &[Signal]) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel();
        if signals.contains(&Signal::Stop) {
            let forward = move || sender.send(()).unwrap_or_default();
            ctrlc::set_handler(forward).map_err(io::Error::other)?;
        }
        Ok(Self(receiver))
    }

    pub(crate) fn forever(&mut self) -> impl Iterator<Item = ()> {
        self.0.iter()
    }
}

/// A console sends no SIGHUP.
pub(crate) const fn is_hangup_ignored() -> Option<bool> {
    None
}

pub(crate) fn interrupt_flag() -> io::Result<Arc<AtomicBool>> {
    let flag = Arc::new(AtomicBool::new(false));
    let is_set = Arc::clone(&flag);
    let handler = move || {
        if is_set.swap(true, Ordering::Relaxed) {
            process::exit(130);
        }
    };
    ctrlc::set_handler(handler).map_err(io::Error::other)?;
    Ok(flag)
}
