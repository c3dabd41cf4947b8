//! Decides whose clocks count towards the estimate of the local skew (rule C2a).

use super::samples::MAX_CLOCK_SAMPLES;
use crate::base::identity::NodeId;
use crate::base::time::{MIN_SET_CLOCK, UnixTime};
use crate::context::{Env, Members};
use crate::model::membership::Audience;

/// The members whose clocks decide, unless this node has no such peer.
#[cfg(feature = "map")]
const PREFERRED: Audience = Audience::Map;
#[cfg(not(feature = "map"))]
const PREFERRED: Audience = Audience::All;

/// Whether this node has a wall clock.
pub(super) fn has_clock(env: &Env) -> bool {
    env.clock.wall(env.now) >= MIN_SET_CLOCK
}

/// Whether a peer that reports `wall` has no wall clock, while this node has one.
pub(super) fn is_clockless(env: &Env, wall: UnixTime) -> bool {
    wall < MIN_SET_CLOCK && has_clock(env)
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
#[derive(Clone, Copy, Debug)]
pub(super) struct Voters {
    /// All peers count if none with a map can vote, because a lone gateway still needs its clock
    /// confirmed (rule C4).
    audience: Audience,
    /// Their number, if leaving out the clockless peers makes a difference.
    max: Option<usize>,
}

impl Default for Voters {
    fn default() -> Self {
        Self {
            audience: Audience::All,
            max: None,
        }
    }
}

impl Voters {
    pub(super) fn of(
        env: &Env,
        members: &Members,
        silent: &[NodeId],
        is_sampled: impl Fn(NodeId) -> bool,
    ) -> Self {
        let audience = match with_clocks(env, members, PREFERRED, silent, &is_sampled) {
            0 => Audience::All,
            _ => PREFERRED,
        };
        let count = with_clocks(env, members, audience, &[], &is_sampled);
        let all = Self {
            audience,
            max: None,
        };
        // Without a limit, members that join before the next count are included.
        let max = (count < all.count(env, members)).then_some(count);
        Self { audience, max }
    }

    pub(super) fn excludes(self, members: &Members, id: NodeId) -> bool {
        self.audience != Audience::All && lacks_map(members, id)
    }

    /// The live voters, up to [`MAX_CLOCK_SAMPLES`].
    pub(super) fn iter(self, env: &Env, members: &Members) -> impl Iterator<Item = NodeId> {
        peers(env, members, self.audience).take(self.max.unwrap_or(MAX_CLOCK_SAMPLES))
    }

    pub(super) fn count(self, env: &Env, members: &Members) -> usize {
        self.iter(env, members).count()
    }

    /// As [`Voters::count`], without the `silent` members.
    pub(super) fn count_heard(
        self,
        env: &Env,
        members: &Members,
        silent: &[NodeId],
        is_sampled: impl Fn(NodeId) -> bool,
    ) -> usize {
        with_clocks(env, members, self.audience, silent, &is_sampled)
    }
}

/// The live members of an audience that this node contacts in its rounds.
fn peers(env: &Env, members: &Members, audience: Audience) -> impl Iterator<Item = NodeId> {
    let (table, own) = (&members.table, env.own_id);
    let overlay = table.overlay(audience);
    let crosses = overlay.datacenters().len() > 1 && overlay.is_bridge(own);
    let bridges = crosses.then(|| overlay.datacenters().bridges().live());
    let remote = bridges.into_iter().flatten();
    let remote = remote.filter(move |id| !table.share_datacenter(own, **id));
    let all = overlay.local(own).iter().chain(remote);
    all.copied().filter(move |id| *id != own)
}

/// Counts the peers that have a wall clock and are not `silent`, up to [`MAX_CLOCK_SAMPLES`].
fn with_clocks(
    env: &Env,
    members: &Members,
    audience: Audience,
    silent: &[NodeId],
    is_sampled: &dyn Fn(NodeId) -> bool,
) -> usize {
    // A member keeps its generation when it adopts the time, so only a sample shows that it has.
    let is_set = |id| is_sampled(id) || !is_clockless(env, members.known(id).0.stamp().time());
    let voters = peers(env, members, audience).filter(|id| !silent.contains(id) && is_set(*id));
    voters.take(MAX_CLOCK_SAMPLES).count()
}
