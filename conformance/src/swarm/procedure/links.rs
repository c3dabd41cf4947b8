//! Draws the network of a procedure: delays, rates, queues, loss and the transport.
//!
//! The slowest links need 3 to 20 intervals to carry the map, so transfers overlap the steps. Each
//! kind of network is equally likely:
//!
//! | | Short | Varied |
//! |---|---|---|
//! | Map | 50 to 200 kB | 50 to 600 kB |
//! | RTT | Up to 40 ms | Up to 800 ms and 0.8 intervals, between all nodes or to one distant node |
//! | Fastest link to slowest | 20 times | 100 times; often only one member is slow |
//! | Smallest queue | Eight datagrams | Two datagrams |
//! | Transport and loss | Datagrams, up to 10 % | The same, or streams with up to 2 % |

use core::fmt;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::sim::network::{Bandwidth, Delay};
use crate::sim::{HostId, chance, nanos, pick};
use crate::swarm::random::choose;

const MILLI: Duration = Duration::from_millis(1);

/// The lowest link rate, in bytes per interval. It leaves room for heartbeats and exchanges.
const MIN_BYTES_PER_INTERVAL: u64 = 12_000;

const DATAGRAM_BYTES: u64 = 1400;

/// The links of all hosts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Links {
    /// The access link of each host.
    pub(super) bandwidths: Vec<Bandwidth>,
    /// The one-way delay between all hosts.
    pub(super) delay: Delay,
    /// A host that is far from all others, and the additional one-way delay.
    pub(super) distant: Option<(HostId, Duration)>,
    pub(super) loss: f64,
    pub(super) has_streams: bool,
}

/// What the links must suit.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) hosts: usize,
    pub(super) interval: Duration,
    pub(super) map_size: u64,
}

impl Demand {
    /// The rate of the slowest links, which carry the map in up to 20 intervals.
    fn min_rate(self, rng: &mut ChaCha8Rng) -> u64 {
        let intervals = *choose(rng, &[3, 8, 20]);
        let per_interval = (self.map_size / intervals).max(MIN_BYTES_PER_INTERVAL);
        per_interval * 1_000_000_000 / nanos(self.interval)
    }
}

impl Links {
    /// Datagram links with an RTT of up to 40 ms and queues of at least eight datagrams, without
    /// loss.
    pub(super) fn short(rng: &mut ChaCha8Rng, demand: Demand) -> Self {
        let rate = demand.min_rate(rng);
        let queue = time_for(8, rate).max(demand.interval / *choose(rng, &[1, 2, 5]));
        let speedups = *choose(rng, &[&[1][..], &[1, 1, 3, 20]]);
        let bandwidths = (0..demand.hosts).map(|_| {
            let (uplink, downlink) = (choose(rng, speedups), choose(rng, speedups));
            Bandwidth::asymmetric(rate * uplink, rate * downlink).with_queue(queue)
        });
        let bandwidths = bandwidths.collect();
        let max_delay = MILLI * *choose(rng, &[1, 10, 20]);
        Self {
            bandwidths,
            delay: Delay::uniform(max_delay / 2, max_delay),
            distant: None,
            loss: 0.0,
            has_streams: false,
        }
    }

    /// Datagram or stream links with an RTT of up to 800 ms, unequal rates and queues of any size,
    /// without loss.
    pub(super) fn varied(rng: &mut ChaCha8Rng, demand: Demand) -> Self {
        let rate = demand.min_rate(rng);
        let slow_host = chance(rng, 0.4).then(|| pick(rng, demand.hosts));
        let speedups = *choose(rng, &[&[1][..], &[1, 1, 3, 20], &[1, 10, 100]]);
        let bandwidths = (0..demand.hosts).map(|host| {
            let (uplink, downlink) = match slow_host {
                Some(slow) if slow == host => *choose(rng, &[(1, 1), (1, 100), (100, 1)]),
                Some(_) => (100, 100),
                None => (*choose(rng, speedups), *choose(rng, speedups)),
            };
            let queue = match chance(rng, 0.5) {
                true => time_for(*choose(rng, &[2, 4, 8]), rate * uplink.min(downlink)),
                false => demand.interval / *choose(rng, &[1, 2, 5]),
            };
            Bandwidth::asymmetric(rate * uplink, rate * downlink).with_queue(queue)
        });
        let bandwidths = bandwidths.collect();

        // Failure detection needs an interval that is longer than a round trip.
        let rtt = MILLI * *choose(rng, &[10, 100, 300, 600, 800]);
        let one_way = rtt.min(demand.interval * 4 / 5) / 2;
        let (common, distant) = match chance(rng, 0.3) {
            true => (MILLI, Some(HostId::at(pick(rng, demand.hosts)))),
            false => (one_way, None),
        };
        let jitter = common * *choose(rng, &[0, 0, 1]) / 10;
        Self {
            bandwidths,
            delay: Delay::uniform(common - jitter, common),
            distant: distant.map(|host| (host, one_way - common)),
            loss: 0.0,
            has_streams: chance(rng, 0.3),
        }
    }

    /// The same links with random loss. TCP carries little at more than 2 %.
    pub(super) fn with_loss(mut self, rng: &mut ChaCha8Rng) -> Self {
        let max = if self.has_streams { 0.02 } else { 0.1 };
        self.loss = *choose(rng, &[0.0, 0.0, 0.02, max]);
        self
    }

    /// The longest round trip, without queueing.
    pub(super) fn max_rtt(&self) -> Duration {
        2 * (self.delay.longest() + self.distant.map_or(Duration::ZERO, |(_, delay)| delay))
    }

    /// The uplink and downlink rates of a host, in bytes per second.
    pub(super) fn rates(&self, host: HostId) -> (u64, u64) {
        let bandwidth = self.bandwidths.get(host.position());
        let Bandwidth {
            uplink, downlink, ..
        } = bandwidth.copied().unwrap_or_default();
        (uplink.unwrap_or(u64::MAX), downlink.unwrap_or(u64::MAX))
    }
}

/// The time that this many full datagrams take at a rate.
const fn time_for(datagrams: u64, rate: u64) -> Duration {
    Duration::from_nanos(datagrams * DATAGRAM_BYTES * 1_000_000_000 / rate)
}

impl fmt::Display for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "delay {}", self.delay)?;
        if let Some((host, delay)) = self.distant {
            write!(f, " ({delay:?} more for {host})")?;
        }
        write!(f, ", {:.0} % loss", 100.0 * self.loss)?;
        f.write_str(if self.has_streams { ", streams" } else { "" })
    }
}
