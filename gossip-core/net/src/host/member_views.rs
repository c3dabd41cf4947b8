//! Decides when the view of a membership watch has changed.
//!
//! A view is summarised by the sum of its members' keyed hashes. A watch is due while that sum
//! differs from the one that it last yielded, so a change that is undone in time wakes nothing.
//! An unchanged member table costs O(ring neighbours) per turn. In a changed one, only the changed
//! members are hashed again, and only those get new snapshots.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use gossip_core::hosting::{HostedMembers, MembersRevision};
use gossip_core::placement::Site;
use gossip_core::{Generation, Member, MemberSnapshot, Node, NodeId, Status};

use super::waiters::{WaiterId, Waiters};
use crate::api::items::MemberFilter;
use crate::api::placement::Placement;

#[derive(Debug, Default)]
pub(crate) struct MemberViews {
    views: BTreeMap<WaiterId, View>,
    /// The revision that `members` and the views reflect. `None` while there are no views.
    revision: Option<MembersRevision>,
    members: BTreeMap<NodeId, MemberVersion>,
    hasher: RandomState,
}

/// A member's generation, log version and status. Nothing visible changes unless these do.
type MemberVersion = (Generation, u64, Status);

/// What a view shows.
#[derive(Debug)]
pub(crate) enum Selection {
    Members(MemberFilter),
    Sites(Placement),
}

#[derive(Debug)]
struct View {
    selection: Selection,
    selected: BTreeMap<NodeId, Selected>,
    sum: u64,
    /// The sum when the view was last yielded.
    yielded: Option<u64>,
}

/// A member in a view.
#[derive(Debug)]
struct Selected {
    hash: u64,
    /// What the watch has yielded for this hash, if anything.
    snapshot: Option<Arc<MemberSnapshot>>,
}

impl MemberViews {
    pub(crate) fn add(
        &mut self,
        node: &Node,
        id: WaiterId,
        selection: Selection,
        waiters: &mut Waiters,
    ) {
        let mut view = View {
            selection,
            selected: BTreeMap::new(),
            sum: 0,
            yielded: None,
        };
        for member in node.members() {
            view.update(&member, &self.hasher, &mut None);
        }
        self.views.insert(id, view);
        self.refresh(node, waiters);
    }

    /// Makes a watch yield its view again.
    pub(crate) fn repeat(&mut self, id: WaiterId) {
        if let Some(view) = self.views.get_mut(&id) {
            view.yielded = None;
        }
    }

    pub(crate) fn remove(&mut self, id: WaiterId) {
        self.views.remove(&id);
        if self.views.is_empty() {
            self.revision = None;
            self.members.clear();
        }
    }

    /// Brings the views up to date, and wakes the watches whose view has changed.
    pub(crate) fn refresh(&mut self, node: &Node, waiters: &mut Waiters) {
        if self.views.is_empty() {
            return;
        }
        let revision = node.members_revision();
        if self.revision.as_ref() == Some(&revision) {
            return;
        }
        let changed = (self.revision.take()).and_then(|it| node.members_between(&it, &revision));
        self.revision = Some(revision);
        let changed = changed.unwrap_or_else(|| {
            let current = node.members().map(|member| member.id());
            self.members.keys().copied().chain(current).collect()
        });
        for id in changed {
            self.update(node, id);
        }
        for (id, view) in &self.views {
            if view.yielded != Some(view.sum) {
                waiters.wake_one(*id);
            }
        }
    }

    fn update(&mut self, node: &Node, id: NodeId) {
        let Some(member) = node.member(id) else {
            self.members.remove(&id);
            self.views.values_mut().for_each(|view| view.set(id, None));
            return;
        };
        let version = (member.generation(), member.frontier(), member.status());
        if self.members.insert(id, version) != Some(version) {
            let mut whole = None;
            for view in self.views.values_mut() {
                view.update(&member, &self.hasher, &mut whole);
            }
        }
    }

    /// The members of a watch's view by id, if that differs from the one that the watch last took.
    pub(crate) fn take(&mut self, node: &Node, id: WaiterId) -> Option<Vec<Arc<MemberSnapshot>>> {
        let view = self.take_view(id)?;
        let mut members = Vec::with_capacity(view.selected.len());
        for (id, selected) in &mut view.selected {
            if selected.snapshot.is_none() {
                selected.snapshot = node.member(*id).map(|it| Arc::new(it.snapshot()));
            }
            members.extend(selected.snapshot.clone());
        }
        Some(members)
    }

    /// Like [`Self::take`], for the sites of a ring.
    pub(crate) fn take_sites(&mut self, node: &Node, id: WaiterId) -> Option<Vec<Site>> {
        let view = self.take_view(id)?;
        let Selection::Sites(placement) = &view.selection else {
            return None;
        };
        Some(
            view.members(node)
                .filter_map(|it| placement.site_of(&it))
                .collect(),
        )
    }

    fn take_view(&mut self, id: WaiterId) -> Option<&mut View> {
        let view = self.views.get_mut(&id)?;
        let has_changed = view.yielded.replace(view.sum) != Some(view.sum);
        has_changed.then_some(view)
    }
}

impl View {
    fn members<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = Member<'a>> {
        self.selected.keys().filter_map(|id| node.member(*id))
    }

    /// `whole` keeps the member's [`hash`] for the next view.
    fn update(&mut self, member: &Member<'_>, hasher: &RandomState, whole: &mut Option<u64>) {
        let hash = match &self.selection {
            Selection::Members(filter) if filter.matches(member) => {
                Some(*whole.get_or_insert_with(|| hash(hasher, member)))
            }
            Selection::Members(_) => None,
            Selection::Sites(placement) => placement.site_of(member).map(|it| hasher.hash_one(it)),
        };
        self.set(member.id(), hash);
    }

    fn set(&mut self, id: NodeId, hash: Option<u64>) {
        let old = self.selected.get(&id).map(|it| it.hash);
        if old == hash {
            return;
        }
        if let Some(hash) = hash {
            let snapshot = None;
            self.selected.insert(id, Selected { hash, snapshot });
        } else {
            self.selected.remove(&id);
        }
        self.sum = (self.sum.wrapping_sub(old.unwrap_or(0))).wrapping_add(hash.unwrap_or(0));
    }
}

/// Hashes what a watch reacts to. Heartbeats, votes, broadcasts and the order of the attributes are
/// left out.
fn hash(hasher: &RandomState, member: &Member<'_>) -> u64 {
    let id = member.id();
    let place = (member.address(), member.datacenter());
    let own = hasher.hash_one((id, member.generation(), member.status(), place));
    let attributes = member.attributes().map(|it| hasher.hash_one((id, it)));
    attributes.fold(own, u64::wrapping_add)
}
