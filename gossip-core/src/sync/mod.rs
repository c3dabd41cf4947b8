//! Anti-entropy: two replicas compare their tables and give each other what is newer (Demers et al.,
//! Epidemic Algorithms for Replicated Database Maintenance, 1987).
//!
//! [`Sync`] is the machine. It owns the claims that have arrived in part, and the little that it remembers
//! of earlier exchanges. Its parts:
//!
//! - [exchange] is the conversation of two nodes, and [leg] one step of it;
//! - [news] is what a node tells unasked;
//! - [narrowing] finds differences that nobody has told of, and [filter] says what a node holds where most differs;
//! - [accept] decides what becomes of a delta, and [staging] keeps the parts of claims;
//! - [catch_up] asks several peers at a time, each for another part, where this node is far behind;
//! - [healing] has it do so a moment after a split has ended, or hundreds have joined;
//! - [relocations] asks at a member's old address before the member moves to another one;
//! - [apply] is what a whole claim means for the table and for the application.
//!
//! # Invariants
//!
//! - A claim takes effect as a whole or not at all.
//! - A leg can be answered without memory of an earlier one.
//! - What is held for the sake of a datagram is bounded by its length.

pub(crate) mod accept;
pub(crate) mod apply;
mod catch_up;
pub(crate) mod exchange;
pub(crate) mod filter;
mod healing;
pub(crate) mod leg;
mod narrowing;
pub(crate) mod news;
mod relocations;
pub(crate) mod staging;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::context::{Context, Receiver};
use crate::identity::NodeId;
use crate::membership::{Condition, Record, Region, Table};
use crate::state::log::Log;
use crate::state::room::Room;
use crate::time::Instant;
use catch_up::CatchUp;
use healing::Healing;
use leg::Leg;
use relocations::Relocations;
use staging::{Begun, Staging};

/// The anti-entropy of a node. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Sync {
    staging: Staging,
    /// When an exchange last found a difference that the peer had not explained.
    differed: Option<Instant>,
    catch_up: CatchUp,
    healing: Healing,
    /// The strangers with which this node has begun an exchange since the last round, because they only take.
    met: Vec<SocketAddr>,
    /// The live members that seem to have moved.
    pub(crate) relocations: Relocations,
    /// How many rounds have begun.
    round: u32,
    /// Bytes of answers to SYNs since the last round.
    answered: usize,
}

/// The most strangers with which a node begins exchanges between two rounds because they only take.
const MOST_MET: usize = 64;

/// In one of so many rounds a node tells its clock. A clock is wrong for long, so this is in no hurry; and it costs
/// eight bytes in each SYN of that round.
const CLOCK_ROUNDS: u32 = 5;

/// The first round of a node that has found nobody takes one of so many parts of an interval, and each further one
/// twice as long, up to an interval.
const HASTE: u32 = 8;

/// What became of a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// It has taken effect, or it has nothing to add.
    Done,
    /// It waits for other parts of its claim, which are on their way.
    Waits,
    /// Other parts of its claim are missing. The node should ask for them.
    Lacks,
    /// It was left for another datagram, because this one has brought as many unknown members and votes as
    /// it may.
    Full,
}

impl Sync {
    /// A round begins.
    pub(crate) fn begin_round(&mut self) {
        self.met.clear();
        self.answered = 0;
        self.round = self.round.wrapping_add(1);
    }

    /// Into how many parts an interval is divided for a node that looks for its first peer: 8, 4, 2, then 1.
    pub(crate) fn haste(&self) -> u32 {
        HASTE.checked_shr(self.round).unwrap_or(0).max(1)
    }

    /// Whether the SYNs of this round tell what the own clock shows: those of one round in [`CLOCK_ROUNDS`].
    pub(crate) const fn tells_clock(&self) -> bool {
        self.round.is_multiple_of(CLOCK_ROUNDS)
    }

    /// Begins an exchange with a stranger that only takes: otherwise this node would not get to know it. Once
    /// between two rounds, since two nodes that are strangers to each other would else go on without end.
    fn meet_stranger(&mut self, context: &mut Context, leg: &Leg) {
        if self.met.len() < MOST_MET && !self.met.contains(&leg.from) {
            self.met.push(leg.from);
            context.begin_exchange_at(Receiver::Peer(leg.from, leg.sender));
        }
    }

    /// Whether this node is far behind.
    pub(crate) const fn is_behind(&self) -> bool {
        self.catch_up.is_behind()
    }

    /// For which part of the id space a peer is asked, if this node is far behind.
    pub(crate) fn asked_of(&self, peer: SocketAddr) -> Option<Region> {
        self.catch_up.asked_of(peer)
    }

    /// How many partial claims were dropped to make room.
    pub(crate) const fn dropped(&self) -> u64 {
        self.staging.dropped()
    }

    /// Drops what has arrived in part of a member's log.
    pub(crate) fn discard(&mut self, id: NodeId) {
        self.staging.discard(id);
    }

    /// The beginning of a partial claim of an origin that a peer could continue.
    pub(crate) fn resume(&self, context: &Context, origin: NodeId) -> Option<Begun> {
        let held = held(&context.table, origin);
        self.staging.resume(origin, held)
    }
}

/// The log of an origin, if a delta can continue it. A member tombstone cannot be continued.
fn held(table: &Table, origin: NodeId) -> Option<&Log> {
    let held = |record: &&Record| record.condition != Condition::Removed;
    table.get(origin).filter(held).map(|record| &record.log)
}
