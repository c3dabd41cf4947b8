mod histories;

use gossip_core::{Name, NodeId, UnixTime};

use super::facts::Peer;
use super::*;
use crate::address::advertise::tests::Mock;
use crate::address::advertise::{self};

const BOTH: &str = "wan=192.0.2.1 vpn=10.0.0.1";
const PUBLIC: &str = "wan=192.0.2.1";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// What the network carries between the node and a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    None,
    /// Only the node's datagrams and the answers to them, as behind NAT.
    Outbound,
    Both,
}

struct Fixture {
    watch: AddressWatch,
    config: Config,
    now: Instant,
    heartbeats: u64,
}

impl Fixture {
    fn start(host: &'static str, advertise: Option<&str>, seeds: &[&str]) -> Self {
        Self::start_on(&Mock(host), advertise, seeds)
    }

    fn start_on(host: &impl Network, advertise: Option<&str>, seeds: &[&str]) -> Self {
        let mut config = Config::new("a", "[::]:1".parse().unwrap());
        config.advertise_host = advertise.map(str::to_owned);
        config.node.seeds = seeds.iter().map(|it| (ip(it), 1).into()).collect();
        let first = advertise::choose(&config, config.bind, host).unwrap();
        let watch = AddressWatch::new(&config, config.bind, first.ip(), None, None, host).unwrap();
        let now = Instant::ORIGIN;
        let mut fixture = Self {
            watch,
            config,
            now,
            heartbeats: 0,
        };
        fixture.check_on(host, &[]);
        fixture
    }

    fn check(&mut self, host: &'static str, members: &[&str]) -> String {
        self.check_on(&Mock(host), members).to_string()
    }

    /// The address after a check. A member is `ADVERTISED [from SOURCE] [to ARRIVAL] [STATUS]`.
    fn check_on(&mut self, host: &impl Network, members: &[&str]) -> IpAddr {
        self.now = self.now.saturating_add(CHECK_PERIOD);
        let member = |text: &&str| {
            let words = Vec::from_iter(text.split(' '));
            let after = |word| Some(ip(words[words.iter().position(|it| *it == word)? + 1]));
            Peer {
                advertised: ip(words[0]),
                sends_from: after("from").unwrap_or(ip(words[0])),
                arrival: after("to"),
                is_up: !words.contains(&"down"),
                is_suspect: words.contains(&"suspect"),
            }
        };
        let peers = Peers {
            seeds: self.config.node.seeds.iter().map(SocketAddr::ip).collect(),
            members: members.iter().map(member).collect(),
        };
        self.watch.check(self.now, peers, host);
        self.apply()
    }

    /// Stands in for the node, which takes the address in the next poll.
    fn apply(&mut self) -> IpAddr {
        self.watch.is_moving = false;
        self.watch.advertised = self.watch.state.address().ip;
        self.watch.advertised
    }

    fn may_send(&mut self, host: &'static str, to: &str) -> bool {
        self.may_send_on(&Mock(host), to)
    }

    /// Whether a datagram leaves in this turn or the next.
    fn may_send_on(&mut self, host: &impl Network, to: &str) -> bool {
        self.now = self.now.saturating_add(ROUTE_TTL);
        let is_sent = self.watch.may_send(self.now, ip(to), host);
        self.apply();
        is_sent || self.watch.may_send(self.now, ip(to), host)
    }

    /// Runs checks with one neighbour until every trial has ended. Returns whether that still hears
    /// the node.
    fn converse(&mut self, host: &impl Network, peer: &str, contact: Contact) -> bool {
        self.converse_for(30, host, peer, contact)
    }

