//! Agents on a wildcard address, on hosts with a VPN and a public interface.

use crate::agent::{Agent, GOSSIP, until};
use crate::network::{Host, Names};

/// The addresses of one IP version. A host's number completes a prefix.
pub(crate) struct Family {
    any: &'static str,
    vpn: &'static str,
    public: &'static str,
    prefix_len: u8,
}

pub(crate) const V4: Family = Family {
    any: "0.0.0.0",
    vpn: "10.9.0.",
    public: "192.0.2.",
    prefix_len: 24,
};
pub(crate) const V6: Family = Family {
    any: "[::]",
    vpn: "fd09::",
    public: "fd02::",
    prefix_len: 64,
};

/// The host under test has the number 1, and its peer, which is only on the VPN, has 2.
struct Site {
    family: Family,
    host: Host,
    peer: Host,
}

impl Site {
    /// The VPN is not up yet. The gateway accepts packets, and forwards none.
    fn new(family: Family) -> Self {
        let [host, peer, gateway] = ["host", "peer", "gateway"].map(Host::new);
        let [own, theirs] = [1, 9].map(|n| format!("{}{n}/{}", family.public, family.prefix_len));
        host.connect("wan0", &[&own], &gateway, &[&theirs]);
        host.run(&format!("ip route add default via {}9", family.public));
        Self { family, host, peer }
    }

    fn start_vpn(&self, link: &str, number: u8) {
        let Family {
            vpn, prefix_len, ..
        } = self.family;
        let [own, theirs] = [number, 2].map(|n| format!("{vpn}{n}/{prefix_len}"));
        self.host.connect(link, &[&own], &self.peer, &[&theirs]);
    }

    fn vpn_address(&self, number: u8) -> String {
        let ip = format!("{}{number}", self.family.vpn).parse().unwrap();
        std::net::SocketAddr::new(ip, 7946).to_string()
    }

    fn start(&self, host: &Host, name: &str, flags: &str) -> Agent {
        Agent::start(
            host,
            name,
            &format!("--bind {}:7946 {flags}", self.family.any),
        )
    }

    /// Waits until `b` knows `a` under this number, and a write has passed in each direction.
    #[track_caller]
    fn await_contact(&self, a: &Agent, b: &Agent, number: u8) {
        b.await_status("a", "up");
        until("b has a's VPN address", || {
            b.json("member a")["address"] == self.vpn_address(number)
        });
        let round = b.rounds();
        for (from, to, key) in [(a, b, "out"), (b, a, "in")] {
            from.await_ready();
            from.run(&format!("put {key}{round}=v"));
            until("the write arrives", || {
                to.succeeds(&format!("get {key}{round}"))
            });
        }
    }
}

/// The VPN goes away in three ways, and returns unchanged, under another name, and with another
/// address.
pub(crate) fn vpn_restart(family: Family, flags: &str) {
    let site = Site::new(family);
    site.start_vpn("vpn0", 1);
    let b = site.start(&site.peer, "b", flags);
    let a = site.start(
        &site.host,
        "a",
        &format!("--seed {} {flags}", site.vpn_address(2)),
    );
    site.await_contact(&a, &b, 1);
    // Only a packet with the value is this long. Probes and connection attempts carry no data.
    site.host.run(
        "nft 'add table inet tap
        add chain inet tap out { type filter hook postrouting priority 0; }
        add rule inet tap out oifname wan0 meta length > 800 counter'",
    );
    for (outages, stop, link, number) in [
        (1, "ip address flush dev vpn0", "vpn0", 1),
        (2, "ip link set vpn0 down", "vpn1", 1),
        (3, "ip link delete vpn1", "vpn2", 7),
    ] {
        site.host.run(stop);
        a.await_rounds(2);
        a.run(&format!("put secret={}", outages.to_string().repeat(800)));
        a.await_rounds(15);
        site.host
            .run("nft list table inet tap | grep -q 'packets 0 '");
        assert_eq!(a.json("member a")["address"], site.vpn_address(1), "{stop}");
        until("the loss is reported", || {
            a.records().matches("restart the node").count() >= outages
        });
        for command in ["status", "check", "doctor"] {
            until("the address and the remedy are named", || {
                let text = String::from_utf8(a.client(command).stdout).unwrap();
                let cause = format!("({}1)", site.family.vpn);
                text.contains(&cause) && text.contains("restart the agent")
            });
        }
        site.host.run("ip link delete vpn0 2>/dev/null || true");
        site.start_vpn(link, number);
        site.await_contact(&a, &b, number);
        // The agent has to see the address in a check before it reports another loss.
        a.await_rounds(15);
    }
}

