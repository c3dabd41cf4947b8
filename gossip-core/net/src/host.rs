//! Starts a [`gossip_core::adapter::host`] on the system's sockets, clocks and resolver.
//!
//! **Not covered by the compatibility promise.** It serves `gossip-mio` and `gossip-async-std`.

use std::net::{SocketAddr, UdpSocket};
use std::task::Waker;
use std::time::SystemTime;

use gossip_core::adapter::host::{self, Clock, Driver, EventStream, Network, Owner, Storage};
use gossip_core::adapter::{Config, Faults, SpawnError};
use gossip_core::{Instant, Node};

use crate::{AddressMap, Resolver};

/// A node that needs only an event loop.
#[derive(Debug)]
pub struct Started {
    /// The socket, in nonblocking mode.
    pub socket: UdpSocket,
    /// The event loop's side of the node.
    pub driver: Driver,
    /// What the adapter wraps in its `Handle`.
    pub owner: Owner,
    /// What the adapter wraps in its `Events`.
    pub events: EventStream,
}

/// Binds the socket and creates the node. Blocks as [`bind`](crate::bind) does.
///
/// # Errors
/// As [`bind`](crate::bind) and [`host::start`].
pub fn start(config: &Config, store: Option<Box<dyn Storage>>) -> Result<Started, SpawnError> {
    let bound = crate::bind(config)?;
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| SpawnError::System(error.into()))?;
    let clock = Clock {
        monotonic: std::time::Instant::now,
        wall: SystemTime::now,
    };
    let network = Box::new(SystemNetwork {
        resolver: bound.resolver,
        addresses: bound.addresses,
    });
    let (owner, events, driver) =
        host::start(&bound.config, bound.local, random, clock, network, store)?;
    Ok(Started {
        socket: bound.socket,
        driver,
        owner,
        events,
    })
}

#[derive(Debug)]
struct SystemNetwork {
    resolver: Resolver,
    addresses: AddressMap,
}

impl Network for SystemNetwork {
    fn set_waker(&mut self, waker: Waker) {
        self.resolver.set_waker(waker);
    }

    fn set_seeds(&mut self, seeds: &[String]) -> Result<(), SpawnError> {
        self.resolver.set_seeds(seeds)
    }

    fn poll_seeds(
        &mut self,
        now: Instant,
        node: &mut Node,
        faults: &mut Faults,
    ) -> Option<Instant> {
        self.resolver.poll(now, node, faults)
    }

    fn outgoing(&self, to: SocketAddr) -> SocketAddr {
        self.addresses.outgoing(to)
    }

    fn incoming(&self, from: SocketAddr) -> SocketAddr {
        self.addresses.incoming(from)
    }
}
