//! Checks this agent's seeds against the layouts in the manual.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use gossip_mio::gossip_core::{Config, Node, Status};

use super::Finding;

/// Which datacenters an agent can reach, and so where it needs seeds.
#[derive(Clone, Copy, Debug)]
enum Role {
    Ordinary,
    Gateway,
    BehindGateways,
}

/// The running members of a datacenter.
#[derive(Debug, Default)]
struct Site {
    is_own: bool,
    /// Those to which this agent may have a route.
    reachable: usize,
    seeds: usize,
}

impl Role {
    /// The acceptable numbers of seeds in a site.
    fn seeds_in(self, site: &Site) -> RangeInclusive<usize> {
        let min = match (self, site.is_own) {
            (Self::Ordinary, _) => 3,
            // A site may have only two gateways, and they may be its only seeds.
            (Self::Gateway, false) | (Self::BehindGateways, true) => 2,
            (Self::Gateway, true) | (Self::BehindGateways, false) => 0,
        };
        site.reachable.min(min)..=5
    }

    /// The recommendation and the remedy.
    const fn advice(self) -> (&'static str, &'static str) {
        match self {
            Self::Ordinary => (
                "3 to 5 per datacenter, all up",
                "choose three to five seeds in each datacenter, and give all agents that list, including the seeds themselves; without seeds or --state, an agent cannot rejoin after a restart",
            ),
            Self::Gateway => (
                "the gateways of the other datacenters, all up",
                "give the gateways each other's addresses as seeds, two to five per datacenter",
            ),
            Self::BehindGateways => (
                "3 to 5 in this datacenter, all up",
                "give this agent three to five seeds in its own datacenter",
            ),
        }
    }
}

pub(super) fn check(node: &Node, config: &Config) -> Finding {
    let own_site = config.datacenter.as_ref().map(|name| name.as_str());
    let mut sites = BTreeMap::<_, Site>::new();
    let mut absent = node.seeds().to_vec();
    // Seeds that wait for `expect` are still joining.
    let is_running = |status| matches!(status, Status::Joining | Status::Up | Status::Suspect);
    for member in node.members().filter(|one| is_running(one.status())) {
        let site = sites
            .entry(member.datacenter().unwrap_or_default())
            .or_default();
        site.is_own = member.datacenter() == own_site;
        site.reachable += usize::from(site.is_own || !member.is_behind_bridge());
        site.seeds += usize::from(node.seeds().contains(&member.address()));
        absent.retain(|seed| *seed != member.address());
    }
    let role = match node.member(node.id()) {
        _ if sites.len() < 2 => Role::Ordinary,
        _ if config.bridge => Role::Gateway,
        Some(own) if own.is_behind_bridge() => Role::BehindGateways,
        _ => Role::Ordinary,
    };
    judge(role, &sites, &absent)
}

fn judge(role: Role, sites: &BTreeMap<&str, Site>, absent: &[SocketAddr]) -> Finding {
    let counts = sites.iter().map(|(name, site)| match name.is_empty() {
        true => site.seeds.to_string(),
        false => format!("{} in {name}", site.seeds),
    });
    let mut value = match sites.is_empty() {
        true => "0".to_owned(),
        false => Vec::from_iter(counts).join(", "),
    };
    let (advised, mut remedy) = role.advice();
    if !absent.is_empty() {
        let absent = Vec::from_iter(absent.iter().map(ToString::to_string));
        value += &format!("; no member is at {}", absent.join(", "));
        remedy = "start these seeds, or replace them with the advertised addresses of members";
    }
    let is_enough = |site: &Site| role.seeds_in(site).contains(&site.seeds);
    let is_fine = absent.is_empty() && sites.values().all(is_enough);
    Finding::new("seeds", is_fine, value).advised(advised, remedy)
}

#[cfg(test)]
mod tests {
    use Role::{BehindGateways, Gateway, Ordinary};

    use super::*;

    #[test]
    fn each_role_needs_seeds_where_it_can_reach_them() {
        // The seeds and the reachable members of this site, and of another.
        for (role, own, other, is_fine) in [
            (Ordinary, (3, 8), (5, 8), true),
            (Ordinary, (2, 8), (3, 8), false),
            (Ordinary, (6, 8), (3, 8), false),
            (Ordinary, (2, 2), (1, 1), true),
            (Ordinary, (1, 1), (0, 1), false),
            (Gateway, (0, 8), (2, 2), true),
            (Gateway, (3, 8), (1, 2), false),
            (BehindGateways, (2, 8), (0, 2), true),
            (BehindGateways, (1, 8), (2, 2), false),
        ] {
            let site = |is_own, (seeds, reachable)| Site {
                is_own,
                reachable,
                seeds,
            };
            let sites = [("x", site(true, own)), ("y", site(false, other))].into();
            let finding = judge(role, &sites, &[]);
            assert_eq!(finding.is_fine, is_fine, "{role:?} {sites:?}");
            assert_eq!(finding.value, format!("{} in x, {} in y", own.0, other.0));
            assert!(!judge(role, &sites, &[([10, 0, 0, 1], 9).into()]).is_fine);
        }
    }
}
