//! Incoming requests.
//!
//! A request is *open* until the application answers it or its deadline passes. It is then
//! [finished](super::finished), and each retransmission gets the same response.
//!
//! # Invariants
//!
//! - A request is emitted at most once, however often it arrives (rule Q4).
//! - A request is never both emitted and refused, in either order (rule Q7).
//! - Each operation takes O(log n) for n open or finished requests, amortised.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::hash::Hasher;
use core::time::Duration;

use siphasher::sip::SipHasher13;

use super::diagnostic::Diagnostic;
use super::finished::{Finished, Outcome, Record, Signature};
use super::tally::Tally;
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::query_id::{AnswerToken, MAX_QUERY_TIMEOUT, TICKET_BYTES, Ticket};
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env};
use crate::protocol::trust::Source;
use crate::wire::message::FailureCause;

/// The slots for open requests. One member can fill a third of them with one topic.
const REQUEST_SLOTS: usize = 3072;

/// The maximum number of answers that wait for address validation. A further one is sent when its
/// request is retransmitted.
const MAX_HELD_ANSWERS: usize = 1024;

/// The requests that this node has received. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Responder {
    open: Open,
    finished: Finished,
    /// The answers that wait for address validation, with the deadlines of their requests.
    held: BTreeMap<AnswerToken, (Reply, Instant)>,
    /// When an answer was last given or requested again.
    answered_at: Option<Instant>,
    /// The only topics that have a consumer. `None` if the application reads all queries.
    served: Option<BTreeSet<Key>>,
    /// Whether a request of this node to itself is unanswered. The host keeps those.
    has_own_requests: bool,
}

/// The requests that the application has yet to answer.
#[derive(Debug, Default)]
struct Open {
    requests: BTreeMap<AnswerToken, OpenRequest>,
    deadlines: BTreeSet<(Instant, AnswerToken)>,
    by_requester: Tally<NodeId>,
    by_topic: Tally<Key>,
}

#[derive(Debug)]
struct OpenRequest {
    /// The source of the latest retransmission.
    source: Source,
    signature: Signature,
    topic: Key,
    /// The size of its topic and payload, in bytes.
    size: usize,
    /// The latest time at which the requester may stop waiting.
    until: Instant,
    /// How long before `until` it may do so, because the request has waited in the socket.
    #[cfg(feature = "unstable-hosting")]
    waited: Duration,
}

/// A decoded request.
#[derive(Debug)]
pub(crate) struct QueryRequest<'a> {
    pub(crate) ticket: Ticket,
    /// The milliseconds that were left for the answer when it was sent.
    pub(crate) left: u16,
    /// How long it may have waited in the socket.
    pub(crate) waited: Duration,
    pub(crate) name: Key,
    pub(crate) payload: &'a [u8],
}

impl QueryRequest<'_> {
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.left.into()).min(MAX_QUERY_TIMEOUT)
    }

    /// The hash of the topic and the payload. It never leaves this node.
    fn digest(&self) -> u32 {
        let mut hasher = SipHasher13::new();
        hasher.write(self.name.as_str().as_bytes());
        // No text has this byte, so it separates the two.
        hasher.write_u8(0xff);
        hasher.write(self.payload);
        let [a, b, c, d, ..] = hasher.finish().to_le_bytes();
        u32::from_le_bytes([a, b, c, d])
    }
}

/// Whether a request from a source may be delivered to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Granted,
    /// The source address is not known to belong to the member.
    Unauthorised,
    /// This node is leaving. It repeats its answers, and refuses new requests, so that the
    /// requester can turn elsewhere.
    Closed,
    /// This node is not up yet. It ignores the request, which is retransmitted.
    Unavailable,
}

/// A response that is ready to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) to: Source,
    pub(crate) ticket: Ticket,
    pub(super) outcome: Outcome,
}

impl Reply {
    /// Whether it is no longer than the request, so that it may go to an unvalidated address.
    pub(crate) const fn is_short(&self) -> bool {
        match self.outcome {
            Outcome::Answered { is_short, .. } => is_short,
            Outcome::Refused | Outcome::Failed(_) => true,
        }
    }

    const fn token(&self) -> AnswerToken {
        AnswerToken {
            asker: self.to.sender.id,
            ticket: self.ticket,
        }
    }
}

/// What has become of an incoming request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Handled {
    /// It is new and open, and has been emitted unless it is a [`Diagnostic`].
    Opened,
    /// It is new, and has been refused. There is no response if the refusal cannot be remembered.
    Refused(Option<Reply>),
    /// It was finished before, and gets the same response again.
    Repeated(Reply),
    /// It is open already, or its requester no longer waits.
    Ignored,
}

