//! Whether this node has found its cluster or may start one, and whether it is ready to serve
//! (rules N3b, U1a).

use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;

use super::machine::Local;
use super::standing::Standing;
use crate::api::seed::SeedList;
use crate::base::time::Instant;
use crate::context::{Env, Members};

/// Intervals without new information after which a joining node stops waiting for the member table
/// (rule N3).
pub(crate) const JOIN_IDLE_INTERVALS: u32 = 3;

/// Whether a node has joined its cluster and has the shared map, or why not. See
/// [`Node::readiness`](crate::Node::readiness).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Readiness {
    /// The node is contacting its seeds or learning the member table.
    Joining,
    /// The node knows fewer members than [`Config::expect`](crate::Config::expect).
    AwaitingMembers,
    /// The node knows no other live member, and none of its seeds has an address yet.
    SeedsUnresolved,
    /// The node knows no other live member and may not start a cluster. It keeps contacting its
    /// seeds.
    NoSeedAnswered,
    /// The node has found no member that is up. It waits for the members of a running cluster to
    /// call it, and then starts a new cluster. That takes 6.5 s by default, unless
    /// [`Config::bootstrap`](crate::Config::bootstrap) is set.
    AwaitingCluster,
    /// The node has joined and is waiting for the shared map. See
    /// `Node::missing_map_holders` if that does not end.
    Syncing,
    /// The node has joined or started a cluster, and has the shared map.
    Ready,
    /// The node is announcing its departure.
    Leaving,
    /// The node has left, or has lost its name to another node.
    Left,
}

impl Readiness {
    /// Whether the node is [`Ready`](Self::Ready).
    #[must_use]
    pub const fn is_ready(self) -> bool {
        matches!(self, Self::Ready)
    }

    /// Whether the node is a member of a cluster: [`Syncing`](Self::Syncing) or
    /// [`Ready`](Self::Ready).
    #[must_use]
    pub const fn has_joined(self) -> bool {
        matches!(self, Self::Syncing | Self::Ready)
    }
}

impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Joining => "joining",
            Self::AwaitingMembers => "waiting for the expected number of members",
            Self::SeedsUnresolved => "no seed name has resolved",
            Self::NoSeedAnswered => "no seed has answered",
            Self::AwaitingCluster => "waiting for a running cluster before starting a new one",
            Self::Syncing => "syncing the shared map",
            Self::Ready => "ready",
            Self::Leaving => "leaving",
            Self::Left => "left",
        })
    }
}

/// The progress of the initial sync of the shared map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MapSync {
    Pending,
    Synced,
    /// The application has declared the map synced.
    Forced,
}

/// The state that readiness needs beyond the lifecycle state, the member table and the map.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    was_ready: bool,
    /// Whether an exchange has shown that this node knows all members that a peer knows.
    has_peer_table: bool,
    /// Whether the latest seed list had names.
    has_names: bool,
    /// Whether one of those has no address.
    has_unresolved_name: bool,
    /// Whether the application has set seeds after the start.
    has_late_seeds: bool,
    /// When the members that the node knows from its store have had time to answer.
    #[cfg(feature = "store")]
    stored_members_deadline: Option<Instant>,
    /// Whether a new seed list waits for its first lookups.
    is_looking_up: bool,
    /// The seed addresses that lead back to this node, although it advertises another one.
    aliases: Vec<SocketAddr>,
    /// When the seeds that were set last have had time to answer.
    answer_deadline: Option<Instant>,
}

impl Tracker {
    fn is_own(&self, env: &Env, seed: SocketAddr) -> bool {
        is_same(seed, env.address) || self.aliases.contains(&seed)
    }

    /// Whether this node has learned a peer's member table, or needs none.
    fn knows_cluster(&self, env: &Env) -> bool {
        self.has_peer_table || self.may_start_cluster(env)
    }

    /// Why a node that may not start a cluster knows no other member.
    fn why_alone(&self, env: &Env) -> Readiness {
        match env.config.seeds.is_empty() {
            true => Readiness::SeedsUnresolved,
            false => Readiness::NoSeedAnswered,
        }
    }

