//! The kind of route that the kernel selects for a destination.

use std::net::IpAddr;

/// Whether only a default route matches `to`. `elsewhere` is an unrelated address of its family.
#[cfg(target_os = "linux")]
pub(crate) fn is_default(to: IpAddr, elsewhere: IpAddr) -> Option<bool> {
    let entry = netlink::look_up(to)?;
    // A policy rule can select a table for some destinations, which makes all its routes specific.
    let has_own_table = || {
        entry.table != netlink::MAIN_TABLE
            && netlink::look_up(elsewhere).is_some_and(|it| it.table != entry.table)
    };
    // VPN clients override the default route with its two halves.
    Some(entry.prefix_len <= 1 && !has_own_table())
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn is_default(_: IpAddr, _: IpAddr) -> Option<bool> {
    None
}

/// The request of `ip route get fibmatch`, which follows policy rules. See rtnetlink(7).
#[cfg(target_os = "linux")]
mod netlink {
    use std::net::IpAddr;

    use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

    pub(super) const MAIN_TABLE: u8 = 254;

    const RTM_NEWROUTE: u16 = 24;
    const RTM_GETROUTE: u16 = 26;
    const NLM_F_REQUEST: u16 = 1;
    const RTA_DST: u16 = 1;
    const RTM_F_CLONED: u32 = 0x200;
    const RTM_F_LOOKUP_TABLE: u32 = 0x1000;
    const RTM_F_FIB_MATCH: u32 = 0x2000;

    /// The size of `nlmsghdr` and `rtmsg`.
    const HEADERS_LEN: usize = 28;

    /// An entry of a routing table.
    pub(super) struct Entry {
        pub(super) prefix_len: u8,
        pub(super) table: u8,
    }

    pub(super) fn look_up(to: IpAddr) -> Option<Entry> {
        let (family, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
        let socket = net::socket_with(family, SocketType::RAW, flags, None).ok()?;
        net::send(&socket, &request(to)?, SendFlags::empty()).ok()?;
        // The kernel queues the reply during the send. Its attributes are not needed.
        let mut reply = [0; HEADERS_LEN];
        net::recv(&socket, &mut reply, RecvFlags::DONTWAIT).ok()?;
        let kind = u16::from_ne_bytes(*reply.get(4..)?.first_chunk()?);
        let flags = u32::from_ne_bytes(*reply.last_chunk()?);
        let &[_, prefix_len, _, _, table] = reply.get(16..)?.first_chunk()?;
        // Before Linux 4.13, the reply is a clone for the one destination, with a full prefix.
        (kind == RTM_NEWROUTE && flags & RTM_F_CLONED == 0).then_some(Entry { prefix_len, table })
    }

    fn request(to: IpAddr) -> Option<Vec<u8>> {
        let (family, prefix_len, address) = match to.to_canonical() {
            IpAddr::V4(ip) => (AddressFamily::INET, 32, ip.octets().to_vec()),
            IpAddr::V6(ip) => (AddressFamily::INET6, 128, ip.octets().to_vec()),
        };
        let family = u8::try_from(family.as_raw()).ok()?;
        let attribute_len = 4 + address.len();
        let mut bytes = Vec::new();
        bytes.extend(
            u32::try_from(HEADERS_LEN + attribute_len)
                .ok()?
                .to_ne_bytes(),
        );
        bytes.extend(RTM_GETROUTE.to_ne_bytes());
        bytes.extend(NLM_F_REQUEST.to_ne_bytes());
        // The sequence number and the port id.
        bytes.extend([0; 8]);
        bytes.extend([family, prefix_len, 0, 0, 0, 0, 0, 0]);
        bytes.extend((RTM_F_FIB_MATCH | RTM_F_LOOKUP_TABLE).to_ne_bytes());
        bytes.extend(u16::try_from(attribute_len).ok()?.to_ne_bytes());
        bytes.extend(RTA_DST.to_ne_bytes());
        bytes.extend(address);
        Some(bytes)
    }

    #[test]
    #[ignore = "requires fibmatch"]
    fn the_kernel_names_the_prefix_that_matches() {
        let entry = look_up([127, 1, 2, 3].into()).unwrap();
        assert_eq!(entry.prefix_len, 8);
    }
}
