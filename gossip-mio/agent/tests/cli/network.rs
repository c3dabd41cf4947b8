//! Agents whose network changes while they run, in their own network namespace.

use std::process::Command;

use crate::agent::Agent;

const GOSSIP: &str = env!("CARGO_BIN_EXE_gossip");

/// A program in a new network that has the addresses 192.0.2.1 and 192.0.2.2.
fn in_a_new_network(program: &str) -> Command {
    let script = r#"ip link set lo up && ip address add 192.0.2.1/32 dev lo && ip address add 192.0.2.2/32 dev lo && exec "$0" "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "sh", "-c", script, program]);
    command
}

/// A program in the network of an agent.
fn beside(agent: &Agent, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    let pid = agent.child.id().to_string();
    command.args([
        "--target",
        &pid,
        "--user",
        "--net",
        "--preserve-credentials",
        program,
    ]);
    command
}

#[test]
#[ignore = "requires namespaces"]
fn an_agent_reports_the_loss_of_its_address_and_recovers_when_it_returns() {
    let at = |address| ["--interval", "100ms", "--bind", address];
    let a = Agent::run(in_a_new_network(GOSSIP), "a", &at("192.0.2.1:0"));
    let seeded = [&at("192.0.2.2:0")[..], &["--seed", &a.address]].concat();
    let b = Agent::run(beside(&a, GOSSIP), "b", &seeded);
    let address = |verb| {
        let arguments = ["address", verb, "192.0.2.2/32", "dev", "lo"];
        assert!(beside(&a, "ip").args(arguments).status().unwrap().success());
    };
    let both_emit = |event| [&a, &b].map(|agent| agent.wait_for(event, |_| true));

    both_emit("member_up");
    address("delete");
    a.wait_for("member_down", |_| true);
    b.wait_for("send_failed", |_| true);
    assert!(b.json(&["status"])["send_errors"].as_u64() > Some(0));
    address("add");
    a.wait_for("member_up", |_| true);
}
