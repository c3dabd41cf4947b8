//! Application data stays out of support bundles and the log, unless it is requested.

use crate::agent::Agent;
use crate::cluster::unpacked;
use crate::control::stderr;
use crate::harness::{eventually, until};
use crate::map::run;
use crate::settings::Site;

/// The text of a bundle that has the events up to the write of `last`.
fn bundle(agent: &Agent, flags: &[&str]) -> String {
    eventually("a bundle with all events", || {
        let site = Site::new();
        let path = site.path("bundle.tar");
        let command = ["debug", "--for=100ms", "--out", path.to_str().unwrap()];
        assert!(agent.cli(&[&command, flags].concat()).status.success());
        let text: String = unpacked(&path).into_values().collect();
        text.contains(r#""key":"last""#).then_some(text)
    })
}

#[test]
fn values_reach_a_bundle_or_the_log_only_on_request() {
    let site = Site::new();
    let rule = "[[on]]\nevent = 'map_changed'\nwhere = { new = 'SECRET*' }\nrun = ['true']";
    site.write("f.toml", rule);
    let flags = ["--config=f.toml", "--log-level=trace", "--watch=token"];
    let attributes = ("GOSSIP_ATTRIBUTES", "token=SECRET,odd=$SECRET");
    let a = site.agent(&flags, &[attributes, ("GOSSIP_LOG_REDACT", "")]);
    let b = Agent::start_at("1s", "b", &["--seed", &a.address, "--set=token=SECRET"]);
    run(&b, "wait --ready --members=2 --timeout=40s");
    run(&a, "wait --ready --members=2 --timeout=40s");
    for (agent, command, event) in [
        (&b, "put k=SECRET", "map_changed"),
        (&b, "delete k", "map_changed"),
        (&b, "broadcast topic=SECRET", "broadcast"),
        (&b, "query token SECRET --timeout=30s", "query"),
        (&a, "query token --timeout=30s", "answer"),
        (&b, "put last=SECRET", "map_changed"),
    ] {
        run(agent, command);
        assert!(
            a.wait_for(event, |_| true)
                .to_string()
                .contains("[redacted]")
        );
    }
    for text in [format!("{:?}", a.events()), a.records(), bundle(&a, &[])] {
        assert!(!text.contains("SECRET"), "{text}");
    }
    assert!(bundle(&a, &["--include-values"]).contains("last = SECRET"));

    site.write("f.toml", "log.redact = false");
    run(&a, "reload");
    run(&a, "put k=public");
    a.wait_for("map_changed", |line| line["new"] == "public");
}

#[test]
fn a_reload_error_quotes_no_value() {
    let site = Site::new();
    site.write("f.toml", "");
    let a = site.agent(&["--config=f.toml"], &[("GOSSIP_LOG_REDACT", "")]);
    let rule = "[[on]]\nevent = 'map_changed'\nrun = ['true']";
    for text in [
        "[attributes]\ntoken = SECRET",
        "[attributes]\n# [log]\na = 'b'\n  name = SECRET # c",
        "attributes.token = SECRET",
        "attributes = { token = SECRET }",
        "attributes = 'token=SECRET'",
        "attributes = ['token=SECRET']",
        "[attributes]\ntoken = 'SECRET",
        "[attributes]\ntoken = ['SECRET']",
        "[attributes]\ntoken = { hex = 'SECRET' }",
        "[attributes]\ntoken = { base64 = 'SECRET!' }",
        "[attributes]\ntoken = 7357",
        "[attributes]\ntoken = 7357.5",
        "[attributes]\ntoken = 73570000000000000000000",
        &format!("[attributes]\ntoken = '{}'", "SECRET".repeat(200)),
        &format!("{rule}\nwhere.new = SECRET"),
        &format!("{rule}\nwhere = 'SECRET'"),
        &format!("{rule}\n[on.where]\nnew = SECRET"),
    ] {
        site.write("f.toml", text);
        // Under systemd, the output of this command goes to the journal too.
        let error = stderr(&a.cli(&["reload"]));
        assert!(!error.is_empty(), "{text}");
        assert!(
            !error.contains("SECRET") && !error.contains(" `7357"),
            "{error}"
        );
    }
    site.write("f.toml", "[attributes]\n[protocol]\ninterval = 1s");
    assert!(stderr(&a.cli(&["reload"])).contains("write interval = \"1s\""));

    site.write("f.toml", "[attributes]\ntoken = SECRET");
    a.signal("-HUP");
    until("the warning", || a.records().contains("need quotes"));
    assert!(!a.records().contains("SECRET"));
}
