//! Incoming queries.
//!
//! Each request is emitted to the application once, however often it arrives. Its answer is cached
//! and sent again for each retransmission. The answer is dropped after the requester's timeout, and
//! the request a little later, when no duplicate can still be in flight.
//!
//! Under load, requests that have expired or whose answer has been sent are *retired*: only their
//! tickets are kept. An answer that waits to be sent is neither retired nor evicted. If that frees no
//! slot, a request displaces an unanswered one of a busier topic or requester.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::diagnostic::Diagnostic;
use super::retired::{Retired, after_pause};
use crate::api::command::CommandError;
use crate::api::event::Event;
use crate::base::identity::NodeId;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::{AnswerToken, MAX_QUERY_TIMEOUT, Ticket};
use crate::base::time::{Instant, part};
use crate::context::{Effects, Env};

/// The maximum number of requests that are remembered in full.
const MAX_REMEMBERED_REQUESTS: usize = 1024;

/// The maximum total size of the answers that have been sent. Beyond it, the oldest is evicted.
const MAX_CACHED_ANSWER_BYTES: usize = 65_536;

/// The number of intervals after its deadline for which a request is recognised as a duplicate.
pub(super) const REQUEST_LINGER_INTERVALS: u32 = 10;

/// The requests that this node has received. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Responder {
    /// Oldest first.
    requests: Vec<ReceivedRequest>,
    retired: Retired,
    /// When an answer was last given or requested again.
    answered_at: Option<Instant>,
    /// The only topics that have a consumer. `None` if the application reads all queries.
    served: Option<BTreeSet<Key>>,
    /// Whether a request of this node to itself is unanswered. The host keeps those.
    has_own_requests: bool,
}

#[derive(Debug)]
struct ReceivedRequest {
    /// The requester, with the generation and address of its latest retransmission.
    requester: Origin,
    address: SocketAddr,
    ticket: Ticket,
    topic: Key,
    /// The size of its topic and payload, in bytes.
    size: usize,
    /// The deadline for the answer.
    until: Instant,
    /// When the requester stops waiting. Unlike `until`, a pause of this process does not extend it.
    #[cfg(feature = "std")]
    expires_at: Instant,
    answer: AnswerState,
    /// Whether the answer is waiting for address validation.
    is_held: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum AnswerState {
    /// The application has not answered yet.
    Awaited,
    /// The answer waits in the outbox or for address validation.
    Unsent(Value),
    /// The answer has been sent, and is kept for retransmissions.
    Cached(Value),
    /// The answer has been evicted or has expired, or there will be none.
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
    pub(crate) requester: Origin,
    pub(crate) ticket: Ticket,
    /// Whether the answer is no longer than the request, so it may go to an unvalidated address.
    pub(crate) is_short: bool,
}

impl Responder {
    /// Makes room for a request if it is new. Returns `false` if this node is overloaded, or the
    /// topic has no consumer.
    pub(crate) fn admit(
        &mut self,
        env: &Env,
        requester: Origin,
        incoming: &QueryRequest<'_>,
    ) -> bool {
        if self.deadline(requester, incoming.ticket).is_some() {
            return true;
        }
        let topic = &incoming.name;
        if self.served.as_ref().is_some_and(|it| !it.contains(topic))
            && Diagnostic::of(env, topic).is_none()
        {
            return false;
        }
        self.forget(env);
        if self.requests.len() >= MAX_REMEMBERED_REQUESTS
            && !self.retired.is_full()
            && let Some(oldest) = self
                .next_to_retire()
                .or_else(|| self.next_to_displace(requester.id, topic))
        {
            let request = self.requests.remove(oldest);
            self.retired
                .insert(env.now, request.requester.id, request.ticket, request.until);
        }
        self.requests.len() < MAX_REMEMBERED_REQUESTS
    }

    /// The oldest request that has no answer left to lose, or else the oldest with a sent answer.
    fn next_to_retire(&self) -> Option<usize> {
        let answers = || self.requests.iter().map(|request| &request.answer);
        (answers().position(|answer| *answer == AnswerState::Dropped))
            .or_else(|| answers().position(|answer| matches!(answer, AnswerState::Cached(_))))
    }

    /// The oldest unanswered request with the highest load, if a new request of this requester and
    /// topic would have a lower one (rule Q7). The load of a request is the number of requests of
    /// its requester plus the number of its topic.
    fn next_to_displace(&self, requester: NodeId, topic: &Key) -> Option<usize> {
        let (mut requesters, mut topics) = (BTreeMap::new(), BTreeMap::new());
        let tracked = self.requests.iter().map(|it| (it.requester.id, &it.topic));
        for (requester, topic) in tracked.chain([(requester, topic)]) {
            for count in [
                requesters.entry(requester).or_insert(0_usize),
                topics.entry(topic).or_insert(0),
            ] {
                *count = count.saturating_add(1);
            }
        }
        let load = |requester, topic| {
            Some(
                requesters
                    .get(&requester)?
                    .saturating_add(*topics.get(topic)?),
            )
        };
        let requests = self.requests.iter().enumerate().rev();
        let (index, highest) = requests
            .filter(|(_, it)| it.answer == AnswerState::Awaited)
            .map(|(index, it)| (index, load(it.requester.id, &it.topic)))
            .max_by_key(|(_, load)| *load)?;
        (highest > load(requester, topic)).then_some(index)
    }

