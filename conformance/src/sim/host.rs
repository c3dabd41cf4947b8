//! A simulated host and its process.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;

use gossip_core::{Capability, Config, Instant, Node, NodeId, UnixTime};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::arena::Slot;
use super::disk::Disk;
use super::hosts::HostId;
use super::network::{AccessLink, Attachment, Endpoint};
use super::seeds::between;
use super::time::{Time, nanos};
use crate::invariant::Fate;
use crate::invariant::step::Limits;
use crate::num::count;

/// The size of an ICMP error that quotes a heartbeat.
pub(crate) const REFUSAL_BYTES: u64 = 64;

/// When a host answers a datagram with "port unreachable".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusals {
    /// Never, so a crash is silent, like a loss of power.
    #[default]
    Never,
    /// While its process is not running, as after a kill.
    WhileStopped,
    /// For every datagram, although a running process still gets it. Those refusals are false.
    Always,
}

/// A host with a name, an address, clocks, and a process that can stop and restart.
#[derive(Debug)]
pub struct Host {
    id: HostId,
    name: String,
    node_id: NodeId,
    config: Config,
    pub(crate) limits: Limits,
    pub(crate) process: Process,
    /// How the previous process ended.
    pub(crate) ended: Option<Fate>,
    /// How often the process was started.
    pub(crate) starts: u32,
    /// When it was started last.
    pub(crate) started: Option<Time>,
    pub(crate) attachment: Attachment,
    pub(crate) link: AccessLink,
    /// Until when its seeds resolve to dead addresses.
    pub(crate) stale_dns_until: Time,
    /// Whether its node still has the dead addresses as seeds.
    pub(crate) has_stale_seeds: bool,
    /// The value of its monotonic clock at the start of the simulation.
    pub(crate) origin: u64,
    pub(crate) wall: WallClock,
    /// Whether a pause suspends the whole host.
    pub(crate) sleeps: bool,
    pub(crate) refusals: Refusals,
    /// The delay with which the process handles each input.
    pub(crate) lag: Duration,
    /// The time between two turns of its event loop. Zero if it turns for every input.
    pub(crate) turn_period: Duration,
    /// Whether each turn comes at a random time within its period.
    pub(crate) has_irregular_turns: bool,
    pub(crate) timer: Timer,
    pub(crate) traffic: Traffic,
    /// Its location. Traffic between locations is counted separately.
    pub(crate) site: u32,
    /// The disk that holds its node's store, if any.
    pub(crate) disk: Option<Disk>,
    /// The work budget of one step of the map's long operations, if it is not the default.
    pub(crate) map_step: Option<usize>,
    /// The capabilities whose cargo features its node is built without.
    pub(crate) omitted: Vec<Capability>,
    /// Whether its transport carries large datagrams.
    pub(crate) large_datagrams: bool,
}

/// What runs on a host.
#[derive(Debug)]
pub(crate) enum Process {
    /// Nothing.
    Off,
    /// A node.
    Running(Box<Node>),
    /// A paused node. Its socket buffer fills.
    Paused(Box<Node>, SocketBuffer),
}

/// Datagrams that wait for a paused process.
#[derive(Debug, Default)]
pub(crate) struct SocketBuffer {
    pub(crate) datagrams: VecDeque<(Endpoint, Slot)>,
    bytes: usize,
    /// When the host went to sleep. It receives nothing until it wakes.
    pub(crate) asleep_since: Option<Time>,
    /// When the pause began.
    pub(crate) paused_since: Option<Time>,
}

/// Linux's default receive buffer size, and its approximate overhead per datagram.
const SOCKET_BUFFER: usize = 212_992;
const OVERHEAD: usize = 512;

impl SocketBuffer {
    /// Appends a datagram. Returns false if the buffer is full.
    pub(crate) fn put(&mut self, datagram: (Endpoint, Slot), length: usize) -> bool {
        let bytes = self.bytes.saturating_add(length).saturating_add(OVERHEAD);
        if bytes > SOCKET_BUFFER {
            return false;
        }
        self.bytes = bytes;
        self.datagrams.push_back(datagram);
        true
    }
}

/// A wall clock, given by its offset from the true time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
pub struct WallClock {
    /// Milliseconds ahead of the true time.
    pub ahead_ms: i64,
}

