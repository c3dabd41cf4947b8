//! The leave of a node whose last handle or whose event loop is dropped.
//!
//! The process may exit right after the drop, and the runtime may be gone already. So the thread
//! that drops the node runs its last turns, and polls the transport instead of waiting for a waker.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};
use std::{io, thread};

use gossip_core::hosting::{HostedLifecycle, Patience};

use super::driver::Next;
use super::pump::Pump;
use crate::host::owner::{DROP_TIMEOUT, FLUSH_TIMEOUT, HAND_OVER_TIMEOUT};
use crate::host::park::block_on;
use crate::host::state::{Host, State};

/// How long a node that is dropped right after its start waits for a seed to take its writes.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause between two turns that found no work.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

std::thread_local! {
    /// Whether this thread is inside a pump, where a waker or a transport may drop a handle.
    static IS_PUMPING: Cell<bool> = const { Cell::new(false) };
}

/// Sets [`IS_PUMPING`] while it lives. Holds the previous value.
struct Pumping(bool);

impl Pumping {
    fn begin() -> Self {
        Self(IS_PUMPING.replace(true))
    }
}

impl Drop for Pumping {
    fn drop(&mut self) {
        IS_PUMPING.set(self.0);
    }
}

/// Whether a node's clock advances while a thread blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// The clock is the system's.
    Real,
    /// The clock is the application's, and may stand still.
    Virtual,
}

/// What the last turns of a dropped node do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastTurns {
    SendOnly,
    AwaitConfirmation,
}

/// Holds the pump until the node ends. It is poisoned if a turn has panicked.
type Slot = Mutex<Option<Pump>>;

fn lock(slot: &Slot) -> MutexGuard<'_, Option<Pump>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A [`Pump`] that makes its node leave when it is dropped, and that a [`Takeover`] can take.
#[derive(Debug)]
pub(crate) struct SharedPump {
    slot: Arc<Slot>,
    host: Host,
    timing: Timing,
}

impl SharedPump {
    /// Wraps a pump that has not run yet.
    #[must_use]
    pub(crate) fn new(pump: Pump, timing: Timing) -> Self {
        Self {
            host: pump.driver.host.clone(),
            slot: Arc::new(Mutex::new(Some(pump))),
            timing,
        }
    }

    /// A guard for the handles of a node whose event loop is not dropped at the end of the process.
    /// It must be dropped after the last [`Owner`](crate::host::owner::Owner).
    #[must_use]
    pub(crate) fn takeover(&self) -> Takeover {
        Takeover {
            slot: Arc::downgrade(&self.slot),
            host: self.host.clone(),
        }
    }

    /// As [`Pump::turn`]. After a takeover, it returns [`Next::Exit`].
    ///
    /// # Errors
    /// As [`Pump::turn`].
    pub(crate) fn turn(&mut self, cx: &mut Context<'_>) -> io::Result<Next> {
        let _pumping = Pumping::begin();
        match &mut *lock(&self.slot) {
            Some(pump) => pump.turn(cx),
            None => Ok(Next::Exit),
        }
    }

    /// As [`Pump::has_store`].
    #[must_use]
    pub(crate) fn has_store(&self) -> bool {
        lock(&self.slot).as_ref().is_some_and(Pump::has_store)
    }

    /// As [`Pump::finish`].
    pub(crate) fn finish(self, outcome: io::Result<()>) {
        let _pumping = Pumping::begin();
        let pump = lock(&self.slot).take();
        if let Some(pump) = pump {
            pump.finish(outcome);
        }
    }
}

