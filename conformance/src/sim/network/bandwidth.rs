//! A host's access link: limited rates in each direction, and finite queues.

use core::fmt;
use core::time::Duration;

use crate::num::{count, real};
use crate::sim::time::Time;

/// The IPv4 and UDP headers, which use bandwidth too.
const HEADER_BYTES: u64 = 28;

/// The capacity of the link between a host and the network.
///
/// All datagrams that the host sends share its uplink, and all that it is sent share its downlink.
/// Each direction has a first-in, first-out queue with tail drop. Rates include 28 bytes of headers
/// per datagram. A datagram in the uplink queue is still delivered if its sender stops.
///
/// ```
/// use conformance::sim::network::Bandwidth;
/// use conformance::testkit::{Cluster, SECOND};
///
/// let cluster = Cluster::of(3)
///     .bandwidth(0..2, Bandwidth::symmetric(1_250_000))
///     .bandwidth([2], Bandwidth::asymmetric(25_000, 250_000).with_queue(SECOND))
///     .start();
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Bandwidth {
    /// The sending rate in bytes per second, or `None` for no limit.
    pub uplink: Option<u64>,
    /// The receiving rate in bytes per second, or `None` for no limit.
    pub downlink: Option<u64>,
    /// The maximum queueing delay in each direction. A datagram that would wait longer is dropped.
    pub queue: Duration,
}

impl Bandwidth {
    /// No limit in either direction. This is the default.
    pub const UNLIMITED: Self = Self {
        uplink: None,
        downlink: None,
        queue: Duration::from_millis(200),
    };

    /// The same rate in both directions, in bytes per second, with queues of 200 ms.
    #[must_use]
    pub const fn symmetric(rate: u64) -> Self {
        Self::asymmetric(rate, rate)
    }

    /// A rate for each direction, in bytes per second, with queues of 200 ms.
    #[must_use]
    pub const fn asymmetric(uplink: u64, downlink: u64) -> Self {
        Self {
            uplink: Some(uplink),
            downlink: Some(downlink),
            ..Self::UNLIMITED
        }
    }

    /// The same rates with another maximum queueing delay.
    #[must_use]
    pub const fn with_queue(mut self, queue: Duration) -> Self {
        self.queue = queue;
        self
    }
}

impl Default for Bandwidth {
    fn default() -> Self {
        Self::UNLIMITED
    }
}

impl fmt::Display for Bandwidth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (rate, direction) in [(self.uplink, "up"), (self.downlink, "down")] {
            match rate {
                Some(rate) => write!(f, "{rate} B/s {direction}, ")?,
                None => write!(f, "unlimited {direction}, ")?,
            }
        }
        write!(f, "queues of {:?}", self.queue)
    }
}

/// The state of a host's uplink and downlink.
#[derive(Debug, Default)]
pub(crate) struct AccessLink {
    pub(crate) bandwidth: Bandwidth,
    uplink: TransmitQueue,
    downlink: TransmitQueue,
}

impl AccessLink {
    /// Queues an outgoing datagram. Returns when it has left, or `None` if it is dropped.
    pub(crate) fn send(&mut self, now: Time, length: usize) -> Option<Time> {
        let Bandwidth { uplink, queue, .. } = self.bandwidth;
        uplink.map_or(Some(now), |rate| self.uplink.push(now, length, rate, queue))
    }

    /// Queues an incoming datagram. Returns when it has arrived, or `None` if it is dropped.
    pub(crate) fn receive(&mut self, now: Time, length: usize) -> Option<Time> {
        let Some(rate) = self.bandwidth.downlink else {
            return Some(now);
        };
        self.downlink.push(now, length, rate, self.bandwidth.queue)
    }

    /// Like `send`, for a stream, which waits instead of overflowing the queue.
    pub(crate) fn reserve_uplink(&mut self, now: Time, length: usize) -> Time {
        self.uplink.reserve(now, length, self.bandwidth.uplink)
    }

    /// Like `receive`, for a stream.
    pub(crate) fn reserve_downlink(&mut self, now: Time, length: usize) -> Time {
        self.downlink.reserve(now, length, self.bandwidth.downlink)
    }
}

/// A first-in, first-out queue in front of a line with a limited rate.
#[derive(Debug, Default)]
pub(super) struct TransmitQueue {
    busy_until: Time,
}

impl TransmitQueue {
    /// Queues a payload with its headers.
    fn push(&mut self, now: Time, length: usize, rate: u64, max_wait: Duration) -> Option<Time> {
        let bytes = count(length).saturating_add(HEADER_BYTES);
        self.push_bytes(now, bytes, rate, max_wait)
    }

    /// Queues a payload however long it has to wait.
    fn reserve(&mut self, now: Time, length: usize, rate: Option<u64>) -> Time {
        let done = rate.and_then(|rate| self.push(now, length, rate, Duration::MAX));
        done.unwrap_or(now)
    }

    /// Returns when the last of these bytes has been transmitted, or `None` if the first would have
    /// to wait for longer than `max_wait`.
    pub(super) fn push_bytes(
        &mut self,
        now: Time,
        bytes: u64,
        rate: u64,
        max_wait: Duration,
    ) -> Option<Time> {
        if self.busy_until.since(now) > max_wait {
            return None;
        }
        let seconds = real(bytes) / real(rate.max(1));
        self.busy_until = self.busy_until.max(now) + Duration::from_secs_f64(seconds);
        Some(self.busy_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    /// With its headers, this payload takes 10 ms at 100 kB/s.
    const LENGTH: usize = 972;

    fn link(bandwidth: Bandwidth) -> AccessLink {
        AccessLink {
            bandwidth,
            ..AccessLink::default()
        }
    }

    fn at(millis: u32) -> Time {
        Time::START + MILLI * millis
    }

    #[test]
    fn a_burst_is_queued_and_its_excess_is_dropped() {
        let mut link = link(Bandwidth::symmetric(100_000).with_queue(25 * MILLI));
        let burst = [(); 5].map(|()| link.send(at(0), LENGTH));
        assert_eq!(
            burst,
            [Some(at(10)), Some(at(20)), Some(at(30)), None, None]
        );
        assert_eq!(link.send(at(5), LENGTH), Some(at(40)));
        assert_eq!(link.send(at(100), LENGTH), Some(at(110)), "no saved credit");
    }

    #[test]
    fn each_direction_has_its_own_rate_and_queue() {
        let mut link = link(Bandwidth::asymmetric(10_000, 100_000));
        assert_eq!(link.send(at(0), LENGTH), Some(at(100)));
        assert_eq!(link.receive(at(0), LENGTH), Some(at(10)));
    }

    #[test]
    fn the_default_link_adds_no_delay() {
        let mut link = AccessLink::default();
        for _ in 0..1000 {
            assert_eq!(link.send(at(1), LENGTH), Some(at(1)));
            assert_eq!(link.receive(at(1), LENGTH), Some(at(1)));
        }
    }
}
