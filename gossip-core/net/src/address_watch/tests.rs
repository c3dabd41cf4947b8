use gossip_core::UnixTime;

use super::*;
use crate::advertise::tests::Mock;

const BOTH: &str = "wan=192.0.2.1 vpn=10.0.0.1";
const PUBLIC: &str = "wan=192.0.2.1";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

struct Fixture {
    watch: AddressWatch,
    config: Config,
    now: Instant,
}

impl Fixture {
    fn start(host: &'static str, advertise: Option<&str>, seeds: &[&str]) -> Self {
        let mut config = Config::new("a", "[::]:1".parse().unwrap());
        config.advertise_host = advertise.map(str::to_owned);
        config.node.seeds = seeds.iter().map(|it| (ip(it), 1).into()).collect();
        let first = advertise::choose(&config, config.bind, &Mock(host)).unwrap();
        let watch = AddressWatch::new(&config, config.bind, first.ip(), None, &Mock(host)).unwrap();
        let now = Instant::ORIGIN;
        let mut fixture = Self { watch, config, now };
        fixture.check(host, &[]);
        fixture
    }

    /// The address after a check. A member is `ADVERTISED` or `ADVERTISED from SOURCE`.
    fn check(&mut self, host: &'static str, members: &[&str]) -> String {
        self.now = self.now.saturating_add(CHECK_PERIOD);
        let pairs = members
            .iter()
            .map(|it| it.split_once(" from ").unwrap_or((it, it)));
        let peers = || Peers {
            seeds: self.config.node.seeds.clone(),
            members: pairs.clone().map(|(a, b)| (ip(a), ip(b))).collect(),
            is_alone: members.is_empty(),
        };
        self.watch.check(self.now, peers, &Mock(host));
        self.watch.current.ip.to_string()
    }

    fn may_send(&mut self, host: &'static str, to: &str) -> bool {
        self.now = self.now.saturating_add(ROUTE_TTL);
        self.watch.may_send(self.now, ip(to), &Mock(host))
    }
}

#[test]
fn a_lost_address_is_replaced_only_within_its_network() {
    // The address if it was detected, and if the settings name the interface.
    for (host, detected, named) in [
        (PUBLIC, "10.0.0.1", "10.0.0.1"),
        ("docker0=172.17.0.1", "10.0.0.1", "10.0.0.1"),
        ("vpn=169.254.0.1 vpn=fd00::1", "10.0.0.1", "10.0.0.1"),
        ("wan=192.0.2.1 vpn=10.0.0.7", "10.0.0.7", "10.0.0.7"),
        ("wan=192.0.2.1 vpn=10.0.5.7", "10.0.5.7", "10.0.5.7"),
        ("wan=192.0.2.1 renamed=10.0.0.7", "10.0.0.7", "10.0.0.1"),
    ] {
        for (advertise, expected) in [
            (None, detected),
            (Some("vpn"), named),
            (Some("10.0.0.1"), "10.0.0.1"),
        ] {
            let mut node = Fixture::start(BOTH, advertise, &["10.0.0.2"]);
            assert_eq!(node.check(host, &[]), expected, "{host}, {advertise:?}");
            assert_eq!(node.check("vpn=10.0.0.7 vpn=10.0.0.1", &[]), "10.0.0.1");
        }
    }
}

#[test]
fn a_lost_address_is_replaced_within_its_family() {
    for (advertise, first, host, expected) in [
        (None, "a=fd00::1", "a=fd00::2 a=10.0.0.1", "fd00::2"),
        (Some("a"), "a=fd00::1", "a=fd00::2 a=10.0.0.1", "fd00::2"),
        (None, "a=10.0.0.1", "a=10.0.0.2 wan=fd00::1", "10.0.0.2"),
        (None, "a=fd00::1", "a=10.0.0.1", "fd00::1"),
    ] {
        let mut node = Fixture::start(first, advertise, &[]);
        assert_eq!(node.check(host, &[]), expected, "{host}");
    }
}

#[test]
fn a_public_address_on_the_same_interface_is_no_replacement() {
    let mut node = Fixture::start("wan=192.0.2.1 wan=10.0.0.1", None, &["10.0.0.2"]);
    assert_eq!(node.check(PUBLIC, &[]), "10.0.0.1");
    assert!(!node.may_send(PUBLIC, "10.0.0.2"));
}

