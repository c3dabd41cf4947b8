//! The interface that a node of each library implements.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// A datagram to send.
pub struct Transmit<D> {
    pub to: SocketAddr,
    /// The length of its payload, in bytes.
    pub length: usize,
    pub datagram: D,
}

/// A node without a socket or a clock. All times are relative to the start of the simulation.
pub trait Peer {
    /// The name of the library.
    const LIBRARY: &str;

    /// The library's version and settings, and any overhead that only its figures include.
    const SETUP: &str;

    /// The payload type of a datagram.
    type Datagram;

    /// Creates a node that starts joining a cluster of `nodes` nodes.
    fn start(now: Duration, own: SocketAddr, seed: [u8; 32], nodes: usize) -> Self;

    /// Handles a received datagram.
    fn handle_datagram(&mut self, now: Duration, from: SocketAddr, datagram: Self::Datagram);

    /// Runs the timers that are due.
    fn handle_timeout(&mut self, now: Duration);

    /// The next deadline, if there is one.
    fn poll_timeout(&self) -> Option<Duration>;

    /// The next datagram to send. `None` means that there is none until the next input.
    fn poll_transmit(&mut self, now: Duration) -> Option<Transmit<Self::Datagram>>;

    /// The members that this node considers alive. It may include itself.
    fn live(&self) -> Vec<SocketAddr>;

    /// Publishes a value to all members, replacing this node's previous one.
    fn write(&mut self, now: Duration, value: &str);

    /// This node's view of the value that another has published.
    fn read(&self, writer: SocketAddr) -> Option<String>;
}

/// The address of the node with this number.
pub fn address(number: usize) -> SocketAddr {
    let [.., high, low] = number.to_be_bytes();
    SocketAddr::from((Ipv4Addr::new(10, 0, high, low), 7946))
}

/// The number of the node with this address.
pub fn number(address: SocketAddr) -> usize {
    match address {
        SocketAddr::V4(address) => {
            let [.., high, low] = address.ip().octets();
            usize::from(u16::from_be_bytes([high, low]))
        }
        SocketAddr::V6(_) => unreachable!("the network has only IPv4"),
    }
}

/// A node's seeds: the first three nodes, except itself.
pub fn seeds(own: SocketAddr) -> impl Iterator<Item = SocketAddr> {
    (0..3).map(address).filter(move |&seed| seed != own)
}
