//! A watch of members together with their attributes and member state.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{iter, mem};

use futures_core::Stream;
use gossip_core::member_state::{StateChange, StateUpdate};
use gossip_core::{MemberSnapshot, NodeId, Value};

use super::blocking::iterable;
use super::current::Current;
use crate::api::entries::Entries;
use crate::api::items::MemberFilter;
use crate::host::member_views::Selection;
use crate::host::state::Host;
use crate::host::waiters::Interest;
use crate::host::waits::{Waiter, poll_item};

/// A member and its [state](gossip_core::member_state), in an item of a [`MemberStateWatch`]. Clones
/// share their data.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct MemberWithState {
    /// The member and its attributes. Statistics such as `phi` are not kept up to date.
    pub member: Arc<MemberSnapshot>,
    /// Its keys under the watched prefix, including the prefix, and their values.
    pub entries: Entries,
    /// Increases whenever the member's generation, status, address, attributes or entries change.
    /// It is comparable only within one watch.
    #[doc(alias = "max_version")]
    pub revision: u64,
}

impl MemberWithState {
    /// The value of a key in the member's state.
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<&Value> {
        self.entries.get(key)
    }
}

/// The members that match a filter, with their attributes and state, whenever any of these change.
/// See [`StateView::watch_members`](crate::StateView::watch_members).
///
/// It is a [`Stream`]. In blocking code, use a `for` loop or `into_iter()`. It does not keep the
/// node running, and ends when the node stops. Abandoning a wait for an item loses nothing.
#[derive(Debug)]
pub struct MemberStateWatch {
    waiter: Waiter,
    /// The members that match by id, with their revisions.
    members: Vec<(Arc<MemberSnapshot>, u64)>,
    /// The state of all members, because one that does not match now may match later.
    states: BTreeMap<NodeId, Entries>,
    revision: u64,
}

impl MemberStateWatch {
    pub(crate) fn new(host: &Host, filter: MemberFilter, prefix: &str) -> Self {
        let waiter = Waiter::new(host, Interest::Item);
        let state = &mut *host.lock();
        let watcher = state.node.begin_state_watch(prefix);
        state.state_watchers.insert(waiter.id(), watcher);
        (state.member_views).add(
            &state.node,
            waiter.id(),
            Selection::Members(filter),
            &mut state.waiters,
        );
        Self {
            waiter,
            members: Vec::new(),
            states: BTreeMap::new(),
            revision: 0,
        }
    }

    /// The current list, for any task or thread to read. It is empty until the node has its
    /// cluster's map.
    #[must_use]
    pub fn into_current(self) -> Current<Vec<MemberWithState>> {
        let members = self.item();
        self.waiter.wake_immediately();
        Current::of_latest(self.waiter.host().clone(), self, members)
    }

    fn set_members(&mut self, members: Vec<Arc<MemberSnapshot>>) {
        let mut previous = mem::take(&mut self.members).into_iter().peekable();
        self.members.reserve_exact(members.len());
        for new in members {
            while previous.next_if(|(old, _)| old.id < new.id).is_some() {}
            let old = previous.next_if(|(old, _)| old.id == new.id);
            let unchanged = old.filter(|(old, _)| is_unchanged(old, &new));
            self.members.push(unchanged.unwrap_or((new, self.revision)));
        }
    }

    /// Applies an update, and returns whether its owner matches the filter.
    fn apply(&mut self, update: StateUpdate) -> bool {
        let StateUpdate { owner, change, .. } = update;
        match change {
            StateChange::Snapshot(entries) => {
                self.states.insert(owner.id, entries.into_iter().collect());
            }
            StateChange::Changes(changes) => {
                self.states.entry(owner.id).or_default().apply(changes);
            }
            StateChange::Ended => {
                self.states.remove(&owner.id);
            }
            _ => debug_assert!(false, "this crate pins the core, and knows every change"),
        }
        let at = self
            .members
            .binary_search_by_key(&owner.id, |(it, _)| it.id);
        let Some((_, revision)) = at.ok().and_then(|at| self.members.get_mut(at)) else {
            return false;
        };
        *revision = self.revision;
        true
    }

    fn item(&self) -> Vec<MemberWithState> {
        let members = self
            .members
            .iter()
            .map(|(member, revision)| MemberWithState {
                member: Arc::clone(member),
                entries: self.states.get(&member.id).cloned().unwrap_or_default(),
                revision: *revision,
            });
        members.collect()
    }
}

/// A change that was undone also gives a new snapshot.
fn is_unchanged(old: &Arc<MemberSnapshot>, new: &Arc<MemberSnapshot>) -> bool {
    Arc::ptr_eq(old, new)
        || (old.generation, old.status, old.address, &old.attributes)
            == (new.generation, new.status, new.address, &new.attributes)
}

impl Stream for MemberStateWatch {
    type Item = Vec<MemberWithState>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let id = self.waiter.id();
        // One lock covers both reads, so that no member appears with another generation's state.
        let changes = poll_item(&self.waiter, cx.waker(), |state| {
            if self.revision == 0 && !state.may_begin_watch() {
                return None;
            }
            let watcher = state.state_watchers.get_mut(id)?;
            let updates: Vec<_> = iter::from_fn(|| state.node.poll_state_watch(watcher)).collect();
            state.member_views.refresh(&state.node, &mut state.waiters);
            let members = state.member_views.take(&state.node, id);
            (members.is_some() || !updates.is_empty()).then_some((members, updates))
        });
        let Some((members, updates)) = ready!(changes) else {
            return Poll::Ready(None);
        };
        self.revision = self.revision.saturating_add(1);
        let mut has_changed = members.is_some();
        if let Some(members) = members {
            self.set_members(members);
        }
        for update in updates {
            has_changed |= self.apply(update);
        }
        if has_changed {
            return Poll::Ready(Some(self.item()));
        }
        // The waker is not registered yet. A loop here could be kept busy by other members' writes.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

iterable!(MemberStateWatch);

impl Drop for MemberStateWatch {
    fn drop(&mut self) {
        let id = self.waiter.id();
        self.waiter.host().clean_up(move |state| {
            state.member_views.remove(id);
            if let Some(watcher) = state.state_watchers.remove(id) {
                state.node.end_state_watch(watcher);
            }
        });
    }
}
