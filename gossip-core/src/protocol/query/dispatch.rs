//! The entry points for messages, for validated addresses and for the round.

use super::Queries;
use super::diagnostic::Diagnostic;
use super::responder::{QueryRequest, Reply};
use crate::base::capability::Capability;
use crate::base::logging::log_limited;
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, Ticket};
use crate::context::{Effects, Env, Members, Outgoing, QueryOutgoing, count};
use crate::protocol::trust::Source;
use crate::wire::datagram::{Datagram, read_query};
use crate::wire::message::Message;

/// Whether a request from a source may be delivered to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Granted,
    /// The source address is not known to belong to the member.
    Unauthorised,
    /// This node is leaving. It refuses the request, so that the requester can turn elsewhere.
    Closed,
    /// This node is not up yet. It ignores the request, which is retransmitted.
    Unavailable,
}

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
        match datagram.message {
            Message::Ask { ticket, left } => {
                let Some((name, payload)) = read_query(body) else {
                    return FollowUp::None;
                };
                let request = QueryRequest {
                    ticket,
                    left,
                    name,
                    payload,
                };
                match access {
                    Access::Granted => self.accept(env, members, effects, source, request),
                    Access::Unauthorised => {
                        self.defer(env, members, source, request);
                        FollowUp::Validate
                    }
                    Access::Closed => {
                        refuse(members, effects, source, ticket);
                        FollowUp::None
                    }
                    Access::Unavailable => FollowUp::None,
                }
            }
            Message::Answer { ticket } => {
                self.requester
                    .on_answer(env, effects, source.sender.id, ticket, body);
                FollowUp::None
            }
            Message::QueryRefusal { ticket } => {
                self.requester
                    .on_refusal(env, effects, source.sender.id, ticket);
                FollowUp::None
            }
            _ => FollowUp::None,
        }
    }

    /// Keeps a member's request until it has validated its source address (rule Q5).
    fn defer(&mut self, env: &Env, members: &Members, source: Source, request: QueryRequest<'_>) {
        let Origin { id, generation } = source.sender;
        if members.table.is_live_under(id, generation) {
            // A duplicate must not outlast the record of its original (rule Q4).
            let latest = self.responder.deadline(source.sender, request.ticket);
            self.deferred.push(env.now, source, request, latest);
        }
    }

    /// Handles a request from an authorised source.
    pub(crate) fn accept(
        &mut self,
        env: &Env,
        members: &Members,
        effects: &mut Effects,
        source: Source,
        request: QueryRequest<'_>,
    ) -> FollowUp {
        let Source { address, sender } = source;
        self.deferred.remove(sender, request.ticket);
        let ticket = request.ticket;
        if !self.responder.admit(env, sender, &request)
            || self.responder.has_lost_answer(env.now, sender, ticket)
        {
            log_limited!(warn, effects.logger, env.now, "message",
                "refused a query because too many are open or its topic has no consumer",
                peer = %sender.id, topic = %request.name);
            count(&mut effects.metrics.questions_refused);
            refuse(members, effects, source, ticket);
            return FollowUp::None;
        }
        let diagnostic = Diagnostic::of(env, &request.name);
        let reply = self
            .responder
            .on_request(env, effects, address, sender, request);
        let asker = sender.id;
        match (reply, diagnostic) {
            (Some(reply), _) => FollowUp::Reply(reply),
            (None, Some(it)) => FollowUp::Diagnose(it, AnswerToken { asker, ticket }),
            (None, None) => FollowUp::None,
        }
    }

    /// Sends the responses that waited for the validation of `source`. Returns whether there were
    /// any.
    pub(crate) fn release_replies(&mut self, effects: &mut Effects, source: Source) -> bool {
        let replies = self.responder.release(source.address, source.sender);
        for reply in &replies {
            reply.send(effects);
        }
        !replies.is_empty()
    }

    /// Handles a new reading of the wall clock.
    pub(crate) fn on_wall_clock(&mut self, env: &Env) {
        self.requester.on_wall_clock(env);
    }

    /// Forgets the incoming requests that have expired.
    pub(crate) fn on_round(&mut self, env: &Env) {
        self.responder.forget(env);
        self.responder.forget_retired(env);
        self.deferred.expire(env.now);
    }
}

/// Queues the refusal of a request.
fn refuse(members: &Members, effects: &mut Effects, source: Source, ticket: Ticket) {
    // An older requester would count the refusal as an unknown message.
    let record = members.table.get(source.sender.id);
    if record.is_some_and(|it| it.has_capability(Capability::QueryRefusals)) {
        effects.send(Outgoing::Query(QueryOutgoing::Refusal {
            to: source.address,
            requester: source.sender,
            ticket,
        }));
    }
}

impl Reply {
    /// Queues the response.
    pub(crate) fn send(self, effects: &mut Effects) {
        let Self {
            to,
            requester,
            ticket,
            ..
        } = self;
        effects.send(Outgoing::Query(QueryOutgoing::Answer {
            to,
            requester,
            ticket,
        }));
    }
}
