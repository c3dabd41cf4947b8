//! The incoming requests that have no response yet, with their deadlines and their shares.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::assembly::Assembly;
use super::finished::Signature;
use super::large_answers::ABANDONMENT_TIME;
use super::shares::{Shares, Usage};
use crate::base::key_value::Key;
use crate::base::query_id::AnswerToken;
use crate::base::time::{Instant, part};
use crate::protocol::trust::Source;
use crate::wire::request::Wanted;

const MAX_REFUSAL_MARGIN: Duration = Duration::from_secs(1);

/// The time left at which a request that is still waiting is refused. The refusal must reach its
/// requester before that gives up.
#[must_use]
#[cfg_attr(
    not(feature = "unstable-hosting"),
    allow(unreachable_pub, reason = "exported by `hosting`")
)]
pub fn refusal_margin(timeout: Duration) -> Duration {
    part(timeout, 4).min(MAX_REFUSAL_MARGIN)
}

/// How far a request has come.
#[derive(Debug)]
pub(super) enum Stage {
    /// Parts of its payload are missing. `active` is when a datagram of it last arrived.
    Arriving {
        assembly: Box<Assembly>,
        active: Instant,
    },
    /// It has this number in the queue of its topic.
    Queued(u64),
    /// It is an event that has not been polled.
    Emitted,
    /// The application has it.
    Taken,
}

#[derive(Debug)]
pub(super) struct OpenRequest {
    /// The source of the latest retransmission.
    pub(super) source: Source,
    pub(super) signature: Signature,
    pub(super) topic: Key,
    pub(super) wanted: Wanted,
    /// The size of its shortest datagram's topic and payload, in bytes.
    pub(super) size: usize,
    /// The latest time at which the requester may stop waiting.
    pub(super) until: Instant,
    /// The earliest such time, since the request may have waited in the socket.
    pub(super) expiry: Instant,
    /// The time that it had left when it was sent.
    pub(super) timeout: Duration,
    /// Whether its requester has said that it no longer waits.
    pub(super) is_cancelled: bool,
    /// Whether it is to this node alone, and was taken from its topic's queue. Other requests need
    /// not be answered.
    #[cfg(feature = "unstable-hosting")]
    pub(super) is_served_call: bool,
    pub(super) usage: Usage,
    pub(super) stage: Stage,
    /// Its entry in [`Open::reviews`].
    pub(super) review: Option<Instant>,
}

impl OpenRequest {
    /// Whether the application cannot have seen it.
    pub(super) const fn may_be_refused(&self) -> bool {
        matches!(self.stage, Stage::Arriving { .. } | Stage::Queued(_))
    }

    /// When it has used a quarter of its timeout.
    pub(super) fn stale_at(&self) -> Instant {
        self.expiry - self.timeout.saturating_sub(part(self.timeout, 4))
    }

    /// When it is refused, unless the application has taken it.
    pub(super) fn refuse_at(&self) -> Instant {
        let too_late = self.expiry - refusal_margin(self.timeout);
        match self.stage {
            Stage::Arriving { active, .. } => too_late.min(active + ABANDONMENT_TIME),
            Stage::Queued(_) | Stage::Emitted | Stage::Taken => too_late,
        }
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Open {
    /// Boxed, because the map moves its values.
    requests: BTreeMap<AnswerToken, Box<OpenRequest>>,
    deadlines: BTreeSet<(Instant, AnswerToken)>,
    /// The requests that may be refused, each no later than its [`OpenRequest::refuse_at`].
    reviews: BTreeSet<(Instant, AnswerToken)>,
    shares: Shares,
}

impl Open {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn get(&self, token: AnswerToken) -> Option<&OpenRequest> {
        self.requests.get(&token).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, token: AnswerToken) -> Option<&mut OpenRequest> {
        self.requests.get_mut(&token).map(Box::as_mut)
    }

    /// An upper bound on the requests of a requester and topic that the application is serving.
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn taken(&self, requester: crate::base::identity::NodeId, topic: &Key) -> usize {
        self.shares.taken(requester, topic)
    }

    /// Adds a request if its shares allow it. Returns whether they do.
    pub(super) fn try_insert(&mut self, token: AnswerToken, request: OpenRequest) -> bool {
        if !self
            .shares
            .try_add(token.asker, &request.topic, request.usage)
        {
            return false;
        }
        self.deadlines.insert((request.until, token));
        self.requests.insert(token, Box::new(request));
        true
    }

    pub(super) fn remove(&mut self, token: AnswerToken) -> Option<OpenRequest> {
        let request = self.requests.remove(&token)?;
        self.deadlines.remove(&(request.until, token));
        if let Some(at) = request.review {
            self.reviews.remove(&(at, token));
        }
        self.shares
            .remove(token.asker, &request.topic, request.usage);
        Some(*request)
    }

    /// Moves a request to another stage. One that is taken no longer counts as unread.
    pub(super) fn set_stage(&mut self, token: AnswerToken, stage: Stage) {
        let Some(request) = self.requests.get_mut(&token) else {
            return;
        };
        if matches!(stage, Stage::Taken) {
            let freed = Usage {
                open: 0,
                ..request.usage
            };
            self.shares.remove(token.asker, &request.topic, freed);
            request.usage.unread = 0;
            request.usage.bytes = 0;
        }
        request.stage = stage;
        Self::plan_review(&mut self.reviews, token, request);
    }

    fn plan_review(
        reviews: &mut BTreeSet<(Instant, AnswerToken)>,
        token: AnswerToken,
        request: &mut OpenRequest,
    ) {
        if let Some(at) = request.review {
            reviews.remove(&(at, token));
        }
        request.review = request.may_be_refused().then(|| request.refuse_at());
        reviews.extend(request.review.map(|at| (at, token)));
    }

    /// When the next request may have to be refused.
    pub(super) fn next_review(&self) -> Option<Instant> {
        self.reviews.first().map(|(at, _)| *at)
    }

    /// A request that has to be refused by `now`. The caller removes it.
    pub(super) fn next_to_refuse(&mut self, now: Instant) -> Option<AnswerToken> {
        loop {
            let (_, token) = *self.reviews.first().filter(|(at, _)| *at <= now)?;
            let request = self.requests.get_mut(&token)?;
            if request.refuse_at() <= now {
                return Some(token);
            }
            Self::plan_review(&mut self.reviews, token, request);
        }
    }

    /// A request whose deadline has passed. The caller removes it.
    pub(super) fn next_expired(&self, now: Instant) -> Option<AnswerToken> {
        let (until, token) = self.deadlines.first()?;
        (*until <= now).then_some(*token)
    }

    /// Whether any request's deadline is still to come.
    pub(super) fn has_unexpired(&self, now: Instant) -> bool {
        self.deadlines.last().is_some_and(|(until, _)| now < *until)
    }

    /// The requesters that still wait for the handler of a call. O(requests).
    #[cfg(feature = "unstable-hosting")]
    pub(super) fn waiting_callers(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = crate::base::origin::Origin> {
        let awaited = (self.requests.values())
            .filter(move |it| it.is_served_call && !it.is_cancelled && now < it.expiry);
        awaited.map(|it| it.source.sender)
    }
}
