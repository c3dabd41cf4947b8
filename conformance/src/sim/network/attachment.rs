//! The state between a host's socket and the network: its routes and its NAT.

use core::time::Duration;
use std::collections::BTreeMap;

use super::endpoint::{Endpoint, Family};
use super::shape::{Nat, Shape, Source};
use crate::sim::hosts::HostId;
use crate::sim::time::{Time, nanos};

/// How long an idle inbound flow is tracked: Linux's default `nf_conntrack_udp_timeout`.
const FLOW_TIMEOUT: Duration = Duration::from_secs(30);

/// NAT mappings use the ports from here on, in turn.
const FIRST_MAPPED_PORT: u16 = 1 << 15;

/// The interface number of a stable NAT's outside address.
const GATEWAY: u8 = 1;

/// Chooses the source of a host's datagrams, and decides which datagrams reach it.
#[derive(Debug)]
pub(crate) struct Attachment {
    host: HostId,
    shape: Shape,
    /// How often the host got another address.
    moves: u16,
    /// The mapped ports by destination. A stable NAT has one, under `None`.
    mappings: BTreeMap<Option<Endpoint>, u16>,
    /// For conntrack: the address that each peer contacted last, and when.
    flows: BTreeMap<Endpoint, (Endpoint, Time)>,
    /// The number of ports allocated so far.
    allocated: u16,
    /// The rebinding period to which the mappings belong.
    period: u64,
}

impl Attachment {
    pub(crate) const fn new(host: HostId) -> Self {
        Self {
            host,
            shape: Shape::DIRECT,
            moves: 0,
            mappings: BTreeMap::new(),
            flows: BTreeMap::new(),
            allocated: 0,
            period: 0,
        }
    }

    pub(crate) fn set_shape(&mut self, shape: Shape) {
        self.shape = shape;
        self.rebind();
    }

    /// Gives the host another port.
    pub(crate) fn relocate(&mut self) {
        self.moves = self.moves.saturating_add(1);
        self.rebind();
    }

    /// Drops all NAT state.
    pub(crate) fn rebind(&mut self) {
        self.mappings.clear();
        self.flows.clear();
    }

    pub(crate) fn advertised(&self) -> Endpoint {
        let family = self.shape.stack.families().first();
        Endpoint {
            family: family.copied().unwrap_or(Family::V4),
            ..Endpoint::primary(self.host, self.moves)
        }
    }

    /// Whether the IP address of an endpoint belongs to this host or to its NAT.
    pub(crate) fn owns_ip(&self, endpoint: Endpoint) -> bool {
        let is_mapped =
            matches!(self.shape.source, Source::Nat(nat) if endpoint.interface == outside(nat));
        self.shape.stack.families().contains(&endpoint.family)
            && (endpoint.interface < self.shape.interfaces() || is_mapped)
    }

    /// The source address of a datagram to `to`, or `None` if the host has no route there.
    pub(crate) fn send(&mut self, now: Time, to: Endpoint) -> Option<Endpoint> {
        if !self.shape.stack.families().contains(&to.family) {
            return None;
        }
        let mut source = Endpoint {
            family: to.family,
            ..self.advertised()
        };
        match self.shape.source {
            Source::Direct => {}
            Source::MultiHomed(_) => {
                let route = to.host.number() + u32::from(to.interface) + 1;
                let interface = route % u32::from(self.shape.interfaces());
                source.interface = u8::try_from(interface).unwrap_or(0);
            }
            Source::Nat(nat) => {
                self.expire(now, nat);
                let flow = self.flows.get(&to);
                if let Some((contacted, _)) = flow.filter(|(_, at)| now.since(*at) < FLOW_TIMEOUT) {
                    return Some(*contacted);
                }
                let mapping = self.mappings.entry(nat.per_peer.then_some(to));
                source.interface = outside(nat);
                source.port = *mapping.or_insert_with(|| {
                    self.allocated = self.allocated.wrapping_add(1);
                    FIRST_MAPPED_PORT | self.allocated
                });
            }
        }
        Some(source)
    }

    /// Returns whether a datagram that arrives at `to` reaches the host's socket.
    pub(crate) fn receive(&mut self, now: Time, from: Endpoint, to: Endpoint) -> bool {
        let listens = to.port == self.advertised().port && to.interface < self.shape.interfaces();
        let Source::Nat(nat) = self.shape.source else {
            return listens;
        };
        self.expire(now, nat);
        let is_mapped = || match nat.per_peer && nat.filters {
            true => self.mappings.get(&Some(from)) == Some(&to.port),
            false => self.mappings.values().any(|port| *port == to.port),
        };
        let passes = listens || (to.interface == outside(nat) && is_mapped());
        if passes && nat.conntrack {
            self.flows.insert(from, (to, now));
        }
        passes
    }

