//! Routes to the query component, and applies the trust rule to its requests and responses.

use super::machine::Node;
use crate::api::command::{CommandError, check_small};
use crate::base::key_value::{Key, MAX_VALUE, Value};
use crate::base::query_id::AnswerToken;
use crate::protocol::local::Standing;
use crate::protocol::query::Access;
use crate::protocol::query::dispatch::FollowUp;
use crate::protocol::query::{NewQuery, Reply};
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::Datagram;

impl Node {
    /// The size of the largest [answer](crate::Command::Answer) that this node can send, in bytes.
    /// It is [`MAX_VALUE`], unless [`max_datagram`](Self::max_datagram) is low.
    #[must_use]
    pub fn max_answer(&self) -> usize {
        self.env.max_entry_bytes().min(MAX_VALUE)
    }

    /// Passes a request or a response to the query component.
    pub(super) fn on_query_message(&mut self, source: Source, datagram: &Datagram<'_>) {
        let access = self.query_access(source);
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
            let access = self.query_access(source);
            if matches!(access, Access::Granted | Access::Closed) {
                let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
                let request = request.incoming(now);
                let next = self
                    .queries
                    .on_request(env, members, effects, source, access, request);
                self.follow_up(source, next);
                released = true;
            }
        }
        released
    }

    /// Starts a query.
    ///
    /// # Errors
    /// As [`Requester::begin`](crate::protocol::query::Requester::begin), or the request is too
    /// large.
    pub(super) fn begin_query(&mut self, query: NewQuery<'_>) -> Result<(), CommandError> {
        self.check_query_size(Some(&query.name), &query.payload)?;
        let requester = &mut self.queries.requester;
        requester.begin(&self.env, &self.members, &mut self.effects, query)
    }

    /// Checks that a request, or an answer without a topic, is within the limits and fits a
    /// datagram.
    pub(super) fn check_query_size(
        &self,
        topic: Option<&Key>,
        payload: &Value,
    ) -> Result<(), CommandError> {
        check_small(topic, Some(payload))?;
        let topic_bytes = topic.map_or(0, |it| it.as_str().len());
        let size = topic_bytes.saturating_add(payload.as_bytes().len());
        let limit = self.env.max_entry_bytes();
        if size > limit {
            return Err(CommandError::EntryTooLarge { size, limit });
        }
        Ok(())
    }

    /// Sends the application's response to a request. One that is too large fails the request.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`], or the answer is too large.
    pub(super) fn answer(
        &mut self,
        token: AnswerToken,
        payload: Value,
    ) -> Result<(), CommandError> {
        if let Err(error) = self.check_query_size(None, &payload) {
            self.on_oversized_answer(token);
            return Err(error);
        }
        let reply = self.queries.responder.answer(&self.env, token, payload)?;
        self.reply(reply);
        Ok(())
    }

    pub(super) fn on_oversized_answer(&mut self, token: AnswerToken) {
        if let Some(reply) = self.queries.responder.on_oversized_answer(&self.env, token) {
            self.reply(reply);
        }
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
    pub(super) fn reply(&mut self, reply: Reply) {
        let Source { address, sender } = reply.to;
        if reply.is_short() || self.allows(address, sender, Action::LargeResponse) {
            reply.send(&mut self.effects);
        } else {
            self.queries.responder.hold(reply);
            self.challenge(address, sender);
        }
    }
}