    /// Whether the node has or expects a seed other than itself.
    fn has_other_seeds(&self, env: &Env) -> bool {
        let config = &env.config;
        let expects_seeds =
            self.has_unresolved_name || (config.seeds.is_empty() && config.seeds_to_come);
        expects_seeds || config.seeds.iter().any(|seed| !self.is_own(env, *seed))
    }

    /// Whether the node may be ready without a peer.
    fn may_start_cluster(&self, env: &Env) -> bool {
        env.config.bootstrap || !self.has_other_seeds(env)
    }
}

/// Whether the node knows fewer members than `Config::expect`.
pub(super) fn awaits_members(env: &Env, members: &Members) -> bool {
    let known = members.table.living_len();
    known < usize::from(env.config.expect)
}

/// Compares two addresses regardless of IPv4 mapping and IPv6 scope.
fn is_same(one: SocketAddr, other: SocketAddr) -> bool {
    one.ip().to_canonical() == other.ip().to_canonical() && one.port() == other.port()
}

impl Local {
    /// Returns whether this node is ready to serve, or why not. O(1).
    pub(crate) fn readiness(&self, env: &Env, members: &Members, map: MapSync) -> Readiness {
        let is_alone = members.table.live_len() <= 1;
        match self.standing {
            Standing::Left => Readiness::Left,
            Standing::Leaving => Readiness::Leaving,
            _ if self.readiness.was_ready && map == MapSync::Pending => Readiness::Syncing,
            _ if self.readiness.was_ready || map == MapSync::Forced => Readiness::Ready,
            Standing::Joining if awaits_members(env, members) => Readiness::AwaitingMembers,
            Standing::Joining => self.why_joining(env, members),
            _ if !self.has_joined() => Readiness::Joining,
            _ if is_alone && !self.readiness.knows_cluster(env) => self.readiness.why_alone(env),
            _ if map == MapSync::Pending => Readiness::Syncing,
            _ => Readiness::Ready,
        }
    }

    fn why_joining(&self, env: &Env, members: &Members) -> Readiness {
        let has_company = self.has_company(env, members);
        if has_company && self.joining.search.is_needed(env) {
            Readiness::AwaitingCluster
        } else if !has_company && self.joining.has_timed_out_alone {
            self.readiness.why_alone(env)
        } else {
            Readiness::Joining
        }
    }

    /// Whether the node may start a cluster without a peer.
    pub(super) fn may_start_cluster(&self, env: &Env) -> bool {
        self.readiness.may_start_cluster(env)
    }

    /// Whether a seed address leads to this node itself.
    pub(crate) fn is_own_seed(&self, env: &Env, seed: SocketAddr) -> bool {
        self.readiness.is_own(env, seed)
    }