/// The host's first network goes for good. Plaintext follows a specific route, and an encrypted
/// node follows the default route too.
pub(crate) fn lasting_change(is_encrypted: bool) {
    let site = Site::new(V4);
    let (flags, route) = match is_encrypted {
        true => ("--key-file /run/keys", "default"),
        false => ("", "10.9.0.2"),
    };
    site.host.run(&format!("{GOSSIP} keygen /run/keys"));
    site.host.run("ip route delete default");
    site.start_vpn("vpn0", 1);
    site.peer.run("ip address add 10.9.0.2/32 dev lo");
    let b = site.start(&site.peer, "b", &format!("--advertise 10.9.0.2 {flags}"));
    let a = site.start(&site.host, "a", &format!("--seed 10.9.0.2 {flags}"));
    site.await_contact(&a, &b, 1);
    (site.host).connect("wlan0", &["10.8.0.1/24"], &site.peer, &["10.8.0.2/24"]);
    site.host.run("ip link delete vpn0");
    site.host.run(&format!("ip route add {route} via 10.8.0.2"));
    until("b has a's new address", || {
        let member = b.json("member a");
        member["address"] == "10.8.0.1:7946" && member["status"] == "up"
    });
    until("the loss is over", || !reports_loss(&a));
    site.start_vpn("vpn0", 1);
    (site.host).run(&format!("ip route delete {route} via 10.8.0.2"));
    site.await_contact(&a, &b, 1);
}

fn reports_loss(agent: &Agent) -> bool {
    agent.stdout("status").contains("has lost")
}

/// A site with keys, whose host also has a default route through NAT, and the router for that.
fn site_with_nat() -> (Site, Host) {
    let (site, router) = (Site::new(V4), Host::router("router"));
    site.start_vpn("vpn0", 1);
    (site.host).connect("wlan0", &["10.8.0.1/24"], &router, &["10.8.0.9/24"]);
    (site.peer).connect("lan0", &["10.7.0.2/24"], &router, &["10.7.0.9/24"]);
    site.host.run("ip route replace default via 10.8.0.9");
    site.peer.run("ip address add 10.9.0.2/32 dev lo");
    router.run(
        "ip route add default via 10.7.0.2
        nft 'add table ip nat
        add chain ip nat out { type nat hook postrouting priority 100; }
        add rule ip nat out oifname lan0 masquerade'",
    );
    site.host.run(&format!("{GOSSIP} keygen /run/keys"));
    (site, router)
}

/// An encrypted host falls back to a default route through NAT. Later, its peer gets a route back.
pub(crate) fn fallback_behind_nat(flags: &str) {
    let (site, _) = site_with_nat();
    let flags = format!("--key-file /run/keys {flags}");
    let b = Agent::start(&site.peer, "b", &format!("--bind 10.9.0.2:7946 {flags}"));
    let a = site.start(&site.host, "a", &format!("--seed 10.9.0.2 {flags}"));
    site.await_contact(&a, &b, 1);

    site.host.run("ip link delete vpn0");
    until("a is down at its new address", || {
        let member = b.json("member a");
        member["address"] == "10.8.0.1:7946" && member["status"] == "down"
    });
    let returns = b.logged("member_up").len();
    a.await_rounds(40);
    assert_eq!(b.logged("member_up").len(), returns);
    assert!(reports_loss(&a));

    site.peer.run("ip route add default via 10.7.0.9");
    b.await_status("a", "up");
    until("the loss is over", || !reports_loss(&a));
}

