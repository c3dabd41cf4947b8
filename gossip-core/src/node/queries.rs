//! Questions of other members, and the answers to them.

use core::net::SocketAddr;

use super::{Node, Standing};
use crate::command::{CommandError, Value};
use crate::context::{Outgoing, QueryOutgoing};
use crate::identity::NodeId;
use crate::query::{AnswerToken, Reply, Said};
use crate::trust::Action;
use crate::wire::datagram::read_question;
use crate::wire::message::{Sender, Ticket};

impl Node {
    /// Somebody asks. Only members are answered, and only by a node that can answer: others are asked again.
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
        if !self.authorize(from, asker, Action::Query) {
            return;
        }
        let said = Said {
            ticket,
            left,
            name,
            payload,
        };
        let answering = &mut self.queries.answering;
        if let Some(reply) = answering.on_question(&mut self.context, from, asker, said) {
            self.reply(reply);
        }
    }

    /// A member answers what this node has asked.
    pub(super) fn on_query_answer(&mut self, from: NodeId, ticket: Ticket, payload: &[u8]) {
        let asking = &mut self.queries.asking;
        asking.on_answer(&mut self.context, from, ticket, payload);
    }

    /// The application answers a question.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`], [`CommandError::EntryTooLarge`].
    pub(super) fn answer(
        &mut self,
        token: AnswerToken,
        payload: Value,
    ) -> Result<(), CommandError> {
        let answering = &mut self.queries.answering;
        let reply = answering.answer(&self.context, token, payload)?;
        self.reply(reply);
        Ok(())
    }

    /// Sends an answer. One that is longer than its question waits until the asker has proved its address.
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
        self.context.send(Outgoing::Query(answer));
    }
}
