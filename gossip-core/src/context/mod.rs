//! The state that all components of a node share, and their recorded effects.
//!
//! A component owns its state and modifies no other's. It receives its input and a `&mut Context`,
//! which holds:
//!
//! - **shared state**: the configuration, this node's identity, the time, the member table and the
//!   recent changes;
//! - **services**: the clock, the random number generator and the metrics;
//! - **effects**: messages to send, events to emit, deadlines, and derived state that is stale.
//!
//! A component returns what other components need to know, and records all other effects here. The
//! node applies them in order at the end of the input.
//!
//! # Invariants
//!
//! - Time never runs backwards.
//! - This node is in its own table, with a log of its current generation.
//! - Between inputs, no message or event is queued here, and only the verdicts may be stale.

mod outgoing;
pub(crate) mod paths;
mod peer_clocks;
pub(crate) mod recent_changes;
mod skew;
#[cfg(test)]
pub(crate) mod testing;
mod timers;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::Rng;

use crate::config::{Config, Dissemination};
use crate::event::{ClockDeviation, Event};
use crate::hlc::Clock;
use crate::identity::{Generation, Name, NodeId};
use crate::membership::{MemberState, Record, Table};
use crate::metrics::Metrics;
use crate::rng::jitter;
use crate::state::attribute::Declared;
use crate::state::log::Log;
use crate::time::{Instant, UnixTime};
use crate::wire::frame::MAX_FRAME_OVERHEAD_BYTES;
use crate::wire::message::{MAX_DELTA_HEADER_BYTES, Sender};
#[cfg(feature = "queries")]
pub(crate) use outgoing::QueryOutgoing;
pub(crate) use outgoing::{Answer, News, Outgoing, Planned, Receiver};
#[cfg(feature = "map")]
pub(crate) use outgoing::{MapOutgoing, SharedRun};
pub(crate) use paths::Lengths;
use paths::{Found, Paths};
use peer_clocks::{OwnClock, PeerClocks};
use recent_changes::RecentChanges;
use skew::SkewReports;
pub(crate) use timers::{Timer, Timers};

/// The maximum bytes of a single-entry datagram besides the entry's key and value.
const ENTRY_OVERHEAD_BYTES: usize =
    MAX_FRAME_OVERHEAD_BYTES + MAX_MESSAGE_HEADER_BYTES + MAX_DELTA_HEADER_BYTES + 40;

/// The maximum bytes of the sender and the message header.
pub(crate) const MAX_MESSAGE_HEADER_BYTES: usize = 16 + 40;

/// Local writes within this time share datagrams.
const WRITE_BATCH_DELAY: Duration = Duration::from_millis(2);

/// The message capacity kept between inputs: more than a round or a heartbeat needs.
const RETAINED_MESSAGE_CAPACITY: usize = 24;

/// The event capacity kept between inputs. An idle node emits none.
const RETAINED_EVENT_CAPACITY: usize = 4;

/// The state and effects that all components share. See the [module](self).
// A node is evicted from the caches between inputs, and each extra page that it reads costs as much
// as processing a heartbeat. So what an idle node reads is inline, and the rest is boxed.
#[derive(Debug)]
pub(crate) struct Context {
    /// The validated configuration.
    pub(crate) config: Config,
    /// This node's id.
    pub(crate) own: NodeId,
    /// The generation of this node's log.
    pub(crate) generation: Generation,
    /// The generation with which this process started. Raising the generation does not change it.
    pub(crate) incarnation_start: Generation,
    /// The address in this node's log.
    pub(crate) address: SocketAddr,
    /// The latest time of any input.
    pub(crate) now: Instant,
    /// The wall clock and hybrid logical clock.
    pub(crate) clock: Clock,
    /// The source of all randomness except secrets.
    pub(crate) rng: ChaCha8Rng,
    /// All members, this node included, and their logs.
    pub(crate) table: Table,
    /// The members whose logs changed recently.
    pub(crate) recent_changes: RecentChanges,
    /// The pending deadlines.
    pub(crate) timers: Timers,
    /// What must be recomputed at the end of this input.
    pub(crate) stale: Stale,
    /// The node's counters.
    pub(crate) metrics: Metrics,
    /// Path MTU discovery.
    pub(crate) paths: Paths,
    /// The rate limiter for clock skew events.
    skew: Box<SkewReports>,
    /// Samples of peers' clocks.
    peer_clocks: PeerClocks,
    /// When `TableFull` was last emitted.
    told_full: Option<Instant>,
    /// When `Refused` was last emitted.
    told_refused: Option<Instant>,
    /// When `VersionMismatch` was last emitted.
    told_version: Option<Instant>,
    /// Messages to send.
    messages: Vec<Outgoing>,
    /// Events to emit.
    events: Vec<Event>,
}

