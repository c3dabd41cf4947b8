//! The watchers of member state, and which of them to wake.

use std::collections::BTreeMap;

use gossip_core::Node;
use gossip_core::hosting::{HostedMembers, MembersRevision, state_watch_id};
use gossip_core::member_state::StateWatcher;

use super::leases::Leased;
use super::waiters::{WaiterId, Waiters};

#[derive(Debug, Default)]
pub(crate) struct StateWatchers {
    by_waiter: BTreeMap<WaiterId, StateWatcher>,
    /// The waiter of each watcher's id.
    waiters: BTreeMap<u64, WaiterId>,
    /// The node's state revision when all watchers were last woken.
    revision: Option<(MembersRevision, u64)>,
}

impl StateWatchers {
    pub(crate) fn insert(&mut self, id: WaiterId, watcher: StateWatcher) {
        self.waiters.insert(state_watch_id(&watcher), id);
        self.by_waiter.insert(id, watcher);
    }

    pub(crate) fn get_mut(&mut self, id: WaiterId) -> Option<&mut StateWatcher> {
        self.by_waiter.get_mut(&id)
    }

    pub(crate) fn remove(&mut self, id: WaiterId) -> Option<StateWatcher> {
        let watcher = self.by_waiter.remove(&id)?;
        self.waiters.remove(&state_watch_id(&watcher));
        Some(watcher)
    }

    /// Wakes those that may have an update. It borrows the node mutably only if a key has changed.
    pub(crate) fn wake_due(&mut self, node: &mut Leased<Node>, waiters: &mut Waiters) {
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
