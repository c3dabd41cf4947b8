//! Calls to the seeds that are not live members (rule E18c).
//!
//! Such a seed may have restarted without its data, and then starts a new cluster unless a member
//! calls it in time (rule N3c). The members take turns, so that a seed which is gone for good costs
//! a few calls per interval in a cluster of any size. The same turns serve for the lookups of names.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::round::NodeFacts;
use crate::base::time::nanos;
use crate::context::{Env, Members};

/// How many members of a datacenter look for the absent seeds in each round, on average.
const CALLERS: u64 = 3;

/// The seeds that this node looks for in the current round.
#[derive(Debug, Default)]
pub(crate) struct AbsentSeeds {
    is_own_turn: bool,
    addresses: Vec<SocketAddr>,
}

impl AbsentSeeds {
    /// Selects the seeds of a new round. `running` estimates the members of this datacenter that
    /// can take turns. O(seeds × members) if it is this node's turn, and otherwise
    /// O(1).
    pub(crate) fn on_round(
        &mut self,
        env: &Env,
        members: &Members,
        node: NodeFacts,
        running: u64,
        is_own: impl Fn(SocketAddr) -> bool,
    ) {
        self.is_own_turn = has_turn(env, members, running);
        self.addresses.clear();
        if !self.is_own_turn {
            return;
        }
        for seed in &env.config.seeds {
            if is_own(*seed) || members.table.has_live_member_at(*seed) {
                continue;
            }
            // A newcomer may not have learned of the seed yet, and a crowd of them would load it.
            let is_known = || members.table.iter().any(|it| it.address() == Some(*seed));
            if !node.has_just_started() || is_known() {
                self.addresses.push(*seed);
            }
        }
    }

    pub(crate) const fn is_own_turn(&self) -> bool {
        self.is_own_turn
    }

    /// The absent seeds, or none if it is not this node's turn.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

fn has_turn(env: &Env, members: &Members, running: u64) -> bool {
    // No other member of its datacenter may have a route to a remote seed.
    if env.config.bridge && members.table.is_bridge(env.own_id) {
        return true;
    }
    let round = env.now.as_nanos().checked_div(nanos(env.config.interval));
    let offset = round.unwrap_or(0).wrapping_mul(CALLERS);
    let turn = env
        .own_id
        .as_u64()
        .wrapping_add(offset)
        .checked_rem(running);
    turn.is_none_or(|it| it < CALLERS)
}
