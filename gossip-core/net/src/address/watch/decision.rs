//! Which address a node advertises, and where its plaintext may go: a pure function of [`Facts`].
//!
//! The node's *home* is the network on which it has found its cluster. Home is *gone* if the host
//! has no address there, or if the specific routes that led from there to the peers are gone.
//!
//! 1. While home is there, the node advertises an address in it.
//! 2. While it is gone, plaintext takes no default route of another network. A default route also
//!    matches peers that are not behind it, so it would show their data to a new gateway.
//!    A gateway is not new if a member is up in its subnet, and no peer had a specific route.
//! 3. While it is gone, a detected address follows the routes to the peers, if 2 permits them.
//!    If peers do not reach it there, the node tries an address that it still has at home.
//! 4. If the address is gone too, or 2 holds back a member, the node reports the loss.
//! 5. A detected address is a guess until peers show where home is. Without seeds, home is the
//!    earliest advertised address at which a member reaches the node, so that later members cannot
//!    take it away.
//! 6. A node is silent while its host lacks a configured address. Away from home, any address is on
//!    [trial](super::trial), unless members failed to reach the node at home too.

use std::net::IpAddr;

use super::facts::{Facts, MAX_PEERS, Route};
use crate::address::advertise::{is_guest_bridge, is_routable};
use crate::address::interfaces::Interface;

/// The number of its own addresses that a node remembers, to return to them and to recognise
/// members on its host.
const MAX_HELD: usize = 8;

/// What determines the advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Detected,
    /// The settings name an interface, which is home whatever its address is.
    Interface,
    /// The settings give an IP address or a host name, so it never changes.
    Fixed,
}

/// A peer on another host that was routed from home.
#[derive(Clone, Copy, Debug)]
struct Witness {
    peer: IpAddr,
    is_specific: bool,
}

/// A local address that leads to one peer.
#[derive(Clone, Copy, Debug)]
struct Vote<'a> {
    own: &'a Interface,
    /// Whether it rests on more than a default route.
    is_proven: bool,
}

#[derive(Clone, Debug)]
pub(super) struct State {
    mode: Mode,
    /// The address at startup.
    guess: IpAddr,
    is_guess: bool,
    home: Interface,
    is_home_gone: bool,
    witness: Option<Witness>,
    address: Interface,
    /// The latest advertised addresses, newest first.
    held: Vec<IpAddr>,
    lost: Option<Interface>,
}

impl State {
    pub(super) fn new(mode: Mode, first: Interface) -> Self {
        Self {
            mode,
            guess: first.ip,
            is_guess: mode == Mode::Detected,
            home: first.clone(),
            is_home_gone: false,
            witness: None,
            held: vec![first.ip],
            address: first,
            lost: None,
        }
    }

    pub(super) fn next(&self, facts: &Facts) -> Self {
        let mut next = self.clone();
        let is_open = self.is_guess || facts.seeds.is_empty() && !self.finds_home_gone(facts);
        if self.mode == Mode::Detected
            && is_open
            && let Some(home) = self.elect_home(facts)
        {
            if !self.is_in_home(home, facts) {
                next.witness = None;
            }
            next.home = home.clone();
            next.is_guess = false;
        }
        next.witness = next.find_witness(facts).or(next.witness);
        next.is_home_gone = next.finds_home_gone(facts);
        let address = match self.mode {
            Mode::Fixed => None,
            Mode::Detected if facts.prefers_home => next.home_address(facts).or(next.refuge(facts)),
            Mode::Detected if next.is_home_gone => next.refuge(facts).or(next.home_address(facts)),
            Mode::Detected | Mode::Interface => next.home_address(facts),
        };
        next.address = address.unwrap_or(&self.address).clone();
        if !next.held.contains(&next.address.ip) {
            next.held.insert(0, next.address.ip);
            next.held.truncate(MAX_HELD);
        }
        next.lost = next.find_loss(facts).cloned();
        next
    }

    pub(super) const fn address(&self) -> &Interface {
        &self.address
    }

    pub(super) const fn home(&self) -> &Interface {
        &self.home
    }

    /// The address whose loss the node cannot make up for.
    pub(super) const fn lost(&self) -> Option<&Interface> {
        self.lost.as_ref()
    }

    pub(super) fn witness(&self) -> Option<IpAddr> {
        self.witness.map(|it| it.peer)
    }

    pub(super) const fn is_guess(&self) -> bool {
        self.is_guess
    }

    pub(super) const fn is_home(&self) -> bool {
        !self.is_home_gone && self.lost.is_none()
    }

    /// Whether the address is gone, and no peer can lead the node to another one.
    pub(super) fn is_stranded(&self, facts: &Facts) -> bool {
        self.mode != Mode::Detected
            && self.lost.is_some()
            && !facts.assigned.contains(&self.address.ip)
    }

