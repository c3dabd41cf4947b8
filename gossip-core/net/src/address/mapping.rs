//! Translation between the addresses that a node uses and those that its socket uses.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Translates the addresses of datagrams between a node and its socket.
///
/// Members advertise plain IPv4 addresses, and IPv6 addresses without a scope id, because a scope
/// id is meaningful on one host only. A dual-stack socket needs IPv4-mapped addresses instead, and
/// a link-local destination needs the local scope id.
///
/// All link-local members share one link. It is the link of the first scoped address among the
/// bound address, the advertised address, the seeds and the senders of datagrams. Clones share it.
#[derive(Clone, Debug)]
pub struct AddressMap {
    is_ipv6: bool,
    /// The IPv6 scope id of the link that link-local members share, or 0 while it is unknown.
    link: Arc<AtomicU32>,
}

impl AddressMap {
    pub(crate) fn new(local: SocketAddr) -> Self {
        let map = Self {
            is_ipv6: local.is_ipv6(),
            link: Arc::default(),
        };
        let _ = map.incoming(local);
        map
    }

    /// The address to pass to the socket for a datagram that the node sends to `to`.
    #[must_use]
    pub fn outgoing(&self, to: SocketAddr) -> SocketAddr {
        match to {
            SocketAddr::V4(to) if self.is_ipv6 => (to.ip().to_ipv6_mapped(), to.port()).into(),
            SocketAddr::V6(mut to) if to.ip().is_unicast_link_local() && to.scope_id() == 0 => {
                to.set_scope_id(self.link.load(Ordering::Relaxed));
                to.into()
            }
            _ => to,
        }
    }

    /// The address to pass to the node for a datagram that the socket received from `from`.
    ///
    /// An address on another link keeps its scope id. It then differs from every member's address,
    /// and replies still reach it.
    #[must_use]
    pub fn incoming(&self, from: SocketAddr) -> SocketAddr {
        match from {
            SocketAddr::V6(v6) if is_link_local(from.ip()) && self.is_foreign(v6.scope_id()) => {
                from
            }
            _ => SocketAddr::new(from.ip().to_canonical(), from.port()),
        }
    }

    /// Whether `scope` names another link than the cluster's. The first scope defines that link.
    fn is_foreign(&self, scope: u32) -> bool {
        let relaxed = Ordering::Relaxed;
        let link = self.link.compare_exchange(0, scope, relaxed, relaxed);
        scope != 0 && link.is_err_and(|link| link != scope)
    }
}

/// Whether `ip` is an IPv6 address that needs a scope id.
pub(crate) const fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_dual_stack_socket_uses_mapped_addresses() {
        let (plain, mapped) = (address("10.0.0.1:1"), address("[::ffff:10.0.0.1]:1"));
        let map = AddressMap::new(address("[::]:1"));
        assert_eq!((map.outgoing(plain), map.incoming(mapped)), (mapped, plain));
        assert_eq!(AddressMap::new(address("0.0.0.0:1")).outgoing(plain), plain);
    }

    #[test]
    fn the_scope_is_added_on_send_and_removed_on_receive() {
        let (plain, scoped) = (address("[fe80::2]:1"), address("[fe80::2%3]:1"));
        let map = AddressMap::new(address("[fe80::1%3]:1"));
        assert_eq!((map.outgoing(plain), map.incoming(scoped)), (scoped, plain));
        let global = address("[fd00::1]:1");
        assert_eq!(map.outgoing(global), global);
    }

    #[test]
    fn the_first_scope_selects_the_link_and_other_links_stay_distinct() {
        let map = AddressMap::new(address("[::]:1"));
        let plain = address("[fe80::2]:1");
        assert_eq!(map.incoming(plain), plain);
        assert_eq!(map.clone().incoming(address("[fe80::2%3]:1")), plain);
        let foreign = address("[fe80::2%4]:1");
        assert_eq!(map.outgoing(map.incoming(foreign)), foreign);
        assert_eq!(map.outgoing(plain), address("[fe80::2%3]:1"));
    }
}
