//! What only a host needs: the queues of claimed topics, and requests of the node to itself.

use alloc::vec::Vec;

use super::Responder;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::AnswerToken;
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Members};
use crate::protocol::query::finished::{Outcome, Signature};
use crate::protocol::query::incoming::{Access, QueryRequest, Reply};
use crate::protocol::trust::Source;
use crate::wire::request::Wanted;

/// For this many intervals after it has served a request, a node expects further ones.
const SERVING_INTERVALS: u32 = 60;

/// A request from the queue of a claimed topic.
#[derive(Debug)]
pub struct TakenRequest {
    /// The requester.
    pub from: NodeId,
    /// The token for its answer.
    pub token: AnswerToken,
    /// What the requester has sent.
    pub payload: Value,
    /// The earliest time at which the requester may stop waiting.
    pub deadline: Instant,
}

impl Responder {
    /// Delivers a request of this node to itself, or returns its refusal.
    pub(in super::super) fn on_own_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        access: Access,
        request: &QueryRequest<'_>,
        payload: Value,
    ) -> Result<(), Reply> {
        self.expire(env);
        let source = Source {
            address: env.address,
            sender: env.sender(),
        };
        let signature = Signature {
            generation: env.generation,
            digest: 0,
        };
        let large_size = if payload.is_large() { payload.len() } else { 0 };
        self.admit(env, source, access, signature, request, large_size)?;
        let token = AnswerToken {
            asker: env.own_id,
            ticket: request.ticket,
        };
        self.deliver(env, effects, token, payload);
        Ok(())
    }

    /// Takes the next request of a claimed topic. Returns it with its receipt, if one is wanted.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        env: &Env,
        topic: &Key,
    ) -> Option<(TakenRequest, Option<Reply>)> {
        let (is_backlogged, open) = (self.large_answers.is_backlogged(topic), &self.open);
        // Otherwise, a loop that starts a task for each would take the whole queue at the first gap.
        let must_wait = move |requester: Origin, is_held_back: bool| {
            let serving = is_held_back.then(|| open.taken(requester.id, topic));
            is_backlogged(requester, serving.unwrap_or(0))
        };
        let queued = self.topics.pop(now, topic, must_wait)?;
        let open = self.open.get_mut(queued.token)?;
        open.is_served_call = open.wanted != Wanted::SmallAnswer;
        let request = TakenRequest {
            from: queued.token.asker,
            token: queued.token,
            payload: queued.payload,
            deadline: open.expiry,
        };
        if request.from != env.own_id {
            self.served_at = Some(now);
        }
        Some((request, self.on_taken(queued.token)))
    }

    /// Ends the claim on a topic. Its unread requests become events, or else are refused.
    pub(crate) fn release_topic(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        topic: &Key,
    ) -> Vec<Reply> {
        let mut refusals = Vec::new();
        for queued in self.topics.release(topic) {
            if self.topics.has_consumer(topic) {
                self.deliver(env, effects, queued.token, queued.payload);
            } else {
                refusals.extend(self.close(env, queued.token, Outcome::Refused));
            }
        }
        refusals
    }

    /// Whether another live process still waits for a handler's answer to its call.
    pub(crate) fn owes_answers(&self, env: &Env, members: &Members) -> bool {
        self.open.waiting_callers(env.now).any(|caller| {
            caller.id != env.own_id
                && members.table.is_live(caller.id)
                && members.known(caller.id).0 == caller.generation
        })
    }

    /// Whether callers may not know yet of the leave that `began` then. They need refusals to turn to
    /// another member.
    pub(crate) fn expects_requests(&self, env: &Env, began: Instant) -> bool {
        let is_within = |at: Option<Instant>, time| at.is_some_and(|at| env.now - at < time);
        let is_server =
            self.topics.is_in_use() || is_within(self.served_at, env.intervals(SERVING_INTERVALS));
        let is_new_leave = env.now - began < part(env.config.interval, 2);
        (is_server && is_new_leave) || is_within(self.turned_away_at, part(env.config.interval, 4))
    }
}
