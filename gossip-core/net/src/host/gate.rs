//! Decides whether a handle may answer for the cluster.
//!
//! # Invariants
//!
//! - A node that has not found its cluster passes no check.
//! - A node that leaves or stops keeps what it had reached, and reaches nothing more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use gossip_core::{CommandError, Readiness};

use super::waiters::{Interest, Waiters};

/// What an operation needs from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Members,
    Map,
}

#[derive(Debug)]
pub(crate) struct Gate {
    /// The node's readiness, or its last one before it began to leave.
    readiness: Readiness,
    /// Why the node will make no more progress.
    end: Option<CommandError>,
    has_members: HasMembers,
}

/// Whether [`Need::Members`] is met. It saves each request a lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct HasMembers(Arc<AtomicBool>);

impl HasMembers {
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl Gate {
    pub(crate) const fn new(has_members: HasMembers) -> Self {
        Self {
            readiness: Readiness::Joining,
            end: None,
            has_members,
        }
    }

    /// Follows the node. It runs before every unlock, because no event reports readiness.
    pub(crate) fn update(&mut self, readiness: Readiness, waiters: &mut Waiters) {
        if matches!(readiness, Readiness::Leaving | Readiness::Left) {
            self.close(CommandError::Left, waiters);
        } else if self.end.is_none() && readiness != self.readiness {
            self.wake(waiters);
            self.readiness = readiness;
            let HasMembers(has_members) = &self.has_members;
            has_members.store(readiness.has_joined(), Ordering::Release);
        }
    }

    /// Fails the needs that are not met yet.
    pub(crate) fn close(&mut self, reason: CommandError, waiters: &mut Waiters) {
        if self.end.is_none() {
            self.wake(waiters);
            self.end = Some(reason);
        }
    }

    fn wake(&self, waiters: &mut Waiters) {
        // Nothing waits at the gate of a ready node.
        if !self.readiness.is_ready() {
            waiters.wake(Interest::Item);
        }
    }

    /// Checks a need. After `Pending`, a waiter for [`Interest::Item`] is woken to check again.
    pub(crate) const fn poll(&self, need: Need) -> Poll<Result<(), CommandError>> {
        if self.is_met(need) {
            return Poll::Ready(Ok(()));
        }
        match self.end {
            Some(reason) => Poll::Ready(Err(reason)),
            None => Poll::Pending,
        }
    }

    pub(crate) const fn is_met(&self, need: Need) -> bool {
        match need {
            Need::Members => self.readiness.has_joined(),
            Need::Map => self.readiness.is_ready(),
        }
    }

    /// The readiness that explains an unmet need.
    pub(crate) const fn readiness(&self) -> Readiness {
        self.readiness
    }
}
