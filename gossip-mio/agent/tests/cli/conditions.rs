//! Every health tool reports each fault, and the layouts of the manual pass `doctor --strict`.

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::control::stdout;
use crate::harness::until;
use crate::map::run;
use crate::schema;
use crate::settings::Site;

/// On 127.0.0.1, an agent can get a port to which the agents of another test still send, and the
/// doctor reports one rejected datagram for ten minutes. Only Linux has more loopback addresses.
const BIND: &str = if cfg!(target_os = "linux") {
    "--bind=127.3.0.1:0"
} else {
    "--bind=127.0.0.1:0"
};

/// The text of a check of the doctor, if it fails.
fn failure(agent: &Agent, check: &str) -> Option<String> {
    let all = agent.json(&["doctor"]);
    let mut all = all.as_array().unwrap().iter();
    let found = all.find(|one| one["check"] == check && one["verdict"] == "warn")?;
    Some(found["value"].as_str()?.to_owned())
}

/// Whether the readiness probe, the metrics and the doctor report a condition.
fn reports(agent: &Agent, name: &str, check: &str) -> [bool; 3] {
    let (_, probe) = agent
        .control
        .try_request("GET /readyz?verbose", "")
        .unwrap();
    let probe: Value = serde_json::from_str(&probe).unwrap();
    schema::check("probe", &probe);
    let mut checks = probe["checks"].as_array().unwrap().iter();
    let metrics = stdout(&agent.cli(&["metrics", "--prometheus"]));
    [
        checks.any(|one| one["check"] == name && one["verdict"] == "WARN"),
        metrics.contains(&format!("gossip_condition{{condition=\"{name}\"}} 1")),
        failure(agent, check).is_some(),
    ]
}

/// Waits until all tools report a condition, while the agent is live and ready.
#[track_caller]
pub(crate) fn expect_condition(agent: &Agent, name: &str, check: &str) {
    until(name, || reports(agent, name, check) == [true; 3]);
    until("it is ready", || agent.cli(&["check"]).status.success());
    assert_eq!(agent.json(&["check", "--live"])["verdict"], "OK");
}

#[track_caller]
pub(crate) fn expect_cleared(agent: &Agent, name: &str, check: &str) {
    until(name, || reports(agent, name, check) == [false; 3]);
}

/// Starts an agent with the default interval and the site's `f.toml`.
fn start(site: &Site, name: &str, flags: &[&str]) -> Agent {
    let flags = [&[BIND, "--interval=1s", "--config=f.toml"], flags].concat();
    Agent::run(site.command(&[], &[]), name, &flags)
}

#[test]
fn each_limit_that_refuses_writes_is_reported_until_there_is_space() {
    let site = Site::new();
    site.write(
        "f.toml",
        "[protocol]\nmax_map = 65536\nmax_member_state = 8000",
    );
    let a = start(&site, "a", &[]);
    run(&a, "wait --ready --timeout=40s");
    for (name, check, put, delete, size) in [
        ("attributes_full", "state", "set", "unset", 1000),
        (
            "member_state_full",
            "member state",
            "state put",
            "state delete",
            1000,
        ),
        ("map_full", "map", "put", "delete", 8000),
    ] {
        let is_refused = |n: &usize| {
            let line = format!("{put} k{n}={}", "v".repeat(size));
            !a.cli(&Vec::from_iter(line.split(' '))).status.success()
        };
        assert!((0..20).find(is_refused) > Some(3), "{name}");
        expect_condition(&a, name, check);
        assert!(run(&a, "status").contains("80% of max_"), "{name}");
        for n in 0..3 {
            run(&a, &format!("{delete} k{n}"));
        }
        expect_cleared(&a, name, check);
        assert!(!run(&a, "status").contains("80% of max_"), "{name}");
    }
}

#[test]
fn the_status_says_when_too_few_members_fail_the_probe() {
    let site = Site::new();
    site.write("f.toml", "[ready]\nmembers = 2");
    let a = start(&site, "a", &[]);
    until("it has too few", || {
        run(&a, "status").contains("1 of 2 members up")
    });
    let _b = start(&site, "b", &["--seed", &a.address]);
    until("it has enough", || {
        !run(&a, "status").contains("ready.members")
    });
}

#[test]
fn the_doctor_gives_a_short_gc_grace_in_its_own_unit() {
    let site = Site::new();
    site.write("f.toml", "protocol.gc_grace = '12h'");
    let a = start(&site, "a", &[]);
    assert_eq!(failure(&a, "gc grace").as_deref(), Some("12h"));
}

