//! Common mistakes in settings, and how the agent reports them.

use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::harness::until;
use crate::schema::check;
use crate::settings::{Outcome, Site};

pub(crate) fn finding(agent: &Agent, name: &str) -> Value {
    let all = agent.json(&["doctor"]);
    let found = all
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["check"] == name);
    found.unwrap().clone()
}

fn printed(agent: &Agent, command: &str) -> String {
    Outcome::from(agent.cli(&[command])).stdout
}

#[test]
fn an_event_name_of_serf_suggests_its_equivalent() {
    for (serf, ours) in [
        ("member-join", "member_up"),
        ("member-failed", "member_down"),
        ("member_failed", "member_down"),
        ("member-leave", "member_left"),
        ("member-update", "attribute_changed"),
        ("member-reap", "member_removed"),
        ("user:deploy", "broadcast"),
    ] {
        let rule = format!("[[on]]\nevent = '{serf}'\nrun = ['true']");
        Site::new()
            .check(&rule, &[])
            .is(2, &format!("did you mean {ours}?"));
    }
}

#[test]
fn a_dotted_attribute_key_needs_quotes() {
    for key in ["app.version", "app.build.id"] {
        let text = format!("[attributes]\n{key} = '1'");
        Site::new()
            .check(&text, &[])
            .is(2, &format!("write \"{key}\""));
    }
}

#[test]
fn bind_has_a_default_port() {
    let site = Site::new();
    for (given, meant) in [("127.0.0.2", "127.0.0.2:7946"), ("[::1]", "[::1]:7946")] {
        let checked = site.check(&format!("bind = '{given}'"), &[("GOSSIP_BIND", given)]);
        assert_eq!(checked.stderr, "");
        assert!(site.run("config print f.toml", &[]).stdout.contains(meant));
    }
}

#[test]
fn the_seed_flag_takes_a_list() {
    let sockets = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let seeds = sockets
        .each_ref()
        .map(|one| one.local_addr().unwrap().to_string());
    let status = Agent::start("a", &["--seed", &seeds.join(",")]).json(&["status"]);
    for seed in seeds {
        assert!(status["seeds"].as_array().unwrap().contains(&json!(seed)));
    }
}

#[test]
fn a_settings_mismatch_names_the_setting() {
    let a = Agent::start("a", &[]);
    let more = ["--seed", &a.address, "--admit=127.0.0.0/8", "--fanout=4"];
    let b = Agent::start_at("200ms", "b", &more);
    until("the status shows the difference", || {
        printed(&b, "status").contains("settings differ on a")
    });
    assert!(printed(&b, "check").contains("settings differ"));
    until("the doctor names the settings", || {
        finding(&b, "settings")["value"] == "different on a (interval is 100ms, here 200ms; admit)"
    });
}

#[test]
fn an_unreachable_advertised_address_makes_the_health_check_warn() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let advertised = silent.local_addr().unwrap().to_string();
    let a = Agent::start("a", &[]);
    let more = ["--seed", &a.address, "--advertise", &advertised];
    let (b, http) = crate::http::readable("b", &more);
    b.wait_for("address_unreachable", |_| true);
    let (_, body) = crate::http::ask(http, "GET /readyz?verbose", "");
    let health: Value = serde_json::from_str(&body).unwrap();
    let warns = |one: &Value| one["check"] == "address" && one["verdict"] == "WARN";
    assert!(
        health["checks"].as_array().unwrap().iter().any(warns),
        "{health}"
    );
    check("probe", &health);
}

#[test]
fn doctor_warns_about_a_cluster_with_neither_a_name_nor_a_key() {
    let site = Site::new();
    site.write("keys", "0a".repeat(32));
    for (flag, verdict) in [
        ("--cluster=", "warn"),
        ("--cluster=shop", "ok"),
        ("--key-file=keys", "ok"),
    ] {
        let agent = site.agent(&[flag], &[("GOSSIP_CLUSTER", "")]);
        assert_eq!(finding(&agent, "cluster")["verdict"], verdict, "{flag}");
    }
}

#[test]
fn only_lines_for_the_journal_start_with_their_priority() {
    for (journal, starts) in [("out", ["<6>{", "20"]), ("err", ["{", "<4>20"])] {
        let site = Site::new();
        let [out, err] = ["out", "err"].map(|name| File::create(site.path(name)).unwrap());
        let file = fs::metadata(site.path(journal)).unwrap();
        let stream = format!("{}:{}", file.dev(), file.ino());
        let arguments = [
            "agent",
            "--name=a",
            "--bind=127.0.0.1:0",
            "--fanout=1",
            "--json",
        ];
        let mut command = site.command(&arguments, &[("JOURNAL_STREAM", &stream)]);
        let mut child = command.stdout(out).stderr(err).spawn().unwrap();
        let logs = || ["out", "err"].map(|name| fs::read_to_string(site.path(name)).unwrap());
        until("both logs have a line", || {
            logs().iter().all(|log| log.contains('\n'))
        });
        child.kill().unwrap();
        child.wait().unwrap();
        for (log, start) in logs().iter().zip(starts) {
            assert!(log.starts_with(start), "{log}");
        }
    }
}

#[test]
fn a_broadcast_above_the_fixed_limit_is_not_blamed_on_a_setting() {
    let a = crate::map::ready("a", &[]);
    let send = |bytes| {
        let body = format!(r#"{{"topic":"t","payload":"{}"}}"#, "x".repeat(bytes));
        crate::map::post(&a, "/v1/broadcast", &body)
    };
    assert_eq!(send(1006).0, 200);
    assert_eq!(
        send(1007).1["remedy"],
        "shorten it, or use a request to one member or the shared map"
    );
}
