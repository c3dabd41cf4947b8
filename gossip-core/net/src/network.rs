//! The resolver, the address translation and the transport's statistics, as a host uses them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;

use gossip_core::{Instant, Node};

use crate::address::advertise::System;
use crate::address::mapping::AddressMap;
use crate::address::watch::AddressWatch;
use crate::api::faults::Faults;
use crate::config::settings::SpawnError;
use crate::host::platform::Network;
use crate::seeds::resolver::Resolver;
use crate::transport::{Monitor, TransportKind, TransportStats};

/// Adds the kind of the transport to its own statistics.
#[derive(Debug)]
pub(crate) struct HostMonitor {
    pub(crate) kind: Option<TransportKind>,
    pub(crate) transport: Option<Arc<dyn Monitor>>,
}

impl Monitor for HostMonitor {
    fn report(&self, stats: &mut TransportStats) {
        if let Some(transport) = &self.transport {
            transport.report(stats);
        }
        stats.kind = self.kind;
    }
}

#[derive(Debug)]
pub(crate) struct SystemNetwork {
    pub(crate) resolver: Resolver,
    pub(crate) address_watch: Option<AddressWatch>,
    pub(crate) addresses: AddressMap,
    pub(crate) monitor: Arc<dyn Monitor>,
}

impl Network for SystemNetwork {
    fn set_waker(&mut self, waker: Waker) {
        self.resolver.set_waker(waker);
    }

    fn set_seeds(&mut self, seeds: &[String]) -> Result<(), SpawnError> {
        self.resolver.set_seeds(seeds)
    }

    fn has_pending_seeds(&self) -> bool {
        self.resolver.has_pending_seeds()
    }

    fn poll_seeds(
        &mut self,
        now: Instant,
        node: &mut Node,
        faults: &mut Faults,
    ) -> Option<Instant> {
        if let Some(watch) = &mut self.address_watch {
            faults.lost_address = watch.poll(now, node, &System);
        }
        self.resolver.poll(now, node, faults)
    }

    fn may_send(&mut self, now: Instant, to: SocketAddr) -> bool {
        (self.address_watch.as_mut()).is_none_or(|watch| watch.may_send(now, to.ip(), &System))
    }

    fn outgoing(&self, to: SocketAddr) -> SocketAddr {
        self.addresses.outgoing(to)
    }

    fn incoming(&self, from: SocketAddr) -> SocketAddr {
        let from = self.addresses.incoming(from);
        if let Some(watch) = &self.address_watch {
            watch.on_received(from.ip());
        }
        from
    }

    fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        Some(Arc::clone(&self.monitor))
    }
}
