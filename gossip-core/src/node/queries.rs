//! Routes query requests and responses.

use core::net::SocketAddr;

use super::machine::Node;
use crate::api::command::CommandError;
use crate::base::identity::NodeId;
use crate::base::key_value::Value;
use crate::base::query_id::{AnswerToken, Ticket};
use crate::context::{Outgoing, QueryOutgoing};
use crate::protocol::local::Standing;
use crate::protocol::query::{QueryRequest, Reply};
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::read_question;
use crate::wire::message::Sender;

impl Node {
    /// Handles a request, if it comes from a member and this node is up. An ignored request is
    /// retransmitted.
    pub(super) fn on_question(
        &mut self,
        from: SocketAddr,
        asker: Sender,
        ticket: Ticket,
        left: u16,
        question: &[u8],
    ) {
        let is_up = self.local.standing() == Standing::Up;
        let Some((name, payload)) = read_question(question).filter(|_| is_up) else {
            return;
        };
        let said = QueryRequest {
            ticket,
            left,
            name,
            payload,
        };
        if !self.authorize(from, asker, Action::Query) {
            return self.defer_question(from, asker, said);
        }
        self.accept_question(from, asker, said);
    }

    /// Keeps a member's request until it has validated `address` (Q5).
    fn defer_question(&mut self, address: SocketAddr, sender: Sender, said: QueryRequest<'_>) {
        let Sender { id, generation } = sender;
        if self.members.table.is_live_under(id, generation) {
            // A duplicate must not outlast the record of its original (Q4).
            let latest = self.queries.answering.deadline(sender, said.ticket);
            let (now, source) = (self.env.now, Source { address, sender });
            self.queries.deferred.push(now, source, said, latest);
        }
    }

    /// Handles the requests that waited for the validation of `address`. Returns whether there were
    /// any.
    pub(super) fn release_questions(&mut self, address: SocketAddr, sender: Sender) -> bool {
        let (now, source) = (self.env.now, Source { address, sender });
        let mut released = false;
        while let Some(request) = self.queries.deferred.take(now, source) {
            if self.local.standing() == Standing::Up && self.allows(address, sender, Action::Query)
            {
                self.accept_question(address, sender, request.said(now));
                released = true;
            }
        }
        released
    }

    fn accept_question(&mut self, from: SocketAddr, asker: Sender, said: QueryRequest<'_>) {
        self.queries.deferred.remove(asker, said.ticket);
        let answering = &mut self.queries.answering;
        if let Some(reply) = answering.on_question(&self.env, &mut self.effects, from, asker, said)
        {
            self.reply(reply);
        }
    }

    /// Handles a response to one of this node's queries.
    pub(super) fn on_query_answer(&mut self, from: NodeId, ticket: Ticket, payload: &[u8]) {
        let asking = &mut self.queries.asking;
        asking.on_answer(&self.env, &mut self.effects, from, ticket, payload);
    }

    /// Sends the application's response to a request.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`], [`CommandError::EntryTooLarge`].
    pub(super) fn answer(
        &mut self,
        token: AnswerToken,
        payload: Value,
    ) -> Result<(), CommandError> {
        let answering = &mut self.queries.answering;
        let reply = answering.answer(&self.env, token, payload)?;
        self.reply(reply);
        Ok(())
    }

    /// Sends a response. One that is larger than its request waits for address validation (Q5).
    fn reply(&mut self, reply: Reply) {
        if reply.is_short || self.allows(reply.to, reply.asker, Action::LargeResponse) {
            self.send_answer(reply);
        } else {
            self.queries.answering.hold(&reply);
            self.challenge(reply.to, reply.asker);
        }
    }

    /// Sends the answers that waited for `to` to be validated. Returns whether there were any.
    pub(super) fn release_answers(&mut self, to: SocketAddr, asker: Sender) -> bool {
        let replies = self.queries.answering.release(to, asker);
        for reply in &replies {
            self.send_answer(*reply);
        }
        !replies.is_empty()
    }

    fn send_answer(
        &mut self,
        Reply {
            to, asker, ticket, ..
        }: Reply,
    ) {
        let answer = QueryOutgoing::Answer { to, asker, ticket };
        self.effects.send(Outgoing::Query(answer));
    }
}
