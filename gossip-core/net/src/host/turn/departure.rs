//! The leave of a node whose last handle or whose event loop is dropped.

use std::io;
use std::sync::{Arc, Weak};
use std::task::Context;
use std::time::Duration;

use gossip_core::hosting::Patience;

use super::driver::Next;
use super::exit::leave_at_exit;
use super::last_turns::{Departure, LastTurns, depart};
use super::pump::Pump;
use super::slot::Slot;
use crate::host::owner::DROP_TIMEOUT;
use crate::host::park::block_on;
use crate::host::state::Host;
use crate::host::threads::Pumping;

/// Whether a node's clock advances while a thread blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// The clock is the system's.
    Real,
    /// The clock is the application's, and may stand still.
    Virtual,
}

/// A [`Pump`] that makes its node leave when it is dropped, and that a [`Takeover`] can take.
#[derive(Debug)]
pub(crate) struct SharedPump {
    slot: Arc<Slot>,
    timing: Timing,
}

impl SharedPump {
    /// Wraps a pump that has not run yet.
    #[must_use]
    pub(crate) fn new(pump: Pump, timing: Timing) -> Self {
        let slot = Slot::new(pump);
        if timing == Timing::Real {
            leave_at_exit(&slot);
        }
        Self { slot, timing }
    }

    /// Declares that only the end of this runtime drops the pump. Its nodes then leave together.
    #[cfg(feature = "tokio")]
    pub(crate) fn set_runtime(&self, id: String) {
        self.slot.runtime.get_or_init(|| id);
    }

    /// A guard for the handles of a node whose event loop is not dropped at the end of the process.
    /// It must be dropped after the last [`Owner`](crate::host::owner::Owner).
    #[must_use]
    pub(crate) fn takeover(&self) -> Takeover {
        Takeover {
            slot: Arc::downgrade(&self.slot),
            host: self.slot.host.clone(),
        }
    }

    /// As [`Pump::turn`]. After a takeover, it returns [`Next::Exit`].
    ///
    /// # Errors
    /// As [`Pump::turn`].
    pub(crate) fn turn(&mut self, cx: &mut Context<'_>) -> io::Result<Next> {
        let _pumping = Pumping::begin();
        match &mut *self.slot.lock() {
            Some(pump) => pump.turn(cx),
            None => Ok(Next::Exit),
        }
    }

    /// As [`Pump::has_store`].
    #[must_use]
    pub(crate) fn has_store(&self) -> bool {
        self.slot.lock().as_ref().is_some_and(Pump::has_store)
    }

    /// As [`Pump::finish`].
    pub(crate) fn finish(self, outcome: io::Result<()>) {
        let _pumping = Pumping::begin();
        let pump = self.slot.lock().take();
        if let Some(pump) = pump {
            pump.finish(outcome);
        }
    }

    /// The slots of the nodes whose runtime is ending with this one.
    fn slots_of_runtime(&self) -> Vec<Arc<Slot>> {
        let runtime = self.slot.runtime.get();
        // Inside a pump, this thread may hold the lock of one of them.
        if runtime.is_none() || self.timing == Timing::Virtual || Pumping::is_active() {
            return Vec::new();
        }
        let mut slots = Slot::registered();
        slots.retain(|it| it.runtime.get() == runtime);
        slots
    }
}

impl Drop for SharedPump {
    fn drop(&mut self) {
        let Some(pump) = self.slot.take() else {
            // After a panic in a turn, dropping the pump stops the node as in a crash.
            let pump = self.slot.lock().take();
            return drop(pump);
        };
        let others = self.slots_of_runtime();
        let mut nodes = Vec::new();
        for mut pump in std::iter::once(pump).chain(others.iter().filter_map(|it| it.take())) {
            // A custom transport may depend on the runtime that is ending.
            let turns = if self.timing == Timing::Real && pump.transport.detach_from_reactor() {
                LastTurns::AwaitConfirmation
            } else {
                LastTurns::SendOnly
            };
            nodes.push(Departure::new(pump, turns));
        }
        depart(nodes);
    }
}

/// Completes the leave of a node without owners when it is dropped. See [`SharedPump::takeover`].
///
/// It runs the turns itself, because the event loop may need the thread that drops it.
#[derive(Debug)]
pub(crate) struct Takeover {
    slot: Weak<Slot>,
    host: Host,
}

impl Drop for Takeover {
    fn drop(&mut self) {
        if Pumping::is_active() {
            return;
        }
        // A node that was shut down has crashed, and nothing waits for it.
        let Some(patience) = self.host.lock().patience else {
            return;
        };
        let slot = self.slot.upgrade();
        // A graceful leave stays with the event loop, because it may go on after this drop.
        let pump = match (&slot, patience) {
            (Some(slot), Patience::Until(_)) => slot.take(),
            _ => None,
        };
        if let Some(mut pump) = pump {
            pump.transport.detach_from_reactor();
            return depart(vec![Departure::new(pump, LastTurns::AwaitConfirmation)]);
        }
        let last_turn = self.host.lock().last_turn;
        // No handle remains to receive the outcome.
        let _ = block_on(DROP_TIMEOUT, self.host.ended());
        let mut state = self.host.lock();
        // This thread may be the one that runs the event loop.
        state.has_awaited_leave = state.last_turn > last_turn;
        drop(state);
        let is_closing = slot.is_none_or(|slot| slot.lock().is_none());
        if is_closing {
            // Another thread has taken the pump, and saves the store however slow the disk is.
            let _ = block_on(Duration::MAX, self.host.ended());
        }
    }
}
