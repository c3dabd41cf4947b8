//! Binds and opens the built-in transport that the settings select.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use super::auto::Auto;
use super::tcp::{self, Tcp};
use super::tls::Tls;
use super::udp::Udp;
use super::{Transport, TransportKind, socket};
use crate::address::interfaces;
use crate::address::placement::Placement;
use crate::config::settings::{Config, SpawnError};
use crate::reactor::Reactor;

/// How many further ports `auto` tries if TCP is in use on the one that the system chose for UDP.
const MAX_PORT_RETRIES: usize = 32;

/// The bound, nonblocking sockets of a built-in transport.
pub(crate) enum Sockets {
    Udp(UdpSocket),
    Tcp(TcpListener),
    Auto(UdpSocket, TcpListener),
}

/// Binds the sockets of `config.transport`. A `supplied` socket takes the place of `config.bind`.
pub(crate) fn bind(config: &Config, supplied: Option<UdpSocket>) -> Result<Sockets, SpawnError> {
    let supplied = supplied.map(adopt).transpose()?;
    let address = config.bind;
    let refused = |source| SpawnError::Bind { address, source };
    let scoped = interfaces::with_scope(address);
    match (config.transport, supplied) {
        (TransportKind::Udp, Some(socket)) => Ok(Sockets::Udp(socket)),
        (TransportKind::Udp, None) => socket::bind(scoped).map(Sockets::Udp).map_err(refused),
        (TransportKind::Tcp, None) => tcp::listen(scoped).map(Sockets::Tcp).map_err(refused),
        (TransportKind::Auto, None) => bind_both(scoped).map_err(refused),
        (TransportKind::Auto, Some(socket)) => {
            let address = socket.local_addr().map_err(SpawnError::System)?;
            let refused = |source| SpawnError::Bind { address, source };
            let listener = tcp::listen(address).map_err(refused)?;
            Ok(Sockets::Auto(socket, listener))
        }
        (kind, _) => Err(SpawnError::Transport(format!(
            "transport = {kind} cannot use a UDP socket: remove the socket, or use udp or auto"
        ))),
    }
}

/// Prepares a socket that the application has bound.
fn adopt(socket: UdpSocket) -> Result<UdpSocket, SpawnError> {
    if let Ok(peer) = socket.peer_addr() {
        return Err(SpawnError::Transport(format!(
            "the socket is connected to {peer} and reaches no other peer: pass one that is only bound"
        )));
    }
    socket.set_nonblocking(true).map_err(SpawnError::System)?;
    Ok(socket)
}

/// Binds UDP and TCP to the same port. For port 0 it searches for one that is free for both.
fn bind_both(address: SocketAddr) -> io::Result<Sockets> {
    // A rejected port stays bound until the end, so that the system does not offer it again.
    let mut rejected = Vec::new();
    loop {
        let socket = socket::bind(address)?;
        match tcp::listen(socket.local_addr()?) {
            Ok(listener) => return Ok(Sockets::Auto(socket, listener)),
            Err(error)
                if error.kind() == ErrorKind::AddrInUse
                    && address.port() == 0
                    && rejected.len() < MAX_PORT_RETRIES =>
            {
                rejected.push(socket);
            }
            Err(error) => return Err(error),
        }
    }
}

impl Sockets {
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Udp(socket) | Self::Auto(socket, _) => socket.local_addr(),
            Self::Tcp(listener) => listener.local_addr(),
        }
    }

    pub(crate) fn is_ipv6_only(&self) -> bool {
        match self {
            Self::Udp(socket) | Self::Auto(socket, _) => socket::is_ipv6_only(socket.into()),
            Self::Tcp(listener) => socket::is_ipv6_only(listener.into()),
        }
    }

    /// Creates the transport.
    pub(crate) fn open(
        self,
        placement: &Placement,
        tls: Option<Tls>,
        reactor: &Arc<dyn Reactor>,
    ) -> Result<Box<dyn Transport>, SpawnError> {
        let config = &placement.config;
        let udp = |socket| {
            let mut udp = Udp::new(socket, config, &**reactor).map_err(SpawnError::System)?;
            if let Some(arrivals) = &placement.arrivals {
                udp.record_arrivals(arrivals.clone());
            }
            Ok::<_, SpawnError>(udp)
        };
        let tcp = |listener| {
            let addresses = placement.addresses.clone();
            let mut tcp =
                Tcp::new(listener, config, addresses, tls, reactor).map_err(SpawnError::System)?;
            tcp.arrivals.clone_from(&placement.arrivals);
            Ok::<_, SpawnError>(tcp)
        };
        Ok(match self {
            Self::Udp(socket) => Box::new(udp(socket)?),
            Self::Tcp(listener) => Box::new(tcp(listener)?),
            Self::Auto(socket, listener) => Box::new(Auto::new(udp(socket)?, tcp(listener)?)),
        })
    }
}
