//! The addresses of a node whose transport is bound.

use std::io::ErrorKind;
use std::net::SocketAddr;

use gossip_core::logging::{Logger, log};

use super::mapping::AddressMap;
use super::{advertise, interfaces};
use crate::config::settings::{Config, SpawnError};
use crate::seeds::resolver::{self, Resolver};
use crate::transport::arrivals::Arrivals;

/// A node's addresses and seeds. [`Bound`](crate::Bound) describes most of the fields.
pub(crate) struct Placement {
    pub(crate) local: SocketAddr,
    pub(crate) config: Config,
    pub(crate) addresses: AddressMap,
    pub(crate) resolver: Resolver,
    pub(crate) arrivals: Option<Arrivals>,
}

/// Chooses the address to advertise for a transport at `local`, and normalises the seeds.
pub(crate) fn choose(
    config: &Config,
    local: SocketAddr,
    is_ipv6_only: bool,
) -> Result<Placement, SpawnError> {
    let advertised = advertise::choose(config, local, &advertise::System)?;
    // An IPv6-only socket does not own the IPv4 port. An explicit address may be forwarded to it.
    if config.advertise.is_none() && advertised.is_ipv4() && is_ipv6_only {
        let (address, source) = (local, ErrorKind::AddrInUse.into());
        return Err(SpawnError::Bind { address, source });
    }

    let arrivals = Arrivals::if_needed(config, local);
    // The first scoped address selects the link, so the order of these calls matters.
    let addresses = AddressMap::new(local);
    let mut config = config.clone();
    config.advertise = Some(addresses.incoming(interfaces::with_scope(advertised)));
    for seed in &mut config.node.seeds {
        *seed = addresses.incoming(*seed);
    }
    config.seeds = resolver::normalise(&config.seeds, &addresses)?;
    let resolver = Resolver::new(&config, local, addresses.clone())?;
    log!(debug, Logger::new(&config.name), "socket", "bound",
        local = %local, advertised = %advertised);
    Ok(Placement {
        local,
        config,
        addresses,
        resolver,
        arrivals,
    })
}
