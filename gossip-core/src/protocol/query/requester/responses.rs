//! What a target sends back: answers, their parts, receipts and refusals.

use alloc::boxed::Box;

use super::queues::Repeated;
use super::{Form, NoAnswer, Position, Query, Report, Requester, Target, TargetState};
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::key_value::Value;
use crate::base::origin::Origin;
use crate::base::query_id::{PayloadId, Ticket};
use crate::context::{Effects, Env, Outgoing, QueryOutgoing, Receiver};
use crate::protocol::query::assembly::Assembly;
use crate::protocol::query::schedule::Lane;
use crate::wire::request::Span;

/// The maximum total size of the large answers that have begun to arrive. A flow sends two at a time.
const MAX_ARRIVING_ANSWER_BYTES: usize = 256 << 20;

impl Requester {
    /// The request that has this ticket, if it went to this member and has no answer yet.
    fn find_unanswered(&self, from: NodeId, ticket: Ticket) -> Option<(Position, &Query, &Target)> {
        self.find(ticket)
            .filter(|(_, _, target)| target.id == from && target.state != TargetState::Answered)
    }

    /// Handles an answer of one datagram.
    pub(crate) fn on_answer(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        from: NodeId,
        ticket: Ticket,
        payload: &[u8],
    ) {
        let usual = self.schedule.first_timeout();
        self.open.queues.on_answer(env.now, from, ticket, usual);
        let Some((position, query, target)) = self.find_unanswered(from, ticket) else {
            return;
        };
        let Ok(payload) = Value::new(payload) else {
            return;
        };
        // The time of a transfer says nothing about that of other requests.
        if let TargetState::Awaited(attempt) = target.state
            && let Some(generation) = target.generation
            && query.form != Form::Large
        {
            let took = env.now - attempt.sent;
            // The RTT of a retransmitted request is ambiguous (Karn and Partridge 1987).
            if attempt.times > 1 {
                let repeated = Repeated {
                    ticket,
                    target: Origin {
                        id: from,
                        generation,
                    },
                    took: env.now - query.began,
                    last_sent: attempt.sent,
                    answered: env.now,
                };
                self.open.queues.on_repeated(repeated);
            } else if attempt.times == 1 && !self.open.queues.is_queued(env.now, from, took, usual)
            {
                self.schedule.on_answer(took);
            }
        }
        self.report_answer(effects, position, from, payload);
    }

    /// Handles a part of a large answer.
    pub(in super::super) fn on_answer_part(
        &mut self,
        effects: &mut Effects,
        from: NodeId,
        ticket: Ticket,
        span: Span,
        part: &[u8],
    ) -> Option<()> {
        let Some((position, ..)) = self.find_unanswered(from, ticket) else {
            // The request has timed out, or the notice of its cancellation was lost.
            effects.send(Outgoing::Query(QueryOutgoing::Cancel { to: from, ticket }));
            return None;
        };
        let query = self.open.queries.get_mut(&position.query)?;
        if query.form == Form::Group {
            return None;
        }
        let (size, _) = span.locate(part.len())?;
        if query.answer.is_none() {
            let bytes = self.open.answer_bytes.saturating_add(size);
            if bytes > MAX_ARRIVING_ANSWER_BYTES {
                self.give_up(effects, position, NoAnswer::AnswerLost);
                return None;
            }
            self.open.answer_bytes = bytes;
            query.answer = Some(Box::new(Assembly::new(size)));
        }
        let payload = query.answer.as_mut()?.add(span, part)?;
        self.report_answer(effects, position, from, payload);
        Some(())
    }

    /// Handles the answer to a request of this node to itself.
    pub(in super::super) fn on_whole_answer(
        &mut self,
        effects: &mut Effects,
        from: NodeId,
        ticket: Ticket,
        payload: Value,
    ) {
        if let Some((position, ..)) = self.find_unanswered(from, ticket) {
            self.report_answer(effects, position, from, payload);
        }
    }

    fn report_answer(
        &mut self,
        effects: &mut Effects,
        position: Position,
        from: NodeId,
        payload: Value,
    ) {
        let Some(query) = self.open.queries.get(&position.query) else {
            return;
        };
        match query.report {
            Report::Events => effects.emit(Event::Answer {
                query: query.id,
                from,
                payload,
            }),
            #[cfg(feature = "unstable-hosting")]
            Report::Result => {
                let result = (query.id, Ok(payload));
                self.open.results.push_back(result);
            }
        }
        self.settle_target(effects, position, TargetState::Answered);
    }

    /// Frees the slot of a host's request that the target's application has taken (rule Q12).
    pub(in super::super) fn on_taken(&mut self, from: Origin, ticket: Ticket) {
        let Some((position, ..)) = self.find_unanswered(from.id, ticket) else {
            return;
        };
        let Some(query) = self.open.queries.get_mut(&position.query) else {
            return;
        };
        if query.report == Report::Events {
            return;
        }
        let Some(slots) = query.slots.take() else {
            return;
        };
        self.open.budgets.free(&slots);
        // A request to this node itself has not been sent, and is not in the schedule.
        if let Some(target) = query.targets.get_mut(position.index)
            && let TargetState::Awaited(attempt) = &mut target.state
            && attempt.times > 0
        {
            self.schedule.remove(attempt);
            attempt.lane = Lane::Taken;
            self.schedule.insert(*attempt);
        }
    }

    /// Sends a large request again, because its target lacks parts. That has no effect while its flow
    /// still delivers it.
    pub(in super::super) fn on_incomplete(
        &self,
        effects: &mut Effects,
        from: Origin,
        to: Receiver,
        ticket: Ticket,
    ) {
        if let Some((_, query, target)) = self.find_unanswered(from.id, ticket)
            && query.form == Form::Large
            && query.slots.is_some()
            && target.generation == Some(from.generation)
        {
            let id = PayloadId::Request(ticket);
            effects.send(Outgoing::Query(QueryOutgoing::Parts { to, id }));
        }
    }

    /// Handles a target's notice that it will not answer, and stops waiting for it (rule Q7).
    pub(crate) fn on_no_answer(
        &mut self,
        effects: &mut Effects,
        from: Origin,
        ticket: Ticket,
        mut reason: NoAnswer,
    ) {
        let Some((position, query, target)) = self.find(ticket) else {
            return;
        };
        if !matches!(target.state, TargetState::Awaited(_)) || target.id != from.id {
            return;
        }
        if target.generation.is_some_and(|it| it != from.generation) {
            reason = NoAnswer::MemberLost;
        }
        if reason == NoAnswer::Refused && query.report == Report::Events {
            effects.emit(Event::QueryRefused {
                query: query.id,
                from: from.id,
            });
        }
        self.give_up(effects, position, reason);
    }
}
