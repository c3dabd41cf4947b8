//! The questions of others.
//!
//! A question is told to the application once, however often it comes. Its answer is kept, and sent again whenever the
//! asker asks again. After the asker's timeout the answer goes, and a little later the question: by then no late copy of
//! it is on its way.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::{AnswerToken, LONGEST};
use crate::command::{CommandError, Key, Value};
use crate::context::{Context, count};
use crate::event::Event;
use crate::time::Instant;
use crate::wire::message::{Sender, Ticket};

/// The most questions that are remembered at a time. Further ones are not told, and counted.
const MOST: usize = 1024;

/// The most bytes of answers that are kept. Beyond that the oldest goes, and is not repeated.
const MOST_BYTES: usize = 65_536;

/// For so many intervals after its time is over a question is known again.
const LINGERS: u32 = 10;

/// The questions that this node has been asked. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Answering {
    /// The latest last.
    questions: Vec<Question>,
}

#[derive(Debug)]
struct Question {
    /// Who asks, in the life and at the address from which it has asked last.
    asker: Sender,
    address: SocketAddr,
    ticket: Ticket,
    /// The bytes of its name and payload.
    size: usize,
    /// When its time is over.
    until: Instant,
    answer: Answer,
    /// Whether the answer waits for the asker to prove its address.
    is_held: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// The application has yet to give it.
    Awaited,
    /// It has been given.
    Given(Value),
    /// It has been given, and is kept no longer.
    Dropped,
}

/// What is asked.
#[derive(Debug)]
pub(crate) struct Said<'a> {
    pub(crate) ticket: Ticket,
    /// The milliseconds that are left for the answer.
    pub(crate) left: u16,
    pub(crate) name: Key,
    pub(crate) payload: &'a [u8],
}

/// An answer that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) to: SocketAddr,
    pub(crate) asker: Sender,
    pub(crate) ticket: Ticket,
    /// Whether the answer is no longer than the question. Then it may go to an address that has not been proved.
    pub(crate) is_short: bool,
}

impl Answering {
    /// A member asks. Tells the application, unless it has been told of this question. Returns the answer, if there is one
    /// to repeat.
    pub(crate) fn on_question(
        &mut self,
        context: &mut Context,
        address: SocketAddr,
        asker: Sender,
        said: Said<'_>,
    ) -> Option<Reply> {
        let is_known = |question: &&mut Question| question.is(asker, said.ticket);
        if let Some(question) = self.questions.iter_mut().find(is_known) {
            (question.asker, question.address) = (asker, address);
            return question.reply();
        }
        self.forget(context);
        if self.questions.len() >= MOST {
            count(&mut context.metrics.questions_refused);
            return None;
        }
        let payload = Value::new(said.payload).ok()?;
        let left = Duration::from_millis(said.left.into()).min(LONGEST);
        self.questions.push(Question {
            asker,
            address,
            ticket: said.ticket,
            size: said.name.as_str().len().saturating_add(said.payload.len()),
            until: context.now.saturating_add(left),
            answer: Answer::Awaited,
            is_held: false,
        });
        context.tell(Event::Query {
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

    /// The application answers.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`] if the time is over, or if the question has been answered.
    /// [`CommandError::EntryTooLarge`].
    pub(crate) fn answer(
        &mut self,
        context: &Context,
        token: AnswerToken,
        payload: Value,
    ) -> Result<Reply, CommandError> {
        let (size, limit) = (payload.as_bytes().len(), context.entry_limit());
        if size > limit {
            return Err(CommandError::EntryTooLarge { size, limit });
        }
        let is_open = |question: &&mut Question| {
            let is_meant = question.asker.id == token.asker && question.ticket == token.ticket;
            is_meant && question.answer == Answer::Awaited && context.now < question.until
        };
        let question = self.questions.iter_mut().find(is_open);
        let question = question.ok_or(CommandError::QuestionOver)?;
        question.answer = Answer::Given(payload);
        let reply = question.reply().ok_or(CommandError::QuestionOver)?;
        self.bound(token);
        Ok(reply)
    }

    /// Drops the oldest answers but this one, until those that are left have few enough bytes.
    fn bound(&mut self, but: AnswerToken) {
        let sizes = self.questions.iter().map(|question| question.kept());
        let mut held: usize = sizes.fold(0, usize::saturating_add);
        for question in &mut self.questions {
            if held <= MOST_BYTES {
                break;
            }
            if question.kept() > 0 && question.ticket != but.ticket {
                held = held.saturating_sub(question.kept());
                question.answer = Answer::Dropped;
            }
        }
    }

    /// The answer has to wait until the asker has proved its address.
    pub(crate) fn hold(&mut self, reply: &Reply) {
        let mut questions = self.questions.iter_mut();
        if let Some(question) = questions.find(|question| question.is(reply.asker, reply.ticket)) {
            question.is_held = true;
        }
    }

    /// An asker has proved its address: returns the answers that have waited for that.
    pub(crate) fn release(&mut self, address: SocketAddr, asker: Sender) -> Vec<Reply> {
        let held = self.questions.iter_mut();
        let released = held.filter(|question| question.awaits_proof(address, asker));
        let released = released.filter_map(|question| {
            question.is_held = false;
            question.reply()
        });
        released.collect()
    }

    /// What the answer to a question says.
    pub(super) fn given(&self, asker: Sender, ticket: Ticket) -> Option<&Value> {
        let mut questions = self.questions.iter();
        match &questions
            .find(|question| question.is(asker, ticket))?
            .answer
        {
            Answer::Given(answer) => Some(answer),
            Answer::Awaited | Answer::Dropped => None,
        }
    }

    /// This process stood still for so long, and so did what came for it meanwhile: it may hold questions that are known.
    pub(crate) fn on_pause(&mut self, gap: Duration) {
        for question in &mut self.questions {
            question.until = question.until.saturating_add(gap);
        }
    }

    /// Drops answers whose time is over, and forgets questions that do not come again.
    pub(crate) fn forget(&mut self, context: &Context) {
        let (now, lingers) = (context.now, context.intervals(LINGERS));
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
    /// Whether it is what this member has asked under this ticket, in whichever life.
    fn is(&self, asker: Sender, ticket: Ticket) -> bool {
        self.asker.id == asker.id && self.ticket == ticket
    }

    fn awaits_proof(&self, address: SocketAddr, asker: Sender) -> bool {
        self.is_held && self.asker == asker && self.address == address
    }

    /// The bytes that its answer takes.
    fn kept(&self) -> usize {
        match &self.answer {
            Answer::Given(answer) => answer.as_bytes().len(),
            Answer::Awaited | Answer::Dropped => 0,
        }
    }

    /// Its answer, if it has been given.
    fn reply(&self) -> Option<Reply> {
        let Answer::Given(answer) = &self.answer else {
            return None;
        };
        Some(Reply {
            to: self.address,
            asker: self.asker,
            ticket: self.ticket,
            // A question has a few bytes more beside its name and payload than an answer has beside its own.
            is_short: answer.as_bytes().len() <= self.size,
        })
    }
}
