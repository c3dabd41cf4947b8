//! What the routes to a node's peers say about the network that its cluster is on.

use std::net::{IpAddr, SocketAddr};

use gossip_core::{Node, Status};

use crate::advertise::{Network, has_default_route, is_guest_bridge, is_routable};
use crate::interfaces::Interface;

/// The number of seeds, and of members' hosts, whose routes one check looks up.
const MAX_PEERS: usize = 16;

/// The addresses of a node's peers.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) seeds: Vec<SocketAddr>,
    /// The advertised and the source address of members that are up. A stranger's datagram and an
    /// unconfirmed log add nothing here.
    pub(super) members: Vec<(IpAddr, IpAddr)>,
    /// Whether the node knows no other member, not even one that is down.
    pub(super) is_alone: bool,
}

impl Peers {
    pub(super) fn of(node: &Node) -> Self {
        let (mut members, mut is_alone) = (Vec::new(), true);
        for member in node.members().filter(|it| it.id() != node.id()) {
            is_alone = false;
            let source = node.source_address(member.id()).unwrap_or(member.address());
            let addresses = (member.address().ip(), source.ip());
            // Heartbeats go to the advertised address, so a wrong one makes live members suspect.
            let is_up = matches!(member.status(), Status::Up | Status::Suspect);
            if is_up && !members.contains(&addresses) {
                members.push(addresses);
            }
            if members.len() == MAX_PEERS {
                break;
            }
        }
        let seeds = node.seeds().iter().take(MAX_PEERS).copied().collect();
        Self {
            seeds,
            members,
            is_alone,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Route {
    to: IpAddr,
    source: IpAddr,
}

/// The routes to a node's peers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Evidence {
    /// These include the node itself, whose entry is the address at which others look for it.
    seeds: Vec<Route>,
    members: Vec<Route>,
}

impl Evidence {
    pub(super) fn of(peers: &Peers, network: &impl Network) -> Self {
        let route = |to| {
            let source = network.source(to).filter(|source| is_routable(*source))?;
            Some(Route { to, source })
        };
        let members = peers.members.iter().filter_map(|&(advertised, from)| {
            // A member on this host reaches every address.
            let route = route(advertised).filter(|it| it.to != it.source)?;
            // One that sends from another network than it advertises may have guessed wrong itself.
            (from == advertised || network.source(from) == Some(route.source)).then_some(route)
        });
        Self {
            seeds: peers.seeds.iter().filter_map(|it| route(it.ip())).collect(),
            members: members.collect(),
        }
    }

    /// A peer on another host that is routed from the subnet of `own`.
    pub(super) fn peer_behind(&self, own: &Interface) -> Option<IpAddr> {
        let mut routes = self.members.iter().chain(&self.seeds);
        Some(
            routes
                .find(|it| it.to != it.source && own.contains(it.source))?
                .to,
        )
    }

    /// The address to advertise: `guess` or its correction. `None` if the routes leave that open.
    pub(super) fn verdict(
        &self,
        guess: &Interface,
        all: &[Interface],
        network: &impl Network,
    ) -> Option<Interface> {
        let exits = |routes: &[Route]| -> Vec<(IpAddr, &Interface)> {
            let exit = |route: &Route| {
                let own = all.iter().find(|it| it.ip == route.source)?;
                // Local guests reach every address, and other hosts do not reach their bridge.
                (own.ip == guess.ip || !is_guest_bridge(&own.name)).then_some((route.to, own))
            };
            routes.iter().filter_map(exit).collect()
        };
        let (seeds, members) = (exits(&self.seeds), exits(&self.members));
        // The default route also matches a peer whose network is down, or not up yet.
        let is_specific = |&(to, own): &(IpAddr, &Interface)| {
            own.contains(to) || !has_default_route(own.ip, network)
        };
        let confirms = |&(_, own): &(IpAddr, &Interface)| {
            own.shares_subnet(guess)
                || own.name == guess.name && own.ip.is_ipv4() != guess.ip.is_ipv4()
        };
        if members.iter().any(confirms) || seeds.iter().any(|it| confirms(it) && is_specific(it)) {
            return Some(guess.clone());
        }
        let exits = if members.is_empty() { seeds } else { members };
        let (_, chosen) = *exits.iter().find(|it| is_specific(it))?;
        let is_unanimous = exits.iter().all(|(_, own)| own.name == chosen.name);
        is_unanimous.then(|| chosen.clone())
    }
}