    fn converse_for(
        &mut self,
        checks: u32,
        host: &impl Network,
        peer: &str,
        contact: Contact,
    ) -> bool {
        let id = NodeId::of(&Name::new("b").unwrap());
        for _ in 0..checks {
            let is_answering = self.may_send_on(host, peer) && contact != Contact::None;
            if is_answering || contact == Contact::Both {
                self.watch.on_received(ip(peer));
            }
            self.heartbeats += u64::from(is_answering && contact == Contact::Both);
            let heartbeats = Vec::from_iter(is_answering.then_some((id, Some(self.heartbeats))));
            let neighbours = Neighbours {
                heartbeats,
                is_answering,
                ..Neighbours::default()
            };
            self.watch.update_trial(neighbours, host);
        }
        self.may_send_on(host, peer) && contact != Contact::None
    }

    fn encrypt(&mut self, is_on: bool) {
        self.watch.is_encrypted = is_on;
    }

    fn reports_loss(&mut self) -> bool {
        self.watch.report(self.now).is_some()
    }
}

#[test]
fn a_heartbeat_just_after_a_move_does_not_confirm_the_address() {
    let (host, peer) = (&Mock(PUBLIC), "10.0.0.2");
    let mut node = Fixture::start(BOTH, None, &[peer]);
    node.encrypt(true);
    node.check_on(host, &[peer]);
    node.converse_for(2, host, peer, Contact::Both);
    assert!(node.reports_loss());
    assert!(!node.converse_for(2, host, peer, Contact::Outbound));
}

/// Loss and a one-way outage also stop the heartbeats of a neighbour that is still heard.
#[test]
fn an_address_that_was_reached_outlasts_a_gap_in_heartbeats() {
    let (host, peer) = (&Mock(PUBLIC), "10.0.0.2");
    for (before, is_kept) in [(Contact::None, false), (Contact::Both, true)] {
        let mut node = Fixture::start(BOTH, None, &[peer]);
        node.encrypt(true);
        node.check_on(host, &[peer]);
        node.converse(host, peer, before);
        assert_eq!(node.converse_for(6, host, peer, Contact::Outbound), is_kept);
        assert_eq!(node.reports_loss(), !is_kept);
        assert!(!node.converse(host, peer, Contact::Outbound));
    }
}

#[test]
fn a_node_is_silenced_after_a_move_unless_members_failed_to_reach_it_at_home() {
    const PEER: &str = "198.51.100.2";
    for advertise in [None, Some("wan")] {
        for (at_home, is_heard) in [
            (&[Contact::Outbound][..], true),
            (&[Contact::Outbound, Contact::None], true),
            (&[Contact::None], true),
            (&[], false),
            (&[Contact::Outbound, Contact::Both], false),
            (&[Contact::Both, Contact::Outbound], false),
        ] {
            let mut node = Fixture::start(PUBLIC, advertise, &[PEER]);
            node.encrypt(true);
            node.check(PUBLIC, &[PEER]);
            for contact in at_home {
                node.converse(&Mock(PUBLIC), PEER, *contact);
            }
            for host in ["wan=10.0.1.1", "wan=10.0.2.1"] {
                assert!(host.ends_with(&node.check(host, &[PEER])));
                let outcome = node.converse(&Mock(host), PEER, Contact::Outbound);
                assert_eq!(outcome, is_heard, "{advertise:?}, {at_home:?}");
                assert_eq!(node.reports_loss(), !is_heard, "{advertise:?}, {at_home:?}");
            }
        }
    }
}

#[test]
fn a_member_behind_the_same_nat_does_not_count_once_others_appear() {
    const PEER: &str = "198.51.100.2";
    let mut node = Fixture::start(PUBLIC, None, &[PEER]);
    node.encrypt(true);
    node.check(PUBLIC, &[PEER]);
    node.converse(&Mock(PUBLIC), PEER, Contact::Both);
    for _ in 0..10 {
        let neighbours = Neighbours {
            heartbeats: vec![(NodeId::of(&Name::new("far").unwrap()), None)],
            is_answering: true,
            on_link: [ip("192.0.2.9")].into(),
        };
        node.watch.update_trial(neighbours, &Mock(PUBLIC));
    }
    node.check("wan=10.0.1.1", &[PEER]);
    assert!(node.converse(&Mock("wan=10.0.1.1"), PEER, Contact::Outbound));
}