    /// Whether peers may be unable to reach the address. A named interface can change its subnet.
    pub(super) fn needs_trial(&self) -> bool {
        let is_same = self.address.ip == self.home.ip || self.address.shares_subnet(&self.home);
        !self.is_home() || self.mode == Mode::Interface && !is_same
    }

    /// Whether plaintext for `to` needs [`Self::permits`]. Without a witness, only members on this
    /// host are known to have depended on home.
    pub(super) fn guards(&self, to: IpAddr, facts: &Facts) -> bool {
        self.is_home_gone && (self.witness.is_some() || self.is_local(to, facts))
    }

    pub(super) fn permits(&self, route: Route, facts: &Facts) -> bool {
        facts.is_specific(route)
            || self.is_from_home(route, facts)
            || route.source == Some(self.address.ip) && self.is_among_members(facts)
    }

    /// Whether the advertised address is in another of the cluster's subnets. That does not excuse
    /// the loss of a specific route, which may have been a VPN.
    fn is_among_members(&self, facts: &Facts) -> bool {
        let mut members = facts.members.iter();
        self.witness.is_some_and(|it| !it.is_specific)
            && members.any(|it| {
                let is_near = self.address.contains(it.route.to);
                it.is_credible && !it.is_suspect && is_near && !self.is_local(it.route.to, facts)
            })
    }

    /// A new lease and a re-created interface keep the subnet. The same interface in another
    /// subnet has another gateway.
    fn is_in_home(&self, other: &Interface, facts: &Facts) -> bool {
        let has_name = other.name == self.home.name;
        let is_same_network = match self.mode {
            Mode::Interface => has_name,
            // A tunnel may have no subnet. Its name identifies it, but not a public address on it.
            _ if self.home.is_alone() && other.is_alone() => {
                has_name && !(self.needs_route() && facts.defaults.contains(&other.ip))
            }
            _ => other.shares_subnet(&self.home),
        };
        other.ip == self.home.ip || is_same_network && self.can_replace(other)
    }

    fn needs_route(&self) -> bool {
        self.witness.is_some_and(|it| it.is_specific)
    }

    /// The family stays, because peers may not support the other one.
    fn can_replace(&self, other: &Interface) -> bool {
        is_routable(other.ip) && other.ip.is_ipv4() == self.home.ip.is_ipv4()
    }

    fn is_from_home(&self, route: Route, facts: &Facts) -> bool {
        let own = route.source.and_then(|ip| facts.interface(ip));
        own.is_some_and(|own| self.is_in_home(own, facts))
    }

    /// Whether a peer is on this host. It reaches every address, so its route says nothing.
    pub(super) fn is_local(&self, peer: IpAddr, facts: &Facts) -> bool {
        peer.is_loopback() || self.held.contains(&peer) || facts.interface(peer).is_some()
    }

    fn remote_routes(&self, facts: &Facts) -> impl Iterator<Item = Route> {
        facts.routes().filter(|it| !self.is_local(it.to, facts))
    }

    fn finds_home_gone(&self, facts: &Facts) -> bool {
        let has_route = || (self.remote_routes(facts)).any(|it| self.is_from_home(it, facts));
        self.home_address(facts).is_none() || self.needs_route() && !has_route()
    }

    fn find_witness(&self, facts: &Facts) -> Option<Witness> {
        if self.is_guess {
            return None;
        }
        let routes = self.remote_routes(facts);
        let routes = routes.filter(|it| self.is_from_home(*it, facts));
        let witnesses = routes.map(|it| Witness {
            peer: it.to,
            is_specific: facts.seems_specific(it),
        });
        witnesses.min_by_key(|it| !it.is_specific)
    }

