//! The entry points for messages, for validated addresses and for the round.

use super::Queries;
use super::diagnostic::Diagnostic;
use super::finished::Outcome;
use super::incoming::{Access, Handled, QueryRequest, Reply};
use super::requester::NoAnswer;
use crate::base::logging::log_limited;
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, PayloadId};
use crate::context::{
    Effects, Env, Members, Outgoing, QueryOutgoing, QueryResponse, Receiver, count,
};
use crate::protocol::trust::Source;
use crate::wire::datagram::Datagram;
use crate::wire::message::{FailureCause, Message};
use crate::wire::request::{Progress, Wanted};

/// What the node has to do after a query message has been handled.
#[must_use]
pub(crate) enum FollowUp {
    None,
    /// Validate the source address.
    Validate,
    /// Send this response, or hold it until its address is validated.
    Reply(Reply),
    /// Answer this request in place of the application.
    Diagnose(Diagnostic, AnswerToken),
}

impl Queries {
    /// Handles a request or a response. Ignores other messages.
    pub(crate) fn on_message(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        source: Source,
        access: Access,
        datagram: &Datagram<'_>,
    ) -> FollowUp {
        let body = datagram.items.bytes();
        let sender = source.sender;
        let min_wait = *self.queue_time.start();
        if let Some(mut request) = QueryRequest::read(datagram.message, body, min_wait) {
            // Only these leave as soon as they begin. A retransmission wants a receipt.
            let is_first_attempt = matches!(
                request.wanted,
                Wanted::AnyAnswer | Wanted::EarlyReceiptAndAnswer
            );
            if is_first_attempt && access.is_trusted() && min_wait < *self.queue_time.end() {
                let max_wait = *self.queue_time.end();
                let wait = self
                    .ages
                    .estimate(env.now, sender, request.ticket, max_wait);
                request.waited = min_wait.max(wait);
                if request.timeout() <= wait {
                    // The age of its retransmissions is unknown, so they must meet a refusal.
                    request.waited = core::time::Duration::ZERO;
                    return self.on_request(env, members, effects, source, Access::Closed, request);
                }
            }
            return self.on_request(env, members, effects, source, access, request);
        }
        let requester = &mut self.requester;
        #[cfg(feature = "unstable-hosting")]
        requester.on_any_response(env.now, sender.id);
        match datagram.message {
            Message::Answer { ticket } => {
                requester.on_answer(env, effects, sender.id, ticket, body)
            }
            Message::AnswerPart { ticket, span } => {
                requester.on_answer_part(effects, sender.id, ticket, span, body);
            }
            Message::QueryRefusal { ticket } => {
                requester.on_no_answer(effects, sender, ticket, NoAnswer::Refused);
            }
            Message::QueryFailure { ticket, cause } => {
                requester.on_no_answer(effects, sender, ticket, no_answer(cause));
            }
            Message::QueryProgress { ticket, progress } => match progress {
                Progress::Taken => requester.on_taken(sender, ticket),
                Progress::Cancelled => {
                    if access.is_trusted() {
                        self.responder.on_cancelled(env, sender, ticket);
                    }
                }
                Progress::Incomplete => {
                    // The advertised address may be unreachable behind a NAT (rule Q3).
                    let to = if access.is_trusted() {
                        Receiver::Peer(source.address, sender)
                    } else {
                        Receiver::Member(sender.id)
                    };
                    requester.on_incomplete(effects, sender, to, ticket);
                }
            },
            _ => {}
        }
        FollowUp::None
    }

    /// Passes a response to a request of this node to itself.
    pub(crate) fn on_own_reply(&mut self, effects: &mut Effects, reply: Reply) {
        let reason = match reply.outcome {
            Outcome::Pending(_) => return self.requester.on_taken(reply.to.sender, reply.ticket),
            Outcome::Refused => NoAnswer::Refused,
            Outcome::Failed(cause) => no_answer(cause),
            Outcome::Answered { .. } | Outcome::AnsweredInParts => {
                return debug_assert!(false, "its answer is not cached");
            }
        };
        self.requester
            .on_no_answer(effects, reply.to.sender, reply.ticket, reason);
    }

