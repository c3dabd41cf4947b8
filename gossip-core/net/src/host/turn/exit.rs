//! The leave of the nodes that still run when the process exits.
//!
//! The C library calls the hook when `main` returns, and from `process::exit` on any thread. A guard
//! in thread-local storage would cover only the exits of one thread.

use std::sync::mpsc;
use std::sync::{Arc, Once};
use std::thread;
use std::time::{Duration, Instant};

use gossip_core::logging::log;

use super::last_turns::{Departure, LastTurns, leave_together};
use super::slot::Slot;
use crate::host::owner::{DROP_TIMEOUT, FLUSH_TIMEOUT};
use crate::host::park::block_on;
use crate::host::threads::{Pumping, hold_others_during};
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
    for slot in slots.extract_if(.., |it| it.host.is_locked_by_this_thread()) {
        let logger = logging::queued_logger(slot.host.identity.name.as_str());
        log!(
            warn,
            logger,
            "join",
            "exiting inside `read`, so pending writes are lost; return from it first"
        );
    }
    if !slots.is_empty() {
        hold_others_during(|| end_nodes(slots));
    }
    logging::flush(FLUSH_TIMEOUT);
}

/// Ends each node on a thread of its own, so that one that is stuck delays no other. The exiting
/// thread has also lost its local storage, which wakers and transports may need.
fn end_nodes(slots: Vec<Arc<Slot>>) {
    let began = Instant::now();
    let mut nodes = Vec::new();
    for slot in slots {
        let (sender, progress) = mpsc::channel();
        let thread = thread::Builder::new().name("gossip-exit".to_owned());
        // Without a thread, the sender is dropped and the node crashes.
        let _ = thread.spawn(move || end_node(&slot, || _ = sender.send(())));
        nodes.push(progress);
    }
    let leave_timeout = DROP_TIMEOUT.saturating_add(FLUSH_TIMEOUT);
    let time_left = |timeout: Duration| timeout.saturating_sub(began.elapsed());
    nodes.retain(|progress| progress.recv_timeout(time_left(leave_timeout)).is_ok());
    for progress in nodes {
        // It returns when the thread drops the sender.
        let _ = progress.recv_timeout(time_left(CLOSE_TIMEOUT));
    }
}

/// Makes a node leave, calls `on_left`, and closes its store.
fn end_node(slot: &Slot, on_left: impl Fn()) {
    let _pumping = Pumping::begin();
    let mut state = slot.host.lock();
    // A node that was shut down has crashed, and nothing waits for it.
    if !state.is_running() && state.patience.is_none() {
        return;
    }
    // The handles that remain get a clean end.
    state.has_owner = false;
    drop(state);
    let Some(mut pump) = slot.take() else {
        // Another thread has taken the pump, as when a runtime ends in the background.
        on_left();
        let _ = block_on(CLOSE_TIMEOUT, slot.host.ended());
        return;
    };
    pump.transport.detach_from_reactor();
    let mut node = Departure::new(pump, LastTurns::AwaitConfirmation);
    leave_together(std::slice::from_mut(&mut node));
    on_left();
    node.finish();
}
