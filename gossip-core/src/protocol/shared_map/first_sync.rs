//! The initial sync: detecting when a node first has the complete map (rules M12a, M12b).
//!
//! Applying a peer's whole delta yields that peer's map, but the peer may be new too. The synced
//! state is therefore inherited from older members: a synced member marks the end of its delta, and
//! a node that applies that delta becomes synced. The state originates at the oldest member, which
//! has no older member to ask.
//!
//! A node whose seeds do not answer is the oldest member that it knows, so its sync ends at once.
//! If it finds the cluster later, ordinary anti-entropy delivers the map, and the node only watches
//! for evidence that it has caught up (rule N3c).

use alloc::vec::Vec;

use crate::base::identity::NodeId;
use crate::base::rng::below;
use crate::base::time::UnixTime;
use crate::context::{Effects, Env, Members};
use crate::model::membership::{MemberState, Record, Table};
use crate::model::replica::Map;
use crate::protocol::local::readiness::MapSync;

/// The number of rounds after which a node treats its map as complete although no member with a
/// complete map has answered. The older members may be built without a map.
const MAX_FIRST_SYNC_ROUNDS: u8 = 30;

/// For a node that finished its initial sync alone: the number of rounds without a delta in transit
/// after which a peer's equal digest confirms that it has caught up. Until then the peer may be
/// another such node that is waiting for the same map.
const QUIET_ROUNDS: u8 = 5;

/// The start time assumed for a member that is not up, which makes it younger than any other.
const NOT_UP: UnixTime = UnixTime::from_millis(u64::MAX);

/// The state of the initial sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FirstSync {
    /// The node has not joined yet.
    #[default]
    Joining,
    /// The number of rounds spent requesting a delta, and the member to ask again. Each member is
    /// asked twice in a row, because the first request may only trigger address validation.
    Requesting(u8, Option<NodeId>),
    /// The sync ended while no other member was live, so the map may be incomplete. Counts the
    /// rounds without a delta in transit since a member was found.
    Unconfirmed(u8),
    /// The node is synced and has emitted `MapSynced`.
    Done,
}

impl FirstSync {
    /// Whether the sync has ended and `MapSynced` has been emitted.
    pub(super) const fn is_done(self) -> bool {
        matches!(self, Self::Unconfirmed(_) | Self::Done)
    }

    pub(super) const fn progress(self, map: &Map) -> MapSync {
        match self {
            Self::Joining | Self::Requesting(..) => MapSync::Pending,
            Self::Unconfirmed(_) if !map.has_synced_delta() => MapSync::Unconfirmed,
            Self::Unconfirmed(_) | Self::Done => MapSync::Confirmed,
        }
    }

    /// Handles a peer with the same map digest. That confirms the sync if the peer is older, since
    /// a younger one may not have the map yet. The oldest member has to rely on any member that is
    /// up.
    pub(super) fn on_equal_summary(&mut self, env: &Env, members: &Members, peer: NodeId) {
        if matches!(self, Self::Unconfirmed(QUIET_ROUNDS..)) {
            let (own, other) = (age(&members.table, env.own_id), age(&members.table, peer));
            if other < own || (other.0 != NOT_UP && is_oldest(env, members)) {
                *self = Self::Done;
            }
        }
    }

    /// Starts the sync once this node has joined.
    pub(super) fn begin(&mut self) {
        debug_assert_eq!(*self, Self::Joining, "a node joins once");
        *self = Self::Requesting(0, None);
    }

    /// Restarts the timeout, because a member has answered with a map that exceeds the size limit.
    pub(super) const fn extend(&mut self) {
        if let Self::Requesting(rounds, _) | Self::Unconfirmed(rounds) = self {
            *rounds = 0;
        }
    }

    /// Restarts the count of idle rounds, because a delta is in transit.
    pub(super) const fn on_transfer(&mut self) {
        if let Self::Unconfirmed(rounds) = self {
            *rounds = 0;
        }
    }

