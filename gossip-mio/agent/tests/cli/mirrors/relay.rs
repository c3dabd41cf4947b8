//! A loopback network that can cut off one node. Each node advertises a socket of the relay.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Three nodes, and two later addresses for one of them.
const NODES: usize = 5;

pub(super) struct Relay {
    sockets: [UdpSocket; NODES],
    nodes: Mutex<[Option<SocketAddr>; NODES]>,
    isolated: Mutex<Option<usize>>,
}

impl Relay {
    pub(super) fn start() -> Arc<Self> {
        Arc::new(Self {
            sockets: [(); NODES].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap()),
            nodes: Mutex::default(),
            isolated: Mutex::default(),
        })
    }

    pub(super) fn address(&self, node: usize) -> SocketAddr {
        self.sockets[node].local_addr().unwrap()
    }

    /// Forwards a node's datagrams to the address that it has bound.
    pub(super) fn attach(self: &Arc<Self>, node: usize, bound: SocketAddr) {
        if self.nodes.lock().unwrap()[node].replace(bound).is_some() {
            return;
        }
        let (relay, socket) = (
            Arc::downgrade(self),
            self.sockets[node].try_clone().unwrap(),
        );
        socket
            .set_read_timeout(Some(Duration::from_secs(1)))
            .unwrap();
        thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let (received, Some(relay)) = (socket.recv_from(&mut buffer), relay.upgrade()) {
                if let Ok((length, source)) = received {
                    relay.forward(&buffer[..length], source, node);
                }
            }
        });
    }

    pub(super) fn isolate(&self, node: Option<usize>) {
        *self.isolated.lock().unwrap() = node;
    }

    fn forward(&self, datagram: &[u8], source: SocketAddr, to: usize) {
        let (nodes, isolated) = (*self.nodes.lock().unwrap(), *self.isolated.lock().unwrap());
        if let Some(from) = nodes.iter().rposition(|node| *node == Some(source))
            && isolated.is_none_or(|node| node != from && node != to)
        {
            let _ = self.sockets[from].send_to(datagram, nodes[to].unwrap());
        }
    }
}
