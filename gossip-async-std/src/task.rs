//! The node's task, which runs an [`EventLoop`].

use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::task::{Context, Poll};
use std::time::Duration;

use async_std::task;
use gossip_net::{Builder, EventLoop, Events, Handle, Next, SpawnError};

use crate::alarm::Alarm;
use crate::reactor::AsyncIo;

/// Starts the task, which runs until the node has left, is stopped or loses its transport.
pub(crate) async fn spawn(builder: Builder) -> Result<(Handle, Events), SpawnError> {
    let builder = builder.reactor(AsyncIo);
    let (handle, events, mut event_loop) =
        unblock_if(builder.may_block(), move || builder.start()).await?;
    task::spawn(async move {
        let mut alarm = Alarm::new();
        // The store is saved even after a panic in this library or in a custom transport.
        let run = AssertUnwindSafe(poll_fn(|cx| poll_turn(cx, &mut event_loop, &mut alarm)));
        let panicked = |_| Err(io::Error::other("the node's task panicked"));
        let outcome = futures_lite::FutureExt::catch_unwind(run)
            .await
            .unwrap_or_else(panicked);
        unblock_if(event_loop.has_store(), move || event_loop.finish(outcome)).await;
    });
    Ok((handle, events))
}

/// Runs `work` on the blocking thread pool if it may block, and in place otherwise.
async fn unblock_if<T: Send + 'static>(
    may_block: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match may_block {
        true => task::spawn_blocking(work).await,
        false => work(),
    }
}

/// Runs one turn per poll, so that a flood does not starve other tasks.
fn poll_turn(
    cx: &mut Context<'_>,
    event_loop: &mut EventLoop,
    alarm: &mut Alarm,
) -> Poll<io::Result<()>> {
    match event_loop.turn(cx)? {
        Next::Wait(Some(Duration::ZERO)) => cx.waker().wake_by_ref(),
        Next::Wait(Some(timeout)) => alarm.wake_within(cx, timeout),
        Next::Wait(None) => {}
        _ => return Poll::Ready(Ok(())),
    }
    Poll::Pending
}