    /// The first address comes first, because another one may only be what was left without it.
    fn home_address<'a>(&self, facts: &'a Facts) -> Option<&'a Interface> {
        let all = facts
            .interfaces
            .iter()
            .filter(|it| self.is_in_home(it, facts));
        all.max_by_key(|it| {
            let is_used = facts.routes().any(|route| route.source == Some(it.ip));
            (it.ip == self.home.ip, is_used, it.ip == self.address.ip)
        })
    }

    fn find_loss(&self, facts: &Facts) -> Option<&Interface> {
        if facts.interface(self.address.ip).is_none() {
            return Some(&self.address);
        }
        let mut members = facts.members.iter().map(|it| it.route);
        let is_withheld = |it: Route| self.guards(it.to, facts) && !self.permits(it, facts);
        let is_withholding = match facts.members.is_empty() {
            true => facts.seeds.iter().copied().any(is_withheld),
            false => members.any(is_withheld),
        };
        (is_withholding && !facts.is_encrypted).then_some(&self.home)
    }

    /// The vote for a local address, unless other hosts cannot reach that.
    fn vote<'a>(&self, ip: IpAddr, is_proven: bool, facts: &'a Facts) -> Option<Vote<'a>> {
        let own = facts.interface(ip).filter(|it| is_routable(it.ip))?;
        // Within one subnet, or between the families of one interface, a change gains nothing.
        let is_equivalent = own.shares_subnet(&self.address)
            || own.name == self.address.name && ip.is_ipv4() != self.address.ip.is_ipv4();
        match facts.interface(self.address.ip) {
            Some(own) if is_equivalent => Some(Vote { own, is_proven }),
            _ => (!is_guest_bridge(&own.name)).then_some(Vote { own, is_proven }),
        }
    }

    fn route_vote<'a>(&self, route: Route, facts: &'a Facts) -> Option<Vote<'a>> {
        self.vote(route.source?, facts.seems_specific(route), facts)
    }

    /// Invariant 5. `None` if the peers leave that open.
    fn elect_home<'a>(&self, facts: &'a Facts) -> Option<&'a Interface> {
        let is_current = |it: &Vote<'_>| it.own.ip == self.address.ip;
        let seeds = facts.seeds.iter();
        let seeds = Vec::from_iter(seeds.filter_map(|it| self.route_vote(*it, facts)));
        let members = facts.members.iter();
        let members = members.filter(|it| it.is_credible && !self.is_local(it.route.to, facts));
        let members = Vec::from_iter(members.filter_map(|it| {
            let by_route = self.route_vote(it.route, facts)?;
            let by_arrival = it.arrival.and_then(|ip| self.vote(ip, true, facts));
            Some(by_arrival.unwrap_or(by_route))
        }));
        let votes = if members.is_empty() { &seeds } else { &members };
        // In a large cluster, the members that use the current address may be outside the sample.
        let is_partial = !self.is_guess && facts.members.len() >= MAX_PEERS;
        let current = facts.interface(self.address.ip).filter(|_| is_partial);
        let unseen = current.map(|own| Vote {
            own,
            is_proven: true,
        });
        let reached = |ip: &IpAddr| {
            let mut all = members.iter().chain(&unseen);
            all.find(|it| it.is_proven && it.own.ip == *ip)
        };
        let earliest = reached(&self.guess).or(self.held.iter().rev().find_map(reached));
        let by_seed = seeds.iter().find(|it| it.is_proven && is_current(it));
        let winner = match by_seed.or(earliest) {
            Some(confirmed) => *confirmed,
            None => count(votes, |it| it.own.ip == self.guess)?,
        };
        if winner.is_proven && !facts.uncertified.contains(&winner.own.ip) {
            return Some(winner.own);
        }
        // A member that is up confirms even a default route. And peers may reach the guess, while
        // they would refuse an address that the certificate lacks.
        let keeps_guess = winner.is_proven || is_current(&winner) && !members.is_empty();
        (facts.interface(self.address.ip)).filter(|_| self.is_guess && keeps_guess)
    }

    /// Invariant 3: the address to advertise while home is gone.
    fn refuge<'a>(&self, facts: &'a Facts) -> Option<&'a Interface> {
        let routes = self.remote_routes(facts);
        let vote = |it: Route| self.vote(it.source?, facts.is_specific(it), facts);
        let mut votes = Vec::from_iter(routes.filter_map(vote));
        votes.retain(|it| self.can_replace(it.own));
        let winner = count(&votes, |it| it.is_proven);
        let is_local = |peer| self.is_local(peer, facts);
        if self.witness.is_some() || !facts.members.iter().all(|it| is_local(it.route.to)) {
            return Some(winner.filter(|it| it.is_proven || facts.is_encrypted)?.own);
        }
        // No traffic has left the host yet, so the node guesses again.
        let all = facts.interfaces.iter();
        let all =
            Vec::from_iter(all.filter(|it| self.can_replace(it) && !is_guest_bridge(&it.name)));
        let by_default = all.iter().find(|it| facts.defaults.contains(&it.ip));
        let only = all.first().filter(|_| all.len() == 1);
        winner.map(|it| it.own).or(by_default.or(only).copied())
    }
}

/// The address with the most votes, which is proven if any of them is.
fn count<'a>(votes: &[Vote<'a>], wins_tie: impl Fn(&Vote<'a>) -> bool) -> Option<Vote<'a>> {
    let total = |one: &Vote<'a>| votes.iter().filter(|it| it.own.ip == one.own.ip).count();
    let rank = |it: &&Vote<'a>| (total(it), wins_tie(it), it.is_proven, it.own.ip);
    votes.iter().max_by_key(rank).copied()
}