/// The derived state that must be recomputed at the end of an input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stale {
    /// This node's generation, because peers know a greater one.
    pub(crate) generation: bool,
    /// The ring neighbours of this node.
    pub(crate) neighbours: bool,
    /// The observation timer. Messages other than heartbeats postpone a deadline without setting
    /// this, so the timer may fire once spuriously.
    pub(crate) deadlines: bool,
    /// The verdicts.
    pub(crate) verdicts: bool,
    /// The votes that this node publishes.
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

/// The arguments of a new [`Context`].
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) config: Config,
    pub(crate) own: NodeId,
    pub(crate) generation: Generation,
    pub(crate) address: SocketAddr,
    pub(crate) now: Instant,
    pub(crate) clock: Clock,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) table: Table,
}

impl Context {
    /// Creates the context of a starting node, with no effects or deadlines.
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts {
            config,
            own,
            generation,
            address,
            now,
            clock,
            rng,
            table,
        } = parts;
        debug_assert_eq!(
            table.get(own).map(|own| own.log.generation()),
            Some(generation)
        );
        Self {
            config,
            own,
            generation,
            incarnation_start: generation,
            address,
            now,
            clock,
            rng,
            table,
            recent_changes: RecentChanges::default(),
            timers: Timers::default(),
            stale: Stale::default(),
            metrics: Metrics::default(),
            paths: Paths::default(),
            skew: Box::default(),
            peer_clocks: PeerClocks::default(),
            told_full: None,
            told_refused: None,
            told_version: None,
            messages: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Queues a message.
    pub(crate) fn send(&mut self, message: Outgoing) {
        self.messages.push(message);
    }

    /// Whether the admission list allows this id. This node is always allowed.
    pub(crate) fn admits(&self, id: NodeId) -> bool {
        id == self.own || self.config.admit.admits_id(id)
    }

    /// Queues a ping to a member. Its even token allows a reciprocal ping.
    pub(crate) fn ping(&mut self, to: NodeId) {
        let token = self.rng.next_u32() & !1;
        self.send(Outgoing::Ping { to, token });
    }

    /// Queues a reciprocal ping (F4a). Its odd token asks only for a `Pong`, so that two nodes
    /// cannot ping each other endlessly.
    pub(crate) fn ping_reciprocally(&mut self, to: NodeId) {
        let token = self.rng.next_u32() | 1;
        self.send(Outgoing::Ping { to, token });
    }

    /// Queues a `Pong` with token 0, which confirms to a member that its response was heard. It is
    /// no larger than that response and is not answered.
    pub(crate) fn confirm(&mut self, to: NodeId) {
        let to = Receiver::Member(to);
        self.send(Outgoing::Pong { to, token: 0 });
    }

    /// Cancels the pings to a member that were queued during this input.
    pub(crate) fn withdraw_pings(&mut self, to: NodeId) {
        let is_ping = |message: &Outgoing| matches!(message, Outgoing::Ping { to: asked, .. } if *asked == to);
        self.messages.retain(|message| !is_ping(message));
    }

    /// Queues a SYN to an address, unless it is this node's own.
    pub(crate) fn begin_exchange(&mut self, to: SocketAddr) {
        if to != self.address {
            self.begin_exchange_at(Receiver::Anybody(to));
        }
    }

    /// Queues a SYN to a member, if it has an address.
    pub(crate) fn begin_exchange_with(&mut self, id: NodeId) {
        if let Some(address) = self.table.get(id).and_then(Record::address)
            && address != self.address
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
    pub(crate) fn ask_all_seeds(&mut self) {
        for index in 0..self.config.seeds.len() {
            if let Some(seed) = self.config.seeds.get(index) {
                self.begin_exchange(*seed);
            }
        }
    }

    /// Queues a SYN to one seed, in rotation. Different nodes start at different seeds.
    pub(crate) fn ask_a_seed(&mut self, turn: usize) {
        let first = usize::try_from(self.own.prefix()).unwrap_or(0);
        let index = first.wrapping_add(turn);
        let index = index.checked_rem(self.config.seeds.len()).unwrap_or(0);
        if let Some(seed) = self.config.seeds.get(index) {
            self.begin_exchange(*seed);
        }
    }

    /// Resolves a receiver to its address and, if known, its id and generation.
    pub(crate) fn locate(&self, receiver: Receiver) -> Option<(SocketAddr, Option<Sender>)> {
        match receiver {
            Receiver::Anybody(address) => Some((address, None)),
            Receiver::Peer(address, life) => Some((address, Some(life))),
            #[cfg(feature = "encryption")]
            Receiver::Repeater(address, life) => Some((address, Some(life))),
            Receiver::Member(id) => {
                let record = self.table.get(id)?;
                let generation = record.log.generation();
                Some((record.address()?, Some(Sender { id, generation })))
            }
        }
    }

    /// A member's name as reported to the application.
    pub(crate) fn name_of(&self, id: NodeId) -> Name {
        let record = self.table.get(id);
        record.map_or_else(Name::placeholder, Record::display_name)
    }

    /// Emits `SuspicionCleared`.
    pub(crate) fn emit_cleared(&mut self, id: NodeId) {
        let name = self.name_of(id);
        self.tell(Event::SuspicionCleared { id, name });
    }

    /// Queues an event for the application.
    pub(crate) fn tell(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Counts and reports a member's stamp that was rejected as too far ahead.
    pub(crate) fn refuse_skew(&mut self, id: NodeId, address: Option<SocketAddr>, ahead: Duration) {
        count(&mut self.metrics.refused_skew);
        self.emit_skew(id, address, ClockDeviation::Ahead(ahead));
    }

    /// Emits [`Event::ClockSkew`], rate-limited per member.
    fn emit_skew(&mut self, id: NodeId, address: Option<SocketAddr>, by: ClockDeviation) {
        let quiet = self.intervals(60);
        if self.skew.take_due(self.now, id, quiet) {
            let known = self.table.get(id).and_then(Record::address);
            let address = known.or(address);
            self.tell(Event::ClockSkew { id, address, by });
        }
    }

    /// Records a sample of a peer's wall clock. Reports the peer if it is skewed while the local
    /// clock agrees with the majority (C5).
    pub(crate) fn note_peer_clock(&mut self, peer: NodeId, wall: UnixTime) {
        // A member that is not live cannot replace a skewed sample, so drop it.
        let condition = |id| self.table.condition(id);
        let is_gone = |id| condition(id).is_some_and(|condition| condition != MemberState::Live);
        if !self.table.are_all_live() {
            self.peer_clocks.forget(is_gone);
        }
        self.peer_clocks.note(self.now, peer, wall);
        self.review_own_clock();
        let (own, told) = (self.clock.wall(self.now), wall);
        let by = Duration::from_millis(told.as_millis().abs_diff(own.as_millis()));
        if by > self.config.max_clock_skew && self.clock_agrees(&[]) {
            let by = match told > own {
                true => ClockDeviation::Ahead(by),
                false => ClockDeviation::Behind(by),
            };
            self.emit_skew(peer, None, by);
        }
    }

    /// Sets the local wall clock.
    pub(crate) fn set_clock(&mut self, wall: UnixTime) {
        let (now, known) = (self.now, self.clock.wall(self.now));
        self.clock.set(now, wall);
        self.peer_clocks.note_step(now, self.own, known, wall);
        self.review_own_clock();
    }

    /// Emits an event if the local clock has started or stopped deviating from those of peers.
    fn review_own_clock(&mut self) {
        let (now, max_skew) = (self.now, self.config.max_clock_skew);
        let wall = self.clock.wall(now);
        let peers = self.peers_met();
        match self.peer_clocks.review(now, wall, peers, max_skew) {
            Some(OwnClock::Deviates(by)) => self.tell(Event::OwnClockDeviates { by }),
            Some(OwnClock::IsRight) => self.tell(Event::OwnClockAgrees),
            None => {}
        }
    }

    /// The current time by the median of the peers' clocks, as far as they are known.
    pub(crate) fn common_time(&self) -> UnixTime {
        let wall = self.clock.wall(self.now).as_millis();
        UnixTime::from_millis(wall.saturating_add_signed(self.clock_ahead().saturating_neg()))
    }

    /// The time by which reads decide expiry: the local wall clock, or the median of the peers'
    /// clocks if that is earlier.
    #[cfg(feature = "map")]
    pub(crate) fn expiry_time(&self) -> UnixTime {
        self.clock.wall(self.now).min(self.common_time())
    }

    /// Whether this node has a recent reading of a peer's clock.
    pub(crate) fn knows_peer_clock(&self) -> bool {
        self.peer_clocks
            .is_any_known(self.now, self.clock.wall(self.now))
    }

    /// The earliest and latest current time among the local clock and the known clocks of peers.
    pub(crate) fn range_of_clocks(&self) -> [UnixTime; 2] {
        let wall = self.clock.wall(self.now);
        self.peer_clocks.range(self.now, wall)
    }

    /// How far the local wall clock is ahead of the peers' median, in milliseconds.
    pub(crate) fn clock_ahead(&self) -> i64 {
        let (now, peers) = (self.now, self.peers_met());
        self.peer_clocks.ahead(now, self.clock.wall(now), peers)
    }

    /// Whether the local wall clock agrees with most peers. `silent` members are excluded and their
    /// samples dropped, since they cannot report that their clocks were corrected.
    pub(crate) fn clock_agrees(&mut self, silent: &[NodeId]) -> bool {
        self.peer_clocks.forget(|id| silent.contains(&id));
        let (now, max_skew) = (self.now, self.config.max_clock_skew);
        let peers = self.peers_met().saturating_sub(silent.len());
        self.peer_clocks
            .agree(now, self.clock.wall(now), peers, max_skew)
    }

    /// How far ahead the next stamp would be, if peers would reject it (C3).
    #[cfg(feature = "map")]
    pub(crate) fn stamp_is_refused(&self) -> Option<Duration> {
        let (now, peers) = (self.now, self.peers_met());
        let next = self.clock.next(now).time();
        let ahead = self.peer_clocks.ahead(now, next, peers);
        let is_refused = peer_clocks::is_refused(ahead, self.config.max_clock_skew);
        is_refused.then(|| Duration::from_millis(ahead.unsigned_abs()))
    }

    /// The number of live members that this node contacts in rounds: those of its datacenter and,
    /// for a bridge, the remote bridges.
    fn peers_met(&self) -> usize {
        let datacenters = self.table.datacenters();
        let bridges = datacenters.bridges().live();
        let home = self.table.live_in_datacenter(self.own).saturating_sub(1);
        let abroad = if datacenters.len() > 1 && self.table.is_bridge(self.own) {
            let own = datacenters.bridges_of(self.table.datacenter_of(self.own));
            bridges.len().saturating_sub(own.len())
        } else {
            0
        };
        home.saturating_add(abroad)
    }

    /// Emits [`Event::TableFull`] for a rejected live member, rate-limited.
    pub(crate) fn emit_table_full(&mut self, id: NodeId, name: Name) {
        if self.may_emit_again(self.told_full) {
            self.told_full = Some(self.now);
            self.tell(Event::TableFull { id, name });
        }
    }

    /// Emits [`Event::Refused`] for a member that has no capacity for this node, rate-limited.
    pub(crate) fn emit_refused(&mut self, id: NodeId, address: SocketAddr) {
        if self.may_emit_again(self.told_refused) {
            self.told_refused = Some(self.now);
            self.tell(Event::Refused { id, address });
        }
    }

    /// Emits [`Event::VersionMismatch`] for a node with another protocol version, rate-limited.
    pub(crate) fn emit_version_mismatch(&mut self, address: SocketAddr, version: u8) {
        if self.may_emit_again(self.told_version) {
            self.told_version = Some(self.now);
            self.tell(Event::VersionMismatch { address, version });
        }
    }

    /// Whether an event last emitted at `told` may be emitted again. The limit is once per 60
    /// intervals.
    fn may_emit_again(&self, told: Option<Instant>) -> bool {
        told.is_none_or(|at| self.now.saturating_since(at) >= self.intervals(60))
    }

    /// Drains the queued messages, in order.
    pub(crate) fn drain_messages(&mut self) -> impl Iterator<Item = Outgoing> + '_ {
        self.messages.drain(..)
    }

    /// Drains the queued events, in order.
    pub(crate) fn drain_events(&mut self) -> impl Iterator<Item = Event> + '_ {
        self.events.drain(..)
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
        self.table.trim();
    }

    /// Appends an entry to this node's log and schedules a batched push.
    pub(crate) fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        let (generation, frontier) = self.known(self.own);
        debug_assert_eq!(generation, self.generation);
        let age = self.age();
        self.table
            .change_log(self.own, |log| log.write(age, key, value));
        debug_assert!(self.known(self.own) > (generation, frontier));
        self.recent_changes.note(self.own, self.now);
        self.flush_soon();
    }

