//! The watchers of member state, and which of them to wake.

use alloc::collections::BTreeMap;

use super::leases::Leased;
use super::waiters::{WaiterId, Waiters};
use crate::node::{MembersRevision, Node, StateWatcher};

#[derive(Debug, Default)]
pub(super) struct StateWatchers {
    by_waiter: BTreeMap<WaiterId, StateWatcher>,
    /// The waiter of each watcher's id.
    waiters: BTreeMap<u64, WaiterId>,
    /// The node's state revision when all watchers were last woken.
    revision: Option<(MembersRevision, u64)>,
}

impl StateWatchers {
    pub(super) fn insert(&mut self, id: WaiterId, watcher: StateWatcher) {
        self.waiters.insert(watcher.id(), id);
        self.by_waiter.insert(id, watcher);
    }

    pub(super) fn get_mut(&mut self, id: WaiterId) -> Option<&mut StateWatcher> {
        self.by_waiter.get_mut(&id)
    }

    pub(super) fn remove(&mut self, id: WaiterId) -> Option<StateWatcher> {
        let watcher = self.by_waiter.remove(&id)?;
        self.waiters.remove(&watcher.id());
        Some(watcher)
    }

    /// Wakes those that may have an update. It borrows the node mutably only if a key has changed.
    pub(super) fn wake_due(&mut self, node: &mut Leased<Node>, waiters: &mut Waiters) {
        if self.by_waiter.is_empty() {
            return;
        }
        while node.has_due_state_watch()
            && let Some(watch) = node.pop_due_state_watch()
        {
            if let Some(id) = self.waiters.get(&watch) {
                waiters.wake_one(*id);
            }
        }
        let revision = Some(node.state_revision());
        if revision != self.revision {
            self.revision = revision;
            self.by_waiter.keys().for_each(|id| waiters.wake_one(*id));
        }
    }
}
