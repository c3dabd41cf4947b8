//! Decides when the view of a membership watch has changed.
//!
//! A view is summarised by the sum of its members' keyed hashes. A watch is due while that sum
//! differs from the one that it last yielded, so a change that is undone in time wakes nothing.
//! An unchanged member table costs O(ring neighbours) per turn. A changed one costs one pass over
//! the members, however many watches there are, and only changed members are hashed again.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::hash::BuildHasher;
use std::hash::RandomState;

use super::waiters::{WaiterId, Waiters};
use crate::adapter::items::MemberFilter;
use crate::base::identity::{Generation, NodeId};
use crate::node::{Member, MemberSnapshot, MembersRevision, Node, Status};

#[derive(Debug, Default)]
pub(super) struct MemberViews {
    views: BTreeMap<WaiterId, View>,
    /// The revision that `members` and the views reflect. `None` while there are no views.
    revision: Option<MembersRevision>,
    members: BTreeMap<NodeId, MemberVersion>,
    hasher: RandomState,
}

/// A member's generation, log version and status. Nothing visible changes unless these do.
type MemberVersion = (Generation, u64, Status);

#[derive(Debug)]
struct View {
    filter: MemberFilter,
    /// The hash of each member that matches the filter.
    hashes: BTreeMap<NodeId, u64>,
    sum: u64,
    /// The sum when the view was last yielded.
    yielded: Option<u64>,
}

impl MemberViews {
    pub(super) fn add(
        &mut self,
        node: &Node,
        id: WaiterId,
        filter: MemberFilter,
        waiters: &mut Waiters,
    ) {
        let mut view = View {
            filter,
            hashes: BTreeMap::new(),
            sum: 0,
            yielded: None,
        };
        for member in node.members() {
            view.update(&member, hash(&self.hasher, &member));
        }
        self.views.insert(id, view);
        self.refresh(node, waiters);
    }

    pub(super) fn remove(&mut self, id: WaiterId) {
        self.views.remove(&id);
        if self.views.is_empty() {
            self.revision = None;
            self.members.clear();
        }
    }

    /// Brings the views up to date, and wakes the watches whose view has changed.
    pub(super) fn refresh(&mut self, node: &Node, waiters: &mut Waiters) {
        if self.views.is_empty() {
            return;
        }
        let revision = Some(node.members_revision());
        if revision == self.revision {
            return;
        }
        self.revision = revision;
        self.members.retain(|id, _| {
            let is_member = node.member(*id).is_some();
            if !is_member {
                self.views.values_mut().for_each(|view| view.set(*id, None));
            }
            is_member
        });
        for member in node.members() {
            let version = (member.generation(), member.frontier(), member.status());
            if self.members.insert(member.id(), version) != Some(version) {
                let hash = hash(&self.hasher, &member);
                (self.views.values_mut()).for_each(|view| view.update(&member, hash));
            }
        }
        for (id, view) in &self.views {
            if view.yielded != Some(view.sum) {
                waiters.wake_one(*id);
            }
        }
    }

    /// A watch's view, if it differs from the one that the watch last took.
    pub(super) fn take(&mut self, node: &Node, id: WaiterId) -> Option<Vec<MemberSnapshot>> {
        let view = self.views.get_mut(&id)?;
        (view.yielded.replace(view.sum) != Some(view.sum)).then(|| {
            let members = view.hashes.keys().filter_map(|id| node.member(*id));
            members.map(|member| member.snapshot()).collect()
        })
    }
}

impl View {
    fn update(&mut self, member: &Member<'_>, hash: u64) {
        self.set(member.id(), self.filter.matches(member).then_some(hash));
    }

    fn set(&mut self, id: NodeId, hash: Option<u64>) {
        let old = match hash {
            Some(hash) => self.hashes.insert(id, hash),
            None => self.hashes.remove(&id),
        };
        self.sum = (self.sum.wrapping_sub(old.unwrap_or(0))).wrapping_add(hash.unwrap_or(0));
    }
}

/// Hashes what a watch reacts to. Heartbeats, votes, broadcasts and the order of the attributes are
/// left out.
fn hash(hasher: &RandomState, member: &Member<'_>) -> u64 {
    let id = member.id();
    let own = hasher.hash_one((id, member.generation(), member.status(), member.address()));
    let attributes = member.attributes().map(|it| hasher.hash_one((id, it)));
    attributes.fold(own, u64::wrapping_add)
}
