//! Incoming queries.
//!
//! Each request is emitted to the application once, however often it arrives. Its answer is cached
//! and sent again for each retransmission. The answer is dropped after the requester's timeout, and
//! the request a little later, when no duplicate can still be in flight.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, MAX_QUERY_TIMEOUT, Ticket};
use crate::base::time::Instant;
use crate::context::{Effects, Env, count};

/// The maximum number of remembered requests. Further ones are counted and dropped.
const MAX_REMEMBERED_REQUESTS: usize = 1024;

/// The maximum total size of cached answers. Beyond it, the oldest is evicted and not sent again.
const MAX_CACHED_ANSWER_BYTES: usize = 65_536;

/// The number of intervals after its deadline for which a request is recognised as a duplicate.
const REQUEST_LINGER_INTERVALS: u32 = 10;

/// The requests that this node has received. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Answering {
    /// Oldest first.
    questions: Vec<Question>,
}

#[derive(Debug)]
struct Question {
    /// The requester, with the generation and address of its latest retransmission.
    asker: Origin,
    address: SocketAddr,
    ticket: Ticket,
    /// The size of its topic and payload, in bytes.
    size: usize,
    /// The deadline for the answer.
    until: Instant,
    answer: Answer,
    /// Whether the answer is waiting for address validation.
    is_held: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// The application has not answered yet.
    Awaited,
    /// The cached answer.
    Given(Value),
    /// The answer has been evicted or has expired.
    Dropped,
}

/// A decoded request.
#[derive(Debug)]
pub(crate) struct QueryRequest<'a> {
    pub(crate) ticket: Ticket,
    /// The milliseconds left for the answer.
    pub(crate) left: u16,
    pub(crate) name: Key,
    pub(crate) payload: &'a [u8],
}

/// An answer that is ready to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) to: SocketAddr,
    pub(crate) asker: Origin,
    pub(crate) ticket: Ticket,
    /// Whether the answer is no longer than the request, so it may go to an unvalidated address.
    pub(crate) is_short: bool,
}

impl Answering {
    /// Handles a request. Emits it if it is new; for a duplicate, returns the cached answer, if
    /// any.
    pub(crate) fn on_question(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        address: SocketAddr,
        asker: Origin,
        said: QueryRequest<'_>,
    ) -> Option<Reply> {
        let is_known = |question: &&mut Question| question.is(asker, said.ticket);
        if let Some(question) = self.questions.iter_mut().find(is_known) {
            (question.asker, question.address) = (asker, address);
            return question.reply();
        }
        self.forget(env);
        if self.questions.len() >= MAX_REMEMBERED_REQUESTS {
            count(&mut effects.metrics.questions_refused);
            return None;
        }
        let payload = Value::new(said.payload).ok()?;
        let left = Duration::from_millis(said.left.into()).min(MAX_QUERY_TIMEOUT);
        self.questions.push(Question {
            asker,
            address,
            ticket: said.ticket,
            size: said.name.as_str().len().saturating_add(said.payload.len()),
            until: env.now.saturating_add(left),
            answer: Answer::Awaited,
            is_held: false,
        });
        effects.emit(Event::Query {
            from: asker.id,
            token: AnswerToken {
                asker: asker.id,
                ticket: said.ticket,
            },
            name: said.name,
            payload,
        });
        None
    }

    /// Records the application's answer.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`] if the query has timed out or was already answered, and
    /// [`CommandError::EntryTooLarge`] if the answer does not fit a datagram.
    pub(crate) fn answer(
        &mut self,
        env: &Env,
        token: AnswerToken,
        payload: Value,
    ) -> Result<Reply, CommandError> {
        let (size, limit) = (payload.as_bytes().len(), env.max_entry_bytes());
        if size > limit {
            return Err(CommandError::EntryTooLarge { size, limit });
        }
        let is_open = |question: &&mut Question| {
            let is_meant = question.asker.id == token.asker && question.ticket == token.ticket;
            is_meant && question.answer == Answer::Awaited && env.now < question.until
        };
        let question = self.questions.iter_mut().find(is_open);
        let question = question.ok_or(CommandError::QuestionOver)?;
        question.answer = Answer::Given(payload);
        let reply = question.reply().ok_or(CommandError::QuestionOver)?;
        self.bound(token);
        Ok(reply)
    }

