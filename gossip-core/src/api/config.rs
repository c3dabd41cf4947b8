//! Node configuration.
//!
//! [`Node::new`](crate::Node::new) validates a [`Config`] and keeps a private copy. Numeric
//! settings have two ranges:
//!
//! - a value outside the *valid* range is rejected with a [`ConfigError`];
//! - a value outside the *recommended* range is accepted and listed by [`Config::warnings`].

mod admission;
mod check;
#[cfg(feature = "compression")]
mod compression;
mod digest;
pub(crate) mod preset;
#[cfg(feature = "encryption")]
pub(crate) mod secret;
mod setting;

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::base::identity::Name;
use crate::base::key_value::{Key, Value};
pub use admission::{AddressRange, AddressRangeError, Admission};
#[cfg(feature = "compression")]
pub use compression::Compression;
pub use digest::SettingsDigest;
pub use setting::{ConfigError, ConfigWarning, Setting};

/// The default of `Config::neighbours`.
pub(crate) const DEFAULT_NEIGHBOURS: u8 = 8;

/// The default of [`Config::max_datagram`].
const DEFAULT_MAX_DATAGRAM: u16 = 1400;

/// The default of [`Config::safe_datagram`].
const DEFAULT_SAFE_DATAGRAM: u16 = 1200;

/// The direction in which anti-entropy exchanges carry updates. Must match on all nodes: a
/// pull-only node learns nothing from a push-only node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Mode {
    /// The initiator sends its updates to the peer.
    Push,
    /// The initiator fetches the peer's updates.
    Pull,
    /// One exchange updates both sides.
    #[default]
    PushPull,
}

/// How updates spread through the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Dissemination {
    /// Updates are pushed immediately along trees that span the members, ordered by node id.
    /// Periodic anti-entropy repairs what the push missed.
    #[default]
    Eager,
    /// Updates spread by periodic anti-entropy only.
    Periodic,
}

/// The distribution used to compute phi. Phi is `-log10` of the probability that a live neighbour
/// stays silent for the observed time, given its past heartbeat intervals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum PhiModel {
    /// The predictive Student t distribution, which is more tolerant while there are few samples.
    #[default]
    StudentT,
    /// The normal distribution with the sample mean and standard deviation (Hayashibara et al.,
    /// *The φ Accrual Failure Detector*, 2004; Akka).
    Normal,
    /// The exponential distribution, which uses only the mean (Cassandra).
    Exponential,
}

