//! The records of finished requests, which keep a duplicate from being delivered, and the answers
//! that a retransmission may ask for (rules Q4, Q4a).
//!
//! Both are bounded, and evicted oldest first. An evicted record is merged into a *summary* of its
//! requester's epoch. That matches more tickets than it replaces and outlives them all, so a merge
//! can fail a late request but never repeat one.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use super::tickets::EPOCH_FLAG;
use crate::base::identity::Generation;
use crate::base::key_value::Value;
use crate::base::query_id::{AnswerToken, Ticket};
use crate::base::time::Instant;
use crate::context::Env;
use crate::wire::message::FailureCause;
use crate::wire::request::Progress;

/// The maximum number of records, at about 90 bytes each.
const MAX_RECORDS: usize = 1 << 18;

/// The maximum number of summaries, at about 70 bytes each.
const MAX_SUMMARIES: usize = 1 << 16;

/// The maximum total size of the cached answers, with [`ANSWER_OVERHEAD`] for each.
const MAX_ANSWER_BYTES: usize = 16 << 20;
const ANSWER_OVERHEAD: usize = 64;

const LINGER_INTERVALS: u32 = 10;

/// Epochs repeat after 128 s. A summary must be forgotten before that, despite a timeout of 60 s.
const MAX_LINGER: Duration = Duration::from_secs(55);

/// The time after its deadline for which a request is recognised as a duplicate.
pub(super) fn linger(env: &Env) -> Duration {
    env.intervals(LINGER_INTERVALS).min(MAX_LINGER)
}

/// What distinguishes two requests of a member that have the same ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Signature {
    /// The generation of the requester.
    pub(super) generation: Generation,
    /// The hash of the topic and the payload.
    pub(super) digest: u32,
}

/// What a response says about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// `number` identifies the answer in the cache. `is_short` is whether it is no longer than the
    /// request.
    Answered {
        number: u32,
        is_short: bool,
    },
    /// The answer exceeds a datagram.
    AnsweredInParts,
    /// The application has not seen it, and never will.
    Refused,
    Failed(FailureCause),
    /// It has not ended, so this is never recorded.
    Pending(Progress),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) signature: Signature,
    /// The request's deadline.
    pub(super) until: Instant,
    pub(super) outcome: Outcome,
}

/// The evicted records of one requester, generation and epoch.
#[derive(Clone, Copy, Debug)]
struct Summary {
    latest_tick: u8,
    /// The latest of their deadlines.
    until: Instant,
}

/// The finished requests. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Finished {
    records: BTreeMap<AnswerToken, Record>,
    /// The keys of `records`, oldest first.
    order: VecDeque<AnswerToken>,
    summaries: BTreeMap<(AnswerToken, Generation), Summary>,
    /// Oldest first, each with the deadline of its request.
    answers: VecDeque<(Instant, Value)>,
    /// The number of the oldest cached answer. It wraps long after the records that hold it are gone.
    first_answer: u32,
    answer_bytes: usize,
}

impl Finished {
    /// Whether no further request can be recorded, because no record can be evicted.
    pub(super) fn is_full(&self) -> bool {
        self.records.len() >= MAX_RECORDS && self.summaries.len() >= MAX_SUMMARIES
    }

    pub(super) fn get(&self, token: AnswerToken) -> Option<&Record> {
        self.records.get(&token)
    }

    /// The deadline of a summary that may stand for this request. `generation` is the only one in
    /// which it can have been sent before, if that is known.
    pub(super) fn summary_deadline(
        &self,
        token: AnswerToken,
        generation: Option<Generation>,
    ) -> Option<Instant> {
        let (epoch, tick) = split(token);
        let first = (epoch, generation.unwrap_or(Generation::ZERO));
        self.summaries
            .range(first..)
            .take_while(|(key, _)| key.0 == epoch && generation.is_none_or(|it| it == key.1))
            .find(|(_, summary)| tick <= summary.latest_tick)
            .map(|(_, summary)| summary.until)
    }

