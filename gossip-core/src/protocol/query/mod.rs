//! Queries: one member sends a request to one or many, and gathers their answers.
//!
//! [`Queries`] is the component. The requester sends to each target directly, and each target
//! answers directly, so no node has to trust an address from a third party. The request is
//! retransmitted until it is answered. A payload that exceeds a datagram travels in a flow.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`dispatch`] | The entry point for messages |
//! | [`requester`] | Outgoing queries and their outcomes |
//! | [`targets`], [`tickets`], [`schedule`] | Their members, their tokens, and when they are sent |
//! | [`budgets`], [`sizes`] | Their limits |
//! | [`responder`] | Incoming requests: each is delivered or refused once |
//! | [`incoming`], [`open`], [`shares`] | Their decoded form, their state and their limits |
//! | [`topics`], [`priorities`] | The queues of the topics that have their own consumer, and their order |
//! | `parts`, [`assembly`], [`large_answers`] | Payloads that exceed a datagram |
//! | [`ages`] | How long they have waited in the socket |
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

mod ages;
mod assembly;
mod budgets;
mod deferred;
pub(crate) mod diagnostic;
pub(crate) mod dispatch;
mod finished;
mod incoming;
mod large_answers;
mod open;
#[cfg(feature = "map")]
mod parts;
mod priorities;
mod requester;
mod responder;
mod schedule;
mod shares;
pub(crate) mod sizes;
mod tally;
mod targets;
#[cfg(test)]
mod tests;
mod tickets;
mod topics;

use core::ops::RangeInclusive;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use crate::api::command::CommandError;
use crate::base::capability::{Capability, knows_requests};
use crate::base::codec::Writer;
use crate::base::key_value::Value;
use crate::base::query_id::AnswerToken;
use crate::base::time::Instant;
use crate::context::{Effects, Env, Members, QueryOutgoing, QueryResponse};
use crate::wire::datagram::{Encoder, Space};
use crate::wire::message::Message;
use crate::wire::request::Progress;
#[cfg(feature = "unstable-hosting")]
pub(crate) use budgets::Budget;
pub(crate) use deferred::Deferred;
pub(crate) use incoming::{Access, Reply};
#[cfg(feature = "unstable-hosting")]
pub use requester::NoAnswer;
pub(crate) use requester::{NewQuery, Report, Requester};
pub(crate) use responder::Responder;
use sizes::{Path, SizeLimit, check_size};
#[cfg(feature = "unstable-hosting")]
pub use {open::refusal_margin, priorities::Priorities, responder::TakenRequest};

/// The query component. See the [module](self).
#[derive(Debug)]
pub(crate) struct Queries {
    pub(crate) requester: Requester,
    pub(crate) responder: Responder,
    pub(crate) deferred: Deferred,
    /// The bounds on how long the current datagram has waited in the socket.
    pub(crate) queue_time: RangeInclusive<Duration>,
    ages: ages::Ages,
}

impl Queries {
    /// `ticket_key` must be unknown to peers.
    pub(crate) fn new(ticket_key: SipHasher13) -> Self {
        Self {
            requester: Requester::new(ticket_key),
            responder: Responder::default(),
            deferred: Deferred::default(),
            queue_time: Duration::ZERO..=Duration::ZERO,
            ages: ages::Ages::default(),
        }
    }

    /// Starts a request of this node to itself, which needs no datagram.
    ///
    /// # Errors
    /// As [`Requester::begin`].
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn begin_own(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        access: Access,
        query: NewQuery<'_>,
    ) -> Result<(), CommandError> {
        let (id, name, payload) = (query.id, query.name.clone(), query.payload.clone());
        // It must not expire here before it has timed out.
        let left = query.timeout.as_nanos().div_ceil(1_000_000);
        self.requester.begin(env, members, effects, query)?;
        let Some(ticket) = self.requester.own_ticket(env, id) else {
            return Ok(());
        };
        let request = incoming::QueryRequest {
            ticket,
            left: u16::try_from(left).unwrap_or(u16::MAX),
            waited: Duration::ZERO,
            target: None,
            wanted: crate::wire::request::Wanted::ReceiptAndAnswer,
            name,
            span: None,
            payload: &[],
        };
        let responder = &mut self.responder;
        if let Err(refusal) = responder.on_own_request(env, effects, access, &request, payload) {
            self.on_own_reply(effects, refusal);
        }
        Ok(())
    }

