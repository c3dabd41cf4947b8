//! Agents and embedded nodes in one cluster.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use gossip_mio::gossip_core::{Command, Key, SecretKey};
use serde_json::json;

use crate::agent::{Agent, command, eventually};
use crate::release::{current_agent, device, released_agent};

struct Device(Child);

impl Drop for Device {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn config(name: &str, cluster: &str, seed: &Agent) -> gossip_mio::Config {
    let mut config = gossip_mio::Config::new(name, "127.0.0.1:0".parse().unwrap());
    config.node.cluster = cluster.to_owned();
    config.node.interval = Duration::from_millis(200);
    config.seeds = vec![seed.address.clone()];
    config
}

/// Repeats a command until it has this outcome, because a busy machine can delay an answer.
#[track_caller]
fn expect(agent: &Agent, line: &str, code: i32, text: &str) {
    let socket: &Path = &agent.control.0;
    eventually(
        &format!("{line} to exit with {code} and print {text:?}"),
        || {
            let mut client = command(&current_agent(), socket.parent().unwrap());
            let output = client
                .args(line.split(' '))
                .env("GOSSIP_SOCKET", socket)
                .output()
                .unwrap();
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            eprintln!("{line}: {printed}");
            (output.status.code() == Some(code) && printed.contains(text)).then_some(())
        },
    );
}

/// Waits until the doctor counts these answers, and warns about none of the members.
#[track_caller]
fn expect_healthy(agent: &Agent, answers: &str, members: &[&str]) {
    eventually("the doctor to find the members healthy", || {
        let findings = agent.control.post("/v1/doctor", &json!({}));
        eprintln!("{findings}");
        let mut findings = findings.as_array().unwrap().iter();
        findings
            .all(|it| {
                let (value, is_ok) = (it["value"].as_str().unwrap(), it["verdict"] == "ok");
                match it["check"].as_str().unwrap() {
                    "answers" => is_ok && value.starts_with(answers),
                    "convergence" => is_ok,
                    _ => is_ok || !members.iter().any(|name| value.contains(name)),
                }
            })
            .then_some(())
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn every_kind_of_node_shares_one_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let new = Agent::start(&current_agent(), dir, "new", &["--cluster", cluster]);
    let mut program = command(&device(), dir);
    program.args(["device", cluster, &new.address, "200"]);
    let device = Device(program.stdout(Stdio::null()).spawn().unwrap());
    let config = |name| config(name, cluster, &new);
    let (mio, _) = gossip_mio::spawn(config("mio")).unwrap();
    let (task, _unread) =
        async_std::task::block_on(gossip_async_std::spawn(config("async-std"))).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (tokio, _) = runtime
        .block_on(gossip_net::tokio::spawn(config("tokio")))
        .unwrap();
    let embedded = ["device", "mio", "async-std", "tokio"];
    for name in embedded {
        new.wait_for_member(name, "up");
    }
    expect_healthy(&new, "3 of 3; unsupported", &embedded);

    let old = Agent::start(
        &released_agent(),
        dir,
        "old",
        &["--cluster", cluster, "--seed", &new.address],
    );
    for name in embedded {
        old.wait_for_member(name, "up");
    }
    new.wait_for_member("old", "up");
    old.wait_for_event("map_synced", |_| true);
    expect(&new, "reach --count 1", 0, "declined the query): device\n");

    let set = json!({ "key": "wanted", "value": "blink" });
    old.control.post("/v1/set", &set);
    for agent in [&new, &old] {
        eventually("the device to apply the attribute", || {
            (agent.control.member("device")["attributes"]["applied"] == "blink").then_some(())
        });
        let put = json!({ "key": agent.name, "value": "1" }).to_string();
        eventually("the agent to write", || {
            let (status, _) = agent.control.try_request("POST /v1/put", &put).unwrap();
            (status == 200).then_some(())
        });
    }
    eventually("mio to write", || mio.map().put("mio", "1").ok());
    eventually("async-std to write", || {
        task.map().put("async-std", "1").ok()
    });
    eventually("tokio to write", || tokio.map().put("tokio", "1").ok());
    for writer in ["new", "old", "mio", "async-std", "tokio"] {
        let key = Key::new(writer).unwrap();
        eventually(&format!("the write of {writer} to reach every map"), || {
            mio.map().get(&key)?;
            task.map().get(&key)?;
            tokio.map().get(&key)?;
            new.control
                .entries(writer)
                .pop()
                .and(old.control.entries(writer).pop())
        });
    }

    drop(device);
    new.wait_for_member("device", "down");
    old.wait_for_member("device", "down");
    expect(&new, "reach --count 1", 4, "device is down");
}

#[test]
fn an_embedded_node_reports_its_keys_and_only_its_application_changes_them() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let cluster = dir.file_name().unwrap().to_str().unwrap();
    let [old, new] = [("keys", "0a"), ("new", "0b")].map(|(file, byte)| {
        fs::write(dir.join(file), byte.repeat(32)).unwrap();
        byte.repeat(32).parse::<SecretKey>().unwrap()
    });
    let args = [
        "--cluster",
        cluster,
        "--key-file=keys",
        "--accept-key-changes",
    ];
    let agent = Agent::start(&current_agent(), dir, "agent", &args);
    let mut settings = config("service", cluster, &agent);
    settings.node.keys = vec![old.clone()];
    let (service, _) = gossip_mio::spawn(settings.clone()).unwrap();
    agent.wait_for_member("service", "up");
    expect(&agent, "reach", 0, "all 2 members reach one another");
    expect_healthy(&agent, "1 of 1", &["service"]);
    expect(
        &agent,
        "keys add --cluster --key-file new",
        4,
        "service (not an agent",
    );

    let switch = format!("keys use {:08x}", new.fingerprint());
    let remove = format!("keys remove {:08x}", old.fingerprint());
    expect(&agent, "keys add --key-file new", 0, "");
    expect(&agent, &switch, 4, "service may lack");
    service
        .command(Command::AddKey { key: new.clone() })
        .unwrap();
    expect(&agent, &switch, 0, "");
    expect(&agent, &remove, 4, "service may use");
    service
        .command(Command::UseKey { key: new.clone() })
        .unwrap();
    expect(&agent, &remove, 0, "");

    // This node refuses the queries, as an overloaded agent does.
    settings.name = "private".to_owned();
    settings.node.keys = vec![new];
    settings.node.answer_diagnostics = false;
    let (_private, _) = gossip_mio::spawn(settings).unwrap();
    agent.wait_for_member("private", "up");
    expect(&agent, "reach", 4, "private");
    expect(
        &agent,
        &format!("{switch} --skip-unverifiable"),
        4,
        "private may lack",
    );
    expect(&agent, &format!("{switch} --force"), 0, "");
}