    /// Rebinds if a new period has begun.
    fn expire(&mut self, now: Time, nat: Nat) {
        let Some(every) = nat.rebinds_every else {
            return;
        };
        let period = now.as_nanos() / nanos(every).max(1);
        if period != self.period {
            self.period = period;
            self.rebind();
        }
    }
}

/// The interface number of a NAT's mappings.
const fn outside(nat: Nat) -> u8 {
    if nat.per_peer { 0 } else { GATEWAY }
}

#[cfg(test)]
mod tests {
    use super::super::shape::Stack;
    use super::*;

    const NOW: Time = Time::START;
    const ONE: Endpoint = Endpoint::primary(HostId::new(1), 0);
    const TWO: Endpoint = Endpoint::primary(HostId::new(2), 0);

    fn attached(shape: Shape) -> Attachment {
        let mut attachment = Attachment::new(HostId::new(0));
        attachment.set_shape(shape);
        attachment
    }

    #[test]
    fn a_stable_nat_has_one_source_that_anybody_reaches() {
        let mut nat = attached(Shape::nat(Nat::STABLE));
        assert!(nat.receive(NOW, ONE, nat.advertised()));
        let source = nat.send(NOW, ONE).unwrap();
        assert_ne!(source.address().ip(), nat.advertised().address().ip());
        assert!(nat.owns_ip(source) && nat.receive(NOW, TWO, source));
        assert_eq!(nat.send(NOW, TWO), Some(source));
    }

    #[test]
    fn a_per_peer_mapping_accepts_only_its_destination_if_it_filters() {
        let mut open = attached(Shape::nat(Nat::PER_PEER));
        let source = open.send(NOW, ONE).unwrap();
        assert!(open.receive(NOW, TWO, source));

        let mut nat = attached(Shape::nat(Nat::SYMMETRIC));
        let source = nat.send(NOW, ONE).unwrap();
        assert_ne!(nat.send(NOW, TWO), Some(source));
        assert_eq!(nat.send(NOW, ONE), Some(source));
        assert!(nat.receive(NOW, ONE, source));
        assert!(!nat.receive(NOW, TWO, source));
        assert!(!nat.receive(NOW, Endpoint { port: 9000, ..ONE }, source));
    }

    #[test]
    fn conntrack_replies_from_the_contacted_address_until_the_flow_expires() {
        let mut nat = attached(Shape::nat(Nat::STABLE.with_conntrack()));
        let (mapped, advertised) = (nat.send(NOW, ONE), nat.advertised());
        assert!(nat.receive(NOW, ONE, advertised));
        assert_eq!(nat.send(NOW, ONE), Some(advertised));
        assert_eq!(nat.send(NOW, TWO), mapped);
        assert_eq!(nat.send(NOW + FLOW_TIMEOUT, ONE), mapped);
    }

    #[test]
    fn rebinding_kills_the_old_mapping_and_keeps_the_advertised_address() {
        let period = Duration::from_secs(5);
        for nat in [Nat::STABLE, Nat::PER_PEER, Nat::SYMMETRIC] {
            let mut nat = attached(Shape::nat(nat.rebinding(period)));
            let old = nat.send(NOW, ONE).unwrap();
            assert!(nat.receive(NOW + period / 2, ONE, old));
            let new = nat.send(NOW + period, ONE).unwrap();
            let arrives = [old, new, nat.advertised()].map(|to| nat.receive(NOW + period, ONE, to));
            assert_eq!(arrives, [false, true, true]);
        }
    }

    #[test]
    fn a_multi_homed_host_receives_everywhere_and_sends_by_route() {
        let shape = Shape::multi_homed(2).with_stack(Stack::DualAdvertisingV6);
        let mut host = attached(shape);
        assert_ne!(host.send(NOW, ONE), host.send(NOW, TWO));
        let addresses = shape.addresses(HostId::new(0));
        let listed: Vec<String> = addresses.iter().map(|at| at.ip().to_string()).collect();
        assert_eq!(listed, ["fd00::1", "fd00::10:1", "10.0.0.1", "10.16.0.1"]);
        assert_eq!(host.advertised().address(), addresses[0]);
        for to in addresses.into_iter().map(|at| Endpoint::of(at).unwrap()) {
            assert!(host.owns_ip(to) && host.receive(NOW, ONE, to));
            assert!(!host.owns_ip(to.dead()));
        }
    }

    #[test]
    fn the_source_has_the_ip_version_of_the_destination() {
        let family = Family::V6;
        let to = Endpoint { family, ..ONE };
        assert_eq!(attached(Shape::DIRECT).send(NOW, to), None);
        let mut dual = attached(Shape::DIRECT.with_stack(Stack::DualAdvertisingV4));
        assert_eq!(dual.send(NOW, to).unwrap().family, family);
        assert_eq!(dual.send(NOW, ONE), Some(dual.advertised()));
    }
}