    /// Ends the sync if the map has become synced. Returns whether to emit `MapSynced` now.
    pub(super) fn ends(&mut self, members: &Members, map: &Map) -> bool {
        let ends = matches!(self, Self::Requesting(..)) && map.is_synced();
        if ends {
            *self = match members.table.live_len() {
                ..=1 => Self::Unconfirmed(0),
                _ => Self::Done,
            };
        }
        ends
    }

    /// The member to request a delta from in this round. Declares the map synced if this node is
    /// the oldest or the sync has timed out.
    pub(super) fn next(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        map: &mut Map,
    ) -> Option<NodeId> {
        if let Self::Unconfirmed(rounds) = *self {
            *self = match members.table.live_len() {
                ..=1 => Self::Unconfirmed(0),
                _ if rounds >= MAX_FIRST_SYNC_ROUNDS => Self::Done,
                _ => Self::Unconfirmed(rounds.saturating_add(1)),
            };
        }
        let (Self::Requesting(rounds, retry), false) = (self, map.is_synced()) else {
            return None;
        };
        if *rounds >= MAX_FIRST_SYNC_ROUNDS || is_oldest(env, members) {
            map.set_synced();
            return None;
        }
        *rounds = rounds.saturating_add(1);
        let again = retry.take();
        let peer = again.or_else(|| pick_sync_peer(env, members, effects))?;
        *retry = again.is_none().then_some(peer);
        Some(peer)
    }
}

/// Whether no other member has been up for longer.
fn is_oldest(env: &Env, members: &Members) -> bool {
    let own = age(&members.table, env.own_id);
    let mut others = members.table.iter().map(|record| record.id());
    !others.any(|id| age(&members.table, id) < own)
}

/// The sort key that puts the oldest member first, and members that are not up last.
fn age(table: &Table, id: NodeId) -> (UnixTime, NodeId) {
    let record = table.get(id);
    let live = record.filter(|record| record.state() == MemberState::Live);
    let since = live.and_then(Record::up_since);
    (since.unwrap_or(NOT_UP), id)
}