#[test]
fn a_lost_guess_moves_to_another_network_only_without_members() {
    let start = || Fixture::start("vpn=10.0.0.1", None, &[]);
    assert_eq!(start().check(PUBLIC, &["10.0.0.2"]), "10.0.0.1");
    let mut node = start();
    assert_eq!(node.check("docker0=172.17.0.1", &[]), "10.0.0.1");
    assert_eq!(node.check("b=10.0.1.1", &[]), "10.0.1.1");
    assert_eq!(node.check("b=10.0.1.1 wan=192.0.2.1", &[]), "192.0.2.1");
    assert_eq!(node.check(BOTH, &[]), "10.0.0.1");
}

#[test]
fn the_first_member_on_another_host_fixes_the_network() {
    let host = "lo=127.0.0.1 wan=192.0.2.1 wan=fd01::1 vpn=10.0.0.1 vpn=fd00::1 docker0=172.17.0.1";
    // The address after the first member, and after one on the VPN.
    for (member, first, second) in [
        ("10.0.0.2", "10.0.0.1", "10.0.0.1"),
        ("fd00::2", "fd00::1", "fd00::1"),
        ("192.0.2.2", "192.0.2.1", "192.0.2.1"),
        ("198.51.100.2", "192.0.2.1", "192.0.2.1"),
        ("fd01::2", "192.0.2.1", "192.0.2.1"),
        ("127.0.0.2", "192.0.2.1", "10.0.0.1"),
        ("192.0.2.1", "192.0.2.1", "10.0.0.1"),
        ("172.17.0.2", "192.0.2.1", "10.0.0.1"),
        ("192.0.2.2 from 10.0.0.2", "192.0.2.1", "10.0.0.1"),
    ] {
        let mut node = Fixture::start(host, None, &[]);
        assert_eq!(node.check(host, &[member]), first, "{member}");
        assert_eq!(node.check(host, &[member, "10.0.0.3"]), second, "{member}");
        assert_eq!(node.check(host, &["192.0.2.3"]), second, "{member}");
    }
}

#[test]
fn a_route_to_the_seeds_that_appears_later_corrects_the_guess() {
    for (seeds, expected) in [
        (&["10.0.0.2"][..], "10.0.0.1"),
        (&["10.0.0.1"], "10.0.0.1"),
        (&["10.0.0.2", "198.51.100.2"], "192.0.2.1"),
    ] {
        let mut node = Fixture::start(PUBLIC, None, seeds);
        assert_eq!(node.check(BOTH, &[]), expected, "{seeds:?}");
    }
}

#[test]
fn an_address_in_the_seed_list_or_the_settings_is_no_guess() {
    for (advertise, seeds) in [(None, &["192.0.2.1"][..]), (Some("wan"), &[])] {
        let mut node = Fixture::start(BOTH, advertise, seeds);
        assert_eq!(node.check(BOTH, &["10.0.0.2"]), "192.0.2.1");
    }
}

#[test]
fn nothing_passes_a_gateway_while_the_network_is_gone() {
    for advertise in [None, Some("vpn"), Some("10.0.0.1")] {
        for gone in [
            "lo=127.0.0.1 wan=192.0.2.1",
            "lo=127.0.0.1 wan=192.0.2.1 down=10.0.0.1",
        ] {
            let mut node = Fixture::start(BOTH, advertise, &["10.0.0.2"]);
            for back in [BOTH, "wan=192.0.2.1 vpn=10.0.0.7"] {
                assert!(!node.may_send(gone, "10.0.0.3"));
                assert!(node.may_send(gone, "127.0.0.1"));
                assert!(node.may_send(back, "198.51.100.2"));
            }
        }
    }
}

#[test]
fn traffic_is_not_withheld_for_a_new_route_or_a_network_that_it_never_used() {
    let mut node = Fixture::start(PUBLIC, Some("wan"), &["198.51.100.2"]);
    assert!(node.may_send("a=192.0.2.1 wan=10.0.0.1", "198.51.100.2"));
    let mut node = Fixture::start(BOTH, Some("vpn"), &["198.51.100.2"]);
    node.check(PUBLIC, &[]);
    assert!(node.may_send(PUBLIC, "198.51.100.2"));
}

#[test]
fn an_address_that_the_application_has_set_takes_precedence() {
    for (own, expected) in [("10.0.0.1:9", "10.0.0.7:9"), ("10.9.9.9:9", "10.9.9.9:9")] {
        let mut it = Fixture::start(BOTH, None, &["10.0.0.2"]);
        let wall = UnixTime::from_millis(1);
        let mut node = it.config.node(own.parse().unwrap(), [1; 32], wall).unwrap();
        it.watch.poll(it.now, &mut node, &Mock("vpn=10.0.0.7"));
        assert_eq!(
            node.member(node.id()).unwrap().address().to_string(),
            expected
        );
        assert_eq!(it.may_send(PUBLIC, "10.0.0.2"), own == expected);
    }
}
