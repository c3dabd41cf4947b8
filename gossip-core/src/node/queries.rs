//! Routes to the query component, and applies the trust rule to its requests and responses.

use super::machine::Node;
use crate::api::command::{CommandError, check_timeout};
use crate::base::capability::Capability;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, MAX_VALUE, Value};
use crate::base::logging::log_limited;
use crate::base::query_id::AnswerToken;
use crate::base::time::Instant;
use crate::context::add;
use crate::model::membership::{MemberState, Record};
use crate::protocol::capabilities::require;
use crate::protocol::local::Standing;
use crate::protocol::query::Access;
use crate::protocol::query::dispatch::FollowUp;
use crate::protocol::query::sizes::{Path, SizeLimit, check_size, fits_datagram};
use crate::protocol::query::{NewQuery, Reply};
use crate::protocol::trust::{Action, Source};
use crate::wire::datagram::Datagram;

impl Node {
    /// The size of the largest [answer](crate::Command::Answer) that fits one datagram, and so suits
    /// any query. It is [`MAX_VALUE`] bytes, unless [`max_datagram`](Self::max_datagram) is low.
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
        // A part that is not wanted is acknowledged too, so that its flow does not repeat it.
        #[cfg(feature = "map")]
        if access.is_trusted()
            || matches!(
                datagram.message,
                crate::wire::message::Message::AnswerPart { .. }
            )
        {
            let to = crate::context::Receiver::Peer(source.address, source.sender);
            self.acknowledge(source, to, datagram);
        }
    }

    /// Handles the responses and requests that waited for the validation of `source`. Returns
    /// whether there were any.
    pub(super) fn release_queries(&mut self, source: Source) -> bool {
        let now = self.env.now;
        let mut released = self.queries.release_replies(&mut self.effects, source);
        while let Some(request) = self.queries.deferred.take(now, source) {
            let access = self.query_access(source);
            if access.is_trusted() {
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

    /// Handles a pong, for which calls may be waiting.
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn on_target_pong(&mut self, from: NodeId, token: u32) {
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        self.queries
            .requester
            .on_pong(env, members, effects, (from, token));
    }

    /// Whether a payload for a member must travel in parts, because the path's MTU is low.
    pub(super) fn path_to(&self, to: Option<NodeId>, topic: Option<&Key>, payload: &Value) -> Path {
        if self.path_mtu.narrow() == 0 || !cfg!(feature = "map") {
            return Path::Wide;
        }
        let member = to.and_then(|id| self.members.table.get(id));
        let member = member.filter(|it| it.has_capability(Capability::LargeRequests));
        member.and_then(Record::address).map_or(Path::Wide, |to| {
            Path::of(self.path_mtu.limits(&self.env, to).max, topic, payload)
        })
    }

    /// Starts a query.
    ///
    /// # Errors
    /// As [`Requester::begin`](crate::protocol::query::Requester::begin), or the request is too
    /// large.
    pub(super) fn begin_query(&mut self, query: NewQuery<'_>) -> Result<(), CommandError> {
        check_timeout(query.timeout)?;
        self.check_query(query.targets.only_member(), &query.name, &query.payload)?;
        let (env, members, effects) = (&self.env, &self.members, &mut self.effects);
        #[cfg(feature = "unstable-hosting")]
        if query.report == crate::protocol::query::Report::Result
            && query.targets.only_member() == Some(env.own_id)
        {
            let access = match self.local.standing() {
                Standing::Joining | Standing::Up => Access::Granted,
                Standing::Leaving | Standing::Left => Access::Closed,
            };
            return self.queries.begin_own(env, members, effects, access, query);
        }
        self.queries.requester.begin(env, members, effects, query)
    }

    /// Checks the size of a request, and that its only target, if it names one, can receive it.
    pub(super) fn check_query(
        &self,
        only_target: Option<NodeId>,
        topic: &Key,
        payload: &Value,
    ) -> Result<(), CommandError> {
        let Some(id) = only_target else {
            return check_size(&self.env, Some(topic), payload, SizeLimit::Datagram);
        };
        check_size(&self.env, Some(topic), payload, SizeLimit::MaxValue)?;
        if fits_datagram(&self.env, Some(topic), payload) {
            return Ok(());
        }
        // Any other member is reported as not up.
        let target = self.members.table.get(id);
        let target =
            target.filter(|it| it.state() == MemberState::Live && it.advertised().is_some());
        require(Capability::LargeRequests, target)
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
        let checked = self
            .queries
            .check_answer(&self.env, &self.members, token, &payload);
        if let Err(error) = checked {
            self.on_oversized_answer(token, payload.len());
            return Err(error);
        }
        let path = self.path_to(Some(token.asker), None, &payload);
        let (env, effects) = (&self.env, &mut self.effects);
        if let Some(reply) = self.queries.answer(env, effects, token, payload, path)? {
            self.reply(reply);
        }
        Ok(())
    }

    pub(super) fn on_oversized_answer(&mut self, token: AnswerToken, size: usize) {
        if let Some(reply) = self.queries.responder.on_oversized_answer(&self.env, token) {
            log_limited!(warn, self.effects.logger, self.env.now, "message",
                "failed a request because its answer is too large", peer = %token.asker, bytes = size);
            self.reply(reply);
        }
    }

    /// Records that the application has polled a request, and sends its receipt if one is wanted.
    pub(super) fn on_request_taken(&mut self, token: AnswerToken) {
        if let Some(receipt) = self.queries.responder.on_taken(token) {
            self.reply(receipt);
            self.apply_effects();
        }
    }

    /// Refuses the unread requests that could no longer be answered in time at `time` (rule Q12).
    pub(super) fn refuse_unread_requests(&mut self, time: Instant) {
        let responder = &mut self.queries.responder;
        let refusals = responder.refuse_unread(&self.env, &mut self.effects, time);
        if !refusals.is_empty() && self.local.standing() == Standing::Up {
            log_limited!(
                warn,
                self.effects.logger,
                self.env.now,
                "message",
                "refused requests that were not read in time",
                messages = refusals.len()
            );
            add(&mut self.effects.metrics.questions_refused, refusals.len());
        }
        for refusal in refusals {
            self.reply(refusal);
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
        if sender.id == self.env.own_id {
            self.queries.on_own_reply(&mut self.effects, reply);
        } else if reply.is_short() || self.allows(address, sender, Action::LargeResponse) {
            reply.send(&mut self.effects);
        } else {
            self.queries.responder.hold(reply);
            self.challenge(address, sender);
        }
    }
}
