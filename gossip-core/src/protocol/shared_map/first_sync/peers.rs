//! The members that the initial sync depends on: their order by age, and which ones to ask (rule
//! M12b).

use alloc::vec::Vec;

use crate::base::capability::Capability;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::rng::below;
use crate::base::time::UnixTime;
use crate::context::{Effects, Env, Members};
use crate::model::membership::{Audience, MemberState, Record, Table};

/// The start time assumed for a member that is not up, which makes it younger than any other.
const NOT_UP: UnixTime = UnixTime::from_millis(u64::MAX);

/// Whether a member is known to have a map. An incomplete log may not show that.
pub(crate) fn has_map(record: &Record) -> bool {
    record.has_capability(Capability::Map)
}

/// Whether a member is live or down, and has not declared that it has no map.
pub(crate) fn may_hold_map(record: &Record) -> bool {
    matches!(record.state(), MemberState::Live | MemberState::Down) && record.has_map()
}

/// The sort key that puts the oldest member first.
pub(crate) fn age(record: &Record) -> (UnixTime, NodeId) {
    (record.up_since().unwrap_or(NOT_UP), record.id())
}

/// Whether a process can still deliver its map: it is a live member, and has not restarted.
pub(crate) fn is_live(table: &Table, peer: Origin) -> bool {
    table.get(peer.id).is_some_and(|record| {
        record.state() == MemberState::Live && record.log().generation() <= peer.generation
    })
}

/// The live members that are older than this node and may hold a map.
pub(crate) fn older<'a>(env: &Env, members: &'a Members) -> impl Iterator<Item = &'a Record> {
    let own = members.table.get(env.own_id).map(age);
    (members.table.iter()).filter(move |it| {
        it.state() == MemberState::Live && Some(age(it)) < own && may_hold_map(it)
    })
}

/// The live members with which this node exchanges and which may hold a map. They start at its
/// successor on the ring, so that different nodes prefer different members.
pub(crate) fn candidates<'a>(env: &Env, members: &'a Members) -> impl Iterator<Item = &'a Record> {
    let (table, own) = (&members.table, env.own_id);
    let bridges = table.overlay(Audience::Map).datacenters();
    let datacenter = table.datacenter_of(own);
    let is_bridge = bridges.bridges_of(datacenter).contains(&own);
    let remote = (bridges.bridges().live().iter())
        .filter(move |id| is_bridge && table.datacenter_of(**id) != datacenter);
    let local = table.overlay(Audience::Map).local(own);
    // Requests to an earlier process at this node's address would come back to this node.
    let address = env.address;
    let is_predecessor = move |it: &Record| it.heard().is_none() && it.address() == Some(address);
    let (before, after) = local.split_at(local.partition_point(|id| *id <= own));
    (after.iter().chain(before).chain(remote))
        .filter(move |id| **id != own)
        .filter_map(|id| table.get(*id))
        .filter(move |it| !is_predecessor(it))
}

/// Picks a random candidate from the older half of those older than this node, or from all if none
/// is older. A basis thus spreads in at most `log2(members)` steps, each of at most two rounds.
pub(crate) fn pick_older(env: &Env, members: &Members, effects: &mut Effects) -> Option<NodeId> {
    let own = age(members.table.get(env.own_id)?);
    let mut ages: Vec<_> = candidates(env, members).map(age).collect();
    if ages.iter().any(|other| *other < own) {
        ages.retain(|other| *other < own);
        let half = ages.len().div_ceil(2);
        ages.select_nth_unstable(half.saturating_sub(1));
        ages.truncate(half);
    }
    pick(effects, &ages).map(|(_, id)| id)
}

/// Picks two random candidates of this datacenter and one of another, whatever their age. The older
/// candidates may be unreachable, or may be waiting for another datacenter themselves.
pub(crate) fn pick_any(env: &Env, members: &Members, effects: &mut Effects) -> [Option<NodeId>; 3] {
    let table = &members.table;
    let is_local = |id: &NodeId| table.datacenter_of(*id) == table.datacenter_of(env.own_id);
    let ids = candidates(env, members).map(Record::id);
    let (local, remote): (Vec<_>, Vec<_>) = ids.partition(is_local);
    [&local, &local, &remote].map(|ids| pick(effects, ids))
}

pub(super) fn pick<T: Copy>(effects: &mut Effects, items: &[T]) -> Option<T> {
    items.get(below(&mut effects.rng, items.len())).copied()
}