/// The true time at the start of the simulation: 2025-06-15 15:06:40 UTC.
const EPOCH_MS: u64 = 1_750_000_000_000;

impl WallClock {
    /// Reads the clock.
    pub(crate) fn read(self, now: Time) -> UnixTime {
        let truth = EPOCH_MS.saturating_add(now.as_nanos() / 1_000_000);
        UnixTime::from_millis(truth.saturating_add_signed(self.ahead_ms))
    }
}

/// The one timer of a host. The queue may hold more entries for it; all but the earliest are stale.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    /// The node's next deadline.
    pub(crate) deadline: Time,
    /// The earliest entry in the queue.
    pub(crate) queued: Time,
    /// When the timer last fired.
    fired: Option<Time>,
}

/// The delay imposed on a node whose deadline does not advance.
const LIVELOCK_DELAY: Duration = Duration::from_millis(1);

impl Timer {
    pub(crate) const UNSET: Self = Self {
        deadline: Time::NEVER,
        queued: Time::NEVER,
        fired: None,
    };

    /// Records that the timer has fired.
    pub(crate) fn fire(&mut self, now: Time) {
        self.queued = Time::NEVER;
        self.fired = Some(now);
    }

    /// When the timer fires next. That is the deadline, unless the timer has just fired and the
    /// deadline has not advanced. This violation is reported elsewhere; the delay prevents a
    /// livelock.
    pub(crate) fn wakes(&self, now: Time) -> Time {
        if self.fired == Some(now) && self.deadline <= now {
            now + LIVELOCK_DELAY
        } else {
            self.deadline
        }
    }
}

/// A host's traffic since the start of the simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Datagrams sent, including lost ones.
    pub datagrams_out: u64,
    /// Bytes of payload sent.
    pub bytes_out: u64,
    /// Datagrams handled.
    pub datagrams_in: u64,
    /// Bytes of payload handled.
    pub bytes_in: u64,
    /// The length of the longest datagram sent.
    pub longest: usize,
}

impl Traffic {
    pub(crate) fn send(&mut self, length: usize) {
        self.datagrams_out = self.datagrams_out.saturating_add(1);
        self.bytes_out = self.bytes_out.saturating_add(count(length));
        self.longest = self.longest.max(length);
    }

    pub(crate) fn receive(&mut self, length: usize) {
        self.datagrams_in = self.datagrams_in.saturating_add(1);
        self.bytes_in = self.bytes_in.saturating_add(count(length));
    }

    /// Adds two sets of counters.
    pub(crate) fn with(self, other: Self) -> Self {
        Self {
            datagrams_out: self.datagrams_out.saturating_add(other.datagrams_out),
            bytes_out: self.bytes_out.saturating_add(other.bytes_out),
            datagrams_in: self.datagrams_in.saturating_add(other.datagrams_in),
            bytes_in: self.bytes_in.saturating_add(other.bytes_in),
            longest: self.longest.max(other.longest),
        }
    }

    /// The traffic since an earlier reading.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            datagrams_out: self.datagrams_out.saturating_sub(earlier.datagrams_out),
            bytes_out: self.bytes_out.saturating_sub(earlier.bytes_out),
            datagrams_in: self.datagrams_in.saturating_sub(earlier.datagrams_in),
            bytes_in: self.bytes_in.saturating_sub(earlier.bytes_in),
            longest: self.longest,
        }
    }
}

impl Host {
    pub(crate) fn new(id: HostId, name: String, node_id: NodeId, config: Config) -> Self {
        Self {
            id,
            name,
            node_id,
            limits: Limits::of(&config),
            config,
            process: Process::Off,
            ended: None,
            starts: 0,
            started: None,
            attachment: Attachment::new(id),
            link: AccessLink::default(),
            stale_dns_until: Time::START,
            has_stale_seeds: false,
            origin: 0,
            sleeps: false,
            refusals: Refusals::Never,
            wall: WallClock::default(),
            lag: Duration::ZERO,
            turn_period: Duration::ZERO,
            has_irregular_turns: false,
            timer: Timer::UNSET,
            traffic: Traffic::default(),
            site: 0,
            disk: None,
            map_step: None,
            omitted: Vec::new(),
            large_datagrams: false,
        }
    }

