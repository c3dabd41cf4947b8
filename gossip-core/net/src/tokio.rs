//! Runs a node as a tokio task, over UDP, TCP or TLS.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! let config = gossip_net::Config::new("a", "127.0.0.1:0".parse()?);
//! let (node, _) = gossip_net::tokio::spawn(config).await?;
//!
//! node.wait_ready(std::time::Duration::from_secs(10)).await?;
//! node.map().put("color", "blue")?;
//! node.leave_and_wait().await?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! If other tasks block the runtime for several gossip intervals, peers mark the node down.
//! `gossip-mio` avoids that by running the node on its own thread. The node follows the system's
//! clock. Under `#[tokio::test(start_paused = true)]`, give it a [`TokioClock`].
//!
//! `use gossip_net::*` imports this module too, which makes the name `tokio` ambiguous. Import items
//! by name, or add `use ::tokio;` beside the glob.

mod clock;
mod reactor;
mod suspension;

use std::panic::resume_unwind;

pub use clock::TokioClock;
pub use reactor::Tokio;
use tokio::task::spawn_blocking;

use crate::{Builder, Config, Events, Handle, SpawnError};

/// Starts a node on the current runtime. It begins to join immediately, and leaves at the latest
/// when the runtime shuts down. That shutdown blocks until peers have the writes of its nodes, for
/// at most 2 s in all.
///
/// # Errors
/// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
///
/// # Panics
/// Outside a tokio runtime that has I/O and time enabled.
#[doc(alias = "start")]
pub async fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    spawn_with(Builder::new(config)).await
}

/// Like [`spawn`], for a node with a store, a bound socket or a custom transport. The reactor is
/// [`Tokio`] unless the builder has another. The store is restored and closed on tokio's blocking
/// threads.
///
/// # Errors
/// As [`spawn`].
///
/// # Panics
/// As [`spawn`].
#[doc(alias = "restore")]
pub async fn spawn_with(builder: Builder) -> Result<(Handle, Events), SpawnError> {
    // Without a timer this panics in the caller, instead of unnoticed in the node's task.
    drop(tokio::time::sleep(std::time::Duration::ZERO));
    let builder = builder.default_reactor(Tokio);
    let (handle, events, mut event_loop) = if builder.may_block() {
        match spawn_blocking(|| builder.start()).await {
            Ok(started) => started?,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(error) => return Err(SpawnError::System(error.into())),
        }
    } else {
        builder.start()?
    };
    // Nothing can abort the task, so only the end of the runtime drops it.
    let runtime = tokio::runtime::Handle::current();
    event_loop.0.set_runtime(runtime.id().to_string());
    runtime.spawn(async move {
        let mut gate = suspension::Gate::default();
        let outcome = event_loop
            .run_turns(tokio::time::sleep, |cx, timer| gate.poll(cx, timer))
            .await;
        if event_loop.has_store() {
            spawn_blocking(|| event_loop.finish(outcome));
        } else {
            event_loop.finish(outcome);
        }
    });
    Ok((handle, events))
}
