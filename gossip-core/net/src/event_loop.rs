//! The part of a node that a thread or a task runs.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use crate::host::turn::departure::SharedPump;
use crate::host::turn::driver::Next;

/// Moves a node's datagrams and runs its timers. It starts no thread and never sleeps.
///
/// In an async runtime, spawn [`run`](Self::run). Any other loop calls [`turn`](Self::turn), waits
/// as that says, and calls [`finish`](Self::finish) at the end. Peers mark the node down if its
/// turns are late by several intervals, so nothing else in the loop may block for that long.
///
/// Dropping it makes the node leave, as when a runtime ends. The drop sends the pending writes,
/// blocks for at most 2 s until a peer has them, and closes the store. With a custom transport or
/// clock, it only sends. [`Handle::join`](crate::Handle::join) then returns an error. To simulate a
/// crash, call [`Handle::shutdown`](crate::Handle::shutdown) first.
#[derive(Debug)]
#[must_use = "a node does nothing unless its event loop runs"]
pub struct EventLoop(pub(crate) SharedPump);

impl EventLoop {
    /// Runs the node until it has left, is stopped or loses its transport. `sleep` is the runtime's
    /// timer, such as `tokio::time::sleep`.
    ///
    /// It yields after each turn. Its last poll blocks while a store closes.
    ///
    /// Other threads wake its task: those that look up seed names, and any that use a handle. The
    /// runtime must allow that, which monoio does only with its `sync` feature.
    pub async fn run<F: Future>(mut self, sleep: impl FnMut(Duration) -> F) {
        let outcome = self.run_turns(sleep, |_, _| Poll::Ready(())).await;
        self.finish(outcome);
    }

    /// Like [`run`](Self::run), but leaves [`finish`](Self::finish) to the caller. A turn
    /// waits for `poll_gate`, which is given the timer that the previous turn has set.
    pub(crate) async fn run_turns<F: Future>(
        &mut self,
        mut sleep: impl FnMut(Duration) -> F,
        mut poll_gate: impl FnMut(&mut Context<'_>, Option<&F>) -> Poll<()>,
    ) -> io::Result<()> {
        let mut timer = pin!(None);
        let turns = poll_fn(|cx| {
            ready!(poll_gate(cx, Option::as_ref(&timer)));
            let Next::Wait(timeout) = self.turn(cx)? else {
                return Poll::Ready(Ok(()));
            };
            timer.set(timeout.filter(|it| !it.is_zero()).map(&mut sleep));
            let has_elapsed = (timer.as_mut().as_pin_mut()).map(|it| it.poll(cx).is_ready());
            if has_elapsed.unwrap_or(timeout.is_some()) {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        });
        turns.await
    }

    /// Receives, runs the timers and sends, each for a bounded time. The context's waker is woken,
    /// from any thread, when a handle, a seed lookup or the transport has work for the next turn.
    /// An early turn is harmless.
    ///
    /// # Errors
    /// The transport is lost. Pass the error to [`finish`](Self::finish).
    pub fn turn(&mut self, cx: &mut Context<'_>) -> io::Result<Next> {
        self.0.turn(cx)
    }

    /// Whether [`finish`](Self::finish) blocks on the disk.
    #[must_use]
    pub fn has_store(&self) -> bool {
        self.0.has_store()
    }

    /// Closes the transport, saves and closes the store, and ends the node.
    /// [`Handle::join`](crate::Handle::join) returns `outcome`.
    pub fn finish(self, outcome: io::Result<()>) {
        self.0.finish(outcome);
    }
}
