//! The choice of the address that a node advertises.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, ToSocketAddrs, UdpSocket};

use super::interfaces::{self, Interface};
use super::mapping::is_link_local;
use super::routes;
use crate::config::advertise::{AdvertiseError, AdvertisedHost};
use crate::config::settings::Config;
use crate::seeds::lookup::{OWN_HOST, with_own_host};

/// Documentation addresses (RFC 5737, RFC 3849), which normally match only a default route.
pub(crate) const ELSEWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// The operating system's interfaces, routes and name lookup, from which the address to advertise
/// is chosen.
pub(crate) trait Network {
    fn interfaces(&self) -> io::Result<Vec<Interface>>;
    fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>>;
    /// The source address of the route to `to`, if there is a route.
    fn source(&self, to: IpAddr) -> Option<IpAddr>;
    /// Whether only a default route leads to `to`. `None` if the system does not say.
    fn is_default_route(&self, to: IpAddr) -> Option<bool>;
}

pub(crate) struct System;

impl Network for System {
    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        interfaces::list()
    }

    fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        Ok((host, 0).to_socket_addrs()?.collect())
    }

    fn source(&self, to: IpAddr) -> Option<IpAddr> {
        let any: IpAddr = match to {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // Connecting a UDP socket looks up the route and sends nothing, so any port will do.
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((to, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }

    fn is_default_route(&self, to: IpAddr) -> Option<bool> {
        let [v4, v6] = ELSEWHERE;
        routes::is_default(to, if to.is_ipv4() { v4 } else { v6 })
    }
}

/// An address that the node could advertise.
#[derive(Debug)]
struct Candidate {
    /// The interface or host name.
    name: String,
    address: SocketAddr,
}

impl From<Interface> for Candidate {
    fn from(interface: Interface) -> Self {
        let address = match interface.ip {
            IpAddr::V6(ip) => SocketAddrV6::new(ip, 0, 0, interface.index).into(),
            ip => SocketAddr::new(ip, 0),
        };
        let name = interface.name;
        Self { name, address }
    }
}

/// The address to advertise for a socket that is bound to `local`. Port 0 stands for the bound
/// port.
pub(crate) fn choose(
    config: &Config,
    local: SocketAddr,
    network: &impl Network,
) -> Result<SocketAddr, AdvertiseError> {
    if let Some(address) = config.advertise {
        return Ok(address);
    }
    let seeds = config.seeds().unwrap_or_default();
    let choice = Choice {
        has_seed_names: !seeds.names().is_empty(),
        ..Choice::new(local, &seeds.addresses())
    };
    match &config.advertise_host {
        Some(text) => {
            let AdvertisedHost { host, port, .. } = text.parse()?;
            let mut address = choice.named(&host, network)?;
            address.set_port(port);
            Ok(address)
        }
        None if choice.bound.is_unspecified() => choice.detect(network),
        None => Ok(local),
    }
}

struct Choice {
    bound: IpAddr,
    seeds: Vec<IpAddr>,
    /// Whether there are seeds whose addresses are not known yet.
    has_seed_names: bool,
    prefers_ipv6: bool,
}

impl Choice {
    fn new(local: SocketAddr, seeds: &[SocketAddr]) -> Self {
        Self {
            bound: local.ip().to_canonical(),
            seeds: seeds.iter().map(|seed| seed.ip().to_canonical()).collect(),
            has_seed_names: false,
            prefers_ipv6: !seeds.is_empty() && seeds.iter().all(SocketAddr::is_ipv6),
        }
    }

    fn can_receive_at(&self, ip: IpAddr) -> bool {
        self.bound == Ipv6Addr::UNSPECIFIED || ip.is_ipv4() == self.bound.is_ipv4()
    }

    fn detect(&self, network: &impl Network) -> Result<SocketAddr, AdvertiseError> {
        let mut all = network.interfaces().map_err(AdvertiseError::Interfaces)?;
        all.retain(|it| it.is_running && is_routable(it.ip) && self.can_receive_at(it.ip));
        let sources = |to: &[IpAddr]| -> Vec<IpAddr> {
            to.iter().filter_map(|to| network.source(*to)).collect()
        };
        let (to_seeds, by_default) = (sources(&self.seeds), sources(&ELSEWHERE));
        all.retain(|it| {
            !is_guest_bridge(&it.name) || to_seeds.contains(&it.ip) || by_default.contains(&it.ip)
        });
        let mut candidates = all.into_iter().map(Candidate::from).collect();
        prefer(&mut candidates, |ip| to_seeds.contains(&ip));
        prefer(&mut candidates, |ip| self.prefers_ipv6 && ip.is_ipv6());
        // A seed name may lead to any of the host's networks, so the default route proves nothing.
        if !self.has_seed_names {
            prefer(&mut candidates, |ip| by_default.contains(&ip));
        }
        only(self.best(candidates), AdvertiseError::NoAddress)
    }

    /// The address of an IP literal, an interface or a host name.
    fn named(&self, name: &str, network: &impl Network) -> Result<SocketAddr, AdvertiseError> {
        if let Ok(ip) = name.parse() {
            return Ok(SocketAddr::new(ip, 0));
        }
        // A host name must work in a sandbox that denies the listing.
        let interfaces = network.interfaces().unwrap_or_default();
        let own = interfaces.iter().filter(|interface| interface.name == name);
        let mut all: Vec<_> = own.cloned().map(Candidate::from).collect();
        if all.is_empty() {
            let unresolved = |error| AdvertiseError::Unresolved(name.to_owned(), error);
            let mut found = network.resolve(name).map_err(unresolved)?;
            if found.iter().all(|address| address.ip() == OWN_HOST) {
                let own = self.bound.is_unspecified().then(|| self.detect(network));
                let own = own.and_then(Result::ok).unwrap_or((self.bound, 0).into());
                for address in &mut found {
                    *address = with_own_host(*address, own);
                }
            }
            for address in found {
                let name = name.to_owned();
                all.push(Candidate { name, address });
            }
        }
        let mut candidates = self.best(all);
        // A name that several hosts share still identifies this one.
        prefer(&mut candidates, |ip| interfaces.iter().any(|i| i.ip == ip));
        only(candidates, AdvertiseError::WrongFamily(name.to_owned()))
    }

    /// The most suitable of the candidate addresses at which the bound socket can receive.
    fn best(&self, all: impl IntoIterator<Item = Candidate>) -> Vec<Candidate> {
        let mut best: Vec<_> = all.into_iter().collect();
        best.retain(|one| self.can_receive_at(one.address.ip()));
        prefer(&mut best, |ip| ip == self.bound);
        prefer(&mut best, is_routable);
        prefer(&mut best, |ip| ip.is_ipv6() == self.prefers_ipv6);
        best
    }
}

/// Keeps only the preferred candidates, unless there are none.
fn prefer(candidates: &mut Vec<Candidate>, is_preferred: impl Fn(IpAddr) -> bool) {
    if candidates.iter().any(|one| is_preferred(one.address.ip())) {
        candidates.retain(|one| is_preferred(one.address.ip()));
    }
}

fn only(
    mut candidates: Vec<Candidate>,
    none: AdvertiseError,
) -> Result<SocketAddr, AdvertiseError> {
    candidates.sort_by(|a, b| (a.address.ip(), &a.name).cmp(&(b.address.ip(), &b.name)));
    candidates.dedup_by_key(|one| one.address.ip());
    match candidates.as_slice() {
        [] => Err(none),
        [one] => Ok(one.address),
        _ => {
            let named = |one: Candidate| (one.name, one.address.ip());
            let all = candidates.into_iter().map(named);
            Err(AdvertiseError::Ambiguous(all.collect()))
        }
    }
}

/// Whether an interface is named like a bridge to the host's own containers or virtual machines.
/// Other hosts use the same addresses for theirs.
pub(crate) fn is_guest_bridge(name: &str) -> bool {
    const PREFIXES: [&str; 6] = ["docker", "podman", "cni", "virbr", "lxcbr", "lxdbr"];
    let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || name.strip_prefix("br-").is_some_and(is_network_id)
}

pub(crate) const fn is_routable(ip: IpAddr) -> bool {
    let is_autoconfigured = matches!(ip, IpAddr::V4(ip) if ip.is_link_local());
    !(ip.is_loopback() || ip.is_unspecified() || is_autoconfigured || is_link_local(ip))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Interfaces as `name=ip`; those named `down` are not running. `dns=ip` is an address of the
    /// host name `dns`. A running interface has a route to its /24 or /64, and `wan` has the default
    /// route.
    pub(crate) struct Mock(pub(crate) &'static str);

    impl Mock {
        fn pairs(&self) -> impl Iterator<Item = (&str, IpAddr)> {
            let pairs = self.0.split(' ').map(|pair| pair.split_once('=').unwrap());
            pairs.map(|(name, ip)| (name, ip.parse().unwrap()))
        }

        fn choose(&self, bind: &str, host: Option<&str>, seeds: &[&str]) -> String {
            let mut config = Config::new("a", bind.parse().unwrap());
            config.advertise_host = host.map(str::to_owned);
            config.seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
            match choose(&config, config.bind, self) {
                Ok(address) if is_link_local(address.ip()) => address.to_string(),
                Ok(address) => SocketAddr::new(address.ip(), address.port()).to_string(),
                Err(error) => error.to_string(),
            }
        }
    }

    impl Network for Mock {
        fn is_default_route(&self, to: IpAddr) -> Option<bool> {
            let all = self.interfaces().unwrap();
            Some(!all.iter().any(|it| it.is_running && it.contains(to)))
        }

        fn source(&self, to: IpAddr) -> Option<IpAddr> {
            let all = self.interfaces().unwrap();
            let own = all.iter().find(|it| it.ip == to);
            let on_link = own.or_else(|| all.iter().find(|it| it.is_running && it.contains(to)));
            let default = self
                .pairs()
                .find(|(name, ip)| *name == "wan" && ip.is_ipv4() == to.is_ipv4());
            on_link.map(|it| it.ip).or(default.map(|(_, ip)| ip))
        }

        fn interfaces(&self) -> io::Result<Vec<Interface>> {
            let all = self.pairs().filter(|(name, _)| *name != "dns");
            let all = all.map(|(name, ip)| Interface {
                name: name.to_owned(),
                ip,
                prefix_len: if ip.is_ipv4() { 24 } else { 64 },
                index: 7,
                is_running: name != "down",
            });
            Ok(all.collect())
        }

        fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
            let found = self.pairs().filter(|(name, _)| *name == "dns");
            match host {
                "dns" => Ok(found.map(|(_, ip)| SocketAddr::new(ip, 0)).collect()),
                _ => Err(io::Error::other("no such host")),
            }
        }
    }

    const ANY: &str = "0.0.0.0:1";
    const DUAL: &str = "[::]:1";

    #[test]
    fn the_only_routable_address_is_detected() {
        let host =
            Mock("lo=127.0.0.1 down=172.17.0.1 a=169.254.0.1 b=10.0.0.1 b=fe80::1 b=fd00::1");
        assert_eq!(host.choose(ANY, None, &[]), "10.0.0.1:0");
        assert_eq!(host.choose(ANY, None, &["fd00::2"]), "10.0.0.1:0");
        assert_eq!(host.choose(DUAL, None, &[]), "10.0.0.1:0");
        assert_eq!(host.choose(DUAL, None, &["fd00::2"]), "[fd00::1]:0");
        assert_eq!(host.choose("127.0.0.1:1", None, &[]), "127.0.0.1:1");
        assert_eq!(Mock("a=fd00::1").choose(DUAL, None, &[]), "[fd00::1]:0");
    }

    #[test]
    fn routes_decide_between_addresses() {
        let two = "wan=10.0.0.1 b=10.0.1.1";
        for (host, seeds, expected) in [
            (two, &[][..], "10.0.0.1:0"),
            (two, &["10.0.1.2"], "10.0.1.1:0"),
            (two, &["seed.example"], "cannot choose"),
            ("wan=fd00::1 b=172.17.0.1", &[], "[fd00::1]:0"),
            ("wan=fd00::1 wan=10.0.0.1", &[], "10.0.0.1:0"),
            (
                "a=fd00::1 docker0=172.17.0.1",
                &["seed.example"],
                "[fd00::1]:0",
            ),
            ("docker0=172.17.0.1", &["10.0.0.2"], "found no routable"),
            ("br-0123456789ab=172.18.0.1", &[], "found no routable"),
            ("br-lan=10.0.0.1", &[], "10.0.0.1:0"),
            (
                "wan=10.0.0.1 docker0=172.17.0.1",
                &["172.17.0.2"],
                "172.17.0.1:0",
            ),
        ] {
            let chosen = Mock(host).choose(DUAL, None, seeds);
            assert!(chosen.starts_with(expected), "{host}, {seeds:?}: {chosen}");
        }
    }

    #[test]
    fn detection_refuses_several_addresses_or_none() {
        assert_eq!(
            Mock("b=10.0.1.1 a=10.0.0.1 lo=127.0.0.1").choose(ANY, None, &[]),
            "cannot choose between 10.0.0.1 (a), 10.0.1.1 (b): advertise one of them"
        );
        let none = Mock("lo=127.0.0.1 a=fd00::1").choose(ANY, None, &[]);
        assert!(none.starts_with("found no routable address"), "{none}");
    }

    #[test]
    fn an_interface_or_an_ip_address_is_advertised_with_an_optional_port() {
        let host = Mock("a=10.0.0.1 a=fe80::1 b=fe80::2 c=10.0.2.1 c=10.0.2.2");
        for (bind, text, expected) in [
            (ANY, "a", "10.0.0.1:0"),
            (DUAL, "a:9", "10.0.0.1:9"),
            (DUAL, "b", "[fe80::2%7]:0"),
            ("10.0.2.2:1", "c", "10.0.2.2:0"),
            (ANY, "192.0.2.1", "192.0.2.1:0"),
            (ANY, "[fd00::9]:9", "[fd00::9]:9"),
            (ANY, "b", "cannot advertise b: it has no address in the"),
            (ANY, "c", "cannot choose between 10.0.2.1 (c), 10.0.2.2"),
            (ANY, "d", "cannot advertise d: no interface with an address"),
            (ANY, "a:b", "cannot advertise \"a:b\": use an IP address"),
        ] {
            let chosen = host.choose(bind, Some(text), &[]);
            assert!(chosen.starts_with(expected), "{text}: {chosen}");
        }
    }

    #[test]
    fn a_host_name_prefers_routable_and_then_local_addresses() {
        let choose = |host| Mock(host).choose(ANY, Some("dns:9"), &[]);
        assert_eq!(choose("dns=127.0.0.1 dns=::1"), "127.0.0.1:9");
        assert_eq!(choose("dns=10.0.0.1 dns=10.0.0.1"), "10.0.0.1:9");
        assert_eq!(
            choose("a=127.0.1.1 dns=127.0.1.1 dns=10.0.0.1"),
            "10.0.0.1:9"
        );
        assert_eq!(choose("a=10.0.0.2 dns=10.0.0.1 dns=10.0.0.2"), "10.0.0.2:9");
        assert!(choose("dns=10.0.0.1 dns=10.0.0.2").starts_with("cannot choose"));
    }
}
