//! The answers that exceed a datagram, until their requesters have acknowledged them (rule Q11).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::backlog::{Backlog, Delivery};
use crate::base::identity::Generation;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::AnswerToken;
use crate::base::time::Instant;

/// The maximum total size. One requester's answers of one topic may take half of what the others
/// leave. A further answer is lost, so this is far above what the backlogs let a prompt handler reach.
const MAX_LARGE_ANSWER_BYTES: usize = 1 << 30;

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
    pub(super) timeout: Duration,
    /// When it was given or last requested.
    pub(super) requested: Instant,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct LargeAnswers {
    answers: BTreeMap<AnswerToken, (LargeAnswer, Delivery)>,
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
        let requester = Origin {
            id: token.asker,
            generation: answer.generation,
        };
        let backlog = self.backlogs.get(&answer.topic);
        let own_bytes = backlog.map_or(0, |it| it.bytes_of(requester));
        if bytes.saturating_add(own_bytes) > MAX_LARGE_ANSWER_BYTES {
            return false;
        }
        self.bytes = bytes;
        let backlog = self.backlogs.entry(answer.topic.clone()).or_default();
        let size = answer.payload.len();
        let delivery = backlog.add(answer.requested, requester, size, answer.timeout);
        self.answers.insert(token, (answer, delivery));
        true
    }

    #[cfg(feature = "map")]
    pub(super) fn get(&self, token: AnswerToken, generation: Generation) -> Option<&Value> {
        let (answer, _) = self.answers.get(&token)?;
        (answer.generation == generation).then_some(&answer.payload)
    }

    /// Records that an answer has been requested again. Returns whether it is still kept.
    pub(super) fn on_requested(&mut self, now: Instant, token: AnswerToken) -> bool {
        let Some((answer, _)) = self.answers.get_mut(&token) else {
            return false;
        };
        answer.requested = now;
        true
    }

    /// Drops an answer, and returns its topic. `rtt` is as in [`Backlog::remove`].
    pub(super) fn remove(
        &mut self,
        now: Instant,
        token: AnswerToken,
        rtt: Duration,
    ) -> Option<Key> {
        let (answer, delivery) = self.answers.remove(&token)?;
        self.bytes = self.bytes.saturating_sub(answer.payload.len());
        let backlog = self.backlogs.get_mut(&answer.topic)?;
        backlog.remove(now, delivery, rtt);
        if backlog.is_empty() {
            self.backlogs.remove(&answer.topic);
        }
        Some(answer.topic)
    }

    /// The answers that have expired, or whose requesters have stopped retransmitting.
    pub(super) fn abandoned(&self, now: Instant) -> Vec<AnswerToken> {
        let abandoned = self
            .answers
            .iter()
            .filter(|(_, (it, _))| it.until.min(it.requested + ABANDONMENT_TIME) <= now);
        abandoned.map(|(token, _)| *token).collect()
    }

    /// The topics whose requests may be held back.
    pub(super) fn topics(&self) -> impl Iterator<Item = &Key> {
        self.backlogs.keys()
    }

    /// Ends the limits of idle requesters, and frees unused memory.
    pub(super) fn on_round(&mut self, now: Instant) {
        self.backlogs.retain(|_, backlog| backlog.on_round(now));
        if self.backlogs.is_empty() {
            *self = Self::default();
        }
    }

    #[cfg(feature = "unstable-hosting")]
    pub(super) fn backlog(&self, topic: &Key) -> Option<&Backlog> {
        self.backlogs.get(topic)
    }
}