    /// Admits new requests only for these topics, or for all if `None`.
    #[cfg(feature = "std")]
    pub(crate) fn set_served(&mut self, topics: Option<BTreeSet<Key>>) {
        self.served = topics;
    }

    #[cfg(feature = "std")]
    pub(crate) const fn set_own_requests(&mut self, unanswered: usize) {
        self.has_own_requests = unanswered > 0;
    }

    /// Gives up a request that the application will never see. Its retransmission is refused.
    #[cfg(feature = "std")]
    pub(crate) fn abandon(&mut self, token: AnswerToken) {
        if let Some(request) = self.requests.iter_mut().find(|it| it.awaits(token)) {
            request.answer = AnswerState::Dropped;
        }
    }

    /// When the sender of an unanswered request stops waiting.
    #[cfg(feature = "std")]
    pub(crate) fn expiry(&self, token: AnswerToken) -> Option<Instant> {
        let request = self.requests.iter().rfind(|it| it.awaits(token));
        request.map(|it| it.expires_at)
    }

    /// Whether a request is still open but its answer has been evicted or retired.
    pub(crate) fn has_lost_answer(&self, now: Instant, requester: Origin, ticket: Ticket) -> bool {
        match self.requests.iter().find(|it| it.is(requester, ticket)) {
            Some(request) => request.answer == AnswerState::Dropped && now < request.until,
            None => (self.retired.deadline(requester.id, ticket)).is_some_and(|until| now < until),
        }
    }

    /// Handles a request that [`Responder::admit`] has accepted. Emits it if it is new and not a
    /// [`Diagnostic`]; for a duplicate, returns the cached answer, if any.
    pub(crate) fn on_request(
        &mut self,
        env: &Env,
        effects: &mut Effects,
        address: SocketAddr,
        requester: Origin,
        incoming: QueryRequest<'_>,
    ) -> Option<Reply> {
        let is_known = |request: &&mut ReceivedRequest| request.is(requester, incoming.ticket);
        if let Some(request) = self.requests.iter_mut().find(is_known) {
            (request.requester, request.address) = (requester, address);
            if let AnswerState::Cached(answer) = &mut request.answer {
                request.answer = AnswerState::Unsent(core::mem::take(answer));
                self.answered_at = Some(env.now);
            }
            return request.reply();
        }
        if self
            .retired
            .deadline(requester.id, incoming.ticket)
            .is_some()
        {
            return None;
        }
        debug_assert!(self.requests.len() < MAX_REMEMBERED_REQUESTS);
        let payload = Value::new(incoming.payload).ok()?;
        let left = Duration::from_millis(incoming.left.into()).min(MAX_QUERY_TIMEOUT);
        self.requests.push(ReceivedRequest {
            requester,
            address,
            ticket: incoming.ticket,
            topic: incoming.name.clone(),
            size: incoming
                .name
                .as_str()
                .len()
                .saturating_add(incoming.payload.len()),
            until: env.now + left,
            #[cfg(feature = "std")]
            expires_at: env.now + left,
            answer: AnswerState::Awaited,
            is_held: false,
        });
        if Diagnostic::of(env, &incoming.name).is_some() {
            return None;
        }
        effects.emit(Event::Query {
            from: requester.id,
            token: AnswerToken {
                asker: requester.id,
                ticket: incoming.ticket,
            },
            name: incoming.name,
            payload,
        });
        None
    }

    /// Records the application's answer.
    ///
    /// # Errors
    /// [`CommandError::QuestionOver`] if the query has timed out, was displaced or was answered, and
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
        let is_open = |it: &&mut ReceivedRequest| it.awaits(token) && env.now < it.until;
        let request = self.requests.iter_mut().find(is_open);
        let request = request.ok_or(CommandError::QuestionOver)?;
        request.answer = AnswerState::Unsent(payload);
        self.answered_at = Some(env.now);
        request.reply().ok_or(CommandError::QuestionOver)
    }

    /// Records that an answer has been encoded, after which it may be evicted.
    pub(super) fn on_sent(&mut self, requester: Origin, ticket: Ticket) {
        if let Some(request) = self.requests.iter_mut().find(|it| it.is(requester, ticket))
            && let AnswerState::Unsent(answer) = &mut request.answer
        {
            request.answer = AnswerState::Cached(core::mem::take(answer));
            self.bound();
        }
    }

    /// Evicts the oldest sent answers until the rest fit in `MAX_CACHED_ANSWER_BYTES`.
    fn bound(&mut self) {
        let sizes = self.requests.iter().map(|request| request.cached_bytes());
        let mut held: usize = sizes.fold(0, usize::saturating_add);
        for request in &mut self.requests {
            if held <= MAX_CACHED_ANSWER_BYTES {
                break;
            }
            if request.cached_bytes() > 0 {
                held = held.saturating_sub(request.cached_bytes());
                request.answer = AnswerState::Dropped;
            }
        }
    }

