//! Names and configures the nodes of a situation.

use std::net::SocketAddr;

use fastrand::Rng;
use gossip_core::{Config, Identity, Instant, Name, Node, NodeId, SecretKey, UnixTime};

use crate::Result;
use crate::situation::{Layout, Situation, Stress};

pub fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node as u8 + 1], node as u16 + 1))
}

/// Names for the far nodes, in the order of their ids. Empty unless the situation needs that order.
pub fn far_names(it: &Situation, rng: &mut Rng) -> Result<Vec<String>> {
    let mut names = Vec::new();
    if it.is_ordered {
        for _ in it.near..it.nodes {
            let name = format!("far-{}", rng.u32(..));
            names.push((NodeId::of(&Name::new(&name)?), name));
        }
    }
    names.sort();
    Ok(names.into_iter().map(|(_, name)| name).collect())
}

/// Creates node number `at`, without a store. `now` is in nanoseconds.
pub fn create(it: &Situation, at: usize, name: &str, now: u64, rng: &mut Rng) -> Result<Node> {
    let (site, first) = if at >= it.near {
        ("far", it.near)
    } else if it.has_third_site && at >= it.near / 2 {
        ("third", it.near / 2)
    } else {
        ("near", 0)
    };
    let mut config = Config::lan();
    config.seeds = vec![address(0), address(it.near.min(it.nodes - 1))];
    if let Some(seeds) = &it.seeds {
        config.seeds = seeds.iter().copied().map(address).collect();
    }
    if matches!(it.layout, Layout::FarSite | Layout::Gateways) {
        config.datacenter = Some(Name::new(site)?);
    }
    if it.layout == Layout::Gateways {
        config.bridge = at < first + 2;
        if !config.bridge {
            config.seeds = vec![address(first), address(first + 1)];
        }
    }
    if it.is_encrypted {
        config.keys = vec![SecretKey::new([7; 32])];
    }
    if it.stress == Some(Stress::LargeAttributes) && it.stressed.contains(&at) {
        config.max_state *= 2;
    }
    config.max_map = it.max_map.unwrap_or(config.max_map);
    let identity = Identity::new(name, address(at))?;
    let seed = [(); 32].map(|()| rng.u8(..));
    let wall = UnixTime::from_millis(1_800_000_000_000 + now / 1_000_000);
    Ok(Node::new(
        config,
        identity,
        seed,
        Instant::from_nanos(now),
        wall,
    )?)
}
