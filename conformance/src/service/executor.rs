//! A single-threaded executor that polls its ready tasks in a seeded random order.

use core::pin::Pin;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use core::task::{Context, Waker};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::Wake;

use rand_chacha::ChaCha8Rng;

use super::context;
use super::platform::lock;
use super::spawner::{Spawned, Spawner};
use crate::sim::{Time, pick};

pub(super) type Task = Pin<Box<dyn Future<Output = ()>>>;

/// A task's node, and its number among all tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId(usize, u64);

pub(super) struct Executor {
    tasks: BTreeMap<TaskId, (Task, Waker)>,
    ready: Arc<Mutex<BTreeSet<TaskId>>>,
    /// The nodes whose tasks are not polled.
    pub(super) paused: BTreeSet<usize>,
    spawned: u64,
    /// The spawner of each node's latest process.
    spawners: BTreeMap<usize, Spawner>,
    incoming: Spawned,
    rng: ChaCha8Rng,
}

struct TaskWaker(TaskId, Arc<Mutex<BTreeSet<TaskId>>>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.1).insert(self.0);
    }
}

/// A waker that records that it was woken.
pub(super) struct Flag(AtomicBool);

impl Flag {
    pub(super) fn raised() -> Arc<Self> {
        Arc::new(Self(AtomicBool::new(true)))
    }

    pub(super) fn is_raised(&self) -> bool {
        self.0.load(Relaxed)
    }

    pub(super) fn take(&self) -> bool {
        self.0.swap(false, Relaxed)
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl Executor {
    pub(super) fn new(rng: ChaCha8Rng) -> Self {
        Self {
            tasks: BTreeMap::new(),
            ready: Arc::default(),
            paused: BTreeSet::new(),
            spawned: 0,
            spawners: BTreeMap::new(),
            incoming: Arc::default(),
            rng,
        }
    }

    /// Begins a new process on a node, and returns its spawner.
    pub(super) fn begin_process(&mut self, node: usize) -> Spawner {
        let spawner = Spawner::new(node, Arc::clone(&self.incoming));
        self.spawners.insert(node, spawner.clone());
        spawner
    }

    /// Runs code of a node's latest process.
    pub(super) fn enter<T>(&self, now: Time, node: usize, code: impl FnOnce() -> T) -> T {
        let spawner = self.spawners.get(&node).expect("the node has been started");
        spawner.enter(now, code)
    }

    fn adopt_incoming(&mut self) {
        let incoming = core::mem::take(&mut *lock(&self.incoming));
        for (node, task) in incoming {
            self.spawn(node, task);
        }
    }

    pub(super) fn spawn(&mut self, node: usize, task: Task) -> TaskId {
        self.spawned += 1;
        let id = TaskId(node, self.spawned);
        let waker = Waker::from(Arc::new(TaskWaker(id, Arc::clone(&self.ready))));
        waker.wake_by_ref();
        self.tasks.insert(id, (task, waker));
        id
    }

    pub(super) fn is_running(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task)
    }

    /// Ends a node's process, and drops its tasks except for `spared`.
    pub(super) fn kill(&mut self, node: usize, spared: Option<TaskId>) {
        // This comes first, because a destructor may spawn.
        if let Some(spawner) = self.spawners.get(&node) {
            spawner.close();
        }
        self.adopt_incoming();
        context::without_logging(|| {
            self.tasks
                .retain(|id, _| id.0 != node || Some(*id) == spared);
        });
        self.paused.remove(&node);
    }

    /// Polls one ready task, if there is one, and returns its node.
    pub(super) fn poll_one(&mut self, now: Time) -> Option<usize> {
        self.adopt_incoming();
        let id = {
            let mut ready = lock(&self.ready);
            let mut runnable = ready.iter().filter(|id| !self.paused.contains(&id.0));
            let count = Some(runnable.clone().count()).filter(|count| *count > 0)?;
            let id = *runnable.nth(pick(&mut self.rng, count))?;
            ready.take(&id)?
        };
        if let Some((task, waker)) = self.tasks.get_mut(&id)
            && let Some(spawner) = self.spawners.get(&id.0)
        {
            let poll = || task.as_mut().poll(&mut Context::from_waker(waker));
            if spawner.enter(now, poll).is_ready() {
                self.tasks.remove(&id);
            }
        }
        Some(id.0)
    }
}
