//! The node itself: its components, its construction and its timers.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use siphasher::sip::SipHasher13;

#[cfg(feature = "encryption")]
use super::addressees::Keys;
use super::events::Events;
#[cfg(feature = "messages")]
use super::events::Pass;
use super::outbox::Outbox;
use super::outdated::Outdated;
#[cfg(feature = "std")]
use super::rejection_log::Rejections;
#[cfg(feature = "store")]
use super::stored::Stored;
use crate::api::command::CommandError;
use crate::api::config::{Config, ConfigError, Setting, SettingsDigest};
#[cfg(feature = "unstable-hosting")]
use crate::api::event::Event;
use crate::base::capability::Capability;
use crate::base::hlc::{HybridClock, WallClock};
use crate::base::identity::{Generation, Identity};
use crate::base::key_value::{Key, Value};
use crate::base::logging::{Logger, log, log_limited};
use crate::base::rng::duration_below;
use crate::base::time::{Instant, UnixTime};
use crate::context::{Effects, Env, Members, Timer, add, count};
use crate::model::member_log::attribute::{
    ADDRESS, BRIDGE, CAPABILITIES, DATACENTER, Declared, MEMBERSHIP_SETTINGS, NAME, SETTINGS,
    STATUS, encode_address, encode_settings,
};
use crate::model::member_log::log::Log;
use crate::model::member_log::table_hash::HashKey;
use crate::model::membership::Table;
use crate::protocol::anti_entropy::AntiEntropy;
use crate::protocol::anti_entropy::absent_seeds::AbsentSeeds;
#[cfg(feature = "broadcast-channel")]
use crate::protocol::broadcast::Channel;
use crate::protocol::clock_skew::ClockSkew;
#[cfg(feature = "coordinates")]
use crate::protocol::coordinates::Coordinates;
#[cfg(feature = "messages")]
use crate::protocol::direct::Direct;
use crate::protocol::dissemination::Push;
use crate::protocol::failure::Failure;
#[cfg(feature = "map")]
use crate::protocol::flow::{Acknowledgements, Flows};
use crate::protocol::local::readiness::JOIN_IDLE_INTERVALS;
use crate::protocol::local::{Local, attributes, settings};
#[cfg(feature = "map")]
use crate::protocol::path_mtu::LargePaths;
use crate::protocol::path_mtu::PathMtu;
#[cfg(feature = "queries")]
use crate::protocol::query::Queries;
use crate::protocol::removal::Removal;
#[cfg(feature = "map")]
use crate::protocol::shared_map::SharedMap;
use crate::protocol::trust::Trust;
#[cfg(feature = "encryption")]
use crate::wire::encryption::Keyring;
use crate::wire::frame::ClusterTag;
use crate::wire::framing::Framing;

