//! Decides which of two live nodes keeps a name (rules N17 to N19).
//!
//! A peer may send a log under this node's name that this node did not write. It belongs to an
//! earlier process or to another live node, depending on its address:
//!
//! - With this node's address, or none, it belongs to an earlier process. This node [raises its
//!   generation](super::lifecycle::request_new_generation) immediately.
//! - With another address, this node sends a `NameClaim` there, with its incarnation start. The
//!   younger node repeats its own claim once and stops. It does not declare `Left`, which peers
//!   would attribute to the older node. Without a response within [`NAME_CLAIM_TIMEOUT_INTERVALS`]
//!   intervals, the log belongs to an earlier process at an old address, and this node raises its
//!   generation.
//!
//! A claim alone never stops a node, because it may be forged or replayed. The younger node first
//! sends a token to the older one, and stops once that is echoed.

use core::net::SocketAddr;

use super::lifecycle::request_new_generation;
use super::machine::{Local, NameConflict};
use crate::api::event::Event;
use crate::base::identity::{Generation, is_reachable};
use crate::base::origin::Origin;
use crate::context::{Effects, Env, Members, Outgoing, Receiver, Timer};
use crate::model::member_log::attribute::{encode_address, last_address};
use crate::model::member_log::entry::Entries;
use crate::model::member_log::log::{Log, has_member_tombstone};
use crate::wire::message::Delta;

/// Intervals to wait for a response from another node that appears to have this node's name.
const NAME_CLAIM_TIMEOUT_INTERVALS: u32 = 2;

/// The outcome of a claim to this node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameClaim {
    /// This node is older, so no proof is needed.
    Answered,
    /// The other node claims to be older and must echo a token.
    Unproven,
}

impl Local {
    /// Handles a delta under this node's name. Another process wrote it if it is ahead of the local
    /// log or has another address.
    pub(crate) fn on_own_delta(
        &mut self,
        env: &Env,
        members: &mut Members,
        effects: &mut Effects,
        delta: &Delta<'_>,
    ) {
        debug_assert_eq!(delta.origin, env.own_id);
        let is_ahead = (delta.generation, delta.frontier) > members.known(env.own_id);
        let address = last_address(delta.entries);
        if address != Some(env.address) && self.yields_name_to(env, delta.generation) {
            return;
        }
        let elsewhere = |address: &SocketAddr| *address != env.address;
        match address.filter(is_reachable).filter(elsewhere) {
            None if is_own_tombstone(env, members, delta) => {
                self.refute_removal(env, members, effects)
            }
            None if is_ahead => request_new_generation(env, members, effects, delta.generation),
            None => {}
            // Only one conflict is open at a time, because a datagram can contain many addresses.
            // The next opens when a peer sends that log again.
            Some(address) if self.conflict.is_none_or(|other| other.address == address) => {
                let rival = Origin {
                    id: env.own_id,
                    generation: delta.generation,
                };
                let other = self.contest(env, effects, address, rival);
                other.remembered = other.remembered.max(is_ahead.then_some(delta.generation));
            }
            Some(_) => {}
        }
    }

    /// Whether another process with this name is the successor of this leaving node, which then
    /// ignores it (rule N19a). Peers accept the successor once this node has left.
    pub(crate) fn yields_name_to(&self, env: &Env, rival: Generation) -> bool {
        self.departure.is_some() && rival > env.generation
    }

    /// Whether a conflict with the node at this address is open.
    pub(crate) fn contests_with(&self, address: SocketAddr) -> bool {
        self.conflict.is_some_and(|other| other.address == address)
    }

    /// The address of the older node to which this node has lost its name, if it has.
    pub(crate) fn name_taken_by(&self) -> Option<SocketAddr> {
        let lost = self.conflict.filter(|other| other.is_lost);
        lost.map(|other| other.address)
    }

    /// Handles a datagram from another node with this name.
    pub(crate) fn claim_name(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        from: SocketAddr,
        rival: Origin,
    ) {
        self.contest(env, effects, from, rival);
    }

    /// Returns the conflict with the node at `address`. If it is not open yet, sends a claim and
    /// replaces any other conflict.
    fn contest(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        address: SocketAddr,
        rival: Origin,
    ) -> &mut NameConflict {
        debug_assert_ne!(address, env.address, "a node is not its own rival");
        if !self.contests_with(address) {
            self.conflict = None;
            let to = Receiver::Peer(address, rival);
            effects.send(Outgoing::NameClaim { to });
            let at = env.in_intervals(NAME_CLAIM_TIMEOUT_INTERVALS);
            effects.timers.set(Timer::NameConflict, Some(at));
        }
        self.conflict.get_or_insert(NameConflict {
            address,
            remembered: None,
            reported: false,
            is_unproven: false,
            is_lost: false,
        })
    }

    /// Handles another node's claim to this name. The process that started with the earlier
    /// generation wins (`since` is the other's), and the lower address breaks ties.
    pub(crate) fn on_name_claim(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        from: SocketAddr,
        rival: Origin,
        since: Generation,
    ) -> NameClaim {
        let [theirs, ours] = [from, env.address].map(encode_address);
        if (since, theirs) < (env.incarnation_start, ours) {
            let other = self.contest(env, effects, from, rival);
            other.is_unproven = true;
            return NameClaim::Unproven;
        }
        let was_open = self.contests_with(from);
        let other = self.contest(env, effects, from, rival);
        if !core::mem::replace(&mut other.reported, true) {
            effects.emit(Event::NameContested { address: from });
        }
        if was_open {
            let to = Receiver::Peer(from, rival);
            effects.send(Outgoing::NameClaim { to });
        }
        NameClaim::Answered
    }

    /// Handles an echoed token from another node with this name. If that node claimed to be older,
    /// this node stops.
    pub(crate) fn on_rival_proved(
        &mut self,
        effects: &mut Effects,
        from: SocketAddr,
        rival: Origin,
    ) {
        let is_older = |other: &&mut NameConflict| other.address == from && other.is_unproven;
        if let Some(other) = self.conflict.as_mut().filter(is_older) {
            other.is_lost = true;
            // Lets the older node notify its application.
            let to = Receiver::Peer(from, rival);
            effects.send(Outgoing::NameClaim { to });
            self.stop(effects);
            effects.emit(Event::IdentityConflict { address: from });
        }
    }

    /// Closes the conflict after its timeout: the other node has stopped or never existed. Raises
    /// the generation above whatever peers hold of it.
    pub(crate) fn on_name_conflict_due(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
    ) {
        debug_assert!(self.conflict.is_some(), "the timer runs with a conflict");
        let remembered = self.conflict.take().and_then(|other| other.remembered);
        if let Some(generation) = remembered.filter(|generation| *generation >= env.generation) {
            request_new_generation(env, members, effects, generation);
        }
    }
}

/// Whether a delta records this node's removal, at the tombstone version that follows its current
/// log. A removal at any other version, or at the last possible one, requires a new generation
/// instead.
fn is_own_tombstone(env: &Env, members: &Members, delta: &Delta<'_>) -> bool {
    let is_next =
        |log: &Log| log.tombstone_version() == delta.frontier && delta.frontier < u64::MAX;
    has_member_tombstone(Entries::new(delta.entries))
        && delta.generation == env.generation
        && members.own_log(env).is_some_and(is_next)
}