    /// Whether its node is built with the shared map.
    #[must_use]
    pub fn has_map(&self) -> bool {
        !self.omitted.contains(&Capability::Map)
    }

    /// Its number.
    #[must_use]
    pub const fn id(&self) -> HostId {
        self.id
    }

    /// The name of its node.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The id of its node.
    #[must_use]
    pub const fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// The configuration that its node starts with.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// The address that its node advertises.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.attachment.advertised().address()
    }

    /// The number of its location, such as a datacenter. Traffic between sites is counted
    /// separately.
    #[must_use]
    pub const fn site(&self) -> u32 {
        self.site
    }

    pub(crate) fn set_config(&mut self, config: Config) {
        let before = core::mem::replace(&mut self.limits, Limits::of(&config));
        if self.large_datagrams {
            // The running node keeps them.
            self.limits.datagram = self.limits.datagram.max(before.datagram);
        }
        self.config = config;
    }

    /// Its traffic so far.
    #[must_use]
    pub const fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// Its node, running or paused.
    #[must_use]
    pub fn node(&self) -> Option<&Node> {
        match &self.process {
            Process::Off => None,
            Process::Running(node) | Process::Paused(node, _) => Some(node),
        }
    }

    /// Whether its process is running and not paused.
    #[must_use]
    pub const fn runs(&self) -> bool {
        matches!(self.process, Process::Running(_))
    }

    /// The number of times that its process has been started.
    #[must_use]
    #[cfg(feature = "tools")]
    pub(crate) const fn starts(&self) -> u32 {
        self.starts
    }

    /// When its process was last started, if ever.
    #[must_use]
    #[cfg(feature = "tools")]
    pub(crate) const fn started(&self) -> Option<Time> {
        self.started
    }

    /// Reads its monotonic clock.
    pub(crate) fn instant(&self, now: Time) -> Instant {
        Instant::from_nanos(self.origin.saturating_add(now.as_nanos()))
    }

    /// Converts a reading of its monotonic clock to virtual time.
    pub(crate) fn time(&self, instant: Instant) -> Time {
        Time::from_nanos(instant.as_nanos().saturating_sub(self.origin))
    }

    /// When it will handle an input that arrives now.
    pub(crate) fn reacts(&self, now: Time) -> Time {
        let at = now.as_nanos().saturating_add(nanos(self.lag));
        Time::from_nanos(self.next_turn(at).unwrap_or(at))
    }

    /// The first turn of its loop from `at` on. `None` if the loop is prompt.
    fn next_turn(&self, at: u64) -> Option<u64> {
        let period = nanos(self.turn_period);
        let first = at.checked_div(period)?;
        let turn = |number: u64| {
            let offset = match self.has_irregular_turns {
                true => {
                    let mut rng = ChaCha8Rng::seed_from_u64(self.node_id.as_u64() ^ number);
                    between(&mut rng, 0, period.saturating_sub(1))
                }
                false => 0,
            };
            number.saturating_mul(period).saturating_add(offset)
        };
        [first, first.saturating_add(1)]
            .map(turn)
            .into_iter()
            .find(|it| *it >= at)
    }

    /// When it will run a timer. A turn handles its datagrams first.
    pub(crate) fn fires(&self, deadline: Time) -> Time {
        let order = u64::from(!self.turn_period.is_zero());
        Time::from_nanos(self.reacts(deadline).as_nanos().saturating_add(order))
    }

    /// Whether inputs wait for the process.
    pub(crate) const fn is_late(&self) -> bool {
        !self.lag.is_zero() || !self.turn_period.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_that_never_advances_does_not_stop_virtual_time() {
        let now = Time::from_secs(5);
        let mut timer = Timer {
            deadline: now,
            ..Timer::UNSET
        };
        assert_eq!(
            timer.wakes(now),
            now,
            "a datagram may make the timer due immediately"
        );
        timer.fire(now);
        assert!(timer.wakes(now) > now);
        timer.deadline = Time::from_secs(6);
        assert_eq!(timer.wakes(now), Time::from_secs(6));
    }

    #[test]
    fn a_negative_offset_sets_the_wall_clock_back() {
        let now = Time::from_secs(1);
        let truth = WallClock::default().read(now).as_millis();
        assert_eq!(
            WallClock { ahead_ms: -500 }.read(now).as_millis(),
            truth - 500
        );
    }
}
