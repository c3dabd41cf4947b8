//! Two sites of which only the bridges are connected, as in `docs/operations/network.md`.

use std::{fs, thread};

use gossip_mio::gossip_core::SecretKey;
use serde_json::Value;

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
        "/../../docs/operations/network.md"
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

/// Two sites, each with two gateways followed by two other members.
const SITES: [[&str; 4]; 2] = [
    ["eu-gw1", "eu-gw2", "eu-1", "eu-2"],
    ["us-gw1", "us-gw2", "us-1", "us-2"],
];

/// The checks of `gossip doctor` that a topology or an outage can affect.
const TOPOLOGY_CHECKS: [&str; 7] = [
    "members",
    "answers",
    "seeds",
    "seed",
    "address",
    "convergence",
    "flaps",
];

/// Starts member `n` of `SITES` behind its firewall, with the manual's seeds. Its pool has the
/// members behind the other site's gateways.
fn start_behind_firewall(host: &Host, n: usize) -> Agent {
    let (site, is_gateway) = (n / 4, n % 4 < 2);
    let (name, datacenter) = (SITES[site][n % 4], ["eu", "us"][site]);
    let (first_local, first_remote) = (4 * site, 4 * (1 - site));
    let mut flags = format!("--bind 10.0.{n}.2:7946 --interval 1s --datacenter {datacenter}");
    let seeds = if is_gateway {
        host.drop_incoming(&format!("ip saddr 10.0.{}.0/23", first_remote + 2));
        flags += " --bridge";
        vec![0, 1, 4, 5]
    } else {
        host.drop_incoming(&format!("ip saddr 10.0.{first_remote}.0/22"));
        flags += " --set role=web";
        Vec::from_iter(first_local..first_local + 3)
    };
    for seed in seeds {
        flags += &format!(" --seed 10.0.{seed}.2:7946");
    }
    let remote = ["us", "eu"][site];
    let rule = format!(
        r#"[[on]]
        members = "alive"
        where = {{ "attributes.role" = "web", datacenter = "{remote}" }}
        run = ["sh", "-c", "cat >> /run/{name}.pool"]"#
    );
    fs::write(format!("/run/{name}.toml"), rule).unwrap();
    fs::write(format!("/run/{name}.pool"), "").unwrap();
    Agent::start(host, name, &format!("{flags} --config /run/{name}.toml"))
}

/// The size of each list that an agent's pool has had, oldest first.
fn pool_sizes(agent: &Agent) -> Vec<usize> {
    let text = fs::read_to_string(format!("/run/{}.pool", agent.name)).unwrap();
    let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    let size = |line| serde_json::from_str::<Vec<Value>>(line).unwrap().len();
    lines.map(size).collect()
}

fn await_pool(agent: &Agent, size: usize) {
    until(&format!("{} has a pool of {size}", agent.name), || {
        pool_sizes(agent).last() == Some(&size)
    });
}

fn await_statuses(agents: &[Agent], members: &[&str], status: &str) {
    for agent in agents {
        for member in members {
            agent.await_status(member, status);
        }
    }
}

fn await_healthy_tools(agent: &Agent) {
    until(&format!("doctor on {} has no warning", agent.name), || {
        let checks = agent.json("doctor");
        let warnings = (checks.as_array().unwrap().iter())
            .filter(|it| TOPOLOGY_CHECKS.iter().any(|name| it["check"] == *name))
            .filter(|it| it["verdict"] != "ok");
        let warnings = Vec::from_iter(warnings.map(Value::to_string));
        println!("doctor on {}: {warnings:?}", agent.name);
        warnings.is_empty()
    });
    expect(agent, "reach --count 1", 0, CAUSE);
    expect(agent, "status", 0, "us-gw1, us-gw2 in us");
    until(&format!("{} reports no fault", agent.name), || {
        let metrics = agent.request("GET /metrics", "");
        let mut lines = metrics.lines();
        let has_condition =
            lines.any(|it| it.starts_with("gossip_condition") && it.ends_with(" 1"));
        !has_condition && agent.metric("gossip_unreachable_nodes") < 1.0
    });
}

/// The link between the sites fails and returns, and the firewall stays.
pub(crate) fn outage() {
    let hosts = Host::shaped_network(8, "100mbit");
    let start = |(n, host)| start_behind_firewall(host, n);
    let mut agents = Vec::from_iter(hosts.iter().enumerate().map(start));
    await_statuses(&agents, SITES.as_flattened(), "up");
    // With sites of four and three, the outage leaves only one of them in a minority.
    agents.pop().unwrap().stop();
    let (eu_names, us_names) = (&SITES[0], &SITES[1][..3]);
    let (eu, us) = agents.split_at(4);
    let await_full_pools = || {
        eu.iter().for_each(|agent| await_pool(agent, 1));
        us.iter().for_each(|agent| await_pool(agent, 2));
    };
    await_full_pools();

    let gateways = [(0, 4), (1, 4), (4, 0), (5, 0)];
    for (n, first_remote) in gateways {
        hosts[n].run(&format!(
            "nft 'add table inet outage
            add chain inet outage inbound {{ type filter hook input priority 0; }}
            add rule inet outage inbound ip saddr 10.0.{first_remote}.0/22 drop'"
        ));
    }
    await_statuses(eu, us_names, "down");
    await_statuses(us, eu_names, "down");
    for command in ["doctor --strict", "reach --count 1"] {
        expect(&eu[2], command, 4, "check the link to that datacenter");
    }
    // A pool may shrink before it fails open, and its program runs a little after each change.
    agents[0].await_rounds(5);
    let current_lists = Vec::from_iter(agents.iter().map(|agent| pool_sizes(agent).len() - 1));

    for (n, _) in gateways {
        hosts[n].run("nft delete table inet outage");
    }
    await_statuses(&agents, &[eu_names, us_names].concat(), "up");
    await_full_pools();
    thread::scope(|scope| {
        // A gateway and a member behind it, in each site.
        for agent in agents.iter().step_by(2) {
            scope.spawn(|| await_healthy_tools(agent));
        }
    });
    for (agent, current) in agents.iter().zip(current_lists) {
        let sizes = &pool_sizes(agent)[current..];
        assert!(!sizes.contains(&0), "{} had lists of {sizes:?}", agent.name);
    }

    // A removal crosses the bridges, although the command's query does not.
    drop(agents.remove(3));
    await_statuses(&agents, &["eu-2"], "down");
    let printed = agents.last().unwrap().stdout("forget eu-2");
    assert!(printed.contains(CAUSE), "{printed}");
    for agent in &agents {
        until(&format!("{} removes eu-2", agent.name), || {
            !agent.stdout("members").contains("eu-2")
        });
    }
    // The outage keeps no backend in a pool once its site is reachable.
    for agent in &agents[3..] {
        await_pool(agent, 1);
    }
}
