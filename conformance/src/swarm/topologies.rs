//! Draws the topologies of the manual, and the outages that are ordinary in them.
//!
//! A trial has one site, several sites with all routes open, or several sites of which only the
//! gateways reach each other. The firewall stays while liveness is checked. The checks allow only
//! for what the manual states:
//!
//! - A query needs a route, so the roll call expects no answer without one.
//! - A site is cut off while all its gateways are down, so its first host never stops for good.
//! - A feature crosses only through a gateway that has it (rule U1d), so that host has all
//!   features.

use core::net::SocketAddr;
use core::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::episode::{Episode, What};
use super::hosts::HostSettings;
use super::random::{choose, within};
use super::timeline::Timeline;
use crate::num::position;
use crate::sim::network::{Effect, Fault, Scope, Topology, round_robin};
use crate::sim::{HostId, HostSet, Seeds, Time, TrialStream, between, pick};

/// The sites of a trial, and their seeds.
pub(super) struct Layout {
    /// The hosts of each site, starting with its gateways.
    sites: Vec<Vec<HostId>>,
    topology: Topology,
    /// The number of seeds in each site.
    seeds: usize,
}

impl Layout {
    /// Draws a layout for a third of all trials. Three layouts in five have gateways.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Topologies);
        if pick(rng, 3) != 0 {
            return None;
        }
        let (site_count, gateway_count) = match between(rng, 0, 4) {
            0 => (1, 0),
            1 => (*choose(rng, &[2, 2, 3]), 0),
            _ => (*choose(rng, &[2, 2, 3]), *choose(rng, &[2, 2, 3])),
        };
        let sizes: Vec<usize> = (0..site_count)
            .map(|_| *choose(rng, &[2, 3, 3, 4, 4, 5, 5, 6, 8, 12]))
            .collect();
        let mut sites = vec![Vec::new(); site_count];
        for (host, site) in round_robin(&sizes).enumerate() {
            if let Some(members) = sites.get_mut(position(site)) {
                members.push(HostId::at(host));
            }
        }
        let gateways = sites.iter().flat_map(|it| it.iter().take(gateway_count));
        Some(Self {
            topology: Topology::new(round_robin(&sizes), gateways.copied().collect()),
            sites,
            seeds: *choose(rng, &[3, 3, 4, 5]),
        })
    }

    pub(super) fn hosts(&self) -> usize {
        self.sites.iter().map(Vec::len).sum()
    }

    pub(super) fn into_topology(self) -> Topology {
        self.topology
    }

    /// The site of each host.
    pub(super) fn places(&self) -> Vec<usize> {
        let hosts = (0..self.hosts()).map(HostId::at);
        hosts.map(|it| position(self.topology.site(it))).collect()
    }

    /// The seeds of every node if there is no firewall: the first hosts of each site.
    pub(super) fn common_seeds(&self) -> Vec<SocketAddr> {
        let seeds = self.sites.iter().flat_map(|it| it.iter().take(self.seeds));
        seeds.map(|it| it.address(0)).collect()
    }

    /// Makes the gateways configured bridges, and gives each host its seeds.
    pub(super) fn configure(&self, hosts: &mut [HostSettings]) {
        if !self.topology.has_firewall() {
            return;
        }
        for (number, own) in hosts.iter_mut().enumerate() {
            let host = HostId::at(number);
            own.bridge = self.topology.gateways().contains(host);
            own.seeds = Some(self.topology.seeds(host, self.seeds));
            if self.is_first(host) {
                own.omitted.clear();
            }
        }
    }

    /// Makes the first host of each site return if an episode stops it for good.
    pub(super) fn keep_first_hosts(&self, episodes: &mut [Episode], interval: Duration) {
        for episode in episodes {
            episode.what = match episode.what {
                What::Crash(host) if self.is_first(host) => What::Restart(host),
                What::Leave(host) if self.is_first(host) => What::LeaveAndReturn(host),
                _ => continue,
            };
            episode.ends = episode.begins + interval * 20;
        }
    }

    /// Adds one to three outages, which may overlap with each other and with the other episodes.
    pub(super) fn draw_outages(
        &self,
        seed: u64,
        episodes: &mut Vec<Episode>,
        interval: Duration,
        ends: Time,
    ) {
        let rng = &mut Seeds::new(seed).trial_rng(TrialStream::Outages);
        let now = within(rng, Time::START + interval * 20, ends.since(Time::START));
        let mut timeline = Timeline {
            episodes,
            interval,
            now,
        };
        for _ in 0..between(rng, 1, 3) {
            let lasts = *choose(rng, &[6, 10, 20, 45]);
            for what in self.draw_outage(rng) {
                timeline.add(lasts, what);
            }
            timeline.wait(*choose(rng, &[3, lasts, lasts + 15]));
        }
    }

    fn is_first(&self, host: HostId) -> bool {
        self.sites.iter().any(|it| it.first() == Some(&host))
    }

    fn draw_outage(&self, rng: &mut ChaCha8Rng) -> Vec<What> {
        let site = choose(rng, &self.sites);
        let members = || site.iter().copied();
        let cut = |scope| {
            let effect = Effect::Cut;
            What::Fault(Fault { scope, effect })
        };
        match pick(rng, 6) {
            // The WAN link fails.
            0 | 1 if self.sites.len() > 1 => vec![cut(Scope::Across(members().collect()))],
            // A member goes offline.
            0..=2 => vec![cut(Scope::Across(HostSet::one(*choose(rng, site))))],
            // A switch fails between two racks, each of which keeps a gateway.
            3 => {
                let one: HostSet = members().step_by(2).collect();
                let other: HostSet = members().skip(1).step_by(2).collect();
                vec![
                    cut(Scope::Between(one.clone(), other.clone())),
                    cut(Scope::Between(other, one)),
                ]
            }
            // All gateways of the site reboot.
            4 if self.topology.has_firewall() => {
                let gateways = members().filter(|it| self.topology.gateways().contains(*it));
                gateways.map(What::Restart).collect()
            }
            // The site loses power.
            _ => members().map(What::Restart).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::network::Endpoint;
    use crate::swarm::Trial;

    #[test]
    fn every_topology_is_drawn_often() {
        let kind = |seed| {
            let layout = Layout::draw(seed)?;
            Some((layout.sites.len() > 1, layout.topology.has_firewall()))
        };
        for wanted in [(false, false), (true, false), (true, true)] {
            let trials = (0..600).filter(|seed| kind(*seed) == Some(wanted)).count();
            assert!(trials >= 20, "{wanted:?}: {trials}");
        }
    }

    #[test]
    fn gateways_are_the_only_bridges_and_every_seed_has_a_route() {
        let trials = (0..150).map(Trial::draw);
        for trial in trials.filter(|it| it.topology.has_firewall()) {
            for number in 0..trial.hosts {
                let (host, config) = (HostId::at(number), trial.config_of(number));
                assert_eq!(config.bridge, trial.topology.gateways().contains(host));
                assert!(config.seeds.len() >= 3, "{trial}");
                for seed in config.seeds {
                    let seed = Endpoint::of(seed).unwrap().host;
                    assert!(trial.topology.has_route(host, seed), "{trial}");
                }
            }
        }
    }
}