    /// The log of this node.
    pub(crate) fn own_log(&self) -> Option<&Log> {
        let own = self.table.get(self.own);
        debug_assert!(own.is_some(), "a node is in its own table");
        own.map(|own| &own.log)
    }

    /// Schedules a push of this node's writes within `WRITE_BATCH_DELAY`.
    pub(crate) fn flush_soon(&mut self) {
        let at = self.now.saturating_add(WRITE_BATCH_DELAY);
        self.timers.advance(Timer::Flush, at);
    }

    /// The known generation and frontier of a member's log. Both are zero for an unknown member.
    pub(crate) fn known(&self, id: NodeId) -> (Generation, u64) {
        let record = self.table.get(id);
        record.map_or((Generation::ZERO, 0), |record| record.log.known())
    }

    /// Milliseconds since this node's generation began, by the wall clock.
    pub(crate) fn age(&self) -> u64 {
        self.age_of(self.generation)
    }

    /// Milliseconds since a generation began, by this node's wall clock; 0 if that runs behind.
    pub(crate) fn age_of(&self, generation: Generation) -> u64 {
        let began = generation.stamp().time().as_millis();
        self.clock.wall(self.now).as_millis().saturating_sub(began)
    }

    /// This node's identity in a datagram.
    pub(crate) const fn sender(&self) -> Sender {
        Sender {
            id: self.own,
            generation: self.generation,
        }
    }

