//! Generated histories of a host's networks, judged by what the user gets.

use std::io;

use super::*;
use crate::address::interfaces::Interface;

const HISTORIES: u64 = 1000;
const STEPS: usize = 12;

/// The node's seed and only member.
const PEER: &str = "10.9.0.1";

/// How a network leads to the peer, in the order in which routes take precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Path {
    Subnet,
    Specific,
    Default,
    None,
}

#[derive(Clone, Copy, Debug)]
struct Link {
    name: &'static str,
    address: &'static str,
    prefix_len: u8,
    path: Path,
    /// Links with the same number lead to the same gateway.
    network: u8,
    has_address: bool,
    has_route: bool,
}

const LINKS: [(&str, &str, u8, Path, u8); 12] = [
    ("eth0", "10.9.0.3", 24, Path::Subnet, 0),
    ("eth0", "10.9.0.33", 24, Path::Subnet, 0),
    ("wlan0", "10.8.0.3", 24, Path::Default, 1),
    ("wlan0", "10.8.0.33", 24, Path::Default, 1),
    ("wlan0", "192.168.1.5", 24, Path::Default, 2),
    ("eth0", "192.0.2.3", 24, Path::Default, 3),
    ("wwan0", "100.64.0.3", 32, Path::Default, 4),
    ("tun0", "10.7.0.3", 32, Path::Specific, 5),
    ("tun0", "10.7.0.4", 32, Path::Specific, 5),
    ("tun1", "10.7.0.5", 32, Path::Specific, 6),
    ("wg0", "10.6.0.3", 24, Path::Specific, 7),
    ("docker0", "172.17.0.1", 16, Path::None, 8),
];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from(mixed >> 40).unwrap() % limit
    }
}

/// How the host routes destinations other than the peer.
#[derive(Clone, Copy, Debug)]
enum Defaults {
    Plain,
    /// They take another path of a multipath route than the peer does.
    Multipath,
    /// The documentation addresses have a blackhole route.
    Filtered,
}

/// Of two equal routes, the earlier link wins.
#[derive(Debug)]
struct Host {
    links: Vec<Link>,
    defaults: Defaults,
    /// Whether the system says which routes are default routes.
    names_kinds: bool,
}

impl Host {
    /// Four links, all of which are down.
    fn draw(random: &mut Random) -> Self {
        let mut all = LINKS.to_vec();
        let link = |_| {
            let (name, address, prefix_len, path, network) = all.remove(random.below(all.len()));
            Link {
                name,
                address,
                prefix_len,
                path,
                network,
                has_address: false,
                has_route: false,
            }
        };
        let links = (0..4).map(link).collect();
        let defaults = [Defaults::Plain, Defaults::Multipath, Defaults::Filtered];
        Self {
            links,
            defaults: defaults[random.below(3)],
            names_kinds: true,
        }
    }

    /// Brings up the first link that leads to the peer.
    fn connect(&mut self) -> Link {
        let home = self
            .links
            .iter_mut()
            .find(|it| it.path != Path::None)
            .unwrap();
        (home.has_address, home.has_route) = (true, true);
        *home
    }

    fn change(&mut self, random: &mut Random) {
        let link = &mut self.links[random.below(4)];
        match random.below(3) {
            0 => (link.has_address, link.has_route) = (!link.has_address, !link.has_address),
            _ if link.has_address => link.has_route ^= true,
            _ => link.has_address = true,
        }
        // A connected subnet has its route whenever it has an address.
        link.has_route |= link.has_address && link.path == Path::Subnet;
    }

    fn routed(&self) -> impl Iterator<Item = &Link> {
        let all = self.links.iter();
        all.filter(|it| it.has_address && it.has_route && it.path != Path::None)
    }

    /// The link through which datagrams for the peer leave.
    fn exit(&self) -> Option<&Link> {
        self.routed().min_by_key(|it| it.path)
    }
}

