//! Decides whose clocks count towards the estimate of the local skew (rule C2a).

use super::samples::MAX_CLOCK_SAMPLES;
use crate::base::identity::NodeId;
use crate::base::time::UnixTime;
use crate::context::{Env, Members};

/// The start of the year 2000. An earlier time is an uptime, or a clock that was never set.
const MIN_SET_CLOCK: UnixTime = UnixTime::from_millis(946_684_800_000);

/// Whether a peer that reports `wall` has no wall clock, while this node has one.
pub(super) fn is_clockless(env: &Env, wall: UnixTime) -> bool {
    wall < MIN_SET_CLOCK && env.clock.wall(env.now) >= MIN_SET_CLOCK
}

/// Whether this node has a map, and the member has declared that it has none.
#[cfg(feature = "map")]
pub(super) fn lacks_map(members: &Members, id: NodeId) -> bool {
    members.table.get(id).is_some_and(|it| !it.has_map())
}

#[cfg(not(feature = "map"))]
pub(super) const fn lacks_map(_: &Members, _: NodeId) -> bool {
    false
}

/// The peers whose clocks count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Voters {
    /// All peers, because none has a map. A lone gateway still needs its clock confirmed (rule C4).
    #[default]
    All,
    /// The peers with a map, of which at most this many count.
    WithMap(usize),
}

impl Voters {
    pub(super) fn of(env: &Env, members: &Members) -> Self {
        let (table, own) = (&members.table, env.own_id);
        let bridges = (table.is_bridge(own)).then(|| table.datacenters().bridges().live());
        let remote = bridges.into_iter().flatten();
        let remote = remote.filter(|id| !table.share_datacenter(own, **id));
        let peers = table.local_ring(own).live().iter().chain(remote);
        let with_map = peers.filter(|id| **id != own && !lacks_map(members, **id));
        match with_map.take(MAX_CLOCK_SAMPLES).count() {
            0 => Self::All,
            // Members that join before the next count must not be left out.
            count if count >= members.exchange_peers(env) => Self::WithMap(MAX_CLOCK_SAMPLES),
            count => Self::WithMap(count),
        }
    }

    pub(super) fn excludes(self, members: &Members, id: NodeId) -> bool {
        matches!(self, Self::WithMap(_)) && lacks_map(members, id)
    }

    /// The number of live voters. It is exact up to [`MAX_CLOCK_SAMPLES`].
    pub(super) fn count(self, env: &Env, members: &Members) -> usize {
        let peers = members.exchange_peers(env);
        match self {
            Self::WithMap(max) if max < MAX_CLOCK_SAMPLES => peers.min(max),
            _ => peers,
        }
    }
}
