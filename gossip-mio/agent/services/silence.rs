//! Why a healthy member may not answer a query.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use gossip_mio::gossip_core::{Capability, Member, Node, NodeId, Status};
use serde::{Deserialize, Serialize};

/// A cause of a missing answer that is not a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SilenceCause {
    /// The member is built without queries, or has refused the query.
    Unsupported,
    /// The member is in another datacenter, to which only bridges need a route.
    BehindBridges,
}

impl SilenceCause {
    pub(crate) const ALL: [Self; 2] = [Self::Unsupported, Self::BehindBridges];

    /// What the member table shows about a query between two members. Nothing excuses a member that
    /// is not up.
    pub(crate) fn between(node: &Node, from: NodeId, to: NodeId) -> Option<Self> {
        let ends = [node.member(from)?, node.member(to)?];
        let [from, to] = &ends;
        let lacks_queries =
            |one| advertises_features(one) && !one.has_capability(Capability::QueryRefusals);
        if ends.iter().any(|one| one.status() != Status::Up) {
            None
        } else if ends.iter().any(lacks_queries) {
            Some(Self::Unsupported)
        } else {
            let is_remote = from.datacenter() != to.datacenter();
            (is_remote && ends.iter().any(Member::is_behind_bridge)).then_some(Self::BehindBridges)
        }
    }

    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported (built without queries, or declined the query)",
            Self::BehindBridges => "in another datacenter (bridges do not relay queries)",
        }
    }
}

/// Whether a member's capabilities show its cargo features. Every release since 0.3.0 has batches
/// or declares that it has no map.
pub(crate) fn advertises_features(member: &Member<'_>) -> bool {
    !member.lacks(Capability::Batches)
}

/// The members that refused the last query that they were sent, as embedded nodes before 0.6.0 do.
#[derive(Debug, Default)]
pub(crate) struct Refusers(Mutex<HashSet<NodeId>>);

impl Refusers {
    /// Records the outcome of a query to `targets`.
    pub(crate) fn update(
        &self,
        node: &Node,
        targets: impl Iterator<Item = NodeId>,
        refused: &[NodeId],
    ) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for id in targets {
            all.remove(&id);
        }
        all.extend(refused);
        all.retain(|id| {
            node.member(*id)
                .is_some_and(|one| one.status() == Status::Up)
        });
    }

    /// Like [`SilenceCause::between`], but also considers refusals.
    pub(crate) fn silence(&self, node: &Node, from: NodeId, to: NodeId) -> Option<SilenceCause> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match all.contains(&from) || all.contains(&to) {
            true => Some(SilenceCause::Unsupported),
            false => SilenceCause::between(node, from, to),
        }
    }
}
