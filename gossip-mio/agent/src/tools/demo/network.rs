//! A loopback network that can be partitioned without privileges.
//!
//! Each node has an ordinary UDP socket, but advertises the address of a relay. The relay passes a
//! datagram on from the sender's own relay, so nodes see only advertised addresses.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

const MAX_UDP_PAYLOAD: usize = 65_535;

/// A node's connection to the network.
struct Port {
    advertised: SocketAddr,
    relay: Arc<UdpSocket>,
    /// The address of the node's own socket.
    node: SocketAddr,
}

#[derive(Default)]
struct Switch {
    ports: Vec<Port>,
    /// The advertised addresses on one side of the partition.
    cut_off: HashSet<SocketAddr>,
}

impl Switch {
    /// The socket to forward a datagram from and its destination, or `None` to drop it.
    fn route(
        &self,
        node: SocketAddr,
        advertised: SocketAddr,
    ) -> Option<(Arc<UdpSocket>, SocketAddr)> {
        // A new node may have been given the socket address of one that has stopped.
        let from = self.ports.iter().rfind(|port| port.node == node)?;
        let to = self
            .ports
            .iter()
            .find(|port| port.advertised == advertised)?;
        let is_receiver_gone = (self.ports.iter().rfind(|port| port.node == to.node))
            .is_some_and(|latest| latest.advertised != advertised);
        let crosses = self.cut_off.contains(&from.advertised) != self.cut_off.contains(&advertised);
        (!is_receiver_gone && !crosses).then(|| (Arc::clone(&from.relay), to.node))
    }
}

#[derive(Clone, Default)]
pub(super) struct Network(Arc<Mutex<Switch>>);

impl Network {
    /// Returns a socket for a node, and the address to advertise: `former`, or else a new one.
    pub(super) fn attach(&self, former: Option<SocketAddr>) -> io::Result<(UdpSocket, SocketAddr)> {
        let socket = bind()?;
        let mut switch = self.lock();
        let known = (switch.ports.iter()).position(|port| Some(port.advertised) == former);
        let relay = match known {
            Some(index) => switch.ports.remove(index).relay,
            None => self.start_relay()?,
        };
        let advertised = relay.local_addr()?;
        switch.ports.push(Port {
            advertised,
            relay,
            node: socket.local_addr()?,
        });
        Ok((socket, advertised))
    }

    /// Drops all datagrams between these advertised addresses and the others.
    pub(super) fn cut_off(&self, side: impl IntoIterator<Item = SocketAddr>) {
        self.lock().cut_off = side.into_iter().collect();
    }

    pub(super) fn heal(&self) {
        self.lock().cut_off.clear();
    }

    /// Starts a thread that forwards datagrams until the process exits.
    fn start_relay(&self) -> io::Result<Arc<UdpSocket>> {
        let relay = Arc::new(bind()?);
        let (network, socket, advertised) = (self.clone(), Arc::clone(&relay), relay.local_addr()?);
        thread::Builder::new().spawn(move || network.forward(&socket, advertised))?;
        Ok(relay)
    }

    fn forward(&self, relay: &UdpSocket, advertised: SocketAddr) {
        let mut buffer = vec![0; MAX_UDP_PAYLOAD];
        loop {
            let (length, source) = match relay.recv_from(&mut buffer) {
                Ok(received) => received,
                // Windows reports here that an earlier datagram went to a node that has stopped.
                Err(error) if error.kind() == ErrorKind::ConnectionReset => continue,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                // The node becomes unreachable, so the current step fails at its time limit.
                Err(_) => return,
            };
            let route = self.lock().route(source, advertised);
            if let (Some((socket, to)), Some(payload)) = (route, buffer.get(..length)) {
                // A failed send is one more lost datagram.
                let _ = socket.send_to(payload, to);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Switch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn bind() -> io::Result<UdpSocket> {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
}
