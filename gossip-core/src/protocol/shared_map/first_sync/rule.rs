//! What the initial sync waits for (rule M12d), as a pure function of what a node knows.
//!
//! Applying a peer's whole delta yields that peer's map, but the peer may be new too. A node
//! therefore needs a *basis*: a member that has one marks the end of its delta, and a node that
//! applies that delta inherits it. It originates at the oldest live member.

use smallvec::SmallVec;

use crate::base::identity::NodeId;

/// A list of distinct members.
pub(crate) type Ids = SmallVec<NodeId, 8>;

/// What a syncing node knows about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) has_basis: bool,
    /// Whether it has live peers, but has not learned a member table and may not start a cluster.
    pub(crate) awaits_table: bool,
    /// Whether its requests have gone unanswered for too long.
    pub(crate) has_timed_out: bool,
    /// Whether it has waited for absent members for `sync_timeout`.
    pub(crate) is_overdue: bool,
}

/// Why a member may have something that a syncing node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// It is older, so it has a basis or will get one first.
    Older,
    /// It is older, but too little of its log has arrived to show whether it has a map.
    OlderWithUnknownMap,
    /// It is in the sample of peers that may hold writes that have not spread yet.
    Sampled,
    /// Its digest differs, which does not prove that it has more.
    Differs,
    /// It has shown a write that the node lacks, or a version vector that includes one. That may be
    /// member state.
    Ahead,
    /// It is known to have held a shared key that the node lacks.
    HeldKeys,
}

/// One reason to wait for a member. A member may have several.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dependency {
    pub(crate) id: NodeId,
    pub(crate) reason: Reason,
    /// False if the member is down, has left, has restarted or is unknown.
    pub(crate) is_live: bool,
}

/// What a node waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// A basis. This ends at the latest when the older members are down.
    Basis,
    /// The maps of these live members. This ends at the latest when they are down.
    Peers(Ids),
    /// A peer's member table, which may list an older member. This times out.
    Table,
    /// A basis, or the keys of these absent members. Only this wait may need an operator.
    Absent(Ids),
}

/// Returns what a node waits for, or `None` if it is synced.
pub(crate) fn decide(facts: Facts, dependencies: &[Dependency]) -> Option<Wait> {
    let live = || dependencies.iter().filter(|it| it.is_live);
    // With a basis, a node has what a ready member had. A write that only absent members hold was
    // never promised to it.
    if !facts.has_basis {
        let has_older = live().any(|it| {
            it.reason == Reason::Older
                || (it.reason == Reason::OlderWithUnknownMap && !facts.has_timed_out)
        });
        let holders = || {
            dependencies
                .iter()
                .filter(|it| it.reason == Reason::HeldKeys)
        };
        // A live holder may have the keys of the absent ones too.
        let is_stalled = holders().next().is_some() && !holders().any(|it| it.is_live);
        // The oldest member gives the keys up for all, so that there is one basis.
        if is_stalled && (has_older || !facts.is_overdue) {
            return Some(Wait::Absent(distinct(holders().map(|it| it.id))));
        }
        if has_older {
            return Some(Wait::Basis);
        }
    }
    let awaited = live().filter(|it| match it.reason {
        Reason::Older | Reason::OlderWithUnknownMap => false,
        Reason::Sampled => !facts.has_timed_out,
        Reason::Differs | Reason::HeldKeys => !(facts.has_basis && facts.has_timed_out),
        Reason::Ahead => true,
    });
    let peers = distinct(awaited.map(|it| it.id));
    if !peers.is_empty() {
        return Some(Wait::Peers(peers));
    }
    (facts.awaits_table && !facts.has_basis && !facts.has_timed_out).then_some(Wait::Table)
}

/// Collects a few ids in order, without duplicates.
pub(crate) fn distinct(ids: impl IntoIterator<Item = NodeId>) -> Ids {
    let mut distinct = Ids::new();
    for id in ids {
        if !distinct.contains(&id) {
            distinct.push(id);
        }
    }
    distinct
}

#[cfg(test)]
mod tests;
