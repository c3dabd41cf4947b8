//! The entry points for messages, for validated addresses and for the round.

use super::Queries;
use super::diagnostic::Diagnostic;
use super::finished::Outcome;
use super::requester::NoAnswer;
use super::responder::{Access, Handled, QueryRequest, Reply};
use crate::base::logging::log_limited;
use crate::base::origin::Origin;
use crate::base::query_id::AnswerToken;
use crate::context::{Effects, Env, Members, Outgoing, QueryOutgoing, QueryResponse, count};
use crate::protocol::trust::Source;
use crate::wire::datagram::{Datagram, read_query};
use crate::wire::message::{FailureCause, Message};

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
        let (ticket, reason) = match datagram.message {
            Message::Ask { ticket, left } => {
                let Some((name, payload)) = read_query(body) else {
                    return FollowUp::None;
                };
                let request = QueryRequest {
                    ticket,
                    left,
                    waited: self.queue_time,
                    name,
                    payload,
                };
                return self.on_request(env, members, effects, source, access, request);
            }
            Message::Answer { ticket } => {
                self.requester
                    .on_answer(env, effects, sender.id, ticket, body);
                return FollowUp::None;
            }
            Message::QueryRefusal { ticket } => (ticket, NoAnswer::Refused),
            Message::QueryFailure { ticket, cause } => match cause {
                FailureCause::Forgotten => (ticket, NoAnswer::AnswerLost),
                FailureCause::AnswerTooLarge => (ticket, NoAnswer::AnswerTooLarge),
            },
            _ => return FollowUp::None,
        };
        self.requester.on_no_answer(effects, sender, ticket, reason);
        FollowUp::None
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
                // not outlast the record of its original (rule Q4).
                if members.table.is_live_under(id, generation) {
                    let latest = self.responder.deadline(token);
                    self.deferred.push(env.now, source, request, latest);
                }
                return FollowUp::Validate;
            }
        }
        let diagnostic = Diagnostic::of(env, &request.name);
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
                    log_limited!(warn, effects.logger, env.now, "message",
                        "refused a query because too many are open or its topic has no consumer",
                        peer = %id, topic = %topic);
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
        self.requester.release_if_idle();
        self.responder.on_round(env);
        self.deferred.expire(env.now);
    }
}

impl Reply {
    /// Queues the response.
    pub(crate) fn send(self, effects: &mut Effects) {
        let response = match self.outcome {
            Outcome::Answered { number, .. } => QueryResponse::Answer { number },
            Outcome::Refused => QueryResponse::Refusal,
            Outcome::Failed(cause) => QueryResponse::Failure(cause),
        };
        effects.send(Outgoing::Query(QueryOutgoing::Response {
            to: self.to.address,
            requester: self.to.sender,
            ticket: self.ticket,
            response,
        }));
    }
}
