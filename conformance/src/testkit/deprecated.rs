//! Earlier names of methods.

use gossip_core::Event;

use super::{Cluster, Loopback, RecordedEvent};

impl Cluster {
    /// The same as [`heal`](Self::heal).
    #[deprecated(note = "use `heal`")]
    pub fn mend(&mut self) {
        self.heal();
    }

    /// The same as [`is_converged`](Self::is_converged).
    #[must_use]
    #[deprecated(note = "use `is_converged`")]
    pub fn is_at_rest(&self) -> bool {
        self.is_converged()
    }

    /// The same as [`assert_converged`](Self::assert_converged).
    #[track_caller]
    #[deprecated(note = "use `assert_converged`")]
    pub fn assert_at_rest(&self) {
        self.assert_converged();
    }

    /// The same as [`events`](Self::events).
    #[must_use]
    #[deprecated(note = "use `events`")]
    pub fn told(&self) -> &[RecordedEvent] {
        self.events()
    }

    /// The same as [`take_events`](Self::take_events).
    #[deprecated(note = "use `take_events`")]
    pub fn take_told(&mut self) -> Vec<RecordedEvent> {
        self.take_events()
    }

    /// The same as [`count_events`](Self::count_events).
    #[must_use]
    #[deprecated(note = "use `count_events`")]
    pub fn count_told(&self, wanted: impl Fn(&Event) -> bool) -> usize {
        self.count_events(wanted)
    }

    /// The same as [`has_emitted`](Self::has_emitted).
    #[must_use]
    #[deprecated(note = "use `has_emitted`")]
    pub fn tells(&self, by: usize, wanted: impl Fn(&Event) -> bool) -> bool {
        self.has_emitted(by, wanted)
    }
}

impl Loopback {
    /// The same as [`recording`](Self::recording).
    #[must_use]
    #[deprecated(note = "use `recording`")]
    pub const fn keeping(self) -> Self {
        self.recording()
    }

    /// The same as [`is_converged`](Self::is_converged).
    #[must_use]
    #[deprecated(note = "use `is_converged`")]
    pub fn is_well(&self) -> bool {
        self.is_converged()
    }

    /// The same as [`count_events`](Self::count_events).
    #[must_use]
    #[deprecated(note = "use `count_events`")]
    pub fn count_told(&self, wanted: impl Fn(&Event) -> bool) -> usize {
        self.count_events(wanted)
    }
}
