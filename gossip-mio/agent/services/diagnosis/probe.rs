//! Port probes, which distinguish a closed port from a seed that drops this node's datagrams.
//!
//! The node's socket is unconnected, so it does not see ICMP errors. A probe sends a few bytes from
//! a connected socket, which does. They are shorter than any frame, so a node never answers them.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

const PROBE_PAYLOAD: &[u8] = b"gossip?";

/// The maximum number of seeds that are probed at a time. Each takes a file descriptor.
const MAX_PROBES: usize = 16;

/// The delay before the first probe. A healthy seed answers the node sooner and is never probed.
const FIRST_DELAY: Duration = Duration::from_millis(500);

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The time allowed for the ICMP error of the first probe to arrive.
const MAX_RTT: Duration = Duration::from_millis(500);

/// How long an error stays valid, and an unused probe is kept. Hosts rate-limit ICMP, so one probe
/// without an error does not show that the port is open.
const PROBE_TTL: Duration = Duration::from_secs(5);

/// What the network reports about a UDP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    /// There is no result yet.
    Pending,
    /// No error was reported: the port is open, or datagrams or errors are dropped on the way.
    Quiet,
    Closed,
    NoRoute,
    /// The local firewall rejects the datagram.
    Blocked,
}

#[derive(Debug)]
struct Probe {
    socket: Option<UdpSocket>,
    first_sent: Option<Instant>,
    due: Instant,
    used: Instant,
    error: Option<(Port, Instant)>,
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    by_seed: HashMap<SocketAddr, Probe>,
}

impl Probes {
    /// Returns the state of a seed's port, and sends a probe if one is due. Never blocks.
    pub(super) fn poll(&mut self, now: Instant, local: SocketAddr, seed: SocketAddr) -> Port {
        if self.by_seed.len() >= MAX_PROBES && !self.by_seed.contains_key(&seed) {
            return Port::Quiet;
        }
        let probe = self.by_seed.entry(seed).or_insert(Probe {
            socket: None,
            first_sent: None,
            due: now + FIRST_DELAY,
            used: now,
            error: None,
        });
        probe.used = now;
        let error = probe.exchange(now, local, seed).err();
        if let Some(port) = error.and_then(|error| classify(&error)) {
            probe.error = Some((port, now));
        }
        match (probe.error, probe.first_sent) {
            (Some((port, at)), _) if now < at + PROBE_TTL => port,
            (_, Some(at)) if now >= at + MAX_RTT => Port::Quiet,
            _ => Port::Pending,
        }
    }

    /// Closes the sockets of seeds that are no longer polled.
    pub(super) fn expire(&mut self, now: Instant) {
        self.by_seed.retain(|_, probe| now < probe.used + PROBE_TTL);
    }
}

impl Probe {
    fn exchange(&mut self, now: Instant, local: SocketAddr, seed: SocketAddr) -> io::Result<()> {
        if now >= self.due {
            self.due = now + PROBE_INTERVAL;
            self.first_sent.get_or_insert(now);
            let socket = match &self.socket {
                Some(socket) => socket,
                None => self.socket.insert(connect(local, seed)?),
            };
            socket.send(PROBE_PAYLOAD)?;
        }
        match &self.socket {
            Some(socket) => socket.recv(&mut [0]).map(drop),
            None => Ok(()),
        }
    }
}

/// Binds to the node's own IP address, so that the probe takes the same route as its datagrams.
fn connect(mut local: SocketAddr, seed: SocketAddr) -> io::Result<UdpSocket> {
    local.set_port(0);
    if local.ip().is_unspecified() {
        local.set_ip(match seed {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        });
    }
    let socket = UdpSocket::bind(local)?;
    socket.set_nonblocking(true)?;
    socket.connect(seed)?;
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
        assert_eq!(probes.poll(start, seed, seed), Port::Pending);
        for _ in 0..100 {
            assert_eq!(probes.poll(start + FIRST_DELAY, seed, seed), Port::Pending);
        }
        let later = start + FIRST_DELAY + MAX_RTT;
        assert_eq!(probes.poll(later, seed, seed), Port::Quiet);
        socket.send_to(b"end", seed).unwrap();
        let received = [(); 2].map(|()| socket.recv(&mut [0; 64]).unwrap());
        assert_eq!(received, [PROBE_PAYLOAD.len(), 3]);
    }

    #[test]
    fn probes_are_bounded_and_expire() {
        let (mut probes, start) = (Probes::default(), Instant::now());
        for (_, seed) in &[(); 2 * MAX_PROBES].map(|()| listener()) {
            probes.poll(start, *seed, *seed);
        }
        assert_eq!(probes.by_seed.len(), MAX_PROBES);
        probes.expire(start + PROBE_TTL);
        assert!(probes.by_seed.is_empty());
    }
}
