//! Incoming requests.
//!
//! A request is [open](super::open) until the application answers it, it is refused, or its deadline
//! passes. It is then [finished](super::finished), and each retransmission gets the same response.
//!
//! # Invariants
//!
//! - A request is delivered at most once, however often it arrives (rules Q4, Q4b).
//! - A request is never both delivered and refused, in either order (rule Q7).
//! - No byte of a large payload is kept before all of it is admitted (rule Q11).
//! - Each operation takes O(log n) for n open or finished requests, amortised. Only taking a request
//!   may search the queue of its topic, past those of requesters with a backlog of answers.

#[cfg(feature = "unstable-hosting")]
mod hosted;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::assembly::Assembly;
use super::diagnostic::Diagnostic;
use super::finished::{Finished, Outcome, Record, Signature};
use super::incoming::{Access, Handled, QueryRequest, Reply};
use super::large_answers::{LargeAnswer, LargeAnswers};
use super::open::{Open, OpenRequest, Stage};
use super::shares::Usage;
use super::sizes::{Path, fits_datagram};
use super::topics::{Queued, Topics};
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::key_value::Value;
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, TICKET_BYTES, Ticket};
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env, Timer};
use crate::protocol::trust::Source;
use crate::wire::message::FailureCause;
use crate::wire::request::{GenerationTag, Progress, Wanted};
#[cfg(feature = "unstable-hosting")]
pub use hosted::TakenRequest;

/// The maximum number of answers that wait for address validation. A further one is sent when its
/// request is retransmitted.
const MAX_HELD_ANSWERS: usize = 1024;

/// How many times the size of a large request counts if it becomes an event. They then all fit the
/// queues of events, whose overflow would discard other events too.
const EVENT_BYTES_FACTOR: usize = 4;

const FORGOTTEN: Outcome = Outcome::Failed(FailureCause::Forgotten);

/// The requests that this node has received. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Responder {
    open: Open,
    pub(crate) topics: Topics,
    finished: Finished,
    large_answers: LargeAnswers,
    /// The answers that wait for address validation, with the deadlines of their requests.
    held: BTreeMap<AnswerToken, (Reply, Instant)>,
    /// When an answer to another member was last given or requested again.
    answered_at: Option<Instant>,
    /// When a consumer last took another member's request from the queue of its topic.
    #[cfg(feature = "unstable-hosting")]
    served_at: Option<Instant>,
    /// When a new request last met [`Access::Closed`].
    #[cfg(feature = "unstable-hosting")]
    turned_away_at: Option<Instant>,
}

