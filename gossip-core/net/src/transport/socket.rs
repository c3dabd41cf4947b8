//! Creation of the UDP socket.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};

use socket2::{Domain, Protocol, SockRef, Socket, Type};

/// Binds a nonblocking socket. An IPv6 socket is dual stack regardless of the system's default.
pub(crate) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        // Some systems, such as OpenBSD, have no dual-stack sockets. IPv6 still works there.
        let _ = socket.set_only_v6(false);
    }
    let socket = match socket.bind(&address.into()) {
        Ok(()) => UdpSocket::from(socket),
        // Where sockets are IPv6-only by default, another program may own the IPv4 port.
        Err(error) if address.is_ipv6() && error.kind() == ErrorKind::AddrInUse => {
            UdpSocket::bind(address)?
        }
        Err(error) => return Err(error),
    };
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Whether the socket is an IPv6 socket that receives no IPv4 datagrams.
pub(crate) fn is_ipv6_only(socket: SockRef<'_>) -> bool {
    let is_ipv6 = socket.local_addr().is_ok_and(|local| local.is_ipv6());
    is_ipv6 && socket.only_v6().unwrap_or(false)
}
