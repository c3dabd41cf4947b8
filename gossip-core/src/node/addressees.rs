//! Who is addressed by sealed datagrams: the generations of this process, and the seeds.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::base::bounded::Bounded;
use crate::base::origin::Origin;
use crate::base::recent_arrivals::RecentArrivals;
use crate::base::time::Instant;
use crate::wire::encryption::Addressee;

/// For how many of this process's latest generations encrypted datagrams are accepted. After it
/// raises its generation, peers address the earlier one until they learn of that.
const MAX_OWN_ADDRESSEES: usize = 4;

/// The maximum number of seeds whose id and generation are remembered.
const MAX_KNOWN_SEEDS: usize = 32;

/// A node's encryption state, apart from its keys.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The decryption buffer, reused to avoid allocation.
    pub(super) plaintext: Vec<u8>,
    /// The generations of this process that peers may address, oldest first.
    addressees: heapless::Deque<Addressee, MAX_OWN_ADDRESSEES>,
    /// The senders that responded from addresses with no known id, oldest first.
    seeds: Bounded<(SocketAddr, Origin), MAX_KNOWN_SEEDS>,
    /// The address and time of the last `Event::EncryptionMismatch` since the keys changed.
    pub(super) mismatch: Option<(SocketAddr, Instant)>,
    /// The extension of the members' replay windows.
    pub(super) recent_arrivals: RecentArrivals,
}

impl Keys {
    /// Starts accepting encrypted datagrams that are addressed to this generation of this node.
    pub(super) fn add_generation(&mut self, sender: Origin) {
        if self.addressees.is_full() {
            self.addressees.pop_front();
        }
        let fits = self.addressees.push_back(Addressee::of(sender)).is_ok();
        debug_assert!(fits, "the eldest has made room");
    }

    /// Records the sender that responded from an address.
    pub(super) fn record_seed(&mut self, address: SocketAddr, sender: Origin) {
        self.seeds.retain(|(known, _)| *known != address);
        self.seeds.push((address, sender));
    }

    /// The sender that last responded from an address.
    pub(super) fn seed_at(&self, address: SocketAddr) -> Option<Origin> {
        let known = self.seeds.iter().find(|(known, _)| *known == address);
        known.map(|(_, sender)| *sender)
    }

    pub(super) fn is_for_this_node(&self, to: Addressee) -> bool {
        self.addressees.iter().any(|sender| *sender == to)
    }
}