/// An encrypted host that has always been behind NAT moves to another subnet there.
pub(crate) fn follower_behind_nat() {
    let (site, router) = site_with_nat();
    site.host.run("ip link delete vpn0");
    let flags = "--key-file /run/keys --seed 10.9.0.2";
    let b = Agent::start(&site.peer, "b", &format!("--bind 10.9.0.2:7946 {flags}"));
    let a = site.start(&site.host, "a", flags);
    b.await_status("a", "up");
    a.await_rounds(60);

    site.host.run("ip link delete wlan0");
    (site.host).connect("wlan1", &["10.6.0.1/24"], &router, &["10.6.0.9/24"]);
    site.host.run("ip route replace default via 10.6.0.9");
    until("a has moved", || {
        b.json("member a")["address"] == "10.6.0.1:7946"
    });
    a.await_rounds(60);
    b.run("put moved=v");
    until("the write arrives", || a.succeeds("get moved"));
    assert!(!reports_loss(&a));
}

/// Two hosts fall back to one subnet behind NAT, where they reach each other.
pub(crate) fn shared_nat() {
    let ((site, router), other) = (site_with_nat(), Host::new("other"));
    other.connect("vpn1", &["10.9.1.1/16"], &site.peer, &["10.9.1.2/24"]);
    other.connect("wlan1", &["10.8.0.3/24"], &router, &["10.8.0.2/31"]);
    other.run("ip route add default via 10.8.0.2");
    site.host.run("ip route add 10.9.1.0/24 via 10.9.0.2");
    for gateway in [&router, &site.peer] {
        gateway.sysctl("ipv4/ip_forward", 1);
        gateway.sysctl("ipv4/conf/all/proxy_arp", 1);
    }
    let flags = "--key-file /run/keys --seed 10.9.0.2";
    let b = Agent::start(&site.peer, "b", &format!("--bind 10.9.0.2:7946 {flags}"));
    let a = site.start(&site.host, "a", flags);
    let c = site.start(&other, "c", flags);
    site.await_contact(&a, &b, 1);
    c.await_status("a", "up");

    site.peer.run("ip link delete vpn0; ip link delete vpn1");
    until("both are down at their new addresses", || {
        let members = [("a", "10.8.0.1:7946"), ("c", "10.8.0.3:7946")];
        members.into_iter().all(|(name, address)| {
            let member = b.json(&format!("member {name}"));
            member["address"] == address && member["status"] == "down"
        })
    });
    let returns = b.logged("member_up").len();
    a.await_rounds(60);
    assert_eq!(b.logged("member_up").len(), returns);
    assert!(reports_loss(&a) && reports_loss(&c));
}

/// A host loses only its route to the peer. It sends through NAT, and receives at its first address.
pub(crate) fn lost_route_beside_nat() {
    let (site, _) = site_with_nat();
    for link in ["all", "vpn0"] {
        site.host.sysctl(&format!("ipv4/conf/{link}/rp_filter"), 0);
    }
    let flags = "--key-file /run/keys --seed 10.9.0.2 --seed 10.9.0.1";
    let b = Agent::start(&site.peer, "b", &format!("--bind 10.9.0.2:7946 {flags}"));
    let a = site.start(&site.host, "a", flags);
    site.await_contact(&a, &b, 1);

    site.host.run("ip route delete 10.9.0.0/24");
    until("a tries its other address", || {
        b.json("member a")["address"] == "10.8.0.1:7946"
    });
    site.await_contact(&a, &b, 1);
    until("the loss is over", || !reports_loss(&a));
}