    /// Evicts the oldest answers, except `but`, until the rest fit in `MAX_CACHED_ANSWER_BYTES`.
    fn bound(&mut self, but: AnswerToken) {
        let sizes = self.questions.iter().map(|question| question.kept());
        let mut held: usize = sizes.fold(0, usize::saturating_add);
        for question in &mut self.questions {
            if held <= MAX_CACHED_ANSWER_BYTES {
                break;
            }
            if question.kept() > 0 && question.ticket != but.ticket {
                held = held.saturating_sub(question.kept());
                question.answer = Answer::Dropped;
            }
        }
    }

    /// Holds an answer until the requester has validated its address.
    pub(crate) fn hold(&mut self, reply: &Reply) {
        let mut questions = self.questions.iter_mut();
        if let Some(question) = questions.find(|question| question.is(reply.asker, reply.ticket)) {
            question.is_held = true;
        }
    }

    /// Returns the answers that were waiting for this address to be validated.
    pub(crate) fn release(&mut self, address: SocketAddr, asker: Origin) -> Vec<Reply> {
        let held = self.questions.iter_mut();
        let released = held.filter(|question| question.awaits_proof(address, asker));
        let released = released.filter_map(|question| {
            question.is_held = false;
            question.reply()
        });
        released.collect()
    }

    /// The deadline of a request that has been emitted.
    pub(crate) fn deadline(&self, asker: Origin, ticket: Ticket) -> Option<Instant> {
        let mut questions = self.questions.iter();
        Some(questions.find(|question| question.is(asker, ticket))?.until)
    }

    /// The cached answer to a request.
    pub(super) fn given(&self, asker: Origin, ticket: Ticket) -> Option<&Value> {
        let mut questions = self.questions.iter();
        match &questions
            .find(|question| question.is(asker, ticket))?
            .answer
        {
            Answer::Given(answer) => Some(answer),
            Answer::Awaited | Answer::Dropped => None,
        }
    }

    /// Extends all deadlines by the length of a process pause, because duplicates may have been
    /// queued in the socket for that long.
    pub(crate) fn on_pause(&mut self, gap: Duration) {
        for question in &mut self.questions {
            question.until = question.until.saturating_add(gap);
        }
    }

    /// Drops expired answers, and forgets requests whose duplicates can no longer arrive.
    pub(crate) fn forget(&mut self, env: &Env) {
        let (now, lingers) = (env.now, env.intervals(REQUEST_LINGER_INTERVALS));
        self.questions
            .retain(|question| now < question.until.saturating_add(lingers));
        for question in &mut self.questions {
            if question.until <= now {
                question.answer = Answer::Dropped;
            }
        }
        if self.questions.is_empty() {
            self.questions = Vec::new();
        }
    }
}

impl Question {
    /// Whether this is the member's request with this ticket, in any generation.
    fn is(&self, asker: Origin, ticket: Ticket) -> bool {
        self.asker.id == asker.id && self.ticket == ticket
    }

    fn awaits_proof(&self, address: SocketAddr, asker: Origin) -> bool {
        self.is_held && self.asker == asker && self.address == address
    }

    /// The size of its cached answer.
    fn kept(&self) -> usize {
        match &self.answer {
            Answer::Given(answer) => answer.as_bytes().len(),
            Answer::Awaited | Answer::Dropped => 0,
        }
    }

    /// The reply to send, if an answer is cached.
    fn reply(&self) -> Option<Reply> {
        let Answer::Given(answer) = &self.answer else {
            return None;
        };
        Some(Reply {
            to: self.address,
            asker: self.asker,
            ticket: self.ticket,
            // A request has a few more bytes of overhead than an answer.
            is_short: answer.as_bytes().len() <= self.size,
        })
    }
}
