//! Hosts that answer datagrams with "port unreachable".

use super::World;
use crate::sim::host::{Process, REFUSAL_BYTES, Refusals};
use crate::sim::hosts::HostId;
use crate::sim::parcels::{Leg, Parcel};
use crate::sim::queue::Due;

impl World {
    /// Sets when a host refuses datagrams. Refusals cross the network like datagrams, without a
    /// rate limit.
    #[doc(hidden)]
    pub fn set_refusals(&mut self, id: HostId, refusals: Refusals) {
        if let Some(host) = self.host_mut(id) {
            host.refusals = refusals;
        }
    }

    /// Returns a refusal to the sender of a datagram that has arrived, if the host sends one.
    pub(super) fn refuse(&mut self, parcel: Parcel) -> Option<()> {
        let (now, host) = (self.now, self.host(parcel.to.host));
        match host.refusals {
            Refusals::WhileStopped if host.node().is_none() => {}
            Refusals::Always => {}
            _ => return None,
        }
        let sender = self.hosts.get(parcel.from.host.position())?.id();
        let passage = self
            .network
            .carry(now, parcel.to.host, sender, REFUSAL_BYTES)
            .first()?;
        let (slot, leg) = (self.parcels.arena_mut().store(&[0]), Leg::Refused);
        let number = self.parcels.insert(Parcel {
            slot,
            leg,
            ..parcel
        });
        self.queue.push(passage.ends(now), Due::Arrival(number));
        Some(())
    }

    /// Reports a refusal to the sender of the datagram, if it is running.
    pub(super) fn on_refusal(&mut self, parcel: Parcel) -> Option<HostId> {
        self.parcels.arena_mut().free(parcel.slot);
        let (now, id) = (self.now, parcel.from.host);
        let host = self.host_mut(id)?;
        let instant = host.instant(now);
        let Process::Running(node) = &mut host.process else {
            return None;
        };
        node.handle_refusal(instant, parcel.to.address());
        self.settle(id);
        Some(id)
    }
}
