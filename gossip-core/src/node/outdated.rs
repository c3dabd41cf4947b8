//! Refuses members whose release is too old (rules U1e and U1f).
//!
//! Such a member's log is kept, so that table hashes and rings match those of nodes that still
//! accept it. Its datagrams are dropped, and it goes down like any silent member.

use core::net::SocketAddr;

use super::machine::Node;
use crate::base::capability::Capability;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Members, count};
use crate::model::member_log::attribute::Declared;
use crate::model::membership::{MemberState, Record};

/// The reason why a node has left right after its start: its cluster has a live member whose release
/// is too old.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the member at {address} runs a release before 0.12.0, so this node has left the cluster: upgrade all members to 0.12.0 first"
)]
#[non_exhaustive]
pub struct OutdatedCluster {
    /// The member.
    pub id: NodeId,
    /// Its address.
    pub address: SocketAddr,
}

/// The state of the refusal.
#[derive(Debug)]
pub(super) struct Outdated {
    /// Until when a node that is ready alone may still be called by the cluster that it belongs to.
    start_ends_at: Instant,
    /// The address that gets a notice of the refusal next.
    pub(super) notice_to: Option<SocketAddr>,
    cluster: Option<OutdatedCluster>,
}

impl Outdated {
    pub(super) const fn new(start_ends_at: Instant) -> Self {
        Self {
            start_ends_at,
            notice_to: None,
            cluster: None,
        }
    }
}

/// The record of a process whose release is too old. O(1) in a cluster without one.
fn outdated_record(members: &Members, process: Origin) -> Option<&Record> {
    if !members.table.any_lacks(Capability::Protocol) {
        return None;
    }
    let record = members.table.get(process.id)?;
    let is_outdated = !Capability::Protocol.is_in(record.advertised()?);
    (is_outdated && record.log().generation() == process.generation).then_some(record)
}

impl Node {
    /// Why this node has left on its own, if it has. It does so if it starts in a cluster with a
    /// member that is up and runs a release before 0.12.0. A rollout thus stops at its first node.
    #[must_use]
    pub const fn outdated_cluster(&self) -> Option<OutdatedCluster> {
        self.outdated.cluster
    }

    /// Refuses a datagram if its sender's release is too old. Returns whether it did.
    pub(super) fn refuse_outdated(&mut self, from: SocketAddr, sender: Origin) -> bool {
        let Some(record) = outdated_record(&self.members, sender) else {
            return false;
        };
        count(&mut self.effects.metrics.dropped.version);
        self.effects
            .emit_outdated(&self.env, record, Capability::Protocol);
        // A node that leaves an old cluster is itself at fault.
        if self.outdated.cluster.is_none() {
            self.outdated.notice_to = Some(from);
        }
        true
    }

    /// Whether to withhold a datagram, so that an outdated member never takes itself for joined.
    /// One that is down is still contacted, because an upgraded process may have its address.
    pub(super) fn is_withheld_from(&self, receiver: Origin) -> bool {
        let record = outdated_record(&self.members, receiver);
        record.is_some_and(|it| it.state() == MemberState::Live) && self.outdated.cluster.is_none()
    }

    /// Whether this node has yet to meet its cluster.
    pub(super) fn is_starting(&self) -> bool {
        let may_be_called = self.env.now < self.outdated.start_ends_at;
        !self.local.has_peer_table() && (may_be_called || !self.members.is_learned)
    }

    /// Leaves if a datagram has shown a starting node that an outdated member is part of the
    /// cluster. Otherwise this node would vote against a member that works.
    pub(super) fn leave_outdated_cluster(&mut self, sender: NodeId) {
        let table = &self.members.table;
        if !table.any_lacks(Capability::Protocol)
            || self.local.departure().is_some()
            || self.local.has_left()
        {
            return;
        }
        // Without the whole table, the votes against a dead member may not have arrived.
        let found = table.lacking(Capability::Protocol).find(|it| {
            (it.id() == sender || self.local.has_peer_table())
                && it.id() != self.env.own_id
                && it.state() == MemberState::Live
                && it.declared() == Declared::Up
                && !self.failure.votes().has_any_against(table, it.id())
        });
        let Some((record, address)) = found.and_then(|it| Some((it, it.address()?))) else {
            return;
        };
        let id = record.id();
        self.effects
            .emit_outdated(&self.env, record, Capability::Protocol);
        self.outdated.cluster = Some(OutdatedCluster { id, address });
        self.outdated.notice_to = None;
        self.leave();
    }
}
