//! The UDP probes of the `auto` transport: `magic (4) | kind (1) | token (8) | address (18)`.

use std::net::SocketAddr;

use super::frame::{address_from_bytes, address_to_bytes};

/// No gossip datagram starts with these bytes, because its first byte is the protocol version.
const UDP_PROBE_MAGIC: [u8; 4] = *b"GSPU";

/// A probe, or the reply that echoes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UdpProbe {
    pub(super) is_reply: bool,
    pub(super) token: u64,
    /// The probed address. Behind NAT, the reply can come from another one.
    pub(super) address: SocketAddr,
}

impl UdpProbe {
    pub(super) fn encode(self) -> Vec<u8> {
        let (token, address) = (self.token.to_le_bytes(), address_to_bytes(self.address));
        let parts: [&[u8]; 4] = [&UDP_PROBE_MAGIC, &[self.is_reply.into()], &token, &address];
        parts.concat()
    }

    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        let [kind @ (0 | 1), rest @ ..] = payload.strip_prefix(&UDP_PROBE_MAGIC)? else {
            return None;
        };
        let (token, address) = rest.split_first_chunk()?;
        Some(Self {
            is_reply: *kind == 1,
            token: u64::from_le_bytes(*token),
            address: address_from_bytes(address.try_into().ok()?),
        })
    }
}