    /// Records a request. The requests that were open when it became full may exceed the limit.
    pub(super) fn insert(&mut self, env: &Env, token: AnswerToken, record: Record) {
        while self.records.len() >= MAX_RECORDS && !self.is_full() {
            self.evict_oldest(env);
        }
        if self.records.insert(token, record).is_none() {
            self.order.push_back(token);
        }
    }

    fn evict_oldest(&mut self, env: &Env) {
        let Some(token) = self.order.pop_front() else {
            return;
        };
        let Some(record) = self.records.remove(&token) else {
            return;
        };
        if record.until + linger(env) <= env.now {
            return;
        }
        let (epoch, tick) = split(token);
        let key = (epoch, record.signature.generation);
        let summary = self.summaries.entry(key).or_insert(Summary {
            latest_tick: tick,
            until: record.until,
        });
        summary.latest_tick = summary.latest_tick.max(tick);
        summary.until = summary.until.max(record.until);
    }

    /// Caches an answer until its request's deadline, and returns its number.
    pub(super) fn cache(&mut self, until: Instant, answer: Value) -> u32 {
        self.answer_bytes = self.answer_bytes.saturating_add(size_in_cache(&answer));
        while self.answer_bytes > MAX_ANSWER_BYTES && !self.answers.is_empty() {
            self.drop_oldest_answer();
        }
        let index = u32::try_from(self.answers.len()).unwrap_or(u32::MAX);
        self.answers.push_back((until, answer));
        self.first_answer.wrapping_add(index)
    }

    /// A cached answer. `None` if it has been evicted or has expired.
    pub(super) fn answer(&self, number: u32) -> Option<&Value> {
        let index = usize::try_from(number.wrapping_sub(self.first_answer)).ok()?;
        self.answers.get(index).map(|(_, answer)| answer)
    }

    fn drop_oldest_answer(&mut self) {
        if let Some((_, answer)) = self.answers.pop_front() {
            self.answer_bytes = self.answer_bytes.saturating_sub(size_in_cache(&answer));
            self.first_answer = self.first_answer.wrapping_add(1);
        }
    }

    /// Keeps the records whose duplicates may have waited in the socket during a process pause.
    pub(super) fn on_pause(&mut self, now: Instant, gap: Duration) {
        let records = self.records.values_mut().map(|it| &mut it.until);
        let summaries = self.summaries.values_mut().map(|it| &mut it.until);
        for until in records.chain(summaries) {
            // The duplicates arrive now, and a longer extension could last until the epoch repeats.
            if *until < now {
                *until = (*until + gap).min(now);
            }
        }
    }

    /// Drops expired answers, and forgets the requests whose duplicates can no longer arrive.
    pub(super) fn on_round(&mut self, env: &Env) {
        while self.answers.front().is_some_and(|it| it.0 <= env.now) {
            self.drop_oldest_answer();
        }
        let linger = linger(env);
        while let Some(record) = self.order.front().and_then(|it| self.records.get(it))
            && record.until + linger <= env.now
        {
            self.evict_oldest(env);
        }
        self.summaries.retain(|_, it| env.now < it.until + linger);
        release_spare(&mut self.answers);
        release_spare(&mut self.order);
        if self.records.is_empty() && self.summaries.is_empty() {
            self.records = BTreeMap::new();
            self.summaries = BTreeMap::new();
        }
    }
}

/// Splits a token into what its summary has in common, and its tick. A ticket without an epoch has
/// a summary of its own.
const fn split(token: AnswerToken) -> (AnswerToken, u8) {
    let Ticket([tick, epoch, ..]) = token.ticket;
    if epoch & EPOCH_FLAG == 0 {
        return (token, tick);
    }
    let ticket = Ticket([0, epoch, 0, 0, 0, 0]);
    (AnswerToken { ticket, ..token }, tick)
}

fn size_in_cache(answer: &Value) -> usize {
    answer.as_bytes().len().saturating_add(ANSWER_OVERHEAD)
}

