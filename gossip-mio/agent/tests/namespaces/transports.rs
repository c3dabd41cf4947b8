//! Clusters on networks that drop UDP, drop large packets or are slow, and the connection limit of
//! a cluster over TCP.

use std::collections::{HashMap, HashSet};

use crate::agent::{Agent, until};
use crate::network::{ALL_UDP, Host};
use crate::topologies::{Mode, exercise};

/// The default of `max_outbound`.
const MAX_OUTBOUND: usize = 16;

/// The gossip port 7946, as `/proc/net/tcp` prints it.
const PORT_IN_HEX: &str = "1F0A";

pub(crate) fn two_hosts() -> (Host, Host) {
    let (peers, host) = (Host::new("peers"), Host::new("host"));
    host.connect("eth0", &["10.0.0.2/24"], &peers, &["10.0.0.1/24"]);
    (peers, host)
}

/// Two hosts on one link.
pub(crate) fn flat_network(mode: Mode) {
    let (peers, host) = two_hosts();
    let flags = [
        "--bind 10.0.0.1:7946",
        "--bind 10.0.0.2:7946 --seed 10.0.0.1:7946",
        "--bind 10.0.0.1:7947 --seed 10.0.0.2:7946",
    ];
    exercise(mode, &peers, &host, flags);
}

pub(crate) fn await_all_up(agents: &[Agent]) {
    for agent in agents {
        until("all members are up", || {
            agent.json("status")["members"]["up"] == agents.len()
        });
    }
}

#[track_caller]
pub(crate) fn assert_replicates(writer: &Agent, agents: &[Agent], key: &str) {
    assert!(writer.succeeds(&format!("put {key}=1")));
    for agent in agents {
        until(key, || agent.succeeds(&format!("get {key}")));
    }
}

#[track_caller]
pub(crate) fn assert_nobody_was_down(agents: &[Agent]) {
    for agent in agents {
        let verdicts = agent.logged("member_down");
        assert!(verdicts.is_empty(), "{verdicts:?}");
    }
}

/// A firewall starts to drop the UDP traffic of one node in ten, and later stops.
pub(crate) fn udp_outage() {
    const ADDRESS: &str = "10.0.0.2:7946";
    let (peers, host) = two_hosts();
    let start = |host, name: &str, bind: &str| {
        let flags = format!("--transport auto --interval 1s --bind {bind} --seed 10.0.0.1:7001");
        Agent::start(host, name, &flags)
    };
    let peer = |n| start(&peers, &format!("n{n}"), &format!("10.0.0.1:700{n}"));
    let mut agents: Vec<_> = (1..10).map(peer).collect();
    agents.push(start(&host, "blocked", ADDRESS));
    let (blocked, others) = agents.split_last().unwrap();
    await_all_up(&agents);
    blocked.await_rounds(3);

    host.drop_incoming(ALL_UDP);
    peers.drop_incoming("ip saddr 10.0.0.2 meta l4proto udp");
    let has_logged = |agent: &Agent, event| {
        let lines = agent.logged(event);
        let is_about_it = |line: &serde_json::Value| line["address"] == ADDRESS;
        lines.iter().any(is_about_it)
    };
    until("both sides log the fallback", || {
        !blocked.logged("tcp_fallback").is_empty()
            && others.iter().any(|one| has_logged(one, "tcp_fallback"))
    });
    // Over UDP alone, the node is down after four rounds.
    blocked.await_rounds(8);
    assert_replicates(blocked, &agents, "from_blocked");
    assert_replicates(&others[0], &agents, "to_blocked");
    assert!(blocked.json("status")["fallback_peers"].as_u64() > Some(0));
    assert!(blocked.metric("gossip_fallback_peers") > 0.0);
    let findings = blocked.json("doctor");
    let mut findings = findings.as_array().unwrap().iter();
    assert!(findings.any(|one| one["check"] == "fallback" && one["verdict"] == "warn"));
    assert_nobody_was_down(&agents);

    host.remove_firewall();
    peers.remove_firewall();
    for agent in &agents {
        until("every path is back on UDP", || {
            agent.json("status")["fallback_peers"] == 0
        });
    }
    until("both sides log the recovery", || {
        !blocked.logged("udp_restored").is_empty()
            && others.iter().any(|one| has_logged(one, "udp_restored"))
    });
    // Only UDP can carry the rest.
    for side in [&host, &peers] {
        side.drop_incoming("meta l4proto tcp");
    }
    assert_replicates(blocked, &agents, "over_udp");
    assert_nobody_was_down(&agents);
}