    /// Holds an answer until the requester has validated its address.
    pub(crate) fn hold(&mut self, reply: &Reply) {
        let mut requests = self.requests.iter_mut();
        if let Some(request) = requests.find(|request| request.is(reply.requester, reply.ticket)) {
            request.is_held = true;
        }
    }

    /// Returns the answers that were waiting for this address to be validated.
    pub(crate) fn release(&mut self, address: SocketAddr, requester: Origin) -> Vec<Reply> {
        let held = self.requests.iter_mut();
        let released = held.filter(|request| request.awaits_proof(address, requester));
        let released = released.filter_map(|request| {
            request.is_held = false;
            request.reply()
        });
        released.collect()
    }

    /// Whether a request is unanswered, or its answer is so recent that a requester that has missed
    /// it may still ask again.
    pub(crate) fn is_answering(&self, env: &Env) -> bool {
        let is_recent = |at| env.now - at < part(env.config.interval, 4);
        let mut open = self.requests.iter().filter(|it| env.now < it.until);
        self.has_own_requests
            || open.any(|request| match request.answer {
                AnswerState::Awaited | AnswerState::Unsent(_) => true,
                AnswerState::Cached(_) => self.answered_at.is_some_and(is_recent),
                AnswerState::Dropped => false,
            })
    }

    /// Whether the answer to an open request is held for address validation.
    pub(crate) fn has_unsent_answers(&self, now: Instant) -> bool {
        (self.requests.iter()).any(|request| request.is_held && now < request.until)
    }

    /// The deadline of a request that has been emitted.
    pub(crate) fn deadline(&self, requester: Origin, ticket: Ticket) -> Option<Instant> {
        let mut requests = self.requests.iter();
        let request = requests.find(|request| request.is(requester, ticket));
        let retired = || self.retired.deadline(requester.id, ticket);
        request.map(|request| request.until).or_else(retired)
    }

    /// The cached answer to a request.
    pub(super) fn cached(&self, requester: Origin, ticket: Ticket) -> Option<&Value> {
        let mut requests = self.requests.iter();
        match &requests
            .find(|request| request.is(requester, ticket))?
            .answer
        {
            AnswerState::Unsent(answer) | AnswerState::Cached(answer) => Some(answer),
            AnswerState::Awaited | AnswerState::Dropped => None,
        }
    }

    /// Keeps the requests whose duplicates may have waited in the socket during a process pause.
    pub(crate) fn on_pause(&mut self, now: Instant, gap: Duration) {
        for request in &mut self.requests {
            request.until = after_pause(now, request.until, gap);
        }
        self.retired.on_pause(now, gap);
    }

    /// Forgets the retired requests whose duplicates can no longer arrive.
    pub(crate) fn forget_retired(&mut self, env: &Env) {
        let lingers = env.intervals(REQUEST_LINGER_INTERVALS);
        self.retired.on_round(env.now, lingers);
    }

    /// Drops expired answers, and forgets requests whose duplicates can no longer arrive.
    pub(crate) fn forget(&mut self, env: &Env) {
        let (now, lingers) = (env.now, env.intervals(REQUEST_LINGER_INTERVALS));
        self.requests
            .retain(|request| now < request.until + lingers);
        for request in &mut self.requests {
            if request.until <= now {
                request.answer = AnswerState::Dropped;
            }
        }
        if self.requests.is_empty() {
            self.requests = Vec::new();
        }
    }
}

impl ReceivedRequest {
    /// Whether this request has this ticket and comes from this member, in any of its generations.
    fn is(&self, requester: Origin, ticket: Ticket) -> bool {
        self.requester.id == requester.id && self.ticket == ticket
    }

    /// Whether this is the request of `token`, and is unanswered.
    fn awaits(&self, token: AnswerToken) -> bool {
        let is_match = self.requester.id == token.asker && self.ticket == token.ticket;
        is_match && self.answer == AnswerState::Awaited
    }

    fn awaits_proof(&self, address: SocketAddr, requester: Origin) -> bool {
        self.is_held && self.requester == requester && self.address == address
    }

    /// The size of its answer, if that may be evicted.
    fn cached_bytes(&self) -> usize {
        match &self.answer {
            AnswerState::Cached(answer) => answer.as_bytes().len(),
            AnswerState::Awaited | AnswerState::Unsent(_) | AnswerState::Dropped => 0,
        }
    }

    /// The reply to send, if an answer is cached.
    fn reply(&self) -> Option<Reply> {
        let (AnswerState::Unsent(answer) | AnswerState::Cached(answer)) = &self.answer else {
            return None;
        };
        Some(Reply {
            to: self.address,
            requester: self.requester,
            ticket: self.ticket,
            // A request has a few more bytes of overhead than an answer.
            is_short: answer.as_bytes().len() <= self.size,
        })
    }
}
