//! Clusters with `trust_refusals`, beside closed ports and firewalls that reject.

use std::fs;

use crate::agent::{Agent, until};
use crate::network::{ALL_UDP, Host};
use crate::transports::{assert_nobody_was_down, assert_replicates, await_all_up, two_hosts};

/// A pause of 8 s, which outlasts the timeouts of all connections.
const LONG_PAUSE_ROUNDS: u64 = 16;

/// Starts an agent that tolerates 30 s of silence, so that only a refusal can cause a verdict.
fn start(host: &Host, name: &str, flags: &str) -> Agent {
    let config = "protocol.trust_refusals = true\nprotocol.acceptable_pause = 60";
    fs::write("/run/refusals.toml", config).unwrap();
    let common = "--config /run/refusals.toml --interval 500ms --seed 10.0.0.1:7946";
    Agent::start(host, name, &format!("{common} {flags}"))
}

/// `a` and `b` on the first host, and `c` on the second.
fn cluster((peers, host): &(Host, Host), theirs: &str, own: &str) -> [Agent; 3] {
    // Every datagram for a closed port is refused.
    host.sysctl("ipv4/icmp_ratemask", 0);
    let flags = |bind, transport| format!("--bind {bind} --transport {transport}");
    let agents = [
        start(peers, "a", &flags("10.0.0.1:7946", theirs)),
        start(peers, "b", &flags("10.0.0.1:7947", theirs)),
        start(host, "c", &flags("10.0.0.2:7946", own)),
    ];
    await_all_up(&agents);
    agents[2].await_rounds(3);
    agents
}

