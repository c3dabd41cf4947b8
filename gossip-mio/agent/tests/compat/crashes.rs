//! Agents of the last release and current ones detect each other's crashes from refused datagrams.

use std::fs;

use crate::agent::{Agent, eventually};
use crate::release::{current_agent, released_agent};

/// Only this file uses the address, so no other test takes over the port of a killed agent.
const BIND: &str = "127.9.0.1:0";

/// The longest pause, so that a busy machine causes no suspicion.
const CONFIG: &str = "protocol.trust_refusals = true\nprotocol.acceptable_pause = 60";

/// A refusal counts only once its member has been heard.
fn wait_for_heartbeats(agent: &Agent) {
    eventually("heartbeats of both neighbours", || {
        let neighbours = agent.control.get("/v1/neighbours");
        let neighbours = neighbours.as_array().unwrap().iter();
        let heard =
            neighbours.filter(|it| it["heartbeats"]["samples"].as_u64().is_some_and(|n| n > 0));
        (heard.count() == 2).then_some(())
    });
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn refusals_reveal_a_killed_process_of_either_version() {
    for program in [released_agent(), current_agent()] {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        fs::write(dir.join("agent.toml"), CONFIG).unwrap();
        let cluster = dir.file_name().unwrap().to_str().unwrap();
        let args = ["--cluster", cluster, "--config", "agent.toml"];
        let mut victim = Agent::start_on(BIND, &program, dir, "victim", &args);
        let args = [&args[..], &["--seed", &victim.address]].concat();
        let survivors = [("old", released_agent()), ("new", current_agent())]
            .map(|(name, program)| Agent::start_on(BIND, &program, dir, name, &args));
        survivors.iter().for_each(wait_for_heartbeats);
        victim.kill();
        for agent in &survivors {
            let suspicion = agent.wait_for("member_suspected", |it| it["name"] == "victim");
            assert_eq!(suspicion["reason"], "refused");
            agent.wait_for_member("victim", "down");
        }
    }
}
