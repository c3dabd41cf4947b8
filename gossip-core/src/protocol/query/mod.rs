//! Queries: one member sends a request to one or many, and gathers their answers.
//!
//! [`Queries`] is the component. The requester sends to each target directly, and each target
//! answers directly, so no node has to trust an address from a third party. There are no
//! acknowledgements: the request is retransmitted until it is answered.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`dispatch`] | The entry point for messages |
//! | [`requester`] | Outgoing queries and their outcomes |
//! | [`targets`], [`tickets`], [`schedule`] | Their members, their tokens, and when they are sent |
//! | [`responder`] | Incoming requests: each is emitted or refused once |
//! | [`finished`] | The records and answers of finished incoming requests |
//! | [`diagnostic`] | The topics that the node answers itself |
//! | [`deferred`] | Incoming requests from addresses that are being validated |
//!
//! # Invariants
//!
//! - Each query ends with one [`Event::QueryDone`](crate::Event::QueryDone), at its timeout at the
//!   latest.
//! - Each target either answers once or is reported as missing.
//! - A finished query leaves no state. An incoming request is kept only while duplicates may
//!   arrive.

mod deferred;
pub(crate) mod diagnostic;
pub(crate) mod dispatch;
mod finished;
mod requester;
mod responder;
mod schedule;
mod tally;
mod targets;
#[cfg(test)]
mod tests;
mod tickets;

use core::time::Duration;

use siphasher::sip::SipHasher13;

use crate::base::codec::Writer;
use crate::base::time::Instant;
use crate::context::{Env, Members, QueryOutgoing, QueryResponse};
use crate::wire::datagram::{Encoder, Space};
use crate::wire::message::Message;
pub(crate) use deferred::Deferred;
#[cfg(feature = "unstable-hosting")]
pub(crate) use requester::Budget;
#[cfg(feature = "unstable-hosting")]
pub use requester::NoAnswer;
pub(crate) use requester::{NewQuery, Report, Requester};
pub(crate) use responder::{Access, Reply, Responder};

/// The query component. See the [module](self).
#[derive(Debug)]
pub(crate) struct Queries {
    pub(crate) requester: Requester,
    pub(crate) responder: Responder,
    pub(crate) deferred: Deferred,
    /// How long the current datagram may have waited in the socket.
    pub(crate) queue_time: Duration,
}

impl Queries {
    /// `ticket_key` must be unknown to peers.
    pub(crate) fn new(ticket_key: SipHasher13) -> Self {
        Self {
            requester: Requester::new(ticket_key),
            responder: Responder::default(),
            deferred: Deferred::default(),
            queue_time: Duration::ZERO,
        }
    }

    /// Encodes a request or a response. `None` if it is obsolete or does not fit.
    pub(crate) fn write_message(
        &self,
        now: Instant,
        env: &Env,
        members: &Members,
        message: &QueryOutgoing,
        space: Space<'_>,
    ) -> Option<usize> {
        let sender = env.sender();
        let space = Space::all(space.buffer);
        let (ticket, response) = match *message {
            QueryOutgoing::Response {
                ticket, response, ..
            } => (ticket, response),
            QueryOutgoing::Ask { ticket, .. } => {
                let (name, payload, left) =
                    self.requester.request(now, env, &members.table, ticket)?;
                let (head, buffer) = Encoder::split(space, sender, Message::Ask { ticket, left })?;
                let mut writer = Writer::new(buffer);
                let fits = writer.put(&name.as_str()) && writer.append(payload.as_bytes());
                return fits.then(|| head.saturating_add(writer.len()));
            }
        };
        let (message, payload) = match response {
            QueryResponse::Refusal => (Message::QueryRefusal { ticket }, &[][..]),
            QueryResponse::Failure(cause) => (Message::QueryFailure { ticket, cause }, &[][..]),
            QueryResponse::Answer { number } => {
                let payload = self.responder.cached(number)?.as_bytes();
                if payload.is_empty() {
                    *space.buffer.first_chunk_mut()? = ticket.0;
                    return Some(ticket.0.len());
                }
                (Message::Answer { ticket }, payload)
            }
        };
        let (head, buffer) = Encoder::split(space, sender, message)?;
        let mut writer = Writer::new(buffer);
        let fits = writer.append(payload);
        fits.then(|| head.saturating_add(writer.len()))
    }
}
