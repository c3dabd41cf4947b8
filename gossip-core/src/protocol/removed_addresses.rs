//! The addresses of members that were removed while down (rule N12).
//!
//! If a partition outlasts `remove_after`, each side removes the other, and without seeds there it
//! would never make contact again. A node therefore retries these addresses occasionally, until the
//! member returns or newer addresses evict it.

use core::net::SocketAddr;

use crate::api::config::Admission;
use crate::base::bounded::Bounded;
use crate::base::identity::NodeId;

/// The maximum number of addresses. A few suffice, since one member that responds brings the
/// others.
pub(crate) const MAX_REMOVED_ADDRESSES: usize = 32;

/// The most recently removed members with their addresses, oldest first and without duplicates.
#[derive(Debug, Default)]
pub(crate) struct RemovedAddresses(Bounded<(NodeId, SocketAddr), MAX_REMOVED_ADDRESSES>);

impl RemovedAddresses {
    /// Records a member that was removed while down.
    pub(crate) fn record(&mut self, id: NodeId, address: SocketAddr) {
        self.forget(id);
        self.0.push((id, address));
    }

    /// Stops contacting a member.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.0.retain(|(known, _)| *known != id);
    }

    /// Stops contacting the members that a list excludes.
    pub(crate) fn retain_admitted(&mut self, admit: &Admission) {
        self.0.retain(|(id, address)| admit.admits(*id, *address));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        self.0.iter().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The member at a position, with its address.
    pub(crate) fn get(&self, at: usize) -> Option<(NodeId, SocketAddr)> {
        self.0.get(at).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_addresses_are_remembered_each_once() {
        let mut addresses = RemovedAddresses::default();
        let at = |port: u16| SocketAddr::from(([10, 0, 0, 1], port));
        for n in 0..100 {
            addresses.record(NodeId::from_u64(n), at(1));
            addresses.record(NodeId::from_u64(n), at(2));
        }
        assert_eq!(addresses.len(), MAX_REMOVED_ADDRESSES);
        assert_eq!(addresses.get(0), Some((NodeId::from_u64(68), at(2))));
        addresses.forget(NodeId::from_u64(68));
        assert_eq!(addresses.get(0), Some((NodeId::from_u64(69), at(2))));
        assert_eq!(addresses.get(MAX_REMOVED_ADDRESSES), None);
    }
}