/// One node of a cluster, as a sans-IO state machine.
///
/// Inputs are named `handle_*` and outputs `poll_*`. Every write, message and query is a
/// [`Command`](crate::Command).
///
/// | Task | Start with |
/// |---|---|
/// | [Inputs and outputs](#inputs-and-outputs) | [`new`](Self::new), and the list below |
/// | [Joining and leaving](#joining-and-leaving) | [`readiness`](Self::readiness) |
/// | [Members](#members) | [`members`](Self::members) |
/// | [The shared map](#the-shared-map) | `get`, `entries` (feature `map`) |
/// | [Persistence](#persistence) | `restore` (feature `store`) |
/// | [Monitoring](#monitoring) | [`metrics`](Self::metrics) |
///
/// No input or output does work that grows with the shared map. Long operations, such as merging a
/// large delta, run in steps: [`Node::poll_timeout`] asks for each of them.
///
/// No method blocks, reads a clock or panics on any input. Time never runs backwards: an earlier
/// `now` counts as the latest one seen. The same seed and inputs produce the same outputs.
///
/// # Driving a node
///
/// A custom loop must do all of the following. Steps 3 to 8 repeat.
///
/// 1. **Create** the node with [`new`](Self::new). Give it a [name](Identity::new) that no other
///    live node has, and 32 fresh random bytes at every start. With encryption, they must come from
///    a cryptographic generator. Measure every [`Instant`] from one origin, and read the first one
///    together with a wall clock that is right within [`max_clock_skew`](Config::max_clock_skew).
/// 2. **Size the buffers:** [`max_datagram`](Self::max_datagram) bytes for sending, and one more
///    for receiving, so that oversized datagrams are detected.
/// 3. **Send** what [`poll_transmit`](Self::poll_transmit) returns, until `None`. Treat a failed
///    send as a lost datagram. You may keep a datagram while the whole link is busy, but one
///    unreachable neighbour must not block datagrams to the others. The node keeps contacting dead
///    hosts, so if your stack queues in order until ARP resolves, as smoltcp does, discard what it
///    cannot send.
/// 4. **Deliver events** from [`poll_event`](Self::poll_event), and never wait for their consumer.
///    The node bounds those that you leave, and reports an overflow as
///    [`Lagged`](crate::Event::Lagged) or [`MapLagged`](crate::Event::MapLagged).
/// 5. **Sleep** until a datagram, a command or the deadline from
///    [`poll_timeout`](Self::poll_timeout). Read the deadline after steps 3 and 4.
/// 6. **Pass the input** to [`handle_datagram`](Self::handle_datagram) or
///    [`handle_command`](Self::handle_command). After any input, do steps 3 and 4 before you sleep.
/// 7. **Update the wall clock** with [`SetWallClock`](crate::Command::SetWallClock) about once a
///    second. If the host may sleep, do so before every step 8, or an open query can be delivered
///    twice. A node that is leaving may refuse it, which is harmless.
/// 8. **Run the timers** with [`handle_timeout`](Self::handle_timeout), also under a flood of
///    datagrams. Early and extra calls are harmless. A late turn costs about as much as the same
///    network delay, so a loop with a fixed rate works from ten turns a second upwards.
/// 9. **To stop,** pass [`Leave`](crate::Command::Leave), and keep the loop running until
///    `poll_timeout` returns `None`. It also does so after an
///    [`IdentityConflict`](crate::Event::IdentityConflict).
///
/// The adapters also do these, which your loop may need:
///
/// | For | Do |
/// |---|---|
/// | Seeds with names | Set [`Config::seeds_to_come`], resolve them periodically, and call [`handle_seeds`](Self::handle_seeds) |
/// | An address that changes | Pass [`SetAddress`](crate::Command::SetAddress) |
/// | [`Config::trust_refusals`], which is the default | Report closed ports to [`handle_refusal`](Self::handle_refusal), or a dead process is detected as late as a dead host |
/// | Persistence | Create the node with `restore`, and store each batch of `poll_store` atomically and in order |
/// | Compression | Set `Config::compression`, whose default means off in a custom loop |
/// | Large datagrams | Call `enable_large_datagrams` before the first step 3, size the buffers by `LARGE_DATAGRAM`, and use a socket that does not fragment |
///
/// ```
/// use std::time::{Duration, SystemTime};
/// use gossip_core::{Command, Config, Identity, Instant, Node, UnixTime};
///
/// # let random = [7; 32];
/// # let should_stop = || true;
/// let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
/// let origin = std::time::Instant::now();
/// let now = || Instant::from_origin(origin.elapsed());
/// let wall = || {
///     let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
///     UnixTime::from_millis(time.as_millis() as u64)
/// };
/// let mut config = Config::lan();
/// config.seeds = vec![]; // The addresses of other nodes, unless this is the first.
/// let identity = Identity::new("a", socket.local_addr()?)?;
/// let mut node = Node::new(config, identity, random, now(), wall())?;
/// let mut buffer = vec![0; node.max_datagram() + 1];
///
/// loop {
///     while let Some(datagram) = node.poll_transmit(now(), &mut buffer) {
///         let _ = socket.send_to(datagram.payload, datagram.to);
///     }
///     while let Some(event) = node.poll_event() {
///         println!("{event}");
///     }
///     let Some(deadline) = node.poll_timeout() else { break };
///     let wait = deadline.saturating_since(now()).max(Duration::from_millis(1));
///     socket.set_read_timeout(Some(wait))?;
///     if let Ok((length, from)) = socket.recv_from(&mut buffer) {
///         node.handle_datagram(now(), from, &buffer[..length]);
///     }
///     if should_stop() {
///         node.handle_command(now(), Command::Leave)?;
///     }
///     let _ = node.handle_command(now(), Command::SetWallClock { wall: wall() });
///     node.handle_timeout(now());
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Node {
    pub(super) env: Env,
    pub(super) members: Members,
    pub(super) effects: Effects,
    pub(super) clocks: ClockSkew,
    pub(super) path_mtu: PathMtu,
    /// `None` unless large datagrams are enabled.
    #[cfg(feature = "map")]
    pub(super) large_paths: Option<LargePaths>,
    pub(super) failure: Failure,
    pub(super) anti_entropy: AntiEntropy,
    pub(super) absent_seeds: AbsentSeeds,
    pub(super) push: Push,
    pub(super) removal: Removal,
    pub(super) local: Local,
    pub(super) outdated: Outdated,
    /// The number of times that confirmations were requested since a leave or a wait began.
    #[cfg(any(feature = "map", feature = "broadcast-channel"))]
    pub(super) confirm_attempts: u32,
    #[cfg(feature = "map")]
    pub(super) shared_map: Box<SharedMap>,
    #[cfg(feature = "map")]
    pub(super) flows: Flows,
    #[cfg(feature = "map")]
    pub(super) acks: Acknowledgements,
    #[cfg(feature = "queries")]
    pub(super) queries: Box<Queries>,
    #[cfg(feature = "messages")]
    pub(super) direct: Box<Direct>,
    #[cfg(feature = "broadcast-channel")]
    pub(super) channel: Box<Channel>,
    #[cfg(feature = "messages")]
    pub(super) pass: Pass,
    #[cfg(feature = "coordinates")]
    pub(super) coordinates: Option<Box<Coordinates>>,
    pub(super) trust: Box<Trust>,
    pub(super) framing: Framing,
    #[cfg(feature = "encryption")]
    pub(super) keys: Keys,
    pub(super) outbox: Outbox,
    /// Scratch space for the items of a compressed datagram.
    #[cfg(feature = "compression")]
    pub(super) decompressed: Vec<u8>,
    /// Whether the transport sends datagrams of equal length together.
    #[cfg(feature = "std")]
    pub(super) has_segmentation_offload: bool,
    pub(super) events: Events,
    /// New events, while an adapter routes them to several consumers.
    #[cfg(feature = "unstable-hosting")]
    pub(super) diverted: Option<Vec<Event>>,
    #[cfg(feature = "std")]
    pub(super) rejections: Rejections,
    #[cfg(feature = "store")]
    pub(super) stored: Option<Box<Stored>>,
}