#[test]
fn heartbeats_on_another_network_do_not_count_for_home() {
    const PEER: &str = "198.51.100.2";
    let mut node = Fixture::start(PUBLIC, None, &[PEER]);
    node.encrypt(true);
    for (host, contact) in [
        (PUBLIC, Contact::Outbound),
        ("wan=10.0.1.1", Contact::Both),
        (PUBLIC, Contact::Outbound),
        ("wan=10.0.2.1", Contact::Outbound),
    ] {
        node.check(host, &[PEER]);
        assert!(node.converse(&Mock(host), PEER, contact), "{host}");
    }
}

#[test]
fn a_lost_address_is_replaced_only_by_one_that_leads_to_the_peers() {
    // The address if it was detected, and if the settings name the interface.
    for (host, detected, named) in [
        (PUBLIC, "10.0.0.1", "10.0.0.1"),
        ("docker0=172.17.0.1", "10.0.0.1", "10.0.0.1"),
        ("vpn=169.254.0.1 vpn=fd00::1", "10.0.0.1", "10.0.0.1"),
        ("wan=192.0.2.1 vpn=10.0.0.7", "10.0.0.7", "10.0.0.7"),
        ("wan=192.0.2.1 vpn=10.0.5.7", "10.0.0.1", "10.0.5.7"),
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
fn members_on_other_hosts_confirm_or_correct_the_guess() {
    let host = "lo=127.0.0.1 wan=192.0.2.1 wan=fd01::1 vpn=10.0.0.1 vpn=fd00::1 docker0=172.17.0.1";
    // The address after the first member, and after one on the VPN.
    for (member, first, second) in [
        ("10.0.0.2", "10.0.0.1", "10.0.0.1"),
        ("fd00::2", "fd00::1", "fd00::1"),
        ("10.0.0.2 to 192.0.2.1", "192.0.2.1", "192.0.2.1"),
        ("198.51.100.2 to 10.0.0.1", "10.0.0.1", "10.0.0.1"),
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
        let outvoted = [member, "10.0.0.3", "10.0.0.4", "10.0.0.5", "192.0.2.3"];
        assert_eq!(node.check(host, &outvoted), "192.0.2.1", "{member}");
    }
}

#[test]
fn a_seedless_node_does_not_move_on_a_partial_view_of_its_members() {
    let mut node = Fixture::start(BOTH, None, &[]);
    node.check(BOTH, &["192.0.2.2"]);
    let sample = ["10.0.0.2"; facts::MAX_PEERS];
    assert_eq!(node.check(BOTH, &sample), "192.0.2.1");
}

#[test]
fn a_docked_host_uses_the_gateway_of_a_subnet_in_which_a_member_is_up() {
    const DOCKED: &str = "wan=10.0.1.1";
    const FAR: &str = "198.51.100.2";
    for (first, far, neighbour, is_sent) in [
        (PUBLIC, FAR, "10.0.1.2", true),
        (PUBLIC, FAR, "10.0.1.2 suspect", false),
        (PUBLIC, FAR, "10.0.1.1", false),
        // No gateway has seen the traffic of a VPN.
        (BOTH, "10.0.0.2", "10.0.1.2", false),
    ] {
        let mut node = Fixture::start(first, None, &[far]);
        node.check(first, &[far]);
        node.check(DOCKED, &[far, neighbour]);
        node.converse(&Mock(DOCKED), far, Contact::Both);
        assert_eq!(node.may_send(DOCKED, far), is_sent, "{far}, {neighbour}");
        assert_eq!(node.reports_loss(), !is_sent, "{far}, {neighbour}");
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
                let has_address = back == BOTH || advertise != Some("10.0.0.1");
                assert_eq!(node.may_send(back, "198.51.100.2"), has_address);
            }
        }
    }
}

