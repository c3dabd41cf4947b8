//! The queue of connections that have I/O to do, so that a turn does not visit the idle ones.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Wake, Waker};

use crate::transport::connection_pool::ConnectionId;

/// A first-in, first-out queue that holds each connection at most once.
#[derive(Debug, Default)]
pub(super) struct ReadyQueue(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    tickets: VecDeque<Arc<Ticket>>,
    event_loop: Option<Waker>,
}

/// A connection's place in the queue. As a waker, it also wakes the event loop.
#[derive(Debug)]
pub(super) struct Ticket {
    id: ConnectionId,
    is_queued: AtomicBool,
    queue: Weak<Mutex<Shared>>,
}

impl ReadyQueue {
    pub(super) fn ticket(&self, id: ConnectionId) -> Arc<Ticket> {
        Arc::new(Ticket {
            id,
            is_queued: AtomicBool::new(false),
            queue: Arc::downgrade(&self.0),
        })
    }

    pub(super) fn set_waker(&self, waker: &Waker) {
        let current = &mut lock(&self.0).event_loop;
        if !current.as_ref().is_some_and(|it| it.will_wake(waker)) {
            *current = Some(waker.clone());
        }
    }

    /// Queues a connection without waking the event loop.
    pub(super) fn push(&self, ticket: &Arc<Ticket>) {
        if !ticket.is_queued.swap(true, Ordering::AcqRel) {
            lock(&self.0).tickets.push_back(Arc::clone(ticket));
        }
    }

    pub(super) fn pop(&self) -> Option<ConnectionId> {
        let ticket = lock(&self.0).tickets.pop_front()?;
        ticket.is_queued.swap(false, Ordering::AcqRel);
        Some(ticket.id)
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).tickets.is_empty()
    }
}

impl Wake for Ticket {
    fn wake(self: Arc<Self>) {
        let Some(queue) = self.queue.upgrade() else {
            return;
        };
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut shared = lock(&queue);
        shared.tickets.push_back(self);
        let event_loop = shared.event_loop.clone();
        drop(shared);
        if let Some(event_loop) = event_loop {
            event_loop.wake();
        }
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
