//! The recent senders of rejected datagrams, by reason. They are recorded for diagnosis only and
//! never affect the protocol.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::base::time::Instant;
use crate::context::count;

/// The maximum number of addresses that [`Node::rejections`](crate::Node::rejections)
/// keeps for each reason.
pub const MAX_REJECTED_SENDERS: usize = 8;

/// A configuration mismatch that makes a node reject another node's datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum RejectReason {
    /// The sender has another [cluster name](crate::Config::cluster).
    Cluster,
    /// The sender encrypts with a key that this node does not hold.
    UnknownKey,
    /// The sender does not encrypt, and this node requires encryption.
    Plaintext,
    /// The sender encrypts, and this node has no key.
    Encrypted,
    /// [`Config::admit`](crate::Config::admit) excludes the source address.
    SourceNotAdmitted,
    /// [`Config::admit`](crate::Config::admit) excludes the sender's name.
    NameNotAdmitted,
    /// [`Config::admit`](crate::Config::admit) excludes the address that a node advertises.
    AdvertisedNotAdmitted,
    /// The sender uses another protocol version.
    Version,
}

/// The datagrams from one address that were rejected for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// Why they were rejected.
    pub reason: RejectReason,
    /// Their source address, or the advertised one for [`RejectReason::AdvertisedNotAdmitted`]. It
    /// is unverified: anyone who can reach the port can forge it.
    pub address: SocketAddr,
    /// How many were rejected since the address entered the list.
    pub datagrams: u64,
    /// The time from the most recent one to the node's latest input.
    pub age: Duration,
}

#[derive(Debug)]
struct RejectionEntry {
    reason: RejectReason,
    address: SocketAddr,
    datagrams: u64,
    last: Instant,
}

/// The recent senders of rejected datagrams. Each reason has its own capacity, so a flood of one
/// kind cannot hide the others.
#[derive(Debug, Default)]
pub(super) struct Rejections {
    /// Sorted by reason and address.
    entries: Vec<RejectionEntry>,
}

impl Rejections {
    /// The entries, with their ages at `now`.
    pub(super) fn iter(&self, now: Instant) -> impl Iterator<Item = Rejection> + '_ {
        self.entries.iter().map(move |entry| Rejection {
            reason: entry.reason,
            address: entry.address,
            datagrams: entry.datagrams,
            age: now - entry.last,
        })
    }

    pub(super) fn record(&mut self, now: Instant, reason: RejectReason, address: SocketAddr) {
        let key = |entry: &RejectionEntry| (entry.reason, entry.address);
        if let Ok(at) = self.entries.binary_search_by_key(&(reason, address), key)
            && let Some(entry) = self.entries.get_mut(at)
        {
            entry.last = now;
            return count(&mut entry.datagrams);
        }
        let entries = self.entries.iter().enumerate();
        let same_reason = entries.filter(|(_, entry)| entry.reason == reason);
        if same_reason.clone().count() >= MAX_REJECTED_SENDERS
            && let Some((oldest, _)) = same_reason.min_by_key(|(_, entry)| entry.last)
        {
            self.entries.remove(oldest);
        }
        let at = self.entries.partition_point(|e| key(e) < (reason, address));
        let entry = RejectionEntry {
            reason,
            address,
            datagrams: 1,
            last: now,
        };
        self.entries.insert(at, entry);
    }
}
