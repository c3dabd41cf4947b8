//! Routes to the query component, and applies the trust rule to its requests and responses.

use super::machine::Node;
use crate::api::command::CommandError;
use crate::base::key_value::Value;
use crate::base::query_id::AnswerToken;
use crate::protocol::local::Standing;
use crate::protocol::query::Reply;
use crate::protocol::query::dispatch::{Access, FollowUp};
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::Datagram;
use crate::wire::message::Message;

impl Node {
    /// Passes a request or a response to the query component. A leaving node refuses new requests,
    /// but repeats its answers.
    pub(super) fn on_query_message(&mut self, source: Source, datagram: &Datagram<'_>) {
        let is_repeated = matches!(datagram.message, Message::Ask { ticket, .. }
            if self.local.standing() == Standing::Leaving
                && self.queries.responder.deadline(source.sender, ticket).is_some());
        let access = match is_repeated {
            true => self.source_access(source),
            false => self.query_access(source),
        };
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        let next = self
            .queries
            .on_message(env, members, effects, source, access, datagram);
        self.follow_up(source, next);
    }

    /// Handles the responses and requests that waited for the validation of `source`. Returns
    /// whether there were any.
    pub(super) fn release_queries(&mut self, source: Source) -> bool {
        let now = self.env.now;
        let mut released = self.queries.release_replies(&mut self.effects, source);
        while let Some(request) = self.queries.deferred.take(now, source) {
            if self.query_access(source) == Access::Granted {
                let (env, effects) = (&self.env, &mut self.effects);
                let next =
                    self.queries
                        .accept(env, &self.members, effects, source, request.incoming(now));
                self.follow_up(source, next);
                released = true;
            }
        }
        released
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
        let responder = &mut self.queries.responder;
        let reply = responder.answer(&self.env, token, payload)?;
        self.reply(reply);
        Ok(())
    }

    fn query_access(&self, source: Source) -> Access {
        match self.local.standing() {
            Standing::Up => self.source_access(source),
            Standing::Leaving => match self.source_access(source) {
                Access::Granted => Access::Closed,
                other => other,
            },
            Standing::Joining | Standing::Left => Access::Unavailable,
        }
    }

    fn source_access(&self, source: Source) -> Access {
        if self.allows(source.address, source.sender, Action::Query) {
            Access::Granted
        } else {
            Access::Unauthorised
        }
    }

    fn follow_up(&mut self, source: Source, next: FollowUp) {
        match next {
            FollowUp::None => {}
            FollowUp::Validate => self.challenge_if_unproven(source),
            FollowUp::Reply(reply) => self.reply(reply),
            FollowUp::Diagnose(diagnostic, token) => {
                // This fails for a request that has expired, whose sender no longer waits.
                let _ = self.answer(token, self.diagnose(diagnostic));
            }
        }
    }

    /// Sends a response. One that is larger than its request waits for address validation (rule
    /// Q5).
    fn reply(&mut self, reply: Reply) {
        if reply.is_short || self.allows(reply.to, reply.requester, Action::LargeResponse) {
            reply.send(&mut self.effects);
        } else {
            self.queries.responder.hold(&reply);
            self.challenge(reply.to, reply.requester);
        }
    }
}
