//! The shape of the push trees: the delegates of a segment, and the bridges to other datacenters.

#[cfg(feature = "map")]
use crate::base::capability::Capability;
use crate::base::compact::ShortList;
use crate::base::identity::NodeId;
use crate::base::time::millis;
use crate::context::{Effects, Env, Members};
use crate::model::membership::Audience;
use crate::model::membership::peers::handovers;
#[cfg(feature = "map")]
use crate::model::membership::segment;
use crate::model::membership::segment::{Delegation, Division, Segment, Tree, divide};
use crate::protocol::failure::votes::Votes;

/// Selects, for each push tree, a member of each other datacenter that forwards this node's writes
/// there.
pub(crate) fn remote_delegations(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    audience: Audience,
) -> impl Iterator<Item = (u8, Delegation)> + use<> {
    let trees = env.config.push_trees;
    let handovers = handovers(
        members.table.overlay(audience),
        env.own_id,
        trees,
        &mut effects.rng,
    );
    handovers
        .into_iter()
        .map(move |(tree, to)| (tree, full_delegation(to)))
}

/// The bridges of the map in the datacenter of `id`. Those with votes against them come last. The
/// first is its *importer* (rule D4a).
#[cfg(feature = "map")]
pub(crate) fn ranked_bridges(
    members: &Members,
    votes: &Votes,
    id: NodeId,
) -> impl Iterator<Item = NodeId> {
    let table = &members.table;
    let datacenters = table.overlay(Audience::Map).datacenters();
    let bridges = datacenters
        .bridges_of(table.datacenter_of(id))
        .iter()
        .copied();
    let is_doubted = move |id: &NodeId| votes.has_any_against(table, *id);
    let trusted = bridges.clone().filter(move |id| !is_doubted(id));
    trusted.chain(bridges.filter(is_doubted))
}

/// Redirects a tree's map writes for another datacenter to a fixed bridge there. That of the first
/// tree is the importer, which is thus the first to notice what its datacenter lacks.
#[cfg(feature = "map")]
pub(crate) fn by_rank(members: &Members, votes: &Votes, tree: u8, any: Delegation) -> Delegation {
    let bridge = ranked_bridges(members, votes, any.to).nth(tree.into());
    bridge.map_or(any, full_delegation)
}

/// Makes `to` responsible for forwarding a push to the whole id space.
pub(super) const fn full_delegation(to: NodeId) -> Delegation {
    Delegation {
        to,
        segment: Segment::ALL,
    }
}

/// Selects the members of other datacenters to which this node forwards a write of `origin`, a
/// local member that may not contact them itself. The local members that are configured to do so
/// divide the push trees among themselves (rule D1a), and take over the turns of those with votes
/// against them (rule P9).
pub(crate) fn bridge_delegations(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    audience: Audience,
    votes: &Votes,
    origin: NodeId,
    tree: u8,
) -> ShortList<Delegation, 4> {
    let (table, own) = (&members.table, env.own_id);
    let (datacenter, datacenters) = (
        table.datacenter_of(own),
        table.overlay(audience).datacenters(),
    );
    if table.datacenter_of(origin) != datacenter || datacenters.may_cross(datacenter, origin) {
        return ShortList::new();
    }
    let bridges = datacenters.bridges_of(datacenter);
    let mut in_turn = bridges.iter().cycle().skip(tree.into()).take(bridges.len());
    // A bridge never skips itself, because the next one may not know of the votes.
    if in_turn.find(|id| **id == own || !votes.has_any_against(table, **id)) != Some(&own) {
        return ShortList::new();
    }
    let all = remote_delegations(env, members, effects, audience).filter(|(of, _)| *of == tree);
    all.map(|(_, delegation)| delegation).collect()
}

