//! The round policy: when the next round is due, and which peers it contacts.

use core::net::SocketAddr;
use core::ops::Range;

use super::machine::AntiEntropy;
use super::step::capacity;
use crate::api::config::{DEFAULT_NEIGHBOURS, Dissemination, Mode};
use crate::base::identity::NodeId;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Members};
#[cfg(feature = "map")]
use crate::model::membership::peers::complete_for_map;
use crate::model::membership::peers::{Peers, Seeds, choose, sample};
use crate::protocol::local::Standing;
use crate::protocol::removal::may_return;

/// The length of a node's startup phase, in gossip intervals. After the whole cluster was shut
/// down, a member that starts within this phase is still found immediately.
const STARTUP_INTERVALS: u64 = 10;

/// Rounds per interval while many nodes start at once (rule N2b). With two, one in 25 starts of 100
/// nodes takes over 4 s at delays of up to 900 ms.
const MASS_STARTUP_ROUNDS: u32 = 3;

/// The first gossip round of a node that has found no member lasts the gossip interval divided by
/// this. Each further round lasts twice as long, up to a whole interval (rule N2a).
const FIRST_ROUND_DIVISOR: u32 = 8;

/// The local node's lifecycle state, age and measured packet loss. They decide how often it starts
/// exchanges, with how many peers, and what it advertises.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeFacts {
    pub(crate) standing: Standing,
    /// The number of heartbeat intervals since the node started.
    pub(crate) age_intervals: u64,
    /// The measured packet loss rate, from 0 to 1.
    pub(crate) loss: f64,
}

impl NodeFacts {
    pub(crate) fn is_joining(self) -> bool {
        self.standing == Standing::Joining
    }

    pub(super) const fn has_just_started(self) -> bool {
        self.age_intervals < STARTUP_INTERVALS
    }
}

/// The strongest reason, apart from changes to the member table, for exchanging state with random
/// members and not only with ring neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Demand {
    None,
    /// This node or another one has stopped hearing some member.
    Silence,
    /// The shared map has updates, or needs the clocks of more peers.
    Updates,
}

/// The number of random members of the local datacenter that a round contacts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fanout {
    /// Among all members.
    pub(crate) all: usize,
    /// Among those with a map, if some have none. A peer may count for both.
    #[cfg(feature = "map")]
    pub(crate) map: usize,
}

impl AntiEntropy {
    /// Returns when the next round is due. Rounds are faster for a joining node that has found no
    /// member, since it may have started before its seeds (rule N2a), and while many nodes start at
    /// once (rule N2b).
    pub(crate) fn next_round(
        &self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        node: NodeFacts,
    ) -> Instant {
        let next = effects.next_interval(env);
        let is_alone = node.is_joining() && members.table.live_len() <= 1;
        let parts = if is_alone {
            self.startup_divisor()
        } else if is_mass_startup(env, members, node) {
            MASS_STARTUP_ROUNDS
        } else {
            return next;
        };
        let whole = next - env.now;
        env.now + part(whole, parts)
    }

    /// The divisor of the interval for a node that is looking for its first peer: 8, 4, 2, then 1.
    fn startup_divisor(&self) -> u32 {
        FIRST_ROUND_DIVISOR
            .checked_shr(self.round)
            .unwrap_or(0)
            .max(1)
    }

    /// Returns the number of random members to contact in a round (rule E18a).
    ///
    /// A node without updates contacts one, since nodes with updates contact more and deliver them
    /// in those exchanges. That does not suffice under loss, or in push or pull mode. If exchanges
    /// with ring neighbours suffice, it contacts none, and a heartbeat starts the exchange instead
    /// (rule E18b).
    pub(crate) fn fanout(
        &self,
        env: &Env,
        members: &Members,
        node: NodeFacts,
        demand: Demand,
    ) -> usize {
        let has_updates = self.has_updates(env, members) || demand == Demand::Updates;
        let is_lossy = node.loss > 0.0;
        if has_updates || is_lossy || env.config.mode != Mode::PushPull {
            usize::from(env.config.fanout)
        } else {
            usize::from(!ring_suffices(env, node, demand))
        }
    }
}