/// Shrinks a queue that is mostly empty.
fn release_spare<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() / 4 >= queue.len() {
        queue.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::NodeId;
    use crate::protocol::testing::{at, context, generation};

    /// Request `number` of a member that sends 1,024 per tick.
    fn token(number: usize) -> AnswerToken {
        let [tick, epoch, ..] = (number / 1024).to_le_bytes();
        let [a, b, c, ..] = number.to_le_bytes();
        AnswerToken {
            asker: NodeId::from_u64(1),
            ticket: Ticket([tick, EPOCH_FLAG | epoch, a, b, c, 0]),
        }
    }

    fn record(until: Instant) -> Record {
        Record {
            signature: Signature {
                generation: generation(),
                digest: 0,
            },
            until,
            outcome: Outcome::Refused,
        }
    }

    #[test]
    #[ignore = "long"]
    fn a_long_timeout_neither_caps_the_rate_nor_admits_a_duplicate() {
        let mut env = context(|_| ()).env;
        let mut finished = Finished::default();
        let requests = MAX_RECORDS + 5000;
        for token in (0..requests).map(token) {
            assert!(!finished.is_full() && finished.get(token).is_none());
            assert_eq!(finished.summary_deadline(token, None), None);
            finished.insert(&env, token, record(at(60_000)));
        }
        assert_eq!(finished.records.len(), MAX_RECORDS);
        for token in (0..requests).map(token) {
            let summary = finished.summary_deadline(token, Some(generation()));
            assert!(summary.is_some() || finished.get(token).is_some());
        }
        let restarted = Some(Generation::ZERO);
        assert_eq!(finished.summary_deadline(token(0), restarted), None);

        // A pause keeps the records, but not until their epoch repeats.
        finished.on_pause(at(93_000), Duration::from_secs(90));
        env.now = at(100_000);
        finished.on_round(&env);
        assert!(finished.summary_deadline(token(0), None).is_some());
        assert!(finished.get(token(requests - 1)).is_some());
        env.now = at(127_000);
        finished.on_round(&env);
        assert_eq!(
            (finished.summaries.len(), finished.order.capacity()),
            (0, 0)
        );
    }

    #[test]
    #[ignore = "long"]
    fn tickets_without_an_epoch_are_bounded_and_never_merged() {
        let env = context(|_| ()).env;
        let mut finished = Finished::default();
        let token = |number: usize| {
            let [a, b, c, ..] = number.to_le_bytes();
            AnswerToken {
                asker: NodeId::from_u64(1),
                ticket: Ticket([0, 0, a, b, c, 0]),
            }
        };
        let limit = MAX_RECORDS + MAX_SUMMARIES;
        for number in 0..limit {
            assert!(!finished.is_full());
            finished.insert(&env, token(number), record(at(60_000)));
        }
        assert!(finished.is_full());
        assert!(finished.summary_deadline(token(0), None).is_some());
        assert_eq!(finished.summary_deadline(token(limit), None), None);
    }

    #[test]
    fn answers_are_kept_until_their_deadline_within_the_limit() {
        let mut env = context(|_| ()).env;
        let mut finished = Finished {
            first_answer: u32::MAX - 5,
            ..Finished::default()
        };
        let fitting = MAX_ANSWER_BYTES / (1024 + ANSWER_OVERHEAD);
        let answer = |index: usize| Value::new(index.to_le_bytes().repeat(1024 / 8)).unwrap();
        let numbers: alloc::vec::Vec<u32> = (0..=fitting)
            .map(|index| finished.cache(at(5000), answer(index)))
            .collect();
        env.now = at(4999);
        finished.on_round(&env);
        assert_eq!(finished.answer(numbers[0]), None);
        for index in [1, 5, 6, fitting] {
            assert_eq!(finished.answer(numbers[index]), Some(&answer(index)));
        }
        env.now = at(5000);
        finished.on_round(&env);
        assert_eq!((finished.answer_bytes, finished.answers.capacity()), (0, 0));
    }
}
