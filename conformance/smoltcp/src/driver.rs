//! Drives a gossip node on smoltcp, over Ethernet and IPv4. This file needs only `alloc`,
//! `gossip-core` and `smoltcp`.
//!
//! A node keeps contacting seeds and members that are switched off. On smoltcp, that would silence
//! it in two ways:
//!
//! - A socket sends in order, and keeps a datagram until ARP resolves its destination. The driver
//!   therefore drops a datagram whose destination is unresolved. The protocol repairs the loss.
//! - An interface sends one ARP request a second, for all destinations together, and dead hosts
//!   can take every turn. The driver therefore sends its own requests, limited per destination.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use core::time::Duration;

use gossip_core::{Command, Event, Instant, Node, UnixTime};
use smoltcp::iface::{
    Interface, PollIngressSingleResult, PollResult, SocketHandle, SocketSet, SocketStorage,
};
use smoltcp::phy::{Device, TxToken};
use smoltcp::socket::udp::{PacketBuffer, PacketMetadata, Socket};
use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, ETHERNET_HEADER_LEN, EthernetAddress, EthernetFrame,
    EthernetProtocol, IPV4_HEADER_LEN, UDP_HEADER_LEN,
};

/// The largest UDP payload in an Ethernet frame. Sending takes twice this on the call stack.
const MAX_PAYLOAD: usize = 1472;
/// The frames that one call receives, so that a flood cannot starve the timers.
const MAX_FRAMES_PER_POLL: usize = 32;
/// The time until the next attempt while the device has no free transmit buffer.
const BUSY_RETRY: Duration = Duration::from_millis(1);
/// The time between the driver's ARP requests for one address.
const ARP_INTERVAL: Duration = Duration::from_secs(1);
/// The addresses that the driver requests within `ARP_INTERVAL`.
const MAX_ARP_REQUESTS: usize = 32;

/// The network stack, which the driver shares with the rest of the firmware.
#[expect(missing_debug_implementations, reason = "`Interface` has none")]
pub struct Stack<'s, D> {
    /// The Ethernet device.
    pub device: D,
    /// Its interface. Leave polling to the driver, whose socket holds only one datagram.
    pub interface: Interface,
    /// All sockets. The driver adds one, and also polls the others.
    pub sockets: SocketSet<'s>,
}

/// Why a [`Driver`] cannot be created.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SetupError {
    /// The port is 0.
    NoPort,
    /// `max_datagram` exceeds this payload, the largest that fits into a frame.
    DatagramTooLarge(usize),
}

impl fmt::Display for SetupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPort => f.write_str("choose a port other than 0"),
            Self::DatagramTooLarge(max) => write!(
                f,
                "lower max_datagram to {max} on all nodes, to fit the MTU"
            ),
        }
    }
}

impl core::error::Error for SetupError {}

/// A node and its UDP socket.
#[derive(Debug)]
pub struct Driver {
    /// The node, for views and commands. Call [`Driver::poll`] after a command.
    pub node: Box<Node>,
    port: u16,
    receiver: SocketHandle,
    /// The ARP requests of the last `ARP_INTERVAL`.
    requested: Vec<(Ipv4Addr, Instant)>,
}

impl Driver {
    /// Binds a socket for the node.
    ///
    /// # Errors
    ///
    /// Fails if the port is 0, or if the node's datagrams do not fit into the device's frames.
    pub fn new(
        node: Box<Node>,
        port: u16,
        stack: &mut Stack<'_, impl Device>,
    ) -> Result<Self, SetupError> {
        let mtu = stack.device.capabilities().ip_mtu();
        let max = MAX_PAYLOAD.min(mtu.saturating_sub(IPV4_HEADER_LEN + UDP_HEADER_LEN));
        if node.max_datagram() > max {
            return Err(SetupError::DatagramTooLarge(max));
        }
        // smoltcp drops a larger datagram instead of truncating it.
        let buffer = PacketBuffer::new(vec![PacketMetadata::EMPTY], vec![0; node.max_datagram()]);
        let mut socket = Socket::new(buffer, no_buffer());
        socket.bind(port).map_err(|_| SetupError::NoPort)?;
        Ok(Self {
            node,
            port,
            receiver: stack.sockets.add(socket),
            requested: Vec::new(),
        })
    }

    /// Receives, runs the timers and sends, in place of `Interface::poll`. `on_event` must not
    /// block.
    ///
    /// Call it again after the returned time, or as soon as a frame arrives. `None` means that the
    /// node has left.
    pub fn poll(
        &mut self,
        now: Instant,
        wall: UnixTime,
        stack: &mut Stack<'_, impl Device>,
        mut on_event: impl FnMut(Event),
    ) -> Option<Duration> {
        let time = timestamp(now);
        // This fails only if the node has left, which `poll_timeout` reports below.
        let _ = self
            .node
            .handle_command(now, Command::SetWallClock { wall });
        stack.interface.poll_maintenance(time);

        let mut frames = 0;
        while frames < MAX_FRAMES_PER_POLL && self.receive(now, stack) {
            frames += 1;
            // A burst would overflow the short queues of a device.
            self.flush(now, stack, &mut on_event);
        }
        self.node.handle_timeout(now);
        let is_flushed = self.flush(now, stack, &mut on_event);
        stack
            .interface
            .poll_egress(time, &mut stack.device, &mut stack.sockets);

        let mut wait = self.node.poll_timeout()?.saturating_since(now);
        if frames == MAX_FRAMES_PER_POLL {
            wait = Duration::ZERO;
        } else if !is_flushed {
            wait = wait.min(BUSY_RETRY);
        }
        let others = stack.interface.poll_delay(time, &stack.sockets);
        Some(others.map_or(wait, |others| wait.min(others.into())))
    }

