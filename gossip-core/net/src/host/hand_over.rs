//! The waits for other members to hold a node's data: a graceful leave, and replication.

use std::task::Poll;

use gossip_core::CommandError;

use super::state::{Host, State};
use super::waiters::Interest;
use super::waits::Waiter;
use crate::api::items::NotReplicated;

impl Host {
    /// Starts to wait until `peers` members hold the node's writes.
    ///
    /// # Errors
    /// As [`Node::begin_replication_wait`](gossip_core::Node::begin_replication_wait), or
    /// [`CommandError::Stopped`].
    pub fn begin_replication(&self, peers: usize) -> Result<Replication<'_>, CommandError> {
        let waiter = Waiter::new(self, Interest::Item);
        let mut state = self.lock();
        if !state.is_running() {
            return Err(CommandError::Stopped);
        }
        let now = state.now();
        let wait = state.node.begin_replication_wait(now, peers)?;
        state.replication_waits.insert(waiter.id(), (wait, peers));
        state.request_turn();
        Ok(Replication {
            host: self,
            waiter,
            peers,
        })
    }
}

/// A replication wait, which ends when this is dropped.
#[derive(Debug)]
pub struct Replication<'a> {
    host: &'a Host,
    waiter: Waiter,
    peers: usize,
}

impl Replication<'_> {
    /// Waits until enough members have confirmed, and returns their number.
    ///
    /// # Errors
    /// [`NotReplicated::Refused`] if the node stops.
    pub async fn reached(&self) -> Result<usize, NotReplicated> {
        let check = |state: &mut State| match self.check(state) {
            Err(NotReplicated::Yet { .. }) => Poll::Pending,
            result => Poll::Ready(result),
        };
        self.waiter.until(check).await
    }

    /// The result of a wait that has timed out.
    ///
    /// # Errors
    /// [`NotReplicated::Yet`], unless the wait has just ended.
    pub fn timed_out(&self) -> Result<usize, NotReplicated> {
        self.check(&self.host.lock())
    }

    fn check(&self, state: &State) -> Result<usize, NotReplicated> {
        let wait = state.replication_waits.get(&self.waiter.id());
        let replicas = wait.map_or(0, |(it, _)| state.node.replicas(it));
        let peers = self.peers;
        if replicas >= peers {
            Ok(replicas)
        } else if state.is_running() {
            Err(NotReplicated::Yet {
                replicas,
                peers,
                readiness: state.gate.readiness(),
            })
        } else {
            Err(CommandError::Stopped.into())
        }
    }
}

impl Drop for Replication<'_> {
    fn drop(&mut self) {
        let id = self.waiter.id();
        self.host.clean_up(move |state| {
            if let Some((wait, _)) = state.replication_waits.remove(&id) {
                state.node.end_replication_wait(wait);
            }
        });
    }
}
