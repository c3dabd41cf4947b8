//! Datagrams in flight.

use super::arena::{Arena, Slot};
use super::network::Endpoint;
use super::time::Time;
use crate::num::{narrow, position};

/// A datagram in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parcel {
    pub(crate) from: Endpoint,
    pub(crate) to: Endpoint,
    pub(crate) slot: Slot,
    pub(crate) leg: Leg,
    pub(crate) sent: Time,
}

/// Where a datagram is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leg {
    /// In the network.
    Network,
    /// In the queue of the receiver's downlink.
    Downlink,
    /// Arrived, and waiting for a slow process.
    Inside,
    /// Refused, and that report is on its way back to the sender.
    Refused,
}

/// All datagrams in flight.
#[derive(Debug, Default)]
pub(crate) struct Parcels {
    arena: Arena,
    parcels: Vec<Parcel>,
    free: Vec<u32>,
}

impl Parcels {
    pub(crate) fn arena(&self) -> &Arena {
        &self.arena
    }

    pub(crate) fn arena_mut(&mut self) -> &mut Arena {
        &mut self.arena
    }

    pub(crate) fn insert(&mut self, parcel: Parcel) -> u32 {
        if let Some(number) = self.free.pop()
            && let Some(place) = self.parcels.get_mut(position(number))
        {
            *place = parcel;
            return number;
        }
        self.parcels.push(parcel);
        narrow(self.parcels.len().saturating_sub(1))
    }

    /// Removes a datagram. Its bytes stay until their slot is freed.
    pub(crate) fn take(&mut self, number: u32) -> Option<Parcel> {
        let parcel = self.parcels.get(position(number)).copied()?;
        self.free.push(number);
        Some(parcel)
    }
}