    /// Processes one frame. Returns whether there was one.
    fn receive(&mut self, now: Instant, stack: &mut Stack<'_, impl Device>) -> bool {
        let Stack {
            device,
            interface,
            sockets,
        } = stack;
        let result = interface.poll_ingress_single(timestamp(now), device, sockets);
        if let Ok((payload, from)) = sockets.get_mut::<Socket<'_>>(self.receiver).recv() {
            let from = SocketAddr::new(from.endpoint.addr.into(), from.endpoint.port);
            self.node.handle_datagram(now, from, payload);
        }
        result != PollIngressSingleResult::None
    }

    /// Sends datagrams and delivers events. Returns `false` if the device is busy.
    #[inline(never)] // Keeps the buffers off the call stack while the node handles its input.
    fn flush(
        &mut self,
        now: Instant,
        stack: &mut Stack<'_, impl Device>,
        on_event: &mut impl FnMut(Event),
    ) -> bool {
        let mut buffer = [0; MAX_PAYLOAD];
        let is_flushed = loop {
            // A busy device delays all peers alike, so their datagrams can wait in the node.
            if stack.device.transmit(timestamp(now)).is_none() {
                break false;
            }
            let Some(transmit) = self.node.poll_transmit(now, &mut buffer) else {
                break true;
            };
            if let SocketAddr::V4(to) = transmit.to
                && !self.send(now, stack, to, transmit.payload)
            {
                self.resolve(now, stack, *to.ip());
            }
        };
        while let Some(event) = self.node.poll_event() {
            on_event(event);
        }
        is_flushed
    }

    /// Sends a datagram through a temporary socket, so that it cannot stay in front of another.
    /// Returns whether it was sent.
    fn send(
        &self,
        now: Instant,
        stack: &mut Stack<'_, impl Device>,
        to: SocketAddrV4,
        payload: &[u8],
    ) -> bool {
        let (mut metadata, mut bytes) = ([PacketMetadata::EMPTY], [0; MAX_PAYLOAD]);
        let buffer = PacketBuffer::new(metadata.as_mut_slice(), bytes.as_mut_slice());
        let mut socket = Socket::new(no_buffer(), buffer);
        if socket.bind(self.port).is_err() || socket.send_slice(payload, to).is_err() {
            return false;
        }
        let mut storage = [SocketStorage::EMPTY];
        let mut sockets = SocketSet::new(storage.as_mut_slice());
        sockets.add(socket);
        let Stack {
            device, interface, ..
        } = stack;
        interface.poll_egress(timestamp(now), device, &mut sockets) != PollResult::None
    }

    /// Sends an ARP request for the next hop to an address. The interface caches the reply.
    fn resolve(&mut self, now: Instant, stack: &mut Stack<'_, impl Device>, to: Ipv4Addr) {
        self.requested
            .retain(|(_, at)| now.saturating_since(*at) < ARP_INTERVAL);
        if let Some(hop) = next_hop(&stack.interface, to)
            && self.requested.len() < MAX_ARP_REQUESTS
            && self.requested.iter().all(|(address, _)| *address != hop)
            && let Some(source) = stack.interface.get_source_address_ipv4(&hop)
            && let Some(token) = stack.device.transmit(timestamp(now))
        {
            self.requested.push((hop, now));
            let mac = EthernetAddress::from_bytes(stack.interface.hardware_addr().as_bytes());
            let request = ArpRepr::EthernetIpv4 {
                operation: ArpOperation::Request,
                source_hardware_addr: mac,
                source_protocol_addr: source,
                target_hardware_addr: EthernetAddress::BROADCAST,
                target_protocol_addr: hop,
            };
            token.consume(ETHERNET_HEADER_LEN + request.buffer_len(), |bytes| {
                let mut frame = EthernetFrame::new_unchecked(bytes);
                frame.set_src_addr(mac);
                frame.set_dst_addr(EthernetAddress::BROADCAST);
                frame.set_ethertype(EthernetProtocol::Arp);
                request.emit(&mut ArpPacket::new_unchecked(frame.payload_mut()));
            });
        }
    }
}

/// The address itself if it is on a local network, and otherwise the default gateway.
fn next_hop(interface: &Interface, to: Ipv4Addr) -> Option<Ipv4Addr> {
    let mut networks = interface.ip_addrs().iter();
    if networks.any(|network| network.contains_addr(&to.into())) {
        return Some(to);
    }
    let route = interface.routes().get_default_ipv4_route()?;
    match route.via_router.into() {
        IpAddr::V4(gateway) => Some(gateway),
        IpAddr::V6(_) => None,
    }
}

fn no_buffer<'a>() -> PacketBuffer<'a> {
    PacketBuffer::new(Vec::new(), Vec::new())
}

fn timestamp(now: Instant) -> smoltcp::time::Instant {
    smoltcp::time::Instant::from_micros((now.as_nanos() / 1000).cast_signed())
}