    /// Ends a query without a report, because nothing waits for its answers.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn cancel(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        id: crate::base::query_id::QueryId,
    ) {
        if let Some(ticket) = self.requester.own_ticket(env, id) {
            let asker = env.own_id;
            self.responder.remove(AnswerToken { asker, ticket });
        }
        self.requester.cancel(effects, id);
    }

    /// Checks the size of an answer against what its requester can receive.
    ///
    /// # Errors
    /// The error states the limit that applies.
    pub(crate) fn check_answer(
        &self,
        env: &Env,
        members: &Members,
        token: AnswerToken,
        payload: &Value,
    ) -> Result<(), CommandError> {
        if sizes::fits_datagram(env, None, payload) {
            return Ok(());
        }
        let requester = members.table.get(token.asker);
        let is_able = requester.is_some_and(|it| it.has_capability(Capability::LargeRequests));
        // The answer to a request that has ended fails for that reason, if it could have been sent.
        let is_accepted = is_able && self.responder.accepts_large_answer(token);
        let limit = if is_accepted || !self.responder.is_open(token) {
            SizeLimit::MaxValue
        } else {
            SizeLimit::Datagram
        };
        check_size(env, None, payload, limit)
    }

    /// Records the application's answer. Returns the response, unless this node is the requester.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`] if the request has timed out or was answered.
    pub(crate) fn answer(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        token: AnswerToken,
        payload: Value,
        path: Path,
    ) -> Result<Option<Reply>, CommandError> {
        if token.asker != env.own_id {
            return self.responder.answer(env, token, payload, path).map(Some);
        }
        self.responder.expire(env);
        self.responder
            .remove(token)
            .ok_or(CommandError::QuestionOver)?;
        self.requester
            .on_whole_answer(effects, token.asker, token.ticket, payload);
        Ok(None)
    }

    /// Encodes a request or a response. `None` if it is obsolete or does not fit.
    pub(crate) fn write_message(
        &mut self,
        now: Instant,
        env: &Env,
        members: &Members,
        message: &QueryOutgoing,
        space: Space<'_>,
    ) -> Option<usize> {
        let sender = env.sender();
        let space = Space::all(space.buffer);
        let (asker, ticket, response) = match *message {
            QueryOutgoing::Response {
                requester,
                ticket,
                response,
                ..
            } => (requester.id, ticket, response),
            QueryOutgoing::Ask { ticket, .. } => {
                let request = self.requester.request(now, env, &members.table, ticket)?;
                let (message, payload) = request.message()?;
                let (head, buffer) = Encoder::split(space, sender, message)?;
                let mut writer = Writer::new(buffer);
                let fits = writer.put(&request.topic.as_str()) && writer.append(payload);
                if fits && !matches!(message, Message::RequestPart { .. }) {
                    self.requester.on_sent(ticket);
                }
                return fits.then(|| head.saturating_add(writer.len()));
            }
            QueryOutgoing::Cancel { to, ticket } => {
                let target = members.table.get(to)?;
                target.advertised().filter(|it| knows_requests(it))?;
                let progress = Progress::Cancelled;
                let message = Message::QueryProgress { ticket, progress };
                return Some(Encoder::new(space, sender, message)?.len());
            }
            // The node passes it to a flow instead.
            QueryOutgoing::Parts { .. } => return None,
        };
        let (message, payload) = match response {
            QueryResponse::Refusal => (Message::QueryRefusal { ticket }, &[][..]),
            QueryResponse::Failure(cause) => (Message::QueryFailure { ticket, cause }, &[][..]),
            QueryResponse::Progress(progress) => {
                // A prompt handler has answered by now, which makes the receipt unnecessary.
                let is_open = self.responder.is_open(AnswerToken { asker, ticket });
                if progress == Progress::Taken && !is_open {
                    return None;
                }
                (Message::QueryProgress { ticket, progress }, &[][..])
            }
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