/// The configuration of a node. Start from a preset and override what you need:
///
/// ```
/// # use core::time::Duration;
/// let mut config = gossip_core::Config::lan();
/// config.cluster = "orders".into();
/// config.seeds = vec!["10.0.0.1:7946".parse().unwrap()];
/// config.interval = Duration::from_secs(2);
/// ```
///
/// Most programs need only these settings:
///
/// | To | Set |
/// |---|---|
/// | Find the cluster | [`seeds`](Self::seeds) |
/// | Keep clusters apart | [`cluster`](Self::cluster) |
/// | Encrypt, and lock outsiders out | `keys`, with the `encryption` feature |
/// | Advertise a role or a port from the start | [`attributes`](Self::attributes) |
/// | Suit another kind of network | [`set_preset`](Self::set_preset) |
/// | Tolerate longer pauses | [`acceptable_pause`](Self::acceptable_pause) |
/// | Span several sites | [`datacenter`](Self::datacenter) |
/// | Hold more data | [`max_map`](Self::max_map) |
///
/// [`Node::new`](crate::Node::new) rejects values outside their valid range. [`Config::warnings`]
/// lists values that are valid but not recommended.
///
/// To read it from a settings file, use `gossip_net::Config`, which contains it.
///
/// # Settings that must match on all nodes
///
/// - `bridges`, `interval`, `mode`, `neighbours`, `remove_after`, `max_map`, `max_datagram`,
///   `max_state`, and `safe_datagram` if it is below its default. Each node advertises a
///   [digest](SettingsDigest) of these and emits
///   [`Event::SettingsDiffer`](crate::Event::SettingsDiffer) for members with a different digest.
///   Failure detection keeps working during a rolling change of `neighbours` or `interval`.
/// - `max_members` and `admit`. They have a second digest and are reported by the same event.
/// - `cluster` and the encryption keys. Nodes that differ in these drop each other's datagrams.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Config {
    /// The cluster name, at most 255 bytes. Nodes ignore datagrams from other clusters. Default
    /// empty.
    pub cluster: String,
    /// This node's datacenter. Most gossip stays within a datacenter. Default `None`: all nodes
    /// without a datacenter share an unnamed one.
    pub datacenter: Option<Name>,
    /// The number of members per datacenter that gossip with other datacenters. Cross-datacenter
    /// traffic grows with it. Must match on all nodes. Range 2 to 8. Default 3, so that two bridges
    /// can still vouch for each other when one fails.
    pub bridges: u8,
    /// Whether this node is a designated bridge. If a datacenter has designated bridges, only they
    /// gossip with other datacenters, at most `bridges` of them at a time. Set it on the gateways
    /// when only some nodes can reach other datacenters. Bridges do not relay queries or direct
    /// messages. Default `false`.
    pub bridge: bool,
    /// The node's initial attributes. No member ever sees the node without them. If a key is
    /// repeated, the last value wins. Use [`Command::Set`](crate::Command::Set) to change them
    /// later. Default empty.
    pub attributes: Vec<(Key, Value)>,
    /// Addresses to contact when joining: three to five nodes that are usually up. The node skips
    /// its own address, so all nodes can share one list. Default empty, which suits the first node of
    /// a cluster.
    pub seeds: Vec<SocketAddr>,
    /// Whether more seeds will arrive through [`Command::SetSeeds`](crate::Command::SetSeeds), for
    /// example after a DNS lookup. A node without seeds then does not start a cluster. Default
    /// `false`.
    pub seeds_to_come: bool,
    /// Whether this node starts a cluster without waiting for a running one: at once if it has no
    /// seeds, as soon as it meets another new node, or when no seed has answered for three
    /// intervals. It is then [ready](crate::Node::readiness) even if its cluster is only out of
    /// reach, so set it for the first start of one node at most. It contacts its seeds either way.
    /// Default `false`.
    pub bootstrap: bool,
    /// The number of members that the node must know before it completes its join, counting itself
    /// and members that are live, joining or down. Set it when the cluster size is known, so that
    /// nodes that start together or during a partition do not each form a cluster. A node that
    /// never reaches the count stays in the joining state. Default 0: do not wait.
    pub expect: u16,
    /// An allowlist of node names, address ranges, or both. Default [`Admission::everybody`].
    ///
    /// - Datagrams from other senders are dropped and counted in
    ///   [`Dropped::stranger`](crate::Dropped::stranger).
    /// - Gossip about other nodes is rejected and counted in
    ///   [`Metrics::refused_members`](crate::Metrics::refused_members), so the node sends nothing
    ///   outside the ranges, except to `seeds`.
    ///
    /// Must match on all nodes. If a node excludes a member that its peers admit, they offer that
    /// member again in every round, and the two nodes see each other as down or unknown. Map writes
    /// relayed by an admitted member are accepted regardless of their origin.
    /// [`Node::set_admission`](crate::Node::set_admission) changes it on a running node.
    ///
    /// Without encryption, names and source addresses can be spoofed. The list then stops only
    /// misconfigured nodes and hosts that cannot spoof a member's address.
    pub admit: Admission,
    /// The time between gossip rounds, and between heartbeats. A crash is detected in about five
    /// intervals. Must match on all nodes. Range 10 ms to 1 min, recommended 1 s to 3 s. Default 1
    /// s.
    pub interval: Duration,
    /// The number of random peers contacted per round while there are updates or packet loss. An
    /// idle node contacts one. Range 1 to 16, recommended 3 to 5. Default 3, which reaches more
    /// than one peer on average at 50% loss.
    pub fanout: u8,
    /// The direction of anti-entropy exchanges. Must match on all nodes. Default
    /// [`Mode::PushPull`], which converges in the fewest rounds.
    pub mode: Mode,
    /// Whether updates are pushed immediately. Default [`Dissemination::Eager`]: an update takes a
    /// few network hops instead of about log N rounds.
    pub dissemination: Dissemination,
    /// The number of children per node in an eager push tree. Range 2 to 32. Default 10, which
    /// reaches 1000 nodes in three hops.
    pub push_fanout: u8,
    /// The number of independent push trees per attribute update. Each tree costs one payload per
    /// node, and a node misses the push only if every tree loses it. Map writes use one tree while
    /// there is no loss. Range 1 to 4. Default 2.
    pub push_trees: u8,
    /// The longest time for which a small write waits to share a datagram with the writes of other
    /// members. It applies to the map and to member state, while several members together write
    /// more than twice in this time, and only in a datacenter with more than `push_fanout` members.
    /// The delay is at most a quarter of `interval`, and 0 turns batching off. Range 0 to 10 s.
    /// Default 100 ms.
    pub max_push_delay: Duration,
    /// Whether batches of writes are compressed, which by default they are on a built-in transport
    /// without keys or TLS. Nodes may differ in it. Default [`Compression::Auto`].
    #[cfg(feature = "compression")]
    pub compression: Compression,
    /// The number of ring neighbours that monitor each node. Must match on all nodes, because a
    /// verdict counts the votes of the expected observers. An even number from 2 to 16. Default 8,
    /// so that a majority survives several simultaneous failures.
    pub neighbours: u8,
    /// The distribution used to compute phi. Default [`PhiModel::StudentT`].
    pub phi_model: PhiModel,
    /// The phi at which a node suspects a silent neighbour and probes it. Range 1 to 16, at most
    /// `phi_convict`. Default 6: one false suspicion per million intervals under the model.
    pub phi_suspect: f64,
    /// The phi at which a node votes a neighbour down, once its probes have gone unanswered. Range
    /// 1 to 16, recommended 6 to 12. Default 8: one false vote per hundred million intervals under
    /// the model.
    ///
    /// Regardless of phi, the threshold counts as reached after a silence of `acceptable_pause`
    /// plus 2.5 intervals plus five standard deviations, extended for packet loss and flapping.
    /// That bound is for the default, and grows with this threshold.
    pub phi_convict: f64,
    /// The number of heartbeat intervals sampled per neighbour. Range 4 to 64. Default 64: long
    /// enough for a stable variance, short enough to track changes of the link.
    pub window: u8,
    /// The lower bound on the standard deviation used for phi, in intervals. It keeps a tiny delay
    /// on a very regular link from looking like a failure. Range 0.01 to 1. Default 0.1.
    pub min_deviation: f64,
    /// The silence tolerated beyond what past heartbeats predict, in intervals. Range 0 to 60.
    /// Default 3.5, which tolerates a pause of 4.5 s, as virtual machines and busy hosts have them.
    ///
    /// On an otherwise healthy network, a member that is silent for no longer is not marked down,
    /// unless its host refuses traffic and `trust_refusals` is set.
    pub acceptable_pause: f64,
    /// Whether a member is suspected without waiting for `acceptable_pause` if its host refuses
    /// traffic to its port. Nodes may differ in it. Default true, because an embedded node dies
    /// with its service. The agent can restart while its service runs, so its default is false.
    ///
    /// A dead process is then detected within two intervals, so a quick restart is reported as a
    /// failure too. That takes both of these, or `acceptable_pause` applies as usual:
    ///
    /// - The refusals reach most of the member's observers, which also have this setting. A
    ///   firewall may drop them, the host's ICMP rate limit may suppress them, and a container
    ///   whose interface has gone sends none.
    /// - They are reported to [`Node::handle_refusal`](crate::Node::handle_refusal). The adapters
    ///   do that for TCP, and on Linux for UDP. A custom loop or transport must do it itself.
    ///
    /// A live member behind a rejecting firewall may go down as quickly, but learns that it is
    /// isolated only after `acceptable_pause`. Delay a takeover of its work by that much more.
    pub trust_refusals: bool,
    /// How far another node's timestamp may be ahead of the local wall clock. Beyond it, the
    /// timestamp does not advance the local clock, and a member that started at that time is
    /// rejected. Range 1 s to 1 day. Default 1 min, well above NTP error and well below a wrong
    /// time zone.
    pub max_clock_skew: Duration,
    /// How long a member that is down or has left stays in the member table. Must match on all
    /// nodes. Range 10 intervals to 1 year. Default 24 h.
    ///
    /// A down member is removed after only 300 intervals if an observer's vote list is nearly full
    /// (24 of 32 entries).
    pub remove_after: Duration,
    /// How long the tombstone of a deleted attribute or map key is kept. The oldest tombstones are
    /// collected earlier when they run out of space (`max_state`, `max_map`). Range 1 min to 1
    /// year. Default 10 days, as in Cassandra.
    pub gc_grace: Duration,
    /// How long a removed member's tombstone is kept, and how long a departed map writer with no
    /// live writes stays in the version vector. A member that returns sooner does not need the full
    /// list of live writes. Range `gc_grace` to 10 years. Default 30 days.
    pub forget_after: Duration,
    /// The maximum number of tombstones kept for removed members and departed map writers. The
    /// limit applies to each of three kinds, and the oldest are dropped first:
    ///
    /// 1. Removed members, not counting those removed in the last 64 intervals. See also
    ///    `max_members`.
    /// 2. Departed map writers with no live writes that are still in the version vector.
    /// 3. Departed map writers pruned from the version vector, whose last version is remembered.
    ///
    /// Range 8 to 1,000,000. Default 1024.
    pub max_tombstones: u32,
    /// The maximum size of the shared map in bytes: keys, values, and 20 to 60 bytes per write.
    /// Tombstones use the remaining space, and at least a sixteenth of the limit. At most one is
    /// kept per 160 bytes of the limit, or 16,384 if that is more. Expiries go before deletes.
    /// Must match on all nodes. Range 4 KiB to 4 GiB. Default 64 MiB, about 100,000 keys of 500
    /// bytes.
    pub max_map: u32,
    /// The maximum length in bytes of a map key that this node writes. It does not limit what the
    /// node receives or deletes. Range 64 to 512. Default 512.
    pub max_key: u32,
    /// The maximum size of a map value, a request or an answer that this node sends. It does not limit
    /// what the node receives. Range 1 KiB to 1 MiB. Default 1 MiB.
    pub max_value: u32,
    /// The maximum size of this node's member state in bytes: keys, values, and 48 bytes per key.
    /// The state of all members also counts towards `max_map`. Range 1 KiB to 64 MiB. Default 8
    /// MiB.
    pub max_member_state: u32,
    /// How long this node keeps a broadcast for members that have not received it. A member that is
    /// unreachable for longer misses it. Range 1 s to 1 h. Default 1 min.
    ///
    /// Retention is shorter if `broadcast_buffer` is full.
    pub broadcast_ttl: Duration,
    /// The maximum memory for the broadcasts that this node retains, of all senders together, in
    /// bytes. Each counts as its topic and payload plus 113 bytes. When it is full, the senders
    /// that use most lose their oldest broadcasts.
    ///
    /// It also limits this node's own broadcasts to a sixteenth of it per second: by default about
    /// 9,000 of 100 bytes. Range 256 KiB to 4 GiB. Default 32 MiB.
    pub broadcast_buffer: u32,
    /// How long a leaving node waits for members that stay to confirm its map and broadcasts.
    /// Leaving takes at most one interval more. Range 0 s to 1 h. Default 20 s: a full map of 64
    /// MiB takes about 7 s at 100 Mbit/s, and supervisors commonly kill a process after 30 s.
    ///
    /// Open queries and pending direct messages get at most half of it.
    pub leave_timeout: Duration,
    /// How long a node waits for absent members that held shared keys, if no member is ready. It
    /// then becomes ready without those keys. Range 0 s to 1 year, or never. Default never.
    ///
    /// The time counts from [`Event::MapSyncStalled`](crate::Event::MapSyncStalled). The oldest
    /// waiting node decides for all, so set it on every node. With `None`, the wait ends only if
    /// the keys arrive, or by [`Command::MarkSynced`](crate::Command::MarkSynced).
    pub sync_timeout: Option<Duration>,
    /// The maximum UDP payload in bytes. Must match on all nodes. Range 512 to 8192. Default 1400,
    /// which fits the Ethernet MTU with tunnel overhead and holds a 1 KiB value. Only
    /// `large_datagrams` can exceed it.
    pub max_datagram: u16,
    /// The UDP payload size up to which datagrams are filled, in bytes, capped by `max_datagram`.
    /// Only an entry that does not fit is sent in a larger datagram, so a path with a low MTU still
    /// carries everything else. Range 512 to 8192. Default 1200, which fits the IPv6 minimum MTU of
    /// 1280 bytes and most tunnels. See `large_datagrams` for the exception on busy paths.
    ///
    /// If lowered, it must match on all nodes: it bounds the vote list, and each node uses its own
    /// bound to decide whether a peer's list is full.
    pub safe_datagram: u16,
    /// Whether map data may use datagrams of 8,192 bytes on busy paths that carry them. Default
    /// true, except in a configuration file that sets `max_datagram` or `safe_datagram`.
    ///
    /// It takes effect only while both of those have their default values. A caller with its own
    /// event loop also has to call `Node::enable_large_datagrams`.
    pub large_datagrams: bool,
    /// The maximum number of live and down members in the member table. Members that left or were
    /// removed have a separate budget of the same size; when half of it is used, all nodes forget
    /// them early. Must match on all nodes. Range 2 to 1,000,000. Default 20,000.
    pub max_members: u32,
    /// The maximum size of one node's state in bytes: its attributes with their keys and versions.
    /// Its unexpired broadcasts count only while a member lacks the broadcast channel. Tombstones
    /// use the remaining space, at least a sixteenth of the limit, and the oldest are collected
    /// first. Must match on all nodes. Range 256 bytes to 1 MiB. Default 10 KiB, or at most 10 MiB
    /// per 1024 members.
    pub max_state: u32,
    /// The capacity of the event queue. On overflow, one [`Event::Lagged`](crate::Event::Lagged)
    /// replaces the queued events. Range 16 to 65,535. Default 4096, enough for 1000 nodes joining.
    ///
    /// Map events also overflow when their values exceed 16 MiB plus 2 KiB per slot.
    pub event_queue: u16,
    /// The capacity of the send queue, in messages. When it is full, repair messages are dropped.
    /// Most messages are one datagram; a response is up to 12 and a large push up to 128. Queries
    /// have a separate queue of four times this size. Range 64 to 65,535. Default 1024.
    pub outbox: u16,
    /// Whether the node itself answers the read-only queries of `gossip reach`, `gossip doctor` and
    /// `gossip keys`. Otherwise they reach the application like any other query. Their topics start
    /// with `gossip/`. Config files cannot set it. Default `true`.
    #[cfg(feature = "queries")]
    pub answer_diagnostics: bool,
    /// Whether this node measures round-trip times and publishes a network coordinate, from which
    /// any node can estimate the RTT between two members. Nodes may differ in it. Default `false`.
    #[cfg(feature = "coordinates")]
    pub coordinates: bool,
    /// The shared encryption keys, at most [`MAX_KEYS`](crate::MAX_KEYS). The node encrypts with
    /// the first and accepts all of them. Default empty: plaintext.
    #[cfg(feature = "encryption")]
    pub keys: Vec<crate::SecretKey>,
    /// How strictly encryption is enforced when there are keys. Default
    /// [`Encryption::Require`](crate::Encryption::Require).
    #[cfg(feature = "encryption")]
    pub encryption: crate::Encryption,
    /// The fingerprint of a key that this cluster used before. It lets the node keep a store that
    /// last ran with this key, although all keys and seeds have changed since.
    /// [`RestoreError::OtherCluster`](crate::RestoreError::OtherCluster) names the value.
    ///
    /// One run is enough, and the setting has no effect on any other store. Never set it for a
    /// store of another cluster, whose values would replace this cluster's. A program's settings
    /// file cannot set it. Default `None`.
    #[cfg(feature = "store")]
    pub former_key: Option<u32>,
}

