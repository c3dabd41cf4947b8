//! The driver on the Linux device `tap0`, with the host's clocks and random bytes.

use std::boxed::Box;
use std::error::Error;
use std::format;
use std::net::SocketAddrV4;
use std::os::fd::AsRawFd;
use std::time::{Duration, UNIX_EPOCH};

use gossip_core::{Config, Event, Identity, Instant, Node, UnixTime};
use smoltcp::phy::{self, Medium, TunTapInterface};

use crate::{Driver, Stack, stack};

/// `phy::wait` rounds down to this, so a shorter wait would spin.
const TICK: Duration = Duration::from_millis(1);

/// A node with its driver and stack.
#[expect(missing_debug_implementations, reason = "`Interface` has none")]
pub struct Board {
    /// The driver.
    pub driver: Driver,
    /// The stack.
    pub stack: Stack<'static, TunTapInterface>,
    started: std::time::Instant,
}

impl Board {
    /// Starts a node in a /24 network.
    ///
    /// # Errors
    ///
    /// Fails if an argument is invalid or `tap0` cannot be opened.
    pub fn new(name: &str, address: SocketAddrV4, config: Config) -> Result<Self, Box<dyn Error>> {
        if address.ip().is_multicast() || address.ip().is_broadcast() {
            return Err("the board needs a unicast address".into());
        }
        let mut random = [0; 32];
        getrandom::fill(&mut random)?;
        let identity = Identity::new(name, address.into())?;
        let started = std::time::Instant::now();
        let node = Node::new(config, identity, random, Instant::ORIGIN, wall())?;
        let device = TunTapInterface::new("tap0", Medium::Ethernet).map_err(|error| {
            format!("cannot open tap0: {error}; see conformance/smoltcp/README.md")
        })?;
        let mut stack = stack(device, *address.ip());
        let driver = Driver::new(Box::new(node), address.port(), &mut stack)?;
        Ok(Self {
            driver,
            stack,
            started,
        })
    }

    /// The monotonic time.
    #[must_use]
    pub fn now(&self) -> Instant {
        Instant::from_origin(self.started.elapsed())
    }

    /// Polls, and sleeps until a frame or the deadline. Returns `false` once the node has left.
    ///
    /// # Errors
    ///
    /// Fails if waiting for the device fails.
    ///
    /// # Panics
    ///
    /// smoltcp's TAP device panics if `tap0` is down.
    pub fn turn(&mut self, on_event: impl FnMut(Event)) -> std::io::Result<bool> {
        let now = self.now();
        let Some(wait) = self.driver.poll(now, wall(), &mut self.stack, on_event) else {
            return Ok(false);
        };
        phy::wait(self.stack.device.as_raw_fd(), Some(wait.max(TICK).into()))?;
        Ok(true)
    }
}

fn wall() -> UnixTime {
    UnixTime::default().saturating_add(UNIX_EPOCH.elapsed().unwrap_or_default())
}
