//! The agent distinguishes the releases.

use std::path::Path;

use serde_json::json;

use crate::agent::{Agent, command, eventually};
use crate::cluster::{Cluster, Keys};
use crate::release::{current_agent, last_release, released_agent, releases};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn output(args: &[&str]) -> String {
    let mut command = command(&current_agent(), Path::new("."));
    String::from_utf8(command.args(args).output().unwrap().stdout).unwrap()
}

#[test]
fn the_agent_does_not_use_the_version_of_a_release() {
    assert_eq!(output(&["--version"]), format!("gossip {VERSION}\n"));
    assert!(
        releases().iter().all(|it| it.version != VERSION),
        "{VERSION} is released: raise the version in Cargo.toml"
    );
}

#[test]
#[ignore = "needs the agent of a release: run .ci/compat"]
fn status_and_doctor_name_the_version_of_each_agent() {
    let cluster = Cluster::new(Keys::None);
    let old = cluster.start(&released_agent(), "old", None);
    let new = cluster.start(&current_agent(), "new", Some(&old));
    let released = last_release().version;
    let status = |agent: &Agent| output(&["status", "--socket", agent.control.0.to_str().unwrap()]);
    for (agent, version) in [(&old, released.as_str()), (&new, VERSION)] {
        let status = status(agent);
        let line = format!("\nversion     {version}\n");
        assert!(status.contains(&line), "{status}");
    }

    new.wait_for_member("old", "up");
    let finding = eventually("the doctor to report two versions", || {
        let findings = new.control.post("/v1/doctor", &json!({}));
        let mut findings = findings.as_array().unwrap().iter().cloned();
        findings.find(|it| it["check"] == "versions" && it["verdict"] == "warn")
    });
    let expected = format!("{released} on old; {VERSION} on new");
    assert_eq!(finding["value"], expected);
}
