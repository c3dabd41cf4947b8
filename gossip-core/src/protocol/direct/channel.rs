//! The outgoing messages to one member: their session, numbering and retransmission.
//!
//! A channel refers to messages by their serial numbers, and the sender holds their contents.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use super::stalls::Stalls;
use super::window::MESSAGE_WINDOW;
use crate::base::backoff::Backoff;
use crate::base::identity::Generation;
use crate::base::key_value::Key;
use crate::base::rtt::RttEstimator;
use crate::base::time::Instant;
use crate::wire::direct::SessionId;

/// The maximum number of unconfirmed messages in flight to one member.
const MAX_MESSAGES_IN_FLIGHT: usize = 256;

/// How long after the member's last response its session is used for new messages. Renewing it also
/// bounds how long best-effort messages go to a session that no longer exists.
const SESSION_LEASE: Duration = Duration::from_secs(30);

const INITIAL_MESSAGE_RTT: Duration = Duration::from_millis(100);

/// The bounds on the timeout before the first retransmission.
const MIN_MESSAGE_RTO: Duration = Duration::from_millis(50);
const MAX_MESSAGE_RTO: Duration = Duration::from_secs(1);

/// The timeout doubles with every second retransmission, because most losses are not congestion.
const MESSAGE_BACKOFF: Backoff = Backoff {
    attempts_per_doubling: 2,
    max_doublings: 4,
};

/// See the [module](self).
#[derive(Debug)]
pub(super) struct Channel {
    /// The member's generation. The channel ends with it.
    pub(super) generation: Generation,
    link: Link,
    next_number: u64,
    /// The messages that wait for a number.
    queued: BTreeSet<u64>,
    /// The unconfirmed messages by number. All were transmitted under the current session.
    in_flight: BTreeMap<u64, Flight>,
    stalls: Stalls,
    rtt: RttEstimator,
}

#[derive(Clone, Copy, Debug)]
enum Link {
    Closed,
    Opening {
        nonce: [u8; 4],
        retry: Retry,
    },
    Open {
        session: SessionId,
        heard_at: Instant,
    },
}

#[derive(Clone, Copy, Debug)]
struct Flight {
    serial: u64,
    retry: Retry,
}

/// The retransmission state of a request.
#[derive(Clone, Copy, Debug)]
struct Retry {
    retransmissions: u32,
    sent_at: Instant,
    due: Instant,
}

/// A datagram that a channel wants sent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Open {
        nonce: [u8; 4],
    },
    Data {
        session: SessionId,
        number: u64,
        serial: u64,
        is_first: bool,
    },
}

impl Retry {
    fn new(now: Instant, rtt: &RttEstimator, retransmissions: u32) -> Self {
        let initial = rtt.timeout().clamp(MIN_MESSAGE_RTO, MAX_MESSAGE_RTO);
        Self {
            retransmissions,
            sent_at: now,
            due: now + MESSAGE_BACKOFF.delay(initial, retransmissions),
        }
    }

    fn repeat(&mut self, now: Instant, rtt: &RttEstimator) {
        *self = Self::new(now, rtt, self.retransmissions.saturating_add(1));
    }

    /// Measures the RTT, unless a retransmission makes it ambiguous (Karn and Partridge 1987).
    fn on_response(self, now: Instant, rtt: &mut RttEstimator) {
        if self.retransmissions == 0 {
            rtt.update(now - self.sent_at);
        }
    }
}

impl Channel {
    /// `first_number` must exceed every number that this process has used for the member, because
    /// the member may still have the session of an earlier channel.
    pub(super) fn new(generation: Generation, first_number: u64) -> Self {
        Self {
            generation,
            link: Link::Closed,
            next_number: first_number,
            queued: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            stalls: Stalls::default(),
            rtt: RttEstimator::new(INITIAL_MESSAGE_RTT),
        }
    }

    pub(super) fn push(&mut self, serial: u64) {
        self.queued.insert(serial);
    }

    /// Withdraws a message, which has `number` if it is in flight.
    pub(super) fn remove(&mut self, topic: &Key, serial: u64, number: Option<u64>) {
        match number {
            Some(number) => drop(self.in_flight.remove(&number)),
            None => {
                self.queued.remove(&serial);
                self.stalls.remove(topic, serial);
            }
        }
    }

    /// All messages of the channel.
    pub(super) fn serials(&self) -> impl Iterator<Item = u64> {
        let in_flight = self.in_flight.values().map(|flight| flight.serial);
        in_flight
            .chain(self.queued.iter().copied())
            .chain(self.stalls.serials())
    }

