//! The senders of rejected datagrams, grouped by reason, with remedies.

use std::net::SocketAddr;
use std::time::Duration;

use gossip_mio::gossip_core::{Node, RejectReason, Rejection, Status};

/// A sender is reported for this long after its last rejected datagram.
const REJECTION_WINDOW: Duration = Duration::from_mins(10);

/// A sender that has become a member is no longer reported after this many gossip intervals without
/// a rejected datagram.
const FIXED_AFTER_INTERVALS: u32 = 3;

/// The recent senders of datagrams that were rejected for one reason.
#[derive(Debug)]
pub(crate) struct Rejected {
    pub(crate) reason: RejectReason,
    pub(crate) senders: Vec<Rejection>,
}

impl Rejected {
    pub(super) fn of(node: &Node, interval: Duration) -> Vec<Self> {
        let mut recent: Vec<_> = node
            .rejections()
            .filter(|one| one.age < REJECTION_WINDOW)
            .collect();
        let has_stopped = |one: &Rejection| one.age > interval * FIXED_AFTER_INTERVALS;
        if recent.iter().any(has_stopped) {
            for member in node.members().filter(|one| one.status() == Status::Up) {
                let address = member.address();
                recent.retain(|one| one.address != address || !has_stopped(one));
            }
        }
        let groups = recent.chunk_by(|a, b| a.reason == b.reason);
        let group = |senders: &[Rejection]| {
            Some(Self {
                reason: senders.first()?.reason,
                senders: senders.to_vec(),
            })
        };
        groups.filter_map(group).collect()
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.senders.iter().map(|one| one.address).collect()
    }

    /// The datagrams and their senders, as a noun phrase.
    pub(crate) fn summary(&self) -> String {
        let addresses: Vec<_> = self.addresses().iter().map(ToString::to_string).collect();
        let (what, addresses) = (what(self.reason), addresses.join(", "));
        match self.reason {
            RejectReason::AdvertisedNotAdmitted => format!("{what} (unverified {addresses})"),
            _ => format!("{what} (unverified source {addresses})"),
        }
    }

    pub(crate) fn sentence(&self) -> String {
        format!("{}: {}", self.summary(), remedy(self.reason))
    }
}

pub(super) fn what(reason: RejectReason) -> &'static str {
    match reason {
        RejectReason::Cluster => "datagrams from another cluster",
        RejectReason::UnknownKey => "datagrams encrypted with an unknown key",
        RejectReason::Plaintext => "plaintext datagrams, while this node requires encryption",
        RejectReason::Encrypted => "encrypted datagrams, while this node has no key",
        RejectReason::SourceNotAdmitted => "datagrams from an address that is not admitted",
        RejectReason::NameNotAdmitted => "datagrams from a node whose name is not admitted",
        RejectReason::AdvertisedNotAdmitted => "a node whose advertised address is not admitted",
        RejectReason::Version => "datagrams of another protocol version",
        _ => "rejected datagrams",
    }
}

pub(crate) fn remedy(reason: RejectReason) -> &'static str {
    match reason {
        RejectReason::Cluster => "compare --cluster on both nodes",
        RejectReason::UnknownKey => "compare gossip keys list on both nodes, and use one key file",
        RejectReason::Plaintext => {
            "start the sender with the cluster's --key-file, and without --encryption accept"
        }
        RejectReason::Encrypted => "use the same --key-file on both nodes, or on neither",
        RejectReason::SourceNotAdmitted => "if it belongs here, add it to --admit on every node",
        RejectReason::NameNotAdmitted => "if it belongs here, add it to --admit-name on every node",
        RejectReason::AdvertisedNotAdmitted => {
            "correct its --advertise, or add the address to --admit on every node"
        }
        RejectReason::Version => "upgrade all nodes",
        _ => "compare the settings of both nodes",
    }
}
