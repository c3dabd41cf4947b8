//! Where a node's pump is kept, so that another thread can take it, and the list of these slots.

use std::process;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use super::pump::Pump;
use crate::host::state::Host;

/// The slots of the nodes that run in real time.
static SLOTS: Mutex<Vec<Weak<Slot>>> = Mutex::new(Vec::new());

/// Holds a pump until its node ends. Whoever takes the pump keeps the slot until then.
#[derive(Debug)]
pub(super) struct Slot {
    /// It is poisoned if a turn has panicked.
    pump: Mutex<Option<Pump>>,
    pub(super) host: Host,
    /// Identifies the runtime, if only its end drops the node's event loop.
    pub(super) runtime: OnceLock<String>,
    /// The child of a fork has a copy of the slot, and must not act for its parent's node.
    process: u32,
}

impl Slot {
    pub(super) fn new(pump: Pump) -> Arc<Self> {
        Arc::new(Self {
            host: pump.driver.host.clone(),
            pump: Mutex::new(Some(pump)),
            runtime: OnceLock::new(),
            process: process::id(),
        })
    }

    /// Adds the slot to those of [`registered`](Self::registered).
    pub(super) fn register(self: &Arc<Self>) {
        let mut slots = SLOTS.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|it| it.strong_count() > 0);
        slots.push(Arc::downgrade(self));
    }

    /// The registered slots of this process that are still in use.
    pub(super) fn registered() -> Vec<Arc<Self>> {
        let slots = SLOTS.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let slots = slots.iter().filter_map(Weak::upgrade);
        slots.filter(|it| it.process == process::id()).collect()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Pump>> {
        self.pump.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the pump, unless a turn has panicked. The event loop reports that.
    pub(super) fn take(&self) -> Option<Pump> {
        self.pump.lock().ok()?.take()
    }
}