impl Network for Host {
    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        let all = self.links.iter().filter(|it| it.has_address);
        let all = all.map(|it| Interface {
            name: it.name.to_owned(),
            ip: ip(it.address),
            prefix_len: it.prefix_len,
            index: 1,
            is_running: true,
        });
        Ok(all.collect())
    }

    fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        Err(io::Error::other("no such host"))
    }

    fn source(&self, to: IpAddr) -> Option<IpAddr> {
        let own = (self.links.iter()).find(|it| it.has_address && ip(it.address) == to);
        let mut defaults = (self.routed()).filter(|it| it.path == Path::Default && to.is_ipv4());
        let exit = match self.defaults {
            _ if to == ip(PEER) => self.exit(),
            Defaults::Plain => defaults.next(),
            Defaults::Multipath => defaults.last(),
            Defaults::Filtered => None,
        };
        own.or(exit).map(|it| ip(it.address))
    }

    fn is_default_route(&self, to: IpAddr) -> Option<bool> {
        let is_specific = match to == ip(PEER) {
            true => self.exit()?.path != Path::Default,
            false => self.source(to) == Some(to),
        };
        self.names_kinds.then_some(!is_specific)
    }
}

fn run_history(seed: u64) {
    let mut random = Random(seed);
    let mut host = Host::draw(&mut random);
    let (home, is_encrypted) = (host.connect(), random.below(2) == 0);
    let mut node = Fixture::start_on(&host, None, &[PEER]);
    node.encrypt(is_encrypted);
    node.check_on(&host, &[PEER]);
    for step in 0..STEPS {
        host.change(&mut random);
        let context = || format!("seed {seed}, step {step}, from {}: {host:#?}", home.address);

        let exit = host.exit();
        let at_home = Vec::from_iter((host.links.iter()).filter(|it| it.network == home.network));
        // If peers are behind the default route, the operator may prefer another gateway for it.
        let trusts_gateways = home.path == Path::Default && at_home.iter().any(|it| it.has_address);
        let is_safe = |it: &Link| is_encrypted || it.path != Path::Default || trusts_gateways;
        if node.may_send_on(&host, PEER) {
            assert!(exit.is_none_or(is_safe), "plaintext leaked: {}", context());
        }
        // Otherwise the next change overlaps this one.
        if random.below(2) == 0 && step + 1 < STEPS {
            continue;
        }

        let advertised = node.check_on(&host, &[PEER]);
        let link = host.links.iter().find(|it| ip(it.address) == advertised);
        let link = link.unwrap();
        let Some(exit) = exit.filter(|it| is_safe(it)) else {
            let is_withheld = exit.is_some();
            assert!(
                node.reports_loss() || !is_withheld,
                "no report: {}",
                context()
            );
            continue;
        };
        // Peers reach an address whose network has a route to them, or still has its gateway.
        let is_reachable = host.routed().any(|it| it.network == link.network)
            || trusts_gateways && link.network == home.network;
        assert!(
            link.has_address && is_reachable,
            "dead address: {}",
            context()
        );
        assert!(node.may_send_on(&host, PEER), "withheld: {}", context());
        node.converse(&host, PEER, Contact::Both);
        assert!(!node.reports_loss(), "false report: {}", context());
        if exit.address == home.address {
            assert_eq!(link.address, home.address, "not back: {}", context());
        }
    }
}

#[test]
fn a_node_stays_reachable_unless_that_exposes_plaintext() {
    (0..HISTORIES).for_each(run_history);
}

/// Networks other than the first may be behind NAT or lead nowhere, and that changes too.
fn run_history_with_nat(seed: u64) {
    let mut random = Random(seed);
    let mut host = Host::draw(&mut random);
    let (home, is_encrypted) = (host.connect(), random.below(4) > 0);
    let advertise = [None, Some(home.address), Some(home.name)][random.below(3)];
    let mut node = Fixture::start_on(&host, advertise, &[PEER]);
    node.encrypt(is_encrypted);
    node.check_on(&host, &[PEER]);
    let mut reached = Vec::new();
    for step in 0..STEPS {
        host.change(&mut random);
        let context = || format!("seed {seed}, step {step}, {advertise:?}, {home:?}: {host:#?}");
        let advertised = node.check_on(&host, &[PEER]);
        let link = host
            .links
            .iter()
            .find(|it| ip(it.address) == advertised)
            .unwrap();
        let is_routed = host.routed().any(|it| it.network == home.network);
        let is_home = link.network == home.network && (is_routed || home.path == Path::Default);
        let contact = match host.exit() {
            None => Contact::None,
            Some(_) if !link.has_address => Contact::Outbound,
            Some(_) if is_home => Contact::Both,
            Some(_) => [Contact::None, Contact::Outbound, Contact::Both][random.below(3)],
        };
        if advertise == Some(home.address) && !link.has_address {
            assert!(!node.may_send_on(&host, PEER), "not silent: {}", context());
        }
        let is_up = node.converse(&host, PEER, contact);
        if is_up {
            assert_eq!(contact, Contact::Both, "dead address: {}", context());
            assert!(!node.reports_loss(), "false report: {}", context());
            reached.push(advertised);
        } else if contact == Contact::Both {
            assert!(!is_encrypted, "withheld: {}", context());
        } else if contact == Contact::Outbound || !is_home && !reached.contains(&advertised) {
            node.check_on(&host, &[&format!("{PEER} down")]);
            assert!(node.reports_loss(), "no report: {}", context());
        }
    }
}