    /// The readiness that a lone node would have if it had started with its current seeds.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn lone_readiness(&self, env: &Env) -> Readiness {
        let (tracker, seeds) = (&self.readiness, &env.config.seeds);
        let expects_answer =
            env.config.seeds_to_come || seeds.iter().any(|seed| !tracker.is_own(env, *seed));
        if expects_answer && tracker.answer_deadline.is_some_and(|at| env.now < at) {
            Readiness::Joining
        } else if tracker.may_start_cluster(env) {
            Readiness::Ready
        } else {
            tracker.why_alone(env)
        }
    }

    /// Gives new seeds time to answer.
    pub(crate) fn on_seeds_changed(&mut self, env: &Env) {
        self.readiness.answer_deadline = Some(env.in_intervals(JOIN_IDLE_INTERVALS));
    }

    /// Records that the application has set seeds after the start.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn on_late_seeds(&mut self, env: &Env, is_looking_up: bool) {
        self.readiness.has_late_seeds = true;
        self.readiness.is_looking_up = is_looking_up;
        if is_looking_up {
            self.on_seeds_changed(env);
        }
    }

    /// Records whether the node calls members that it knows from its store.
    #[cfg(feature = "store")]
    pub(crate) fn set_stored_members(&mut self, env: &Env, has_any: bool) {
        let deadline = super::start_rule::end_of_wait(env);
        self.readiness.stored_members_deadline = has_any.then_some(deadline);
    }

    /// Whether no seed can lead to a cluster that should get this node's data.
    pub(super) fn needs_no_seed(&self, env: &Env) -> bool {
        env.config.bootstrap || (self.may_start_cluster(env) && !self.readiness.is_looking_up)
    }

    /// As [`knows_cluster`](Self::knows_cluster), for a leave. Late seeds count like those at a start.
    pub(super) fn has_found_cluster(&self, env: &Env) -> bool {
        let tracker = &self.readiness;
        tracker.has_peer_table
            || self.needs_no_seed(env)
            || (tracker.was_ready && !tracker.has_late_seeds)
    }

    /// Until when a seed or a stored member may still answer, if this node has not found its
    /// cluster. A node with `bootstrap` or with late seeds is ready before that.
    pub(super) fn expects_seeds_until(&self, env: &Env) -> Option<Instant> {
        let tracker = &self.readiness;
        if tracker.has_peer_table {
            return None;
        }
        let has_seeds = tracker.is_looking_up || tracker.has_other_seeds(env);
        let deadlines = [
            tracker.answer_deadline.filter(|_| has_seeds),
            #[cfg(feature = "store")]
            tracker.stored_members_deadline,
        ];
        deadlines.into_iter().flatten().max()
    }

    /// Until when a running cluster may still call, if this node has not found one.
    pub(super) fn expects_call_until(&self, env: &Env) -> Option<Instant> {
        let search = &self.joining.search;
        let is_searching = search.is_needed(env) && !self.readiness.has_peer_table;
        search.ends_at().filter(|_| is_searching)
    }

    /// Latches readiness, so that the failure of other members does not take this node out of
    /// service. Returns whether it has become ready for the first time.
    pub(crate) fn review_readiness(&mut self, env: &Env, members: &Members, map: MapSync) -> bool {
        let is_first = !self.readiness.was_ready && self.readiness(env, members, map).is_ready();
        self.readiness.was_ready |= is_first;
        is_first
    }

    /// Whether this node has been ready at any time.
    #[cfg(feature = "map")]
    pub(crate) const fn was_ready(&self) -> bool {
        self.readiness.was_ready
    }

    /// Whether this node has learned a peer's member table, or needs none.
    pub(crate) fn knows_cluster(&self, env: &Env) -> bool {
        self.readiness.was_ready || self.readiness.knows_cluster(env)
    }

    /// Whether this node has learned which members its cluster has. Every ready node has.
    pub(crate) fn has_learned(&self, env: &Env) -> bool {
        self.standing == Standing::Up && self.knows_cluster(env)
    }

    /// Whether an exchange has shown that this node knows all members that a peer knows.
    pub(crate) const fn has_peer_table(&self) -> bool {
        self.readiness.has_peer_table
    }

    /// Records that this node knows all members that a peer knows.
    pub(super) const fn on_peer_table(&mut self) {
        self.readiness.has_peer_table = true;
    }

    /// Forgets that this node has learned a peer's table. Returns whether it had.
    pub(super) fn forget_peer_table(&mut self) -> bool {
        core::mem::take(&mut self.readiness.has_peer_table)
    }

    /// Records the names of a seed list. Returns whether it withdraws all names of the last one.
    pub(crate) fn on_seed_list(&mut self, list: &SeedList) -> bool {
        self.readiness.is_looking_up = false;
        let had_names = self.readiness.has_names;
        self.readiness.has_names = !list.names().is_empty();
        self.readiness.has_unresolved_name = !list.is_resolved();
        had_names && !self.readiness.has_names
    }

    /// Handles a datagram that this node sent and that has come back from `from`: records which
    /// seed is this node itself.
    pub(crate) fn on_own_datagram(&mut self, env: &Env, from: SocketAddr) {
        let seeds = &env.config.seeds;
        self.readiness.aliases.retain(|it| seeds.contains(it));
        for seed in seeds {
            // The source may be a third address, such as the primary address of the interface. That
            // identifies the seed only if no other one is contacted.
            let is_only_seed = seeds.iter().all(|it| it == seed || *it == env.address);
            // A datagram to 127.0.1.1, which Debian assigns to the host name, comes from 127.0.0.1.
            let is_other_loopback = seed.ip().is_loopback()
                && from.ip().is_loopback()
                && seed.port() == from.port()
                && !seeds.contains(&from);
            let is_alias = is_same(*seed, from) || is_other_loopback || is_only_seed;
            if is_alias && !self.readiness.is_own(env, *seed) {
                self.readiness.aliases.push(*seed);
            }
        }
    }
}