// Arrival.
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
        let reply = |outcome| Reply {
            to: source,
            ticket: token.ticket,
            outcome,
        };
        if let Some(known) = self.signature(token, signature) {
            if known != signature {
                // Another request has this ticket, and its answer must not be taken for this one's.
                return Handled::Refused(Some(reply(Outcome::Refused)));
            }
            return match self.repeat_outcome(env, token) {
                Some(outcome) => Handled::Repeated(reply(outcome)),
                None => self.on_open_request(env, effects, source, access, &request),
            };
        }
        let own = GenerationTag::of(env.generation);
        if request.target.is_some_and(|target| target != own) {
            // An earlier process may have served it.
            return Handled::Repeated(reply(FORGOTTEN));
        }
        // A requester that is still waiting sends the request again.
        if request.timeout() <= request.waited {
            return Handled::Ignored;
        }
        if self.finished.is_full() {
            return Handled::Refused(None);
        }
        if request.is_poll() && access == Access::Granted {
            return Handled::Repeated(reply(Outcome::Pending(Progress::Incomplete)));
        }
        #[cfg(feature = "unstable-hosting")]
        if access == Access::Closed {
            self.turned_away_at = Some(env.now);
        }
        let located = request.span.and_then(|it| it.locate(request.payload.len()));
        let large_size = located.map_or(0, |(size, _)| size);
        if let Err(refusal) = self.admit(env, source, access, signature, &request, large_size) {
            return Handled::Refused(Some(refusal));
        }
        if request.span.is_some() {
            let stage = Stage::Arriving {
                assembly: Box::new(Assembly::new(large_size)),
                active: env.now,
            };
            self.set_stage(effects, token, stage);
            return self.on_open_request(env, effects, source, access, &request);
        }
        let payload = Value::small(request.payload).unwrap_or_default();
        self.deliver(env, effects, token, payload);
        Handled::Opened
    }

    /// The signature of the request that has this ticket, if any may have arrived. A summary
    /// matches that of the `new` one.
    fn signature(&self, token: AnswerToken, new: Signature) -> Option<Signature> {
        if let Some(open) = self.open.get(token) {
            Some(open.signature)
        } else if let Some(record) = self.finished.get(token) {
            Some(record.signature)
        } else {
            let summary = self.finished.summary_deadline(token, Some(new.generation));
            summary.map(|_| new)
        }
    }

    /// The outcome to repeat for a known request. `None` if it is open.
    fn repeat_outcome(&mut self, env: &Env, token: AnswerToken) -> Option<Outcome> {
        if self.open.get(token).is_some() {
            return None;
        }
        let outcome = self.finished.get(token).map_or(FORGOTTEN, |it| it.outcome);
        let is_kept = match outcome {
            Outcome::Answered { number, .. } => self.finished.answer(number).is_some(),
            Outcome::AnsweredInParts => self.large_answers.on_requested(env.now, token),
            Outcome::Refused | Outcome::Failed(_) | Outcome::Pending(_) => return Some(outcome),
        };
        if !is_kept {
            return Some(FORGOTTEN);
        }
        self.answered_at = Some(env.now);
        Some(outcome)
    }

    /// Opens a new request, or refuses it. `large_size` is zero for a payload that fits a datagram.
    fn admit(
        &mut self,
        env: &Env,
        source: Source,
        access: Access,
        signature: Signature,
        request: &QueryRequest<'_>,
        large_size: usize,
    ) -> Result<(), Reply> {
        let token = AnswerToken {
            asker: source.sender.id,
            ticket: request.ticket,
        };
        let until = env.now + request.timeout();
        let mut size = request.name.as_str().len();
        if request.span.is_none() {
            size = size.saturating_add(request.payload.len());
        }
        let mut bytes = large_size;
        if bytes > 0 && !self.topics.is_claimed(&request.name) {
            bytes = bytes.saturating_mul(EVENT_BYTES_FACTOR);
        }
        let open = OpenRequest {
            source,
            signature,
            topic: request.name.clone(),
            wanted: request.wanted,
            size,
            until,
            expiry: until - request.waited,
            timeout: request.timeout(),
            is_cancelled: false,
            #[cfg(feature = "unstable-hosting")]
            is_served_call: false,
            usage: Usage {
                open: 1,
                unread: 1,
                bytes,
            },
            stage: Stage::Emitted,
            review: None,
        };
        let is_diagnostic = Diagnostic::of(env, token, &request.name).is_some();
        let has_consumer = is_diagnostic || self.topics.has_consumer(&request.name);
        if access == Access::Granted && has_consumer && self.open.try_insert(token, open) {
            return Ok(());
        }
        Err(self.finish(env, source, token, signature, until, Outcome::Refused))
    }

    /// Handles a part or a retransmission of an open request.
    fn on_open_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        source: Source,
        access: Access,
        request: &QueryRequest<'_>,
    ) -> Handled {
        let token = AnswerToken {
            asker: source.sender.id,
            ticket: request.ticket,
        };
        let Some(open) = self.open.get_mut(token) else {
            return Handled::Ignored;
        };
        open.source = source;
        if open.wanted != Wanted::SmallAnswer {
            open.wanted = request.wanted;
        }
        let progress = match (&mut open.stage, request.span) {
            (Stage::Arriving { .. }, _) if access == Access::Closed => {
                return Handled::Refused(self.close(env, token, Outcome::Refused));
            }
            (Stage::Arriving { assembly, active }, Some(span)) => {
                *active = env.now;
                if let Some(payload) = assembly.add(span, request.payload) {
                    return self.on_assembled(env, effects, token, request, payload);
                }
                request.is_poll().then_some(Progress::Incomplete)
            }
            (Stage::Taken, _) => request.wanted.has_receipt().then_some(Progress::Taken),
            _ => None,
        };
        progress.map_or(Handled::Ignored, |progress| {
            Handled::Repeated(Reply {
                to: source,
                ticket: token.ticket,
                outcome: Outcome::Pending(progress),
            })
        })
    }

    /// Delivers a large request, unless its consumer has gone while it was arriving.
    fn on_assembled(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        token: AnswerToken,
        request: &QueryRequest<'_>,
        payload: Value,
    ) -> Handled {
        let is_diagnostic = Diagnostic::of(env, token, &request.name).is_some();
        if !is_diagnostic && !self.topics.has_consumer(&request.name) {
            return Handled::Refused(self.close(env, token, Outcome::Refused));
        }
        self.deliver(env, effects, token, payload);
        Handled::Opened
    }

    /// Passes an open request to the queue of its topic, or else emits it.
    fn deliver(&mut self, env: &Env, effects: &mut Effects, token: AnswerToken, payload: Value) {
        let Some(open) = self.open.get_mut(token) else {
            return;
        };
        if Diagnostic::of(env, token, &open.topic).is_some() {
            return self.open.set_stage(token, Stage::Emitted);
        }
        open.stage = Stage::Emitted;
        let queued = Queued {
            token,
            requester: open.source.sender,
            payload,
            arrived: env.now,
            stale_at: open.stale_at(),
            refuse_at: open.refuse_at(),
        };
        match self.topics.push(&open.topic, queued, open.timeout) {
            Ok(number) => self.set_stage(effects, token, Stage::Queued(number)),
            Err(payload) => {
                effects.emit(Event::Query {
                    from: token.asker,
                    token,
                    name: open.topic.clone(),
                    payload,
                });
                self.open.set_stage(token, Stage::Emitted);
            }
        }
    }

    /// Moves a request to a stage in which it may have to be refused.
    fn set_stage(&mut self, effects: &mut Effects, token: AnswerToken, stage: Stage) {
        self.open.set_stage(token, stage);
        if let Some(at) = self.open.next_review() {
            effects.timers.advance(Timer::Refusal, at);
        }
    }

    /// Records that the application has a request. Returns the receipt, if one is wanted.
    pub(crate) fn on_taken(&mut self, token: AnswerToken) -> Option<Reply> {
        let open = self.open.get(token)?;
        let is_new = !matches!(open.stage, Stage::Taken);
        let receipt = (is_new && open.wanted.has_receipt()).then_some(Reply {
            to: open.source,
            ticket: token.ticket,
            outcome: Outcome::Pending(Progress::Taken),
        });
        self.open.set_stage(token, Stage::Taken);
        receipt
    }

    pub(super) fn is_open(&self, token: AnswerToken) -> bool {
        self.open.get(token).is_some()
    }

    /// The deadline of a request that may have arrived before.
    pub(super) fn deadline(&self, token: AnswerToken) -> Option<Instant> {
        let open = self.open.get(token).map(|it| it.until);
        open.or_else(|| self.finished.get(token).map(|it| it.until))
            .or_else(|| self.finished.summary_deadline(token, None))
    }
}

