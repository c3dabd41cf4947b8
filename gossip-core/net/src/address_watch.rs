//! Keeps a node that is bound to a wildcard address on one network.
//!
//! A detected address is a guess until the route to a peer shows which network the cluster is on.
//! From then on, the node follows that network alone. While the network is gone, the routes to the
//! peers fall back to a gateway of another one, so the node sends nothing through a gateway.

mod evidence;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use gossip_core::adapter::{AdvertisedHost, Config};
use gossip_core::logging::{Logger, log_limited};
use gossip_core::{Command, Instant, Node};

use self::evidence::{Evidence, Peers};
use crate::advertise::{self, Network, is_routable};
use crate::interfaces::Interface;
use crate::tls::Tls;

/// The minimum time between checks. The node's own timers cause the turns in which they run.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// The same while the address is a guess, because peers send to a wrong one until it is corrected.
const GUESS_CHECK_PERIOD: Duration = Duration::from_millis(250);

/// How long sends rely on one route lookup, and so how long they can take a fallback route.
const ROUTE_TTL: Duration = Duration::from_millis(5);

/// The time between warnings while the address stays lost.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// What determines the advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// It was detected, and no peer has confirmed it yet.
    Guess,
    /// It follows the interface and subnet that lead to the peers.
    Network,
    /// It follows the interface that the settings name.
    Interface,
    /// The settings give an IP address or a host name, so it never changes.
    Fixed,
}

/// A peer that was routed from the advertised address. Its route changes when the network goes or
/// returns, and is much cheaper to look up than the list of interfaces.
#[derive(Debug)]
struct Witness {
    peer: IpAddr,
    /// The source address of its route at the latest lookup.
    source: Option<IpAddr>,
    /// Whether the host had the advertised address then.
    is_assigned: bool,
    expires: Instant,
}

/// Follows the address of a node that is bound to a wildcard address.
#[derive(Debug)]
pub(crate) struct AddressWatch {
    local: SocketAddr,
    mode: Mode,
    /// The address to return to, because a replacement may only be what was left without it.
    first: IpAddr,
    current: Interface,
    /// The addresses that the host had in other subnets when the network was chosen. One interface
    /// may carry both a private and a public network.
    foreign: Vec<IpAddr>,
    /// The latest evidence that decided nothing.
    examined: Evidence,
    witness: Option<Witness>,
    /// While the network is gone, the subnets that the host still reaches without a gateway.
    confined_to: Option<Vec<Interface>>,
    next_check: Instant,
    /// Set while the address is lost.
    next_warning: Option<Instant>,
    tls: Option<Tls>,
    logger: Logger,
}

impl AddressWatch {
    /// Returns `None` if the node is bound to one address, or advertises one that its host lacks.
    pub(crate) fn new(
        config: &Config,
        local: SocketAddr,
        advertised: IpAddr,
        tls: Option<Tls>,
        network: &impl Network,
    ) -> Option<Self> {
        if !local.ip().to_canonical().is_unspecified() {
            return None;
        }
        let mut owners = network.interfaces().ok()?;
        owners.retain(|it| it.ip == advertised);
        let (mode, current) = match (config.advertise, &config.advertise_host) {
            (Some(_), _) => (Mode::Fixed, owners.first()?),
            (None, None) => (Mode::Guess, owners.first()?),
            (None, Some(text)) => {
                let AdvertisedHost { host, .. } = text.parse().ok()?;
                match owners.iter().find(|it| it.name == host) {
                    Some(named) => (Mode::Interface, named),
                    None => (Mode::Fixed, owners.first()?),
                }
            }
        };
        Some(Self {
            local,
            mode,
            first: advertised,
            current: current.clone(),
            foreign: Vec::new(),
            examined: Evidence::default(),
            witness: None,
            confined_to: None,
            next_check: Instant::ORIGIN,
            next_warning: None,
            tls,
            logger: Logger::new(&config.name),
        })
    }

    pub(crate) fn poll(&mut self, now: Instant, node: &mut Node, network: &impl Network) {
        if now < self.next_check {
            return;
        }
        self.next_check = now.saturating_add(match self.mode {
            Mode::Guess => GUESS_CHECK_PERIOD,
            _ => CHECK_PERIOD,
        });
        self.logger.flush(now);
        // An address that the application has set takes precedence.
        let own = node.member(node.id()).map(|own| own.address());
        let Some(old) = own.filter(|own| own.ip() == self.current.ip) else {
            (self.witness, self.confined_to) = (None, None);
            return;
        };
        let before = self.current.clone();
        self.check(now, || Peers::of(node), network);
        if self.current.ip == before.ip {
            return;
        }
        let address = SocketAddr::new(self.current.ip, old.port());
        if node
            .handle_command(now, Command::SetAddress { address })
            .is_err()
        {
            self.current = before;
            return;
        }
        log_limited!(info, self.logger, now, "socket", "the advertised address changed",
            from = %old, to = %address, interface = %self.current.name);
        if let Some(Err(error)) = self.tls.as_ref().map(|it| it.set_advertised(address.ip())) {
            log_limited!(error, self.logger, now, "socket",
                "renew the certificate for the new address",
                error = %error);
        }
    }

    /// Whether a datagram for `to` may leave the host.
    pub(crate) fn may_send(&mut self, now: Instant, to: IpAddr, network: &impl Network) -> bool {
        if self.refresh_witness(now, network)
            && let Ok(all) = self.usable(network)
        {
            self.confine(&all);
        }
        (self.confined_to.as_ref()).is_none_or(|subnets| subnets.iter().any(|it| it.contains(to)))
    }