#[cfg(feature = "compression")]
impl Config {
    /// Whether a node that starts with these settings takes part in compression (rule W12a).
    pub(crate) const fn allows_compression(&self) -> bool {
        match self.compression {
            // At any encryption level, because the level can rise at run time.
            #[cfg(feature = "encryption")]
            Compression::Plaintext if !self.keys.is_empty() => false,
            Compression::Plaintext | Compression::On => true,
            Compression::Auto | Compression::Off => false,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::lan()
    }
}

impl Config {
    /// Whether large datagrams are on, and no configured size forbids them.
    #[cfg(feature = "map")]
    pub(crate) const fn allows_large_datagrams(&self) -> bool {
        self.large_datagrams
            && self.max_datagram == DEFAULT_MAX_DATAGRAM
            && self.safe_datagram == DEFAULT_SAFE_DATAGRAM
    }

    /// The defaults, for nodes in one datacenter or region.
    #[must_use]
    #[cfg_attr(target_os = "none", inline(never))]
    pub const fn lan() -> Self {
        Self {
            cluster: String::new(),
            datacenter: None,
            bridges: 3,
            bridge: false,
            attributes: Vec::new(),
            seeds: Vec::new(),
            seeds_to_come: false,
            bootstrap: false,
            expect: 0,
            admit: Admission::everybody(),
            interval: Duration::from_secs(1),
            fanout: 3,
            mode: Mode::PushPull,
            dissemination: Dissemination::Eager,
            push_fanout: 10,
            push_trees: 2,
            max_push_delay: Duration::from_millis(100),
            #[cfg(feature = "compression")]
            compression: Compression::Auto,
            neighbours: DEFAULT_NEIGHBOURS,
            phi_model: PhiModel::StudentT,
            phi_suspect: 6.0,
            phi_convict: 8.0,
            window: 64,
            min_deviation: 0.1,
            acceptable_pause: 3.5,
            trust_refusals: true,
            max_clock_skew: Duration::from_mins(1),
            remove_after: Duration::from_hours(24),
            gc_grace: Duration::from_hours(10 * 24),
            forget_after: Duration::from_hours(30 * 24),
            max_tombstones: 1024,
            max_map: 64 << 20,
            max_key: 512,
            max_value: 1 << 20,
            max_member_state: 8 << 20,
            broadcast_ttl: Duration::from_mins(1),
            broadcast_buffer: 32 << 20,
            leave_timeout: Duration::from_secs(20),
            sync_timeout: None,
            max_datagram: DEFAULT_MAX_DATAGRAM,
            safe_datagram: DEFAULT_SAFE_DATAGRAM,
            large_datagrams: true,
            max_members: 20_000,
            max_state: 10 * 1024,
            event_queue: 4096,
            outbox: 1024,
            #[cfg(feature = "queries")]
            answer_diagnostics: true,
            #[cfg(feature = "coordinates")]
            coordinates: false,
            #[cfg(feature = "encryption")]
            keys: Vec::new(),
            #[cfg(feature = "encryption")]
            encryption: crate::Encryption::Require,
            #[cfg(feature = "store")]
            former_key: None,
        }
    }
}