    /// Whether changes are pushed at once.
    pub(crate) fn is_eager(&self) -> bool {
        self.config.dissemination == Dissemination::Eager
    }

    /// Whether a large cluster is churning (P8g), as in a mass join or a healing partition. Every
    /// datagram per change then matters.
    pub(crate) fn churns(&self) -> bool {
        self.table.is_large() && self.changes_much()
    }

    /// Whether the changes of the last interval fill the list of recent changes.
    pub(crate) fn changes_much(&self) -> bool {
        let changes = self.recent_changes.since(self.now, self.config.interval);
        changes.count() >= recent_changes::CAPACITY
    }

    /// The members whose logs changed within `intervals`, most recent first.
    pub(crate) fn changed_within(&self, intervals: u32) -> impl Iterator<Item = NodeId> + '_ {
        self.recent_changes
            .since(self.now, self.intervals(intervals))
    }

    /// Whether this node is still joining.
    pub(crate) fn joins(&self) -> bool {
        let own = self.table.get(self.own);
        own.is_some_and(|own| own.declared() == Declared::Joining)
    }

    /// Whether a member has come up again within the last interval.
    pub(crate) fn has_just_come_up(&self, member: &Record) -> bool {
        member.flaps > 0
            && member.condition == MemberState::Live
            && self.now.saturating_since(member.since) < self.config.interval
    }

    /// A multiple of the interval.
    pub(crate) fn intervals(&self, n: u32) -> Duration {
        self.config.interval.saturating_mul(n)
    }

    /// The time `n` intervals from now.
    pub(crate) fn in_intervals(&self, n: u32) -> Instant {
        self.now.saturating_add(self.intervals(n))
    }

    /// The time `n` intervals ago.
    pub(crate) fn intervals_ago(&self, n: u32) -> Instant {
        self.now.saturating_sub(self.intervals(n))
    }

    /// The first moment after now.
    pub(crate) fn at_once(&self) -> Instant {
        self.now.saturating_add(Duration::from_nanos(1))
    }

    /// The end of the next interval, with jitter so that nodes do not synchronise.
    pub(crate) fn next_interval(&mut self) -> Instant {
        let interval = jitter(&mut self.rng, self.config.interval, 100);
        self.now.saturating_add(interval)
    }

    /// The largest datagram, in bytes.
    pub(crate) fn max_datagram(&self) -> usize {
        usize::from(self.config.max_datagram)
    }

    /// The length up to which datagrams are filled.
    pub(crate) fn fill(&self) -> usize {
        Lengths::of(&self.config).fill
    }

    /// The length up to which datagrams to this address are filled.
    pub(crate) fn fill_to(&self, to: SocketAddr) -> usize {
        self.lengths(to).fill
    }

    /// The datagram size limits for this address.
    pub(crate) fn lengths(&self, to: SocketAddr) -> Lengths {
        self.paths.lengths(to, Lengths::of(&self.config))
    }

    /// The maximum combined size of an entry's key and value, so that it fits in a datagram.
    pub(crate) fn entry_limit(&self) -> usize {
        debug_assert!(self.max_datagram() > ENTRY_OVERHEAD_BYTES);
        self.max_datagram().saturating_sub(ENTRY_OVERHEAD_BYTES)
    }

    /// The maximum combined size of entries that share a regular datagram.
    pub(crate) fn entries_limit(&self) -> usize {
        debug_assert!(self.fill() > ENTRY_OVERHEAD_BYTES);
        self.fill().saturating_sub(ENTRY_OVERHEAD_BYTES)
    }

    /// Runs path MTU discovery, once per interval. `enough` is the number of unanswered pings that
    /// establishes silence.
    pub(crate) fn search_paths(&mut self, enough: Option<u32>) {
        let (now, interval, most) = (self.now, self.config.interval, self.max_datagram());
        let (found, probes) = self
            .paths
            .on_round(now, interval, most, enough, &mut self.rng);
        for probe in probes.into_iter().flatten() {
            self.send(Outgoing::PathProbe(probe));
        }
        match found {
            Some(Found {
                address,
                limit: Some(longest),
            }) => self.tell(Event::PathNarrowed { address, longest }),
            Some(Found {
                address,
                limit: None,
            }) => self.tell(Event::PathWidened { address }),
            None => {}
        }
    }
}

/// Adds one to a counter.
pub(crate) fn count(counter: &mut u64) {
    *counter = counter.saturating_add(1);
}

/// Adds `n` to a counter.
pub(crate) fn add(counter: &mut u64, n: usize) {
    let n = u64::try_from(n).unwrap_or(u64::MAX);
    *counter = counter.saturating_add(n);
}
