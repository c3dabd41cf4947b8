//! Which of two live nodes keeps a name.
//!
//! A peer may serve a log of this node's name that this node has not written. The log is that of an
//! earlier process of this node, or that of another live node. The address in the log decides:
//!
//! - It is the own address, or none. Then it was an earlier process, and this node
//!   [outlives](super::request_new_generation) it at once.
//! - It is another address. Then this node sends a claim there: "I have held this name since my process
//!   started, then." The younger node repeats its own claim once and falls silent. It does not declare
//!   that it has left, because peers would read that as the elder's word. If nobody answers within
//!   [`PATIENCE`], it was an earlier process that had moved, and this node outlives it.
//!
//! A claim alone silences nobody: it may be forged, or be a record of an earlier life. The younger node sends a token to
//! the elder first, and falls silent once the elder has echoed it.

use core::net::SocketAddr;

use super::{Local, request_new_generation};
use crate::context::{Context, Outgoing, Receiver, Timer};
use crate::event::Event;
use crate::identity::{Generation, is_reachable};
use crate::state::attribute::{encode_address, told_address};
use crate::state::entry::Entries;
use crate::state::log::{Log, say_buried};
use crate::wire::message::{Delta, Sender};

/// Intervals in which the other node may answer a claim.
const PATIENCE: u32 = 2;

/// What is known of another node of this name.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameConflict {
    address: SocketAddr,
    /// The greatest generation under which peers remember more than this node had written.
    remembered: Option<Generation>,
    /// Whether it has answered, and the application has been told.
    told: bool,
    /// Whether it has claimed to be the elder, and has yet to echo a token.
    is_unproven: bool,
}

/// What becomes of a claim to this node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameClaim {
    /// Nothing has to be proved: this node is the elder.
    Answered,
    /// The other node says that it is the elder. It has to echo a token.
    Unproven,
}

impl Local {
    /// A peer serves a log of this node's name. This node has not written it if it says more than is known here, or if it
    /// names another address.
    pub(crate) fn on_own_delta(&mut self, context: &mut Context, delta: &Delta<'_>) {
        debug_assert_eq!(delta.origin, context.own);
        let says_more = (delta.generation, delta.frontier) > context.known(context.own);
        let address = told_address(delta.entries);
        let elsewhere = |address: &SocketAddr| *address != context.address;
        match address.filter(is_reachable).filter(elsewhere) {
            None if buries_own_log(context, delta) => self.refute_removal(context),
            None if says_more => request_new_generation(context, delta.generation),
            None => {}
            // One conflict is open at a time, because a datagram can name many addresses. The next one
            // is opened after that, when a peer serves the log again.
            Some(address) if self.conflict.is_none_or(|other| other.address == address) => {
                let rival = Sender {
                    id: context.own,
                    generation: delta.generation,
                };
                let other = self.contest(context, address, rival);
                other.remembered = other.remembered.max(says_more.then_some(delta.generation));
            }
            Some(_) => {}
        }
    }

    /// Whether a conflict with the node at this address is open.
    pub(crate) fn contests_with(&self, address: SocketAddr) -> bool {
        self.conflict.is_some_and(|other| other.address == address)
    }

    /// A datagram came from another node of this name.
    pub(crate) fn claim_name(&mut self, context: &mut Context, from: SocketAddr, rival: Sender) {
        self.contest(context, from, rival);
    }

    /// Notes another node of this name. Sends it a claim, unless the conflict with it is open. A conflict
    /// with a node at another address ends.
    fn contest(
        &mut self,
        context: &mut Context,
        address: SocketAddr,
        rival: Sender,
    ) -> &mut NameConflict {
        debug_assert_ne!(address, context.address, "a node is not its own rival");
        if !self.contests_with(address) {
            self.conflict = None;
            let to = Receiver::Peer(address, rival);
            context.send(Outgoing::NameClaim { to });
            let at = context.in_intervals(PATIENCE);
            context.timers.set(Timer::NameConflict, Some(at));
        }
        self.conflict.get_or_insert(NameConflict {
            address,
            remembered: None,
            told: false,
            is_unproven: false,
        })
    }

    /// Another node of this name tells since when it holds it. The elder keeps the name. If both started
    /// in the same moment, the node with the smaller address keeps it.
    pub(crate) fn on_name_claim(
        &mut self,
        context: &mut Context,
        from: SocketAddr,
        rival: Sender,
        since: Generation,
    ) -> NameClaim {
        let [theirs, ours] = [from, context.address].map(encode_address);
        if (since, theirs) < (context.incarnation_start, ours) {
            let other = self.contest(context, from, rival);
            other.is_unproven = true;
            return NameClaim::Unproven;
        }
        let was_open = self.contests_with(from);
        let other = self.contest(context, from, rival);
        if !core::mem::replace(&mut other.told, true) {
            context.tell(Event::NameContested { address: from });
        }
        if was_open {
            let to = Receiver::Peer(from, rival);
            context.send(Outgoing::NameClaim { to });
        }
        NameClaim::Answered
    }

    /// Another node of this name has echoed a token. If it has claimed to be the elder, this node falls silent.
    pub(crate) fn on_rival_proved(
        &mut self,
        context: &mut Context,
        from: SocketAddr,
        rival: Sender,
    ) {
        let is_elder = |other: &NameConflict| other.address == from && other.is_unproven;
        if self.conflict.as_ref().is_some_and(is_elder) {
            // So that the elder can tell its application.
            let to = Receiver::Peer(from, rival);
            context.send(Outgoing::NameClaim { to });
            self.fall_silent(context);
            context.tell(Event::IdentityConflict { address: from });
        }
    }

    /// The other node has had its time. It has fallen silent, or there never was one. Whatever peers
    /// remember of it is outlived.
    pub(crate) fn on_name_conflict_due(&mut self, context: &mut Context) {
        debug_assert!(self.conflict.is_some(), "the timer runs with a conflict");
        let remembered = self.conflict.take().and_then(|other| other.remembered);
        if let Some(generation) = remembered.filter(|generation| *generation >= context.generation)
        {
            request_new_generation(context, generation);
        }
    }
}

/// Whether others have removed this node as they know it. If they know more than it has written, or if versions end there, a
/// new generation has to follow.
fn buries_own_log(context: &Context, delta: &Delta<'_>) -> bool {
    let is_next = |log: &Log| log.burial() == delta.frontier && delta.frontier < u64::MAX;
    say_buried(Entries::new(delta.entries))
        && delta.generation == context.generation
        && context.own_log().is_some_and(is_next)
}
