//! Why a node cannot join, for the log, `status`, `doctor` and `join`.
//!
//! A seed never answers a datagram that it rejects. So the joining node reports what the network
//! and its own settings reveal ([`cause`], [`probe`], [`inbound`]), and the seed reports the exact
//! mismatch ([`rejected`]).
//!
//! [`conditions`] and [`recent`] cover the faults of a node that has joined.

mod cause;
pub(crate) mod conditions;
mod inbound;
pub(crate) mod log;
mod probe;
pub(crate) mod recent;
pub(crate) mod rejected;
mod stalled_sync;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use gossip_mio::gossip_core::{Encryption, Member, Name, Node, Readiness, Status};
use gossip_mio::{Config, Handle, TransportKind};
use serde_json::{Map, Value};

use super::cut_off::CutOff;
use super::seeds::receives_at;
use super::tls;
use cause::{Cause, Hints};
use conditions::{Limits, Observations};
use inbound::{Inbound, Unreachable};
use probe::{Port, Probes, Protocol};
use recent::{Counters, FlapIncidents, History};
use rejected::Rejected;
use stalled_sync::StalledSync;

/// For this many gossip intervals, a rejected datagram from a seed counts as the reason why the
/// seed seems silent. After that, the problem may have been fixed.
const REJECTION_INTERVALS: u32 = 10;

/// The result of contacting a seed.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The address is this node's.
    Own,
    /// A live member has the address.
    Joined(Name),
    Silent(Silent),
}

/// A seed that does not answer.
#[derive(Debug)]
pub(crate) struct Silent {
    pub(crate) seed: SocketAddr,
    cause: Cause,
    transport: TransportKind,
    /// Whether a test of the seed's port is still running, and may find a more specific cause.
    pub(crate) is_pending: bool,
}

impl Silent {
    pub(crate) fn code(&self) -> &'static str {
        self.cause.code()
    }

    pub(crate) fn reason(&self) -> String {
        self.cause.reason(self.transport)
    }

    pub(crate) fn remedy(&self) -> String {
        self.cause.remedy(self.transport)
    }

    pub(crate) fn fields(&self) -> Map<String, Value> {
        let fields = [
            ("seed", self.seed.to_string()),
            ("cause", self.code().to_owned()),
            ("reason", self.reason()),
            ("remedy", self.remedy()),
        ];
        Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value.into())))
    }
}

/// What the node's state says about a seed.
enum Evidence {
    Settled(Outcome),
    /// The state does not explain the silence. Holds the cause to report unless a test of the
    /// seed's port finds a more specific one.
    Inconclusive(Option<Cause>),
}

#[derive(Debug)]
pub(crate) struct Diagnosis {
    pub(crate) cut_off: Arc<CutOff>,
    handle: Handle,
    interval: Duration,
    transport: TransportKind,
    cluster: String,
    encrypts: bool,
    probes: Mutex<Probes>,
    inbound: Mutex<Inbound>,
    stalled_sync: Mutex<StalledSync>,
    limits: Limits,
    observations: Mutex<Observations>,
    history: Mutex<History>,
    flap_incidents: Mutex<FlapIncidents>,
}

impl Diagnosis {
    pub(crate) fn new(handle: Handle, config: &Config) -> Self {
        let node = &config.node;
        Self {
            cut_off: Arc::new(CutOff::new(handle.clone(), config)),
            handle,
            interval: node.interval,
            transport: config.transport,
            cluster: node.cluster.clone(),
            encrypts: !node.keys.is_empty() && node.encryption != Encryption::Accept,
            probes: Mutex::default(),
            inbound: Mutex::default(),
            stalled_sync: Mutex::default(),
            limits: Limits::of(node),
            observations: Mutex::default(),
            history: Mutex::new(History::new(Instant::now())),
            flap_incidents: Mutex::default(),
        }
    }

    /// Samples the node. The agent calls this every one to five seconds.
    pub(crate) fn tick(&self) {
        let now = Instant::now();
        let sample = self.handle.read(inbound::sample);
        lock(&self.inbound).update(now, sample);
        self.handle
            .read(|node| lock(&self.stalled_sync).update(now, node));
        lock(&self.probes).expire(now);
        self.cut_off.tick();
        lock(&self.history).update(now, || Counters::of(&self.handle));
        self.flap_incidents();
    }

    /// On how many occasions down members recovered in the last hour.
    pub(crate) fn flap_incidents(&self) -> usize {
        let flaps = self.handle.read(|node| node.metrics().flaps);
        lock(&self.flap_incidents).update(Instant::now(), flaps)
    }

    /// The growth of the counters in the last hour, and the time that it covers.
    pub(crate) fn recent(&self) -> (Counters, Duration) {
        lock(&self.history).growth(Instant::now(), Counters::of(&self.handle))
    }

    /// Whether the node has peers and their heartbeats arrive.
    pub(crate) fn is_settled(&self) -> bool {
        !self.is_alone() && !lock(&self.inbound).is_in_doubt()
    }

    /// Whether the node is looking for its cluster: it runs, and no other member is alive.
    pub(crate) fn is_alone(&self) -> bool {
        self.handle.read(|node| {
            !matches!(node.readiness(), Readiness::Leaving | Readiness::Left)
                && node.metrics().live <= 1
        })
    }