/// A counter of the host's network stack.
fn counter(host: &Host, name: &str) -> u64 {
    let output = host.command("nstat").args(["-asz", name]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.split_whitespace().nth(2).unwrap().parse().unwrap()
}

/// Pauses `c` during `disturb`, and for this many further rounds.
#[track_caller]
fn assert_survives_a_pause([a, b, c]: &[Agent; 3], rounds: u64, disturb: impl FnOnce()) {
    let verdicts = || [a, b].map(|agent| agent.logged("member_down"));
    let before = verdicts();
    c.signal("-STOP");
    disturb();
    a.await_rounds(rounds);
    c.signal("-CONT");
    c.await_rounds(3);
    assert_eq!(verdicts(), before);
}

#[track_caller]
fn assert_kill_is_refused([a, b, c]: &mut [Agent; 3]) {
    c.kill();
    for agent in [&a, &b] {
        agent.await_status("c", "down");
    }
    let suspicions = [a, b].map(|it| it.logged("member_suspected")).concat();
    let mut suspicions = suspicions.iter().filter(|it| it["name"] == "c");
    assert_eq!(suspicions.next_back().unwrap()["reason"], "refused");
}

/// The observers' host drops all that the rules in the manual do not accept.
pub(crate) fn documented_firewall() {
    let root = env!("CARGO_MANIFEST_DIR");
    let page = fs::read_to_string(format!("{root}/../../docs/operations/network.md")).unwrap();
    let (_, section) = page.split_once("## Firewall rules").unwrap();
    let rules = section.split("```").nth(1).unwrap().lines().skip(1);
    let hosts = two_hosts();
    for rule in rules.chain(["iif lo accept", "drop"]) {
        hosts.0.filter_incoming(rule);
    }
    assert_kill_is_refused(&mut cluster(&hosts, "udp", "udp"));
}

/// A third of the datagrams for a live member are refused.
pub(crate) fn member_that_answers() {
    let hosts = two_hosts();
    let agents = cluster(&hosts, "udp", "udp");
    hosts
        .1
        .filter_incoming("meta l4proto udp numgen inc mod 3 0 reject");
    let end = agents[0].rounds() + 8;
    until("many refusals arrive", || {
        agents[0].run("put key=value");
        counter(&hosts.0, "IcmpInDestUnreachs") > 30 && agents[0].rounds() >= end
    });
    assert_nobody_was_down(&agents);
}

/// All that `c` sends is refused, so it votes against everybody. The votes spread after the repair.
pub(crate) fn rejecting_firewall(transport: &str) {
    let hosts = two_hosts();
    let agents = cluster(&hosts, transport, transport);
    hosts.0.sysctl("ipv4/icmp_ratemask", 0);
    hosts.0.filter_incoming("ip saddr 10.0.0.2 reject");
    hosts.1.drop_incoming("meta l4proto { tcp, udp }");
    for name in ["a", "b"] {
        let suspicion = agents[2].wait_for_event("member_suspected", |it| it["name"] == name);
        assert_eq!(suspicion["reason"], "refused");
    }
    agents[2].await_rounds(2);
    // At first, it can accuse the others but not hear them.
    hosts.0.remove_firewall();
    agents[2].await_rounds(3);
    hosts.1.remove_firewall();
    await_all_up(&agents);
    assert_replicates(&agents[2], &agents, "key");
    for agent in &agents[..2] {
        let verdicts = agent.logged("member_down");
        assert!(verdicts.iter().all(|it| it["name"] == "c"), "{verdicts:?}");
    }
}

/// Every connection to a paused member is reset once it carries data.
pub(crate) fn reset_connections() {
    let hosts = two_hosts();
    let mut agents = cluster(&hosts, "tcp", "tcp");
    assert_survives_a_pause(&agents, 4, || {
        hosts
            .1
            .filter_incoming("tcp flags psh reject with tcp reset");
        until("connections are reset", || {
            counter(&hosts.0, "TcpEstabResets") >= 6
        });
        hosts.1.remove_firewall();
    });
    assert_kill_is_refused(&mut agents);
}

/// A member refuses the protocol that it does not use.
pub(crate) fn one_protocol(transport: &str) {
    let mut agents = cluster(&two_hosts(), "auto", transport);
    assert_survives_a_pause(&agents, LONG_PAUSE_ROUNDS, || {});
    assert_kill_is_refused(&mut agents);
}

/// A member only dials, because its firewall rejects new connections.
pub(crate) fn undialable_member() {
    let hosts = two_hosts();
    hosts
        .1
        .filter_incoming("tcp dport 7946 reject with tcp reset");
    assert_survives_a_pause(&cluster(&hosts, "tcp", "tcp"), LONG_PAUSE_ROUNDS, || {});
}

/// A firewall starts to reject UDP while a member that also accepts TCP is paused.
pub(crate) fn rejected_udp() {
    let hosts = two_hosts();
    let mut agents = cluster(&hosts, "auto", "auto");
    assert_survives_a_pause(&agents, 6, || {
        hosts.1.filter_incoming(&format!("{ALL_UDP} reject"))
    });
    assert_kill_is_refused(&mut agents);
}

/// A member restarts at its address, and then at another while the first one still refuses.
pub(crate) fn restarts() {
    let hosts = two_hosts();
    let mut agents = cluster(&hosts, "udp", "udp");
    for port in [7946, 7947] {
        let refusals = || counter(&hosts.0, "IcmpInDestUnreachs");
        let before = refusals();
        agents[2].kill();
        until("its traffic is refused", || refusals() >= before + 2);
        agents[2] = start(&hosts.1, "c", &format!("--bind 10.0.0.2:{port}"));
        assert_replicates(&agents[2], &agents, &format!("key{port}"));
        await_all_up(&agents);
        assert_survives_a_pause(&agents, 5, || {});
    }
}

/// The CPU time of this process's first child, in hundredths of a second.
fn cpu_ticks() -> u64 {
    // The process ids in `/proc` are those outside the sandbox.
    let children = fs::read_to_string("/proc/thread-self/children").unwrap();
    let first = children.split_whitespace().next().unwrap();
    let stat = fs::read_to_string(format!("/proc/{first}/stat")).unwrap();
    let times = stat.split_whitespace().skip(13).take(2);
    times.map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

/// A dead member costs the others no datagram and little CPU time.
pub(crate) fn dead_peer() {
    let hosts = two_hosts();
    let mut agents = cluster(&hosts, "udp", "udp");
    agents[2].kill();
    for key in 0..50 {
        agents[0].run(&format!("put key{key}={}", "x".repeat(3000)));
    }
    assert_kill_is_refused(&mut agents);
    let [a, b, _] = &agents;
    assert_replicates(a, &agents[..2], "last");
    let before = cpu_ticks();
    b.await_rounds(6);
    let used = cpu_ticks() - before;
    assert!(used < 25, "{used} ticks in 3 s");
    for agent in [a, b] {
        for name in ["send_errors", "receive_errors", "kernel_receive_drops"] {
            assert_eq!(agent.metric(&format!("gossip_{name}_total")), 0.0, "{name}");
        }
    }
}
