//! The wakers of asynchronous adapters.

use core::sync::atomic::{AtomicBool, Ordering};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, OnceLock, mpsc};
use std::task::Wake;
use std::thread;

use gossip_core::{Command, Key};

use crate::suite::adapter::{Adapter, Handle};
use crate::suite::stage::{Check, Peer, Stage, fail, key};

const UNSUPPORTED: &str = "it has no asynchronous event stream";

pub(super) fn unsupported<A: Adapter>(adapter: &A) -> Option<&'static str> {
    adapter.event_poller().is_none().then_some(UNSUPPORTED)
}

/// An executor may poll or drop a task as soon as its waker is woken or dropped, and the task may
/// hold a handle. So neither may happen while the node is locked, or on a thread that must run for
/// a command to return.
pub(super) fn reentrant<A: Adapter>(stage: &Stage<A>) -> Check {
    let mut a = stage.start("a", &[])?;
    let violation = Arc::new(OnceLock::new());
    let check = || match violation.get() {
        Some(action) => fail(format!("a waker was {action} while the node was locked")),
        None => Ok(()),
    };

    // The second waker replaces the first.
    register(stage, &mut a, &violation)?;
    let woken = register(stage, &mut a, &violation)?;
    check()?;

    let _b = stage.start("b", &[&a])?;
    stage.until("an event to wake the task", || woken.load(Ordering::SeqCst))?;
    check()?;

    let woken = register(stage, &mut a, &violation)?;
    a.handle.shutdown();
    stage.until("the shutdown to wake the task", || {
        woken.load(Ordering::SeqCst)
    })?;
    check()
}

/// Drains the events, leaving a [`Probe`] as the waker. Returns the flag that it sets when woken.
fn register<A: Adapter>(
    stage: &Stage<A>,
    peer: &mut Peer<A>,
    violation: &Arc<OnceLock<&'static str>>,
) -> Check<Arc<AtomicBool>> {
    let Some(poll) = stage.adapter.event_poller() else {
        return fail(UNSUPPORTED);
    };
    let woken = Arc::new(AtomicBool::new(false));
    let waker = Waker::from(Arc::new(Probe {
        handle: peer.handle.clone(),
        key: key("unused")?,
        // Shorter than the case's own waits, so that the probe reports first.
        timeout: stage.timeout / 2,
        woken: Arc::clone(&woken),
        violation: Arc::clone(violation),
    }));
    let mut has_yielded = false;
    loop {
        match poll(&mut peer.events, &mut Context::from_waker(&waker)) {
            // A stream that only yields has not stored the waker.
            Poll::Pending if !has_yielded && woken.swap(false, Ordering::SeqCst) => {
                has_yielded = true
            }
            Poll::Pending => return Ok(woken),
            Poll::Ready(Some(_)) => has_yielded = false,
            Poll::Ready(None) => return fail("the events of a running node ended"),
        }
    }
}

/// A waker that sends the node a command when it is woken or dropped.
struct Probe<H: Handle> {
    handle: H,
    key: Key,
    timeout: Duration,
    woken: Arc<AtomicBool>,
    violation: Arc<OnceLock<&'static str>>,
}

impl<H: Handle> Probe<H> {
    /// Sends the command from another thread, so that a deadlock shows as a timeout.
    fn use_node(&self, action: &'static str) {
        if self.violation.get().is_some() {
            return;
        }
        let (handle, key) = (self.handle.clone(), self.key.clone());
        let (done, result) = mpsc::channel();
        thread::spawn(move || done.send(handle.command(Command::Unset { key })));
        if result.recv_timeout(self.timeout).is_err() {
            let _ = self.violation.set(action);
        }
    }
}

impl<H: Handle> Wake for Probe<H> {
    fn wake(self: Arc<Self>) {
        self.use_node("woken");
        self.woken.store(true, Ordering::SeqCst);
    }
}

impl<H: Handle> Drop for Probe<H> {
    fn drop(&mut self) {
        self.use_node("dropped");
    }
}
