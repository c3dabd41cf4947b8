//! The addresses of this host's network interfaces.

use std::io;
use std::net::{IpAddr, SocketAddr};

use super::mapping::is_link_local;

/// One address of a network interface.
#[derive(Clone, Debug)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) ip: IpAddr,
    /// The length of the subnet's prefix, in bits.
    pub(crate) prefix_len: u8,
    /// The scope id of the interface's link-local addresses.
    pub(crate) index: u32,
    pub(crate) is_running: bool,
}

impl Interface {
    /// Whether `ip` is in the subnet of this address.
    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        let common_bits = match (self.ip, ip) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= u32::from(self.prefix_len)
    }

    /// Whether the subnet holds no other address.
    pub(crate) const fn is_alone(&self) -> bool {
        self.prefix_len == if self.ip.is_ipv4() { 32 } else { 128 }
    }

    pub(crate) fn shares_subnet(&self, other: &Self) -> bool {
        self.contains(other.ip) && other.contains(self.ip)
    }
}

pub(crate) fn list() -> io::Result<Vec<Interface>> {
    let all = if_addrs::get_if_addrs()?.into_iter();
    let all = all.map(|interface| Interface {
        ip: interface.ip(),
        prefix_len: match &interface.addr {
            if_addrs::IfAddr::V4(address) => address.prefixlen,
            if_addrs::IfAddr::V6(address) => address.prefixlen,
        },
        index: interface.index.unwrap_or(0),
        is_running: interface.is_oper_up(),
        name: interface.name,
    });
    Ok(all.collect())
}

/// Adds the scope id to a link-local address, if exactly one interface has that address.
pub(crate) fn with_scope(mut address: SocketAddr) -> SocketAddr {
    let ip = address.ip();
    if let SocketAddr::V6(v6) = &mut address
        && is_link_local(ip)
        && v6.scope_id() == 0
    {
        let mut owners = list().unwrap_or_default();
        owners.retain(|interface| interface.ip == ip);
        if let [owner] = owners.as_slice() {
            v6.set_scope_id(owner.index);
        }
    }
    address
}

/// Parses `IP:PORT`. Unlike [`SocketAddr`]'s parser, it accepts the name of a local interface as
/// the zone of an IPv6 address: `[fe80::1%eth0]:7946`.
#[must_use]
pub fn parse_address(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| {
        let (ip, rest) = text.split_once('%')?;
        let (zone, port) = rest.split_once(']')?;
        let interfaces = list().ok()?;
        let interface = interfaces.iter().find(|interface| interface.name == zone)?;
        format!("{ip}%{}]{port}", interface.index).parse().ok()
    })
}
