//! Networks in which a node's source address is not simply the address that it advertises.
//!
//! `docs/operations/network.md` recommends the flags that these tests use.

use std::fs;

use crate::agent::{Agent, until};
use crate::network::{ALL_UDP, Host};

/// The agents' transport, and whether the network carries UDP.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    Udp,
    /// UDP is dropped.
    Tcp,
    Auto,
    AutoWithoutUdp,
}

impl Mode {
    /// Sets up the firewalls of these hosts, and returns the agents' flags.
    fn apply(self, hosts: &[&Host]) -> &'static str {
        if matches!(self, Self::Tcp | Self::AutoWithoutUdp) {
            for host in hosts {
                host.drop_incoming(ALL_UDP);
            }
        }
        match self {
            Self::Udp => "",
            Self::Tcp => "--transport tcp",
            Self::Auto | Self::AutoWithoutUdp => "--transport auto",
        }
    }
}

/// Checks join, map catch-up, queries and crash verdicts in both directions between the node under
/// test, `b` on `host`, and its peers `a` and `c`. `b` joins through `a`, and `c` through `b`.
pub(crate) fn exercise(mode: Mode, peers: &Host, host: &Host, flags: [&str; 3]) {
    let transport = mode.apply(&[peers, host]);
    let [a, b, c] = &flags.map(|own| format!("{own} {transport}"));
    let a = Agent::start(peers, "a", a);
    a.await_ready();
    a.write_map();

    let b = Agent::start(host, "b", b);
    b.assert_catches_up();
    let c = Agent::start(peers, "c", c);
    c.assert_catches_up();
    for agent in [&a, &b, &c] {
        for member in ["a", "b", "c"] {
            agent.await_status(member, "up");
        }
    }

    assert!(b.succeeds("put from=b"));
    until("b's write arrives", || a.succeeds("get from"));
    for agent in [&a, &b] {
        until("both peers answer", || {
            agent.succeeds("query gossip/ping --need 2")
        });
    }

    drop(c);
    b.await_status("c", "down");
    a.await_status("b", "up");
    drop(b);
    a.await_status("b", "down");
}

/// A container whose host publishes its port 7946 as 17946, as `docker run -p` does.
fn behind_nat(mode: Mode, common: &str) {
    let (peers, container) = (Host::new("peers"), Host::new("container"));
    let nat = Host::router("nat");
    nat.connect("outside", &["10.0.0.2/24"], &peers, &["10.0.0.1/24"]);
    nat.connect("inside", &["172.17.0.1/24"], &container, &["172.17.0.2/24"]);
    container.run("ip route add default via 172.17.0.1");
    nat.run(
        "nft 'add table ip nat
        add chain ip nat inbound { type nat hook prerouting priority -100; }
        add rule ip nat inbound iif outside udp dport 17946 dnat to 172.17.0.2:7946
        add rule ip nat inbound iif outside tcp dport 17946 dnat to 172.17.0.2:7946
        add chain ip nat outbound { type nat hook postrouting priority 100; }
        add rule ip nat outbound oif outside masquerade'",
    );
    let flags = [
        "--bind 10.0.0.1:7946",
        "--bind 0.0.0.0:7946 --advertise 10.0.0.2:17946 --seed 10.0.0.1:7946",
        "--bind 10.0.0.1:7947 --seed 10.0.0.2:17946",
    ];
    let flags = flags.map(|own| format!("{own} {common}"));
    exercise(
        mode,
        &peers,
        &container,
        flags.each_ref().map(String::as_str),
    );
}

pub(crate) fn nat(mode: Mode) {
    behind_nat(mode, "");
}

pub(crate) fn nat_with_keys(mode: Mode) {
    fs::write("/run/keys", "5a".repeat(32)).unwrap();
    behind_nat(mode, "--key-file /run/keys");
}

/// `b` advertises its second interface, but its route to the peers uses the first.
pub(crate) fn two_interfaces(mode: Mode) {
    let (peers, host) = (Host::new("peers"), Host::new("host"));
    host.connect("eth0", &["10.0.0.2/24"], &peers, &["10.0.0.1/24"]);
    host.connect("eth1", &["10.0.1.2/24"], &peers, &["10.0.1.1/24"]);
    let flags = [
        "--bind 10.0.0.1:7946",
        "--bind 0.0.0.0:7946 --advertise 10.0.1.2:7946 --seed 10.0.0.1:7946",
        "--bind 10.0.0.1:7947 --seed 10.0.1.2:7946",
    ];
    exercise(mode, &peers, &host, flags);
}

/// The only seed is an address of the node that it does not advertise.
pub(crate) fn first_seed_alias(mode: Mode) {
    let (peers, host) = (Host::new("peers"), Host::new("host"));
    let own = ["10.0.0.2/24", "10.0.0.3/24", "10.0.1.2/24"];
    host.connect("eth0", &own, &peers, &["10.0.0.1/24"]);
    fs::write("/run/keys", "5a".repeat(32)).unwrap();
    let transport = mode.apply(&[&host]);
    // A datagram to the secondary address 10.0.0.3 comes from the primary one.
    for seeds in [
        "10.0.0.3",
        "10.0.1.2",
        "127.0.1.1",
        "10.0.1.2 --seed 127.0.1.1",
    ] {
        for keys in ["", "--key-file /run/keys"] {
            let flags = format!("--bind 0.0.0.0:7946 --advertise 10.0.0.2 --seed {seeds} {keys}");
            let flags = format!("{flags} {transport}");
            Agent::start(&host, "a", &flags).await_ready();
        }
    }
}

/// `b` advertises IPv6 and its peers IPv4, so each sends from the family that it does not advertise.
pub(crate) fn dual_stack(mode: Mode) {
    let (peers, host) = (Host::new("peers"), Host::new("host"));
    let (own, theirs) = (["10.0.0.2/24", "fd00::2/64"], ["10.0.0.1/24", "fd00::1/64"]);
    host.connect("eth0", &own, &peers, &theirs);
    // The agent must enable dual stack itself where it is not the default.
    host.sysctl("ipv6/bindv6only", 1);
    let flags = [
        "--bind [::]:7946 --advertise 10.0.0.1:7946",
        "--bind [::]:7946 --advertise [fd00::2]:7946 --seed 10.0.0.1:7946",
        "--bind [::]:7947 --advertise 10.0.0.1:7947 --seed [fd00::2]:7946",
    ];
    exercise(mode, &peers, &host, flags);
}

pub(crate) fn ipv6_only(mode: Mode) {
    let (peers, host) = (Host::new("peers"), Host::new("host"));
    host.connect("eth0", &["fd00::2/64"], &peers, &["fd00::1/64"]);
    let flags = [
        "--bind [fd00::1]:7946",
        "--bind [fd00::2]:7946 --seed [fd00::1]:7946",
        "--bind [fd00::1]:7947 --seed [fd00::2]:7946",
    ];
    exercise(mode, &peers, &host, flags);
}
