//! The node's task, which runs a [`Pump`].

use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_std::task;
use gossip_core::adapter::SpawnError;
use gossip_core::host::{EventStream, Next, Pump};
use gossip_net::host::{Owner, Setup};
use gossip_net::reactor::Reactor;

use crate::alarm::Alarm;
use crate::reactor::AsyncIo;

/// Starts the task, which runs until the node has left, is stopped or loses its transport.
pub(crate) async fn spawn(setup: Setup) -> Result<(Owner, EventStream), SpawnError> {
    let may_block = setup.config.advertise_host.is_some() || setup.config.tls.is_some();
    let reactor: Arc<dyn Reactor> = Arc::new(AsyncIo);
    let start = move || gossip_net::host::start(setup, &reactor);
    let node = unblock_if(may_block, start).await?;
    let mut pump = node.pump;
    task::spawn(async move {
        let mut alarm = Alarm::new();
        // The store is saved even after a panic in this library or in a custom transport.
        let run = AssertUnwindSafe(poll_fn(|cx| poll_turn(cx, &mut pump, &mut alarm)));
        let panicked = |_| Err(io::Error::other("the node's task panicked"));
        let outcome = futures_lite::FutureExt::catch_unwind(run)
            .await
            .unwrap_or_else(panicked);
        unblock_if(pump.has_store(), move || pump.finish(outcome)).await;
    });
    Ok((node.owner, node.events))
}

/// Runs `future`. Returns `None` if `timeout` elapses first.
pub(crate) async fn within<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    async_std::future::timeout(timeout, future).await.ok()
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
fn poll_turn(cx: &mut Context<'_>, pump: &mut Pump, alarm: &mut Alarm) -> Poll<io::Result<()>> {
    match pump.turn(cx)? {
        Next::Exit => return Poll::Ready(Ok(())),
        Next::Wait(Some(Duration::ZERO)) => cx.waker().wake_by_ref(),
        Next::Wait(Some(timeout)) => alarm.wake_within(cx, timeout),
        Next::Wait(None) => {}
    }
    Poll::Pending
}