    /// The seeds that do not answer. Empty unless the node is alone.
    pub(crate) fn silent_seeds(&self) -> Vec<Silent> {
        if !self.is_alone() {
            return Vec::new();
        }
        let seeds = self.handle.read(|node| node.seeds().to_vec());
        let silent = |seed| match self.outcome(seed) {
            Outcome::Silent(silent) => Some(silent),
            Outcome::Own | Outcome::Joined(_) => None,
        };
        seeds.into_iter().filter_map(silent).collect()
    }

    /// The current outcome for a seed. Probes its port if nothing else explains a silence.
    pub(crate) fn outcome(&self, seed: SocketAddr) -> Outcome {
        let local = self.handle.local_addr();
        if receives_at(local, seed) {
            return Outcome::Own;
        }
        let fallback = match self.handle.read(|node| self.evidence(node, local, seed)) {
            Evidence::Settled(outcome) => return outcome,
            Evidence::Inconclusive(fallback) => fallback,
        };
        let fallback = self.tls_failure(seed).map(Cause::Tls).or(fallback);
        let (udp, tcp) = self.probe(local, seed);
        let is_udp_open = udp == Some(Port::Quiet) && seed.ip().is_loopback();
        let [udp, tcp] = [udp, tcp].map(|port| port.unwrap_or(Port::Quiet));
        let cause = Cause::of_ports(self.transport, udp, tcp)
            .or(fallback)
            .unwrap_or_else(|| {
                Cause::Unknown(Hints {
                    cluster: self.cluster.clone(),
                    encrypts: self.encrypts,
                    has_peers: !self.is_alone(),
                    is_open: is_udp_open || tcp == Port::Open,
                })
            });
        Outcome::Silent(Silent {
            seed,
            cause,
            transport: self.transport,
            is_pending: udp == Port::Pending || tcp == Port::Pending,
        })
    }

    /// The state of a seed's UDP and TCP port, each `None` if it is not probed. A node on TCP sends
    /// no UDP. A node on UDP tries TCP only to explain a closed port.
    fn probe(&self, local: SocketAddr, seed: SocketAddr) -> (Option<Port>, Option<Port>) {
        let (now, mut probes) = (Instant::now(), lock(&self.probes));
        let mut poll = |protocol| probes.poll(now, local, seed, protocol);
        let udp = (self.transport != TransportKind::Tcp).then(|| poll(Protocol::Udp));
        let tries_tcp = self.transport != TransportKind::Udp || udp == Some(Port::Closed);
        (udp, tries_tcp.then(|| poll(Protocol::Tcp)))
    }

    /// Why the latest TLS handshake with a seed failed.
    fn tls_failure(&self, seed: SocketAddr) -> Option<String> {
        let status = self.handle.tls()?.status();
        let mut failures = tls::current_failures(SystemTime::now().into(), &status);
        let latest = failures.rfind(|one| one.peer == seed && !one.is_inbound)?;
        Some(latest.message.clone())
    }

    fn evidence(&self, node: &Node, local: SocketAddr, seed: SocketAddr) -> Evidence {
        let mut fallback = None;
        // The node's addresses have no IPv6 scope id.
        let unscoped = SocketAddr::new(seed.ip(), seed.port());
        let is_at_seed = |one: &Member<'_>| {
            one.address() == unscoped || node.source_address(one.id()) == Some(unscoped)
        };
        for member in node.members().filter(is_at_seed) {
            match member.status() {
                _ if member.id() == node.id() => return Evidence::Settled(Outcome::Own),
                Status::Down => fallback = Some(Cause::MemberDown(member.name())),
                Status::Left => {}
                _ => return Evidence::Settled(Outcome::Joined(member.name())),
            }
        }
        let rejected = node.rejections().filter(|one| one.address == unscoped);
        let rejected = rejected.filter(|one| one.age < self.interval * REJECTION_INTERVALS);
        let rejected = rejected.min_by_key(|one| one.age);
        let cause = Cause::of_addresses(local, seed)
            .or((!node.admission().admits_address(seed)).then_some(Cause::Excluded))
            .or(rejected.map(|one| Cause::Rejected(one.reason)));
        let Some(cause) = cause else {
            let metrics = node.metrics();
            let is_skewed = metrics.members <= 1 && metrics.refused_skew > 0;
            return Evidence::Inconclusive(fallback.or(is_skewed.then_some(Cause::ClockSkew)));
        };
        Evidence::Settled(Outcome::Silent(Silent {
            seed,
            cause,
            transport: self.transport,
            is_pending: false,
        }))
    }

    /// The recent senders of rejected datagrams, by reason.
    pub(crate) fn rejected(&self) -> Vec<Rejected> {
        self.handle.read(|node| Rejected::of(node, self.interval))
    }

    /// The cause and remedy of a sync that waits for a member with an unreachable address.
    pub(crate) fn stalled_sync(&self) -> Option<String> {
        self.handle
            .read(|node| lock(&self.stalled_sync).describe(node, self.interval))
    }

    /// This node's advertised address, if peers do not seem to reach it.
    pub(crate) fn unreachable(&self) -> Option<Unreachable> {
        if !lock(&self.inbound).is_blocked(self.interval) {
            return None;
        }
        let advertised = self
            .handle
            .read(|node| Some(node.member(node.id())?.address()))?;
        let local = self.handle.local_addr();
        Some(Unreachable {
            advertised,
            local,
            transport: self.transport,
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
