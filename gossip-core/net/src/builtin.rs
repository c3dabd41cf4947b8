//! Binds and opens the built-in transport that the settings select.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use gossip_core::adapter::transport::Transport;
use gossip_core::adapter::{Config, SpawnError, TransportKind};

use crate::reactor::Reactor;
use crate::udp::Udp;
use crate::{interfaces, socket};

/// The bound, nonblocking sockets of a built-in transport.
pub(crate) enum Sockets {
    Udp(UdpSocket),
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
        (kind, _) => Err(SpawnError::Transport(format!(
            "transport = {kind} is not supported here: use udp"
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

impl Sockets {
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Udp(socket) => socket.local_addr(),
        }
    }

    pub(crate) fn is_ipv6_only(&self) -> bool {
        match self {
            Self::Udp(socket) => socket::is_ipv6_only(socket.into()),
        }
    }

    /// Creates the transport. `config.advertise` is set, and its port 0 stands for the bound port.
    pub(crate) fn open(
        self,
        config: &Config,
        reactor: &Arc<dyn Reactor>,
    ) -> Result<Box<dyn Transport>, SpawnError> {
        match self {
            Self::Udp(socket) => {
                let udp = Udp::new(socket, config, &**reactor).map_err(SpawnError::System)?;
                Ok(Box::new(udp))
            }
        }
    }
}
