//! Port probes, which distinguish a closed port from a seed that drops this node's datagrams.
//!
//! The node's socket is unconnected, so it does not see ICMP errors. A UDP probe sends a few bytes
//! from a connected socket, which does. They are shorter than any frame, so a node never answers
//! them. A TCP probe connects and closes without sending anything.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

const PROBE_PAYLOAD: &[u8] = b"gossip?";

/// The maximum number of seeds that are probed at a time, per protocol. Each takes a descriptor.
const MAX_PROBES: usize = 16;

/// The delay before the first probe. A healthy seed answers the node sooner and is never probed.
const FIRST_DELAY: Duration = Duration::from_millis(500);

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The time allowed for the ICMP error of the first probe to arrive.
const MAX_RTT: Duration = Duration::from_millis(500);

/// How long a result stays valid, and an unused probe is kept. Hosts rate-limit ICMP, so one probe
/// without an error does not show that the port is open.
const PROBE_TTL: Duration = Duration::from_secs(5);

/// What the network reports about a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    /// There is no result yet.
    Pending,
    /// No error was reported: the port is open, or datagrams or errors are dropped on the way.
    Quiet,
    /// The port accepts TCP connections.
    Open,
    Closed,
    NoRoute,
    /// The local firewall rejects the probe.
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Protocol {
    Udp,
    Tcp,
}

#[derive(Debug)]
struct Probe {
    socket: Option<Socket>,
    first_sent: Option<Instant>,
    due: Instant,
    used: Instant,
    result: Option<(Port, Instant)>,
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    by_port: HashMap<(SocketAddr, Protocol), Probe>,
}

impl Probes {
    /// Returns the state of a seed's port, and sends a probe if one is due. Never blocks.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        local: SocketAddr,
        seed: SocketAddr,
        protocol: Protocol,
    ) -> Port {
        let running = self.by_port.keys().filter(|(_, of)| *of == protocol);
        if running.count() >= MAX_PROBES && !self.by_port.contains_key(&(seed, protocol)) {
            return Port::Quiet;
        }
        let probe = self.by_port.entry((seed, protocol)).or_insert(Probe {
            socket: None,
            first_sent: None,
            due: now + FIRST_DELAY,
            used: now,
            result: None,
        });
        probe.used = now;
        let result = match protocol {
            Protocol::Udp => probe.poll_udp(now, local, seed).map(|()| None),
            Protocol::Tcp => probe.poll_tcp(now, local, seed),
        };
        if let Some(port) = result.unwrap_or_else(|error| classify(&error)) {
            probe.result = Some((port, now));
        }
        match (probe.result, probe.first_sent) {
            (Some((port, at)), _) if now < at + PROBE_TTL => port,
            (_, Some(at)) if now >= at + MAX_RTT => Port::Quiet,
            _ => Port::Pending,
        }
    }

    /// Closes the sockets of seeds that are no longer polled.
    pub(super) fn expire(&mut self, now: Instant) {
        self.by_port.retain(|_, probe| now < probe.used + PROBE_TTL);
    }
}

impl Probe {
    /// Whether a probe is due. If so, schedules the next one.
    fn take_turn(&mut self, now: Instant) -> bool {
        let is_due = now >= self.due;
        if is_due {
            self.due = now + PROBE_INTERVAL;
            self.first_sent.get_or_insert(now);
        }
        is_due
    }

    fn poll_udp(&mut self, now: Instant, local: SocketAddr, seed: SocketAddr) -> io::Result<()> {
        if self.take_turn(now) {
            let socket = match &self.socket {
                Some(socket) => socket,
                None => self.socket.insert(connect(local, seed, Type::DGRAM)?),
            };
            socket.send(PROBE_PAYLOAD)?;
        }
        match self.socket.as_ref() {
            Some(mut socket) => socket.read(&mut [0]).map(drop),
            None => Ok(()),
        }
    }

    fn poll_tcp(
        &mut self,
        now: Instant,
        local: SocketAddr,
        seed: SocketAddr,
    ) -> io::Result<Option<Port>> {
        // The previous attempt may have ended since the last poll.
        let previous = self.poll_connection()?;
        if previous.is_some() || !self.take_turn(now) {
            return Ok(previous);
        }
        self.socket = Some(connect(local, seed, Type::STREAM)?);
        self.poll_connection()
    }

    /// The result of the connection attempt, if it has ended. Its socket is then closed.
    fn poll_connection(&mut self) -> io::Result<Option<Port>> {
        let Some(socket) = self.socket.take() else {
            return Ok(None);
        };
        match gossip_net::reactor::connect_result((&socket).into()) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.socket = Some(socket);
                Ok(None)
            }
            // Only a connection that was accepted can be reset.
            Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error),
            _ => Ok(Some(Port::Open)),
        }
    }
}

/// Binds to the node's own IP address, so that the probe takes the same route as its datagrams.
fn connect(mut local: SocketAddr, seed: SocketAddr, kind: Type) -> io::Result<Socket> {
    local.set_port(0);
    if local.ip().is_unspecified() {
        local.set_ip(match seed {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        });
    }
    let socket = Socket::new(Domain::for_address(local), kind, None)?;
    socket.bind(&local.into())?;
    socket.set_nonblocking(true)?;
    gossip_net::reactor::start_connect(&socket, seed)?;
    Ok(socket)
}

fn classify(error: &io::Error) -> Option<Port> {
    match error.kind() {
        // Windows reports an unreachable port as a reset.
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => Some(Port::Closed),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => Some(Port::NoRoute),
        ErrorKind::PermissionDenied => Some(Port::Blocked),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::Protocol::{Tcp, Udp};
    use super::*;

    fn listener() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    #[test]
    fn an_open_port_is_probed_once_per_period_however_often_it_is_polled() {
        let (socket, seed) = listener();
        let (mut probes, start) = (Probes::default(), Instant::now());
        assert_eq!(probes.poll(start, seed, seed, Udp), Port::Pending);
        for _ in 0..100 {
            assert_eq!(
                probes.poll(start + FIRST_DELAY, seed, seed, Udp),
                Port::Pending
            );
        }
        let later = start + FIRST_DELAY + MAX_RTT;
        assert_eq!(probes.poll(later, seed, seed, Udp), Port::Quiet);
        socket.send_to(b"end", seed).unwrap();
        let received = [(); 2].map(|()| socket.recv(&mut [0; 64]).unwrap());
        assert_eq!(received, [PROBE_PAYLOAD.len(), 3]);
    }

    #[test]
    fn a_tcp_probe_connects_once_per_period_and_sends_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let seed = listener.local_addr().unwrap();
        let (mut probes, start) = (Probes::default(), Instant::now());
        assert_eq!(probes.poll(start, seed, seed, Tcp), Port::Pending);
        probes.poll(start + FIRST_DELAY, seed, seed, Tcp);
        let (mut accepted, _) = listener.accept().unwrap();
        for _ in 0..100 {
            assert_eq!(
                probes.poll(start + FIRST_DELAY, seed, seed, Tcp),
                Port::Open
            );
        }
        assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn probes_are_bounded_and_expire() {
        let (mut probes, start) = (Probes::default(), Instant::now());
        for (_, seed) in &[(); 2 * MAX_PROBES].map(|()| listener()) {
            probes.poll(start, *seed, *seed, Udp);
        }
        assert_eq!(probes.by_port.len(), MAX_PROBES);
        probes.expire(start + PROBE_TTL);
        assert!(probes.by_port.is_empty());
    }
}
