//! Two sites of which only the bridges are connected, as in `docs/operations/datacenters.md`.

use std::{fs, thread};

use gossip_mio::gossip_core::SecretKey;

use crate::agent::{Agent, until};
use crate::network::Host;

const NAMES: [&str; 4] = ["eu-gw", "eu-1", "us-gw", "us-1"];
const CAUSE: &str = "bridges do not relay queries";

/// Repeats a command until it has this outcome, because a busy machine can delay an answer.
#[track_caller]
fn expect(agent: &Agent, command: &str, code: i32, text: &str) {
    until(
        &format!("{command} exits with {code} and prints {text:?}"),
        || {
            let output = agent.client(command);
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            println!("{command}: {printed}");
            output.status.code() == Some(code) && printed.contains(text)
        },
    );
}

/// The commands of the page's key rotation.
fn documented_steps() -> Vec<String> {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/operations/datacenters.md"
    );
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once("## Rotate a key").unwrap();
    let rows = section
        .lines()
        .filter_map(|line| line.split_once("| `gossip ")?.1.split_once('`'));
    rows.map(|(command, _)| command.to_owned()).collect()
}

pub(crate) fn key_rotation() {
    let hosts = Host::shaped_network(4, "100mbit");
    let blocked = ["10.0.3.2", "10.0.2.0/23", "10.0.1.2", "10.0.0.0/23"];
    let keys = ["0a", "0b"].map(|byte| byte.repeat(32));
    let [old, new] = keys
        .each_ref()
        .map(|key| format!("{:08x}", key.parse::<SecretKey>().unwrap().fingerprint()));
    fs::write("/run/new.key", &keys[1]).unwrap();
    let agents = [0, 1, 2, 3].map(|n| {
        hosts[n].drop_incoming(&format!("ip saddr {}", blocked[n]));
        fs::write(format!("/run/{n}.key"), &keys[0]).unwrap();
        let role = [
            "--datacenter eu --bridge",
            "--datacenter eu --seed 10.0.0.2:7946",
            "--datacenter us --bridge --seed 10.0.0.2:7946",
            "--datacenter us --seed 10.0.2.2:7946",
        ][n];
        let flags = format!("--bind 10.0.{n}.2:7946 --key-file /run/{n}.key {role}");
        Agent::start(&hosts[n], NAMES[n], &flags)
    });
    for agent in &agents {
        for name in NAMES {
            agent.await_status(name, "up");
        }
    }

    let [gateway, eu, _, us] = &agents;
    thread::scope(|scope| {
        scope.spawn(|| expect(gateway, "reach --count 1", 0, CAUSE));
        scope.spawn(|| expect(eu, "reach --count 1", 0, CAUSE));
        scope.spawn(|| expect(eu, "query role", 0, CAUSE));
        expect(eu, "doctor --json", 0, CAUSE);
        expect(eu, "keys add --cluster --key-file /run/new.key", 4, CAUSE);
    });
    eu.run("keys add --key-file /run/new.key");
    expect(eu, &format!("keys use {new}"), 4, CAUSE);
    expect(
        eu,
        &format!("keys use {new} --skip-unverifiable"),
        4,
        "eu-gw may lack",
    );

    let steps = documented_steps();
    assert_eq!(steps.len(), 3);
    for (number, step) in steps.iter().enumerate() {
        let step = step
            .replace("FILE", "/run/new.key")
            .replace("NEW", &new)
            .replace("OLD", &old);
        thread::scope(|scope| {
            for agent in &agents {
                scope.spawn(|| expect(agent, &step, 0, ""));
            }
        });
        for (site, from, to) in [("eu", eu, us), ("us", us, eu)] {
            expect(from, "keys list", 0, CAUSE);
            from.run(&format!("put {site}{number}=done"));
            until("a write crosses", || {
                to.succeeds(&format!("get {site}{number}"))
            });
        }
    }
    for n in 0..agents.len() {
        assert_eq!(
            fs::read_to_string(format!("/run/{n}.key")).unwrap().trim(),
            keys[1]
        );
    }

    // The bridges excuse no member that has failed.
    let [_gateway, eu, _remote_gateway, us] = agents;
    drop(us);
    eu.await_status("us-1", "down");
    expect(&eu, "reach --count 1", 4, "us-1 is down");
}