// Responses.
impl Responder {
    fn finish(
        &mut self,
        env: &Env,
        to: Source,
        token: AnswerToken,
        signature: Signature,
        until: Instant,
        outcome: Outcome,
    ) -> Reply {
        // A request of this node to itself is never retransmitted.
        if token.asker != env.own_id {
            let record = Record {
                signature,
                until,
                outcome,
            };
            self.finished.insert(env, token, record);
        }
        Reply {
            to,
            ticket: token.ticket,
            outcome,
        }
    }

    /// Removes an open request, also from the queue of its topic.
    pub(super) fn remove(&mut self, token: AnswerToken) -> Option<OpenRequest> {
        let open = self.open.remove(token)?;
        match open.stage {
            Stage::Queued(number) => self.topics.remove(&open.topic, number),
            Stage::Taken => self.topics.on_served(&open.topic),
            Stage::Arriving { .. } | Stage::Emitted => {}
        }
        Some(open)
    }

    /// Finishes an open request without an answer.
    fn close(&mut self, env: &Env, token: AnswerToken, outcome: Outcome) -> Option<Reply> {
        let open = self.remove(token)?;
        Some(self.finish(env, open.source, token, open.signature, open.until, outcome))
    }

    /// Finishes the open requests whose deadline has passed.
    pub(super) fn expire(&mut self, env: &Env) {
        self.expire_after_pause(env, Duration::ZERO);
    }

    /// As [`Self::expire`], but keeps their records for up to `pause` longer.
    fn expire_after_pause(&mut self, env: &Env, pause: Duration) {
        while let Some(token) = self.open.next_expired(env.now)
            && let Some(open) = self.remove(token)
        {
            let until = (open.until + pause).min(env.now);
            let outcome = if open.may_be_refused() {
                Outcome::Refused
            } else {
                FORGOTTEN
            };
            self.finish(env, open.source, token, open.signature, until, outcome);
        }
    }

    /// Refuses the requests that the application cannot have seen, and that would be refused by
    /// `time`. Sets the timer for the others.
    pub(crate) fn refuse_unread(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        time: Instant,
    ) -> Vec<Reply> {
        let mut refusals = Vec::new();
        while let Some(token) = self.open.next_to_refuse(time) {
            refusals.extend(self.close(env, token, Outcome::Refused));
        }
        effects.timers.set(Timer::Refusal, self.open.next_review());
        refusals
    }

