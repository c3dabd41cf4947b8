//! Queries: one member sends a request to many and gathers their answers.
//!
//! [`Queries`] is the component. The requester sends to each target directly, in paced batches, and
//! each target answers directly. The answers are therefore paced too, and no node has to trust an
//! address from a third party. There are no acknowledgements: the request is retransmitted until it
//! is answered.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`dispatch`] | The entry point for messages |
//! | [`requester`] | Outgoing queries: their targets, pacing, retransmission and answers |
//! | [`responder`] | Incoming requests: each is emitted once, and its answer is cached |
//! | [`retired`] | The tickets of finished incoming requests |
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

#[cfg(feature = "queries")]
mod deferred;
#[cfg(feature = "queries")]
pub(crate) mod diagnostic;
#[cfg(feature = "queries")]
pub(crate) mod dispatch;
#[cfg(feature = "queries")]
mod requester;
#[cfg(feature = "queries")]
mod responder;
#[cfg(feature = "queries")]
mod retired;
#[cfg(test)]
#[cfg(feature = "queries")]
mod tests;

#[cfg(feature = "queries")]
use crate::base::codec::Writer;
#[cfg(feature = "queries")]
use crate::base::time::Instant;
#[cfg(feature = "queries")]
use crate::context::{Env, QueryOutgoing};
#[cfg(feature = "queries")]
use crate::wire::datagram::{Encoder, Space};
#[cfg(feature = "queries")]
use crate::wire::message::Message;
#[cfg(feature = "queries")]
pub(crate) use deferred::Deferred;
#[cfg(feature = "queries")]
pub(crate) use requester::{NewQuery, Requester};
#[cfg(feature = "queries")]
pub(crate) use responder::{Reply, Responder};

/// The query component. See the [module](self).
#[cfg(feature = "queries")]
#[derive(Debug, Default)]
pub(crate) struct Queries {
    pub(crate) requester: Requester,
    pub(crate) responder: Responder,
    pub(crate) deferred: Deferred,
}

#[cfg(feature = "queries")]
impl Queries {
    /// Encodes a request or an answer. `None` if it is obsolete or does not fit.
    pub(crate) fn write_message(
        &mut self,
        env: &Env,
        now: Instant,
        message: &QueryOutgoing,
        space: Space<'_>,
    ) -> Option<usize> {
        let (sender, space) = (env.sender(), Space::all(space.buffer));
        match message {
            QueryOutgoing::Ask { ticket, .. } => {
                let (name, payload, left) = self.requester.request(now, env, *ticket)?;
                let ticket = *ticket;
                let (head, buffer) = Encoder::split(space, sender, Message::Ask { ticket, left })?;
                let mut writer = Writer::new(buffer);
                let fits = writer.put(&name.as_str()) && writer.append(payload.as_bytes());
                fits.then(|| head.saturating_add(writer.len()))
            }
            QueryOutgoing::Refusal { ticket, .. } => {
                let refusal = Message::QueryRefusal { ticket: *ticket };
                Some(Encoder::new(space, sender, refusal)?.len())
            }
            QueryOutgoing::Answer {
                requester, ticket, ..
            } => {
                let payload = self.responder.cached(*requester, *ticket)?.as_bytes();
                let ticket = *ticket;
                let len = if payload.is_empty() {
                    *space.buffer.first_chunk_mut()? = ticket.0;
                    ticket.0.len()
                } else {
                    let (head, buffer) = Encoder::split(space, sender, Message::Answer { ticket })?;
                    let mut writer = Writer::new(buffer);
                    let fits = writer.append(payload);
                    fits.then(|| head.saturating_add(writer.len()))?
                };
                self.responder.on_sent(*requester, ticket);
                Some(len)
            }
        }
    }
}