    /// Updates `current`. `peers` scans the member table, which the steady state does not need.
    fn check(&mut self, now: Instant, peers: impl Fn() -> Peers, network: &impl Network) {
        if self.witness.is_none() {
            self.on_evidence(now, Evidence::of(&peers(), network), network);
        }
        // The route lookup usually spares the listing, whose cost grows with the interfaces.
        let to = self.witness.as_ref().map_or(self.first, |it| it.peer);
        if self.current.ip == self.first && network.source(to) == Some(self.first) {
            (self.confined_to, self.next_warning) = (None, None);
            return;
        }
        self.refresh_witness(now, network);
        let Ok(all) = self.usable(network) else {
            return;
        };
        self.confine(&all);
        match self.choose(&all, &peers(), network) {
            Some(chosen) => (self.current, self.next_warning) = (chosen, None),
            None if self.next_warning.is_some_and(|next| now < next) => {}
            None => {
                self.next_warning = Some(now.saturating_add(WARNING_PERIOD));
                log_limited!(warn, self.logger, now, "socket",
                    "the host has lost the advertised address; restore it, or restart the node to \
                     advertise another one",
                    address = %self.current.ip, interface = %self.current.name);
            }
        }
    }

    /// Confirms or corrects a guess, and then looks for a witness.
    fn on_evidence(&mut self, now: Instant, evidence: Evidence, network: &impl Network) {
        if self.mode == Mode::Guess {
            if evidence == self.examined {
                return;
            }
            let Ok(all) = network.interfaces() else {
                return;
            };
            let Some(chosen) = evidence.verdict(&self.current, &all, network) else {
                self.examined = evidence;
                return;
            };
            // Peers may reach the guess, but would refuse an address that the certificate lacks.
            if self.tls.as_ref().is_none_or(|tls| tls.covers(chosen.ip)) {
                self.current = chosen;
            }
            (self.mode, self.first) = (Mode::Network, self.current.ip);
            let own = &self.current;
            let foreign = all
                .iter()
                .filter(|it| !it.contains(own.ip) && !own.contains(it.ip));
            self.foreign = foreign.map(|it| it.ip).collect();
        }
        self.witness = evidence.peer_behind(&self.current).map(|peer| Witness {
            peer,
            source: Some(self.current.ip),
            is_assigned: true,
            expires: now,
        });
    }

    /// Repeats an expired lookup of the witness's route. Returns whether anything has changed.
    fn refresh_witness(&mut self, now: Instant, network: &impl Network) -> bool {
        let Some(witness) = self.witness.as_mut().filter(|it| it.expires <= now) else {
            return false;
        };
        let (own, before) = (self.current.ip, (witness.source, witness.is_assigned));
        witness.expires = now.saturating_add(ROUTE_TTL);
        witness.source = network.source(witness.peer);
        // A VPN may remove its routes first, and its address later.
        witness.is_assigned = witness.source == Some(own) || network.source(own) == Some(own);
        before != (witness.source, witness.is_assigned)
    }

    /// The addresses of the interfaces that can carry traffic.
    fn usable(&self, network: &impl Network) -> std::io::Result<Vec<Interface>> {
        let source = self.witness.as_ref().and_then(|it| it.source);
        let mut all = network.interfaces()?;
        // Linux marks an interface as running up to a second after its routes work.
        all.retain(|it| it.is_running || Some(it.ip) == source);
        Ok(all)
    }

    fn confine(&mut self, all: &[Interface]) {
        // Without a witness, the node's traffic may never have used the advertised network.
        let is_gone = self.witness.is_some() && !all.iter().any(|it| self.is_own_network(it));
        self.confined_to = is_gone.then(|| all.to_vec());
    }

    /// The family stays, because peers may not support the other one.
    fn is_candidate(&self, ip: IpAddr) -> bool {
        is_routable(ip) && ip.is_ipv4() == self.first.is_ipv4()
    }

    /// A new lease keeps the interface's name, and a re-created interface keeps the subnet.
    fn is_own_network(&self, other: &Interface) -> bool {
        let has_name = other.name == self.current.name && !self.foreign.contains(&other.ip);
        [self.first, self.current.ip].contains(&other.ip)
            || self.is_candidate(other.ip) && (has_name || other.shares_subnet(&self.current))
    }

    /// The address to advertise, or `None` if it is lost and has no clear replacement.
    fn choose(
        &self,
        all: &[Interface],
        peers: &Peers,
        network: &impl Network,
    ) -> Option<Interface> {
        let find = |ip| all.iter().find(|it| it.ip == ip).cloned();
        let mut candidates = all.to_vec();
        candidates.retain(|it| match self.mode {
            // A node that knows no member has no traffic to move.
            Mode::Guess if peers.is_alone => self.is_candidate(it.ip),
            Mode::Guess | Mode::Network => self.is_own_network(it),
            Mode::Interface => it.name == self.current.name && self.is_candidate(it.ip),
            Mode::Fixed => false,
        });
        let replacement = match (candidates.as_slice(), &self.witness) {
            ([only], _) if self.mode == Mode::Interface => Some(only.clone()),
            (_, Some(it)) => {
                advertise::choose_again(self.local, candidates, &[(it.peer, 0).into()], network)
            }
            (_, None) => advertise::choose_again(self.local, candidates, &peers.seeds, network),
        };
        find(self.first)
            .or(replacement)
            .or_else(|| find(self.current.ip))
    }
}