/// The open sockets that have connected to a gossip port, each as its source IP address and inode.
fn outbound_sockets(host: &Host) -> HashSet<(String, String)> {
    let table = host.command("cat").arg("/proc/net/tcp").output().unwrap();
    let table = String::from_utf8(table.stdout).unwrap();
    let socket = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        let (source, _) = columns[1].split_once(':')?;
        let (target, port) = columns[2].split_once(':')?;
        // A socket that its process has closed has no inode.
        let inode = columns[9];
        (port == PORT_IN_HEX && inode != "0").then(|| {
            assert_ne!(source, target, "the source does not identify the agent");
            (source.to_owned(), inode.to_owned())
        })
    };
    table.lines().skip(1).filter_map(socket).collect()
}

/// The number of outbound connections of each agent that has any.
fn outbound_counts(host: &Host) -> Vec<usize> {
    // The table is not a snapshot, so one read can list both a connection and its replacement.
    let (first, second) = (outbound_sockets(host), outbound_sockets(host));
    let mut counts = HashMap::<_, usize>::new();
    for (source, _) in first.intersection(&second) {
        *counts.entry(source).or_default() += 1;
    }
    counts.into_values().collect()
}

/// Forty agents have more peers each than they may connect to.
pub(crate) fn forty_agents() {
    let host = Host::new("host");
    host.drop_incoming(ALL_UDP);
    let assert_bounded = || {
        let counts = outbound_counts(&host);
        assert!(counts.iter().all(|n| *n <= MAX_OUTBOUND), "{counts:?}");
        counts
    };
    let start = |n| {
        let flags = format!("--transport tcp --interval 1s --bind 127.0.1.{n}:7946");
        Agent::start(
            &host,
            &format!("n{n}"),
            &format!("{flags} --seed 127.0.1.1"),
        )
    };
    let agents: Vec<_> = (1..=40).map(start).collect();
    assert_bounded();
    await_all_up(&agents);
    for (n, agent) in agents.iter().enumerate() {
        assert!(agent.succeeds(&format!("put key{n}=1")));
    }
    assert_bounded();
    for agent in &agents {
        until("every write arrives", || {
            agent.json("ls").as_array().unwrap().len() == agents.len()
        });
    }
    // A query addresses more peers at once than the limit allows.
    until("all members answer", || {
        agents[20].succeeds("query gossip/ping --need 39")
    });
    let target = agents[0].rounds() + 10;
    until("rounds pass", || {
        assert_bounded();
        agents[0].rounds() >= target
    });
    let counts = assert_bounded();
    println!("outbound connections: {counts:?}");
    assert!(counts.len() > agents.len() / 2, "{counts:?}");
    await_all_up(&agents);
    assert_nobody_was_down(&agents);
}

/// The rolling restarts in `docs/operations/network.md`, from UDP to TCP and back.
pub(crate) fn rolling_change() {
    let host = Host::new("host");
    let start = |n: usize, transport: &str| {
        let seeds = "--seed 127.0.0.1:7000 --seed 127.0.0.1:7001";
        let flags = format!("--transport {transport} --bind 127.0.0.1:700{n} {seeds}");
        Agent::start(&host, &format!("n{n}"), &flags)
    };
    let mut agents: Vec<_> = (0..3).map(|n| start(n, "udp")).collect();
    for (step, transport) in ["auto", "tcp", "auto", "udp"].into_iter().enumerate() {
        for n in 0..agents.len() {
            drop(agents.remove(n));
            agents.insert(n, start(n, transport));
            await_all_up(&agents);
            assert_replicates(&agents[n], &agents, &format!("key{step}{n}"));
            // A query needs a direct path to each peer, whereas a write can be relayed.
            until("both peers answer", || {
                agents[n].succeeds("query gossip/ping --need 2")
            });
        }
    }
}

/// The path carries nothing larger than a UDP datagram with 512 bytes of payload, and sends no ICMP
/// errors.
pub(crate) fn low_path_mtu() {
    let (peers, host) = two_hosts();
    for side in [&peers, &host] {
        // Without offload, packets on the link have their real size.
        side.run("ip link set eth0 gso_max_segs 1");
        side.sysctl("ipv4/tcp_mtu_probing", 0);
        side.drop_incoming("ip length gt 540");
    }
    let holder = Agent::start(&peers, "holder", "--transport tcp --bind 10.0.0.1:7946");
    holder.write_map();
    let flags = "--transport tcp --bind 10.0.0.2:7946 --seed 10.0.0.1:7946";
    let newcomer = Agent::start(&host, "newcomer", flags);
    until("the map arrives", || {
        let keys = |agent: &Agent| agent.json("ls --allow-unsynced").as_array().unwrap().len();
        keys(&newcomer) == keys(&holder)
    });
}

