//! The effects of an input: what components want sent, emitted, scheduled or recomputed.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use super::env::Env;
use super::members::Members;
use super::outgoing::{Outgoing, Receiver};
use super::skew::SkewReports;
use super::timers::{Timer, Timers};
use crate::api::event::{ClockDeviation, Event};
use crate::api::metrics::Metrics;
use crate::base::capability::Capability;
use crate::base::hlc::HybridClock;
use crate::base::identity::{Name, NodeId};
use crate::base::logging::Logger;
use crate::base::rng::jitter;
use crate::base::throttle::Throttle;
use crate::base::time::Instant;
use crate::model::membership::{MemberState, Record};

/// Local writes within this time share datagrams.
const WRITE_BATCH_DELAY: Duration = Duration::from_millis(2);

/// The message capacity kept between inputs: more than a round or a heartbeat needs.
const RETAINED_MESSAGE_CAPACITY: usize = 24;

/// The event capacity kept between inputs. An idle node emits none.
const RETAINED_EVENT_CAPACITY: usize = 4;

/// The length of the [`report_period`].
const REPORT_PERIOD_INTERVALS: u32 = 60;

/// The effects that components record, and the sources of random numbers and timestamps. The node
/// applies the effects in order at the end of each input.
///
/// Invariant: between inputs, no message or event is queued here, and only `stale.verdicts` may be
/// set.
// A node is evicted from the caches between inputs, and each extra page that it reads costs as much
// as processing a heartbeat. So what an idle node reads is inline, and the rest is boxed.
#[derive(Debug)]
pub(crate) struct Effects {
    /// The source of all randomness except secrets.
    pub(crate) rng: ChaCha8Rng,
    /// The source of timestamps.
    pub(crate) hlc: HybridClock,
    /// The pending deadlines.
    pub(crate) timers: Timers,
    /// What must be recomputed at the end of this input.
    pub(crate) stale: Stale,
    pub(crate) metrics: Metrics,
    pub(crate) logger: Logger,
    /// Whether this node has used the broadcast channel, or has seen a member use it.
    pub(crate) is_channel_in_use: bool,
    /// The rate limiter for clock skew events.
    skew: Box<SkewReports>,
    /// The rate limiter for `TableFull`.
    table_full: Throttle,
    /// The rate limiter for `Refused`.
    refused: Throttle,
    /// The rate limiter for `VersionMismatch`.
    version_mismatch: Throttle,
    /// The rate limiter for `MemberOutdated`.
    outdated: Throttle,
    messages: Vec<Outgoing>,
    events: Vec<Event>,
}

/// The derived state that must be recomputed at the end of an input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stale {
    /// This node's generation must be raised, because peers know a greater one.
    pub(crate) generation: bool,
    /// The ring neighbours of this node.
    pub(crate) neighbours: bool,
    /// The timer for checking on silent neighbours. Messages other than heartbeats postpone a
    /// deadline without setting this, so the timer may fire once spuriously.
    pub(crate) deadlines: bool,
    /// The decisions, from failure votes, on which members are down.
    pub(crate) verdicts: bool,
    /// The failure votes that this node publishes.
    pub(crate) own_votes: bool,
}

impl Stale {
    /// Marks everything stale that depends on the liveness of members.
    pub(crate) const fn all_of_liveness(&mut self) {
        self.neighbours = true;
        self.deadlines = true;
        self.verdicts = true;
        self.own_votes = true;
    }
}

