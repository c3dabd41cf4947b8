//! The answers that exceed a datagram, until their requesters have acknowledged them (rule Q11).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::tally::Tally;
use crate::base::identity::Generation;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::AnswerToken;
use crate::base::time::Instant;

/// The maximum total size. One requester's answers of one topic may take half of what the others
/// leave. A further answer is lost, so this is far above what the backlogs let a prompt handler reach.
const MAX_LARGE_ANSWER_BYTES: usize = 1 << 30;

/// While a requester has yet to receive this much of a topic's answers, its further requests stay in
/// the topic's queue. A handler is usually faster than the network.
#[cfg(feature = "unstable-hosting")]
const MAX_ANSWER_BACKLOG_BYTES: usize = 8 << 20;

/// Several requesters share the server's link, so each has at most an equal part of this.
#[cfg(feature = "unstable-hosting")]
const MAX_SHARED_BACKLOG_BYTES: usize = 16 << 20;

/// The time without a retransmission after which a large request or answer is dropped. A requester
/// that still waits sends one every two seconds.
pub(super) const ABANDONMENT_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct LargeAnswer {
    pub(super) payload: Value,
    pub(super) topic: Key,
    /// The generation of the requester.
    pub(super) generation: Generation,
    /// The request's deadline.
    pub(super) until: Instant,
    /// When it was given or last requested.
    pub(super) requested: Instant,
}

/// The answers of one topic.
#[derive(Debug, Default)]
struct Backlog {
    /// By requester.
    bytes: Tally<Origin>,
    latest_size: usize,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct LargeAnswers {
    answers: BTreeMap<AnswerToken, LargeAnswer>,
    bytes: usize,
    backlogs: BTreeMap<Key, Backlog>,
}

impl LargeAnswers {
    pub(super) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// Keeps an answer unless the limit is reached. Returns whether it does.
    pub(super) fn insert(&mut self, token: AnswerToken, answer: LargeAnswer) -> bool {
        let bytes = self.bytes.saturating_add(answer.payload.len());
        let backlog = self.backlogs.get(&answer.topic);
        let own_bytes = backlog.map_or(0, |it| it.bytes.get(&requester(token, &answer)));
        if bytes.saturating_add(own_bytes) > MAX_LARGE_ANSWER_BYTES {
            return false;
        }
        self.bytes = bytes;
        let backlog = self.backlogs.entry(answer.topic.clone()).or_default();
        backlog.latest_size = answer.payload.len();
        backlog
            .bytes
            .add(requester(token, &answer), answer.payload.len());
        self.answers.insert(token, answer);
        true
    }

    #[cfg(feature = "map")]
    pub(super) fn get(&self, token: AnswerToken, generation: Generation) -> Option<&Value> {
        let answer = self.answers.get(&token)?;
        (answer.generation == generation).then_some(&answer.payload)
    }

    /// Records that an answer has been requested again. Returns whether it is still kept.
    pub(super) fn on_requested(&mut self, now: Instant, token: AnswerToken) -> bool {
        let Some(answer) = self.answers.get_mut(&token) else {
            return false;
        };
        answer.requested = now;
        true
    }

    /// Drops an answer, and returns its topic.
    pub(super) fn remove(&mut self, token: AnswerToken) -> Option<Key> {
        let answer = self.answers.remove(&token)?;
        self.bytes = self.bytes.saturating_sub(answer.payload.len());
        let backlog = self.backlogs.get_mut(&answer.topic)?;
        backlog
            .bytes
            .remove(&requester(token, &answer), answer.payload.len());
        if backlog.bytes.is_empty() {
            self.backlogs.remove(&answer.topic);
        }
        Some(answer.topic)
    }

    /// The answers that have expired, or whose requesters have stopped retransmitting.
    pub(super) fn abandoned(&self, now: Instant) -> Vec<AnswerToken> {
        let abandoned = self
            .answers
            .iter()
            .filter(|(_, it)| it.until.min(it.requested + ABANDONMENT_TIME) <= now);
        abandoned.map(|(token, _)| *token).collect()
    }

    /// A test of whether a requester's backlog in this topic is full, given the number of answers
    /// that handlers are about to add. Each is expected to be as large as the latest.
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn is_backlogged(&self, topic: &Key) -> impl Fn(Origin, usize) -> bool + use<'_> {
        let backlog = self.backlogs.get(topic);
        move |requester, coming| {
            backlog.is_some_and(|backlog| {
                let bytes = backlog.bytes.get(&requester);
                let expected = coming.saturating_mul(backlog.latest_size);
                let share = MAX_SHARED_BACKLOG_BYTES.div_ceil(backlog.bytes.len().max(1));
                bytes > 0 && bytes.saturating_add(expected) >= share.min(MAX_ANSWER_BACKLOG_BYTES)
            })
        }
    }
}

const fn requester(token: AnswerToken, answer: &LargeAnswer) -> Origin {
    Origin {
        id: token.asker,
        generation: answer.generation,
    }
}