/// Picks a random exchange peer from the older half of those older than this node, or from all if
/// none is older. The synced state thus spreads in at most `log2(members)` steps, each of at most
/// two rounds.
fn pick_sync_peer(env: &Env, members: &Members, effects: &mut Effects) -> Option<NodeId> {
    let (table, own) = (&members.table, env.own_id);
    let (rng, bridges) = (&mut effects.rng, table.datacenters());
    let is_bridge = bridges.bridges_of(table.datacenter_of(own)).contains(&own);
    let remote = bridges.bridges().live().iter().filter(|_| is_bridge);
    let reachable = table.local_ring(own).live().iter().chain(remote).copied();
    let mut candidates: Vec<NodeId> = reachable.filter(|id| *id != own).collect();
    let since = age(table, own);
    if candidates.iter().any(|id| age(table, *id) < since) {
        candidates.retain(|id| age(table, *id) < since);
        let half = candidates.len().div_ceil(2);
        candidates.select_nth_unstable_by_key(half.saturating_sub(1), |id| age(table, *id));
        candidates.truncate(half);
    }
    let at = below(rng, candidates.len());
    candidates.get(at).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::Generation;
    use crate::base::origin::Origin;
    use crate::protocol::testing::{Context, context};

    #[test]
    fn first_sync_times_out_after_thirty_rounds() {
        let mut context = context(|_| ());
        let older = context.learn(1);
        assert!(
            older < context.env.own_id,
            "of two with the same age the smaller id counts as older"
        );
        let (id, generation) = (context.env.own_id, Generation::ZERO);
        let mut map = Map::new(Origin { id, generation }, "", 0);
        let mut first_sync = FirstSync::Joining;
        assert_eq!(
            first_sync.next(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map
            ),
            None
        );
        first_sync.begin();
        for _ in 0..MAX_FIRST_SYNC_ROUNDS {
            let picked = first_sync.next(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map,
            );
            assert_eq!(picked, Some(older));
            assert!(!first_sync.ends(&context.members, &map));
        }
        assert_eq!(
            first_sync.next(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map
            ),
            None
        );
        assert!(first_sync.ends(&context.members, &map) && first_sync.is_done());
        assert!(!first_sync.ends(&context.members, &map), "it is told once");
    }

    /// A node whose sync has ended while it was alone.
    fn synced_alone() -> (Context, Map, FirstSync) {
        let mut context = context(|_| ());
        let (id, generation) = (context.env.own_id, Generation::ZERO);
        let mut map = Map::new(Origin { id, generation }, "", 0);
        let mut first_sync = FirstSync::Requesting(0, None);
        assert_eq!(
            first_sync.next(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map
            ),
            None
        );
        assert!(first_sync.ends(&context.members, &map) && first_sync.is_done());
        (context, map, first_sync)
    }

    #[test]
    fn a_sync_that_ended_alone_is_confirmed_thirty_rounds_after_a_member_is_found() {
        let (mut context, mut map, mut first_sync) = synced_alone();
        for _ in 0..2 * MAX_FIRST_SYNC_ROUNDS {
            assert_eq!(
                first_sync.next(
                    &context.env,
                    &context.members,
                    &mut context.effects,
                    &mut map
                ),
                None
            );
        }
        context.learn(1);
        for _ in 0..=MAX_FIRST_SYNC_ROUNDS {
            assert_eq!(first_sync.progress(&map), MapSync::Unconfirmed);
            assert_eq!(
                first_sync.next(
                    &context.env,
                    &context.members,
                    &mut context.effects,
                    &mut map
                ),
                None
            );
        }
        assert_eq!(first_sync.progress(&map), MapSync::Confirmed);
        assert!(
            !first_sync.ends(&context.members, &map),
            "the event fires once"
        );
    }

    #[test]
    fn only_an_older_member_with_the_same_map_confirms_a_sync_that_ended_alone() {
        let (mut context, mut map, mut first_sync) = synced_alone();
        let (older, younger) = (context.learn(1), context.learn(u16::MAX));
        assert!(older < context.env.own_id && context.env.own_id < younger);
        first_sync.next(
            &context.env,
            &context.members,
            &mut context.effects,
            &mut map,
        );
        first_sync.on_transfer();
        for _ in 0..QUIET_ROUNDS {
            first_sync.on_equal_summary(&context.env, &context.members, older);
            assert_eq!(first_sync.progress(&map), MapSync::Unconfirmed);
            first_sync.next(
                &context.env,
                &context.members,
                &mut context.effects,
                &mut map,
            );
        }
        first_sync.on_equal_summary(&context.env, &context.members, younger);
        assert_eq!(first_sync.progress(&map), MapSync::Unconfirmed);
        first_sync.on_equal_summary(&context.env, &context.members, older);
        assert_eq!(first_sync.progress(&map), MapSync::Confirmed);
    }

    #[test]
    fn first_sync_tries_each_older_member_twice() {
        let mut context = context(|_| ());
        let older: Vec<NodeId> = (1..=10).map(|number| context.learn(number)).collect();
        let (id, generation) = (context.env.own_id, Generation::ZERO);
        let mut map = Map::new(Origin { id, generation }, "", 0);
        let mut first_sync = FirstSync::Requesting(0, None);
        let mut next = || {
            first_sync
                .next(
                    &context.env,
                    &context.members,
                    &mut context.effects,
                    &mut map,
                )
                .unwrap()
        };
        for _ in 0..MAX_FIRST_SYNC_ROUNDS / 2 {
            let (first, second) = (next(), next());
            assert_eq!(first, second);
            assert!(older[..5].contains(&first), "{first}");
        }
    }
}
