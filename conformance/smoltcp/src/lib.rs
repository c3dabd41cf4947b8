//! A gossip node on [smoltcp], as this package's README explains.
//!
//! Firmware copies `driver.rs`. The other modules run it without hardware.
#![no_std]

extern crate alloc;
#[cfg(all(feature = "tap", target_os = "linux"))]
extern crate std;

mod driver;
pub mod simulated;
#[cfg(all(feature = "tap", target_os = "linux"))]
pub mod tap;

use core::net::Ipv4Addr;

use gossip_core::Config;
use smoltcp::iface::{self, Interface, SocketSet};
use smoltcp::phy::Device;
use smoltcp::wire::{EthernetAddress, IpCidr};

pub use driver::{Driver, SetupError, Stack};

/// The configuration for a device with 64 KiB of RAM. `agents.toml` has the agents' counterpart.
#[must_use]
pub fn small_config() -> Config {
    let mut config = Config::lan();
    // These must match on all nodes.
    config.max_members = 8;
    config.max_state = 512;
    config.max_datagram = 512;
    config.neighbours = 2;
    // These concern only the device.
    config.window = 16;
    config.event_queue = 16;
    config.outbox = 64;
    config
}

/// A locally administered MAC address that contains the IP address.
fn mac_address(ip: Ipv4Addr) -> EthernetAddress {
    let [a, b, c, d] = ip.octets();
    EthernetAddress([2, 0, a, b, c, d])
}

/// Creates a stack with a static address in a /24 network.
fn stack<D: Device>(mut device: D, ip: Ipv4Addr) -> Stack<'static, D> {
    let config = iface::Config::new(mac_address(ip).into());
    let mut interface = Interface::new(config, &mut device, smoltcp::time::Instant::ZERO);
    interface.update_ip_addrs(|addresses| addresses.extend([IpCidr::new(ip.into(), 24)]));
    Stack {
        device,
        interface,
        sockets: SocketSet::new(alloc::vec::Vec::with_capacity(1)),
    }
}
