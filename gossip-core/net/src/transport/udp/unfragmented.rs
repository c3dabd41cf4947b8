//! Sends large datagrams without IP fragmentation.
//!
//! Regular datagrams keep the socket's own setting, because a `max_datagram` above the path MTU
//! depends on fragmentation. IPv4 has no such option per datagram, so it is set around each call.

use std::io;
use std::net::SocketAddr;

#[cfg(target_os = "linux")]
use rustix::io::Errno;
use socket2::Socket;

/// Whether this platform can forbid fragmentation.
pub(super) const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// Runs `send` with fragmentation forbidden.
#[cfg(target_os = "linux")]
pub(super) fn send<T>(socket: &Socket, to: SocketAddr, send: impl FnOnce() -> T) -> io::Result<T> {
    use rustix::net::sockopt::{
        Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, ip_mtu_discover, ipv6_mtu_discover,
        set_ip_mtu_discover, set_ipv6_mtu_discover,
    };

    let result;
    // The IPv4 option also governs the mapped destinations of a dual-stack socket.
    if to.ip().to_canonical().is_ipv4() {
        let before = ip_mtu_discover(socket)?;
        set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DO)?;
        result = send();
        set_ip_mtu_discover(socket, before)?;
    } else {
        let before = ipv6_mtu_discover(socket)?;
        set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::DO)?;
        result = send();
        set_ipv6_mtu_discover(socket, before)?;
    }
    Ok(result)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn send<T>(_: &Socket, _: SocketAddr, send: impl FnOnce() -> T) -> io::Result<T> {
    Ok(send())
}

/// Counts a datagram above the path MTU as sent. That is the expected fate of a probe, not a fault.
pub(super) fn drop_oversized(sent: io::Result<usize>) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    if sent.as_ref().err().and_then(Errno::from_io_error) == Some(Errno::MSGSIZE) {
        return Ok(1);
    }
    sent
}
