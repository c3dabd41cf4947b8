//! Lets a service add tasks to its own process.

use core::cell::RefCell;
use core::fmt;
use core::pin::Pin;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use super::context;
use super::platform::lock;
use crate::sim::Time;

type SendTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tasks that the executor has yet to adopt, with their nodes.
pub(super) type Spawned = Arc<Mutex<Vec<(usize, SendTask)>>>;

thread_local! {
    static CURRENT: RefCell<Option<Spawner>> = const { RefCell::new(None) };
}

/// Spawns tasks in one simulated process. It replaces `tokio::spawn`.
///
/// Let the service take a function that spawns, so that it runs on either:
///
/// ```
/// use conformance::service::{Handle, Simulation, Spawner};
/// use std::pin::Pin;
/// use std::time::Duration;
///
/// type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
///
/// // On tokio, `spawn` is `|task| drop(tokio::spawn(task))`.
/// async fn serve(node: Handle, spawn: impl Fn(Task)) {
///     spawn(Box::pin(async move { node.map().put("key", "1").unwrap() }));
/// }
///
/// let mut cluster = Simulation::of(1).start(|node| {
///     let spawner = Spawner::current();
///     serve(node, move |task| spawner.spawn(task))
/// });
/// cluster.pass(Duration::from_secs(1));
/// assert!(cluster.handle(0).map().get("key").is_some());
/// ```
#[derive(Clone)]
pub struct Spawner {
    node: usize,
    spawned: Spawned,
    has_exited: Arc<AtomicBool>,
}

impl Spawner {
    pub(super) fn new(node: usize, spawned: Spawned) -> Self {
        Self {
            node,
            spawned,
            has_exited: Arc::default(),
        }
    }

    /// The spawner of the process whose start function or task is running.
    ///
    /// # Panics
    /// If called from anywhere else, such as the future of
    /// [`block_on`](super::Simulation::block_on).
    #[must_use]
    #[track_caller]
    pub fn current() -> Self {
        CURRENT.with_borrow(Clone::clone).expect(
            "no simulated process is running: call Spawner::current in the start function and \
             keep the result, or use Simulation::spawn",
        )
    }

    /// Adds a task to the process, whoever calls it. The task is paused with the process, and
    /// dropped when that ends. If the process has already ended, the task never runs.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if !self.has_exited.load(Relaxed) {
            lock(&self.spawned).push((self.node, Box::pin(task)));
        }
    }

    pub(super) fn close(&self) {
        self.has_exited.store(true, Relaxed);
    }

    /// Runs code of the process.
    pub(super) fn enter<T>(&self, now: Time, code: impl FnOnce() -> T) -> T {
        let _outer = Restore(CURRENT.replace(Some(self.clone())));
        context::enter(now, Some(self.node), code)
    }
}

/// Restores the current spawner, also after a panic.
struct Restore(Option<Spawner>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl fmt::Debug for Spawner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spawner")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}
