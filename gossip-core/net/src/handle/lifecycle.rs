//! The handle methods for joining and stopping.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use gossip_core::hosting::HostedLifecycle;
use gossip_core::{Command, CommandError, HandOver, Name, Node, NodeId, Readiness};

use super::Handle;
use crate::{LeaveError, NotReady, SpawnError};

/// # Joining
///
/// Serve requests once [`wait_ready`](Self::wait_ready) succeeds.
///
/// Calls, requests, queries, agreement, ring watches and prefix deletes wait by themselves until the
/// node [has found its cluster](Readiness::has_joined). Methods that return at once, such as
/// [`members`](Self::members) and [`map().get`](crate::MapView::get), show what the node has so far.
impl Handle {
    /// Waits until the node has joined its cluster and has the shared map. See
    /// [`Handle::readiness`].
    ///
    /// After [`Handle::set_seeds`], a node that has never synced with a member waits as if it
    /// had started with those seeds. If none answers, only a node with
    /// [`bootstrap`](gossip_core::Config::bootstrap) succeeds, after three intervals.
    ///
    /// # Errors
    /// [`NotReady`] says what the node is waiting for if `timeout` elapses, or
    /// that it is leaving, has stopped or has lost its name.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), NotReady> {
        let ready = self.timeout(timeout, self.owner.ready()).await;
        ready.unwrap_or_else(|| self.owner.check_ready())
    }

    /// Whether the node has joined its cluster and received the shared map, or why not. See
    /// [`Node::readiness`].
    ///
    /// No event reports a change. A node that was shut down keeps its last readiness, so a
    /// readiness probe should also check [`Handle::is_running`].
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.read(Node::readiness)
    }

    /// Replaces all seeds. Each is the text form of a [`Seed`](gossip_core::Seed). A node that
    /// is alone joins the cluster of its new seeds.
    ///
    /// Call [`Handle::wait_ready`] next to wait for that cluster's map. Calls, queries and the other
    /// methods that answer for the cluster wait for the new seeds too. [`Handle::readiness`]
    /// stays ready until a seed answers, because the node may be serving already. For a node
    /// that must not be ready before it has seeds, set
    /// [`seeds_to_come`](gossip_core::Config::seeds_to_come).
    ///
    /// Addresses apply immediately. Names are resolved in the background and periodically, like
    /// those in [`Config::seeds`](crate::Config#structfield.seeds). If there are only names,
    /// the previous seeds stay in use during the first lookup.
    ///
    /// # Errors
    /// [`SpawnError::Seed`] names the first invalid seed, and the
    /// seeds are unchanged.
    #[doc(alias = "join", alias = "connect")]
    pub fn set_seeds(&self, seeds: &[String]) -> Result<(), SpawnError> {
        let mut state = self.owner.lock();
        state.network.set_seeds(seeds)?;
        state.has_late_seeds = true;
        state.poll_seeds();
        let (now, is_looking_up) = (state.now(), state.network.has_pending_seeds());
        state.node.on_late_seeds(now, is_looking_up);
        state.request_turn();
        Ok(())
    }

    /// This node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.owner.identity.id
    }

    /// This node's name.
    #[must_use]
    pub fn name(&self) -> Name {
        self.owner.identity.name.clone()
    }

    /// The address to which the node's socket is bound.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.owner.identity.local
    }
}

/// # Stopping
///
/// A node leaves when its runtime ends, when the process exits, or when its last handle, its
/// `Events` and its last [`Current`](crate::Current) are dropped. It sends its pending writes, and
/// waits for at most 2 s until a live peer has them. This may block the thread that drops it.
///
/// [`leave_and_wait`](Self::leave_and_wait) waits longer, finishes open requests, and returns
/// the outcome. [`shutdown`](Self::shutdown) is a crash.
impl Handle {
    /// Stops the node cleanly: hands over its data, leaves the cluster, and waits until the
    /// socket and the store are closed. It takes at most
    /// [`leave_timeout`](gossip_core::Config::leave_timeout) and one interval, plus the time to
    /// close the store.
    ///
    /// Keep serving meanwhile: the leave waits for unanswered requests and unread messages.
    ///
    /// It may follow [`Handle::leave`], even after the node has stopped.
    ///
    /// # Errors
    /// [`LeaveError`] if the hand-over, the event loop or the store failed,
    /// so that data may be lost. A node that was alone or the last to leave returns
    /// [`HandOver::NoPeer`], which is not an error.
    #[doc(alias = "drain", alias = "stop", alias = "close")]
    pub async fn leave_and_wait(&self) -> Result<HandOver, LeaveError> {
        // A node that has stopped refuses the command, and its outcome is known already.
        let _ = self.leave();
        let ended = self.owner.ended().await;
        let state = self.owner.lock();
        if let Some(error) = &state.close_error {
            return Err(LeaveError::Store(error.clone()));
        }
        ended.map_err(|error| LeaveError::EventLoop(error.to_string()))?;
        match state.node.hand_over() {
            Some(HandOver::Incomplete(unconfirmed)) => Err(LeaveError::Incomplete(unconfirmed)),
            Some(outcome) => Ok(outcome),
            None => Err((state.name_taken()).map_or(LeaveError::Stopped, LeaveError::NameTaken)),
        }
    }

    /// Starts a graceful leave. The node stops once it has handed over its data and announced
    /// its departure. See [`Command::Leave`].
    /// Prefer [`Handle::leave_and_wait`], which also returns the outcome.
    ///
    /// To rejoin, wait for [`Handle::join`] and start the node again with the same
    /// [`Config`](crate::Config). Peers see the same member, but the handle is a new one, so a
    /// program that shares its handle should keep it behind a lock.
    ///
    /// # Errors
    /// [`CommandError::Stopped`] if the node has stopped.
    pub fn leave(&self) -> Result<(), CommandError> {
        self.command(Command::Leave)
    }

    /// Stops the node immediately without notifying its peers, which see a crash. For a
    /// graceful shutdown, call [`Handle::leave_and_wait`].
    pub fn shutdown(&self) {
        self.owner.lock().stop();
    }

    /// Waits until the node has stopped, like [`std::thread::JoinHandle::join`]. It does not
    /// stop the node: call [`Handle::leave`] or [`Handle::shutdown`] first.
    ///
    /// To join a cluster, set [`Config::seeds`](crate::Config#structfield.seeds) or call
    /// [`Handle::set_seeds`], and then [`Handle::wait_ready`].
    ///
    /// When it returns, the socket and the store are closed.
    /// [`Faults::store`](crate::Faults::store) then holds the error if the store was not closed
    /// cleanly.
    ///
    /// # Errors
    /// The I/O error, if the node stopped because its socket failed. If it has lost its name,
    /// the kind is `AlreadyExists`, and the error wraps [`NameTaken`](crate::NameTaken).
    pub async fn join(&self) -> io::Result<()> {
        self.owner.ended().await?;
        let state = self.owner.lock();
        if let Some(error) = state.name_taken() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, error));
        }
        match state.node.outdated_cluster() {
            Some(error) => Err(io::Error::new(io::ErrorKind::Unsupported, error)),
            None => Ok(()),
        }
    }

    /// Whether the node is running. [`Handle::read`] still works after it has stopped.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.owner.is_running()
    }
}