    /// Whether the channel has neither messages nor a usable session.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        self.serials().next().is_none() && !self.has_lease(now)
    }

    fn has_lease(&self, now: Instant) -> bool {
        matches!(self.link, Link::Open { heard_at, .. } if now - heard_at < SESSION_LEASE)
    }

    /// Whether the window admits another message.
    fn can_start(&self) -> bool {
        let oldest = self.in_flight.keys().next();
        !self.queued.is_empty()
            && self.in_flight.len() < MAX_MESSAGES_IN_FLIGHT
            && oldest.is_none_or(|oldest| self.next_number.saturating_sub(*oldest) < MESSAGE_WINDOW)
    }

    /// When [`Channel::poll`] next has something to send.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let next = match self.link {
            Link::Closed => (!self.queued.is_empty()).then_some(now),
            Link::Opening { retry, .. } => (!self.queued.is_empty()).then_some(retry.due),
            Link::Open { .. } if self.can_start() => Some(now),
            Link::Open { .. } => self.in_flight.values().map(|it| it.retry.due).min(),
        };
        next.into_iter().chain(self.stalls.due()).min()
    }

    /// Takes the next datagram that is due. A new message stays in flight until it is removed.
    pub(super) fn poll(&mut self, now: Instant, nonce: impl FnOnce() -> [u8; 4]) -> Option<Step> {
        while let Some(serial) = self.stalls.poll(now) {
            self.queued.insert(serial);
        }
        if self.in_flight.is_empty() {
            if self.queued.is_empty() {
                return None;
            }
            if matches!(self.link, Link::Open { .. }) && !self.has_lease(now) {
                self.link = Link::Closed;
            }
        }
        match &mut self.link {
            Link::Closed => {
                let (nonce, retry) = (nonce(), Retry::new(now, &self.rtt, 0));
                self.link = Link::Opening { nonce, retry };
                Some(Step::Open { nonce })
            }
            Link::Opening { nonce, retry } => (retry.due <= now).then(|| {
                retry.repeat(now, &self.rtt);
                Step::Open { nonce: *nonce }
            }),
            Link::Open { session, .. } => {
                let session = *session;
                self.retransmit(now, session)
                    .or_else(|| self.start(now, session))
            }
        }
    }

    fn retransmit(&mut self, now: Instant, session: SessionId) -> Option<Step> {
        let (number, flight) = self
            .in_flight
            .iter_mut()
            .find(|(_, flight)| flight.retry.due <= now)?;
        flight.retry.repeat(now, &self.rtt);
        Some(Step::Data {
            session,
            number: *number,
            serial: flight.serial,
            is_first: false,
        })
    }

    fn start(&mut self, now: Instant, session: SessionId) -> Option<Step> {
        if !self.can_start() {
            return None;
        }
        let (serial, number) = (self.queued.pop_first()?, self.next_number);
        self.next_number = number.saturating_add(1);
        let retry = Retry::new(now, &self.rtt, 0);
        self.in_flight.insert(number, Flight { serial, retry });
        Some(Step::Data {
            session,
            number,
            serial,
            is_first: true,
        })
    }

    /// Adopts a session if it answers the current request.
    pub(super) fn on_accept(&mut self, now: Instant, echoed: [u8; 4], session: SessionId) {
        if let Link::Opening { nonce, retry } = self.link
            && nonce == echoed
        {
            retry.on_response(now, &mut self.rtt);
            self.link = Link::Open {
                session,
                heard_at: now,
            };
        }
    }

    /// Returns the serial number of the message that a `Receipt` or `Busy` refers to.
    pub(super) fn on_decision(&mut self, now: Instant, of: SessionId, number: u64) -> Option<u64> {
        let Link::Open { session, heard_at } = &mut self.link else {
            return None;
        };
        let flight = self.in_flight.get(&number).filter(|_| *session == of)?;
        *heard_at = now;
        flight.retry.on_response(now, &mut self.rtt);
        Some(flight.serial)
    }

    /// Retries more messages of a topic after one has been confirmed.
    pub(super) fn resume(&mut self, now: Instant, topic: &Key) {
        let released = self.stalls.on_receipt(now, topic);
        self.queued.extend(released.into_iter().flatten());
    }

    /// Frees the number of a message that has been refused `earlier` times before, and retries the
    /// message later.
    pub(super) fn park(&mut self, now: Instant, topic: &Key, number: u64, earlier: u32) {
        if let Some(flight) = self.in_flight.remove(&number) {
            self.stalls.park(now, topic, flight.serial, earlier);
        }
    }

    /// Closes the session if the member has lost it, and returns the messages in flight. They may
    /// have been delivered, so they must not be sent under another session.
    pub(super) fn on_reset(&mut self, of: SessionId) -> impl Iterator<Item = u64> + use<> {
        let mut lost = BTreeMap::new();
        if matches!(self.link, Link::Open { session, .. } if session == of) {
            self.link = Link::Closed;
            lost = core::mem::take(&mut self.in_flight);
        }
        lost.into_values().map(|flight| flight.serial)
    }
}