impl Effects {
    /// Creates an empty set of effects, with no deadlines.
    pub(crate) fn new(rng: ChaCha8Rng, hlc: HybridClock) -> Self {
        Self {
            rng,
            hlc,
            timers: Timers::default(),
            stale: Stale::default(),
            metrics: Metrics::default(),
            logger: Logger::default(),
            is_channel_in_use: false,
            skew: Box::default(),
            table_full: Throttle::default(),
            refused: Throttle::default(),
            version_mismatch: Throttle::default(),
            outdated: Throttle::default(),
            messages: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Appends an entry to this node's log and schedules a batched push.
    pub(crate) fn publish(
        &mut self,
        env: &Env,
        members: &mut Members,
        key: &[u8],
        value: Option<&[u8]>,
    ) {
        members.append_to_own_log(env, key, value);
        self.flush_soon(env);
    }

    /// Schedules a push of this node's writes within [`WRITE_BATCH_DELAY`].
    pub(crate) fn flush_soon(&mut self, env: &Env) {
        let at = env.now + WRITE_BATCH_DELAY;
        self.timers.advance(Timer::Flush, at);
    }

    /// The end of the next interval, with jitter so that nodes do not synchronise.
    pub(crate) fn next_interval(&mut self, env: &Env) -> Instant {
        let interval = jitter(&mut self.rng, env.config.interval, 100);
        env.now + interval
    }

    /// Shrinks the lists after a large input, keeping enough capacity that a typical input does not
    /// allocate.
    pub(crate) fn release_lists(&mut self) {
        debug_assert!(self.messages.is_empty() && self.events.is_empty());
        self.messages.shrink_to(RETAINED_MESSAGE_CAPACITY);
        self.events.shrink_to(RETAINED_EVENT_CAPACITY);
    }

    /// Releases spare capacity, except for `messages` messages.
    pub(crate) fn trim(&mut self, messages: usize) {
        self.messages.shrink_to(messages);
        self.events.shrink_to(0);
    }
}

/// Messages.
impl Effects {
    /// Queues a message.
    pub(crate) fn send(&mut self, message: Outgoing) {
        self.messages.push(message);
    }

    /// Queues a ping to a member. Its even token tells it apart from those of `ping_reciprocally`.
    pub(crate) fn ping(&mut self, to: NodeId) {
        self.ping_with_token(to);
    }

    /// As [`Effects::ping`], and returns the token that the pong will echo.
    pub(crate) fn ping_with_token(&mut self, to: NodeId) -> u32 {
        let token = self.rng.next_u32() & !1;
        self.send(Outgoing::Ping { to, token });
        token
    }

    /// Queues a ping that tests whether a member hears this node (rule F4a). Its odd token asks
    /// only for a `Pong`, so that two nodes cannot ping each other endlessly.
    pub(crate) fn ping_reciprocally(&mut self, to: NodeId) {
        let token = self.rng.next_u32() | 1;
        self.send(Outgoing::Ping { to, token });
    }

    /// Queues a `Pong` with token 0, which confirms to a member that its response was heard. It is
    /// no larger than that response and is not answered.
    pub(crate) fn confirm_pong(&mut self, to: NodeId) {
        let to = Receiver::Member(to);
        self.send(Outgoing::Pong { to, token: 0 });
    }

    /// Cancels the pings to a member that were queued during this input.
    pub(crate) fn withdraw_pings(&mut self, member: NodeId) {
        self.messages
            .retain(|message| !matches!(message, Outgoing::Ping { to, .. } if *to == member));
    }

    /// Queues a SYN to an address, unless it is this node's own.
    pub(crate) fn begin_exchange(&mut self, env: &Env, to: SocketAddr) {
        if to != env.address {
            self.begin_exchange_at(Receiver::Address(to));
        }
    }

    /// Queues a SYN to a member, if it has an address.
    pub(crate) fn begin_exchange_with(&mut self, env: &Env, members: &Members, id: NodeId) {
        if let Some(address) = members.table.get(id).and_then(Record::address)
            && address != env.address
        {
            self.begin_exchange_at(Receiver::Member(id));
        }
    }

    /// Queues a SYN. The receiver must not be this node.
    pub(crate) fn begin_exchange_at(&mut self, to: Receiver) {
        count(&mut self.metrics.exchanges);
        self.send(Outgoing::Syn { to });
    }

    /// Queues a SYN to each seed.
    pub(crate) fn contact_all_seeds(&mut self, env: &Env) {
        for seed in &env.config.seeds {
            self.begin_exchange(env, *seed);
        }
    }

    /// Queues a SYN to one seed, in rotation. Different nodes start at different seeds.
    pub(crate) fn contact_seed(&mut self, env: &Env, turn: usize) {
        let first = usize::try_from(env.own_id.prefix()).unwrap_or(0);
        let index = first.wrapping_add(turn);
        let index = index.checked_rem(env.config.seeds.len()).unwrap_or(0);
        if let Some(seed) = env.config.seeds.get(index) {
            self.begin_exchange(env, *seed);
        }
    }

    /// Drains the queued messages, in order.
    pub(crate) fn drain_messages(&mut self) -> impl Iterator<Item = Outgoing> + '_ {
        self.messages.drain(..)
    }
}

/// Events.
impl Effects {
    /// Queues an event for the application.
    pub(crate) fn emit(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Emits `SuspicionCleared`.
    pub(crate) fn emit_cleared(&mut self, members: &Members, id: NodeId) {
        let name = members.name_of(id);
        self.emit(Event::SuspicionCleared { id, name });
    }

    /// Counts and reports a member's timestamp that was rejected as too far in the future.
    pub(crate) fn reject_stamp(
        &mut self,
        env: &Env,
        members: &Members,
        id: NodeId,
        address: Option<SocketAddr>,
        ahead: Duration,
    ) {
        count(&mut self.metrics.refused_skew);
        self.emit_skew(env, members, id, address, ClockDeviation::Ahead(ahead));
    }

    /// Emits [`Event::ClockSkew`], rate-limited per member.
    pub(crate) fn emit_skew(
        &mut self,
        env: &Env,
        members: &Members,
        id: NodeId,
        address: Option<SocketAddr>,
        by: ClockDeviation,
    ) {
        if self.skew.take_due(env.now, id, report_period(env)) {
            let known = members.table.get(id).and_then(Record::address);
            let address = known.or(address);
            self.emit(Event::ClockSkew { id, address, by });
        }
    }

    /// Emits [`Event::TableFull`] for a rejected live member, rate-limited.
    pub(crate) fn emit_table_full(&mut self, env: &Env, id: NodeId, name: Name) {
        if self.table_full.admit(env.now, report_period(env)) {
            self.emit(Event::TableFull { id, name });
        }
    }

    /// Emits [`Event::Refused`] for a member that has no capacity for this node, rate-limited.
    pub(crate) fn emit_refused(&mut self, env: &Env, id: NodeId, address: SocketAddr) {
        if self.refused.admit(env.now, report_period(env)) {
            self.emit(Event::Refused { id, address });
        }
    }

    /// Emits [`Event::VersionMismatch`] for a node with another protocol version, rate-limited.
    pub(crate) fn emit_version_mismatch(&mut self, env: &Env, address: SocketAddr, version: u8) {
        if self.version_mismatch.admit(env.now, report_period(env)) {
            self.emit(Event::VersionMismatch { address, version });
        }
    }

    /// Emits [`Event::MemberOutdated`] if the broadcast channel is in use and a live member lacks
    /// it (rule U1b).
    pub(crate) fn emit_missing_channel(&mut self, env: &Env, members: &Members) {
        let capability = Capability::BroadcastChannel;
        if !self.is_channel_in_use || !members.table.any_lacks(capability) {
            return;
        }
        let mut lacking = members.table.lacking(capability);
        if let Some(record) =
            lacking.find(|it| it.state() == MemberState::Live && it.id() != env.own_id)
        {
            self.emit_outdated(env, record, capability);
        }
    }

    /// Emits [`Event::MemberOutdated`], rate-limited.
    pub(crate) fn emit_outdated(&mut self, env: &Env, record: &Record, capability: Capability) {
        if self.outdated.admit(env.now, report_period(env)) {
            self.emit(Event::MemberOutdated {
                id: record.id(),
                name: record.display_name(),
                capability,
            });
        }
    }

    /// Logs the queued events.
    #[cfg(feature = "tracing")]
    pub(crate) fn log_events(&mut self, env: &Env) {
        for event in &self.events {
            super::log_records::log_event(env, &mut self.logger, event);
        }
    }

    /// Drains the queued events, in order.
    pub(crate) fn drain_events(&mut self) -> impl Iterator<Item = Event> + '_ {
        self.events.drain(..)
    }
}

/// The minimum time between two events of a rate-limited kind.
fn report_period(env: &Env) -> Duration {
    env.intervals(REPORT_PERIOD_INTERVALS)
}

/// Adds one to a counter.
#[cfg_attr(target_os = "none", inline(never))]
pub fn count(counter: &mut u64) {
    *counter = counter.saturating_add(1);
}

/// Adds `n` to a counter.
#[cfg_attr(target_os = "none", inline(never))]
pub fn add(counter: &mut u64, n: usize) {
    let n = u64::try_from(n).unwrap_or(u64::MAX);
    *counter = counter.saturating_add(n);
}
