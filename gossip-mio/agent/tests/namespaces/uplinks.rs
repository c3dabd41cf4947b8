//! A source whose own link is the bottleneck.

use std::fs;

use serde_json::{Value, json};

use crate::agent::{Agent, LIMIT, until, until_within};
use crate::harness::eventually;
use crate::network::Host;
use crate::transports::{await_all_up, two_hosts};

/// Starts agents on the second of [`two_hosts`].
fn start_peers(host: &Host, count: usize, flags: &str) -> Vec<Agent> {
    let start = |n| {
        let flags = format!("--bind 10.0.0.2:700{n} {flags}");
        Agent::start(host, &format!("n{n}"), &flags)
    };
    (0..count).map(start).collect()
}

/// Newcomers that wait for their turn say so, and the doctor names their source.
pub(crate) fn waiting_newcomers() {
    const VALUES: usize = 8;
    let (uplink, host) = two_hosts();
    // The seed advertises a working address other than the one that it sends from. An idle
    // newcomer could mistake that for the cause of its wait.
    uplink.run("ip address add 10.0.0.3/24 dev eth0");
    let flags = "--bind 0.0.0.0:7946 --advertise 10.0.0.3:7946";
    let seed = Agent::start(&uplink, "seed", flags);
    seed.await_ready();
    for n in 0..VALUES {
        seed.request(&format!("POST /v1/raw/large{n}"), &"x".repeat(1_000_000));
    }
    // One copy takes a minute, so the wait lasts until the shaper is removed.
    uplink.throttle("eth0", "1mbit");
    let newcomers = start_peers(&host, 3, "--seed 10.0.0.1:7946");

    let waiting = eventually("a newcomer waits", || {
        let waits = |one: &&Agent| one.json("status")["map_awaited_source"] == "seed";
        newcomers.iter().find(waits)
    });
    until("the text shows the wait", || {
        let shows = |one: &Agent| {
            one.stdout("status")
                .contains("waiting for its turn at seed")
        };
        newcomers.iter().any(shows)
    });
    until("the seed counts waiting peers", || {
        seed.metric("gossip_map_waiting_peers") > 0.0
    });
    for agent in [&seed, waiting] {
        until("the doctor names the seed", || {
            let findings = agent.json("doctor");
            let mut findings = findings.as_array().unwrap().iter();
            let lag = findings.find(|one| one["check"] == "lag").unwrap();
            let has = |field: &str, text| lag[field].to_string().contains(text);
            has("value", "full uplink on seed")
                && has("value", "waiting for its turn at seed")
                && has("remedy", "give seed a faster uplink")
        });
    }
    let target = waiting.rounds() + 30;
    until("rounds pass without a wrong diagnosis", || {
        for status in newcomers.iter().map(|one| one.json("status")) {
            let is_stalled = status["warnings"].to_string().contains("has stalled");
            let waits = status["map_awaited_source"].is_string();
            assert!(!(waits && is_stalled), "{status}");
        }
        waiting.rounds() >= target
    });

    uplink.run("tc qdisc delete dev eth0 root");
    for newcomer in &newcomers {
        newcomer.await_ready();
        until("the wait ends", || {
            newcomer.json("status").get("map_awaited_source").is_none()
        });
    }
}

/// The shaper's queue is longer than the send buffer, so the writer's socket blocks and nothing is
/// dropped. The writer thins out its pushes, and the readers fetch the rest.
pub(crate) fn blocking_socket() {
    const FILE: &str = "/run/import.jsonl";
    const KEYS: usize = 2000;
    const MAX_IMPORTS: usize = 5;
    let (uplink, host) = two_hosts();
    // With four readers or fewer, often no push waits for long enough.
    let mut agents = start_peers(&host, 8, "--interval 1s --seed 10.0.0.1:7946");
    let flags = "--interval 1s --bind 10.0.0.1:7946";
    agents.push(Agent::start(&uplink, "writer", flags));
    await_all_up(&agents);
    agents.iter().for_each(Agent::await_ready);
    let (writer, readers) = agents.split_last().unwrap();
    let thinned = || writer.metric("gossip_map_pushes_thinned_total");
    let before = thinned();
    uplink.run("tc qdisc add dev eth0 root tbf rate 2mbit burst 16kb limit 64mb");

    // On a busy machine, one import may be written too slowly to fill the send buffer.
    for import in 0..MAX_IMPORTS {
        let line = |n| json!({ "key": format!("{import}/{n}"), "value": "x".repeat(500) });
        let lines: Vec<_> = (0..KEYS).map(|n| line(n).to_string()).collect();
        fs::write(FILE, lines.join("\n") + "\n").unwrap();
        writer.run(&format!("import {FILE}"));
        for reader in readers {
            until_within(3 * LIMIT, "the import arrives", || {
                let keys = u32::try_from((import + 1) * KEYS).unwrap();
                reader.metric("gossip_map_keys") >= f64::from(keys)
            });
        }
        if thinned() > before {
            break;
        }
    }
    assert!(thinned() > before, "no push was thinned");

    let mut tc = uplink.command("tc");
    let output = tc
        .args(["-s", "-j", "qdisc", "show", "dev", "eth0"])
        .output();
    let shapers: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    assert_eq!(shapers[0]["drops"], 0, "{shapers}");
}