/// # Inputs and outputs
///
/// [Driving a node](#driving-a-node) says when to call each.
impl Node {
    /// Creates a node and starts joining. Its first messages to the seeds are ready to be polled.
    ///
    /// `seed` must be unique for each node and each start; take it from the operating system's
    /// random number generator. The node's generation and timestamps are derived from `wall`.
    ///
    /// # Errors
    /// [`ConfigError`] names the first invalid field.
    pub fn new(
        config: Config,
        identity: Identity,
        seed: [u8; 32],
        now: Instant,
        wall: UnixTime,
    ) -> Result<Self, ConfigError> {
        Self::with_stored_attributes(config, identity, seed, now, wall, Vec::new())
    }

    /// As [`Node::new`], with the stored attributes that fit beside the configured ones.
    pub(super) fn with_stored_attributes(
        config: Config,
        identity: Identity,
        seed: [u8; 32],
        now: Instant,
        wall: UnixTime,
        stored: Vec<(Key, Value)>,
    ) -> Result<Self, ConfigError> {
        config.check()?;
        let mut rng = ChaCha8Rng::from_seed(seed);
        // Secrets use a separate stream, so that observable random numbers reveal nothing about
        // them.
        let mut secrets = ChaCha8Rng::from_seed(seed);
        secrets.set_stream(1);
        let secret = SipHasher13::new_with_keys(secrets.next_u64(), secrets.next_u64());
        let clock = WallClock::new(now, wall, config.max_clock_skew);
        let mut hlc = HybridClock::default();
        let own = identity.id();
        let [a, b, ..] = rng.next_u32().to_le_bytes();
        let generation = Generation::new(hlc.start(&clock, now, u16::from_le_bytes([a, b])));
        let mut table = empty_table(&config, &mut rng);
        table.ensure(own, now);
        let log = first_log(&config, &identity, generation);
        table.change_log(own, |held| *held = log);
        let mut env = Env {
            config,
            own_id: own,
            generation,
            incarnation_start: generation,
            address: identity.address(),
            started: now,
            now,
            #[cfg(any(
                feature = "map",
                feature = "queries",
                feature = "messages",
                feature = "broadcast-channel"
            ))]
            lateness: Default::default(),
            clock,
        };
        let (mut members, mut effects) = (Members::new(table), Effects::new(rng, hlc));
        effects.logger = Logger::new(identity.name().as_str());
        log!(debug, effects.logger, "join", "joining",
            id = %own, address = %env.address, seeds = ?env.config.seeds);
        // Failing before the node exists keeps its destructor out of firmware that never drops it.
        set_first_attributes(&mut env, &mut members, &mut effects)?;
        let config = &env.config;
        let mut node = Self {
            failure: Failure::new(config),
            anti_entropy: AntiEntropy::default(),
            absent_seeds: AbsentSeeds::default(),
            push: Push::default(),
            removal: Removal::default(),
            local: Local::new(),
            #[cfg(any(feature = "map", feature = "broadcast-channel"))]
            confirm_attempts: 0,
            #[cfg(feature = "map")]
            shared_map: Box::new(SharedMap::new(own, generation, config)),
            #[cfg(feature = "map")]
            flows: Flows::default(),
            #[cfg(feature = "map")]
            acks: Acknowledgements::default(),
            #[cfg(feature = "queries")]
            queries: Box::new(Queries::new(SipHasher13::new_with_keys(
                secrets.next_u64(),
                secrets.next_u64(),
            ))),
            #[cfg(feature = "messages")]
            direct: Box::default(),
            #[cfg(feature = "broadcast-channel")]
            channel: Box::default(),
            #[cfg(feature = "messages")]
            pass: Pass::default(),
            #[cfg(feature = "coordinates")]
            coordinates: config.coordinates.then(Box::default),
            trust: Box::new(Trust::new(secret, usize::from(config.outbox))),
            framing: Framing {
                tag: ClusterTag::of(&config.cluster),
                #[cfg(feature = "encryption")]
                keyring: Keyring::new(&config.keys, config.encryption, seed),
            },
            #[cfg(feature = "encryption")]
            keys: Keys::default(),
            outdated: Outdated::new(now + config.interval.saturating_mul(JOIN_IDLE_INTERVALS)),
            outbox: Outbox::new(usize::from(config.outbox)),
            #[cfg(feature = "compression")]
            decompressed: Vec::new(),
            #[cfg(feature = "std")]
            has_segmentation_offload: false,
            events: Events::new(usize::from(config.event_queue)),
            #[cfg(feature = "unstable-hosting")]
            diverted: None,
            #[cfg(feature = "std")]
            rejections: Rejections::default(),
            #[cfg(feature = "store")]
            stored: None,
            env,
            members,
            effects,
            clocks: ClockSkew::default(),
            path_mtu: PathMtu::default(),
            #[cfg(feature = "map")]
            large_paths: None,
        };
        let (env, members, effects) = (&mut node.env, &mut node.members, &mut node.effects);
        attributes::restore(env, members, effects, stored);
        let phase = duration_below(&mut effects.rng, env.config.interval);
        let first = now + phase;
        effects.timers.set(Timer::Heartbeat, Some(first));
        #[cfg(feature = "encryption")]
        node.keys.add_generation(env.sender());
        node.local
            .begin_joining(env, members, &node.clocks, effects);
        node.on_round();
        node.settle();
        node.apply_effects();
        Ok(node)
    }

    /// Processes an incoming datagram.
    ///
    /// `from` must accept replies. If peers dial from another port than the one they listen on, as
    /// over TCP or QUIC, pass the listening address. Otherwise no seed appears to answer.
    ///
    /// This never fails: an unusable datagram is dropped and counted in
    /// [`Metrics::dropped`](crate::Metrics::dropped). An IPv4-mapped IPv6 address, as reported by a
    /// dual-stack socket, is treated as the IPv4 address. O(length), or at worst O(members) if
    /// tables differ.
    pub fn handle_datagram(&mut self, now: Instant, mut from: SocketAddr, datagram: &[u8]) {
        self.advance(now);
        if from.ip().to_canonical().is_ipv4() {
            from.set_ip(from.ip().to_canonical());
        }
        let metrics = &mut self.effects.metrics;
        count(&mut metrics.datagrams_in);
        add(&mut metrics.bytes_in, datagram.len());
        if self.local.has_left() {
            log!(debug, self.effects.logger, "datagram", "ignored a datagram after leaving",
                from = %from);
            return;
        }
        #[cfg(feature = "tracing")]
        let before = self.effects.metrics.dropped;
        self.on_datagram(from, datagram);
        #[cfg(feature = "tracing")]
        {
            let Effects {
                logger, metrics, ..
            } = &mut self.effects;
            let counters = (&before, &metrics.dropped);
            crate::context::log_drop(&self.env, logger, counters, from, datagram.len());
        }
    }

    /// Checks the source of a datagram, opens its frame and processes it.
    fn on_datagram(&mut self, from: SocketAddr, datagram: &[u8]) {
        if !self.env.config.admit.admits_address(from) {
            #[cfg(feature = "std")]
            self.record_excluded_source(from, datagram);
            return count(&mut self.effects.metrics.dropped.stranger);
        }
        let max = self.max_frame();
        #[cfg(not(feature = "encryption"))]
        match self.framing.open(max, datagram) {
            Ok(opened) => self.on_frame(from, opened),
            Err(refused) => self.on_refused(from, refused, datagram),
        }
        #[cfg(feature = "encryption")]
        {
            let mut buffer = core::mem::take(&mut self.keys.plaintext);
            match self.framing.open(max, datagram, &mut buffer) {
                Ok(opened) => self.on_frame(from, opened),
                Err(refused) => self.on_refused(from, refused, datagram),
            }
            self.keys.plaintext = buffer;
        }
        self.apply_effects();
    }

    /// Runs all timers that are due. Early and spurious calls are harmless, and a late one makes up
    /// for the time that it has missed. Afterwards, [`Node::poll_timeout`] is later than `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance(now);
        self.effects.logger.flush(self.env.now);
        for timer in Timer::ALL {
            let now = self.env.now;
            if self.effects.timers.take_due(timer, now) {
                self.on_timer(timer);
            }
        }
        #[cfg(feature = "map")]
        if !self.local.has_left() {
            self.shared_map.work(&self.env, &mut self.effects);
        }
        self.settle();
        self.apply_effects();
        let now = self.env.now;
        debug_assert!(
            self.poll_timeout()
                .is_none_or(|due| due > now || now == Instant::from_nanos(u64::MAX))
        );
    }

    /// Dispatches an expired timer.
    fn on_timer(&mut self, timer: Timer) {
        let (env, members, clocks, effects) = (
            &self.env,
            &mut self.members,
            &self.clocks,
            &mut self.effects,
        );
        match timer {
            Timer::Round => self.on_round(),
            Timer::Heartbeat => self.on_heartbeat_due(),
            Timer::Observation => self.failure.on_observations_due(env, members, effects),
            Timer::Verdicts => effects.stale.verdicts = true,
            Timer::OwnVotes => effects.stale.own_votes = true,
            Timer::Probe => self.failure.on_probe_due(env, members, effects),
            Timer::Collect | Timer::Flush => self.flush(),
            Timer::Announce => self.local.on_announce_due(env, members, clocks, effects),
            Timer::NameConflict => self.local.on_name_conflict_due(env, members, effects),
            #[cfg(any(feature = "map", feature = "broadcast-channel"))]
            Timer::Confirm => self.on_confirm_due(),
            #[cfg(not(any(feature = "map", feature = "broadcast-channel")))]
            Timer::Confirm => {}
            Timer::Leave => self.on_leave_due(),
            Timer::CatchUp => self.anti_entropy.on_catch_up_due(env, members, effects),
            Timer::Healing => self.anti_entropy.on_healing_due(env, members, effects),
            Timer::Missing if self.failure.is_congested() => self.push.repair.abandon(),
            Timer::Missing => self.push.repair.on_due(env, members, effects),
            Timer::Relocation => self.anti_entropy.relocations.on_due(env, effects),
            Timer::Flow => self.on_flows_due(),
            // The end of the input hides what has expired.
            Timer::Expiry | Timer::Lateness => {}
            Timer::AdvertiseBatches | Timer::Gap | Timer::PushCheck | Timer::Repair => {
                self.on_map_timer(timer)
            }
            #[cfg(feature = "queries")]
            Timer::Query => self.queries.requester.on_due(env, members, effects),
            #[cfg(feature = "queries")]
            Timer::Refusal => self.refuse_unread_requests(env.now),
            #[cfg(not(feature = "queries"))]
            Timer::Query | Timer::Refusal => {}
            #[cfg(feature = "messages")]
            Timer::Message => (self.direct.sender).on_due(env, members, &self.path_mtu, effects),
            #[cfg(not(feature = "messages"))]
            Timer::Message => {}
            #[cfg(feature = "broadcast-channel")]
            Timer::Broadcasts => self.on_broadcasts_due(),
            #[cfg(not(feature = "broadcast-channel"))]
            Timer::Broadcasts => {}
        }
    }

    /// Whether pushes may use a single tree and advertise no other logs (rule P8g): the cluster is
    /// changing rapidly, there is no packet loss, and no recently failed member that a single tree
    /// might pass through.
    pub(super) fn uses_single_tree(&self) -> bool {
        self.members.is_churning(&self.env)
            && self.failure.measures_no_loss()
            && !self.failure.has_anybody_just_fallen_silent(&self.env)
    }

    /// Pushes this node's new writes and forwards queued updates.
    pub(super) fn flush(&mut self) {
        let uses_single_tree = self.uses_single_tree();
        let votes = self.failure.votes();
        self.push.flush(
            &self.env,
            &self.members,
            &mut self.effects,
            votes,
            uses_single_tree,
        );
        #[cfg(feature = "broadcast-channel")]
        self.channel
            .forward(&self.env, &self.members, &mut self.effects, votes);
        // This must come last, because it re-arms the timer if writes remain.
        #[cfg(feature = "map")]
        self.shared_map
            .flush(&self.env, &self.members, &mut self.effects, votes);
    }

    /// When to call [`Node::handle_timeout`] next. `None` once the node has left.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let next = self.effects.timers.next();
        #[cfg(feature = "map")]
        if let Some(step) = self.shared_map.work_due(self.env.now) {
            return next.map(|next| next.min(step));
        }
        next
    }

    /// Advances time monotonically and detects late calls and process pauses (rule F48).
    ///
    /// A deadline missed by more than an interval means that the host was suspended or overloaded,
    /// and that time must not count as the neighbours' silence.
    pub(super) fn advance(&mut self, now: Instant) {
        let (env, members, effects) = (&mut self.env, &mut self.members, &mut self.effects);
        let now = env.now.max(now);
        let next = effects.timers.next();
        let gap = next.map_or(Duration::ZERO, |due| now - due);
        #[cfg(any(
            feature = "map",
            feature = "queries",
            feature = "messages",
            feature = "broadcast-channel"
        ))]
        env.lateness.on_call(now - env.now, gap);
        env.now = now;
        if gap > env.config.interval {
            count(&mut effects.metrics.pauses);
            log_limited!(warn, effects.logger, env.now, "clock", "the process was paused",
                duration = ?gap);
            // Timers that were missed are due now. They must not count as a second pause.
            effects.timers.postpone(env.now);
            self.failure.on_pause(env, members, effects, gap);
            self.local.on_pause(env, members, effects, gap);
            self.anti_entropy.backlog.on_pause(env);
            self.clocks.on_pause(env);
            #[cfg(feature = "coordinates")]
            if let Some(coordinates) = &mut self.coordinates {
                coordinates.on_pause();
            }
            #[cfg(feature = "queries")]
            self.queries.responder.on_pause(env, gap);
            #[cfg(feature = "unstable-hosting")]
            self.queries.requester.on_pause(env, gap);
        }
    }
}