#[test]
fn traffic_is_not_withheld_for_a_new_route_or_a_network_that_it_never_used() {
    let mut node = Fixture::start(PUBLIC, Some("wan"), &["198.51.100.2"]);
    assert!(node.may_send("a=192.0.2.1 wan=10.0.0.1", "198.51.100.2"));
    let mut node = Fixture::start(BOTH, Some("vpn"), &["198.51.100.2"]);
    // The address still works through the other interface, until it is removed.
    let unplugged = "wan=192.0.2.1 down=10.0.0.1";
    node.check(unplugged, &[]);
    assert!(node.converse(&Mock(unplugged), "198.51.100.2", Contact::Both));
    node.check(PUBLIC, &[]);
    assert!(!node.may_send(PUBLIC, "198.51.100.2"));
}

#[test]
fn an_address_that_the_application_has_set_takes_precedence() {
    for (own, expected) in [("10.0.0.1:9", "10.0.0.7:9"), ("10.9.9.9:9", "10.9.9.9:9")] {
        let mut it = Fixture::start(BOTH, None, &["10.0.0.2"]);
        let wall = UnixTime::from_millis(1);
        let mut node = it.config.node(own.parse().unwrap(), [1; 32], wall).unwrap();
        it.now = it.now.saturating_add(CHECK_PERIOD);
        it.watch.poll(it.now, &mut node, &Mock("vpn=10.0.0.7"));
        assert_eq!(
            node.member(node.id()).unwrap().address().to_string(),
            expected
        );
        assert_eq!(it.may_send(PUBLIC, "10.0.0.2"), own == expected);
    }
}

#[test]
fn members_on_one_host_move_together() {
    let mut node = Fixture::start("lo=127.0.0.1 wan=192.0.2.1", None, &["127.0.0.1"]);
    let mut old = "192.0.2.1";
    for (host, new) in [
        ("lo=127.0.0.1 wan=10.0.0.1", "10.0.0.1"),
        ("lo=127.0.0.1 wan=10.0.1.1", "10.0.1.1"),
        ("lo=127.0.0.1 wan=10.0.2.1", "10.0.2.1"),
    ] {
        assert!(!node.may_send(host, old));
        assert_eq!(node.check(host, &[old]), new);
        assert_eq!(node.check(host, &[old]), new);
        assert!(node.may_send(host, new) && node.may_send(host, "127.0.0.1"));
        assert_eq!(node.check(host, &[new]), new);
        assert!(!node.reports_loss());
        old = new;
    }
}

#[test]
fn a_node_that_returns_sends_nothing_under_its_interim_address() {
    let mut node = Fixture::start(BOTH, None, &["10.0.0.2"]);
    node.encrypt(true);
    assert_eq!(node.check(PUBLIC, &[]), "192.0.2.1");
    assert!(!node.watch.may_send(node.now, ip("10.0.0.2"), &Mock(BOTH)));
    assert_eq!(node.apply(), ip("10.0.0.1"));
}

#[cfg(feature = "encryption")]
#[test]
fn only_a_node_that_encrypts_now_follows_a_default_route() {
    use gossip_core::Encryption::{Accept, Prefer};
    let mut it = Fixture::start(BOTH, None, &["10.0.0.2"]);
    it.config.node.keys = vec![[7; 32].into()];
    let (own, wall) = ("10.0.0.1:9".parse().unwrap(), UnixTime::from_millis(1));
    let mut node = it.config.node(own, [1; 32], wall).unwrap();
    for (encryption, is_sent) in [(Accept, false), (Prefer, true)] {
        it.now = it.now.saturating_add(CHECK_PERIOD);
        let command = Command::SetEncryption { encryption };
        node.handle_command(it.now, command).unwrap();
        assert_eq!(
            it.watch.poll(it.now, &mut node, &Mock(PUBLIC)),
            Some(own.ip())
        );
        assert_eq!(it.may_send(PUBLIC, "10.0.0.2"), is_sent);
    }
    let address = node.member(node.id()).unwrap().address();
    assert_eq!(address.to_string(), "192.0.2.1:9");
}
