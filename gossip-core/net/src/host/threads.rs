//! Whether the current thread may be made to wait for a node that leaves, and the wait at an exit.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

/// How long threads stay held after the nodes have ended. The process is normally gone by then,
/// unless another exit handler waits for one of them.
const EXIT_TIME: Duration = Duration::from_secs(1);

static IS_EXITING: AtomicBool = AtomicBool::new(false);
static NODES_ENDED: OnceLock<()> = OnceLock::new();

std::thread_local! {
    static IS_CRITICAL: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread as inside a pump or a view, where the application may use or drop a handle. It
/// holds a lock that a leave may need, so it must not wait for one. Holds the previous mark.
pub(crate) struct Critical(bool);

impl Critical {
    pub(crate) fn begin() -> Self {
        Self(IS_CRITICAL.replace(true))
    }

    pub(crate) fn is_active() -> bool {
        IS_CRITICAL.get()
    }
}

impl Drop for Critical {
    fn drop(&mut self) {
        IS_CRITICAL.set(self.0);
    }
}

/// Whether this thread may wait while the nodes of a runtime leave. Their peers may need the threads
/// of another runtime.
pub(crate) fn may_await_departure() -> bool {
    #[cfg(feature = "tokio")]
    if tokio::runtime::Handle::try_current().is_ok() {
        return false;
    }
    !Critical::is_active()
}

/// Runs `end_nodes` on the exiting thread, while the application's other threads are held.
///
/// The exit is about to kill those threads. Until then they would see their node stop, and might
/// panic or abort the process.
pub(crate) fn hold_others_during(end_nodes: impl FnOnce()) {
    // Later exit handlers on this thread must not be held either.
    IS_CRITICAL.set(true);
    IS_EXITING.store(true, SeqCst);
    end_nodes();
    NODES_ENDED.get_or_init(|| ());
}

/// Whether this thread must call [`await_exit`] before it uses a node.
pub(crate) fn is_held() -> bool {
    IS_EXITING.load(SeqCst) && !Critical::is_active()
}

/// Blocks until the process should have ended.
#[cold]
pub(crate) fn await_exit() {
    NODES_ENDED.wait();
    thread::sleep(EXIT_TIME);
    IS_EXITING.store(false, SeqCst);
}