#[test]
fn a_node_is_up_only_at_an_address_that_works() {
    (0..HISTORIES).for_each(run_history_with_nat);
}

#[test]
fn a_node_that_has_lost_only_its_route_tries_both_addresses() {
    const HOME: &str = "10.6.0.3";
    const ROUTED: &str = "10.8.0.3";
    for (at_home, expected) in [(Contact::Both, HOME), (Contact::Outbound, ROUTED)] {
        let mut host = Host::draw(&mut Random(0));
        for (link, (address, path)) in
            (host.links.iter_mut()).zip([(HOME, Path::Specific), (ROUTED, Path::Default)])
        {
            *link = Link {
                name: address,
                address,
                path,
                has_address: true,
                has_route: true,
                ..*link
            };
        }
        let mut node = Fixture::start_on(&host, None, &[PEER]);
        node.encrypt(true);
        host.links[0].has_route = false;
        assert_eq!(node.check_on(&host, &[PEER]), ip(ROUTED));
        assert!(node.converse_for(3, &host, PEER, Contact::Outbound));
        assert_eq!(node.check_on(&host, &[PEER]), ip(HOME));
        assert_eq!(node.converse(&host, PEER, at_home), expected == HOME);
        assert_eq!(node.check_on(&host, &[PEER]), ip(expected));
        assert_eq!(node.reports_loss(), expected == ROUTED);
    }
}

#[test]
fn a_seedless_node_keeps_an_address_at_which_members_reach_it() {
    const HOST: &str = "wan=192.0.2.1 vpn=10.0.0.1 lab=10.0.1.1";
    const OWN: [&str; 3] = ["192.0.2.1", "10.0.0.1", "10.0.1.1"];
    for seed in 0..HISTORIES / 5 {
        let mut random = Random(seed);
        let mut node = Fixture::start(HOST, None, &[]);
        let (mut used, mut members) = (vec![OWN[0].to_owned()], Vec::new());
        for number in 2..10 {
            let network = ["192.0.2", "10.0.0", "10.0.1", "198.51.100"][random.below(4)];
            members.push(format!("{network}.{number} to {}", OWN[random.below(3)]));
            if members.len() > 1 && random.below(3) == 0 {
                members.remove(0);
            }
            let advertised = node.check(HOST, &Vec::from_iter(members.iter().map(String::as_str)));
            used.push(advertised.clone());
            // Later members never take an address away from earlier ones, even across a restart.
            let is_reached = |own: &&String| members.iter().any(|it| it.ends_with(*own));
            let earliest = used.iter().find(is_reached);
            assert_eq!(Some(&advertised), earliest, "seed {seed}: {members:?}");
        }
    }
}

#[test]
fn a_route_of_unknown_kind_takes_no_plaintext() {
    for defaults in [Defaults::Plain, Defaults::Filtered] {
        let mut host = Host::draw(&mut Random(0));
        host.defaults = defaults;
        host.names_kinds = false;
        let [home, other, ..] = &mut host.links[..] else {
            panic!()
        };
        (home.address, home.prefix_len, home.path) = ("10.9.0.3", 24, Path::Subnet);
        (other.address, other.path) = ("10.8.0.3", Path::Default);
        (home.has_address, home.has_route) = (true, true);
        (other.has_address, other.has_route) = (true, true);
        let mut node = Fixture::start_on(&host, None, &[PEER]);
        host.links[0].has_address = false;
        assert_eq!(node.check_on(&host, &[PEER]), ip("10.9.0.3"));
        assert!(!node.may_send_on(&host, PEER), "{defaults:?}");
    }
}