impl Responder {
    /// Handles a request from an authorised source.
    pub(crate) fn on_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        source: Source,
        access: Access,
        request: QueryRequest<'_>,
    ) -> Handled {
        self.expire(env);
        let token = AnswerToken {
            asker: source.sender.id,
            ticket: request.ticket,
        };
        let signature = Signature {
            generation: source.sender.generation,
            digest: request.digest(),
        };
        if let Some(handled) = self.on_known(env, source, token, signature) {
            return handled;
        }
        // A requester that is still waiting sends the request again.
        if request.timeout() <= request.waited {
            return Handled::Ignored;
        }
        if self.finished.is_full() {
            return Handled::Refused(None);
        }
        let until = env.now + request.timeout();
        let is_diagnostic = Diagnostic::of(env, &request.name).is_some();
        let has_consumer = is_diagnostic || self.is_served(&request.name);
        if access == Access::Closed || !has_consumer || !self.has_slot(token.asker, &request.name) {
            let reply = self.finish(env, source, token, signature, until, Outcome::Refused);
            return Handled::Refused(Some(reply));
        }
        let Ok(payload) = Value::new(request.payload) else {
            return Handled::Ignored;
        };
        let open = OpenRequest {
            source,
            signature,
            topic: request.name.clone(),
            size: request
                .name
                .as_str()
                .len()
                .saturating_add(request.payload.len()),
            until,
            #[cfg(feature = "unstable-hosting")]
            waited: request.waited,
        };
        self.open.insert(token, open);
        if !is_diagnostic {
            effects.emit(Event::Query {
                from: token.asker,
                token,
                name: request.name,
                payload,
            });
        }
        Handled::Opened
    }

    /// Handles a request whose ticket may have arrived before. `None` if it has not.
    fn on_known(
        &mut self,
        env: &Env,
        source: Source,
        token: AnswerToken,
        signature: Signature,
    ) -> Option<Handled> {
        let reply = |outcome| Reply {
            to: source,
            ticket: token.ticket,
            outcome,
        };
        let (known, outcome) = if let Some(open) = self.open.requests.get(&token) {
            (open.signature, None)
        } else if let Some(record) = self.finished.get(token) {
            (record.signature, Some(record.outcome))
        } else {
            self.finished
                .summary_deadline(token, Some(signature.generation))?;
            (signature, Some(Outcome::Failed(FailureCause::Forgotten)))
        };
        if known.digest != signature.digest || known.generation != signature.generation {
            // Another request has this ticket, and its answer must not be taken for this one's.
            return Some(Handled::Refused(Some(reply(Outcome::Refused))));
        }
        let Some(mut outcome) = outcome else {
            self.open.requests.get_mut(&token)?.source = source;
            return Some(Handled::Ignored);
        };
        if let Outcome::Answered { number, .. } = outcome {
            if self.finished.answer(number).is_some() {
                self.answered_at = Some(env.now);
            } else {
                outcome = Outcome::Failed(FailureCause::Forgotten);
            }
        }
        Some(Handled::Repeated(reply(outcome)))
    }

    /// Whether a topic has a consumer.
    pub(crate) fn is_served(&self, topic: &Key) -> bool {
        self.served.as_ref().is_none_or(|it| it.contains(topic))
    }

    /// Whether more slots are free than this requester and this topic use together (rule Q7). A
    /// flood thus always leaves room for a quieter member or topic.
    fn has_slot(&self, requester: NodeId, topic: &Key) -> bool {
        let of_requester = self.open.by_requester.get(&requester);
        let of_topic = self.open.by_topic.get(topic);
        let free = REQUEST_SLOTS.saturating_sub(self.open.requests.len());
        of_requester.saturating_add(of_topic) < free
    }

    fn finish(
        &mut self,
        env: &Env,
        to: Source,
        token: AnswerToken,
        signature: Signature,
        until: Instant,
        outcome: Outcome,
    ) -> Reply {
        let record = Record {
            signature,
            until,
            outcome,
        };
        self.finished.insert(env, token, record);
        Reply {
            to,
            ticket: token.ticket,
            outcome,
        }
    }

    /// Finishes the open requests whose deadline has passed.
    fn expire(&mut self, env: &Env) {
        while let Some((until, token)) = self.open.deadlines.first().copied()
            && until <= env.now
        {
            self.close(env, token, Outcome::Failed(FailureCause::Forgotten));
        }
    }

    /// Finishes an open request without an answer.
    fn close(&mut self, env: &Env, token: AnswerToken, outcome: Outcome) -> Option<Reply> {
        let open = self.open.remove(token)?;
        Some(self.finish(env, open.source, token, open.signature, open.until, outcome))
    }

    /// Records the application's answer.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`] if the request has timed out or was answered.
    pub(crate) fn answer(
        &mut self,
        env: &Env,
        token: AnswerToken,
        payload: Value,
    ) -> Result<Reply, CommandError> {
        self.expire(env);
        let open = self.open.remove(token).ok_or(CommandError::QuestionOver)?;
        let outcome = Outcome::Answered {
            // A request has a few more bytes of overhead than an answer.
            is_short: payload.as_bytes().len() <= open.size,
            number: self.finished.cache(open.until, payload),
        };
        self.answered_at = Some(env.now);
        Ok(self.finish(env, open.source, token, open.signature, open.until, outcome))
    }

    /// Fails an open request, because the application's answer is too large.
    pub(crate) fn on_oversized_answer(&mut self, env: &Env, token: AnswerToken) -> Option<Reply> {
        self.close(env, token, Outcome::Failed(FailureCause::AnswerTooLarge))
    }

    /// Refuses an open request that the application will never see.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn abandon(&mut self, env: &Env, token: AnswerToken) -> Option<Reply> {
        self.close(env, token, Outcome::Refused)
    }

    /// Admits new requests only for these topics, or for all if `None`.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn set_served(&mut self, topics: Option<BTreeSet<Key>>) {
        self.served = topics;
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) const fn served_mut(&mut self) -> Option<&mut BTreeSet<Key>> {
        self.served.as_mut()
    }

    #[cfg(feature = "unstable-hosting")]
    pub(crate) const fn set_own_requests(&mut self, unanswered: usize) {
        self.has_own_requests = unanswered > 0;
    }

    /// The earliest time at which the sender of an open request may stop waiting.
    #[cfg(feature = "unstable-hosting")]
    pub(crate) fn expiry(&self, token: AnswerToken) -> Option<Instant> {
        let open = self.open.requests.get(&token)?;
        Some(open.until - open.waited)
    }

    /// The deadline of a request that may have arrived before.
    pub(super) fn deadline(&self, token: AnswerToken) -> Option<Instant> {
        let open = self.open.requests.get(&token).map(|it| it.until);
        open.or_else(|| self.finished.get(token).map(|it| it.until))
            .or_else(|| self.finished.summary_deadline(token, None))
    }

    /// A cached answer.
    pub(super) fn cached(&self, number: u32) -> Option<&Value> {
        self.finished.answer(number)
    }

    /// Holds an answer until the requester has validated its address.
    pub(crate) fn hold(&mut self, reply: Reply) {
        if self.held.len() < MAX_HELD_ANSWERS
            && let Some(record) = self.finished.get(reply.token())
        {
            self.held.insert(reply.token(), (reply, record.until));
        }
    }

    /// Returns the answers that were waiting for this source to be validated.
    pub(crate) fn release(&mut self, source: Source) -> Vec<Reply> {
        let [first, last] = [0, u8::MAX].map(|byte| AnswerToken {
            asker: source.sender.id,
            ticket: Ticket([byte; TICKET_BYTES]),
        });
        let of_requester = self.held.range(first..=last).map(|(_, (reply, _))| *reply);
        let released: Vec<Reply> = of_requester.filter(|it| it.to == source).collect();
        for reply in &released {
            self.held.remove(&reply.token());
        }
        released
    }

    /// Whether a request is unanswered, or an answer is so recent that a requester that has missed
    /// it may still ask again.
    pub(crate) fn is_answering(&self, env: &Env) -> bool {
        let latest_deadline = self.open.deadlines.last();
        let answer_age = self.answered_at.map(|at| env.now - at);
        self.has_own_requests
            || latest_deadline.is_some_and(|(until, _)| env.now < *until)
            || answer_age.is_some_and(|age| age < part(env.config.interval, 4))
            || self.has_unsent_answers(env.now)
    }

    /// Whether an answer that is still awaited is held for address validation.
    pub(crate) fn has_unsent_answers(&self, now: Instant) -> bool {
        self.held.values().any(|(_, until)| now < *until)
    }

    /// Keeps the requests whose duplicates may have waited in the socket during a process pause.
    pub(crate) fn on_pause(&mut self, env: &Env, gap: Duration) {
        // An eviction must see the extended deadlines, and those that expire now need them too.
        self.finished.on_pause(env.now, gap);
        while let Some((until, token)) = self.open.deadlines.first().copied()
            && until <= env.now
            && let Some(open) = self.open.remove(token)
        {
            let until = (until + gap).min(env.now);
            let outcome = Outcome::Failed(FailureCause::Forgotten);
            self.finish(env, open.source, token, open.signature, until, outcome);
        }
    }

    /// Forgets what has expired, and frees its memory.
    pub(super) fn on_round(&mut self, env: &Env) {
        self.expire(env);
        self.finished.on_round(env);
        self.held.retain(|_, (_, until)| env.now < *until);
        if self.held.is_empty() {
            self.held = BTreeMap::new();
        }
        if self.open.requests.is_empty() {
            self.open = Open::default();
        }
    }
}

impl Open {
    fn insert(&mut self, token: AnswerToken, request: OpenRequest) {
        self.deadlines.insert((request.until, token));
        self.by_requester.add(token.asker);
        self.by_topic.add(request.topic.clone());
        self.requests.insert(token, request);
    }

    fn remove(&mut self, token: AnswerToken) -> Option<OpenRequest> {
        let request = self.requests.remove(&token)?;
        self.deadlines.remove(&(request.until, token));
        self.by_requester.remove(&token.asker);
        self.by_topic.remove(&request.topic);
        Some(request)
    }
}
