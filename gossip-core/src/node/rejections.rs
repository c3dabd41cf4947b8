//! Determines why a datagram was rejected, and records its sender.

use core::net::SocketAddr;

use super::machine::Node;
use super::rejection_log::{RejectReason, Rejection};
use crate::wire::frame::{self, PROTOCOL_VERSION, Refused, SEALED_FLAG};

impl Node {
    /// The nodes whose datagrams were rejected because of a configuration mismatch, sorted by
    /// reason and address. Such a node gets no response, so only the receiver knows the reason.
    ///
    /// Each reason keeps its [`MAX_REJECTED_SENDERS`](crate::MAX_REJECTED_SENDERS) most recent
    /// addresses. Damaged datagrams and those of other protocols are only counted, in
    /// [`Metrics::dropped`](crate::Metrics::dropped).
    pub fn rejections(&self) -> impl Iterator<Item = Rejection> + '_ {
        self.rejections.iter(self.env.now)
    }

    pub(super) fn record_rejection(&mut self, reason: RejectReason, address: SocketAddr) {
        self.rejections.record(self.env.now, reason, address);
    }

    /// Records a datagram from an address that is not admitted.
    pub(super) fn record_excluded_source(&mut self, from: SocketAddr, datagram: &[u8]) {
        if flags_of(datagram).is_some() {
            self.record_rejection(RejectReason::SourceNotAdmitted, from);
        }
    }

    /// Records the first of a member's advertised addresses that is not admitted.
    pub(super) fn record_excluded_advertised(&mut self, mut all: impl Iterator<Item = SocketAddr>) {
        if let Some(address) = all.find(|one| !self.env.config.admit.admits_address(*one)) {
            self.record_rejection(RejectReason::AdvertisedNotAdmitted, address);
        }
    }

    /// Records a datagram whose frame could not be opened.
    pub(super) fn record_refused(&mut self, from: SocketAddr, refused: Refused, datagram: &[u8]) {
        let reason = match (refused, flags_of(datagram)) {
            (Refused::Version(_), _) => RejectReason::Version,
            (Refused::Cluster, Some(_)) => RejectReason::Cluster,
            // Without a key, the end of the authentication tag is read as a checksum.
            (Refused::Checksum, Some(SEALED_FLAG)) => RejectReason::Encrypted,
            #[cfg(feature = "encryption")]
            (Refused::Key, _) => RejectReason::UnknownKey,
            #[cfg(feature = "encryption")]
            (Refused::Plaintext, _) => RejectReason::Plaintext,
            _ => return,
        };
        self.record_rejection(reason, from);
    }
}

/// The flags of a datagram that looks like a frame of this protocol version, in any cluster.
fn flags_of(datagram: &[u8]) -> Option<u8> {
    match datagram.first_chunk::<{ frame::FRAME_HEADER_BYTES + frame::FRAME_TRAILER_BYTES }>()? {
        [PROTOCOL_VERSION, flags @ (0 | SEALED_FLAG), ..] => Some(*flags),
        _ => None,
    }
}