    /// Whether the requester of an open request accepts an answer of any size.
    pub(super) fn accepts_large_answer(&self, token: AnswerToken) -> bool {
        let open = self.open.get(token);
        open.is_some_and(|it| it.wanted != Wanted::SmallAnswer)
    }

    /// Records the application's answer to another member.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`] if the request has timed out or was answered.
    pub(crate) fn answer(
        &mut self,
        env: &Env,
        token: AnswerToken,
        payload: Value,
        path: Path,
    ) -> Result<Reply, CommandError> {
        self.expire(env);
        let open = self.remove(token).ok_or(CommandError::QuestionOver)?;
        let needs_parts = path == Path::Narrow && open.wanted != Wanted::SmallAnswer;
        let outcome = if fits_datagram(env, None, &payload) && !needs_parts {
            Outcome::Answered {
                // A request has a few more bytes of overhead than an answer.
                is_short: payload.len() <= open.size,
                number: self.finished.cache(open.until, payload),
            }
        } else if open.is_cancelled {
            FORGOTTEN
        } else {
            self.topics.on_large_answer(&open.topic, token);
            let answer = LargeAnswer {
                payload,
                topic: open.topic,
                generation: open.signature.generation,
                until: open.until,
                requested: env.now,
            };
            if self.large_answers.insert(token, answer) {
                Outcome::AnsweredInParts
            } else {
                FORGOTTEN
            }
        };
        self.answered_at = Some(env.now);
        Ok(self.finish(env, open.source, token, open.signature, open.until, outcome))
    }

    /// Frees what a request holds, because its requester no longer waits (rule Q11).
    pub(super) fn on_cancelled(&mut self, env: &Env, requester: Origin, ticket: Ticket) {
        let asker = requester.id;
        let token = AnswerToken { asker, ticket };
        self.drop_large_answer(token);
        let Some(open) = self.open.get_mut(token) else {
            return;
        };
        open.is_cancelled = true;
        if open.may_be_refused() {
            self.close(env, token, Outcome::Refused);
        }
    }

    /// Fails an open request, because the application's answer is too large.
    pub(crate) fn on_oversized_answer(&mut self, env: &Env, token: AnswerToken) -> Option<Reply> {
        self.close(env, token, Outcome::Failed(FailureCause::AnswerTooLarge))
    }

    /// A cached answer.
    pub(super) fn cached(&self, number: u32) -> Option<&Value> {
        self.finished.answer(number)
    }

    /// The large answer that a requester has yet to receive.
    #[cfg(feature = "map")]
    pub(super) fn large_answer(&self, requester: Origin, ticket: Ticket) -> Option<&Value> {
        let asker = requester.id;
        self.large_answers
            .get(AnswerToken { asker, ticket }, requester.generation)
    }

    /// Drops a large answer, which lets the requests behind it proceed.
    pub(crate) fn drop_large_answer(&mut self, token: AnswerToken) {
        if let Some(topic) = self.large_answers.remove(token) {
            self.topics.mark_due(topic);
        }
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
        let answer_age = self.answered_at.map(|at| env.now - at);
        self.open.has_unexpired(env.now)
            || answer_age.is_some_and(|age| age < part(env.config.interval, 4))
            || self.has_unsent_answers(env.now)
            || self.is_sending_answers()
    }

    /// Whether an answer that is still awaited is held for address validation.
    pub(crate) fn has_unsent_answers(&self, now: Instant) -> bool {
        self.held.values().any(|(_, until)| now < *until)
    }

    /// Whether a large answer is on its way.
    pub(crate) fn is_sending_answers(&self) -> bool {
        !self.large_answers.is_empty()
    }

    /// Keeps the requests whose duplicates may have waited in the socket during a process pause.
    pub(crate) fn on_pause(&mut self, env: &Env, gap: Duration) {
        // An eviction must see the extended deadlines, and those that expire now need them too.
        self.finished.on_pause(env.now, gap);
        self.expire_after_pause(env, gap);
    }

    /// Forgets what has expired, and frees its memory.
    pub(super) fn on_round(&mut self, env: &Env) {
        self.expire(env);
        self.finished.on_round(env);
        self.topics.forget_old_withdrawals(env.now);
        for token in self.large_answers.abandoned(env.now) {
            self.drop_large_answer(token);
        }
        self.held.retain(|_, (_, until)| env.now < *until);
        if self.held.is_empty() {
            self.held = BTreeMap::new();
        }
        if self.large_answers.is_empty() {
            self.large_answers = LargeAnswers::default();
        }
        if self.open.is_empty() {
            self.open = Open::default();
        }
    }
}