/// A catch-up uses large datagrams if the transport or the link carries them. The kernel would
/// deliver them on any link if it were allowed to fragment them.
pub(crate) fn large_datagrams() {
    let (peers, host) = (Host::new("peers"), Host::new("host"));
    host.connect(
        "eth0",
        &["10.0.0.2/24", "fd00::2/64"],
        &peers,
        &["10.0.0.1/24", "fd00::1/64"],
    );
    let (ipv4, ipv6) = (["10.0.0.1", "10.0.0.2"], ["[fd00::1]", "[fd00::2]"]);
    let cases = [
        ("udp", ipv4, "10.0.0.1", 1500, false),
        ("udp", ipv4, "[::]", 1500, false),
        ("udp", ipv6, "[fd00::1]", 1500, false),
        ("tcp", ipv4, "10.0.0.1", 1500, true),
        ("udp", ipv4, "10.0.0.1", 9000, true),
        ("auto", ipv6, "[fd00::1]", 9000, true),
    ];
    for (port, case) in (7946..).zip(cases) {
        let (transport, [first, second], bind, mtu, is_carried) = case;
        for side in [&peers, &host] {
            side.run(&format!("ip link set eth0 mtu {mtu}"));
        }
        let flags =
            format!("--transport {transport} --bind {bind}:{port} --advertise {first}:{port}");
        let holder = Agent::start(&peers, &format!("holder{port}"), &flags);
        let flags = format!("--transport {transport} --bind {second}:{port} --seed {first}:{port}");
        let reader = Agent::start(&host, &format!("reader{port}"), &flags);
        reader.await_ready();
        until("large values are allowed", || {
            holder.json("status")["members"]["up"] == 2
        });
        let received = || {
            [
                "gossip_received_bytes_total",
                "gossip_datagrams_received_total",
            ]
            .map(|it| reader.metric(it))
        };
        let mut keys = 0;
        let mut is_transfer_large = || {
            let before = received();
            keys += 1;
            holder.request(&format!("POST /v1/raw/{keys}"), &"x".repeat(1_000_000));
            until("the value arrives", || {
                reader.metric("gossip_map_keys") == f64::from(keys)
            });
            let after = received();
            (after[0] - before[0]) / (after[1] - before[1]) > 1400.0
        };
        // On a busy machine, a transfer may be too slow for a probe.
        let attempts = if is_carried { 20 } else { 3 };
        assert_eq!(
            (0..attempts).any(|_| is_transfer_large()),
            is_carried,
            "{case:?}"
        );
    }
}

/// A member that fetches a large value over a slow link reports its lag, and stays ready.
pub(crate) fn lag() {
    let (peers, host) = two_hosts();
    let writer = Agent::start(&peers, "writer", "--interval 1s --bind 10.0.0.1:7946");
    let flags = "--interval 1s --bind 10.0.0.2:7946 --seed 10.0.0.1:7946";
    let reader = Agent::start(&host, "reader", flags);
    reader.await_ready();
    until("large values are allowed", || {
        writer.json("status")["members"]["up"] == 2
    });
    // The queue is short, so that heartbeats arrive in time.
    peers.run("tc qdisc add dev eth0 root tbf rate 300kbit burst 4kb latency 300ms");
    writer.request("POST /v1/raw/large", &"x".repeat(1_000_000));
    until("the check warns and shows progress", || {
        let check = reader.stdout("check");
        check.starts_with("WARN") && check.contains("s behind") && check.contains("kB from writer")
    });
    assert_eq!(reader.json("status")["ready"], true);
    assert!(reader.stdout("status").contains("s behind"));
    assert!(reader.metric("gossip_map_lag_seconds") > 5.0);
    until("the metrics show progress", || {
        reader.metric("gossip_map_transfer_bytes") > 0.0
    });
    until("the writer's doctor names the reader", || {
        let findings = writer.json("doctor");
        let mut findings = findings.as_array().unwrap().iter();
        findings.any(|one| one["check"] == "lag" && one["value"].to_string().contains("reader"))
    });

    peers.run("tc qdisc delete dev eth0 root");
    until("the lag ends", || {
        reader.metric("gossip_map_lag_seconds") == 0.0
    });
    assert!(reader.succeeds("get large"));
}
