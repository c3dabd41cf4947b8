//! Boards on a simulated Ethernet in virtual time, for the tests and for the firmware in QEMU.
#![expect(missing_debug_implementations, reason = "`Interface` has none")]

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::{Ipv4Addr, SocketAddr};

use gossip_core::{Config, Identity, Instant, Node, UnixTime};
use smoltcp::phy::{self, Device, DeviceCapabilities};
use smoltcp::time::Instant as Timestamp;
use smoltcp::wire::EthernetAddress;

use crate::{Driver, Stack, mac_address, stack};

const PORT: u16 = 7946;
const MAX_FRAME: usize = 1514;
/// The wall-clock time at the origin, 2026-01-01.
const START: UnixTime = UnixTime::from_millis(1_767_225_600_000);

const fn ip(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, host)
}

/// The address of the board with this host number.
#[must_use]
pub fn address(host: u8) -> SocketAddr {
    (ip(host), PORT).into()
}

fn wall(now: Instant) -> UnixTime {
    START.saturating_add(now.saturating_since(Instant::ORIGIN))
}

/// An Ethernet controller.
pub struct Port {
    /// The frames that have arrived.
    pub incoming: VecDeque<Vec<u8>>,
    /// The frames that the board has sent.
    pub outgoing: Vec<Vec<u8>>,
    /// The capacity of `outgoing`.
    pub transmit_buffers: usize,
}

/// A received frame.
pub struct RxToken(Vec<u8>);

/// A free transmit buffer.
pub struct TxToken<'a>(&'a mut Vec<Vec<u8>>);

impl phy::RxToken for RxToken {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.0)
    }
}

impl phy::TxToken for TxToken<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut frame = alloc::vec![0; length];
        let result = write(&mut frame);
        self.0.push(frame);
        result
    }
}

impl Device for Port {
    type RxToken<'a> = RxToken;
    type TxToken<'a> = TxToken<'a>;

    fn receive(&mut self, now: Timestamp) -> Option<(RxToken, TxToken<'_>)> {
        self.transmit(now)?;
        Some((RxToken(self.incoming.pop_front()?), self.transmit(now)?))
    }

    fn transmit(&mut self, _: Timestamp) -> Option<TxToken<'_>> {
        (self.outgoing.len() < self.transmit_buffers).then_some(TxToken(&mut self.outgoing))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.max_transmission_unit = MAX_FRAME;
        capabilities
    }
}

/// A node with its driver and stack.
pub struct Board {
    /// The driver.
    pub driver: Driver,
    /// The stack.
    pub stack: Stack<'static, Port>,
    /// When to poll next, or `None` if the node has left.
    pub due: Option<Instant>,
    host: u8,
}

impl Board {
    /// Starts a board at [`address`]`(host)`. Returns `None` if the configuration is invalid.
    #[must_use]
    pub fn new(now: Instant, host: u8, config: Config) -> Option<Self> {
        let node = node(now, host, config)?;
        let port = Port {
            incoming: VecDeque::new(),
            outgoing: Vec::new(),
            transmit_buffers: 2,
        };
        let mut stack = stack(port, ip(host));
        let driver = Driver::new(node, PORT, &mut stack).ok()?;
        Some(Self {
            driver,
            stack,
            due: Some(now),
            host,
        })
    }

    /// Polls the driver, and discards the events.
    pub fn poll(&mut self, now: Instant) {
        let wait = self.driver.poll(now, wall(now), &mut self.stack, drop);
        self.due = wait.map(|wait| now.saturating_add(wait));
    }
}

#[inline(never)] // Frees the call stack of the node's temporary copies.
fn node(now: Instant, host: u8, config: Config) -> Option<Box<Node>> {
    let name = [b'n', b'a' + host / 16, b'a' + host % 16];
    let identity = Identity::new(str::from_utf8(&name).ok()?, address(host)).ok()?;
    // A real board needs fresh random bytes at every start.
    let node = Node::new(config, identity, [host; 32], now, wall(now));
    node.map(Box::new).ok()
}

/// A switch that delivers a frame immediately or drops it, and the clock that all boards share.
pub struct Switch {
    /// The virtual time.
    pub now: Instant,
    /// The number of frames sent.
    pub sent: u32,
    /// The number of frames dropped.
    pub lost: u32,
    loss_percent: u32,
    random: u32,
}

impl Switch {
    /// Creates a switch that drops this percentage of all frames.
    #[must_use]
    pub const fn with_loss(loss_percent: u32) -> Self {
        Self {
            now: Instant::ORIGIN,
            sent: 0,
            lost: 0,
            loss_percent,
            random: 1,
        }
    }

    /// Polls the boards until `end`. `inspect` gets the time, index and board before each poll.
    pub fn run_until(
        &mut self,
        end: Instant,
        boards: &mut [Board],
        mut inspect: impl FnMut(Instant, usize, &Board),
    ) {
        while let Some((due, index, board)) = (boards.iter_mut().enumerate())
            .filter_map(|(index, board)| Some((board.due?, index, board)))
            .min_by_key(|(due, ..)| *due)
            && due < end
        {
            self.now = self.now.max(due);
            inspect(self.now, index, board);
            board.poll(self.now);
            for frame in core::mem::take(&mut board.stack.device.outgoing) {
                self.forward(&frame, boards);
            }
        }
        self.now = end;
    }

    fn forward(&mut self, frame: &[u8], boards: &mut [Board]) {
        self.sent += 1;
        // A linear congruential generator, with the constants from Numerical Recipes.
        self.random = self
            .random
            .wrapping_mul(1_664_525)
            .wrapping_add(1_013_904_223);
        if (self.random >> 8) % 100 < self.loss_percent {
            self.lost += 1;
            return;
        }
        for board in boards {
            let accepted = [mac_address(ip(board.host)), EthernetAddress::BROADCAST];
            if board.due.is_some() && accepted.iter().any(|mac| frame.starts_with(&mac.0)) {
                board.stack.device.incoming.push_back(frame.to_vec());
                board.due = Some(self.now);
            }
        }
    }
}
