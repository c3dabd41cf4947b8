//! Commands that inspect or change the whole cluster.

use std::collections::HashMap;
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crate::agent::{Agent, LIMIT, gossip};
use crate::control::{done, pair, stderr, stdout};

#[test]
fn agree_groups_members_by_attribute_value() {
    let (a, b) = pair();
    let apart = a.cli(&["agree", "role"]);
    assert_eq!(apart.status.code(), Some(4), "{}", stderr(&apart));
    let table = stdout(&apart);
    assert!(table.starts_with("VALUE   COUNT  MEMBERS\n"), "{table}");
    assert!(table.contains("\n(none)  1      a\n"), "{table}");
    assert!(table.contains("\ndb      1      b\n"), "{table}");
    let unknown = a.cli(&["agree", "rôle"]);
    assert_eq!(unknown.status.code(), Some(4));
    assert!(stderr(&unknown).contains("no member has rôle"));

    done(&a, &["set", "role=db"]);
    let table = done(&b, &["agree", "role", "--wait", "40s"]);
    assert_eq!(table.lines().count(), 2, "{table}");
    let agreed = a.json(&["agree", "role"]);
    assert_eq!(agreed["agreed"], true);
    assert_eq!(agreed["shown"][0]["names"].as_array().unwrap().len(), 2);
}

/// The files of an archive that `gossip debug` has written.
pub(crate) fn unpacked(path: &Path) -> HashMap<String, String> {
    let mut archive = tar::Archive::new(fs::File::open(path).unwrap());
    let files = archive.entries().unwrap().map(|entry| {
        let mut entry = entry.unwrap();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        let name = entry.path().unwrap();
        (name.file_name().unwrap().to_str().unwrap().to_owned(), text)
    });
    files.collect()
}

#[test]
fn debug_writes_a_support_bundle_without_secrets() {
    let folder = std::env::temp_dir().join(format!("gossip-debug-{}", std::process::id()));
    fs::create_dir(&folder).unwrap();
    let [keys, settings, first, second] =
        ["SECRET", "settings", "first.tar", "second.tar"].map(|name| folder.join(name));
    fs::write(&keys, "5e".repeat(32)).unwrap();
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
    let text = format!(
        "[encryption]\nkey_file = '{}'\n[[on]]\nevent = 'member_down'\nrun = ['SECRET']",
        keys.display()
    );
    fs::write(&settings, text).unwrap();
    let a = Agent::start("a", &["--config", settings.to_str().unwrap()]);
    a.wait_for("joined", |_| true);
    let out = ["debug", "--for", "1s", "--out", first.to_str().unwrap()];
    assert!(done(&a, &out).contains("first.tar: 1 s and "));
    let files = unpacked(&first);
    assert!(files["status.json"].contains("\"standing\": \"up\""));
    assert!(files["events.jsonl"].contains("\"joined\""));
    assert!(files["metrics.jsonl"].lines().count() >= 2);
    assert!(files["config.json"].contains("member_down"));
    assert!(files["versions.json"].contains(env!("CARGO_PKG_VERSION")));
    for (name, text) in &files {
        assert!(!text.contains("SECRET") && !text.contains("5e5e"), "{name}");
    }
    assert_eq!(
        a.cli(&out).status.code(),
        Some(2),
        "the file already exists"
    );

    let mut command = gossip(&["debug", "--for", "1h", "--out", second.to_str().unwrap()]);
    let mut child = command.env("GOSSIP_SOCKET", &a.socket).spawn().unwrap();
    let deadline = Instant::now() + LIMIT;
    while !second.exists() {
        assert!(Instant::now() < deadline);
    }
    let pid = child.id().to_string();
    let mut kill = std::process::Command::new("kill");
    assert!(kill.args(["-INT", &pid]).status().unwrap().success());
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(unpacked(&second).len(), files.len());
    fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn reach_reports_an_unresponsive_member() {
    let (a, b) = pair();
    let well = a.json(&["reach"]);
    let other = &well["members"][0];
    assert_eq!(
        (&other["name"], &other["answered"]),
        (&"b".into(), &3.into())
    );
    assert!(other["rtt_ms"]["min"].as_f64() <= other["rtt_ms"]["max"].as_f64());
    assert_eq!(other["knows"], 1);
    let printed = done(&a, &["reach", "-c", "1"]);
    assert!(
        printed.contains("1/1") && printed.contains("all 2 members reach one another"),
        "{printed}"
    );
    // The queries of `reach` do not appear as events.
    done(&a, &["broadcast", "end=1"]);
    let kinds = ["--kind", "query,broadcast", "--since", "1h", "--count", "1"];
    let first = b.json(&[&["events"], &kinds[..]].concat());
    assert_eq!(first["event"], "broadcast");

    b.signal("-STOP");
    let hangs = a.cli(&["reach", "-c", "1"]);
    b.signal("-CONT");
    assert_eq!(hangs.status.code(), Some(4), "{}", stderr(&hangs));
    let printed = stdout(&hangs);
    assert!(
        printed.contains("0/1") && printed.contains(&b.address),
        "{printed}"
    );
}

/// A member that does not admit another one has the same effect as a firewall between the two.
#[test]
fn reach_reports_a_broken_link_between_two_other_members() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    let c = Agent::start("c", &["--seed", &a.address, "--admit-name", "a"]);
    done(&a, &["wait", "--up", "b", "--up", "c", "--timeout", "40s"]);
    // Retry until b has learned of c.
    let deadline = Instant::now() + LIMIT;
    let printed = loop {
        let found = a.cli(&["reach", "-c", "1"]);
        let printed = stdout(&found);
        assert_eq!(found.status.code(), Some(4), "{printed}{}", stderr(&found));
        if printed.contains("cannot reach each other") {
            break printed;
        }
        assert!(Instant::now() < deadline, "{printed}");
    };
    assert!(
        printed.contains(&b.address) && printed.contains(&c.address),
        "{printed}"
    );
    assert!(
        printed.contains("c knows 1 of 2 other members"),
        "{printed}"
    );
}

