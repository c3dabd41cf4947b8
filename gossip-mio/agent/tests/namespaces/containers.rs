//! Containers with one address each, which find each other by name.

use std::fs;

use crate::agent::{Agent, until};
use crate::network::{Host, Names};

const MANIFEST: &str = include_str!("../../../ops/kubernetes.yaml");

const ADDRESSES: [&str; 4] = ["10.1.0.2", "10.1.1.2", "10.1.2.2", "10.1.3.2"];

/// Moves the paths of a container's key and volume into the test's own `/run`.
fn with_volumes(flags: &str, name: &str) -> String {
    fs::write("/run/keys", "5a".repeat(32)).unwrap();
    let flags = flags.replace("/etc/gossip/keys", "/run/keys");
    flags.replace("/var/lib/gossip", &format!("/run/volume-{name}"))
}

/// One container for each of `ADDRESSES`, connected by a router.
fn containers() -> [Host; 4] {
    let router = Host::router("router");
    [0, 1, 2, 3].map(|n| {
        let host = Host::new(&format!("container{n}"));
        let (gateway, own) = (format!("10.1.{n}.1/24"), format!("{}/24", ADDRESSES[n]));
        router.connect(&format!("eth{n}"), &[&gateway], &host, &[&own]);
        host.run(&format!("ip route add default via 10.1.{n}.1"));
        host
    })
}

/// The flags of the Compose file in `docs/operations/deployment.md`.
pub(crate) fn compose() {
    let hosts = containers();
    let names = Names::new();
    names.publish(&[
        (ADDRESSES[0], "node-1"),
        (ADDRESSES[1], "node-2"),
        (ADDRESSES[2], "node-3"),
    ]);
    let root = env!("CARGO_MANIFEST_DIR");
    let page = fs::read_to_string(format!("{root}/../../docs/operations/deployment.md")).unwrap();
    let (_, command) = page.split_once("command: >\n    agent").unwrap();
    let (flags, _) = command.split_once("\n\n").unwrap();
    let start = |n: usize| {
        let name = format!("node-{}", n + 1);
        Agent::start(&hosts[n], &name, &with_volumes(flags, &name))
    };
    let first = [start(0), start(1)];
    first[0].await_ready();
    first[0].write_map();
    start(2).assert_catches_up();
}

/// The StatefulSet of the manifest and its headless Service.
struct StatefulSet {
    hosts: [Host; 4],
    names: Names,
}

impl StatefulSet {
    fn new() -> Self {
        // The tests publish names before pods are ready, and start pods in any order.
        assert!(MANIFEST.contains("publishNotReadyAddresses: true"));
        assert!(MANIFEST.contains("podManagementPolicy: Parallel"));
        Self {
            hosts: containers(),
            names: Names::new(),
        }
    }

    /// Starts a pod in a container, with the manifest's arguments.
    fn start(&self, pod: usize, container: usize) -> Agent {
        self.start_without(&[], pod, container)
    }

    fn start_without(&self, removed: &[&str], pod: usize, container: usize) -> Agent {
        let name = format!("gossip-{pod}");
        let arguments = MANIFEST
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- "));
        // `Agent` sets the socket and the log format itself.
        let is_kept = |flag: &&str| {
            flag.starts_with("--") && !flag.starts_with("--socket") && *flag != "--json"
        };
        let arguments = arguments.filter(|flag| !removed.contains(flag));
        let flags = arguments.filter(is_kept).collect::<Vec<_>>().join(" ");
        let flags = with_volumes(&flags, &name);
        let flags = flags.replace("$(POD_NAME)", &name);
        let flags = flags.replace("$(CLUSTER_NAME)", "pods");
        let flags = flags.replace("$(POD_IP)", ADDRESSES[container]);
        Agent::start(&self.hosts[container], &name, &flags)
    }

    /// Publishes the DNS records of pods, each with its container.
    fn publish(&self, pods: &[(usize, usize)]) {
        let names = ["gossip-0.gossip", "gossip-1.gossip", "gossip-2.gossip"];
        let record = |&(pod, container): &(usize, usize)| (ADDRESSES[container], names[pod]);
        self.names
            .publish(&pods.iter().map(record).collect::<Vec<_>>());
    }
}

#[track_caller]
fn await_readiness(agent: &Agent, expected: &str) {
    until(expected, || agent.json("status")["readiness"] == expected);
}

/// Pods start before their DNS records exist.
pub(crate) fn cold_start() {
    let set = StatefulSet::new();
    let zero = set.start(0, 0);
    await_readiness(&zero, "seeds_unresolved");
    // Its own name is the only one that resolves, but the other pods may exist.
    set.publish(&[(0, 0)]);
    await_readiness(&zero, "no_seed_answered");
    zero.await_rounds(5);
    assert!(!zero.succeeds("check"));

    let _one = set.start(1, 1);
    set.publish(&[(0, 0), (1, 1)]);
    zero.await_ready();
    zero.write_map();

    set.publish(&[(0, 0), (1, 1), (2, 2)]);
    let two = set.start(2, 2);
    two.assert_catches_up();
    assert!(zero.succeeds("wait --members 3 --timeout 60s"));
}

/// A single replica with only the first seed is ready alone, and keeps its map when it moves.
pub(crate) fn single_replica() {
    let set = StatefulSet::new();
    let other_seeds = ["--seed=gossip-1.gossip:7946", "--seed=gossip-2.gossip:7946"];
    let only = set.start_without(&other_seeds, 0, 0);
    set.publish(&[(0, 0)]);
    only.await_ready();
    only.write_map();
    drop(only);

    set.publish(&[(0, 3)]);
    set.start_without(&other_seeds, 0, 3).assert_catches_up();
}

/// The other pods become ready without pod 0, and pod 0 rejoins them instead of starting anew.
pub(crate) fn restart() {
    let set = StatefulSet::new();
    set.publish(&[(1, 1), (2, 2)]);
    let others = [set.start(1, 1), set.start(2, 2)];
    others.iter().for_each(Agent::await_ready);
    others[0].write_map();

    // The second container has a new address, as a rescheduled pod does.
    for container in [0, 3] {
        set.publish(&[(0, container), (1, 1), (2, 2)]);
        let zero = set.start(0, container);
        zero.assert_catches_up();
        others[0].await_status("gossip-0", "up");
        drop(zero);
        others[0].await_status("gossip-0", "down");
        assert!(others.iter().all(|pod| pod.succeeds("check")));
    }
}
