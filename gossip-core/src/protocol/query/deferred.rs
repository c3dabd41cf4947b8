//! Requests that wait for their source address to be validated.
//!
//! Dropping such a request would cost a retransmission timeout, and behind a NAT the retransmission
//! may come from yet another address.

use core::time::Duration;

use super::incoming::QueryRequest;
use crate::base::bounded::Bounded;
use crate::base::key_value::{Key, Value};
use crate::base::origin::Origin;
use crate::base::query_id::Ticket;
use crate::base::time::Instant;
use crate::protocol::trust::Source;
use crate::wire::request::{GenerationTag, Wanted};

/// The maximum number of deferred requests. Beyond it, the oldest is left to its retransmission.
const MAX_DEFERRED: usize = 16;

/// The deferred requests, oldest first. See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Deferred(Bounded<DeferredRequest, MAX_DEFERRED>);

/// A request that has not been emitted.
#[derive(Debug)]
pub(crate) struct DeferredRequest {
    source: Source,
    ticket: Ticket,
    until: Instant,
    waited: Duration,
    target: Option<GenerationTag>,
    wanted: Wanted,
    name: Key,
    payload: Value,
}

impl Deferred {
    /// Keeps a request until its deadline, or until `latest` if that is earlier.
    pub(crate) fn push(
        &mut self,
        now: Instant,
        source: Source,
        incoming: QueryRequest<'_>,
        latest: Option<Instant>,
    ) {
        let Ok(payload) = Value::new(incoming.payload) else {
            return;
        };
        self.remove(source.sender, incoming.ticket);
        let until = now + incoming.timeout();
        self.0.push(DeferredRequest {
            source,
            ticket: incoming.ticket,
            until: latest.map_or(until, |latest| latest.min(until)),
            waited: incoming.waited,
            target: incoming.target,
            wanted: incoming.wanted,
            name: incoming.name,
            payload,
        });
    }

    /// Drops the deferred copy of a request.
    pub(crate) fn remove(&mut self, requester: Origin, ticket: Ticket) {
        self.0
            .retain(|it| it.source.sender.id != requester.id || it.ticket != ticket);
    }

    /// Takes the oldest request from `source` whose deadline has not passed.
    pub(crate) fn take(&mut self, now: Instant, source: Source) -> Option<DeferredRequest> {
        self.expire(now);
        self.0.take_first(|it| it.source == source)
    }

    /// Drops the requests whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|request| now < request.until);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }
}

impl DeferredRequest {
    /// The request as if it arrived now.
    pub(crate) fn incoming(&self, now: Instant) -> QueryRequest<'_> {
        let left = (self.until - now).as_millis();
        QueryRequest {
            ticket: self.ticket,
            left: u16::try_from(left).unwrap_or(u16::MAX),
            waited: self.waited,
            target: self.target,
            wanted: self.wanted,
            span: None,
            name: self.name.clone(),
            payload: self.payload.as_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{Generation, NodeId};
    use crate::protocol::testing::{address, at};

    fn source(port: u16) -> Source {
        let sender = Origin {
            id: NodeId::from_u64(1),
            generation: Generation::ZERO,
        };
        let address = address(port);
        Source { address, sender }
    }

    fn incoming(ticket: u8) -> QueryRequest<'static> {
        QueryRequest {
            ticket: Ticket([ticket; 6]),
            left: 1000,
            waited: Duration::ZERO,
            target: None,
            wanted: Wanted::SmallAnswer,
            span: None,
            name: Key::new("who").unwrap(),
            payload: b"",
        }
    }

    #[test]
    fn a_request_is_released_once_to_its_latest_source_with_the_time_left() {
        let mut deferred = Deferred::default();
        deferred.push(at(0), source(1), incoming(1), None);
        deferred.push(at(0), source(2), incoming(1), None);
        assert!(deferred.take(at(300), source(1)).is_none());
        let request = deferred.take(at(300), source(2)).unwrap();
        assert_eq!(request.incoming(at(300)).left, 700);
        assert!(deferred.take(at(300), source(2)).is_none());
    }

    #[test]
    fn deferred_requests_are_bounded_and_expire() {
        let mut deferred = Deferred::default();
        (0..100).for_each(|ticket| deferred.push(at(0), source(1), incoming(ticket), None));
        assert_eq!(deferred.0.len(), MAX_DEFERRED);
        assert!(deferred.take(at(1000), source(1)).is_none());
        assert_eq!(deferred.0.capacity(), 0);
        deferred.push(at(0), source(1), incoming(1), Some(at(10)));
        assert!(deferred.take(at(10), source(1)).is_none());
    }
}