/// Whether many nodes are starting at once (rule N2b): this node has just started, and more logs
/// change than a SYN can advertise. Pushes reach only known members, so it must pull. A table too
/// large for one exchange step is left to catch-up instead.
pub(super) fn is_mass_startup(env: &Env, members: &Members, node: NodeFacts) -> bool {
    node.has_just_started()
        && env.config.mode != Mode::Push
        && !members.table.is_large()
        && members.table.state_bytes() <= capacity(env)
        && members.has_many_changes(env)
}

/// Whether an idle node needs to exchange state only with its ring neighbours (rule E18b). If any
/// member tables differ, those of two neighbours do, and the node that notices has updates. Random
/// peers are needed if:
///
/// - any member is silent, since the ring may be broken;
/// - updates are not pushed, since they then spread by exchanges;
/// - there are too few neighbours to check the local clock.
fn ring_suffices(env: &Env, node: NodeFacts, demand: Demand) -> bool {
    let config = &env.config;
    node.standing == Standing::Up
        && demand == Demand::None
        && config.dissemination == Dissemination::Eager
        && config.neighbours >= DEFAULT_NEIGHBOURS
}

/// Starts exchanges with `fanout` live members, and with a random choice of down members, members
/// of other datacenters and seeds. `removed_addresses` is the number of remembered addresses of
/// absent members; returns the indices of those to contact as well.
pub(crate) fn contact_peers(
    env: &Env,
    members: &Members,
    effects: &mut Effects,
    node: NodeFacts,
    fanout: Fanout,
    removed_addresses: usize,
    is_silent: impl Fn(NodeId) -> bool,
) -> Range<usize> {
    let chosen = choose(
        &members.table,
        env.own_id,
        env.config.seeds.len(),
        removed_addresses,
        fanout.all,
        &mut effects.rng,
    );
    #[cfg(feature = "map")]
    for id in complete_for_map(
        &members.table,
        env.own_id,
        &chosen,
        fanout.map,
        &mut effects.rng,
    ) {
        effects.begin_exchange_with(env, members, id);
    }
    let Peers {
        live,
        down,
        live_remote,
        down_remote,
        seeds,
        removed,
    } = chosen;
    let down = down.filter(|id| may_return(env, members, effects, *id));
    let down_remote = down_remote.filter(|id| may_return(env, members, effects, *id));
    // Its datacenter may have replaced a silent bridge, which only a member there can report
    // (rule D3a).
    let behind_bridge = (live_remote.filter(|id| is_silent(*id))).and_then(|bridge| {
        let ring = members.table.local_ring(bridge);
        sample(ring.live(), bridge, 1, &mut effects.rng).pop()
    });
    let others = [down, live_remote, behind_bridge, down_remote];
    for &id in live.iter().chain(others.iter().flatten()) {
        effects.begin_exchange_with(env, members, id);
    }
    if let Some(id) = down_remote {
        // With an equal table it would not answer the SYN, and it may never initiate an
        // exchange.
        effects.ping(id);
    }
    match seeds {
        // Its lifecycle selects the seeds of a joining node.
        _ if node.is_joining() => {}
        Seeds::All => effects.contact_all_seeds(env),
        Seeds::One(index) => {
            debug_assert!(index < env.config.seeds.len());
            // Contacting seeds merges separate clusters. A live seed is already in this one,
            // and the ring reaches it.
            let is_outside =
                |seed: &&SocketAddr| fanout.all > 0 || !members.table.has_live_member_at(**seed);
            if let Some(seed) = env.config.seeds.get(index).filter(is_outside) {
                effects.begin_exchange(env, *seed);
            }
        }
        Seeds::None => {}
    }
    // Members that stopped with this node may still be starting, and one that has lost its store
    // can only be found by the others. These addresses come from the store.
    if cfg!(feature = "store") && node.has_just_started() {
        return 0..removed_addresses;
    }
    removed.map_or(0..0, |at| at..at.saturating_add(1))
}
