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
//! | [`asking`] | Outgoing queries: their targets, pacing, retransmission and answers |
//! | [`answering`] | Incoming requests: each is emitted once, and its answer is cached |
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
mod answering;
#[cfg(feature = "queries")]
mod asking;
#[cfg(feature = "queries")]
mod deferred;
#[cfg(feature = "queries")]
pub(crate) mod dispatch;
#[cfg(all(test, feature = "queries"))]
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
pub(crate) use answering::{Answering, Reply};
#[cfg(feature = "queries")]
pub(crate) use asking::{Asking, NewQuery};
#[cfg(feature = "queries")]
pub(crate) use deferred::Deferred;

/// The query component. See the [module](self).
#[cfg(feature = "queries")]
#[derive(Debug, Default)]
pub(crate) struct Queries {
    pub(crate) asking: Asking,
    pub(crate) answering: Answering,
    pub(crate) deferred: Deferred,
}

#[cfg(feature = "queries")]
impl Queries {
    /// Encodes a request or an answer. `None` if it is obsolete or does not fit.
    pub(crate) fn write_message(
        &self,
        env: &Env,
        now: Instant,
        message: &QueryOutgoing,
        space: Space<'_>,
    ) -> Option<usize> {
        let (sender, space) = (env.sender(), Space::all(space.buffer));
        match message {
            QueryOutgoing::Ask { ticket, .. } => {
                let (name, payload, left) = self.asking.question(now, *ticket)?;
                let ticket = *ticket;
                let (head, room) = Encoder::split(space, sender, Message::Ask { ticket, left })?;
                let mut writer = Writer::new(room);
                let fits = writer.put(&name.as_str()) && writer.append(payload.as_bytes());
                fits.then(|| head.saturating_add(writer.len()))
            }
            QueryOutgoing::Answer { asker, ticket, .. } => {
                let payload = self.answering.given(*asker, *ticket)?.as_bytes();
                if payload.is_empty() {
                    *space.buffer.first_chunk_mut()? = ticket.0;
                    return Some(ticket.0.len());
                }
                let ticket = *ticket;
                let (head, room) = Encoder::split(space, sender, Message::Answer { ticket })?;
                let mut writer = Writer::new(room);
                let fits = writer.append(payload);
                fits.then(|| head.saturating_add(writer.len()))
            }
        }
    }
}
