//! The file `NAME.contact` beside the store, which holds a `mark-synced` or the members that a
//! minority has lost.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::agent::{Agent, command, eventually};
use crate::cluster::wait_until_ready;
use crate::release::{current_agent, record_into, released_agent, releases, tar};

const BACKENDS: [&str; 2] = ["web-1", "web-2"];

/// A restored agent contacts the recorded ports, so they are on an address that only this file uses.
const BACKEND_BIND: &str = "127.8.0.1:0";

/// What agent `a` remembers after all backends have crashed.
#[derive(Clone, Copy)]
enum Contact {
    Lost,
    Confirmed,
}

impl Contact {
    const ALL: [Self; 2] = [Self::Lost, Self::Confirmed];

    const fn archive(self) -> &'static str {
        match self {
            Self::Lost => "killed-minority.tar.gz",
            Self::Confirmed => "killed-marked-synced.tar.gz",
        }
    }
}

fn wait_for_pool(agent: &Agent, expected: &[&str]) {
    eventually(&format!("discovery to list {expected:?}"), || {
        let request = "GET /v1/discovery?where=role=web&port=80";
        let (_, body) = agent.control.try_request(request, "").ok()?;
        let targets: Vec<Value> = serde_json::from_str(&body).ok()?;
        let names = targets.iter().map(|it| &it["labels"]["__meta_gossip_name"]);
        names.eq(expected).then_some(())
    });
}

fn wait_until_backends_are_saved(file: &Path) {
    eventually(&format!("the backends in {}", file.display()), || {
        let text = fs::read_to_string(file).ok()?;
        BACKENDS.iter().all(|it| text.contains(it)).then_some(())
    });
}

fn write(program: &Path, dir: &Path, cluster: &str, contact: Contact) {
    let mut a = Agent::start(program, dir, "a", &["--cluster", cluster, "--state=state"]);
    let args = ["--cluster", cluster, "--seed", &a.address];
    let mut backends = BACKENDS.map(|it| Agent::start_on(BACKEND_BIND, program, dir, it, &args));
    for backend in &backends {
        let set = json!({ "key": "role", "value": "web" });
        backend.control.post("/v1/set", &set);
    }
    wait_until_ready(&backends);
    wait_for_pool(&a, &BACKENDS);
    wait_until_backends_are_saved(&dir.join("state/a.members"));
    backends.iter_mut().for_each(Agent::kill);
    wait_until_backends_are_saved(&dir.join("state/a.contact"));
    if matches!(contact, Contact::Confirmed) {
        let mut mark = command(program, dir);
        mark.args(["mark-synced", "--socket"]).arg(&a.control.0);
        let output = mark.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    a.kill();
}

fn check(program: &Path, dir: &Path, cluster: &str, contact: Contact) {
    let a = Agent::start(program, dir, "a", &["--cluster", cluster, "--state=state"]);
    match contact {
        // Without the file, the agent would refuse the request until it meets a member.
        Contact::Confirmed => wait_for_pool(&a, &[]),
        // The newcomer ends that wait, and knows nothing of the backends.
        Contact::Lost => {
            let args = ["--cluster", cluster, "--seed", &a.address];
            let _newcomer = Agent::start(program, dir, "newcomer", &args);
            wait_for_pool(&a, &BACKENDS);
        }
    }
}

#[test]
fn a_recorded_state_directory_keeps_its_lost_members_or_its_confirmation() {
    for contact in Contact::ALL {
        for release in releases().iter().filter(|it| it.is_at_least(0, 8)) {
            let dir = tempfile::tempdir().unwrap();
            tar("-xzf", &release.file(contact.archive()), dir.path(), &[]);
            check(&current_agent(), dir.path(), "contact", contact);
        }
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn lost_members_and_a_confirmation_survive_an_upgrade() {
    for contact in Contact::ALL {
        let dir = tempfile::tempdir().unwrap();
        write(&released_agent(), dir.path(), "contact", contact);
        if let Some(into) = record_into() {
            tar(
                "-czf",
                &into.join(contact.archive()),
                dir.path(),
                &["state"],
            );
        }
        check(&current_agent(), dir.path(), "contact", contact);
    }
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn lost_members_and_a_confirmation_survive_a_rollback() {
    for contact in Contact::ALL {
        let dir = tempfile::tempdir().unwrap();
        write(&current_agent(), dir.path(), "contact-rollback", contact);
        check(&released_agent(), dir.path(), "contact-rollback", contact);
    }
}
