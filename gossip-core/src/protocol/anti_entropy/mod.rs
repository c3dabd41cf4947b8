//! Anti-entropy: two nodes compare their tables and send each other the newer data (Demers et al.,
//! Epidemic Algorithms for Replicated Database Maintenance, 1987).
//!
//! [`AntiEntropy`] owns the partial deltas and the little state that is kept between exchanges.
//!
//! - [exchange] is the session between two nodes, and [leg] one step of it.
//! - [news] advertises recent changes.
//! - [narrowing] locates other differences, using a [filter] if most of a region differs.
//! - [accept] validates deltas, and [staging] holds their parts until they are complete.
//! - [catch_up] fetches regions from several peers in parallel when this node is far behind.
//! - [healing] starts a catch-up shortly after a partition heals or a mass join.
//! - [relocations] checks a member's old address before accepting a new one.
//! - [apply] applies a complete delta to the table and emits events.
//!
//! # Invariants
//!
//! - A complete delta is applied atomically.
//! - Answering a step requires no state from earlier steps.
//! - The memory retained for a datagram is bounded by its length.

pub(crate) mod accept;
pub(crate) mod apply;
mod catch_up;
pub(crate) mod exchange;
pub(crate) mod filter;
mod healing;
mod narrowing;
pub(crate) mod news;
mod relocations;
pub(crate) mod staging;
pub(crate) mod step;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::base::identity::NodeId;
use crate::base::memory_budget::MemoryBudget;
use crate::base::time::Instant;
use crate::context::{Effects, Members, Receiver};
use crate::model::member_log::log::Log;
use crate::model::membership::{MemberState, Record, Region, Table};
use catch_up::CatchUp;
use healing::Healing;
use relocations::Relocations;
use staging::{StagedPrefix, Staging};
use step::ExchangeStep;

/// The anti-entropy component. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    staging: Staging,
    /// When an exchange last found a difference that the peer had not explained.
    differed: Option<Instant>,
    catch_up: CatchUp,
    healing: Healing,
    /// The unknown pull-mode peers with which this node has started an exchange in this round.
    met: Vec<SocketAddr>,
    /// The live members that appear to have changed their address.
    pub(crate) relocations: Relocations,
    /// The round counter.
    round: u32,
    /// The bytes of responses since the last round.
    answered: usize,
}

/// The maximum number of exchanges per round that unknown pull-mode peers can trigger (E17).
const MAX_PULL_REPLIES_PER_ROUND: usize = 64;

/// SYNs carry the local clock once per this many rounds (C1). Skew is long-lived, and the clock
/// adds eight bytes to each SYN.
const CLOCK_ROUNDS: u32 = 5;

/// The first round of a node that has found no member lasts an interval divided by this. Each
/// further one doubles, up to an interval (N2a).
const FIRST_ROUND_DIVISOR: u32 = 8;

/// The outcome of processing a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaOutcome {
    /// It was applied, or needs no further action.
    Done,
    /// It is staged until its other parts, which are in flight, arrive.
    Waits,
    /// Other parts are missing and should be requested.
    Lacks,
    /// It was skipped because the datagram's memory budget is exhausted (T13).
    Full,
}

impl AntiEntropy {
    /// Resets the per-round state.
    pub(crate) fn begin_round(&mut self) {
        self.met.clear();
        self.answered = 0;
        self.round = self.round.wrapping_add(1);
    }

    /// The divisor of the interval for a node that is looking for its first peer: 8, 4, 2, then 1.
    pub(crate) fn haste(&self) -> u32 {
        FIRST_ROUND_DIVISOR
            .checked_shr(self.round)
            .unwrap_or(0)
            .max(1)
    }

    /// Whether this round's SYNs carry the local clock, as in one round of [`CLOCK_ROUNDS`].
    pub(crate) const fn tells_clock(&self) -> bool {
        self.round.is_multiple_of(CLOCK_ROUNDS)
    }

    /// Starts an exchange with an unknown pull-mode peer, which this node would otherwise never
    /// learn about (E17). Limited to once per round, or two such nodes would trade SYNs endlessly.
    fn meet_stranger(&mut self, effects: &mut Effects, leg: &ExchangeStep) {
        if self.met.len() < MAX_PULL_REPLIES_PER_ROUND && !self.met.contains(&leg.from) {
            self.met.push(leg.from);
            effects.begin_exchange_at(Receiver::Peer(leg.from, leg.sender));
        }
    }

    /// Whether this node is far behind.
    pub(crate) const fn is_behind(&self) -> bool {
        self.catch_up.is_behind()
    }

    /// The region that was requested from a peer during catch-up, if any.
    pub(crate) fn asked_of(&self, peer: SocketAddr) -> Option<Region> {
        self.catch_up.asked_of(peer)
    }

    /// The number of partial deltas evicted from staging.
    pub(crate) const fn dropped(&self) -> u64 {
        self.staging.dropped()
    }

    /// Discards a member's partial delta.
    pub(crate) fn discard(&mut self, id: NodeId) {
        self.staging.discard(id);
    }

    /// Returns the staged prefix of an origin's delta that a peer could continue.
    pub(crate) fn resume(&self, members: &Members, origin: NodeId) -> Option<StagedPrefix> {
        let held = held(&members.table, origin);
        self.staging.resume(origin, held)
    }
}

/// Returns an origin's log if a delta can extend it. A member tombstone cannot be extended.
fn held(table: &Table, origin: NodeId) -> Option<&Log> {
    let held = |record: &&Record| record.condition != MemberState::Removed;
    table.get(origin).filter(held).map(|record| &record.log)
}
