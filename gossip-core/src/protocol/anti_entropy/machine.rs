//! The state of the anti-entropy component.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::backlog::Backlog;
use super::catch_up::CatchUp;
use super::healing::Healing;
use super::relocations::Relocations;
use super::staging::{StagedPrefix, Staging};
use super::step::ExchangeStep;
use crate::base::identity::NodeId;
use crate::base::origin::Origin;
use crate::base::time::Instant;
use crate::context::{Effects, Members, Receiver};
use crate::model::member_log::log::Log;
use crate::model::membership::{MemberState, Record, Region, Table};

/// The state for reconciling this node's member table with those of its peers. See the
/// [module](super).
#[derive(Debug, Default)]
pub(crate) struct AntiEntropy {
    pub(super) staging: Staging,
    /// The logs that were recently refused after parts of them had been staged (rule E12a).
    pub(super) refused: Vec<Origin>,
    /// When the table hashes in an exchange last differed by more than the logs that the peer
    /// mentioned.
    pub(super) differed: Option<Instant>,
    pub(super) catch_up: CatchUp,
    pub(super) healing: Healing,
    /// The unknown pull-mode peers with which this node has started an exchange in this round.
    pub(super) contacted: Vec<SocketAddr>,
    /// The live members that appear to have changed their address.
    pub(crate) relocations: Relocations,
    pub(crate) backlog: Backlog,
    /// The number of gossip rounds started so far. It wraps around.
    pub(super) round: u32,
    /// The number of rounds, this one included, in which every SYN carries the local clock.
    skewed_rounds: u8,
    /// The estimated bytes of the deltas in this node's responses since the current round began.
    pub(super) answered: usize,
}

/// The maximum number of exchanges per round that unknown pull-mode peers can trigger (rule E17).
const MAX_PULL_REPLIES_PER_ROUND: usize = 64;

/// Refused logs are fetched again once per this many rounds, since they may fit by then.
const REFUSAL_ROUNDS: u32 = 12;

/// SYNs carry the local clock once per this many rounds (rule C1). Skew is long-lived, and the
/// clock adds eight bytes to each SYN.
const CLOCK_ROUNDS: u32 = 5;
/// The rounds for which all SYNs carry it after clocks have differed. An idle node reaches each of
/// its eight neighbours within that time.
const SKEWED_CLOCK_ROUNDS: u8 = 10;

impl AntiEntropy {
    /// Resets the per-round state.
    pub(crate) fn begin_round(&mut self) {
        self.contacted.clear();
        self.answered = 0;
        self.round = self.round.wrapping_add(1);
        self.skewed_rounds = self.skewed_rounds.saturating_sub(1);
        if self.round.is_multiple_of(REFUSAL_ROUNDS) {
            self.refused = Vec::new();
        }
    }

    /// Records that clocks differ. Peers keep acting on the sample of a wrong clock until newer
    /// samples replace it, so they need those soon after a correction.
    pub(crate) const fn on_skew(&mut self) {
        self.skewed_rounds = SKEWED_CLOCK_ROUNDS;
    }

    /// Whether this round's SYNs carry the local clock.
    pub(super) const fn sends_clock(&self) -> bool {
        self.skewed_rounds > 0 || self.round.is_multiple_of(CLOCK_ROUNDS)
    }

    /// Starts an exchange with an unknown peer that only pulls, which this node would otherwise
    /// never learn about (rule E17). Limited to once per peer and round, or two such nodes would
    /// trade SYNs endlessly.
    pub(super) fn contact_stranger(&mut self, effects: &mut Effects, step: &ExchangeStep) {
        if self.contacted.len() < MAX_PULL_REPLIES_PER_ROUND && !self.contacted.contains(&step.from)
        {
            self.contacted.push(step.from);
            effects.begin_exchange_at(Receiver::Peer(step.from, step.sender));
        }
    }

    /// Whether this node lacks so many member logs that it is fetching them from several peers at
    /// once.
    pub(crate) const fn is_behind(&self) -> bool {
        self.catch_up.is_behind()
    }

    /// The id range that catch-up is fetching from a peer, if any.
    pub(super) fn requested_region(&self, peer: SocketAddr) -> Option<Region> {
        self.catch_up.requested_region(peer)
    }

    /// The number of partly received deltas that were evicted to make room for others.
    pub(crate) const fn dropped(&self) -> u64 {
        self.staging.dropped()
    }

    /// Discards the received parts of an incomplete delta of a member's log.
    pub(crate) fn discard(&mut self, id: NodeId) {
        self.staging.discard(id);
    }

    /// Drops the partly received deltas of all members.
    pub(crate) fn discard_all(&mut self) {
        self.staging.discard_all();
    }

    /// Returns how much of a member's partly received delta has arrived without gaps, so that a
    /// peer can send the rest.
    pub(super) fn resume(&self, members: &Members, origin: NodeId) -> Option<StagedPrefix> {
        let held = held(&members.table, origin);
        self.staging.resume(origin, held)
    }
}

/// Returns a member's log if a delta can extend it. That of a removed member cannot be extended.
pub(super) fn held(table: &Table, origin: NodeId) -> Option<&Log> {
    let held = |record: &&Record| record.state() != MemberState::Removed;
    table.get(origin).filter(held).map(Record::log)
}
