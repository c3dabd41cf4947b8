//! The leave of the nodes that still run when the process exits.
//!
//! The C library calls the hook when `main` returns, and from `process::exit` on any thread. A guard
//! in thread-local storage would cover only the exits of one thread.

use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Once};
use std::thread;
use std::time::Duration;

use super::last_turns::{Departure, LastTurns, leave_together};
use super::slot::Slot;
use crate::host::owner::{DROP_TIMEOUT, FLUSH_TIMEOUT};
use crate::host::park::block_on;
use crate::logging;

/// How long the exit waits for the stores to close. A disk that hangs must not keep the process.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes a node leave when the process exits.
pub(super) fn leave_at_exit(slot: &Arc<Slot>) {
    static HOOK: Once = Once::new();
    // This fails only without memory.
    HOOK.call_once(|| _ = shutdown_hooks::add_shutdown_hook(on_exit));
    slot.register();
}

extern "C" fn on_exit() {
    let mut slots = Slot::registered();
    // This thread will never release a lock that it holds.
    slots.retain(|it| !it.host.is_locked_by_this_thread());
    if !slots.is_empty() {
        // This thread has lost its local storage, which wakers and transports may need. Another
        // thread also lets it give up on a node that is stuck.
        let (sender, progress) = mpsc::channel();
        let thread = thread::Builder::new().name("gossip-exit".to_owned());
        let spawned = thread.spawn(move || end_nodes(slots, &sender));
        let leave_timeout = DROP_TIMEOUT.saturating_add(FLUSH_TIMEOUT);
        if spawned.is_ok() && progress.recv_timeout(leave_timeout).is_ok() {
            // It returns when the thread drops the sender.
            let _ = progress.recv_timeout(CLOSE_TIMEOUT);
        }
    }
    logging::flush(FLUSH_TIMEOUT);
}

/// Makes the nodes leave, sends `has_left`, and closes their stores.
fn end_nodes(mut slots: Vec<Arc<Slot>>, has_left: &Sender<()>) {
    // A node that was shut down has crashed, and nothing waits for it.
    slots.retain(|slot| {
        let state = slot.host.lock();
        state.is_running() || state.patience.is_some()
    });
    let mut nodes = Vec::new();
    for mut pump in slots.iter().filter_map(|slot| slot.take()) {
        // The handles that remain get a clean end.
        pump.driver.host.lock().has_owner = false;
        pump.transport.detach_from_reactor();
        nodes.push(Departure::new(pump, LastTurns::AwaitConfirmation));
    }
    leave_together(&mut nodes);
    let _ = has_left.send(());
    nodes.into_iter().for_each(Departure::finish);
    // Other threads have taken the remaining pumps, as when a runtime ends in the background.
    for slot in &slots {
        let _ = block_on(CLOSE_TIMEOUT, slot.host.ended());
    }
}
