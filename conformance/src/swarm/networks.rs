//! Draws how hosts are attached to the network, and what their seeds resolve to.
//!
//! Every network meets the protocol's two assumptions:
//!
//! - Datagrams to an advertised address arrive, so every host has the IP version of every
//!   advertised address.
//! - A reply to a datagram's source address arrives until the mapping is replaced. A symmetric NAT
//!   drops replies from an address that it did not contact, so it shares a cluster only with direct
//!   hosts and NATs with conntrack.
//!
//! A seed resolves to any of its addresses. With stale DNS, a node starts with dead addresses and
//! gets the right ones later through `Command::SetSeeds`. Rebinding goes on while liveness is
//! checked. A failing trial prints its network, and a sweep prints how many had each shape.

use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::hosts::HostSettings;
use super::random::{choose, within};
use super::trial::Trial;
use crate::sim::network::{Endpoint, Nat, Shape, Stack};
use crate::sim::{HostId, Seeds, Time, TrialStream, chance};

/// The shapes that can share a cluster. The protocol requires that a reply to a datagram's source
/// address reaches its sender, and a filtering NAT drops a reply from an address it did not
/// contact.
#[derive(Clone, Copy)]
enum Mix {
    /// No NAT filters, and hosts may reply from any of their addresses.
    Unfiltered,
    /// NATs may filter, and every host replies from the address that was contacted.
    Filtered,
}

/// Fills in the network settings of each host. A quarter of all trials keep a plain network.
pub(super) fn draw(trial: &Trial, hosts: &mut [HostSettings]) {
    let rng = &mut Seeds::new(trial.seed).trial_rng(TrialStream::Networks);
    if chance(rng, 0.25) {
        return;
    }
    let mix = *choose(rng, &[Mix::Unfiltered, Mix::Unfiltered, Mix::Filtered]);
    let rewritten = *choose(rng, &[0.0, 0.2, 0.5, 0.5, 1.0, 1.0]);
    // Every host needs the IP version of every advertised address.
    let stacks: [&[Stack]; 6] = [
        &[Stack::V4],
        &[Stack::V4],
        &[Stack::V4, Stack::DualAdvertisingV4],
        &[Stack::DualAdvertisingV4, Stack::DualAdvertisingV6],
        &[Stack::V6, Stack::DualAdvertisingV6],
        &[Stack::V6],
    ];
    let stacks = *choose(rng, &stacks);
    let stale = *choose(rng, &[0.0, 0.0, 0.3, 1.0]);
    for host in hosts.iter_mut() {
        if chance(rng, rewritten) {
            host.shape = draw_shape(rng, mix, trial.config.interval);
        }
        host.shape.stack = *choose(rng, stacks);
        let until = within(rng, Time::START, trial.ends.since(Time::START));
        host.stale_dns_until = chance(rng, stale).then_some(until);
    }
    let shapes: Vec<Shape> = hosts.iter().map(|host| host.shape).collect();
    for host in hosts {
        // A seed resolves to any of its addresses to which this host has a route.
        let seeds = host.seeds.as_ref().unwrap_or(&trial.config.seeds);
        let seeds = seeds.iter().filter_map(|seed| {
            let seed: HostId = Endpoint::of(*seed)?.host;
            let mut addresses = shapes.get(seed.position())?.addresses(seed);
            addresses.retain(|address| host.shape.stack.reaches(*address));
            Some(*choose(rng, &addresses))
        });
        host.seeds = Some(seeds.collect());
    }
}

fn draw_shape(rng: &mut ChaCha8Rng, mix: Mix, interval: Duration) -> Shape {
    let mut nat = match mix {
        Mix::Unfiltered if chance(rng, 0.3) => return Shape::multi_homed(*choose(rng, &[2, 2, 4])),
        Mix::Unfiltered => Nat {
            conntrack: chance(rng, 0.4),
            ..*choose(rng, &[Nat::STABLE, Nat::PER_PEER])
        },
        Mix::Filtered => {
            choose(rng, &[Nat::STABLE, Nat::SYMMETRIC, Nat::SYMMETRIC]).with_conntrack()
        }
    };
    if chance(rng, 0.4) {
        // Rebinding is part of the network, not a fault: it goes on while liveness is checked.
        let period = interval * *choose(rng, &[10, 30, 100]);
        nat = nat.rebinding(within(rng, Time::START + period, period).since(Time::START));
    }
    Shape::nat(nat)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::swarm::{NetworkFeature, Trial};

    #[test]
    fn every_network_feature_is_drawn_often() {
        let drawn: Vec<BTreeSet<NetworkFeature>> = (0..300)
            .map(|seed| Trial::draw(seed).network_features())
            .collect();
        for feature in NetworkFeature::ALL {
            let trials = drawn.iter().filter(|set| set.contains(feature)).count();
            assert!(trials >= 20, "{feature}: {trials}");
        }
        assert!(drawn.iter().filter(|set| set.is_empty()).count() >= 50);
    }

    #[test]
    fn a_trial_prints_its_network() {
        let mut trials = (0..).map(Trial::draw);
        let has_stale_dns = |trial: &Trial| {
            let first = trial.host_settings.first();
            first.is_some_and(|it| it.stale_dns_until.is_some())
        };
        let trial = trials.find(has_stale_dns).unwrap();
        let text = trial.to_string();
        assert!(text.contains(&format!("n0: {}", trial.host_settings[0].shape)));
        assert!(text.contains("stale DNS until"), "{text}");
    }
}