    /// Handles a request that has just arrived, or whose source has just been validated.
    pub(crate) fn on_request(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        source: Source,
        access: Access,
        request: QueryRequest<'_>,
    ) -> FollowUp {
        let Origin { id, generation } = source.sender;
        let token = AnswerToken {
            asker: id,
            ticket: request.ticket,
        };
        match access {
            Access::Granted | Access::Closed => self.deferred.remove(source.sender, token.ticket),
            Access::Unavailable => return FollowUp::None,
            Access::Unauthorised => {
                // The request waits until its source is validated (rule Q5), but a duplicate must
                // not outlast the record of its original (rule Q4). A flow repeats a part.
                if request.span.is_none() && members.table.is_live_under(id, generation) {
                    let latest = self.responder.deadline(token);
                    self.deferred.push(env.now, source, request, latest);
                }
                return FollowUp::Validate;
            }
        }
        let diagnostic = Diagnostic::of(env, token, &request.name);
        let topic = request.name.clone();
        let responder = &mut self.responder;
        match responder.on_request(env, effects, source, access, request) {
            Handled::Opened => {
                diagnostic.map_or(FollowUp::None, |it| FollowUp::Diagnose(it, token))
            }
            Handled::Repeated(reply) => FollowUp::Reply(reply),
            Handled::Ignored => FollowUp::None,
            Handled::Refused(reply) => {
                if access == Access::Granted {
                    // Agents send their own queries to embedded nodes too.
                    if !topic.as_str().starts_with("gossip/") {
                        log_limited!(warn, effects.logger, env.now, "message",
                            "refused a query because too many are open or its topic has no consumer",
                            peer = %id, topic = %topic);
                    }
                    count(&mut effects.metrics.questions_refused);
                }
                reply.map_or(FollowUp::None, FollowUp::Reply)
            }
        }
    }

    /// Sends the responses that waited for the validation of `source`. Returns whether there were
    /// any.
    pub(crate) fn release_replies(&mut self, effects: &mut Effects, source: Source) -> bool {
        let replies = self.responder.release(source);
        for reply in &replies {
            reply.send(effects);
        }
        !replies.is_empty()
    }

    /// Forgets the incoming requests that have expired, and frees unused memory.
    pub(crate) fn on_round(&mut self, env: &Env) {
        #[cfg(feature = "unstable-hosting")]
        self.requester.forget_old_responses(env.now);
        self.requester.forget_old_queues(env.now);
        self.requester.release_if_idle();
        self.responder.on_round(env);
        self.deferred.expire(env.now);
        self.ages.on_round(env.now);
    }
}

const fn no_answer(cause: FailureCause) -> NoAnswer {
    match cause {
        FailureCause::Forgotten => NoAnswer::AnswerLost,
        FailureCause::AnswerTooLarge => NoAnswer::AnswerTooLarge,
    }
}

impl Reply {
    /// Queues the response.
    pub(crate) fn send(self, effects: &mut Effects) {
        let response = match self.outcome {
            Outcome::Answered { number, .. } => QueryResponse::Answer { number },
            Outcome::AnsweredInParts => {
                return effects.send(Outgoing::Query(QueryOutgoing::Parts {
                    to: Receiver::Peer(self.to.address, self.to.sender),
                    id: PayloadId::Answer(self.ticket),
                }));
            }
            Outcome::Refused => QueryResponse::Refusal,
            Outcome::Failed(cause) => QueryResponse::Failure(cause),
            Outcome::Pending(progress) => QueryResponse::Progress(progress),
        };
        effects.send(Outgoing::Query(QueryOutgoing::Response {
            to: self.to.address,
            requester: self.to.sender,
            ticket: self.ticket,
            response,
        }));
    }
}