/// A temporary directory for key files, which is removed on drop.
struct Files(PathBuf);

impl Files {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("gossip-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        Self(folder)
    }

    /// Writes a key file whose key repeats this byte.
    fn with(&self, name: &str, byte: &str) -> String {
        let path = self.0.join(name);
        fs::write(&path, byte.repeat(32)).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().to_owned()
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn key_change_steps_that_would_cut_off_a_member_are_refused() {
    let files = Files::new("key-steps");
    let (held, other) = (files.with("a", "0a"), files.with("b", "0a"));
    let new = files.with("new", "0b");
    let a = Agent::start("a", &["--key-file", &held]);
    let b = Agent::start("b", &["--key-file", &other, "--seed", &a.address]);
    done(&a, &["wait", "--members", "2", "--timeout", "40s"]);
    let listed = a.json(&["keys", "list"]);
    let old = listed["keys"][0]["fingerprint"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(listed["keys"][0]["used_by"].as_array().unwrap().len(), 2);

    let added = a.json(&["keys", "add", "--key-file", &new]);
    let new_one = added["keys"][1].as_str().unwrap().to_owned();
    // Using the new key on a would now cut off b.
    let listed = a.cli(&["keys", "list"]);
    assert_eq!(listed.status.code(), Some(4));
    let expected = format!("b may lack {new_one}, which no member uses");
    assert!(stderr(&listed).contains(&expected), "{}", stderr(&listed));
    let table = stdout(&listed);
    let lines: Vec<_> = table.lines().collect();
    assert_eq!(lines[0], "FINGERPRINT  USE  MEMBERS  MISSING");
    assert_eq!(lines[1], format!("{old}     2    2        -"));
    assert_eq!(lines[2], format!("{new_one}     0    1        b"));
    // The key file has the new key too.
    assert!(
        fs::read_to_string(&held)
            .unwrap()
            .contains(&"0b".repeat(32))
    );
    for refused in [["keys", "use", &new_one], ["keys", "remove", &old]] {
        let refused = a.cli(&refused);
        assert_eq!(refused.status.code(), Some(4), "{}", stderr(&refused));
        assert!(stderr(&refused).contains("--force"), "{}", stderr(&refused));
    }

    done(&b, &["keys", "add", "--key-file", &new]);
    for agent in [&a, &b] {
        done(agent, &["keys", "use", &new_one]);
    }
    for agent in [&a, &b] {
        done(agent, &["keys", "remove", &old]);
    }
    let listed = b.json(&["keys", "list"]);
    assert_eq!(listed["keys"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["keys"][0]["fingerprint"], new_one);
    assert_eq!(
        fs::read_to_string(&other).unwrap(),
        format!("{}\n", "0b".repeat(32))
    );
    // The output never contains a key.
    assert!(!listed.to_string().contains("0b0b0b"));
}

#[test]
fn all_members_rotate_together() {
    let files = Files::new("rotate");
    let new = files.with("new", "0b");
    let (held, other) = (files.with("a", "0a"), files.with("b", "0a"));
    let a = Agent::start("a", &["--key-file", &held]);
    let b = Agent::start("b", &["--key-file", &other, "--seed", &a.address]);
    done(&a, &["wait", "--members", "2", "--timeout", "40s"]);
    let rotate = ["keys", "rotate", "--key-file", &new];
    let alone = a.cli(&[&rotate[..], &["--wait", "1ms"]].concat());
    assert_eq!(alone.status.code(), Some(4), "{}", stderr(&alone));
    assert!(
        stderr(&alone).starts_with("error: b did not accept"),
        "{}",
        stderr(&alone)
    );
    let first = gossip(&rotate)
        .env("GOSSIP_SOCKET", &a.socket)
        .spawn()
        .unwrap();
    done(&b, &rotate);
    assert_eq!(first.wait_with_output().unwrap().status.code(), Some(0));
    let listed = a.json(&["keys", "list"]);
    assert_eq!(listed["keys"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["keys"][0]["held_by"].as_array().unwrap().len(), 2);
    for file in [&held, &other] {
        assert_eq!(
            fs::read_to_string(file).unwrap(),
            format!("{}\n", "0b".repeat(32))
        );
    }
}

/// Anyone who can write to the file could have planted a key in it.
#[test]
fn a_world_writable_key_file_is_not_updated() {
    let files = Files::new("open");
    let (held, new) = (files.with("a", "0a"), files.with("new", "0b"));
    let a = Agent::start("a", &["--key-file", &held]);
    fs::set_permissions(&held, fs::Permissions::from_mode(0o666)).unwrap();
    let refused = a.cli(&["keys", "add", "--key-file", &new]);
    assert_eq!(refused.status.code(), Some(1));
    let printed = stderr(&refused);
    assert!(
        printed.contains("chmod 600") && !printed.contains(&held),
        "{printed}"
    );
    assert_eq!(fs::read_to_string(&held).unwrap(), "0a".repeat(32));
}

#[test]
fn an_agent_without_a_key_file_refuses_to_add_a_key() {
    let files = Files::new("none");
    let new = files.with("new", "0b");
    let a = Agent::start("a", &[]);
    assert!(done(&a, &["keys", "list"]).starts_with("no member has a key"));
    let refused = a.cli(&["keys", "add", "--key-file", &new]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stderr(&refused).contains("start it with gossip agent --key-file"));
}

#[test]
fn doctor_reports_each_check_and_fails_on_warnings_only_when_strict() {
    let (a, b) = pair();
    let findings = a.json(&["doctor"]);
    let verdict = |what: &str| {
        let mut all = findings.as_array().unwrap().iter();
        let one = all
            .find(|one| one["check"] == what)
            .unwrap_or_else(|| panic!("no {what}"));
        one["verdict"].as_str().unwrap().to_owned()
    };
    for what in [
        "members",
        "answers",
        "fan-out",
        "settings",
        "convergence",
        "clocks",
    ] {
        assert_eq!(verdict(what), "ok", "{what}: {findings}");
    }
    for what in ["seeds", "interval", "encryption"] {
        assert_eq!(verdict(what), "warn", "{what}: {findings}");
    }
    b.signal("-KILL");
    a.wait_for("member_down", |_| true);
    let strict = a.cli(&["doctor", "--strict"]);
    assert_eq!(strict.status.code(), Some(4), "{}", stderr(&strict));
    let printed = stdout(&strict);
    assert!(
        printed.contains("warn  members      1 up, unreachable: b (recommended: all up): "),
        "{printed}"
    );
    done(&a, &["doctor"]);
}

#[test]
fn a_new_agent_learns_when_an_already_down_member_went_down() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    a.wait_for("member_up", |line| line["name"] == "b");
    b.signal("-KILL");
    a.wait_for("member_down", |_| true);
    let since = |agent: &Agent| agent.json(&["member", "b"])["since_ms"].as_u64();
    let seen = since(&a).unwrap();
    let late = Agent::start("late", &["--seed", &a.address]);
    late.wait_for("joined", |_| true);
    let deadline = Instant::now() + LIMIT;
    let learned = loop {
        if let Some(learned) = since(&late) {
            break learned;
        }
        assert!(Instant::now() < deadline, "the time never arrives");
        thread::sleep(Duration::from_millis(50));
    };
    // The peer reports the age in whole seconds.
    assert!((seen..seen + 2000).contains(&learned), "{seen} {learned}");
}

/// Otherwise an agent that still lists the member would advertise it again.
#[test]
fn a_dead_member_is_forgotten_by_all_agents() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address]);
    let c = Agent::start("c", &["--seed", &a.address]);
    done(&a, &["wait", "--up", "b", "--up", "c", "--timeout", "40s"]);
    done(&c, &["wait", "--up", "b", "--timeout", "40s"]);
    b.signal("-KILL");
    for agent in [&a, &c] {
        agent.wait_for("member_down", |line| line["name"] == "b");
    }
    done(&a, &["forget", "b"]);
    for agent in [&a, &c] {
        let members = agent.json(&["members"]);
        assert_eq!(members.as_array().unwrap().len(), 2, "{members}");
    }
}

#[test]
fn a_bootstrap_agent_whose_seeds_are_silent_gets_a_warning() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let a = Agent::start("a", &["--bootstrap", "--seed", &seed]);
    a.wait_for("ready", |_| true);
    let printed = done(&a, &["check"]);
    assert!(
        printed.starts_with("WARN") && printed.contains("no seed answers"),
        "{printed}"
    );
}

#[test]
fn both_agents_report_a_different_admission_list() {
    let a = Agent::start("a", &[]);
    let b = Agent::start("b", &["--seed", &a.address, "--admit", "127.0.0.0/8"]);
    for (agent, other) in [(&a, "b"), (&b, "a")] {
        agent.wait_for("settings_differ", |line| line["name"] == other);
        let deadline = Instant::now() + LIMIT;
        let warns =
            |one: &serde_json::Value| one["check"] == "settings" && one["verdict"] == "warn";
        // The doctor compares members that are up, and the event can precede that.
        while !agent
            .json(&["doctor"])
            .as_array()
            .unwrap()
            .iter()
            .any(warns)
        {
            assert!(Instant::now() < deadline, "no warning about {other}");
        }
    }
}
