//! What a node knows about its host's networks and the routes to its peers.

use std::io;
use std::net::{IpAddr, SocketAddr};

use gossip_core::{Node, Status};

use crate::address::advertise::{ELSEWHERE, Network};
use crate::address::interfaces::Interface;
use crate::transport::arrivals::Arrivals;

/// The number of seeds, and of members' hosts, whose routes one decision looks up.
pub(super) const MAX_PEERS: usize = 16;

/// The host of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) advertised: IpAddr,
    pub(super) sends_from: IpAddr,
    /// The local address that it contacted first.
    pub(super) arrival: Option<IpAddr>,
    /// Whether it is up or suspect.
    pub(super) is_up: bool,
    pub(super) is_suspect: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Peers {
    pub(super) seeds: Vec<IpAddr>,
    pub(super) members: Vec<Peer>,
}

impl Peers {
    pub(super) fn of(node: &Node, arrivals: Option<&Arrivals>) -> Self {
        let (mut up, mut others) = (Vec::new(), Vec::new());
        for member in node.members().filter(|it| it.id() != node.id()) {
            let address = member.address();
            let sends_from = node.source_address(member.id()).unwrap_or(address).ip();
            // Heartbeats go to the advertised address, so a wrong one makes live members suspect.
            let is_up = matches!(member.status(), Status::Up | Status::Suspect);
            let peer = Peer {
                advertised: address.ip(),
                sends_from,
                arrival: arrivals.and_then(|it| it.of(sends_from)),
                is_up,
                is_suspect: member.status() == Status::Suspect,
            };
            let list = if is_up { &mut up } else { &mut others };
            if member.status() != Status::Left && list.len() < MAX_PEERS && !list.contains(&peer) {
                list.push(peer);
            }
            if up.len() == MAX_PEERS {
                break;
            }
        }
        let seeds = node.seeds().iter().take(MAX_PEERS);
        Self {
            seeds: seeds.map(SocketAddr::ip).collect(),
            members: up.into_iter().chain(others).take(MAX_PEERS).collect(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) to: IpAddr,
    /// `None` if there is no route.
    pub(super) source: Option<IpAddr>,
    /// `None` if there is no route, or the system does not say.
    pub(super) is_default: Option<bool>,
}

impl Route {
    pub(super) fn to(to: IpAddr, network: &impl Network) -> Self {
        let source = network.source(to);
        let is_default = source.and_then(|_| network.is_default_route(to));
        Self {
            to,
            source,
            is_default,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) route: Route,
    pub(super) arrival: Option<IpAddr>,
    /// Whether it is up, and sends from the network that it advertises. Otherwise it may have
    /// guessed wrong itself.
    pub(super) is_credible: bool,
    pub(super) is_suspect: bool,
}

#[derive(Debug, Default)]
pub(super) struct Facts {
    /// The addresses at which the node can receive.
    pub(super) interfaces: Vec<Interface>,
    /// All addresses of the host, including those on interfaces that are down.
    pub(super) assigned: Vec<IpAddr>,
    /// The source addresses of the default routes.
    pub(super) defaults: Vec<IpAddr>,
    /// These may include the node itself, whose entry is the address at which others look for it.
    pub(super) seeds: Vec<Route>,
    pub(super) members: Vec<Member>,
    pub(super) witness: Option<Route>,
    pub(super) is_encrypted: bool,
    /// Whether members have failed to reach the address that leads to them.
    pub(super) prefers_home: bool,
    /// The addresses that the node's TLS certificate lacks.
    pub(super) uncertified: Vec<IpAddr>,
}

impl Facts {
    pub(super) fn of(
        local: SocketAddr,
        peers: &Peers,
        witness: Option<IpAddr>,
        network: &impl Network,
    ) -> io::Result<Self> {
        let route = |to| Route::to(to, network);
        let member = |peer: &Peer| {
            let route = route(peer.advertised);
            let is_consistent = peer.sends_from == peer.advertised
                || network.source(peer.sends_from) == route.source;
            Member {
                route,
                arrival: peer.arrival,
                is_credible: peer.is_up && is_consistent,
                is_suspect: peer.is_suspect,
            }
        };
        let mut facts = Self {
            seeds: peers.seeds.iter().copied().map(route).collect(),
            members: peers.members.iter().map(member).collect(),
            witness: witness.map(route),
            defaults: Vec::from_iter(ELSEWHERE.iter().filter_map(|to| network.source(*to))),
            ..Self::default()
        };
        // A multipath route has several sources, and a host may have no route to `ELSEWHERE`.
        let by_default = facts.routes().filter(|it| it.is_default == Some(true));
        let sources = Vec::from_iter(by_default.filter_map(|it| it.source));
        facts.defaults.extend(sources);
        let mut all = network.interfaces()?;
        facts.assigned = all.iter().map(|it| it.ip).collect();
        // Linux marks an interface as running up to a second after its routes work.
        let is_used = |ip| {
            facts
                .routes()
                .any(|it| it.to != ip && it.source == Some(ip))
        };
        all.retain(|it| it.is_running || is_used(it.ip));
        all.retain(|it| it.ip.is_ipv4() || local.ip().to_canonical().is_ipv6());
        facts.interfaces = all;
        Ok(facts)
    }

    /// The routes to all peers.
    pub(super) fn routes(&self) -> impl Iterator<Item = Route> {
        let members = self.members.iter().map(|it| it.route);
        (self.witness.into_iter().chain(members)).chain(self.seeds.iter().copied())
    }

    pub(super) fn has_current_routes(&self, network: &impl Network) -> bool {
        self.routes().all(|it| network.source(it.to) == it.source)
    }

    pub(super) fn interface(&self, ip: IpAddr) -> Option<&Interface> {
        self.interfaces.iter().find(|it| it.ip == ip)
    }

    /// Whether a connected subnet or any route other than a default one leads to the destination.
    /// A further route from the source address of a default route does not count, because any
    /// network can push one through DHCP.
    pub(super) fn is_specific(&self, route: Route) -> bool {
        self.is_on_link(route) || route.is_default == Some(false) && self.seems_specific(route)
    }

    /// Like [`Self::is_specific`], but the source address decides if the system does not say. That
    /// can be wrong, so it must never release plaintext.
    pub(super) fn seems_specific(&self, route: Route) -> bool {
        self.is_on_link(route) || route.source.is_some_and(|ip| !self.is_default(ip))
    }

    fn is_on_link(&self, Route { to, source, .. }: Route) -> bool {
        let mut all = self.interfaces.iter();
        all.any(|it| it.contains(to) && source.is_none_or(|ip| it.contains(ip)))
    }

    fn is_default(&self, source: IpAddr) -> bool {
        let name = |ip| self.interface(ip).map(|it| &it.name);
        // One IPv6 route takes the address of its interface that best suits each destination.
        let shares_route =
            |ip: IpAddr| ip.is_ipv6() && source.is_ipv6() && name(ip) == name(source);
        (self.defaults.iter()).any(|ip| *ip == source || shares_route(*ip))
    }
}
