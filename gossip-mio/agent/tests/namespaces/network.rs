//! Hosts and links inside the sandbox.

use std::fs;
use std::process::Command;

/// Gives the sandbox a private `/run` for its namespaces, sockets and files.
pub(crate) fn prepare_sandbox() {
    assert_eq!(std::process::id(), 1, "a test must run in its sandbox");
    shell(Command::new("sh"), "mount -t tmpfs tmpfs /run");
}

pub(crate) fn shell(mut sh: Command, script: &str) {
    let status = sh.args(["-ec", script]).status().unwrap();
    assert!(status.success(), "failed: {script}");
}

/// Name resolution for all hosts, through a private `/etc/hosts`.
pub(crate) struct Names;

impl Names {
    const FILE: &str = "/run/hosts";

    pub(crate) fn new() -> Self {
        fs::write(Self::FILE, "").unwrap();
        let mount = format!("mount --bind {} /etc/hosts", Self::FILE);
        shell(Command::new("sh"), &mount);
        Self
    }

    /// Replaces all records, each an address and a name.
    #[expect(
        clippy::unused_self,
        reason = "the value proves that the file is mounted"
    )]
    pub(crate) fn publish(&self, records: &[(&str, &str)]) {
        let lines = records.iter().map(|(ip, name)| format!("{ip} {name}\n"));
        fs::write(Self::FILE, lines.collect::<Vec<_>>().concat()).unwrap();
    }
}

/// The nftables expression for all UDP packets.
pub(crate) const ALL_UDP: &str = "meta l4proto udp";

/// A network namespace.
pub(crate) struct Host(String);

impl Host {
    pub(crate) fn new(name: &str) -> Self {
        shell(Command::new("sh"), &format!("ip netns add {name}"));
        let host = Self(name.to_owned());
        host.run("ip link set lo up");
        // A new namespace may inherit strict reverse path filtering, which drops asymmetric routes.
        host.sysctl("ipv4/conf/all/rp_filter", 0);
        host.sysctl("ipv4/conf/default/rp_filter", 0);
        host
    }

    pub(crate) fn router(name: &str) -> Self {
        let router = Self::new(name);
        router.sysctl("ipv4/ip_forward", 1);
        router
    }

    /// Hosts with the addresses `10.0.N.2`, each with a link of this rate to one router.
    pub(crate) fn shaped_network(hosts: usize, rate: &str) -> Vec<Self> {
        let router = Self::router("router");
        let host = |n| {
            let (host, link) = (Self::new(&format!("host{n}")), format!("eth{n}"));
            let [own, gateway] = [2, 1].map(|last| format!("10.0.{n}.{last}/24"));
            host.connect(&link, &[&own], &router, &[&gateway]);
            host.run(&format!("ip route add default via 10.0.{n}.1"));
            host.shape(&link, rate);
            router.shape(&link, rate);
            host
        };
        (0..hosts).map(host).collect()
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args([&format!("--net=/run/netns/{}", self.0), program]);
        command
    }

    pub(crate) fn run(&self, script: &str) {
        shell(self.command("sh"), script);
    }

    pub(crate) fn sysctl(&self, name: &str, value: u8) {
        self.run(&format!("echo {value} > /proc/sys/net/{name}"));
    }

    /// Drops the incoming packets that match an nftables expression. Their senders see no error.
    pub(crate) fn drop_incoming(&self, packets: &str) {
        self.filter_incoming(&format!("{packets} drop"));
    }

    /// Adds an nftables rule for incoming packets.
    pub(crate) fn filter_incoming(&self, rule: &str) {
        self.run(&format!(
            "nft 'add table inet firewall
            add chain inet firewall inbound {{ type filter hook input priority 0; }}
            add rule inet firewall inbound {rule}'"
        ));
    }

    pub(crate) fn remove_firewall(&self) {
        self.run("nft delete table inet firewall");
    }

    /// Limits the rate at which the host sends on a link, such as `100mbit`.
    pub(crate) fn shape(&self, link: &str, rate: &str) {
        self.run(&format!(
            "tc qdisc replace dev {link} root tbf rate {rate} burst 128kb latency 50ms"
        ));
    }

    /// Like `shape`, but with a bucket of only a few packets, which suits a very low rate.
    pub(crate) fn throttle(&self, link: &str, rate: &str) {
        self.run(&format!(
            "tc qdisc replace dev {link} root tbf rate {rate} burst 8kb latency 50ms"
        ));
    }

    /// Connects two hosts by a link that has the same name at both ends.
    pub(crate) fn connect(&self, link: &str, own: &[&str], other: &Self, theirs: &[&str]) {
        let peer = &other.0;
        self.run(&format!(
            "ip link add {link} type veth peer name {link} netns {peer}"
        ));
        for (host, addresses) in [(self, own), (other, theirs)] {
            for address in addresses {
                // An IPv6 address cannot be bound until duplicate address detection ends.
                let flags = if address.contains(':') { "nodad" } else { "" };
                host.run(&format!("ip address add {address} dev {link} {flags}"));
            }
            host.run(&format!("ip link set {link} up"));
        }
        // The kernel marks a link as operational a little later, and address detection needs that.
        for host in [self, other] {
            host.run(&format!(
                "until ip link show {link} | grep -q 'state UP'; do sleep 0.02; done"
            ));
        }
    }
}
