//! The blocking API.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use gossip_core::Event;
use gossip_core::adapter::host::{EventStream, Host, Owner, Storage};
use gossip_core::adapter::{Config, SpawnError};
#[cfg(feature = "store")]
use gossip_store::Store;

use crate::{event_loop, park};

/// Starts a node on its own thread. It begins to join immediately.
///
/// # Errors
/// [`SpawnError`] gives the cause and the remedy. Nothing is left running.
#[doc(alias = "start")]
pub fn spawn(config: Config) -> Result<(Handle, Events), SpawnError> {
    launch(&config, None)
}

/// Starts a node like [`spawn`], restoring its map, its attributes and its peers' addresses from
/// `store`. Later changes are saved in the background, and [`Handle::flush`] waits for them.
///
/// The node never waits for the disk. If the disk is full, the node keeps running,
/// [`Handle::faults`] reports the error, and the changes are written once there is space.
///
/// # Errors
/// As [`spawn`], or [`SpawnError::Restore`] if the store is damaged or belongs to another node.
#[cfg(feature = "store")]
pub fn restore(config: Config, store: Store) -> Result<(Handle, Events), SpawnError> {
    launch(&config, Some(Box::new(store)))
}

fn launch(
    config: &Config,
    store: Option<Box<dyn Storage>>,
) -> Result<(Handle, Events), SpawnError> {
    let node = gossip_net::host::start(config, store)?;
    event_loop::spawn(node.socket, node.driver).map_err(SpawnError::System)?;
    Ok((Handle(node.owner), Events(node.events)))
}

/// A handle to a running node, usable from any thread. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Handle(pub(crate) Owner);

impl Handle {
    gossip_core::handle_methods!(blocking);

    fn host(&self) -> &Host {
        &self.0
    }

    fn within<T>(&self, timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
        park::block_on(timeout, future)
    }
}

gossip_core::stream_types!(blocking);

/// A node's events, as a blocking iterator that ends when the node has stopped.
#[derive(Debug)]
pub struct Events(pub(crate) EventStream);

impl Events {
    /// Returns the next event without waiting.
    ///
    /// # Errors
    /// [`NoEvent`] says whether more events can follow.
    pub fn try_next(&mut self) -> Result<Event, NoEvent> {
        match self.0.try_next() {
            Poll::Ready(event) => event.ok_or(NoEvent::Ended),
            Poll::Pending => Err(NoEvent::Yet),
        }
    }

    /// Waits up to `timeout` for the next event.
    ///
    /// # Errors
    /// [`NoEvent`] says whether more events can follow.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Event, NoEvent> {
        // An event that is already queued needs no waker.
        match self.try_next() {
            Err(NoEvent::Yet) if !timeout.is_zero() => {}
            result => return result,
        }
        let event = park::block_on(timeout, poll_fn(|cx| self.0.poll_next(cx)));
        event.ok_or(NoEvent::Yet)?.ok_or(NoEvent::Ended)
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.next_timeout(Duration::MAX).ok()
    }
}

/// The reason why no event or other item was returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEvent {
    /// No event is available yet.
    #[error("no event is available yet")]
    Yet,
    /// The node has stopped or the query is done, and everything has been consumed.
    #[error("the node has stopped and will emit no more events")]
    Ended,
}
