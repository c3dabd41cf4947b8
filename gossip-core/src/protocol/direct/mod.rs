//! Direct messages from one member to another, best effort or acknowledged.
//!
//! A sender first obtains a *session* from the receiver, then numbers its messages. The receiver
//! keeps one deduplication window per session.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`sender`] | All outgoing messages: limits, deadlines, pacing and outcomes |
//! | [`shares`] | The part of the limit that one member or topic may use |
//! | [`channel`] | The messages to one member: session, numbering and retransmission |
//! | [`stalls`] | The messages that one member has refused, and their backoff |
//! | [`inbox`] | Incoming messages: sessions, delivery and receipts |
//! | [`output`] | Queueing and encoding |
//! | [`window`] | Deduplication within one session |
//!
//! # Invariants
//!
//! The first three give at-most-once delivery, whatever the delays and clocks:
//!
//! - A message is transmitted under a new session or number only after its previous number has
//!   been refused.
//! - A window delivers each number at most once, and never one that it has refused.
//! - A session ends with its window, and is never issued again.
//! - A process never uses a number twice for one member, so a receipt proves delivery.
//! - Each acknowledged message has exactly one outcome, at its timeout at the latest.

mod channel;
mod inbox;
mod output;
mod sender;
mod shares;
mod stalls;
mod window;

use crate::context::{Effects, Env, Members, Receiver};
use crate::protocol::path_mtu::PathMtu;
use crate::wire::datagram::Datagram;
use crate::wire::direct::DirectHead;
use crate::wire::message::Message;
use inbox::Inbox;
use output::transmit;
pub(crate) use output::write_direct;
pub(crate) use sender::NewMessage;
use sender::Sender;

/// The direct message component. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Direct {
    pub(crate) sender: Sender,
    pub(crate) inbox: Inbox,
}

impl Direct {
    /// Handles a step of the protocol. `reply_to` is the source of the datagram.
    pub(crate) fn on_message(
        &mut self,
        env: &Env,
        members: &Members,
        path_mtu: &PathMtu,
        effects: &mut Effects,
        reply_to: Receiver,
        datagram: &Datagram<'_>,
    ) {
        let Message::Direct(head) = datagram.message else {
            return;
        };
        let from = datagram.sender;
        match head {
            DirectHead::Open { nonce, .. } => {
                self.inbox.on_open(env, members, effects, from, nonce);
            }
            DirectHead::Data { .. } => {
                let body = datagram.items.bytes();
                if let Some(response) = self.inbox.on_data(env, effects, from.id, head, body) {
                    // A filtering NAT drops a response to the source address if this node is behind
                    // a NAT too, and so responds from another address than the one contacted.
                    let to = match members.table.is_live_under(from.id, from.generation) {
                        true => Receiver::Member(from.id),
                        false => reply_to,
                    };
                    transmit(effects, to, response, None);
                }
            }
            DirectHead::Accept { .. }
            | DirectHead::Receipt { .. }
            | DirectHead::Reset { .. }
            | DirectHead::Busy { .. } => {
                self.sender
                    .on_response(env, members, path_mtu, effects, from.id, head);
            }
        }
    }

    /// Whether an outcome or incoming message is waiting. They bypass the node's event queue, so
    /// that its overflow cannot lose a message that has been confirmed.
    pub(crate) fn has_event(&self) -> bool {
        self.sender.unpolled() > 0 || self.inbox.unpolled() > 0
    }

    /// Stops producing events, because nothing will poll them. Claims are unaffected.
    pub(crate) fn close_events(&mut self) {
        self.sender.close_events();
        self.inbox.set_events(false);
    }

    /// Forgets idle channels and sessions.
    pub(crate) fn on_round(&mut self, env: &Env, members: &Members) {
        self.sender.expire_channels(env);
        self.inbox.expire_sessions(env, members);
    }
}
