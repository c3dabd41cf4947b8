//! The network protocols of each transport, for messages about ports and firewalls.

use gossip_mio::TransportKind;

/// The protocol that a firewall must allow, such as "TCP".
pub(crate) fn needed_by(transport: TransportKind) -> &'static str {
    match transport {
        TransportKind::Tcp => "TCP",
        TransportKind::Auto => "UDP or TCP",
        _ => "UDP",
    }
}