/// Creates an empty table. Its index has a secret key, so that a peer cannot choose colliding ids.
pub(super) fn empty_table(config: &Config, rng: &mut ChaCha8Rng) -> Table {
    let index_key = SipHasher13::new_with_keys(rng.next_u64(), rng.next_u64());
    let bridges = usize::from(config.bridges);
    Table::new(HashKey::of(&config.cluster), index_key, bridges)
}

/// Writes the attributes with which a node starts.
fn set_first_attributes(
    env: &mut Env,
    members: &mut Members,
    effects: &mut Effects,
) -> Result<(), ConfigError> {
    let attributes = core::mem::take(&mut env.config.attributes).into_iter();
    let changes: Vec<_> = attributes.map(|(key, value)| (key, Some(value))).collect();
    let refuse = |field, size, allowed| ConfigError {
        field,
        value: Setting::Whole(u64::try_from(size).unwrap_or(u64::MAX)),
        allowed,
    };
    attributes::set_many(env, members, effects, &changes).map_err(|error| match error {
        CommandError::EntryTooLarge { size, .. } => refuse(
            "size of an attribute",
            size,
            "a smaller attribute, or raise max_datagram on every node",
        ),
        CommandError::NameTooLong { size } => {
            refuse("length of an attribute key", size, "at most 64 bytes")
        }
        CommandError::PayloadTooLarge { size } => {
            refuse("size of an attribute value", size, "at most 1024 bytes")
        }
        CommandError::StateFull { size, .. } => refuse(
            "size of all attributes",
            size,
            "fewer or smaller attributes, or raise max_state on every node",
        ),
        _ => refuse("number of attributes", changes.len(), "fewer attributes"),
    })
}

/// The log with which a node starts.
fn first_log(config: &Config, identity: &Identity, generation: Generation) -> Log {
    let mut log = Log::new(generation);
    log.write(0, ADDRESS, Some(&encode_address(identity.address())));
    log.write(0, NAME, Some(identity.name().as_str().as_bytes()));
    if let Some(datacenter) = &config.datacenter {
        log.write(0, DATACENTER, Some(datacenter.as_str().as_bytes()));
    }
    let digest = SettingsDigest::of(config);
    if digest != SettingsDigest::default() {
        let settings = encode_settings(config.neighbours, digest);
        log.write(0, SETTINGS, Some(&settings));
    }
    if let Some(digest) = settings::first_membership_entry(config) {
        log.write(0, MEMBERSHIP_SETTINGS, Some(&digest));
    }
    if config.bridge {
        log.write(0, BRIDGE, Some(&[1]));
    }
    let capabilities = Capability::own_set();
    #[cfg(feature = "compression")]
    let capabilities = match config.allows_compression() {
        true => crate::base::capability::with_compression(capabilities),
        false => capabilities,
    };
    log.write(0, CAPABILITIES, Some(&capabilities));
    log.write(0, STATUS, Some(Declared::Joining.encode()));
    log
}
