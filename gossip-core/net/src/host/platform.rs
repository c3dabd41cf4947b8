//! What an adapter supplies to a host: name resolution and storage.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use gossip_core::{CloseError, Instant, Node};

use crate::api::faults::Faults;
use crate::config::settings::SpawnError;
use crate::transport::Monitor;

/// Name resolution and address translation. Called with the node locked, so it must never block.
pub(crate) trait Network: Debug + Send {
    /// Sets the waker to wake when [`poll_seeds`](Self::poll_seeds) has work. Waking it locks the
    /// node, so the methods of this trait must not do so.
    fn set_waker(&mut self, waker: Waker);
    /// Replaces the seeds. They reach the node in the next [`poll_seeds`](Self::poll_seeds).
    ///
    /// # Errors
    /// A seed is invalid, and nothing has changed.
    fn set_seeds(&mut self, seeds: &[String]) -> Result<(), SpawnError>;
    /// Whether new seeds have yet to reach the node, because their names are being looked up.
    fn has_pending_seeds(&self) -> bool {
        false
    }
    /// Applies finished lookups and starts those that are due. Returns when to call it again.
    fn poll_seeds(&mut self, now: Instant, node: &mut Node, faults: &mut Faults)
    -> Option<Instant>;
    /// Whether a datagram may be sent to `to`, which is in the node's form. If not, it is dropped
    /// and counted as a failed send.
    fn may_send(&mut self, _now: Instant, _to: SocketAddr) -> bool {
        true
    }
    /// Translates a destination from the node's form to the socket's.
    fn outgoing(&self, to: SocketAddr) -> SocketAddr;
    /// Translates a source from the socket's form to the node's.
    fn incoming(&self, from: SocketAddr) -> SocketAddr;
    /// The source of the transport's statistics, which is read after unlocking.
    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        None
    }
}

/// A node's persistent store: `gossip_store::Store`, or the simulator's.
pub trait Storage: Debug + Send + Sync {
    /// Takes the records that were loaded when the store was opened.
    fn take_records(&mut self) -> Vec<(Vec<u8>, Vec<u8>)>;
    /// Takes the same records one by one, which may need less memory.
    fn drain_records(&mut self) -> Box<dyn Iterator<Item = (Vec<u8>, Vec<u8>)>> {
        Box::new(self.take_records().into_iter())
    }
    /// Queues the node's changes if the store's minimum time between batches has passed. Otherwise
    /// returns the time left.
    fn follow(&self, node: &mut Node) -> Option<Duration>;
    /// Queues the node's changes now, however recent the last batch is. Returns the latest batch
    /// number.
    fn catch_up(&self, node: &mut Node) -> u64;
    /// Blocks until a batch is durable. Returns `None` if `timeout` elapses first.
    fn wait(&self, batch: u64, timeout: Duration) -> Option<()>;
    /// Polls whether a batch is durable. Returns `None` if it never will be.
    fn poll_stored(&self, cx: &Context<'_>, batch: u64) -> Poll<Option<()>>;
    /// The error of the latest commit, if it failed.
    fn failure(&self) -> Option<String>;
    /// Commits the queued batches and closes the store. Blocks on the disk.
    ///
    /// # Errors
    /// [`CloseError`] says what is lost.
    fn close(&self) -> Result<(), CloseError>;
}
