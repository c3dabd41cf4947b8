//! Measurements of the simulator run itself.

use core::time::Duration;
use std::time::Instant;

use memchr::memmem::Finder;

/// Measures the real time spent in nodes, as opposed to the simulator.
#[derive(Debug, Default)]
pub struct Meter {
    metering: Metering,
    core: Duration,
}

/// Whether real time is measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Metering {
    /// Disabled.
    #[default]
    Off,
    /// Enabled, at a cost of a few per cent.
    On,
}

impl Meter {
    /// Enables or disables the measurement.
    pub const fn set(&mut self, metering: Metering) {
        self.metering = metering;
    }

    /// The time spent in nodes so far.
    #[must_use]
    pub const fn core(&self) -> Duration {
        self.core
    }

    pub(crate) fn start(&self) -> Option<Instant> {
        match self.metering {
            Metering::Off => None,
            Metering::On => Some(Instant::now()),
        }
    }

    pub(crate) fn stop(&mut self, started: Option<Instant>) {
        if let Some(started) = started {
            self.core = self.core.saturating_add(started.elapsed());
        }
    }
}

/// Counts the datagrams that carry certain bytes.
#[derive(Debug, Default)]
pub(crate) struct Marker {
    finder: Option<Finder<'static>>,
    datagrams: u64,
}

impl Marker {
    /// Changes the pattern, without resetting the count.
    pub(crate) fn set_pattern(&mut self, bytes: &[u8]) {
        self.finder = Some(Finder::new(bytes).into_owned());
    }

    /// Counts a datagram if it contains the pattern, and returns whether it does.
    pub(crate) fn scan(&mut self, datagram: &[u8]) -> bool {
        let finder = self.finder.as_ref();
        let is_marked = finder.is_some_and(|finder| finder.find(datagram).is_some());
        self.datagrams = self.datagrams.saturating_add(u64::from(is_marked));
        is_marked
    }

    #[cfg(feature = "tools")]
    pub(crate) const fn datagrams(&self) -> u64 {
        self.datagrams
    }
}
