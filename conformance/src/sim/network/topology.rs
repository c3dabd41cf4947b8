//! The routes that exist without any fault.

use core::net::SocketAddr;

use gossip_core::Config;

use crate::sim::hosts::{HostId, HostSet};

/// The number of seeds that a node gets in its own site.
const LOCAL_SEEDS: usize = 3;

/// The sites of a network and the firewalls between them.
///
/// Unlike a [`Fault`](super::Fault), a topology never heals. In a site with gateways, only those
/// exchange traffic with other sites. A site without gateways has no firewall. The default is one
/// site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "tools", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Topology {
    sites: Vec<u32>,
    gateways: HostSet,
}

impl Topology {
    /// Creates a topology from the site of each host, by host number. Further hosts are in site 0.
    #[must_use]
    pub fn new(sites: impl IntoIterator<Item = u32>, gateways: HostSet) -> Self {
        Self {
            sites: sites.into_iter().collect(),
            gateways,
        }
    }

    /// The site of a host.
    #[must_use]
    pub(crate) fn site(&self, host: HostId) -> u32 {
        self.sites.get(host.position()).copied().unwrap_or(0)
    }

    /// The gateways of all sites.
    #[must_use]
    pub const fn gateways(&self) -> &HostSet {
        &self.gateways
    }

    /// Whether any site has gateways.
    #[must_use]
    pub fn has_firewall(&self) -> bool {
        self.gateways.iter().next().is_some()
    }

    /// Whether two hosts can exchange traffic. A route always works in both directions.
    #[must_use]
    pub(crate) fn has_route(&self, one: HostId, other: HostId) -> bool {
        self.site(one) == self.site(other) || (self.may_cross(one) && self.may_cross(other))
    }

    /// A site that has no host.
    #[cfg(feature = "service")]
    pub(crate) fn unused_site(&self) -> u32 {
        self.sites.iter().max().unwrap_or(&0).saturating_add(1)
    }

    pub(crate) fn set_site(&mut self, host: HostId, site: u32) {
        let length = self.sites.len().max(host.position().saturating_add(1));
        self.sites.resize(length, 0);
        if let Some(own) = self.sites.get_mut(host.position()) {
            *own = site;
        }
    }

    /// Sets `bridge` and `seeds` as the manual does for gateways. Does nothing without a firewall.
    pub(crate) fn configure(&self, host: HostId, config: &mut Config) {
        if self.has_firewall() {
            config.bridge = self.gateways.contains(host);
            config.seeds = self.seeds(host, LOCAL_SEEDS);
        }
    }

    /// The seeds of a host. Gateways get each other. A host behind them gets `local_seeds` hosts of
    /// its own site, starting with the gateways.
    pub(crate) fn seeds(&self, host: HostId, local_seeds: usize) -> Vec<SocketAddr> {
        let hosts = (0..self.sites.len()).map(HostId::at);
        let mut seeds: Vec<HostId> = hosts.filter(|it| self.has_route(host, *it)).collect();
        if self.may_cross(host) {
            seeds.retain(|it| self.may_cross(*it));
        } else {
            seeds.sort_by_key(|it| !self.gateways.contains(*it));
            seeds.truncate(local_seeds);
        }
        seeds.into_iter().map(|it| it.address(0)).collect()
    }

    fn may_cross(&self, host: HostId) -> bool {
        let site = self.site(host);
        self.gateways.contains(host) || self.gateways.iter().all(|it| self.site(it) != site)
    }
}

/// The site of each host, if hosts are assigned in turn to sites of these sizes.
pub(crate) fn round_robin(sizes: &[usize]) -> impl Iterator<Item = u32> {
    let largest = sizes.iter().copied().max().unwrap_or(0);
    (0..largest).flat_map(move |turn| {
        let open = sizes.iter().zip(0..).filter(move |(size, _)| **size > turn);
        open.map(|(_, site)| site)
    })
}
