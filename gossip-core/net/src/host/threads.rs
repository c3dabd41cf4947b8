//! What the current thread may do with a node: whether it runs a pump, and whether it must wait
//! because the process is exiting.

use std::cell::{Cell, RefCell};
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
    static IS_PUMPING: Cell<bool> = const { Cell::new(false) };
    static IS_IN_VIEW: Cell<bool> = const { Cell::new(false) };
    static DEFERRED: RefCell<Vec<Box<dyn FnOnce()>>> = const { RefCell::new(Vec::new()) };
}

/// Marks this thread as inside a pump, where a waker or a transport may use or drop a handle. Holds
/// the previous mark.
pub(crate) struct Pumping(bool);

impl Pumping {
    pub(crate) fn begin() -> Self {
        Self(IS_PUMPING.replace(true))
    }

    pub(crate) fn is_active() -> bool {
        IS_PUMPING.get()
    }
}

impl Drop for Pumping {
    fn drop(&mut self) {
        IS_PUMPING.set(self.0);
    }
}

/// Runs a view, which must not unwind. An exit does not hold the thread meanwhile, because it has
/// the lock of a node that must leave.
pub(crate) fn in_view<R>(view: impl FnOnce() -> R) -> R {
    let was_in_view = IS_IN_VIEW.replace(true);
    let result = view();
    IS_IN_VIEW.set(was_in_view);
    result
}

/// Keeps an action until the current view has ended. A thread that is ending discards it.
pub(crate) fn defer(action: impl FnOnce() + 'static) {
    let _ = DEFERRED.try_with(|it| it.borrow_mut().push(Box::new(action)));
}

pub(crate) fn run_deferred() {
    for action in DEFERRED.try_with(RefCell::take).unwrap_or_default() {
        action();
    }
}

/// Runs `end_nodes` on the exiting thread, while the application's other threads are held.
///
/// The exit is about to kill those threads. Until then they would see their node stop, and might
/// panic or abort the process.
pub(crate) fn hold_others_during(end_nodes: impl FnOnce()) {
    // Later exit handlers on this thread must not be held either.
    IS_PUMPING.set(true);
    IS_EXITING.store(true, SeqCst);
    end_nodes();
    NODES_ENDED.get_or_init(|| ());
}

/// Whether this thread must call [`await_exit`] before it uses a node.
pub(crate) fn is_held() -> bool {
    IS_EXITING.load(SeqCst) && !Pumping::is_active() && !IS_IN_VIEW.get()
}

/// Blocks until the process should have ended.
#[cold]
pub(crate) fn await_exit() {
    NODES_ENDED.wait();
    thread::sleep(EXIT_TIME);
    IS_EXITING.store(false, SeqCst);
}
