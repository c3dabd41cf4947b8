//! Creation of TCP sockets, with the same address families as the UDP socket.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::reactor::start_connect;
use crate::transport::timestamps::StreamArrival;

/// The accept queue holds a whole cluster that dials one seed at the same time.
const BACKLOG: i32 = 1024;

/// The kernel's send buffer. Left to grow, it would hold megabytes of stale datagrams for a slow
/// peer, where the pool can neither drop them nor see the stall.
const SEND_BUFFER_BYTES: usize = 256 << 10;

/// Binds a nonblocking listener. An IPv6 listener is dual stack regardless of the system's default.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = create(address)?;
    let listener = match socket.bind(&address.into()) {
        Ok(()) => {
            socket.listen(BACKLOG)?;
            TcpListener::from(socket)
        }
        // Where sockets are IPv6-only by default, another program may own the IPv4 port.
        Err(error) if address.is_ipv6() && error.kind() == ErrorKind::AddrInUse => {
            TcpListener::bind(address)?
        }
        Err(error) => return Err(error),
    };
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Starts a nonblocking connect on behalf of the listener at `local`.
pub(super) fn dial(
    local: SocketAddr,
    to: SocketAddr,
    max_segment: Option<u32>,
) -> io::Result<TcpStream> {
    if local.is_ipv4() && to.is_ipv6() {
        let reason = "the node is bound to an IPv4 address";
        return Err(io::Error::new(ErrorKind::AddrNotAvailable, reason));
    }
    let socket = create(local)?;
    socket.set_nonblocking(true)?;
    tune(&SockRef::from(&socket))?;
    if let Some(bytes) = max_segment {
        limit_segments(&socket, bytes);
    }
    if needs_source(local, to) {
        let mut source = local;
        source.set_port(0);
        socket.bind(&source.into())?;
    }
    start_connect(&socket, to)?;
    Ok(socket.into())
}

/// Sets `TCP_MAXSEG`. If the system refuses, the connection is still worth trying.
#[cfg(all(unix, not(target_os = "redox")))]
fn limit_segments(socket: &Socket, bytes: u32) {
    let _ = socket.set_tcp_mss(bytes);
}

#[cfg(not(all(unix, not(target_os = "redox"))))]
const fn limit_segments(_: &Socket, _: u32) {}

/// Sets the options of a connection.
pub(super) fn tune(socket: &SockRef<'_>) -> io::Result<()> {
    // The pool batches frames itself, and a heartbeat must not wait for an acknowledgement.
    socket.set_tcp_nodelay(true)?;
    // Some systems refuse a size above their limit. Their default is small enough.
    let _ = socket.set_send_buffer_size(SEND_BUFFER_BYTES);
    StreamArrival::request(socket);
    Ok(())
}

/// Whether the system might choose another source IP than the bound one. Binding is avoided
/// otherwise, because it reserves an ephemeral port for all destinations until `TIME_WAIT` ends.
fn needs_source(local: SocketAddr, to: SocketAddr) -> bool {
    let ip = local.ip().to_canonical();
    let is_loopback_alias = ip.is_ipv4() && ip.is_loopback() && ip != Ipv4Addr::LOCALHOST;
    !ip.is_unspecified() && (ip != to.ip().to_canonical() || is_loopback_alias)
}

fn create(local: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(local),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if local.is_ipv6() {
        // Some systems, such as OpenBSD, have no dual-stack sockets. IPv6 still works there.
        let _ = socket.set_only_v6(false);
    }
    // A restarted node binds its port while old connections linger on it, including outbound ones
    // that got it as their ephemeral port. On Windows the option would allow two listeners.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_source_is_bound_unless_the_system_would_choose_it() {
        for (local, to, expected) in [
            ("0.0.0.0:1", "10.0.0.2:1", false),
            ("[::]:1", "[::ffff:10.0.0.2]:1", false),
            ("10.0.0.1:1", "10.0.0.1:2", false),
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("10.0.0.1:1", "10.0.0.2:1", true),
            ("127.0.0.2:1", "127.0.0.2:2", true),
            ("[fe80::1%3]:1", "[fe80::2%3]:1", true),
        ] {
            let needed = needs_source(address(local), address(to));
            assert_eq!(needed, expected, "{local} to {to}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_connection_comes_from_the_bound_ip_without_delay() {
        let peer = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = address("127.0.0.2:1");
        let stream = dial(local, peer.local_addr().unwrap(), None).unwrap();
        assert_eq!(peer.accept().unwrap().1.ip(), local.ip());
        assert!(stream.nodelay().unwrap());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_segment_limit_applies_in_both_directions() {
        let peer = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = peer.local_addr().unwrap();
        let dialled = dial(address("127.0.0.1:1"), to, Some(500)).unwrap();
        for stream in [peer.accept().unwrap().0, dialled] {
            assert!(SockRef::from(&stream).tcp_mss().unwrap() <= 500);
        }
    }

    #[test]
    fn a_port_is_rebound_while_its_connections_linger_but_never_shared() {
        let listener = listen(address("127.0.0.1:0")).unwrap();
        let local = listener.local_addr().unwrap();
        assert_eq!(listen(local).unwrap_err().kind(), ErrorKind::AddrInUse);
        let _client = TcpStream::connect(local).unwrap();
        listener.set_nonblocking(false).unwrap();
        drop(listener.accept().unwrap());
        drop(listener);
        listen(local).unwrap();
    }
}