/// Divides an id range into parts, and picks the member that forwards a push in each. It avoids
/// members with failure votes against them if it can (rule P9).
pub(super) fn split(
    env: &Env,
    members: &Members,
    audience: Audience,
    votes: &Votes,
    tree: u8,
    segment: Segment,
) -> Division {
    let fanout = usize::from(env.config.push_fanout);
    let live = members.table.overlay(audience).local(env.own_id);
    divide(
        live,
        env.own_id,
        segment,
        fanout,
        tree_of(env, tree),
        |id| votes.has_any_against(&members.table, id),
    )
}

/// Whether a push takes more than one hop to reach the local datacenter.
#[cfg(feature = "map")]
pub(crate) fn has_delegates(env: &Env, members: &Members) -> bool {
    members.table.overlay(Audience::Map).local(env.own_id).len()
        > usize::from(env.config.push_fanout)
}

/// The member that collects small map write batches in this interval (rule M10l). `None` if a push
/// reaches all members in one hop.
#[cfg(feature = "map")]
pub(crate) fn collector(env: &Env, members: &Members, votes: &Votes) -> Option<Delegation> {
    let table = &members.table;
    let live = table.overlay(Audience::Map).local(env.own_id);
    if !has_delegates(env, members) {
        return None;
    }
    let is_unfit = |id| {
        let can_collect = table.get(id).is_some_and(|it| it.is_staying());
        !can_collect || votes.has_any_against(table, id)
    };
    segment::delegation(Segment::ALL, live, tree_of(env, 0), is_unfit)
}

/// The number of parts into which a node divides an id range for an offer. Each child fetches a
/// copy over this node's link, so the tree is narrower than a push tree.
#[cfg(feature = "map")]
const OFFER_FANOUT: usize = 4;

/// Whether a member is known to have a map, and so fetches what it is offered.
#[cfg(feature = "map")]
pub(crate) fn understands_offers(members: &Members, id: NodeId) -> bool {
    let record = members.table.get(id);
    record.is_some_and(|record| record.has_capability(Capability::Map))
}

/// Selects the members to which this node offers map writes on behalf of an id range (rule M10g).
#[cfg(feature = "map")]
pub(crate) fn offer_delegations(
    env: &Env,
    members: &Members,
    votes: &Votes,
    segment: Segment,
) -> ShortList<Delegation, 8> {
    let live = members.table.overlay(Audience::Map).local(env.own_id);
    let is_doubted =
        |id| votes.has_any_against(&members.table, id) || !understands_offers(members, id);
    segment::delegate_all(
        live,
        env.own_id,
        segment,
        OFFER_FANOUT,
        tree_of(env, 0),
        is_doubted,
    )
}

/// Returns the push tree `number` for the current wall-clock interval. The forwarding members
/// change every interval to spread the load. Clock skew only makes nodes choose different ones, so
/// that fewer updates share datagrams.
fn tree_of(env: &Env, number: u8) -> Tree {
    let interval = millis(env.config.interval).max(1);
    let wall = env.clock.wall(env.now).as_millis();
    Tree {
        number,
        interval: wall.checked_div(interval).unwrap_or(0),
    }
}

/// The id range in which this node forwards the pushes of a tree, whichever node starts the push.
/// `None` if it is a leaf.
#[cfg(feature = "map")]
pub(crate) fn served(env: &Env, members: &Members, tree: u8) -> Option<Segment> {
    let live = members.table.overlay(Audience::Map).local(env.own_id);
    let fanout = usize::from(env.config.push_fanout);
    segment::served(live, env.own_id, fanout, tree_of(env, tree))
}

/// The member to which this node advertises its latest updates. It changes every interval, and each
/// member hears from exactly one other as far as tables and clocks agree.
#[cfg(any(feature = "map", feature = "broadcast-channel"))]
pub(crate) fn listener(env: &Env, members: &Members, audience: Audience) -> Option<NodeId> {
    let live = members.table.overlay(audience).local(env.own_id);
    let others = live.len().checked_sub(1).filter(|others| *others > 0)?;
    let own = live.partition_point(|id| *id < env.own_id);
    let at = own.saturating_add(tree_of(env, 0).distance(others));
    let wrapped = at.checked_sub(live.len()).unwrap_or(at);
    live.get(wrapped).copied()
}