/// The first member comes through the VPN, but its seed is the public address.
pub(crate) fn first_member_through_a_tunnel(family: Family, flags: &str) {
    let site = Site::new(family);
    site.start_vpn("vpn0", 1);
    (site.peer).run(&format!("ip route add default via {}1", site.family.vpn));
    let a = site.start(&site.host, "a", flags);
    let guess = a.json("member a")["address"].as_str().unwrap().to_owned();
    let b = site.start(&site.peer, "b", &format!("--seed {guess} {flags}"));
    b.await_ready();
    a.await_status("b", "up");
    a.await_rounds(5);
    assert_eq!(a.json("member a")["address"], guess);
}

pub(crate) fn seedless_node(family: Family, flags: &str) {
    let site = Site::new(family);
    site.start_vpn("vpn0", 1);
    let a = site.start(&site.host, "a", flags);
    let guess = a.json("member a")["address"].clone();
    let b = site.start(
        &site.peer,
        "b",
        &format!("--seed {} {flags}", site.vpn_address(1)),
    );
    site.await_contact(&a, &b, 1);
    assert_eq!(a.logged("started")[0]["advertised_address"], guess);
    until("the change is logged", || {
        let is_change =
            |it: &str| it.contains("address changed") && it.contains(&site.vpn_address(1));
        a.records().lines().any(is_change)
    });
}

/// Members on the host or in its containers, and another cluster, neither move nor fix the address.
pub(crate) fn local_peers_and_strangers() {
    let (site, guest) = (Site::new(V4), Host::new("guest"));
    site.start_vpn("vpn0", 1);
    site.host
        .connect("docker0", &["172.17.0.1/16"], &guest, &["172.17.0.2/16"]);
    guest.run("ip route add default via 172.17.0.1");
    let a = site.start(&site.host, "a", "");
    let local = Agent::start(
        &site.host,
        "local",
        "--bind 0.0.0.0:7947 --seed 127.0.0.1:7946",
    );
    let _guest = site.start(&guest, "guest", "--seed 172.17.0.1");
    let stranger = site.start(&site.peer, "stranger", "--cluster other --seed 10.9.0.1");
    a.await_status("local", "up");
    a.await_status("guest", "up");
    a.await_rounds(15);
    assert_eq!(a.json("member a")["address"], "192.0.2.1:7946");
    drop(stranger);
    let _b = site.start(&site.peer, "b", "--seed 10.9.0.1");
    until("both agents on the host move", || {
        local.json("member a")["address"] == "10.9.0.1:7946"
            && a.json("member local")["address"] == "10.9.0.1:7947"
    });
}

/// The seed list includes the node itself.
pub(crate) fn start_before_the_vpn() {
    let site = Site::new(V4);
    let seeds = "--seed 10.9.0.2 --seed 10.9.0.1";
    let a = site.start(&site.host, "a", seeds);
    a.await_rounds(5);
    site.start_vpn("vpn0", 1);
    site.await_contact(&a, &site.start(&site.peer, "b", seeds), 1);
}

pub(crate) fn seed_resolves_late() {
    let (site, names) = (Site::new(V4), Names::new());
    // Without a route to a name server, a lookup fails at once.
    site.host.run("ip route delete default");
    let a = site.start(&site.host, "a", "--seed b.test");
    site.start_vpn("vpn0", 1);
    let b = site.start(&site.peer, "b", "");
    names.publish(&[("10.9.0.2", "b.test")]);
    site.await_contact(&a, &b, 1);
}

/// The restarted node guesses again, while its peer knows it under the corrected address.
pub(crate) fn seedless_restart() {
    let site = Site::new(V4);
    site.start_vpn("vpn0", 1);
    let b = site.start(&site.peer, "b", "--seed 10.9.0.1");
    for flags in ["--state /run/store", "--state /run/store", ""] {
        let a = site.start(&site.host, "a", flags);
        a.await_status("b", "up");
        site.await_contact(&a, &b, 1);
    }
}
