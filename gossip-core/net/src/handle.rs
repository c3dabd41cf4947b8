//! The async handle that does not depend on a runtime.

mod inspection;
#[cfg(feature = "json")]
mod json;
mod lifecycle;
mod map;
mod membership;
mod messaging;
mod services;
#[cfg(test)]
mod tests;
pub(crate) mod topics;
pub(crate) mod views;
pub(crate) mod watches;

use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use futures_core::Stream;
use gossip_core::{CommandError, Event};

use crate::handle::topics::calls::Calls;
use crate::handle::watches::blocking::Blocking;
use crate::host::owner::Owner;
use crate::host::state::{Host, Keeper};
use crate::host::waits::{EventStream, yield_on_error};
use crate::transport::tls::Tls;

/// A handle to a running node, usable from any task or thread. Clones refer to the same node.
///
/// Write a service against this type: every async adapter and the simulator hand it out, and the
/// blocking `gossip_mio::Handle` converts into it with `into()`. Its futures need no particular runtime. The service
/// runs in virtual time if it also takes its time from the handle, with
/// [`sleep`](Self::sleep), [`timeout`](Self::timeout), [`now`](Self::now) and
/// [`system_time`](Self::system_time).
///
/// The futures are cancel-safe, except that a dropped [`delete_prefix`](Self::delete_prefix) leaves
/// the keys that it has not reached.
///
/// Every stream yields to its executor after 1 ms or 128 items, so that the node can run. A single
/// `Pending` therefore does not mean that it is empty. A combinator that merges two busy streams
/// can hide both yields, so call your runtime's `yield_now` after each merged item.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// # use gossip_net::{Builder, Config, transport::MemoryNetwork};
/// # let address = "10.0.0.1:7946".parse()?;
/// # let transport = MemoryNetwork::new().bind(address)?;
/// # let builder = Builder::new(Config::new("a", address)).transport(transport);
/// # let (node, _, event_loop) = builder.start()?;
/// # tokio::spawn(event_loop.run(tokio::time::sleep));
/// node.wait_ready(std::time::Duration::from_secs(30)).await?;
/// node.set("role", "db")?;
/// assert_eq!(node.members().len(), 1);
/// node.leave_and_wait().await?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// | Task | Start with |
/// |---|---|
/// | [Joining](#joining) | [`wait_ready`](Self::wait_ready) |
/// | [Stopping](#stopping) | [`leave_and_wait`](Self::leave_and_wait) |
/// | [Members and attributes](#members-and-attributes) | [`members`](Self::members), [`set`](Self::set) |
/// | [Sharding and distance](#sharding-and-distance) | [`watch_ring`](Self::watch_ring) |
/// | [The shared map](#the-shared-map) | [`map`](Self::map) |
/// | [Services](#services) | [`serve`](Self::serve), [`call`](Self::call) |
/// | [Requests and messages](#requests-and-messages) | [`request`](Self::request), [`queries`](Self::queries) |
/// | [Monitoring](#monitoring) | [`prometheus`](Self::prometheus) |
/// | [Events, commands and views](#events-commands-and-views) | [`subscribe`](Self::subscribe) |
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) owner: Owner,
    pub(crate) tls: Option<Tls>,
    pub(crate) calls: Arc<Calls>,
    /// Declared last, because its drop may have to complete the leave after all owners are gone.
    pub(crate) _keeper: Arc<Keeper>,
}

/// # TLS and time
impl Handle {
    /// The node's TLS credentials, to reload them or read their status. `None` without
    /// [`Config::tls`](crate::Config::tls).
    #[must_use]
    pub const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Waits for a time on the node's clock.
    ///
    /// # Errors
    /// [`CommandError::Stopped`] as soon as the node has stopped, which ends a periodic task.
    pub async fn sleep(&self, time: Duration) -> Result<(), CommandError> {
        self.timeout(time, pending::<()>()).await;
        if self.is_running() {
            return Ok(());
        }
        yield_on_error(Err(CommandError::Stopped)).await
    }

    /// Runs a future for at most a time on the node's clock. Returns `None` if that time elapses or
    /// the node stops first.
    pub async fn timeout<T>(&self, time: Duration, future: impl Future<Output = T>) -> Option<T> {
        self.owner.timeout(time, future).await
    }

    /// The node's monotonic time.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.owner.clock().now()
    }

    /// The node's wall-clock time.
    #[must_use]
    pub fn system_time(&self) -> SystemTime {
        self.owner.clock().wall()
    }

    /// Serves the handle types of this project's adapters. Not covered by the compatibility promise.
    #[doc(hidden)]
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.owner
    }
}

/// A node's events, as a stream that ends when the node has stopped. It keeps the node running.
///
/// From its first poll, it also receives the messages and queries of topics without a receiver.
/// Before that, and after its drop, the node refuses them.
#[derive(Debug)]
pub struct Events {
    pub(crate) stream: EventStream,
    /// Declared last, as in [`Handle`].
    pub(crate) _keeper: Arc<Keeper>,
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.stream.poll_next(cx)
    }
}

impl IntoIterator for Events {
    type Item = Event;
    type IntoIter = Blocking<Self>;

    fn into_iter(self) -> Blocking<Self> {
        Blocking::from(self)
    }
}

impl From<Blocking<Self>> for Events {
    fn from(events: Blocking<Self>) -> Self {
        events.into_stream()
    }
}