#[test]
fn a_failing_handler_is_reported_to_other_agents_even_in_the_smallest_datagrams() {
    let site = Site::new();
    let small = "[protocol]\nmax_datagram = 512\n";
    site.write("f.toml", small);
    let a = start(&site, "a", &[]);
    site.write(
        "f.toml",
        format!("{small}[[on]]\nwatch = ''\nrun = ['test', '-e', 'fixed']"),
    );
    let b = start(&site, "b", &["--seed", &a.address]);
    expect_condition(&b, "handlers", "handlers");
    assert!(stdout(&b.cli(&["status"])).contains("a handler is failing: rule 1"));
    until("the other agent reports it", || {
        failure(&a, "handlers").as_deref() == Some("a handler is failing on b")
    });
    site.write("fixed", "");
    expect_cleared(&b, "handlers", "handlers");
}

#[test]
fn withheld_state_is_reported_until_it_is_released() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let a = Agent::start("a", &["--bootstrap", "--seed", &seed]);
    run(&a, "wait --ready --timeout=40s");
    let answer = a.control.try_request("GET /v1/discovery?port=1", "");
    assert_eq!(answer.unwrap().0, 503);
    expect_condition(&a, "cut_off", "cut off");
    run(&a, "mark-synced");
    expect_cleared(&a, "cut_off", "cut off");
}

#[test]
fn a_seed_that_waits_for_more_members_is_not_missing() {
    let a = Agent::start("a", &["--expect=5"]);
    let b = Agent::start("b", &["--expect=5", "--seed", &a.address]);
    until("the seed counts", || {
        failure(&b, "seeds").as_deref() == Some("1")
    });
    assert!(failure(&b, "readiness").is_some());
}

/// Starts agents with these settings and seeds, and waits until all pass both strict checks.
fn expect_layout_passes(layout: &[(&str, &[usize])]) -> Vec<Agent> {
    let site = Site::new();
    site.run("keygen keys", &[]).is(0, "");
    let write = |settings: &str, seeds: Vec<&String>| {
        site.write(
            "f.toml",
            format!("{settings}\nseeds = {seeds:?}\nencryption.key_file = 'keys'"),
        );
    };
    let mut agents: Vec<Agent> = Vec::new();
    for (n, (settings, _)) in layout.iter().enumerate() {
        write(
            settings,
            agents.iter().take(1).map(|it| &it.address).collect(),
        );
        agents.push(start(&site, &format!("n{n}"), &[]));
    }
    // The ports are known only now.
    for (agent, (settings, seeds)) in agents.iter().zip(layout) {
        run(
            agent,
            &format!("wait --members={} --timeout=40s", layout.len()),
        );
        write(
            settings,
            seeds.iter().map(|n| &agents[*n].address).collect(),
        );
        site.run("config check --strict f.toml", &[]).is(0, "");
        run(agent, "reload");
    }
    for agent in &agents {
        until("the doctor passes", || {
            let output = agent.cli(&["doctor", "--strict"]);
            println!("{}", stdout(&output));
            output.status.success()
        });
    }
    agents
}

#[test]
fn one_datacenter_passes_the_strict_checks() {
    let agents = expect_layout_passes(&[("", &[0, 1, 2][..]); 4]);
    assert_eq!(agents[0].json(&["status"])["bridges"], json!({}));
}

#[test]
fn fully_connected_datacenters_pass_the_strict_checks() {
    let sites = ["datacenter = 'eu'", "datacenter = 'us'"];
    expect_layout_passes(&sites.map(|it| (it, &[0, 1, 2, 3, 4, 5][..])).repeat(3));
}

#[test]
fn datacenters_with_gateways_pass_the_strict_checks() {
    let eu = ("datacenter = 'eu'\nbridge = true", &[0, 1, 2, 3][..]);
    let us = ("datacenter = 'us'\nbridge = true", eu.1);
    let agents = expect_layout_passes(&[
        eu,
        eu,
        us,
        us,
        ("datacenter = 'eu'", &[0, 1, 4]),
        ("datacenter = 'us'", &[2, 3, 5]),
    ]);
    schema::check("status", &agents[4].json(&["status"]));
    until("the status names the bridges", || {
        let status = stdout(&agents[4].cli(&["status"]));
        status.contains("n0, n1 in eu") && status.contains("n2, n3 in us")
    });
}