impl Drop for SharedPump {
    fn drop(&mut self) {
        let pump = lock(&self.slot).take();
        // After a panic in a turn, dropping the pump stops the node as in a crash.
        let Some(mut pump) = pump.filter(|_| !self.slot.is_poisoned()) else {
            return;
        };
        // A custom transport may depend on the runtime that is ending.
        if self.timing == Timing::Real && pump.transport.detach_from_reactor() {
            depart(pump, LastTurns::AwaitConfirmation);
        } else {
            depart(pump, LastTurns::SendOnly);
        }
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
        if IS_PUMPING.get() {
            return;
        }
        // A node that was shut down has crashed, and nothing waits for it.
        let Some(patience) = self.host.lock().patience else {
            return;
        };
        let slot = self.slot.upgrade();
        // A graceful leave stays with the event loop, because it may go on after this drop. So does
        // a poisoned pump, whose panic the loop reports.
        let pump = match (&slot, patience) {
            (Some(slot), Patience::Until(_)) => slot.lock().ok().and_then(|mut it| it.take()),
            _ => None,
        };
        if let Some(mut pump) = pump {
            pump.transport.detach_from_reactor();
            return depart(pump, LastTurns::AwaitConfirmation);
        }
        // No handle remains to receive the outcome.
        let _ = block_on(DROP_TIMEOUT, self.host.ended());
        let is_closing = slot.is_none_or(|slot| lock(&slot).is_none());
        if is_closing {
            // Another thread has taken the pump, and saves the store however slow the disk is.
            let _ = block_on(Duration::MAX, self.host.ended());
        }
    }
}

/// Makes the node leave, and ends it.
fn depart(mut pump: Pump, turns: LastTurns) {
    let _pumping = Pumping::begin();
    // This runs in a destructor, where a panic of a custom transport could abort the process.
    let outcome = catch_unwind(AssertUnwindSafe(|| run_last_turns(&mut pump, turns)));
    match outcome {
        Ok(Ok(())) if pump.driver.host.lock().has_owner => {
            pump.finish(Err(io::Error::other("the node's event loop was dropped")));
        }
        Ok(outcome) => pump.finish(outcome),
        Err(_) => drop(pump),
    }
}

fn run_last_turns(pump: &mut Pump, turns: LastTurns) -> io::Result<()> {
    let timeout = match turns {
        LastTurns::SendOnly => Duration::ZERO,
        LastTurns::AwaitConfirmation => HAND_OVER_TIMEOUT,
    };
    pump.driver.host.lock().leave_within(timeout);
    pump.is_receiving = turns == LastTurns::AwaitConfirmation;
    let cx = &mut Context::from_waker(Waker::noop());
    let began = Instant::now();
    let mut limit = DROP_TIMEOUT;
    while let Next::Wait(wait) = pump.turn(cx)? {
        let elapsed = began.elapsed();
        if pump.is_flushing() {
            limit = limit.min(elapsed.saturating_add(FLUSH_TIMEOUT));
        }
        let is_idle = wait != Some(Duration::ZERO);
        if elapsed >= limit || (is_idle && turns == LastTurns::SendOnly) {
            break;
        }
        if is_idle {
            thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

impl State {
    /// Begins a short leave, or limits the one in progress to `timeout` from now.
    pub(crate) fn leave_within(&mut self, timeout: Duration) {
        if !self.is_running() {
            return;
        }
        let now = self.now();
        let timeout = match self.node.has_staying_peer() {
            true => timeout,
            false => timeout.min(FIRST_CONTACT_TIMEOUT),
        };
        let deadline = match self.patience {
            Some(Patience::Until(earlier)) => earlier.min(now + timeout),
            Some(Patience::Graceful) | None => now + timeout,
        };
        self.patience = Some(Patience::Until(deadline));
        self.node.leave_at_once(now);
        self.request_turn();
    }

    /// Advances the leave of a dropped node. Returns when it needs the next turn.
    pub(crate) fn hurry_leave(&mut self) -> Option<gossip_core::Instant> {
        let patience = self.patience.filter(|_| self.is_running())?;
        let now = self.now();
        if self.node.hurry_leave(now, patience) {
            return Some(now);
        }
        match patience {
            Patience::Until(deadline) => Some(deadline),
            Patience::Graceful => None,
        }
    }
}
